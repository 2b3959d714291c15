//! Counts the attempts of a job in the descriptor of its table, and ends a job that fails without its client.
//!
//! The count commits before the job runs the code of a role. So it also counts an attempt that ends the process.
//! No function here runs such code. See `docs/decisions/1160-jobs-end.md`.

use std::cell::OnceCell;
use std::rc::Rc;

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::time::Wall;
use shardforge_kv::knob;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::LockWait;
use shardforge_pg_catalog::replication::slots;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::index::{BuildPhase, JobAttempts};
use shardforge_planner::catalog::snapshot::Relation;
use shardforge_planner::catalog::system_table::Descriptor;
use shardforge_sql::context::services::Services;
use shardforge_sql::store::rows;

/// How often the cluster runs a job.
const ATTEMPTS_MAX: u8 = 3;

/// Identifies a job.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct JobId {
    /// The OID of the index of a build, or of the table of another job.
    pub relation: u32,
    /// The OID of the index, constraint or materialized view.
    pub object: u32,
}

impl JobId {
    pub fn of_index(index: u32) -> Self {
        Self { relation: index, object: index }
    }

    /// Counts an attempt. Fails with 55000 if the job has used all its attempts.
    pub async fn begin_attempt(self, services: &Services) -> Result<(), SqlError> {
        // A repeated transaction writes the same count.
        let earlier = OnceCell::new();
        let count = |attempts: &mut JobAttempts, _| {
            attempts.count = earlier.get_or_init(|| attempts.count).saturating_add(1);
        };
        slots::commit(services, async |txn| self.change(services, txn, count).await).await?;
        if earlier.get().is_some_and(|count| ATTEMPTS_MAX <= *count) {
            return Err(SqlError::new(
                sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "the job has used all its attempts",
            ));
        }
        Ok(())
    }

    /// Starts to subtract an attempt that a failure of the cluster has ended.
    pub fn refund_attempt(self, services: &Rc<Services>) {
        let services = Rc::clone(services);
        services.clock.clone().spawn_detached(async move {
            let subtract =
                |attempts: &mut JobAttempts, _| attempts.count = attempts.count.saturating_sub(1);
            slots::commit_when_available(&services, async |txn| {
                self.change(&services, txn, subtract).await
            })
            .await;
        });
    }

    /// Ends the job, unless another session than `last` has taken it over.
    pub async fn abandon(self, services: &Services, last: (u32, Wall)) -> Result<(), SqlError> {
        let end = |attempts: &mut JobAttempts, session| attempts.is_abandoned |= session == last;
        slots::commit(services, async |txn| self.change(services, txn, end).await).await
    }

    /// Changes the stored attempts, if the job exists. `change` also gets the session of the job.
    async fn change(
        self,
        services: &Services,
        txn: &Transaction,
        change: impl Fn(&mut JobAttempts, (u32, Wall)),
    ) -> Result<(), SqlError> {
        let catalog = services.catalog.of(txn).await?;
        let Some(Relation::Table(table) | Relation::Index(table, _)) =
            catalog.relation_by_oid(self.relation)
        else {
            return Ok(());
        };

        // Lock the descriptor, and change its next version.
        let wait = LockWait::Timeout(knob::request_timeout());
        let Some(locked) = rows::lock::<TableDescriptor>(txn, table.key(), wait).await? else {
            return Ok(());
        };
        let mut new =
            TableDescriptor { version: locked.value.version + 1, ..(*locked.value).clone() };

        // The job is the build of an index, or else an entry in the table's list of jobs.
        let index = new.indexes.iter_mut().find(|index| index.oid == self.object);
        if let Some(build) = index.and_then(|index| index.options.build.as_mut()) {
            change(&mut build.attempts, build.session);
            // An abandoned build fails, if it is still in one of its first two phases.
            if build.attempts.is_abandoned
                && matches!(build.phase, BuildPhase::DeleteOnly | BuildPhase::WriteOnly)
            {
                (build.phase, build.since) = (BuildPhase::Failed, new.version);
            }
        } else if let Some(job) = new.jobs.iter_mut().find(|job| job.object == self.object) {
            change(&mut job.attempts, job.session);
        } else {
            return Ok(());
        }
        txn.changes_catalog();
        Ok(rows::replace(txn, &locked, &new).await?)
    }
}
