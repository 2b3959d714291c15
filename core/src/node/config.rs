//! Configuration of a node. The shells create it from files, flags and environment variables.

use std::sync::Arc;
use std::time::Duration;

use shardforge_base::auth::origin::TlsRule;
use shardforge_base::format::ClusterVersion;
use shardforge_base::heap::HeapMeter;
use shardforge_base::limit;
use shardforge_kv::recovery::health::Watermarks;
use shardforge_kv::replica::gc::DEAD_MIN;
use shardforge_kv::replica::horizon::VERSIONS_TTL;
use shardforge_kv::shard::placement::Policy;
use shardforge_sql::context::server::ServerSettings;
use shardforge_sql::protocol::ScramVerifier;

/// Configuration of a node.
#[derive(Clone, Debug)]
pub struct CoreConfig {
    /// This node's address for other nodes. Empty if it has no peer port.
    pub peer_addr: String,
    /// This node's address for SQL clients, which `status` shows.
    pub sql_addr: String,
    /// Its address for gRPC and HTTP. Empty if it has none.
    pub api_addr: String,
    /// The clients that must use TLS.
    pub tls_rule: TlsRule,
    /// Peer addresses of all initial nodes, including this one, or of some members of a running cluster.
    pub join: Vec<String>,
    /// Whether to create a cluster of one node if the data directory is empty.
    pub single_node: bool,
    /// How long it listens before that. The members of a cluster may still have its address, if it has lost its disk.
    pub founding_wait: Duration,
    /// Whether the node only reads its log, and then waits for the calls of `shardforge recover`. It sends no message.
    pub is_offline: bool,
    /// Whether clients need no password.
    pub insecure: bool,
    /// The verifier of the superuser's password, for `single_node`.
    pub superuser: Option<ScramVerifier>,
    /// Lower bound of the Raft election timeout.
    pub election_timeout_ms: u64,
    /// Interval of a leader's heartbeats.
    pub heartbeat_interval_ms: u64,
    /// Number of voting replicas of a shard in a cluster that this node creates.
    pub replication_factor: usize,
    /// The nodes of one region are near each other.
    pub region: String,
    /// Nodes of one zone may fail together.
    pub zone: String,
    /// The newest cluster version that this node supports. Tests choose [`ClusterVersion::TEST`] to act as a newer program.
    pub version_max: ClusterVersion,
    /// Number of data shards that `init` creates.
    pub initial_shard_count: u32,
    /// Number of cells. The shell runs a `SessionCell` for each but the first.
    pub cells: usize,
    /// Whether a leader reads under its lease. Without leases it contacts a quorum for each read.
    pub lease_reads: bool,
    /// Size of the row cache of all shards together. 0 disables it.
    pub row_cache_bytes: usize,
    /// A shard's store is flushed and its log purged when the log has more bytes of applied entries than this.
    pub log_flush_bytes: usize,
    /// Number of flushed entries to keep for slow followers. A follower that needs older ones receives a snapshot.
    pub log_keep_entries: u64,
    /// Upper bound for the bytes of these entries.
    pub log_keep_bytes: usize,
    /// If a group's log in memory is larger than this, no entries are kept for slow followers.
    pub log_memory_bytes: usize,
    /// Upper bound for the log entries of all groups that are kept for followers that receive a snapshot.
    pub log_transfer_bytes: usize,
    /// How long old row versions remain for readers.
    pub versions_ttl: Duration,
    /// Number of writes after which the old versions of a small table are removed.
    pub versions_min: u64,
    /// Size of a transaction's write buffer from which on its rows are sent to the shards before the commit, in bytes.
    pub spill_bytes: usize,
    /// `status` shows a node as not live if no message from it has arrived for this long.
    pub liveness_timeout: Duration,
    /// How long a drain leaves the connections that are in use open, so that their pools can replace them.
    pub drain_pool_wait: Duration,
    /// Size of a log segment.
    pub segment_bytes: u64,
    /// Whether a panic in a statement ends only its session. The server sets this. Without it the panic leaves
    /// `Node::handle`, so that tests, simulations and fuzz targets fail.
    pub contains_panics: bool,
    /// The count of the memory that statements have allocated. Without it only their budgets limit them.
    pub heap: Option<Arc<dyn HeapMeter>>,
    /// The first values of the settings that can change.
    pub tuning: Tuning,
    /// Random bytes from the operating system, for cancel keys, salts and UUIDs.
    pub secret: [u8; 32],
}

impl Default for CoreConfig {
    fn default() -> Self {
        Self {
            peer_addr: String::new(),
            sql_addr: String::new(),
            api_addr: String::new(),
            tls_rule: TlsRule::Never,
            join: Vec::new(),
            single_node: false,
            founding_wait: Duration::ZERO,
            is_offline: false,
            insecure: true,
            secret: [0; 32],
            superuser: None,
            election_timeout_ms: 200,
            heartbeat_interval_ms: 50,
            replication_factor: 3,
            region: String::new(),
            zone: String::new(),
            version_max: ClusterVersion::NEWEST,
            initial_shard_count: 1,
            cells: 1,
            lease_reads: true,
            row_cache_bytes: 256 << 20,
            log_flush_bytes: 32 << 20,
            log_keep_entries: 1_000,
            log_keep_bytes: limit::LOG_KEEP_BYTES_MAX,
            log_memory_bytes: limit::LOG_MEMORY_BYTES_MAX,
            log_transfer_bytes: limit::LOG_TRANSFER_BYTES_MAX,
            versions_ttl: VERSIONS_TTL,
            versions_min: DEAD_MIN,
            spill_bytes: limit::SPILL_BYTES,
            liveness_timeout: Duration::from_secs(1),
            drain_pool_wait: Duration::ZERO,
            segment_bytes: limit::SEGMENT_BYTES,
            contains_panics: false,
            heap: None,
            tuning: Tuning::default(),
        }
    }
}

/// The seed of a node's random numbers. The server draws it, a simulation derives it from its own seed.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Seed(pub u64);

/// The settings that can change while a node runs.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Tuning {
    /// A store is flushed when so many entries were applied since its last flush.
    pub log_flush_entries: u64,
    /// Longest time between two flushes of a store that has changed.
    pub flush_every: Duration,
    /// Time between two scrubs of a shard. Zero turns them off.
    pub scrub_every: Duration,
    /// Upper bound for the bytes of all snapshots that the node sends in a second.
    pub snapshot_bytes_per_s: u64,
    /// Used percent of the disk for a warning, and for the refusal of new rows.
    pub watermarks: Watermarks,
    /// Where replicas and leaders go. The values of the node that leads the system shard count.
    pub placement: Policy,
    /// What sessions use and show.
    pub sql: ServerSettings,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            log_flush_entries: 100_000,
            flush_every: Duration::from_secs(60),
            scrub_every: Duration::from_hours(24),
            snapshot_bytes_per_s: 100 << 20,
            watermarks: Watermarks { low: 85, full: 92 },
            placement: Policy::default(),
            sql: ServerSettings::default(),
        }
    }
}

impl Tuning {
    /// Checks the values that depend on each other. The error is a sentence for the operator.
    pub fn validate(&self) -> Result<(), String> {
        let Watermarks { low, full } = self.watermarks;
        if full < low {
            return Err(format!(
                "the disk would be full at {full} %, before the warning at {low} %"
            ));
        }
        Ok(())
    }
}
