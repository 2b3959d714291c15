//! WHERE CURRENT OF: follows the row of a cursor through the commits of other transactions.

use crate::partition::parts::{access_in, changed_in_use, holder};
use crate::row_id::{LOOKS_MAX, changed_too_often, named_row};
use shardforge_base::error::SqlError;
use shardforge_base::key::Key;
use shardforge_base::routing::Route;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::replica::request::{LockMode, LockTarget};
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::ordered_locks::{KeyLock, LockOutcome, LockScope};
use shardforge_kv::txn::types::{Isolation, LockWait};
use shardforge_sql::context::current_row;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::datum::Datum;

/// Returns `ctid` of a cursor's row in the statement's snapshot, or null if the row is deleted.
/// The arguments are the name of the cursor and the OID of the table. Fails as [`current_row::find`].
pub(crate) async fn address(args: &[Datum], context: &ExecContext) -> Result<Datum, SqlError> {
    let table = args[1].get()?;
    let current = current_row::find(context, args[0].get().ok(), table)?;
    let Some(row) = named_row(&current.id) else { return Ok(Datum::Null) };
    let mut key = Some(row.key.clone());
    if let Some(snapshot) =
        current.snapshot.filter(|_| context.open.isolation == Isolation::ReadCommitted)
    {
        let catalog = context.catalog()?;
        let named = access_in(
            &catalog,
            catalog.table_by_oid(table).ok_or_else(|| changed_in_use(context))?,
        );
        let access = holder(&named, &row.key, context)?;
        let route = Route::Hash(access.hash_of_key(&row.key)?);
        let now = context
            .open
            .txn
            .get_one(access.rows(), route, &row.key, context.nesting.command.get())
            .await?;
        if !now.is_some_and(|now| now.is_own() || now.has_version(row.version)) {
            key = present_key(&access, row.key, snapshot, context).await?;
        }
    }
    key.map_or(Ok(Datum::Null), |key| current.address(key, table, context))
}

/// Returns the key that the statement's snapshot has for the row that had `key` at `since`, or `None` if it is deleted.
async fn present_key(
    access: &TableAccess,
    mut key: Key,
    mut since: Timestamp,
    context: &ExecContext,
) -> Result<Option<Key>, SqlError> {
    let txn = &context.open.txn;
    let command = context.nesting.command.get();
    let target = LockTarget::Row { only_reads: true, is_fixed: true, reports_exclusive: false };
    for _ in 0..LOOKS_MAX {
        // A lock reports the end of a row. The statement itself takes the lock that it needs, and waits for it.
        let hash = access.hash_of_key(&key)?;
        let lock = KeyLock {
            index_ref: access.rows(),
            key: key.clone(),
            hash,
            mode: LockMode::KeyShared,
            target,
        };
        let held = txn.held_mode(&key);
        let outcome = txn
            .lock_in_order(&[lock], LockScope { command, since: Some(since), wait: LockWait::No })
            .await;
        txn.unlock(vec![(key.clone(), held)]).await;
        match outcome.map(|mut outcomes| outcomes.pop()) {
            Ok(Some(LockOutcome::Moved(_, at))) if txn.timestamp_of(command) < at => {
                return Ok(Some(key));
            }
            Ok(Some(LockOutcome::Moved(to, at))) if !to.0.is_empty() => (key, since) = (to, at),
            Ok(Some(LockOutcome::Moved(..) | LockOutcome::Deleted)) => return Ok(None),
            Ok(_) | Err(TxnError::LockTimeout) => return Ok(Some(key)),
            Err(error) => return Err(error.into()),
        }
    }
    Err(changed_too_often())
}
