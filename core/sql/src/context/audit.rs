//! What a session writes to the audit log: its denials, and its changes of the catalog.
//!
//! An error ends in one of three places: it is sent to the client, it ends the session, or a routine catches it. Each
//! of them calls [`SessionAudit::note_error`], so the code that creates an error sends no record.
//!
//! # Invariants
//!
//! * A session that produces records too fast waits. No record is dropped for it.
//! * A statement does not succeed before the records of its changes are queued.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use super::execution::ExecContext;
use super::services::Services;
use super::transaction::quota::check_growth;
use crate::store::difference::Difference;
use crate::store::items::ItemNames;
use shardforge_base::auth::audit::{AuditRecord, MERGE_PERIOD, Repetitions};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_base::time::Mono;
use shardforge_kv::recovery::error::ErrorFamily;
use shardforge_planner::catalog::snapshot::Catalog;

/// How long a statement waits for space in the queue of the audit log, and how often it checks.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
const QUEUE_POLL: Duration = Duration::from_millis(10);
/// The work of one record, in rows.
const RECORD_ROWS: usize = 16;

/// The records of one session in the current period.
#[derive(Debug, Default)]
pub struct SessionAudit {
    /// The denials that have a record, each with the number of its repetitions since then.
    denials: RefCell<Repetitions<AuditRecord>>,
    denials_end: Cell<Mono>,
    /// The end of the period for changes, and their number in it.
    changes: Cell<(Mono, usize)>,
}

impl SessionAudit {
    /// Records an error if it is a denial. `names` are the role that has logged in, the current role and the database.
    pub fn note_error(
        self: &Rc<Self>,
        services: &Rc<Services>,
        error: &SqlError,
        [user, role, database]: [&str; 3],
    ) {
        if ErrorFamily::of(error.state) != ErrorFamily::Security
            && error.state != sqlstate::TOO_MANY_CONNECTIONS
        {
            return;
        }
        // The message of RAISE may contain values, or imitate another denial.
        let reason = if error.is_raised { "raised by a routine" } else { &error.message };
        let record = AuditRecord::new("denied", user, database, reason);
        let record = AuditRecord { role: role.to_owned(), ..record };
        let mut denials = self.denials.borrow_mut();
        if !denials.note(&record, 1) {
            return;
        }
        if denials.kinds() == 1 {
            let audit = Rc::clone(self);
            let weak = Rc::downgrade(services);
            self.denials_end.set(services.clock.now().mono + MERGE_PERIOD);
            let end = services.clock.sleep_until(self.denials_end.get());
            services.clock.spawn_detached(async move {
                end.await;
                if let Some(services) = weak.upgrade() {
                    audit.end_period(&services);
                }
            });
        }
        services.config.node_services.audit(record);
    }

    /// Writes one record for each denial that was repeated, with the number of repetitions.
    pub fn end_period(&self, services: &Services) {
        for (record, count) in self.denials.take().into_repeated() {
            services.config.node_services.audit(AuditRecord { count, ..record });
        }
    }

    /// Waits for the end of the period if the session has had too many different denials in it.
    pub async fn pace_denials(&self, services: &Services) {
        if limit::AUDITED_DENIALS_MAX <= self.denials.borrow().kinds() {
            services.clock.sleep_until(self.denials_end.get()).await;
        }
    }

    /// Counts a change. Waits for the end of the period first if the session has made too many in it.
    async fn pace_change(&self, services: &Services) {
        let (end, count) = self.changes.get();
        if limit::AUDITED_CHANGES_MAX <= count {
            services.clock.sleep_until(end).await;
        }
        let now = services.clock.now().mono;
        self.changes.set(if now < end { (end, count + 1) } else { (now + MERGE_PERIOD, 1) });
    }
}

impl ExecContext {
    /// Records an error that a routine catches, if it is a denial.
    pub async fn audit_error(&self, error: &SqlError) {
        let facts = &self.facts;
        let audit = &self.facts.objects.audit;
        let names = [&*facts.roles.login.name, &facts.user.name, &facts.database.name];
        audit.note_error(&self.services, error, names);
        audit.pace_denials(&self.services).await;
    }

    /// Runs a part of a statement, and records what it has changed in the catalog. Records nothing if it fails.
    ///
    /// # Errors
    ///
    /// Those of `work`; 53400 beyond the quota of the catalog; 53100 if the audit log cannot be written and the role is no superuser.
    pub async fn audited<T>(
        &self,
        command: &'static str,
        work: impl Future<Output = Result<T, SqlError>>,
    ) -> Result<T, SqlError> {
        let before = self.open.catalog().await?;
        let collector = self.open.txn.collect_edits();
        let output = work.await?;
        let edits = collector.finish();
        if edits.iter().any(|edit| edit.new.is_some()) && !self.authority(&before).is_superuser() {
            check_growth(
                &self.services,
                [&before, &*self.open.catalog().await?],
                [&*self.facts.user],
            )?;
        }
        let difference = Difference::of(edits, &before).await?;
        let after = match self.open.held_catalog() {
            Some(held) => held,
            None if difference.needs_names() => self.open.catalog().await?,
            None => self.services.catalog.newest().unwrap_or_else(|| Rc::clone(&before)),
        };
        let names = ItemNames { database: self.facts.database.oid, before: &before, after: &after };
        self.audit_changes(command, difference.records(&names), &before).await.map(|()| output)
    }

    /// Records changes. Fails with 53100 if the audit log cannot be written and the role is no superuser.
    pub async fn audit_changes(
        &self,
        command: &'static str,
        changes: impl IntoIterator<Item = AuditRecord>,
        catalog: &Catalog,
    ) -> Result<(), SqlError> {
        let is_superuser = self.authority(catalog).is_superuser();
        let mut waits = true;
        for change in changes {
            self.tick(RECORD_ROWS).await;
            if !is_superuser {
                self.facts.objects.audit.pace_change(&self.services).await;
            }
            waits = waits && self.await_audit_queue().await;
            // A superuser must be able to drop tables when the disk is full.
            if !waits && !is_superuser {
                return Err(SqlError::new(sqlstate::DISK_FULL, "the audit log cannot be written"));
            }
            self.audit(command, change);
        }
        Ok(())
    }

    /// Waits until the queue of the audit log has space. Returns `false` after the timeout.
    async fn await_audit_queue(&self) -> bool {
        let clock = &self.services.clock;
        let node = &self.services.config.node_services;
        let deadline = clock.now().mono + QUEUE_TIMEOUT;
        while node.has_audit_backlog() && clock.now().mono < deadline {
            clock.sleep(QUEUE_POLL).await;
        }
        !node.has_audit_backlog()
    }

    /// Writes a record with the roles and the database of the session.
    pub fn audit(&self, event: &'static str, record: AuditRecord) {
        self.services.config.node_services.audit(AuditRecord {
            event,
            user: self.facts.roles.login.name.clone(),
            role: self.facts.user.name.clone(),
            place: self.facts.database.name.clone(),
            count: 1,
            ..record
        });
    }
}
