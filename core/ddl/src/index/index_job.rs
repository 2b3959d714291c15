//! Builds an index while its table is written. Each step is a transaction.
//!
//! The descriptor has the phase ([`BuildPhase`]), so any session can continue. In each phase the job waits for the transactions
//! with older descriptors, places a fence against those that it has missed, and publishes the next phase. A session begins with a load
//! of its own (`online_load`), after which the index is in its first phase again.
//!
//! # Invariants
//!
//! * Writers that can commit are at most one phase apart.
//! * From the phase `WriteOnly` on, each entry has a row.
//!
//! # Source
//!
//! Rae and others, "Online, Asynchronous Schema Change in F1" (2013). See `docs/decisions/0790-online-index-builds.md`.

use std::rc::Rc;
use std::time::Duration;

use crate::common::{lock, names};
use crate::index::online_load::{CatchUp, IndexLoad};
use crate::maintenance;
use crate::table::{backfill, foreign_key, new_version};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::TableId;
use shardforge_base::routing::IndexRef;
use shardforge_base::table_lock::TableLockMode;
use shardforge_base::time::{Mono, Wall};
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::LockWait;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::index::{BuildPhase, IndexBuild};
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::progress::LongOperation;
use shardforge_sql::store::table_access::TableAccess;

/// The first and the longest pause before the job looks again at what it waits for.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// How often a unique index is loaded, if writers keep removing duplicates.
const LOADS_MAX: u32 = 4;
/// How often a build begins again because another session has replaced the storage of its table, as TRUNCATE does.
const RESTARTS_MAX: u32 = 16;

/// The work on one index. A step returns its successor, which counts once the step has committed.
#[derive(Clone, Default)]
pub struct IndexJob {
    /// The OID of the index.
    pub index: u32,
    /// The number of rows that it has handled.
    pub rows: u64,
    /// The time to wait before the step.
    pub pause: Duration,
    /// The storage of the table and the start of the phase, to which `next` belongs.
    state: Option<(TableId, u32)>,
    next: Step,
    load: Option<IndexLoad>,
    /// How often a unique index has differed from its table.
    mismatches: u32,
    /// How often the table has got other storage.
    restarts: u32,
    /// The versions of referring tables whose writers may lock the entries of a replaced index.
    referring: Vec<IndexRef>,
    /// Whether the job ends with the removal of the index.
    is_dropping: bool,
}

#[derive(Clone, Default)]
enum Step {
    #[default]
    Begin,
    /// Finds the open transactions.
    List,
    /// Waits for these transactions, by process and number, since this time.
    Wait(Vec<(u32, u64)>, Mono),
    Fence,
    Load,
    /// Handles the rows that have changed since the load. The first step begins their search.
    CatchUp(Option<Box<CatchUp>>),
    Compare,
    Publish,
}

/// Returns the process number and the start of a statement's session.
pub(crate) fn session_of(context: &ExecContext) -> (u32, Wall) {
    let process = context.facts.info.backend_pid as u32;
    let clients = context.services.clients.borrow();
    (process, clients.get(&process).map(|client| client.activity.connected).unwrap_or_default())
}

/// Lets this session build the index at a position of a new descriptor, or continue its build, after the commit.
pub(crate) fn begin(
    table: &mut TableDescriptor,
    at: usize,
    replaces: Option<u32>,
    context: &ExecContext,
) {
    let index = &mut table.indexes[at];
    let session = session_of(context);
    let first = IndexBuild {
        phase: BuildPhase::DeleteOnly,
        since: table.version,
        replaces,
        session,
        attempts: Default::default(),
    };
    index.options.build = Some(match index.options.build {
        Some(IndexBuild { phase: BuildPhase::Failed, replaces, .. }) => {
            IndexBuild { replaces, ..first }
        }
        Some(ended) if ended.attempts.is_abandoned => {
            IndexBuild { session, attempts: first.attempts, ..ended }
        }
        Some(running) => IndexBuild { session, ..running },
        None => first,
    });
    context.facts.objects.index_jobs.borrow_mut().push(index.oid);
}

/// Lets this session remove the index at a position of a new descriptor, after the commit. Queries stop using it at once.
pub(crate) fn begin_removal(table: &mut TableDescriptor, at: usize, context: &ExecContext) {
    let index = &mut table.indexes[at];
    // Older transactions may read a valid index, so writers add entries until these have ended.
    let is_read = index.options.build.is_none_or(|build| build.phase == BuildPhase::Replaced);
    index.options.build = Some(IndexBuild {
        phase: if is_read { BuildPhase::Replaced } else { BuildPhase::Dropping },
        since: table.version,
        replaces: index.options.build.and_then(|build| build.replaces),
        session: session_of(context),
        attempts: Default::default(),
    });
    context.facts.objects.index_jobs.borrow_mut().push(index.oid);
}

fn find(catalog: &Catalog, index: u32) -> Option<(Rc<TableDescriptor>, usize)> {
    let Relation::Index(table, at) = catalog.relation_by_oid(index)? else { return None };
    Some((Rc::clone(table), *at))
}

/// Locks the table of an invalid index against schema changes, and publishes what `change` makes of it, if it returns true.
async fn publish(
    index: u32,
    context: &ExecContext,
    change: impl AsyncFnOnce(&mut TableDescriptor, usize, IndexBuild) -> Result<bool, SqlError>,
) -> Result<(), SqlError> {
    let table = |catalog: &Catalog| Ok(find(catalog, index).map(|(table, _)| table));
    let Some(locked) =
        lock::bind_against(context, TableLockMode::ShareUpdateExclusive, table).await?
    else {
        return Ok(());
    };
    let mut new = TableDescriptor { version: locked.value.version + 1, ..(*locked.value).clone() };
    if let Some(at) = new.indexes.iter().position(|stored_index| stored_index.oid == index)
        && let Some(build) = new.indexes[at].options.build
        && change(&mut new, at, build).await?
    {
        new_version::replace(context, &locked, &new).await?;
    }
    Ok(())
}

/// Ends a build for good. The removal of replaced entries cannot be ended.
pub async fn give_up(index: u32, context: &ExecContext) -> Result<(), SqlError> {
    publish(index, context, async |table, at, build| {
        table.indexes[at].options.build =
            Some(IndexBuild { phase: BuildPhase::Failed, since: table.version, ..build });
        Ok(matches!(build.phase, BuildPhase::DeleteOnly | BuildPhase::WriteOnly))
    })
    .await
}

fn stopped(why: &str) -> SqlError {
    SqlError::new(
        sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("the index cannot be built: {why}"),
    )
}

impl IndexJob {
    pub fn new(index: u32) -> Self {
        Self { index, ..Self::default() }
    }

    /// Whether it waits for older transactions.
    pub fn is_waiting(&self) -> bool {
        matches!(self.next, Step::Wait(..))
    }

    /// Whether its next step computes entries, and so runs the code of the index.
    pub fn is_filling(&self) -> bool {
        matches!(self.next, Step::Load | Step::CatchUp(_))
    }

    /// Takes one step in a new transaction at READ COMMITTED. Returns `None` if the job is complete.
    ///
    /// # Errors
    ///
    /// Those of the transaction and of the entries; 55000 if other sessions have dropped the index, ended its build, or keep replacing its table.
    pub async fn step(mut self, context: &ExecContext) -> Result<Option<Self>, SqlError> {
        let catalog = context.open.catalog().await?;
        let Some((table, at)) = find(&catalog, self.index) else {
            return if self.is_dropping { Ok(None) } else { Err(stopped("it was dropped")) };
        };
        let Some(build) = table.indexes[at].options.build else { return Ok(None) };
        self.is_dropping = matches!(build.phase, BuildPhase::Replaced | BuildPhase::Dropping);
        self.restart_if_changed(&table, at, build)?;
        let access = Rc::new(TableAccess::new(Rc::clone(&table)));
        let longer = (2 * std::mem::take(&mut self.pause)).clamp(PAUSE_MIN, PAUSE_MAX);

        // Two sessions would replace each other's loads. So the one that has lost the build waits for its end.
        let is_building = matches!(build.phase, BuildPhase::DeleteOnly | BuildPhase::WriteOnly);
        let needs_load = is_building && self.load.is_none();
        if needs_load && build.session != session_of(context) && !build.attempts.is_abandoned {
            (self.next, self.pause) = (Step::Begin, longer);
            return Ok(Some(self));
        }

        // Batches and comparisons use the table as a writer does. If that is not possible now, wait and repeat.
        if matches!(self.next, Step::CatchUp(_) | Step::Compare)
            && !context.open.txn.use_table(table.id, TableLockMode::RowExclusive)
        {
            context
                .open
                .txn
                .await_table(table.id, TableLockMode::RowExclusive, context.facts.wait)
                .await?;
            return Ok(Some(self));
        }
        self.next = match std::mem::take(&mut self.next) {
            _ if build.phase == BuildPhase::Failed => {
                return Err(stopped("it has failed in another session"));
            }
            Step::Begin
                if let (BuildPhase::Replaced, Some(old)) = (build.phase, build.replaces) =>
            {
                self.referring = foreign_key::renew_referring(table.oid, old, context).await?;
                Step::List
            }
            // Wait for the transactions that began before this phase, with growing pauses. A load needs no fence.
            waiting @ (Step::Begin | Step::List | Step::Wait(..)) => {
                self.pause = longer;
                let referring = &self.referring;
                match older_transactions(waiting, table.id, referring, build.phase, context).await?
                {
                    Step::Fence if needs_load => Step::Load,
                    next => next,
                }
            }
            Step::Load => self.load(context).await.map(|()| Step::Begin)?,
            Step::Fence => {
                self.fence(IndexRef { version: build.since - 1, ..access.rows() }, context).await?;
                if is_building { Step::CatchUp(None) } else { Step::Publish }
            }
            Step::CatchUp(rest) => {
                let owner = context.as_owner(&catalog, table.owner);
                self.catch_up(rest, &access, at, longer, &owner).await?
            }
            Step::Compare => {
                // Load the index again if its entries differ from the rows.
                if self.is_complete(&table, &context.as_owner(&catalog, table.owner)).await? {
                    Step::Publish
                } else {
                    self.load = None;
                    Step::Load
                }
            }
            Step::Publish => self.next_phase(context).await.map(|()| Step::Begin)?,
        };
        Ok(Some(self))
    }

    /// Begins again if the table or the index at a position has other storage, or the build is in another phase.
    fn restart_if_changed(
        &mut self,
        table: &TableDescriptor,
        at: usize,
        build: IndexBuild,
    ) -> Result<(), SqlError> {
        let storage = (table.id, table.indexes[at].id);
        let is_load_lost = self.load.take_if(|load| load.storage != storage).is_some();
        let earlier = self.state.replace((table.id, build.since));
        if earlier != self.state || is_load_lost {
            self.next = Step::Begin;
        }
        self.restarts += u32::from(earlier.is_some_and(|(id, _)| id != table.id));
        match self.restarts <= RESTARTS_MAX {
            true => Ok(()),
            false => Err(stopped("other sessions keep emptying or rewriting its table")),
        }
    }

    /// Refuses the writers that the wait has missed.
    async fn fence(
        &mut self,
        indexed_table: IndexRef,
        context: &ExecContext,
    ) -> Result<(), SqlError> {
        for table in std::mem::take(&mut self.referring).into_iter().chain([indexed_table]) {
            context.open.txn.fence_table(table).await?;
        }
        Ok(())
    }

    /// Loads the entries into new storage, and publishes that in the first phase.
    async fn load(&mut self, context: &ExecContext) -> Result<(), SqlError> {
        publish(self.index, context, async |table, at, build| {
            if self.state != Some((table.id, build.since)) {
                return Ok(false);
            }
            let load = IndexLoad::run(table, at, context).await?;
            shardforge_kv::mark!(IndexLoaded);
            let phase = BuildPhase::DeleteOnly;
            table.indexes[at].id = load.storage.1;
            table.indexes[at].options.build =
                Some(IndexBuild { phase, since: table.version, ..build });
            (self.rows, self.load) = (load.rows, Some(load));
            Ok(true)
        })
        .await
    }

    /// Handles a batch of changed rows, and returns the next step. A conflict with a lock shrinks the batch. That of one row causes a pause.
    async fn catch_up(
        &mut self,
        rest: Option<Box<CatchUp>>,
        access: &Rc<TableAccess>,
        at: usize,
        pause: Duration,
        context: &ExecContext,
    ) -> Result<Step, SqlError> {
        let Some(load) = &self.load else { return Ok(Step::Begin) };
        let mut rest = match rest {
            Some(rest) => rest,
            None => Box::new(load.begin_catch_up(access, context).await?),
        };
        let table = &access.descriptor;
        let index = &table.indexes[at];
        match load.catch_up(&mut rest, access, at, context).await {
            Ok(Some(rows)) => {
                shardforge_kv::mark!(IndexBatchFilled);
                self.rows += rows as u64;
            }
            Ok(None) if index.unique && index.options.takes_entries() => return Ok(Step::Compare),
            Ok(None) => return Ok(Step::Publish),
            Err(error) if error.state == sqlstate::LOCK_NOT_AVAILABLE && !error.is_raised => {
                self.pause = if rest.shrink() { Duration::ZERO } else { pause };
            }
            Err(error) => return Err(backfill::could_not_create(error, table)),
        }
        Ok(Step::CatchUp(Some(rest)))
    }

    /// Whether each row has its entry in a unique index. A writer that removes one of two equal rows may remove that of the other one.
    async fn is_complete(
        &mut self,
        table: &Rc<TableDescriptor>,
        context: &ExecContext,
    ) -> Result<bool, SqlError> {
        let operation = LongOperation::OnlineIndex(self.index);
        let Some(difference) = maintenance::compare_indexes(
            table,
            |index| index.oid == self.index,
            operation,
            context,
        )
        .await?
        .pop() else {
            return Ok(true);
        };
        (self.mismatches, self.rows) = (self.mismatches + 1, 0);
        if self.mismatches < LOADS_MAX { Ok(false) } else { Err(stopped(&difference)) }
    }

    async fn next_phase(&self, context: &ExecContext) -> Result<(), SqlError> {
        shardforge_kv::mark!(IndexPhaseEnded);
        publish(self.index, context, async |table, at, build| {
            let phase = match (build.phase, build.replaces) {
                _ if self.state != Some((table.id, build.since)) => return Ok(false),
                (BuildPhase::Failed, _) => return Ok(false),
                (BuildPhase::DeleteOnly, _) => Some(BuildPhase::WriteOnly),
                (BuildPhase::WriteOnly, None) => None,
                (BuildPhase::WriteOnly, Some(old)) => {
                    let old = table.indexes.iter().position(|index| index.oid == old);
                    if let Some([old, new]) =
                        old.and_then(|old| table.indexes.get_disjoint_mut([old, at]).ok())
                    {
                        std::mem::swap(&mut old.id, &mut new.id);
                        std::mem::swap(&mut old.options.is_covering, &mut new.options.is_covering);
                        std::mem::swap(&mut old.options.is_inverted, &mut new.options.is_inverted);
                    }
                    Some(BuildPhase::Replaced)
                }
                (BuildPhase::Replaced, _) => Some(BuildPhase::Dropping),
                (BuildPhase::Dropping, _) => {
                    let gone = table.indexes.remove(at);
                    return names::release(context, table.database, &table.schema, &gone.name)
                        .await
                        .map(|()| true);
                }
            };
            table.indexes[at].options.build =
                phase.map(|phase| IndexBuild { phase, since: table.version, ..build });
            Ok(true)
        })
        .await
    }
}

/// Looks once for the transactions that may use a descriptor from before a phase. Fails with 40P01 if one of them waits for this session.
async fn older_transactions(
    step: Step,
    table: TableId,
    referring: &[IndexRef],
    phase: BuildPhase,
    context: &ExecContext,
) -> Result<Step, SqlError> {
    let sessions = context.services.all_sessions().await;
    let now = context.services.clock.now().mono;
    let open = || {
        sessions
            .iter()
            .filter(|session| session.database == context.facts.database.name)
            .filter_map(|session| Some((session.process, session.open.as_ref()?)))
    };
    let (older, since) = match step {
        Step::Wait(older, since) => (older, since),
        _ => (open().map(|(process, transaction)| (process, transaction.number)).collect(), now),
    };
    let blocking = open().filter(|(process, transaction)| {
        older.binary_search(&(*process, transaction.number)).is_ok()
            && (transaction.delays_build(table, phase)
                || referring.iter().any(|referring_table| {
                    transaction.delays_build(referring_table.table, BuildPhase::WriteOnly)
                }))
    });
    let blockers = Vec::from_iter(blocking.map(|(_, transaction)| transaction.waiter));
    if blockers.is_empty() {
        return Ok(Step::Fence);
    }
    let ids = blockers.into_iter().flatten().map(|(id, _)| id).collect();
    context.open.txn.report_awaited(ids).await?;
    match context.facts.wait {
        LockWait::Timeout(patience) if patience <= now.since(since) => {
            Err(TxnError::LockTimeout.into())
        }
        _ => Ok(Step::Wait(older, since)),
    }
}
