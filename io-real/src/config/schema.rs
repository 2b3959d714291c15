//! The table of all configuration keys: type, bounds, default, and when a change applies.
//!
//! Environment variables, the check for unknown keys and suggestions for misspelled keys are derived from this table.
//! `scripts/reference.py` reads it too, and needs a line for each key in `docs/reference/notes.toml`.

use shardforge_core::base::format::ClusterVersion;

/// The type of a key's value.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// Text. If the list is not empty, one of its items.
    Text(&'static [&'static str]),
    /// `true` or `false`.
    Flag,
    /// A whole number within these bounds, inclusive.
    Integer(i64, i64),
    /// A number within these bounds, inclusive.
    Number(f64, f64),
    /// A size within these bounds in bytes, inclusive: `"256MB"`, or a number of MiB if the key ends with `_mb`.
    Bytes(i64, i64),
    /// A whole number within these bounds, inclusive, or `"auto"`.
    IntegerOrAuto(i64, i64),
    /// A node's number: `3` or `"node-3"`.
    Node,
    /// A list of texts.
    List,
}

/// A configuration key.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// Section and name, separated by a dot.
    pub path: &'static str,
    /// The type of its value.
    pub kind: Kind,
    /// The default, written as in a variable. Empty if there is none, or if `budgets` computes it.
    pub default: &'static str,
    /// What another value does.
    pub change: Change,
}

/// When a new value of a key applies.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum Change {
    /// When the file is saved.
    AtOnce,
    /// At the next start of the node.
    AtRestart,
    /// Never: only the default is accepted, for this reason.
    Refused(&'static str),
}

const fn key(path: &'static str, kind: Kind, default: &'static str, change: Change) -> Key {
    Key { path, kind, default, change }
}

const LEASES: Change = Change::Refused("the read leases of leaders depend on it");

const DURABILITY: Change =
    Change::Refused("asynchronous replication could lose acknowledged writes");

const ANY: Kind = Kind::Text(&[]);
const MIB: i64 = 1 << 20;
const TIB: i64 = 1 << 40;
/// Upper bound for numbers without a natural limit.
const MANY: i64 = 1 << 40;

/// All keys.
#[rustfmt::skip]
pub const KEYS: &[Key] = &[
    key("cluster.name", ANY, "shardforge", Change::AtOnce),
    key("cluster.node_id", Kind::Node, "", Change::AtRestart),
    key("cluster.data_directory", ANY, "./shardforge-data", Change::AtRestart),
    key("cluster.bind_address", ANY, "127.0.0.1:5432", Change::AtRestart),
    key("cluster.advertise_address", ANY, "", Change::AtRestart),
    key("cluster.cluster_members", Kind::List, "", Change::AtRestart),
    key("cluster.region", ANY, "", Change::AtRestart),
    key("cluster.zone", ANY, "", Change::AtRestart),
    key("cluster.dead_after_sec", Kind::Integer(2, 31_536_000), "300", Change::AtOnce),
    key("cluster.memory_size", Kind::Bytes(192 * MIB, TIB), "", Change::AtRestart),
    key("cluster.drain_notice_sec", Kind::Integer(0, 3_600), "0", Change::AtRestart),
    key("cluster.drain_pool_sec", Kind::Integer(0, 3_600), "0", Change::AtRestart),
    key("cluster.max_version", Kind::Integer(1, ClusterVersion::TEST.0 as i64), "", Change::AtRestart),
    key("network.peer_address", ANY, "", Change::AtRestart),
    key("network.peer_transport", Kind::Text(&["tcp", "grpc", "quic"]), "tcp", Change::AtRestart),
    key("network.api_address", ANY, "", Change::AtRestart),
    key("network.api_origins", Kind::List, "", Change::AtRestart),
    key("network.api_hosts", Kind::List, "", Change::AtRestart),
    key("network.api_idle_timeout_sec", Kind::Integer(1, 86_400), "30", Change::AtOnce),
    key("network.max_connections", Kind::Integer(1, 20_000), "1000", Change::AtOnce),
    key("network.connection_timeout_sec", Kind::Integer(1, 600), "10", Change::AtRestart),
    key("network.keep_alive_interval_sec", Kind::Integer(0, 32_767), "60", Change::AtRestart),
    key("network.max_message_size", Kind::Bytes(MIB, 16 * MIB), "16MB", Change::AtRestart),
    key("network.buffer_size", Kind::Bytes(MIB, TIB), "", Change::AtRestart),
    key("network.enable_compression", Kind::Flag, "false", Change::AtRestart),
    key("network.compression_level", Kind::Integer(0, 9), "6", Change::AtRestart),
    key("raft.election_timeout_ms", Kind::Integer(50, 600_000), "200", Change::AtRestart),
    key("raft.heartbeat_interval_ms", Kind::Integer(5, 200_000), "50", Change::AtRestart),
    key("raft.max_log_entries", Kind::Integer(100, MANY), "100000", Change::AtOnce),
    key("raft.snapshot_interval_entries", Kind::Integer(1, MANY), "", Change::AtOnce),
    key("raft.max_snapshot_interval_sec", Kind::Integer(1, MANY), "60", Change::AtOnce),
    key("raft.log_memory_size", Kind::Bytes(MIB, TIB), "", Change::AtRestart),
    key("raft.pre_vote", Kind::Flag, "true", LEASES),
    key("raft.check_quorum", Kind::Flag, "true", LEASES),
    key("storage.engine", Kind::Text(&["rocksdb"]), "rocksdb", Change::AtRestart),
    key("storage.block_cache_size", Kind::Bytes(MIB, TIB), "", Change::AtRestart),
    key("storage.row_cache_size", Kind::Bytes(MIB, TIB), "", Change::AtRestart),
    key("storage.column_cache_size", Kind::Bytes(MIB, TIB), "", Change::AtOnce),
    key("storage.vector_cache_size", Kind::Bytes(MIB, TIB), "", Change::AtOnce),
    key("storage.write_buffer_size", Kind::Bytes(MIB, 16 << 30), "", Change::AtRestart),
    key("storage.max_write_buffer_number", Kind::Integer(2, 64), "4", Change::AtRestart),
    key("storage.compression", Kind::Text(&["lz4", "none"]), "lz4", Change::AtRestart),
    key("storage.gc_ttl_sec", Kind::Integer(0, 31_536_000), "600", Change::AtRestart),
    key("storage.compaction_style", Kind::Text(&["level", "universal"]), "level", Change::AtRestart),
    key("storage.enable_statistics", Kind::Flag, "false", Change::AtRestart),
    key("storage.stats_dump_period_sec", Kind::Integer(0, 86_400), "600", Change::AtRestart),
    key("storage.disk_warn_percent", Kind::Integer(1, 99), "85", Change::AtOnce),
    key("storage.disk_full_percent", Kind::Integer(1, 99), "92", Change::AtOnce),
    key("storage.scrub_interval_sec", Kind::Integer(0, 31_536_000), "86400", Change::AtOnce),
    key("replication.factor", Kind::Integer(1, 9), "3", Change::AtRestart),
    key("replication.consistency_level", Kind::Text(&["strong", "bounded_staleness"]), "strong", Change::AtOnce),
    key("replication.max_staleness_sec", Kind::Integer(10, 86_400), "300", Change::AtOnce),
    key("replication.max_slot_lag_sec", Kind::Integer(1, 31_536_000), "86400", Change::AtOnce),
    key("replication.snapshot_rate", Kind::Bytes(MIB, TIB), "100MB", Change::AtOnce),
    key("replication.async_replication", Kind::Flag, "false", DURABILITY),
    key("sharding.strategy", Kind::Text(&["hash"]), "hash", Change::AtRestart),
    key("sharding.initial_shard_count", Kind::IntegerOrAuto(1, 1_024), "auto", Change::AtRestart),
    key("sharding.max_shard_size", Kind::Bytes(MIB, TIB), "1GB", Change::AtOnce),
    key("sharding.merge_after_sec", Kind::Integer(0, MANY), "3600", Change::AtOnce),
    key("sharding.rebalance_threshold", Kind::Number(0.0, 1.0), "0.1", Change::AtOnce),
    key("sharding.leaders_follow_clients", Kind::Flag, "true", Change::AtOnce),
    key("sql.query_timeout_sec", Kind::Integer(0, 86_400), "0", Change::AtOnce),
    key("sql.default_isolation", Kind::Text(&["read committed", "serializable"]), "", Change::AtOnce),
    key("sql.cells", Kind::Integer(0, 64), "0", Change::AtRestart),
    key("sql.direct_connections", Kind::Integer(0, 20_000), "4", Change::AtRestart),
    key("sql.workers", Kind::Integer(0, 1_024), "0", Change::AtRestart),
    key("sql.query_memory_size", Kind::Bytes(MIB, 16 << 30), "", Change::AtOnce),
    key("sql.total_memory_size", Kind::Bytes(MIB, TIB), "", Change::AtOnce),
    key("sql.query_disk_size", Kind::Bytes(MIB, TIB), "32GB", Change::AtOnce),
    key("sql.total_disk_size", Kind::Bytes(MIB, TIB), "8GB", Change::AtOnce),
    key("sql.role_catalog_size", Kind::Bytes(MIB, TIB), "64MB", Change::AtOnce),
    key("sql.total_catalog_size", Kind::Bytes(MIB, TIB), "256MB", Change::AtOnce),
    key("sql.auto_analyze", Kind::Flag, "true", Change::AtOnce),
    key("sql.run_jobs", Kind::Flag, "true", Change::AtRestart),
    key("sql.max_connections", Kind::Integer(1, 20_000), "", Change::AtOnce),
    key("sql.max_prepared_transactions", Kind::Integer(0, 20_000), "0", Change::AtOnce),
    key("sql.statement_cache_size", Kind::Integer(1, 1_000_000), "4096", Change::AtOnce),
    key("security.tls_enabled", Kind::Flag, "true", Change::AtRestart),
    key("security.certificate_path", ANY, "", Change::AtRestart),
    key("security.private_key_path", ANY, "", Change::AtRestart),
    key("security.ca_certificate_path", ANY, "", Change::AtRestart),
    key("security.client_auth_required", Kind::Flag, "false", Change::AtRestart),
    key("security.cipher_suites", Kind::List, "", Change::AtRestart),
    key("security.certificate_directory", ANY, "", Change::AtRestart),
    key("security.tls_on_loopback", Kind::Flag, "false", Change::AtRestart),
    key("security.denied_identities", Kind::List, "", Change::AtOnce),
    key("security.encryption_key_path", ANY, "", Change::AtRestart),
    key("security.audit_enabled", Kind::Flag, "true", Change::AtRestart),
    key("monitoring.http_address", ANY, "", Change::AtRestart),
    key("monitoring.metrics_enabled", Kind::Flag, "true", Change::AtRestart),
    key("monitoring.metrics_port", Kind::Integer(0, 65_535), "", Change::AtRestart),
    key("monitoring.log_level", ANY, "info", Change::AtOnce),
    key("monitoring.structured_logging", Kind::Flag, "false", Change::AtRestart),
    key("monitoring.tracing_enabled", Kind::Flag, "false", Change::AtRestart),
    key("monitoring.enable_tracing", Kind::Flag, "false", Change::AtRestart),
    key("monitoring.opentelemetry_endpoint", ANY, "http://localhost:4318", Change::AtRestart),
    key("monitoring.trace_sample_ratio", Kind::Number(0.0, 1.0), "0.001", Change::AtRestart),
    key("monitoring.slow_statement_ms", Kind::Integer(0, i32::MAX as i64), "1000", Change::AtOnce),
];

/// Finds a key by its name. The second value is true if the name ends with `_mb`, so that the value is in MiB.
pub fn find(path: &str) -> Option<(&'static Key, bool)> {
    if let Some(key) = KEYS.iter().find(|key| key.path == path) {
        return Some((key, false));
    }
    let sized = path.strip_suffix("_mb")?;
    let key = KEYS.iter().find(|key| key.path == sized)?;
    matches!(key.kind, Kind::Bytes(..)).then_some((key, true))
}

/// Returns the key with the most similar name. `None` if no name is similar enough.
pub fn nearest(path: &str) -> Option<&'static str> {
    let (_, leaf) = path.rsplit_once('.').unwrap_or(("", path));
    let measured = KEYS.iter().map(|key| {
        let (_, key_leaf) = key.path.rsplit_once('.').unwrap_or(("", key.path));
        // The right name in the wrong section counts as more similar than a misspelled name.
        let distance = if key_leaf == leaf { 1 } else { strsim::levenshtein(path, key.path) };
        (distance, key.path)
    });
    let (distance, nearest) = measured.min()?;
    (distance <= path.len() / 3 + 1).then_some(nearest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typing_mistakes_find_their_key() {
        assert_eq!(nearest("raft.election_timeot_ms"), Some("raft.election_timeout_ms"));
        assert_eq!(nearest("storage.election_timeout_ms"), Some("raft.election_timeout_ms"));
        assert_eq!(nearest("sql.max_conections"), Some("sql.max_connections"));
        assert_eq!(nearest("weather.is_nice"), None);
    }

    #[test]
    fn only_sizes_have_a_second_name() {
        assert!(matches!(find("storage.block_cache_size"), Some((_, false))));
        assert!(matches!(find("storage.block_cache_size_mb"), Some((_, true))));
        assert!(find("sql.max_connections_mb").is_none());
    }
}
