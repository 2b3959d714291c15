//! The part of a node's configuration that sessions use or show.

use super::activity::{InterruptOrder, SessionView};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;

use super::telemetry::StatementRecord;
use shardforge_base::auth::audit::AuditRecord;
use shardforge_base::error::SqlError;
use shardforge_base::format::ClusterVersion;
use shardforge_base::time::Wall;
use shardforge_kv::recovery::error::DatabaseError;
use shardforge_kv::shard::placement::NodeReports;
use shardforge_kv::shard::topology::Topology;
use shardforge_kv::storage::compute::WorkerRequest;
use shardforge_kv::storage::port::StorageError;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_value::columnar::batch::VECTOR_ROWS;

/// The source of a value that ALTER SYSTEM has set.
pub const OVERRIDDEN: &str = "ALTER SYSTEM";

/// The values of ALTER SYSTEM for keys of the configuration, by the name of the key.
pub type KeyOverrides = BTreeMap<String, String>;

/// Returns the overrides that a catalog contains.
pub fn key_overrides(catalog: &Catalog) -> KeyOverrides {
    let keys = catalog
        .settings
        .values()
        .filter(|setting| setting.is_of_system() && setting.name.contains('.'));
    keys.map(|setting| (setting.name.clone(), setting.value.clone())).collect()
}

/// A key of the configuration file.
#[derive(Clone, Debug, Default, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct ConfiguredKey {
    /// Such as `sql.query_timeout_sec`.
    pub name: String,
    /// The value in use.
    pub value: String,
    /// `default`, a file with its line, a variable, a flag, or `ALTER SYSTEM`.
    pub source: String,
    /// A change applies only after a restart.
    pub needs_restart: bool,
    /// The value after the next restart, if it differs.
    pub pending: Option<String>,
}

/// A segment of the node's log, for `pg_ls_waldir`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SegmentFile {
    /// Its number.
    pub number: u64,
    /// The size of its file.
    pub bytes: u64,
    /// The time of the last write to it.
    pub modified: Wall,
}

/// Settings of the SQL server.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ServerSettings {
    /// The `statement_timeout` of new sessions.
    pub statement_timeout: Duration,
    /// The `default_transaction_isolation` of new sessions. `None` is the default of the cluster.
    pub default_isolation: Option<String>,
    /// Most statements in the plan cache.
    pub plans_max: usize,
    /// All keys, for SHOW, `pg_settings` and `status`.
    pub keys: Vec<ConfiguredKey>,
    /// Time for a client to log in.
    pub login_timeout: Duration,
    /// A transaction, cursor or stream of the API ends if its caller is idle for this time.
    pub api_idle_timeout: Duration,
    /// The `log_min_duration_statement` of new sessions. `None` logs no slow statements.
    pub slow_statement_ms: Option<u32>,
    /// The share of statements without a `traceparent` that are traced. `None` traces none at all. Only read at the start.
    pub traced_per_million: Option<u32>,
    /// Most sessions that have logged in.
    pub sessions_max: usize,
    /// Most transactions of the cluster that wait for COMMIT PREPARED.
    pub prepared_transactions_max: usize,
    /// The size of the catalog that a role can have, unless it is a superuser.
    pub role_catalog_bytes: usize,
    /// The size of the catalog above which only superusers add to it.
    pub total_catalog_bytes: usize,
    /// Whether the node continues jobs and runs subscriptions. Only read at the start.
    pub runs_jobs: bool,
    /// Limits of analytic queries.
    pub analytic: AnalyticSettings,
    /// Whether the `consistency_level` of new sessions is `bounded_staleness`.
    pub allows_stale: bool,
    /// The greatest age of the state that a stale transaction reads.
    pub staleness_max: Duration,
    /// The age of an unconfirmed change at which its replication slot becomes invalid.
    pub slot_lag_max: Duration,
}

impl Default for ServerSettings {
    fn default() -> Self {
        Self {
            statement_timeout: Duration::ZERO,
            default_isolation: None,
            plans_max: 4_096,
            analytic: AnalyticSettings::default(),
            sessions_max: 1_000,
            runs_jobs: true,
            role_catalog_bytes: 64 << 20,
            total_catalog_bytes: 256 << 20,
            prepared_transactions_max: 0,
            login_timeout: Duration::from_secs(10),
            api_idle_timeout: Duration::from_secs(30),
            slow_statement_ms: None,
            traced_per_million: None,
            keys: Vec::new(),
            allows_stale: false,
            staleness_max: Duration::from_mins(5),
            slot_lag_max: Duration::from_hours(24),
        }
    }
}

impl ServerSettings {
    pub fn key(&self, name: &str) -> Option<&ConfiguredKey> {
        self.keys.iter().find(|key| key.name.eq_ignore_ascii_case(name))
    }
}

/// Operations of the node that SQL functions call. The module `node` implements them.
pub trait NodeServices {
    /// Verifies and compares all replicas. Returns a sentence for each problem.
    fn check_replicas(&self) -> LocalBoxFuture<'static, Result<Vec<String>, SqlError>>;
    /// Returns the newest topology of this node, and what the nodes have reported.
    fn topology(&self) -> (Rc<Topology>, NodeReports);
    /// Returns the cluster version in that topology.
    fn cluster_version(&self) -> ClusterVersion;
    /// Returns the current problems of this node.
    fn alarms(&self) -> Vec<DatabaseError>;
    /// Returns the segments of the log as they were last measured.
    fn log_segments(&self) -> Vec<SegmentFile>;
    /// Whether ALTER SYSTEM can set a key of the configuration.
    fn is_overridable(&self, key: &str) -> bool;
    /// Checks overrides together with the configuration of this node. The error is a sentence for the client.
    fn check_overrides(&self, overrides: &KeyOverrides) -> Result<(), String>;
    /// Replaces the overrides of this node.
    fn set_overrides(&self, overrides: KeyOverrides);
    /// Returns the sessions of the other nodes that answer soon.
    fn other_sessions(&self) -> LocalBoxFuture<'static, Vec<SessionView>>;

    /// Sends an interruption to the node of its session, if that is another one.
    fn interrupt_elsewhere(&self, interruption: InterruptOrder);

    /// Appends a record to the audit log.
    fn audit(&self, record: AuditRecord);
    /// Passes a statement to the logs and traces.
    fn observe(&self, record: StatementRecord);
    /// Counts a failed login. If it has a record, it is also logged and audited.
    fn login_failed(&self, record: Option<AuditRecord>);
    /// Whether changes of the catalog must wait, because too many of their records are not written yet.
    fn has_audit_backlog(&self) -> bool;
    /// Starts a request on another thread at once. The future returns its reply.
    fn work(&self, request: WorkerRequest) -> LocalBoxFuture<'static, Result<Bytes, StorageError>>;
}

/// Limits of analytic queries. Tests use small values, so that small tables take the paths of large ones.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct AnalyticSettings {
    /// The number of worker threads.
    pub workers: usize,
    /// Size of the column cache in bytes.
    pub cache_bytes: usize,
    /// Size of the graphs of all vector indexes in bytes.
    pub vector_bytes: usize,
    /// Memory of a query's operators above which they spill, in bytes.
    pub query_bytes: usize,
    /// The same for all queries of the node together.
    pub total_bytes: usize,
    /// Limit of a query's temporary files, in bytes.
    pub disk_bytes: usize,
    /// Size of the temporary files of all queries above which only the oldest query writes, in bytes.
    pub shared_disk_bytes: usize,
    /// The number of rows from which on a job runs on a worker, and a table is read in column blocks.
    pub large_rows: usize,
    /// Rows in a column block.
    pub block_rows: usize,
    /// Whether changed tables are analyzed in the background.
    pub analyzes: bool,
}

impl Default for AnalyticSettings {
    fn default() -> Self {
        Self {
            workers: 2,
            cache_bytes: 64 << 20,
            vector_bytes: 64 << 20,
            query_bytes: 128 << 20,
            total_bytes: 512 << 20,
            disk_bytes: 512 << 20,
            shared_disk_bytes: 512 << 20,
            large_rows: 2_000,
            block_rows: VECTOR_ROWS,
            analyzes: true,
        }
    }
}
