//! Limits the size of the catalog, which each node keeps in memory. See `docs/decisions/1162-catalog-quota.md`.

use super::OpenTransaction;
use crate::context::services::Services;
use crate::store::load::own_changes;
use shardforge_base::auth::principal::Principal;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::knob;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::step::ambient::pause_if_spent;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::LockWait;
use shardforge_planner::catalog::snapshot::Catalog;

/// Commits that add more bytes than this run one after the other.
const UNORDERED_BYTES_MAX: usize = 64 << 10;
/// The OID whose lock orders them. No object has it.
const GROWTH_LOCK: u32 = 3;

/// Fails with 53400 if a change lets the catalog grow beyond its limit, or the part of one of these roles.
pub fn check_growth<'a>(
    services: &Services,
    [before, after]: [&Catalog; 2],
    roles: impl IntoIterator<Item = &'a Principal>,
) -> Result<(), SqlError> {
    let server = services.server.borrow();
    let exceeded = |message: String, key: &str, limit: usize| {
        Err(SqlError::new(sqlstate::CONFIGURATION_LIMIT_EXCEEDED, message)
            .hint(format!("Drop objects or comments, or raise {key} (currently {limit} bytes).")))
    };
    let is_beyond = |role: &&Principal| {
        !role.superuser
            && server.role_catalog_bytes.max(before.bytes_of_role(role.oid))
                < after.bytes_of_role(role.oid)
    };
    if server.role_catalog_bytes < after.total_bytes()
        && let Some(role) = roles.into_iter().find(is_beyond)
    {
        let message = format!("role \"{}\" has exceeded its quota of the catalog", role.name);
        return exceeded(message, "sql.role_catalog_size", server.role_catalog_bytes);
    }
    if server.total_catalog_bytes.max(before.total_bytes()) < after.total_bytes() {
        return exceeded(
            "the catalog is full".to_owned(),
            "sql.total_catalog_size",
            server.total_catalog_bytes,
        );
    }
    Ok(())
}

impl OpenTransaction {
    /// As [`check_growth`], for all roles and for the changes of this transaction in the newest catalog. Call it before the commit.
    pub(super) async fn confirm_quota(&self, services: &Services) -> Result<(), SqlError> {
        let checked_growth = async || -> Result<usize, SqlError> {
            let before = services.catalog.refresh(&services.source).await?;
            let after = Catalog::clone(&before)
                .changed(
                    before.version(),
                    before.source().at,
                    own_changes(&self.txn),
                    Vec::new(),
                    pause_if_spent,
                )
                .await
                .map_err(|error| TxnError::Corrupted(format!("catalog row: {error}")))?;
            check_growth(services, [&before, &after], after.principals().map(|role| &**role))?;
            Ok(after.total_bytes().saturating_sub(before.total_bytes()))
        };
        if UNORDERED_BYTES_MAX < checked_growth().await? {
            let wait = LockWait::Timeout(knob::request_timeout());
            self.txn.lock_object(GROWTH_LOCK, LockMode::Exclusive, wait).await?;
            checked_growth().await?;
        }
        Ok(())
    }
}
