//! Finds the sessions that block a session, for `pg_blocking_pids` and `pg_locks`.
//!
//! The views of the sessions contain their advisory locks. Only a shard has the holders of its locks.

use super::activity::{OpenView, SessionView};
use super::execution::ExecContext;
use shardforge_base::error::SqlError;
use shardforge_base::id::TableId;
use shardforge_base::table_lock::TableLockMode;
use shardforge_kv::replica::request::{RequestBody, ShardResponse};
use shardforge_planner::catalog::index::BuildPhase;
use shardforge_planner::catalog::system_table::SystemTable;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;

impl OpenView {
    /// Whether a phase of an index build has to wait for this transaction, if the transaction is older.
    pub fn delays_build(&self, table: TableId, phase: BuildPhase) -> bool {
        let descriptors = SystemTable::Tables.index_ref().table;
        self.tables.iter().any(|(used_table, held)| {
            *used_table == descriptors
                || *used_table == table
                    && (held.excludes(TableLockMode::Share) || phase == BuildPhase::Replaced)
        })
    }
}

/// Returns the tables and phases of the index builds of a session.
async fn builds_of(
    session: &SessionView,
    context: &ExecContext,
) -> Option<Vec<(TableId, BuildPhase)>> {
    let catalog = context.services.catalog.newest()?;
    let mut all = Vec::new();
    for table in catalog.tables(catalog.database(&session.database)?.oid) {
        let builds = table.indexes.iter().filter_map(|index| index.options.build);
        let running = builds.filter(|build| {
            build.session == (session.process, session.connected)
                && build.phase != BuildPhase::Failed
        });
        all.extend(running.map(|build| (table.id, build.phase)));
        context.tick(1).await;
    }
    Some(all)
}

impl SessionView {
    /// Whether it waits for an advisory lock that another session holds, or has asked for earlier.
    fn awaits(&self, other: &Self) -> bool {
        let Some((key, mode, false)) = self.advisory.last() else { return false };
        // A holder of the key passes the queue.
        let is_holder =
            self.advisory.iter().any(|(held, _, is_granted)| *is_granted && held == key);
        let is_behind = !is_holder && other.query_start < self.query_start;
        other.advisory.iter().any(|(other_key, other_mode, is_granted)| {
            (*is_granted || is_behind) && other_key == key && !other_mode.is_compatible(*mode)
        })
    }

    /// Returns PostgreSQL's name for the kind of lock that it waits for.
    pub fn wait_event(&self) -> &'static str {
        match &self.open {
            _ if matches!(self.advisory.last(), Some((.., false))) => "advisory",
            Some(open) if open.awaited_table.is_some() => "relation",
            _ => "transactionid",
        }
    }
}

/// Returns the sessions that a session waits for. Leaves out the holders in a shard that does not answer.
pub async fn blockers<'a>(
    session: &SessionView,
    all: &'a [SessionView],
    context: &ExecContext,
) -> Vec<&'a SessionView> {
    let mut holders = Vec::new();
    let mut found = Vec::new();
    if let Some(OpenView { waits_since: Some(_), waiter: Some((txn, shard)), .. }) = session.open
        && let Ok(ShardResponse::Users(users)) =
            context.services.source.ask(shard, RequestBody::Blockers { txn }).await
    {
        holders = users;
    }
    let since = session.open.as_ref().and_then(|open| open.waits_since);
    let builds = match since.is_some() && holders.is_empty() {
        true => builds_of(session, context).await.unwrap_or_default(),
        false => Vec::new(),
    };
    for other in all.iter().filter(|other| other.process != session.process) {
        let older = other
            .open
            .as_ref()
            .filter(|open| Some(open.began) <= since && other.database == session.database);
        let delays = older.is_some_and(|open| {
            builds.iter().any(|(table, phase)| open.delays_build(*table, *phase))
        });
        let id = other.open.as_ref().and_then(|open| open.waiter);
        if id.is_some_and(|(id, _)| holders.contains(&id)) || session.awaits(other) || delays {
            found.push(other);
        }
        context
            .tick(
                1 + other.advisory.len() + other.open.as_ref().map_or(0, |open| open.tables.len()),
            )
            .await;
    }
    found
}

/// `pg_blocking_pids`. With a list of processes as second argument, returns whether one of them is a blocker.
pub async fn processes(args: &[Datum], context: &ExecContext) -> Result<Datum, SqlError> {
    context.begin_unrepeatable_wait().await;
    let process = args[0].get::<i64>()?;
    let all = context.services.all_sessions().await;
    let found = match all.iter().find(|session| i64::from(session.process) == process) {
        Some(session) => blockers(session, &all, context).await,
        None => Vec::new(),
    };
    let found: Vec<_> =
        found.iter().map(|blocker| Datum::Int4(blocker.process.cast_signed())).collect();
    let Some(Datum::Array(listed)) = args.get(1) else {
        return Ok(Datum::array(DataType::Int4, found));
    };
    context.tick(found.len() * listed.items.len()).await;
    Ok(Datum::Bool(found.iter().any(|blocker| listed.items.contains(blocker))))
}
