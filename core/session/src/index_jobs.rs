//! Runs online schema changes as jobs, and continues those whose session is gone.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;

use crate::instance::Instance;
use crate::internal_session::InternalSession;
use crate::login::Identified;
use crate::run::{Completion, Request};
use crate::session::Session;
use crate::transaction::Block;
use shardforge_base::auth::principal::SUPERUSER_OID;
use shardforge_base::error::{ErrorCause, SqlError, sqlstate};
use shardforge_base::identifier::quote_ident;
use shardforge_base::time::Wall;
use shardforge_ddl::common::job_attempts::JobId;
use shardforge_ddl::index::index_job::{IndexJob, give_up};
use shardforge_ddl::table::{detach, table_job};
use shardforge_kv::knob;
use shardforge_parser::ast::IsolationLevel;
use shardforge_pg_catalog::replication::upkeep::SlotUpkeep;
use shardforge_planner::catalog::index::BuildPhase;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::modes::Modes;
use shardforge_sql::context::progress::{LongOperation, ProgressReport};
use shardforge_sql::context::temporary::is_temporary;
use shardforge_sql::protocol::{ClientReply, ClientRequest};

/// Whether an error comes from other transactions, the cluster or the connection. A routine can raise any code, so its errors never do.
fn is_transient(error: &SqlError) -> bool {
    !error.is_raised
        && matches!(&error.state.0, [b'4', b'0', ..] | b"08006" | b"53000" | b"57P03" | b"72000")
}

/// Whether the node has refused a job for the present: it is read-only, full or stopping, or a lock was not free.
fn is_postponed(error: &SqlError) -> bool {
    !error.is_raised
        && matches!(&error.state.0, b"25006" | b"53100" | b"53300" | b"55P03" | b"57P01")
}

impl Session {
    /// Builds these indexes. After an error the unfinished ones stay invalid, as in PostgreSQL.
    pub(crate) async fn run_index_jobs(&mut self, indexes: Vec<u32>) -> Result<(), SqlError> {
        for (done, index) in indexes.iter().enumerate() {
            let Err(error) = self.run_index_job(IndexJob::new(*index)).await else { continue };
            if is_transient(&error) || self.services.source.lacks_majority() {
                return Err(error.hint("The cluster continues the build. DROP INDEX ends it."));
            }
            if self.leaves_cleanup(&error) {
                return Err(error);
            }
            self.begin_cleanup();
            for index in &indexes[done..] {
                // Ignore a failure. The build then continues in another session.
                let _ = self
                    .job_step(Duration::ZERO, async |context| give_up(*index, context).await)
                    .await;
            }
            return Err(error);
        }
        Ok(())
    }

    /// Runs the second transaction of DETACH CONCURRENTLY. After an error the detach stays pending, as in PostgreSQL.
    pub(crate) async fn complete_detach(&mut self, part: u32) -> Result<(), SqlError> {
        self.job_step(Duration::ZERO, async |context| detach::complete(part, context).await).await
    }

    /// Whether [`Instance::resume`] decides on a job after this error. No client receives the error then, so it needs an alarm.
    fn leaves_cleanup(&self, error: &SqlError) -> bool {
        self.is_job && (error.is_raised || error.state != sqlstate::QUERY_CANCELED)
    }

    /// Subtracts a counted attempt if a missing majority or leader has ended it.
    fn excuse_attempt(&self, job: JobId, error: &SqlError) {
        let is_unavailable =
            matches!(&error.state.0, b"57P03" | b"40003") || self.services.source.lacks_majority();
        if is_unavailable && !error.is_raised {
            job.refund_attempt(&self.services);
        }
    }

    /// Gives a statement that has failed or was cancelled a little time for further steps. Without a client it waits as its other
    /// steps do, because the next session would repeat all the work and fail again.
    fn begin_cleanup(&mut self) {
        self.inbox.begin_running();
        let now = self.services.clock.now().mono;
        (self.statement_deadline, self.transactions.began) =
            ((!self.is_job).then(|| now + knob::build_cancel_wait()), now);
    }

    /// Whether a statement outside of a block has to be recorded before it runs.
    #[inline]
    pub(crate) fn begins_table_job(&self, request: &Request) -> bool {
        request.prepared.statement.as_deref().and_then(table_job::target).is_some()
            && !self.objects.has_table_job.get()
            && !self.default_modes().read_only
    }

    /// Records a statement and runs it. Its commit removes the record.
    pub(crate) async fn run_table_job(
        &mut self,
        request: &Request,
    ) -> Result<Completion, SqlError> {
        let statement = request.prepared.statement.as_deref().expect("a job has a statement");
        self.check_runnable(statement)?;

        // Record the job in a transaction of its own, so that the cluster can continue it if this session ends.
        let recorded = self
            .job_step(Duration::ZERO, async |context| table_job::record(statement, context).await)
            .await?;

        // If this session continues an earlier job, count the attempt.
        let counted = recorded
            .filter(|_| self.is_job)
            .map(|(relation, job)| JobId { relation, object: job.object });
        if self.is_job {
            let refusal = || {
                SqlError::new(
                    sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
                    "the statement is no job any more",
                )
            };
            counted.ok_or_else(refusal)?.begin_attempt(&self.services).await?;
        }

        // Run the statement.
        self.objects.has_table_job.set(true);
        let result = self.run_retried(request).await;
        self.objects.has_table_job.set(false);

        // After an error, roll back and try to remove the record. If it remains, the cluster runs the job again.
        let (Err(error), Some((table, job))) = (&result, recorded) else { return result };
        self.transactions.abort(&self.services, Block::Idle).await;
        if let Some(counted) = counted {
            self.excuse_attempt(counted, error);
        }
        if !self.services.source.lacks_majority() && !self.leaves_cleanup(error) {
            self.begin_cleanup();
            if self
                .job_step(Duration::ZERO, async |context| {
                    table_job::remove(table, job, context).await
                })
                .await
                .is_ok()
            {
                return result;
            }
        }
        Err(error.clone().hint("The cluster runs the statement again. See shardforge_jobs."))
    }

    async fn run_index_job(&mut self, mut job: IndexJob) -> Result<(), SqlError> {
        let id = JobId::of_index(job.index);
        let activity = Some(Rc::clone(&self.activity));
        let report = ProgressReport::begin(activity, LongOperation::OnlineIndex(job.index), 0);
        let mut is_counted = false;
        loop {
            if self.is_job && job.is_filling() && !is_counted {
                id.begin_attempt(&self.services).await?;
                is_counted = true;
            }
            report.change(|progress| progress.rows = job.rows);
            let began = self.services.clock.now().mono + job.pause;
            let begun = self.services.source.begun();
            let step =
                self.job_step(job.pause, async |context| job.clone().step(context).await).await;
            let waits = matches!(&step, Ok(Some(next)) if next.is_waiting());
            let now = self.services.clock.now().wall;
            self.activity.build_waits_since.update(|since| waits.then(|| since.unwrap_or(now)));
            if is_counted && let Err(error) = &step {
                self.excuse_attempt(id, error);
            }
            let Some(next) = step? else {
                return Ok(());
            };
            let is_shared = job.rows < next.rows && begun + 1 < self.services.source.begun();
            job = next;
            // The other transactions of the node get most of its time.
            if is_shared {
                job.pause = (self.services.clock.now().mono.since(began) * 3 / 2)
                    .min(knob::build_yield_max());
            }
        }
    }

    /// Treats a deadlock through the session's advisory locks like a raised error, which ends a job. Each attempt would meet it again.
    fn mark_lasting_deadlock(&self, error: SqlError) -> SqlError {
        let holder = self.activity.advisory.holder();
        let is_lasting = matches!(&error.cause, Some(ErrorCause::Deadlock(cycle))
            if cycle.0.iter().any(|wait| Some(wait.blocker) == holder));
        error.with(|fields| fields.is_raised |= is_lasting)
    }

    /// Runs work in a transaction of its own, after a pause. It may run again although it has committed.
    async fn job_step<T>(
        &mut self,
        mut pause: Duration,
        work: impl AsyncFn(&ExecContext) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let services = Rc::clone(&self.services);
        let inbox = Rc::clone(&self.inbox);
        let mut attempts = 0;
        let modes = Modes {
            level: IsolationLevel::ReadCommitted,
            read_only: false,
            deferrable: false,
            allows_stale: false,
        };
        loop {
            // Run the work in a new transaction, and commit it.
            let open = self.transactions.open(&services, modes, false);
            let context = self.context(&open, &Rc::from([]));
            let attempt = Box::pin(async {
                if !pause.is_zero() {
                    services.clock.sleep(pause).await;
                }
                open.begin_statement(&services).await?;
                work(&context).await
            });
            let result = match Self::guarded(&inbox, self.statement_expiry(), attempt).await {
                Ok(value) => self.commit_once().await.map(|()| value),
                failed => failed,
            };
            self.transactions.abort(&services, Block::Idle).await;
            let result = result.map_err(|error| self.mark_lasting_deadlock(error));
            // Retry only after an error of class 40 or a lack of resources, and not if a routine raised the error.
            (attempts, pause) = (attempts + 1, knob::build_retry_pause());
            if knob::build_attempts_max() <= attempts
                || !result.as_ref().is_err_and(|error| {
                    !error.is_raised && matches!(&error.state.0, [b'4', b'0', ..] | b"53000")
                })
            {
                return result;
            }
        }
    }
}

/// A job that is not complete.
#[derive(PartialEq)]
struct Unfinished {
    id: JobId,
    is_abandoned: bool,
    database: String,
    /// The statement that continues it.
    sql: String,
    owner: u32,
    session: (u32, Wall),
}

fn unfinished(catalog: &Catalog) -> Vec<Unfinished> {
    let mut all = Vec::new();
    for database in catalog.databases() {
        for table in catalog.tables(database.oid).filter(|table| !is_temporary(&table.schema)) {
            let name = |object_name| {
                format!("{}.{}", quote_ident(&table.schema), quote_ident(object_name))
            };
            // Find the index builds that have not failed, and the abandoned ones.
            let builds = table.indexes.iter().filter_map(|index| {
                let build = index.options.build.filter(|build| {
                    build.phase != BuildPhase::Failed || build.attempts.is_abandoned
                })?;
                let sql = format!("REINDEX INDEX CONCURRENTLY {}", name(&index.name));
                Some((JobId::of_index(index.oid), sql, build.session, build.attempts))
            });
            // Add the validations of constraints and the refreshes of materialized views.
            let jobs = table.open_jobs().map(|(job, constraint)| {
                let sql = match constraint.map(quote_ident) {
                    Some(constraint_name) => {
                        format!(
                            "ALTER TABLE {} VALIDATE CONSTRAINT {constraint_name}",
                            name(&table.name)
                        )
                    }
                    None => format!("REFRESH MATERIALIZED VIEW CONCURRENTLY {}", name(&table.name)),
                };
                (JobId { relation: table.oid, object: job.object }, sql, job.session, job.attempts)
            });
            all.extend(builds.chain(jobs).map(|(id, sql, session, attempts)| Unfinished {
                id,
                is_abandoned: attempts.is_abandoned,
                database: database.name.clone(),
                sql,
                owner: table.owner,
                session,
            }));
        }
    }
    all
}

impl Instance {
    /// Continues builds without a session and maintains the replication slots, while this node leads the system shard. It never ends.
    pub fn resume_index_jobs(self: Rc<Self>) -> LocalBoxFuture<'static, ()> {
        Box::pin(async move {
            let services = &self.services;
            let mut checked = None;
            // Each owner has one task, so its slow expression delays only its own builds.
            let busy = Rc::new(RefCell::new(BTreeSet::new()));

            let slots = Rc::new(RefCell::new(Some(SlotUpkeep::default())));
            loop {
                services.clock.sleep(knob::build_check_every()).await;
                SlotUpkeep::start(&slots, services);
                if !services.config.server.runs_jobs {
                    let alarm = "sql.run_jobs is off: this node continues no jobs and runs no subscriptions";
                    services.job_alarms.replace(vec![alarm.to_owned()]);
                    continue;
                } else if services.source.is_oracle_remote() {
                    services.job_alarms.take();
                    checked = None;
                    continue;
                }
                let Some(catalog) =
                    services.catalog.newest().filter(|newest| checked != Some(newest.version()))
                else {
                    continue;
                };
                // An abandoned job raises an alarm and is not continued.
                let mut builds = unfinished(&catalog);
                let alarms = builds.extract_if(.., |job| job.is_abandoned).map(|job| {
                    format!("a job has failed in database {}: drop its object, or correct it and run {}", quote_ident(&job.database), job.sql)
                });
                services.job_alarms.replace(alarms.collect());
                checked = builds.is_empty().then_some(catalog.version());
                // Start a task for each owner that has none.
                while let Some(owner) = builds.first().map(|build| build.owner) {
                    let owner_builds: Vec<_> =
                        builds.extract_if(.., |build| build.owner == owner).collect();
                    if !busy.borrow_mut().insert(owner) {
                        continue;
                    }
                    let instance = Rc::clone(&self);
                    let busy = Rc::clone(&busy);
                    services.clock.spawn_detached(async move {
                        for build in owner_builds {
                            // Ignore a failure. The next check finds the build again.
                            let _ = instance.resume(build).await;
                        }
                        busy.borrow_mut().remove(&owner);
                    });
                }
            }
        })
    }

    /// Continues a job unless it has a session. Abandons it after an error that another attempt would repeat.
    async fn resume(self: &Rc<Self>, job: Unfinished) -> Result<(), SqlError> {
        let services = &self.services;
        let has_session = async |job: &Unfinished| {
            let sessions = services.all_sessions().await;
            sessions.iter().any(|session| {
                (session.process, session.connected) == job.session && session.state == "active"
            })
        };
        let current = async || {
            services.catalog.refresh(&services.source).await.map(|catalog| unfinished(&catalog))
        };
        if has_session(&job).await || !current().await?.contains(&job) {
            return Ok(());
        }
        match self.run_maintenance(Some(job.owner), job.database.clone(), job.sql.clone()).await {
            Err(error) if !is_transient(&error) && !is_postponed(&error) => {}
            other => return other,
        }
        // A new name or owner may be the cause of the error.
        let is_same = |now: &Unfinished| {
            (now.id, &now.database, &now.sql, now.owner)
                == (job.id, &job.database, &job.sql, job.owner)
        };
        if let Some(failed) = current().await?.into_iter().find(is_same)
            && !has_session(&failed).await
        {
            failed.id.abandon(services, failed.session).await?;
            services.catalog.refresh(&services.source).await?;
        }
        Ok(())
    }

    /// Runs a statement with `role` as the user of the session. Routines and policies may trust that name.
    /// So without a role the statement has the rights of a superuser, but fails if it calls a routine.
    pub(crate) async fn run_maintenance(
        self: &Rc<Self>,
        role: Option<u32>,
        database: String,
        sql: String,
    ) -> Result<(), SqlError> {
        let (mut caller, startup) = self.job_login(
            role.unwrap_or(SUPERUSER_OID),
            &database,
            &[("application_name", "schema change")],
        )?;
        caller.refuses_routines = role.is_none();
        let internal_session = InternalSession::open(self, caller);
        internal_session.send([startup, ClientRequest::Query(sql), ClientRequest::Terminate]);
        let mut result = Ok(());
        while let Some(reply) = poll_fn(|task| internal_session.poll_reply(task)).await {
            if let ClientReply::Error(error) | ClientReply::Fatal(error) = reply {
                result = result.and(Err(error));
            }
        }
        result
    }

    /// Returns the caller and the first message for a session in which the node works for a role.
    pub(crate) fn job_login(
        &self,
        role: u32,
        database: &str,
        settings: &[(&str, &str)],
    ) -> Result<(Identified, ClientRequest), SqlError> {
        let mut caller = self.identify_node()?;
        caller.is_node = false; // so that operators see the session, and can cancel it
        caller.is_job = true;
        let principal =
            caller.state.catalog.principals().find(|principal| principal.oid == role).cloned();
        caller.principal = principal
            .ok_or_else(|| SqlError::new(sqlstate::UNDEFINED_OBJECT, "the role was dropped"))?;
        let usual = [
            ("statement_timeout", "0"),
            ("lock_timeout", "0"),
            ("transaction_timeout", "0"),
            ("default_transaction_read_only", "off"),
            ("default_transaction_isolation", "read committed"),
        ];
        let parameters = usual
            .iter()
            .chain(settings)
            .map(|&(name, value)| (name.into(), value.into()))
            .collect();
        let startup = ClientRequest::Startup {
            user: caller.principal.name.clone(),
            database: database.to_owned(),
            parameters,
        };
        Ok((caller, startup))
    }
}
