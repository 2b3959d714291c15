//! Execution context of a statement: session data, memory accounting and settings.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;

use super::activity::SessionView;
use super::nesting::Nesting;
use super::objects::SessionObjects;
use super::references::PendingReferences;
use super::security::{CONFINE_CODE, SecurityContext};
use super::services::Services;
use super::settings::SettingsView;
use super::settings::role::{authorize_change, is_for_superusers, is_role};
use super::temporary::TemporaryObjects;
use super::transaction::OpenTransaction;
use super::volatile::SequenceMemory;
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::time::Wall;
use shardforge_base::work;
use shardforge_kv::txn::advisory::AdvisoryLocks;
use shardforge_kv::txn::notify::Listener;
use shardforge_kv::txn::types::LockWait;
use shardforge_parser::ast::Setting;
use shardforge_parser::ast::SettingScope;
use shardforge_planner::catalog::authorize::Reach;
use shardforge_planner::catalog::descriptor::DatabaseDescriptor;
use shardforge_planner::catalog::security::SIGNAL_BACKEND;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::optimize::DisabledMethods;
use shardforge_value::codec::style::TextStyle;
use shardforge_value::datum::Datum;
use shardforge_value::expr::SessionInfo;
use shardforge_value::types::datetime::Zone;

/// The least work of a function that waits, in rows.
const WAIT_ROWS: usize = 10;
/// Maximum number of calls of `set_config` in one statement.
const SETTING_CHANGES_MAX: usize = 10_000;

/// Data of the session that a statement uses. It dereferences to its security context, which is read-only.
#[derive(Clone)]
pub struct SessionState {
    pub database: Rc<DatabaseDescriptor>,
    pub info: Rc<SessionInfo>,
    pub zone: Rc<Zone>,
    pub style: TextStyle,
    pub settings: SettingsView,
    pub wait: LockWait,
    pub sequences: Rc<SequenceMemory>,
    pub temporary: Rc<TemporaryObjects>,
    pub advisory: Rc<AdvisoryLocks>,
    pub listener: Rc<Listener>,
    pub objects: Rc<SessionObjects>,
    pub disabled: DisabledMethods,
    /// `work_mem` in bytes, if it is not the default.
    pub work_bytes: Option<usize>,
}

impl std::ops::Deref for SessionState {
    type Target = SecurityContext;

    fn deref(&self) -> &SecurityContext {
        &self.settings.security
    }
}

impl SessionState {
    /// Returns the security context, for deferred work.
    pub fn security(&self) -> Rc<SecurityContext> {
        Rc::clone(&self.settings.security)
    }

    /// Returns the search path with the schema of temporary objects.
    pub fn search_path(&self) -> Rc<[String]> {
        self.temporary.extend(&self.path)
    }

    /// Returns the portals and prepared statements of the client. Confined code has no access to them.
    pub fn client_objects(&self) -> Option<&SessionObjects> {
        (!self.is_confined()).then_some(&*self.objects)
    }

    /// Makes `current_user` and `session_user` return the roles of the security context.
    fn show_roles(&mut self) {
        if self.info.user != self.user.name || self.info.session_user != self.roles.session.name {
            self.info = Rc::new(SessionInfo {
                user: self.user.name.clone(),
                session_user: self.roles.session.name.clone(),
                seeded: self.inherited_seed(&self.info),
                ..(*self.info).clone()
            });
        }
    }
}

/// The execution context of one statement.
pub struct ExecContext {
    pub services: Rc<Services>,
    pub open: Rc<OpenTransaction>,
    pub parameters: Rc<[Datum]>,
    pub facts: SessionState,
    /// The result of [`Self::path`].
    pub(super) usable_path: OnceCell<Rc<[String]>>,
    /// The result of `statement_timestamp()`.
    pub began: Wall,
    /// Changed rows that foreign keys must check at the end of the statement.
    pub references: RefCell<PendingReferences>,
    /// The OIDs of the roles to which a schema change refers.
    pub named_roles: RefCell<Vec<u32>>,
    /// What a schema change has moved to new storage: the OID of a table, and that of one index or `None` for all.
    pub moved_keys: RefCell<Vec<(u32, Option<u32>)>>,
    /// The last states of user-defined aggregates.
    pub aggregates: RefCell<Vec<super::kept_state::KeptState>>,
    /// The settings after the calls of `set_config` in this statement.
    settings: RefCell<SettingsView>,
    /// These calls, which the session repeats at the end of the statement.
    setting_changes: RefCell<Vec<Setting>>,
    memory_bytes: Cell<usize>,
    /// Whether the expressions for a row have taken more than a slice. Later ones are evaluated stepwise at once.
    pub has_long_expressions: Cell<bool>,
    pub nesting: Nesting,
    /// Memory that operators which can spill have reserved, in bytes.
    pub reserved_bytes: Cell<usize>,
    /// Bytes written to temporary files, and those of them that were removed.
    pub temporary_bytes: Cell<usize>,
    pub removed_bytes: Cell<usize>,
    /// The number of its first temporary file.
    pub first_file: Cell<u64>,
}

impl std::fmt::Debug for ExecContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ExecContext({:?})", self.open)
    }
}

/// The settings of a statement at one time.
pub struct StatementSettings {
    /// The number of changes that the statement had made.
    change_count: usize,
    settings: SettingsView,
}

impl ExecContext {
    pub fn new(
        services: Rc<Services>,
        open: Rc<OpenTransaction>,
        parameters: Rc<[Datum]>,
        facts: SessionState,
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
            usable_path: OnceCell::new(),
            references: RefCell::default(),
            named_roles: RefCell::default(),
            moved_keys: RefCell::default(),
            aggregates: RefCell::default(),
            settings,
            setting_changes: RefCell::default(),
            memory_bytes: Cell::new(0),
            reserved_bytes: Cell::new(0),
            temporary_bytes: Cell::new(0),
            removed_bytes: Cell::new(0),
            first_file: Cell::new(u64::MAX),
            has_long_expressions: Cell::new(false),
            nesting: Nesting::default(),
        }
    }

    /// Returns the current settings, with the changes of this statement.
    pub fn settings(&self) -> SettingsView {
        self.settings.borrow().clone()
    }

    /// Changes a setting. The session adopts the change at the end of the statement.
    ///
    /// # Errors
    ///
    /// Those of SET; 54000 if the statement changes too many settings.
    pub fn change_setting(&self, change: Setting) -> Result<(), SqlError> {
        if is_for_superusers(&change.name) {
            authorize_change(&change.name, self.authority(&*self.catalog()?))?;
        }
        self.adopt_setting(change)
    }

    /// Changes a setting for which the current role or that of a routine was authorized.
    fn adopt_setting(&self, change: Setting) -> Result<(), SqlError> {
        let name = &change.name;
        let value = change.value.as_deref();
        let changed = match is_role(name) {
            true if !self.facts.may_change_role() => {
                let place = match self.facts.is_confined() {
                    true => "security-restricted operation",
                    false => "security-definer function",
                };
                return Err(self.denied(format!("cannot set parameter \"{name}\" within {place}")));
            }
            false if name.eq_ignore_ascii_case(CONFINE_CODE) => {
                return Err(self.denied(format!("only a client's SET can change \"{name}\"")));
            }
            true => self.settings().with_role(name, value, &*self.catalog()?)?,
            false => self.settings().changed(name, value)?,
        };
        let mut changes = self.setting_changes.borrow_mut();
        if SETTING_CHANGES_MAX <= changes.len() {
            let message = "a statement can call set_config at most 10000 times";
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
        self.charge(name.len() + value.map_or(0, str::len))?;
        self.open.volatile.forbid_repeat();
        changes.push(change);
        *self.settings.borrow_mut() = changed;
        Ok(())
    }

    /// Returns the state of the settings, for [`Self::restore_settings`].
    pub fn mark_settings(&self) -> StatementSettings {
        StatementSettings {
            change_count: self.setting_changes.borrow().len(),
            settings: self.settings(),
        }
    }

    /// Undoes the changes of settings since a mark.
    pub fn restore_settings(&self, mark: StatementSettings) {
        self.setting_changes.borrow_mut().truncate(mark.change_count);
        self.settings.replace(mark.settings);
    }

    /// Whether the settings may differ from those of `facts`. A child has the present ones.
    pub fn has_changed_settings(&self) -> bool {
        !self.setting_changes.borrow().is_empty()
    }

    pub fn take_setting_changes(&self) -> Vec<Setting> {
        self.setting_changes.take()
    }

    /// Adds to the memory that the statement uses.
    ///
    /// # Errors
    ///
    /// 53200 if a query exceeds its memory limit.
    pub fn charge(&self, bytes: usize) -> Result<(), SqlError> {
        let held = self.memory_bytes.get().saturating_add(bytes);
        budget::check_memory(held)?;
        self.memory_bytes.set(held);
        Ok(())
    }

    /// Runs work while the caller holds so many bytes.
    ///
    /// # Errors
    ///
    /// Those of [`Self::charge`] and of the work.
    pub async fn holding<T>(
        &self,
        bytes: usize,
        work: impl Future<Output = Result<T, SqlError>>,
    ) -> Result<T, SqlError> {
        self.charge(bytes)?;
        let result = work.await;
        self.release(bytes);
        result
    }

    /// Returns the memory charged to the statement in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes.get()
    }

    /// Reduces the charged memory to `bytes`, after operators have ended.
    pub fn release_to(&self, bytes: usize) {
        self.memory_bytes.set(self.memory_bytes.get().min(bytes));
    }

    /// Subtracts from the memory that the statement uses.
    pub fn release(&self, bytes: usize) {
        self.memory_bytes.set(self.memory_bytes.get().saturating_sub(bytes));
    }

    /// Records the work for a number of rows. Pauses if the statement has used up its time slice.
    pub async fn tick(&self, rows: usize) {
        work::charge(work::ROW * rows as u64);
        self.pause_if_spent().await;
    }

    /// Pauses if the statement has used up its time slice. Every loop that computes must call this.
    #[inline]
    pub async fn pause_if_spent(&self) {
        if work::is_slice_spent() {
            self.services.clock.pause().await;
        }
    }

    /// Returns a new, unique object id.
    pub async fn new_number(&self) -> Result<u32, SqlError> {
        self.pause_if_spent().await;
        self.services.clock.continue_in_foreground();
        self.services
            .common
            .numbers
            .object(&self.services.source, &self.facts.user)
            .await
            .inspect(|number| self.nesting.new_numbers.borrow_mut().push(*number))
    }

    /// Returns the catalog that the statement sees.
    ///
    /// # Errors
    ///
    /// XX000 if the statement has changed the catalog and not read it again.
    pub fn catalog(&self) -> Result<Rc<Catalog>, SqlError> {
        self.open
            .held_catalog()
            .ok_or_else(|| SqlError::new(sqlstate::INTERNAL_ERROR, "the catalog is not loaded"))
    }

    /// Charges the work of a function that is about to wait.
    pub async fn begin_wait(&self) {
        self.tick(WAIT_ROWS).await;
        // A sequence's values are taken in a separate transaction, whose commit holds a latch.
        self.services.clock.continue_in_foreground();
    }

    /// As [`Self::begin_wait`], for a function after which the transaction must not be repeated.
    pub async fn begin_unrepeatable_wait(&self) {
        self.begin_wait().await;
        self.open.volatile.forbid_repeat();
    }

    /// Creates the context of a routine that this statement calls, or of a statement of this routine.
    pub fn child(&self, parameters: Rc<[Datum]>) -> Self {
        let mut facts = SessionState { settings: self.settings(), ..self.facts.clone() };
        if self.has_changed_settings() {
            facts.show_roles();
            let hot = facts.settings.hot();
            (facts.zone, facts.style) = (hot.zone, hot.style);
            (facts.disabled, facts.work_bytes) = (hot.disabled, hot.work_bytes);
            facts.wait = LockWait::of_timeout(hot.lock_timeout);
        }
        let child = Self::new(Rc::clone(&self.services), Rc::clone(&self.open), parameters, facts);
        Self {
            began: self.began,
            memory_bytes: Cell::new(self.memory_bytes.get() + self.nesting.held.bytes()),
            nesting: self.nesting.child(),
            ..child
        }
    }

    /// Returns the memory that stays in use if this context outlives its statement, in bytes.
    pub fn kept_bytes(&self) -> usize {
        let values = self.parameters.iter().map(|value| size_of_val(value) + value.size_bytes());
        size_of::<Self>() + values.sum::<usize>() + self.settings.borrow().changed_bytes()
    }

    /// Continues with a security context that is derived from the present one.
    pub fn derive(&mut self, change: impl FnOnce(SecurityContext) -> SecurityContext) {
        let security = &mut self.settings.get_mut().security;
        *security = Rc::new(change(SecurityContext::clone(security)));
        self.facts.settings.security = Rc::clone(security);
        self.facts.show_roles();
        self.usable_path.take();
    }

    /// Takes over the changed settings of a child, unless it is confined code of another role.
    pub fn absorb(&self, child: &Self) -> Result<(), SqlError> {
        if child.facts.compartment != self.facts.compartment
            || child.facts.is_confined() && child.facts.user.oid != self.facts.user.oid
        {
            return Ok(());
        }
        child.take_setting_changes().into_iter().try_for_each(|change| self.adopt_setting(change))
    }

    /// Drops the changes by SET LOCAL of some settings, so that the caller does not adopt them.
    pub fn end_local_settings(&self, is_ended: impl Fn(&str) -> bool) {
        self.setting_changes
            .borrow_mut()
            .retain(|setting| setting.scope != SettingScope::Local || !is_ended(&setting.name));
    }

    /// Continues with the transaction and the settings of another context. Returns the former state.
    pub fn continue_in(&mut self, other: &Self) -> Self {
        let mut new = other.child(Rc::from([]));
        std::mem::swap(&mut new.nesting, &mut self.nesting);
        new.memory_bytes.set(self.memory_bytes());
        new.began = self.began;
        std::mem::replace(self, new)
    }

    /// Allows the routines that this statement calls to change rows.
    pub fn allow_nested_writes(&self) {
        self.nesting.allows_writes.set(true);
        self.open.txn.check_inserts_at_once();
    }
}

impl ExecContext {
    /// Whether `session_replication_role` disables the triggers and foreign keys of a table with this owner.
    ///
    /// A confined routine has that exemption only for the tables of its compartment. SECURITY DEFINER does not widen it.
    /// Work that such a routine causes as another role, such as a cascade, has none.
    pub fn is_replica(&self, owner: u32) -> bool {
        if !self
            .settings
            .borrow()
            .show("session_replication_role")
            .is_ok_and(|role| role == "replica")
        {
            return false;
        }
        let Some(role) = self.facts.compartment.filter(|_| self.nesting.call.is_some()) else {
            return true;
        };
        let is_superuser = self.facts.user.superuser && self.facts.user.oid == role;
        self.facts.caller.is_none() && (role == owner || is_superuser)
    }
}

impl ExecContext {
    /// Interrupts the chosen sessions of all nodes, and returns whether there are any. Only privileged roles may choose other roles.
    pub async fn interrupt(
        &self,
        is_chosen: impl Fn(&SessionView) -> bool,
        terminate: bool,
    ) -> Result<bool, SqlError> {
        let sessions = self.services.all_sessions().await;
        let catalog = self.catalog()?;
        let mut found = false;
        let reaches = |role| self.authority(&catalog).reaches(role, Reach::Privileges);
        for client in sessions.iter().filter(|session| is_chosen(session)) {
            let other =
                catalog.present().security.roles.get(&client.role).filter(|other| !other.superuser);
            if !self.authority(&catalog).is_superuser()
                && !other.is_some_and(|other| reaches(other.oid) || reaches(SIGNAL_BACKEND))
            {
                return Err(self.denied(
                    "must be a member of the role of the session or of pg_signal_backend",
                ));
            }
            self.services.interrupt(client, terminate);
            found = true;
        }
        self.open.volatile.forbid_repeat();
        Ok(found)
    }
}
