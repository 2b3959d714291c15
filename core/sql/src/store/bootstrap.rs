//! Bootstrap of the catalog: writes the first databases and the superuser.

use super::rows;
use crate::protocol::ScramVerifier;
use shardforge_base::auth::principal::{Principal, SUPERUSER_OID};
use shardforge_base::auth::scram::Verifier;
use shardforge_base::routing::Route;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::source::TxnSource;
use shardforge_kv::txn::types::{GetRequest, LockWait, TxnOptions};
use shardforge_planner::catalog::descriptor::{DatabaseDescriptor, FIRST_USER_OID};
use shardforge_planner::catalog::objects::DefaultSetting;
use shardforge_planner::catalog::system_table::SystemTable;
use std::rc::Rc;

/// The first databases with their numbers. `postgres` has PostgreSQL's number 5.
const DATABASES: [(u32, &str); 2] = [(5, "postgres"), (16, "shardforge")];
/// Name of the counter from which objects get their numbers.
pub(super) const OBJECT_COUNTER: &[u8] = b"oid";

/// Writes the databases `postgres` and `shardforge` and the superuser, unless there is a catalog already. `isolation` is the
/// configured default level.
///
/// # Errors
///
/// Those of the transaction.
pub async fn bootstrap(
    source: &Rc<TxnSource>,
    superuser: Option<ScramVerifier>,
    isolation: Option<&str>,
) -> Result<(), TxnError> {
    let txn = source.begin(TxnOptions::default());
    txn.begin_statement().await?;
    let table = SystemTable::Counters;
    let counter = GetRequest {
        index_ref: table.index_ref(),
        route: Route::All,
        keys: vec![table.key(OBJECT_COUNTER)],
        lock: LockMode::None,
        wait: LockWait::No,
    };
    if txn.get(counter).await?.iter().any(Option::is_some) {
        return txn.rollback().await;
    }

    // Write the version of the catalog, the first databases and the superuser.
    txn.changes_catalog();
    for (oid, name) in DATABASES {
        let database = DatabaseDescriptor {
            oid,
            name: name.to_owned(),
            owner: SUPERUSER_OID,
            ..Default::default()
        };
        rows::insert_described(&txn, &database).await?;
    }
    let verifier = superuser.map(|given| Verifier {
        salt: given.salt,
        iterations: given.iterations,
        stored_key: given.stored_key,
        server_key: given.server_key,
    });
    rows::insert_described(&txn, &Principal::superuser(verifier)).await?;

    // New clusters use READ COMMITTED unless SERIALIZABLE is configured.
    if isolation != Some("serializable") {
        rows::insert_described(&txn, &DefaultSetting::read_committed()).await?;
    }

    // Start the counter of OIDs.
    let first = u64::from(FIRST_USER_OID).to_be_bytes();
    rows::insert(&txn, table, table.key(OBJECT_COUNTER), first.to_vec().into()).await?;
    txn.commit().await.map(|_| ())
}
