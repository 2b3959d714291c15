//! Lets the first superuser log in again. It writes the catalog without a session, so no setting or limit applies to it.

use crate::instance::Instance;
use shardforge_base::auth::audit::AuditRecord;
use shardforge_base::auth::principal::{Principal, SUPERUSER, SUPERUSER_OID};
use shardforge_base::auth::scram::Verifier;
use shardforge_base::error::SqlError;
use shardforge_kv::knob;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::LockWait;
use shardforge_pg_catalog::replication::slots;
use shardforge_planner::catalog::descriptor::DatabaseDescriptor;
use shardforge_planner::catalog::objects::DefaultSetting;
use shardforge_planner::catalog::system_table::Descriptor;
use shardforge_sql::store::rows;

/// The parameters that can keep a session from removing a default, each with a value that does not.
const HARMLESS: [(&str, &str); 7] = [
    ("client_encoding", "UTF8"),
    ("default_transaction_read_only", "off"),
    ("idle_in_transaction_session_timeout", "0"),
    ("idle_session_timeout", "0"),
    ("lock_timeout", "0"),
    ("statement_timeout", "0"),
    ("transaction_timeout", "0"),
];

impl Instance {
    /// Gives the role `postgres` a password and its first attributes, and removes the obstacles to its session.
    /// Returns a sentence for each change, and writes them to the audit log.
    ///
    /// # Errors
    ///
    /// Those of the transaction, such as 57P03 without a majority.
    pub async fn restore_superuser(&self, verifier: Verifier) -> Result<Vec<String>, SqlError> {
        let services = &self.services;
        let changes =
            slots::commit(services, async |txn| self.remove_obstacles(txn, &verifier).await)
                .await?;
        for change in &changes {
            let record = AuditRecord::new("operator", "", "", change);
            services.config.node_services.audit(AuditRecord {
                action: "restore",
                object: format!("role {SUPERUSER}"),
                ..record
            });
        }
        Ok(changes)
    }

    async fn remove_obstacles(
        &self,
        txn: &Transaction,
        verifier: &Verifier,
    ) -> Result<Vec<String>, SqlError> {
        let catalog = self.services.catalog.of(txn).await?;
        let wait = LockWait::Timeout(knob::request_timeout());
        txn.changes_catalog();

        // Replace the role with a fresh superuser. Only its memberships remain.
        let mut role = Principal::superuser(Some(verifier.clone()));
        if let Some(old) = rows::lock::<Principal>(txn, role.key(), wait).await? {
            role.options.member_of.clone_from(&old.value.options.member_of);
        }
        rows::put(txn, Principal::TABLE, role.key(), role.encode(), wait).await?;
        let mut changes =
            vec![format!("{SUPERUSER} has a new password, LOGIN, and no limit or expiry")];

        // Remove the defaults of the superuser, and a limit of connections that is already reached.
        let is_full = self.services.server.borrow().sessions_max <= self.session_count();
        for default in catalog.settings.values() {
            if default.role == SUPERUSER_OID
                || is_full && default.is_of_system() && default.name == "sql.max_connections"
            {
                rows::remove(txn, DefaultSetting::TABLE, default.key(), wait).await?;
                changes.push(format!("removed a default of {}", default.name));
            }
        }
        // Other roles may rely on the common defaults. Those of a role have priority over them.
        for (name, value) in HARMLESS {
            let applies = |default: &DefaultSetting| {
                (default.role == 0 || default.is_of_system())
                    && default.name.eq_ignore_ascii_case(name)
            };
            if catalog.settings.values().any(applies) {
                let new = DefaultSetting {
                    role: SUPERUSER_OID,
                    database: 0,
                    name: name.to_owned(),
                    value: value.to_owned(),
                };
                rows::put(txn, DefaultSetting::TABLE, new.key(), new.encode(), wait).await?;
                changes.push(format!("set {name} to {value} for {SUPERUSER}"));
            }
        }

        // Make sure that one database accepts connections, preferably `postgres`.
        if let Some(database) = catalog
            .databases()
            .min_by_key(|database| (database.name != "postgres", database.is_closed))
        {
            if database.is_closed
                && let Some(old) =
                    rows::lock::<DatabaseDescriptor>(txn, database.key(), wait).await?
            {
                rows::replace(
                    txn,
                    &old,
                    &DatabaseDescriptor { is_closed: false, ..(*old.value).clone() },
                )
                .await?;
            }
            changes.push(format!("database {} accepts connections", database.name));
        }
        Ok(changes)
    }
}
