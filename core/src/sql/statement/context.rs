//! Execution context of a statement: session data, memory accounting, notices, and data that expressions need.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use super::advisory::{self, AdvisoryCall};
use super::objects::SessionObjects;
use super::references::PendingReferences;
use super::services::Services;
use super::settings::SettingsView;
use super::temporary::TemporaryObjects;
use super::transaction::OpenTransaction;
use super::volatile::SequenceMemory;
use crate::auth::principal::Principal;
use crate::base::error::{SqlError, sqlstate};
use crate::base::limit;
use crate::base::time::Wall;
use crate::base::work;
use crate::row::datetime::Zone;
use crate::row::datum::Datum;
use crate::row::eval::SessionInfo;
use crate::row::style::TextStyle;
use crate::sql::catalog::descriptor::{DatabaseDescriptor, SequenceDescriptor};
use crate::sql::catalog::snapshot::Catalog;
use crate::sql::parse::ast::Setting;
use crate::sql::protocol::NoticeSeverity;
use crate::txn::advisory::AdvisoryLocks;
use crate::txn::notify::Listener;
use crate::txn::types::LockWait;

/// Maximum number of notices of one statement.
const NOTICES_MAX: usize = 1_000;
/// Maximum number of calls of `set_config` in one statement.
const SETTING_CHANGES_MAX: usize = 10_000;

/// Data of the session that a statement uses.
#[derive(Clone)]
pub(crate) struct SessionFacts {
    pub(crate) user: Rc<Principal>,
    pub(crate) database: Rc<DatabaseDescriptor>,
    pub(crate) search_path: Rc<[String]>,
    pub(crate) info: Rc<SessionInfo>,
    pub(crate) zone: Rc<Zone>,
    pub(crate) style: TextStyle,
    pub(crate) settings: SettingsView,
    pub(crate) wait: LockWait,
    pub(crate) sequences: Rc<SequenceMemory>,
    pub(crate) temporary: Rc<TemporaryObjects>,
    pub(crate) advisory: Rc<AdvisoryLocks>,
    pub(crate) listener: Rc<Listener>,
    pub(crate) objects: Rc<SessionObjects>,
}

/// Something that an expression needs and that requires waiting.
#[derive(Clone, Debug)]
pub(crate) enum Need {
    /// The next values of a sequence.
    Values(Rc<SequenceDescriptor>),
    /// A new value for a sequence.
    Set(Rc<SequenceDescriptor>, i64, bool),
    /// A pause of this duration.
    Sleep(std::time::Duration),
    /// A change of advisory locks.
    Advisory(AdvisoryCall),
}

/// The execution context of one statement.
pub(crate) struct ExecContext {
    pub(crate) services: Rc<Services>,
    pub(crate) open: Rc<OpenTransaction>,
    pub(crate) parameters: Rc<[Datum]>,
    pub(crate) facts: SessionFacts,
    /// The result of `statement_timestamp()`.
    pub(crate) began: Wall,
    /// Changed rows that foreign keys must check at the end of the statement.
    pub(crate) references: RefCell<PendingReferences>,
    notices: RefCell<Vec<(NoticeSeverity, SqlError)>>,
    /// The settings after the calls of `set_config` in this statement.
    settings: RefCell<SettingsView>,
    /// These calls, which the session repeats at the end of the statement.
    setting_changes: RefCell<Vec<Setting>>,
    memory_bytes: Cell<usize>,
    need: RefCell<Option<Need>>,
    /// The results of the side effects that the current evaluation has completed. If it is repeated, they must not
    /// happen again.
    effects_had: RefCell<Vec<bool>>,
    /// Number of side effects that the current pass of the evaluation has reached.
    effects_seen: Cell<usize>,
}

impl std::fmt::Debug for ExecContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ExecContext({:?})", self.open)
    }
}

impl ExecContext {
    pub(crate) fn new(
        services: Rc<Services>,
        open: Rc<OpenTransaction>,
        parameters: Rc<[Datum]>,
        facts: SessionFacts,
    ) -> Self {
        let began = services.clock.now().wall;
        open.txn.set_lock_wait(facts.wait);
        let settings = RefCell::new(facts.settings.clone());
        Self {
            services,
            open,
            parameters,
            facts,
            began,
            references: RefCell::default(),
            notices: RefCell::default(),
            settings,
            setting_changes: RefCell::default(),
            memory_bytes: Cell::new(0),
            need: RefCell::default(),
            effects_had: RefCell::default(),
            effects_seen: Cell::new(0),
        }
    }

    /// Adds a notice. It is sent to the client at the end of the statement.
    pub(crate) fn notice(&self, severity: NoticeSeverity, notice: SqlError) {
        let mut notices = self.notices.borrow_mut();
        if notices.len() < NOTICES_MAX {
            notices.push((severity, notice));
        }
    }

    pub(crate) fn take_notices(&self) -> Vec<(NoticeSeverity, SqlError)> {
        self.notices.take()
    }

    /// Returns the current settings, with the changes of this statement.
    pub(crate) fn settings(&self) -> SettingsView {
        self.settings.borrow().clone()
    }

    /// Changes a setting. The session adopts the change at the end of the statement.
    ///
    /// # Errors
    ///
    /// Those of SET; 54000 if the statement changes too many settings.
    pub(crate) fn change_setting(&self, change: Setting) -> Result<(), SqlError> {
        let changed = self.settings().changed(&change.name, change.value.as_deref())?;
        let mut changes = self.setting_changes.borrow_mut();
        if SETTING_CHANGES_MAX <= changes.len() {
            let message = "a statement can call set_config at most 10000 times";
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
        self.open.volatile.forbid_repeat();
        changes.push(change);
        *self.settings.borrow_mut() = changed;
        Ok(())
    }

    pub(crate) fn take_setting_changes(&self) -> Vec<Setting> {
        self.setting_changes.take()
    }

    /// Adds to the memory that the statement uses.
    ///
    /// # Errors
    ///
    /// 53200 if a query exceeds its memory limit.
    pub(crate) fn charge(&self, bytes: usize) -> Result<(), SqlError> {
        let held = self.memory_bytes.get().saturating_add(bytes);
        if limit::QUERY_MEMORY_MAX < held {
            let message = "out of memory";
            let detail = format!("A query can use at most {} bytes.", limit::QUERY_MEMORY_MAX);
            return Err(SqlError::new(sqlstate::OUT_OF_MEMORY, message).detail(detail));
        }
        self.memory_bytes.set(held);
        Ok(())
    }

    /// Returns the memory charged to the statement in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes.get()
    }

    /// Reduces the charged memory to `bytes`, after operators have ended.
    pub(crate) fn release_to(&self, bytes: usize) {
        self.memory_bytes.set(self.memory_bytes.get().min(bytes));
    }

    /// Subtracts from the memory that the statement uses.
    pub(crate) fn release(&self, bytes: usize) {
        self.memory_bytes.set(self.memory_bytes.get().saturating_sub(bytes));
    }

    /// Records the work for a number of rows. Pauses if the statement has used up its time slice.
    pub(crate) async fn tick(&self, rows: usize) {
        work::charge(work::ROW * rows as u64);
        self.pause_if_spent().await;
    }

    /// Pauses if the statement has used up its time slice. Every loop that computes must call this.
    #[inline]
    pub(crate) async fn pause_if_spent(&self) {
        if work::is_slice_spent() {
            self.services.clock.pause().await;
        }
    }

    /// Returns a new, unique object id.
    pub(crate) async fn new_number(&self) -> Result<u32, SqlError> {
        self.services.clock.resume_foreground();
        self.services.numbers.object(&self.services.source).await
    }

    /// Returns the catalog that the statement sees.
    ///
    /// # Errors
    ///
    /// XX000 if the statement has changed the catalog and not read it again.
    pub(crate) fn catalog(&self) -> Result<Rc<Catalog>, SqlError> {
        self.open
            .held_catalog()
            .ok_or_else(|| SqlError::new(sqlstate::INTERNAL_ERROR, "the catalog is not loaded"))
    }

    /// Returns what an expression needs, if this was the reason for its failure.
    pub(crate) fn take_need(&self) -> Option<Need> {
        self.need.take()
    }

    /// Provides what an expression needs.
    pub(crate) async fn fetch(&self, need: Need) -> Result<(), SqlError> {
        let source = &self.services.source;
        // A sequence's values are taken in a separate transaction, whose commit holds a latch.
        self.services.clock.resume_foreground();
        if !matches!(need, Need::Values(_)) {
            self.open.volatile.forbid_repeat();
        }
        match need {
            Need::Values(sequence) => {
                let version = self.catalog()?.version();
                self.services.numbers.refill(source, &sequence, version).await
            }
            Need::Set(sequence, value, called) => {
                let numbers = &self.services.numbers;
                let is_new = self.open.is_new_sequence(sequence.oid);
                numbers.set_sequence(source, &sequence, (value, called), is_new).await?;
                self.effects_had.borrow_mut().push(true);
                Ok(())
            }
            Need::Sleep(time) => {
                let clock = &self.services.clock;
                clock.sleep_until(clock.now().mono + time).await;
                self.effects_had.borrow_mut().push(true);
                Ok(())
            }
            Need::Advisory(call) => {
                let result = Box::pin(advisory::perform(self, call)).await?;
                self.effects_had.borrow_mut().push(result);
                Ok(())
            }
        }
    }

    /// Records what an expression needs. Returns the error with which it must fail, so that it is evaluated again.
    pub(crate) fn ask(&self, need: Need) -> SqlError {
        *self.need.borrow_mut() = Some(need);
        SqlError::unsupported("a function with side effects in this place")
    }

    /// Begins a pass of an evaluation.
    pub(crate) fn begin_pass(&self) {
        self.effects_seen.set(0);
    }

    /// Ends an evaluation. The side effects of the next one are counted anew.
    pub(crate) fn end_evaluation(&self) {
        self.effects_had.borrow_mut().clear();
    }

    /// Returns the result of the next side effect if an earlier pass has completed it.
    pub(crate) fn take_met(&self) -> Option<bool> {
        let at = self.effects_seen.get();
        self.effects_seen.set(at + 1);
        self.effects_had.borrow().get(at).copied()
    }
}
