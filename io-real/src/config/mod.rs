//! Configuration from defaults, files, environment and flags. The last source that sets a key wins.
//!
//! Each source is checked before the crate `config` merges them. So an error is reported with its file, line and key,
//! even if a later source overrides the value.
//!
//! `docs/reference/configuration.md` lists the keys.

pub mod budgets;
mod layer;
#[cfg(feature = "rocksdb")]
pub mod reload;
pub mod schema;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ::config::{Config, ConfigError};
use shardforge_core::base::format::ClusterVersion;
use shardforge_core::node::cells::default_cell_count;
use shardforge_core::node::config::Tuning;
use shardforge_core::recovery::health::Watermarks;
use shardforge_core::shard::placement::Policy;
use shardforge_core::sql::context::server::{AnalyticSettings, ConfiguredKey, ServerSettings};

use crate::api::ApiSettings;
use crate::cells::CellSettings;
use crate::machine::memory;
use crate::peer::Transport;

pub use layer::{Complaint, Layer, expand_home};

/// The merged configuration of a node.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// The node's number.
    pub node: Option<u32>,
    /// The data directory, with `~` expanded.
    pub data: PathBuf,
    /// Listen address for SQL.
    pub sql_addr: String,
    /// The SQL address that other nodes show to clients, if it differs from `sql_addr`.
    pub advertise_addr: Option<String>,
    /// Listen address for peers and operators. `None` if turned off.
    pub peer_addr: Option<String>,
    /// Where the peer port listens, if `peer_addr` was derived from the members.
    pub peer_bind: Option<String>,
    /// How frames are sent to other nodes.
    pub peer_transport: Transport,
    /// Whether `cluster.name` is configured.
    pub is_named: bool,
    /// The collector of traces.
    pub trace_endpoint: String,
    /// Whether the peer address was configured. If not, `start` may replace the default.
    pub peer_addr_explicit: bool,
    /// Listen address for HTTP. `None` if turned off.
    pub http_addr: Option<String>,
    /// Whether the HTTP address was configured. If not, a port in use is only a warning.
    pub http_addr_explicit: bool,
    /// Listen address for gRPC and HTTP, or `off`. If it is not configured, a port in use is only a warning.
    pub api_addr: Option<String>,
    /// The other settings of that port.
    pub api: ApiSettings,
    /// Peer addresses of all initial nodes.
    pub join: Vec<String>,
    /// The shortest election timeout.
    pub election_timeout_ms: u64,
    /// Interval between a leader's heartbeats.
    pub heartbeat_interval_ms: u64,
    /// The memory that the node may use.
    pub memory_bytes: usize,
    /// The key and the size of each budget of memory.
    pub budgets: Vec<(&'static str, usize)>,
    /// Size of the Raft logs of all shards in memory.
    pub log_memory_bytes: usize,
    /// Size of the unsent responses of the API. Connections without a login get at most as much.
    pub buffer_bytes: usize,
    /// How long a node that must stop serves new clients although it is not ready.
    pub drain_notice: Duration,
    /// How long it then leaves the connections that are in use open.
    pub drain_pool_wait: Duration,
    /// Size of RocksDB's block cache, shared by all shards.
    pub block_cache_bytes: usize,
    /// Size of the cache for frequently read rows, shared by all shards.
    pub row_cache_bytes: usize,
    /// The threads that run sessions.
    pub cells: CellSettings,
    /// Size of all memtables together.
    pub write_buffer_bytes: usize,
    /// How long old row versions remain for readers.
    pub gc_ttl_sec: u64,
    /// Whether blocks are compressed.
    pub compression: bool,
    /// Number of voters of a shard.
    pub replication_factor: usize,
    /// The region of the node. Empty if it has none.
    pub region: String,
    /// The zone of the node. Empty if it has none.
    pub zone: String,
    /// The newest cluster version that the node supports.
    pub version_max: ClusterVersion,
    /// Number of data shards that `init` creates.
    pub shard_count: u32,
    /// A log level or a filter.
    pub log_level: String,
    /// Whether log lines are JSON instead of text.
    pub structured_logging: bool,
    /// What the core applies without a restart, and the list of all keys.
    pub tuning: Tuning,
    /// Largest message of a client.
    pub message_bytes_max: usize,
    /// Idle time before TCP probes a client. Zero turns the probes off.
    pub keep_alive: Duration,
    /// Memtables of one column family.
    pub write_buffers_max: i32,
    /// Use universal compaction.
    pub universal_compaction: bool,
    /// Seconds between two dumps of RocksDB's statistics.
    pub statistics_every_s: Option<u32>,
    /// The section `security`.
    pub security: SecuritySettings,
}

/// The keys of the section `security`, which `docs/operations/security.md` describes.
#[derive(Clone, Debug, Default, PartialEq, serde::Deserialize)]
#[serde(default)]
#[allow(missing_docs)]
pub struct SecuritySettings {
    pub tls_enabled: bool,
    pub tls_on_loopback: bool,
    pub certificate_directory: Option<PathBuf>,
    pub certificate_path: Option<PathBuf>,
    pub private_key_path: Option<PathBuf>,
    pub ca_certificate_path: Option<PathBuf>,
    pub client_auth_required: bool,
    pub cipher_suites: Vec<String>,
    pub denied_identities: Vec<String>,
    pub encryption_key_path: Option<PathBuf>,
    pub audit_enabled: bool,
}

/// Where to look for the sources of the configuration.
#[derive(Clone, Debug, Default)]
pub struct Places {
    /// `--config`: read instead of `./shardforge.toml`. The file must exist.
    pub file: Option<PathBuf>,
    /// The directory of `shardforge.toml` and `shardforge.<env>.toml`.
    pub here: PathBuf,
    /// The system-wide file.
    pub system: PathBuf,
    /// The user's home directory.
    pub home: Option<String>,
    /// The environment variables.
    pub variables: Vec<(String, String)>,
    /// The memory with which the node was started, if it runs. The budgets follow a new size only after a restart.
    pub running_memory_bytes: Option<usize>,
}

impl Places {
    /// Returns the places for the current process.
    pub fn of_process(file: Option<PathBuf>) -> Self {
        Self {
            file,
            here: PathBuf::from("."),
            system: PathBuf::from("/etc/shardforge/config.toml"),
            home: std::env::var("HOME").ok(),
            variables: std::env::vars_os()
                .filter_map(|(name, value)| {
                    Some((name.into_string().ok()?, value.into_string().ok()?))
                })
                .collect(),
            running_memory_bytes: None,
        }
    }

    /// Returns the files to read, in order, and whether each must exist.
    fn files(&self) -> Vec<(PathBuf, bool)> {
        let mut files = vec![(self.system.clone(), false)];
        let user_file =
            self.home.as_ref().map(|home| PathBuf::from(home).join(".shardforge/config.toml"));
        // After `sudo -u`, HOME may be that of another user.
        files.extend(user_file.filter(|file| file.try_exists().is_ok()).map(|file| (file, false)));
        match &self.file {
            Some(file) => files.push((file.clone(), true)),
            None => files.push((self.here.join("shardforge.toml"), false)),
        }
        let environment = self.variables.iter().find(|(name, _)| name == "SHARDFORGE_ENV");
        if let Some((_, environment)) = environment {
            files.push((self.here.join(format!("shardforge.{environment}.toml")), false));
        }
        files
    }
}

/// Reads and merges all sources. `flags` override the others.
///
/// # Errors
///
/// The first error found, with its place.
pub fn load(places: &Places, flags: Layer) -> Result<Settings, Complaint> {
    let mut layers = vec![Layer::defaults()?];
    for (path, wanted) in places.files() {
        match Layer::from_file(&path)? {
            Some(layer) => layers.push(layer),
            None if wanted => {
                return Err(Complaint::new(path.display(), "there is no such file"));
            }
            None => {}
        }
    }
    layers.push(Layer::from_environment(places.variables.iter().cloned())?);
    layers.push(flags);
    let refused = layers.iter().flat_map(|layer| layer.refused.clone());
    if let Some(all) =
        refused.reduce(|all, next| Complaint::new(all.place, format!("{}\n{next}", all.problem)))
    {
        return Err(all);
    }

    // Add the defaults that depend on the machine.
    let memory_bytes = match layers.iter().rev().find_map(|layer| layer.bytes(budgets::MEMORY)) {
        Some(bytes) => bytes,
        None => budgets::default_memory_bytes(memory::available_bytes()),
    };
    layers[0].set_flag(layer::DEFAULT, budgets::MEMORY, &memory_bytes.to_string())?;
    layers.insert(0, budgets::defaults(places.running_memory_bytes.unwrap_or(memory_bytes))?);

    let mut origins = BTreeMap::new();
    let mut builder = Config::builder();
    for layer in layers {
        origins.extend(layer.places());
        builder = builder.add_source(layer);
    }
    let config = builder.build().map_err(unforeseen)?;
    let home = places.home.as_deref();
    Reading { config: &config, home, places: origins }.settings()
}

fn unforeseen(error: ConfigError) -> Complaint {
    Complaint::new("configuration", error.to_string())
}

struct Reading<'a> {
    config: &'a Config,
    home: Option<&'a str>,
    /// The place of each key in the last source that sets it.
    places: BTreeMap<&'static str, String>,
}

impl Reading<'_> {
    fn optional<T>(&self, found: Result<T, ConfigError>) -> Result<Option<T>, Complaint> {
        match found {
            Ok(value) => Ok(Some(value)),
            Err(ConfigError::NotFound(_)) => Ok(None),
            Err(error) => Err(unforeseen(error)),
        }
    }

    fn text(&self, key: &str) -> Result<Option<String>, Complaint> {
        self.optional(self.config.get_string(key))
    }

    fn number(&self, key: &str) -> Result<Option<u64>, Complaint> {
        // No number in the schema is negative.
        Ok(self.optional(self.config.get_int(key))?.and_then(|number| u64::try_from(number).ok()))
    }

    /// The value of a key that has a default.
    fn value<T: serde::de::DeserializeOwned>(&self, key: &str) -> Result<T, Complaint> {
        self.config.get(key).map_err(unforeseen)
    }

    fn list(&self, key: &str) -> Result<Vec<String>, Complaint> {
        self.optional(self.config.get(key)).map(Option::unwrap_or_default)
    }

    fn seconds(&self, key: &str) -> Result<Duration, Complaint> {
        self.value(key).map(Duration::from_secs)
    }

    fn settings(&self) -> Result<Settings, Complaint> {
        let data = expand_home(&self.value::<String>("cluster.data_directory")?, self.home);
        let peer_addr = self.text("network.peer_address")?;
        let (http_addr, http_addr_explicit) = self.http()?;
        let (election_timeout_ms, heartbeat_interval_ms) = self.timings()?;

        let shard_count = match self.text("sharding.initial_shard_count")?.as_deref() {
            None | Some("auto") => 1,
            Some(number) => number.parse().unwrap_or(1),
        };

        Ok(Settings {
            node: self.number("cluster.node_id")?.and_then(|node| u32::try_from(node).ok()),
            data,
            sql_addr: self.value("cluster.bind_address")?,
            advertise_addr: self.text("cluster.advertise_address")?,
            peer_bind: None,
            peer_transport: match &*self.value::<String>("network.peer_transport")? {
                "grpc" => Transport::Grpc,
                "quic" => Transport::Quic,
                _ => Transport::Tcp, // the schema allows no other value
            },
            is_named: self.places.get("cluster.name").is_some_and(|place| place != layer::DEFAULT),
            trace_endpoint: self.value("monitoring.opentelemetry_endpoint")?,
            peer_addr_explicit: peer_addr.is_some(),
            peer_addr: peer_addr.filter(|address| address != "off"),
            http_addr,
            http_addr_explicit,
            api_addr: self.text("network.api_address")?,
            api: ApiSettings {
                origins: self.list("network.api_origins")?,
                hosts: self.list("network.api_hosts")?,
                compression: self
                    .value::<bool>("network.enable_compression")?
                    .then_some(self.value("network.compression_level")?),
            },
            join: self.list("cluster.cluster_members")?,

            election_timeout_ms,
            heartbeat_interval_ms,

            memory_bytes: self.value(budgets::MEMORY)?,
            budgets: budgets::keys()
                .map(|key| self.value(key).map(|bytes| (key, bytes)))
                .collect::<Result<_, _>>()?,
            log_memory_bytes: self.value("raft.log_memory_size")?,
            buffer_bytes: self.value("network.buffer_size")?,
            drain_notice: self.seconds("cluster.drain_notice_sec")?,
            drain_pool_wait: self.seconds("cluster.drain_pool_sec")?,
            block_cache_bytes: self.value("storage.block_cache_size")?,
            cells: self.cells()?,
            row_cache_bytes: self.value("storage.row_cache_size")?,
            write_buffer_bytes: self.value("storage.write_buffer_size")?,
            gc_ttl_sec: self.value("storage.gc_ttl_sec")?,
            compression: self.text("storage.compression")?.as_deref() != Some("none"),
            replication_factor: self.value("replication.factor")?,
            region: self.text("cluster.region")?.unwrap_or_default(),
            zone: self.text("cluster.zone")?.unwrap_or_default(),
            version_max: self
                .optional(self.config.get("cluster.max_version"))?
                .map_or(ClusterVersion::NEWEST, ClusterVersion),
            shard_count,

            log_level: self.log_level()?,
            structured_logging: self.value("monitoring.structured_logging")?,
            tuning: self.tuning()?,
            security: self.value("security")?,
            message_bytes_max: self.value("network.max_message_size")?,
            keep_alive: self.seconds("network.keep_alive_interval_sec")?,
            write_buffers_max: self.value("storage.max_write_buffer_number")?,
            universal_compaction: self.value::<String>("storage.compaction_style")? == "universal",
            statistics_every_s: self
                .value::<bool>("storage.enable_statistics")?
                .then_some(self.value("storage.stats_dump_period_sec")?),
        })
    }

    fn http(&self) -> Result<(Option<String>, bool), Complaint> {
        if !self.value::<bool>("monitoring.metrics_enabled")? {
            return Ok((None, true));
        }
        let address = self.text("monitoring.http_address")?;
        let port = self.number("monitoring.metrics_port")?;
        Ok(match (address, port) {
            (Some(address), _) => (Some(address).filter(|address| address != "off"), true),
            (None, Some(port)) => (Some(format!("127.0.0.1:{port}")), true),
            (None, None) => (Some("127.0.0.1:9090".into()), false),
        })
    }

    fn timings(&self) -> Result<(u64, u64), Complaint> {
        let timeout: u64 = self.value("raft.election_timeout_ms")?;
        let heartbeat: u64 = self.value("raft.heartbeat_interval_ms")?;
        if timeout < 3 * heartbeat {
            let problem = format!(
                "{timeout} ms is less than three heartbeats of {heartbeat} ms: \
                 followers would call elections under a healthy leader"
            );
            let place = self.origin("raft.election_timeout_ms", "raft.heartbeat_interval_ms");
            return Err(Complaint::new(place, problem));
        }
        Ok((timeout, heartbeat))
    }

    /// A level or a filter.
    fn log_level(&self) -> Result<String, Complaint> {
        let key = "monitoring.log_level";
        let level: String = self.value(key)?;
        crate::logs::filter(&level)
            .map(|_| level)
            .map_err(|problem| Complaint::new(self.origin(key, key), problem))
    }

    /// The two documents of the specification have different names for the switch.
    fn traced_per_million(&self) -> Result<Option<u32>, Complaint> {
        let is_on =
            self.value("monitoring.tracing_enabled")? || self.value("monitoring.enable_tracing")?;
        Ok(is_on
            .then_some((self.value::<f64>("monitoring.trace_sample_ratio")? * 1e6).round() as u32))
    }

    fn placement(&self) -> Result<Policy, Complaint> {
        let threshold: f64 = self.value("sharding.rebalance_threshold")?;
        Ok(Policy {
            dead_after: self.seconds("cluster.dead_after_sec")?,
            threshold_per_mille: (threshold * 1_000.0).round() as u64,
            leaders_follow_clients: self.value("sharding.leaders_follow_clients")?,
            shard_bytes_max: self.value("sharding.max_shard_size")?,
            merge_after: self.seconds("sharding.merge_after_sec")?,
            ..Policy::default()
        })
    }

    fn tuning(&self) -> Result<Tuning, Complaint> {
        // Two keys can limit the sessions. `sql.max_connections` wins if it is set.
        let connections = if self.places.contains_key("sql.max_connections") {
            "sql.max_connections"
        } else {
            "network.max_connections"
        };

        // Describe each key with its value and its source, so that SQL can show the configuration.
        let describe = |key: &schema::Key| {
            let path = if key.path == "sql.max_connections" { connections } else { key.path };
            let value = self
                .value(path)
                .or_else(|_| self.value::<Vec<String>>(path).map(|items| items.join(",")));
            ConfiguredKey {
                name: key.path.to_owned(),
                value: value.unwrap_or_default(),
                source: self
                    .places
                    .get(path)
                    .map_or(layer::DEFAULT, |place| {
                        place.trim_end_matches(path).trim_end_matches(':')
                    })
                    .to_owned(),
                needs_restart: key.change != schema::Change::AtOnce,
                pending: None,
            }
        };
        let low = "storage.disk_warn_percent";
        let full = "storage.disk_full_percent";
        let tuning = Tuning {
            log_flush_entries: self
                .number("raft.snapshot_interval_entries")?
                .unwrap_or(u64::MAX)
                .min(self.value("raft.max_log_entries")?),
            flush_every: self.seconds("raft.max_snapshot_interval_sec")?,
            scrub_every: self.seconds("storage.scrub_interval_sec")?,
            snapshot_bytes_per_s: self.value("replication.snapshot_rate")?,
            watermarks: Watermarks { low: self.value(low)?, full: self.value(full)? },
            placement: self.placement()?,
            sql: ServerSettings {
                analytic: self.analytic()?,
                sessions_max: self.value(connections)?,
                allows_stale: self.value::<String>("replication.consistency_level")?
                    == "bounded_staleness",
                staleness_max: self.seconds("replication.max_staleness_sec")?,
                slot_lag_max: self.seconds("replication.max_slot_lag_sec")?,
                prepared_transactions_max: self.value("sql.max_prepared_transactions")?,
                statement_timeout: self.seconds("sql.query_timeout_sec")?,
                default_isolation: self.text("sql.default_isolation")?,
                runs_jobs: self.value("sql.run_jobs")?,
                role_catalog_bytes: self.value("sql.role_catalog_size")?,
                total_catalog_bytes: self.value("sql.total_catalog_size")?,
                plans_max: self.value("sql.statement_cache_size")?,
                login_timeout: self.seconds("network.connection_timeout_sec")?,
                api_idle_timeout: self.seconds("network.api_idle_timeout_sec")?,
                slow_statement_ms: self.value("monitoring.slow_statement_ms")?,
                traced_per_million: self.traced_per_million()?,
                keys: schema::KEYS.iter().map(describe).collect(),
            },
        };
        tuning
            .validate()
            .map(|()| tuning)
            .map_err(|problem| Complaint::new(self.origin(full, low), problem))
    }

    fn cells(&self) -> Result<CellSettings, Complaint> {
        let count = match self.value("sql.cells")? {
            0 => std::thread::available_parallelism()
                .map_or(1, |cores| default_cell_count(cores.get())),
            count => count,
        };
        Ok(CellSettings { count, direct_max: self.value("sql.direct_connections")? })
    }

    fn analytic(&self) -> Result<AnalyticSettings, Complaint> {
        Ok(AnalyticSettings {
            workers: match self.value("sql.workers")? {
                0 => std::thread::available_parallelism().map_or(1, usize::from),
                count => count,
            },
            cache_bytes: self.value("storage.column_cache_size")?,
            vector_bytes: self.value("storage.vector_cache_size")?,
            query_bytes: self.value("sql.query_memory_size")?,
            total_bytes: self.value("sql.total_memory_size")?,
            disk_bytes: self.value("sql.query_disk_size")?,
            shared_disk_bytes: self.value("sql.total_disk_size")?,
            analyzes: self.value("sql.auto_analyze")?,
            ..AnalyticSettings::default()
        })
    }

    /// Returns the place where `key` was set, or else the place of `otherwise`.
    fn origin(&self, key: &str, otherwise: &str) -> String {
        let place = self
            .places
            .get(key)
            .filter(|place| *place != layer::DEFAULT)
            .or_else(|| self.places.get(otherwise));
        place.cloned().unwrap_or_else(|| key.to_owned())
    }
}

/// Whether an address is reachable from this machine only.
pub fn is_loopback(address: &str) -> bool {
    let host = host_of(address);
    host == "localhost"
        || host
            .parse::<std::net::IpAddr>()
            .is_ok_and(|address| address.to_canonical().is_loopback())
}

/// The host of `host:port`, without brackets.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// Whether a text has the form `host:port`.
pub fn is_address(text: &str) -> bool {
    text.rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
}

/// Returns the directory for secrets.
pub fn security_directory(data: &Path) -> PathBuf {
    data.join("cluster/security")
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
