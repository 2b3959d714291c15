//! The part of a node's configuration that sessions use or show.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;

use crate::auth::audit::AuditRecord;
use crate::base::error::SqlError;

/// A key of the configuration file.
#[derive(Clone, Debug, Default, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct ConfiguredKey {
    /// Such as `sql.query_timeout_sec`.
    pub name: String,
    /// The value in use.
    pub value: String,
    /// `default`, a file with its line, a variable or a flag.
    pub source: String,
    /// A change applies only after a restart.
    pub needs_restart: bool,
    /// The value after the next restart, if it differs.
    pub pending: Option<String>,
}

/// Settings of the SQL server.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ServerSettings {
    /// The `statement_timeout` of new sessions.
    pub statement_timeout: Duration,
    /// Most statements in the plan cache.
    pub plans_max: usize,
    /// All keys, for SHOW, `pg_settings` and `status`.
    pub keys: Vec<ConfiguredKey>,
    /// Time for a client to log in.
    pub login_timeout: Duration,
    /// Most sessions that have logged in.
    pub sessions_max: usize,
}

impl Default for ServerSettings {
    fn default() -> Self {
        Self {
            statement_timeout: Duration::ZERO,
            plans_max: 4_096,
            sessions_max: 1_000,
            login_timeout: Duration::from_secs(10),
            keys: Vec::new(),
        }
    }
}

impl ServerSettings {
    pub(crate) fn key(&self, name: &str) -> Option<&ConfiguredKey> {
        self.keys.iter().find(|key| key.name.eq_ignore_ascii_case(name))
    }
}

/// Operations of the node that SQL functions call. The module `node` implements them.
pub trait NodeServices {
    /// Verifies and compares all replicas. Returns a sentence for each problem.
    fn check_replicas(&self) -> LocalBoxFuture<'static, Result<Vec<String>, SqlError>>;
    /// Appends a record to the audit log.
    fn audit(&self, record: AuditRecord);
}
