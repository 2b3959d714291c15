//! The command `start`: reads the configuration, opens files and listeners, runs the node and returns the exit code.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use shardforge_core::auth::origin::TlsRule;
use shardforge_core::base::id::NodeId;
use shardforge_core::base::map::HashKey;
use shardforge_core::base::stack;
use shardforge_core::node::effect::HaltReason;
use shardforge_core::node::input::{DiskImage, Input};
use shardforge_core::node::{CoreConfig, Node, Seed};
use shardforge_core::sql::context::server::ConfiguredKey;
use shardforge_core::sql::protocol::ScramVerifier;
use tokio::sync::{Notify, watch};

use crate::exit::{Exit, fail};
use crate::listen::{Addresses, bind, bind_quic, network_thread};
use crate::{Start, demo, limits, members, number, service};
use shardforge_io_real::allocator::AllocatorMeter;
use shardforge_io_real::cells::SessionThreads;
use shardforge_io_real::clock::{BootClock, Clock};
use shardforge_io_real::config::{self, Complaint, Layer, Places, Settings};
use shardforge_io_real::disk::{
    DataDirectory, DirectoryError, LOG_FOLDER, LogFiles, LogSync, RESERVE_BYTES, list_segments,
    watch_space,
};
use shardforge_io_real::front::scram;
use shardforge_io_real::logs;
use shardforge_io_real::machine::descriptors::Descriptors;
use shardforge_io_real::machine::load::watch_load;
use shardforge_io_real::machine::memory::MemoryUse;
use shardforge_io_real::metrics::Metrics;
use shardforge_io_real::mirror::Mirrors;
use shardforge_io_real::password;
use shardforge_io_real::peer::{Identity, Transport};
use shardforge_io_real::ports::{Completions, Observer};
use shardforge_io_real::real::log_input;
use shardforge_io_real::rocks::{RocksConfig, RocksStores};
use shardforge_io_real::security::Security;
use shardforge_io_real::security::audit::AuditLog;
use shardforge_io_real::security::encryption::DataKeys;
use shardforge_io_real::security::tls::Tls;
use shardforge_io_real::server;
use shardforge_io_real::shell::{CompletionQueue, Parts, Setting};
use shardforge_io_real::tcp::Tcp;
use shardforge_io_real::telemetry::files;
use shardforge_io_real::telemetry::traces::TraceExporter;

/// How long `--single-node` listens at its peer address before it creates a cluster. Members connect twice in this time.
const FOUNDING_WAIT: Duration = Duration::from_millis(1_200);
/// Time limit for draining, without the configured waits. Statements that still run then are aborted.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The reserve on disk of a node of a demo. Its folder may be in memory.
const DEMO_RESERVE_BYTES: u64 = 1 << 20;

/// Runs `start`.
pub(crate) fn run(mut flags: Start) -> Exit {
    HashKey::install(seed().0);
    if flags.child_of_demo.is_some_and(|parent| !demo::end_with_demo(parent)) {
        return fail(Exit::Error, "the demo of this node has ended");
    }
    let mut settings = match configure(&flags, None) {
        Ok(settings) => settings,
        Err(Refused::Usage(sentence)) => return fail(Exit::Usage, sentence),
        Err(Refused::Configuration(complaint)) => return fail(Exit::Configuration, complaint),
    };
    flags.single_node = settings.join.is_empty();
    logs::start(&settings.log_level, settings.structured_logging);

    if flags.insecure {
        tracing::warn!("INSECURE: clients connect without a password and without TLS (--insecure)");
    }

    // A node without a number gets one from the cluster.
    if settings.node.is_none() {
        match number::reserve(&settings) {
            Ok(number) => settings.node = Some(number),
            Err(exit) => return exit,
        }
    }

    // Run the node on a thread of its own, whose stack has a defined size.
    let cell = std::thread::Builder::new()
        .name("cell-0".into())
        .stack_size(stack::THREAD_BYTES)
        .spawn(move || run_cell(&flags, &settings));
    match cell.map(std::thread::JoinHandle::join) {
        Ok(Ok(exit)) => exit,
        Ok(Err(_)) => {
            fail(Exit::Error, "the node's thread panicked; acknowledged writes are durable")
        }
        Err(error) => fail(Exit::Error, format!("cannot start the node's thread: {error}")),
    }
}

enum Refused {
    Usage(&'static str),
    Configuration(Complaint),
}

impl From<Complaint> for Refused {
    fn from(complaint: Complaint) -> Self {
        Self::Configuration(complaint)
    }
}

/// Returns the sources of the configuration. Those of the machine and of the user do not apply to a demo.
fn places(flags: &Start) -> Places {
    let usual = Places::of_process(flags.config.clone());
    if flags.child_of_demo.is_none() {
        return usual;
    }
    Places {
        system: usual.here.join("shardforge.toml"),
        home: None,
        variables: Vec::new(),
        ..usual
    }
}

/// Reads and checks the configuration. The first call comes before any file or listener is opened.
fn configure(flags: &Start, running_memory_bytes: Option<usize>) -> Result<Settings, Refused> {
    // The flags form the layer that overrides all other sources.
    let mut layer = Layer::default();
    for (flag, key, value) in [
        ("--node-id", "cluster.node_id", &flags.node_id),
        ("--region", "cluster.region", &flags.region),
        ("--zone", "cluster.zone", &flags.zone),
        ("--certs", "security.certificate_directory", &flags.certs),
        ("--data", "cluster.data_directory", &flags.data),
        ("--sql-addr", "cluster.bind_address", &flags.sql_addr),
        ("--peer-addr", "network.peer_address", &flags.peer_addr),
        ("--http-addr", "monitoring.http_address", &flags.http_addr),
        ("--api-addr", "network.api_address", &flags.api_addr),
    ] {
        if let Some(value) = value {
            layer.set_flag(flag, key, value)?;
        }
    }
    if flags.insecure {
        layer.set_flag("--insecure", "security.tls_enabled", "false")?;
    }
    if !flags.join.is_empty() {
        layer.set_list("--join", "cluster.cluster_members", &flags.join)?;
    }
    let mut settings = config::load(&Places { running_memory_bytes, ..places(flags) }, layer)?;

    // Derive the members, and check the keys that depend on each other.
    members::resolve(&mut settings, flags.single_node).map_err(Refused::Usage)?;
    check_addresses(&settings, flags.insecure)?;
    let security = &settings.security;
    if !security.tls_enabled && (security.client_auth_required || security.tls_on_loopback) {
        return Err(Complaint::new(
            "security.tls_enabled",
            "other keys require TLS, but it is turned off",
        )
        .into());
    }
    if settings.peer_transport == Transport::Quic && !security.tls_enabled {
        let problem = "QUIC requires TLS, but it is turned off: use certificates, or \"tcp\"";
        return Err(Complaint::new("network.peer_transport", problem).into());
    }
    Ok(settings)
}

fn check_addresses(settings: &Settings, insecure: bool) -> Result<(), Complaint> {
    let ports = [
        ("--sql-addr", Some(&settings.sql_addr)),
        ("--peer-addr", settings.peer_addr.as_ref()),
        ("--http-addr", settings.http_addr.as_ref()),
        ("--api-addr", settings.api_addr.as_ref().filter(|address| *address != "off")),
    ];
    for (flag, address) in ports {
        let Some(address) = address else { continue };
        if !config::is_address(address) {
            return Err(Complaint::new(flag, format!("{address} is not host:port")));
        }
        if !insecure && !settings.security.tls_enabled && !config::is_loopback(address) {
            let problem = format!(
                "{address} can be reached from other machines and TLS is turned off; \
                 use --insecure to allow this"
            );
            return Err(Complaint::new(flag, problem));
        }
    }
    match settings.join.iter().find(|address| !config::is_address(address)) {
        Some(wrong) => Err(Complaint::new("--join", format!("{wrong} is not host:port"))),
        None => Ok(()),
    }
}

/// A failed start: the exit code and the error message.
pub(crate) struct Failure(pub(crate) Exit, pub(crate) String);

fn run_cell(flags: &Start, settings: &Settings) -> Exit {
    // Use a local runtime. A `LocalSet` writes to epoll whenever a task is woken from outside of its tasks, also for
    // sockets that become ready.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build_local(tokio::runtime::LocalOptions::default());
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return fail(Exit::Error, format!("cannot start: {error}")),
    };
    let ended = runtime.block_on(serve(flags, settings));
    files::flush();
    exit_of(ended)
}

pub(crate) fn exit_of(ended: Result<HaltReason, Failure>) -> Exit {
    match ended {
        Err(Failure(exit, sentence)) => fail(exit, sentence),
        Ok(HaltReason::Drained) => Exit::Ok,
        Ok(HaltReason::Fenced(reason)) => {
            fail(Exit::Io, format!("stopped by an I/O error: {reason}"))
        }
        Ok(HaltReason::DataDirectory(reason)) => fail(Exit::DataDirectory, reason),
        Ok(HaltReason::Excluded(reason)) => fail(Exit::Excluded, reason),
        Ok(HaltReason::Invariant(reason)) => fail(Exit::Error, format!("stopped: {reason}")),
    }
}

impl From<DirectoryError> for Failure {
    fn from(error: DirectoryError) -> Self {
        let exit = if error.exit_code() == 74 { Exit::Io } else { Exit::DataDirectory };
        Self(exit, error.to_string())
    }
}

/// Converts an I/O error at start. A full disk has its own exit code.
fn io_failure(what: &str, error: &std::io::Error) -> Failure {
    let full = error.kind() == std::io::ErrorKind::StorageFull;
    let exit = if full { Exit::Io } else { Exit::DataDirectory };
    Failure(exit, format!("{what}: {error}"))
}

async fn serve(flags: &Start, settings: &Settings) -> Result<HaltReason, Failure> {
    // `run` has made sure that a number is set, and the schema that it is in range.
    let node = NodeId::machine(settings.node.unwrap_or(1));
    // A first start that cannot have its ports leaves no directory behind.
    let first_ports = if settings.data.exists() { None } else { Some(bind(settings).await?) };
    let directory = DataDirectory::open(&settings.data, node)?;
    let (files, image, keys) = read_disk(&directory, settings)?;
    let metrics = Metrics::default();
    let observer = observer(settings, node.machine_number(), &metrics)?;
    let (tls, audit) = protect(settings, &metrics)?;
    let admission = limits::admission(settings, image.stores.len(), tls.clone(), &metrics)
        .map_err(|error| Failure(Exit::Error, format!("cannot start: {error}")))?;
    let ports = if let Some(ports) = first_ports { ports } else { bind(settings).await? };
    let network_thread = network_thread(&ports, settings)?;
    let quic = bind_quic(&ports, tls.as_ref(), network_thread.as_ref(), settings)?;
    let addresses = Addresses::of(&ports, settings);
    let _published = addresses.publish(settings);
    let (superuser, password_file) = superuser(flags, &directory.security(), &image)?;
    let new_password = password_file.filter(|_| image.segments.is_empty());
    let welcome = new_password.map(|file| addresses.welcome(&settings.data, &file));

    // Start the log thread and open the stores. Both report through the queue of completions.
    let (completions, completed) = Completions::channel();
    let configured =
        watch_surroundings(flags, settings, &completions, &metrics, tls.clone(), audit.clone())
            .map_err(|error| Failure(Exit::Error, format!("cannot start: {error}")))?;
    let reports = completions.clone();
    let report = move |report| reports.send(log_input(report));
    let log = LogSync::start(files, metrics.log.clone(), report)
        .map_err(|error| Failure(Exit::Error, format!("cannot start the log thread: {error}")))?;
    let mirrors =
        Mirrors { data: settings.data.clone(), is_encrypted: keys.is_some(), keys: configured };
    let descriptors = Arc::clone(&admission.descriptors);
    let stores = open_stores(&directory, settings, keys, descriptors, &completions)?
        .timed(metrics.disk_reads.clone());

    // Start the session cells and assemble the node.
    let clock = BootClock::default();
    let config = core_config(flags, settings, &addresses, superuser, Arc::clone(&admission.memory));
    let cells = SessionThreads::start(settings.cells, clock, seed(), &metrics)
        .map_err(|error| Failure(Exit::Error, format!("cannot start a session cell: {error}")))?;
    let core = Node::new(node, config, seed(), clock.now());
    let boot = Input::Booted(image);
    let parts = Parts { node: core, stores, log, clock: Box::new(clock), boot, metrics };
    let (stop, stopped) = watch::channel(false);
    let setting = Setting {
        admission,
        security: Security {
            directory: (!flags.insecure).then(|| directory.security()),
            sql_addr: addresses.sql.clone(),
            audit: audit.clone(),
            ..Security::default()
        },
        drain_notice: settings.drain_notice,
        drain_timeout: settings.drain_pool_wait + DRAIN_TIMEOUT,
        stop: stopped,
        observer,
        is_founder: settings.peer_bind.is_some() && settings.node == Some(1),
        compresses: settings.api.compression.is_some(),
        mirrors: Some(mirrors),
        transport: settings.peer_transport,
        quic,
        cells,
        network_thread,
    };

    // Serve until the node halts or a signal stops it.
    tokio::task::spawn_local(signals(stop));
    let on_serving = Box::new(announcer(addresses, node, welcome));
    let identity = Arc::new(Identity::new(node));
    let queue = CompletionQueue { completions, completed };
    let ended = server::run(Tcp(tls), identity, ports, parts, queue, setting, on_serving).await;
    audit.close();
    // Release the lock of the data directory last.
    drop(directory);
    Ok(ended)
}

/// Returns the function that announces the node to the user and to systemd when it first accepts SQL.
fn announcer(addresses: Addresses, node: NodeId, welcome: Option<String>) -> impl Fn() {
    let serving = Arc::new(Notify::new());
    tokio::task::spawn_local(service::report_start(Arc::clone(&serving)));
    move || {
        addresses.announce(node, welcome.clone());
        serving.notify_one();
    }
}

pub(crate) fn read_disk(
    directory: &DataDirectory,
    settings: &Settings,
) -> Result<(LogFiles, DiskImage, Option<Arc<DataKeys>>), Failure> {
    let (mut files, mut image) = LogFiles::open(&directory.log())
        .map_err(|error| io_failure("cannot read the log", &error))?;
    let stores =
        directory.stores().map_err(|error| io_failure("cannot read the stores", &error))?;
    let is_new = image.segments.is_empty() && stores.is_empty();
    let keys =
        DataKeys::open(&settings.data, settings.security.encryption_key_path.as_deref(), is_new)
            .map_err(|error| Failure(Exit::DataDirectory, error.to_string()))?;
    if let Some(keys) = &keys {
        files.use_keys(Arc::clone(keys), &mut image);
    }
    Ok((files, DiskImage { segments: image.segments, vote_files: image.vote_files, stores }, keys))
}

/// Starts the log files and the export of traces.
fn observer(settings: &Settings, node: u32, metrics: &Metrics) -> Result<Observer, Failure> {
    files::open(&settings.data.join("logs"), node, metrics.log_lines_lost.clone())
        .map_err(|error| io_failure("cannot open the log files", &error))?;
    let start =
        |_| TraceExporter::start(&settings.trace_endpoint, node, metrics.traces_lost.clone());
    let traces = settings.tuning.sql.traced_per_million.map(start).transpose();
    let traces = traces.map_err(|error| {
        Failure(Exit::Configuration, format!("monitoring.opentelemetry_endpoint: {error}"))
    })?;
    Ok(Box::new(move |record, ended| {
        traces.iter().for_each(|traces| traces.send(&record, ended));
        files::statement(record);
    }))
}

/// Loads the certificates and opens the audit log.
fn protect(
    settings: &Settings,
    metrics: &Metrics,
) -> Result<(Option<Arc<Tls>>, AuditLog), Failure> {
    let tls = super::secure::node_certificates(settings)
        .map_err(|error| Failure(Exit::Configuration, error.to_string()))?;
    let open = || AuditLog::open(&settings.data.join("system/audit"), metrics.audit_lost.clone());
    let audit = settings
        .security
        .audit_enabled
        .then(open)
        .transpose()
        .map_err(|error| io_failure("cannot open the audit log", &error))?;
    Ok((tls, audit.unwrap_or_default()))
}

pub(crate) fn open_stores(
    directory: &DataDirectory,
    settings: &Settings,
    keys: Option<Arc<DataKeys>>,
    descriptors: Arc<Descriptors>,
    completions: &Completions,
) -> Result<RocksStores, Failure> {
    let config = RocksConfig {
        workers: settings.tuning.sql.analytic.workers,
        temporary: Some(directory.path().join("system/temp")),
        block_cache_bytes: settings.block_cache_bytes,
        write_buffer_bytes: settings.write_buffer_bytes,
        write_buffers_max: settings.write_buffers_max,
        compression: settings.compression,
        universal_compaction: settings.universal_compaction,
        statistics_every_s: settings.statistics_every_s,
        keys,
        descriptors,
        ..RocksConfig::default()
    };
    let completions = completions.clone();
    let report = move |event| completions.send(Input::StorageCompleted(event));
    RocksStores::open(&directory.path().join("shards"), config, report)
        .map_err(|error| io_failure("cannot open the stores", &error))
}

/// Returns the superuser's verifier for a new cluster of one node, and the file with the password.
fn superuser(
    flags: &Start,
    security: &Path,
    image: &DiskImage,
) -> Result<(Option<ScramVerifier>, Option<PathBuf>), Failure> {
    if flags.insecure || !flags.single_node {
        return Ok((None, None));
    }
    // An existing cluster already has a verifier. A new password would not match it.
    if !image.segments.is_empty() && password::existing(security).is_none() {
        return Ok((None, None));
    }
    let (verifier, file) = password::for_single_node(security)
        .map_err(|error| io_failure("cannot write the password", &error))?;
    Ok((Some(verifier), Some(file)))
}

fn core_config(
    flags: &Start,
    settings: &Settings,
    addresses: &Addresses,
    superuser: Option<ScramVerifier>,
    memory: Arc<MemoryUse>,
) -> CoreConfig {
    let mut secret = [0; 32];
    scram::random(&mut secret);
    CoreConfig {
        secret,
        peer_addr: addresses.peer.clone().unwrap_or_default(),
        sql_addr: settings.advertise_addr.clone().unwrap_or_else(|| addresses.sql.clone()),
        api_addr: addresses.advertised_api(settings),
        tls_rule: match &settings.security {
            security if !security.tls_enabled => TlsRule::Never,
            security if security.tls_on_loopback || security.client_auth_required => {
                TlsRule::Always
            }
            _ => TlsRule::Remote,
        },
        join: settings.join.clone(),
        single_node: flags.single_node,
        founding_wait: if settings.peer_addr.is_some() { FOUNDING_WAIT } else { Duration::ZERO },
        insecure: flags.insecure,
        superuser,
        election_timeout_ms: settings.election_timeout_ms,
        heartbeat_interval_ms: settings.heartbeat_interval_ms,
        replication_factor: settings.replication_factor,
        region: settings.region.clone(),
        zone: settings.zone.clone(),
        version_max: settings.version_max,
        initial_shard_count: settings.shard_count,
        row_cache_bytes: settings.row_cache_bytes,
        cells: settings.cells.count,
        versions_ttl: Duration::from_secs(settings.gc_ttl_sec),
        tuning: settings.tuning.clone(),
        contains_panics: true,
        heap: Some(Arc::new(AllocatorMeter::new(memory))),
        drain_pool_wait: settings.drain_pool_wait,
        ..limits::core_defaults(settings)
    }
}

pub(crate) fn seed() -> Seed {
    let mut bytes = [0; 8];
    scram::random(&mut bytes);
    Seed(u64::from_be_bytes(bytes))
}

/// Handles SIGTERM and SIGINT. The first signal drains the node, the second ends the process at once.
async fn signals(stop: watch::Sender<bool>) {
    use tokio::signal::unix::{SignalKind, signal};
    let (Ok(mut terminate), Ok(mut interrupt)) =
        (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
    else {
        tracing::error!("cannot install signal handlers: stop this process with kill -9");
        // Keep the sender: dropping it would stop the node.
        return std::future::pending().await;
    };
    let mut next = async || {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };
    next().await;
    stop.send_replace(true);
    service::report_stop();
    next().await;
    eprintln!("shardforge: stopped by a second signal; acknowledged writes are durable");
    std::process::exit(i32::from(Exit::Error as u8));
}

/// Reports changes of the free space, of the load of this thread and of the configuration to the node. Returns the keys in use.
fn watch_surroundings(
    flags: &Start,
    settings: &Settings,
    node: &Completions,
    metrics: &Metrics,
    tls: Option<Arc<Tls>>,
    audit: AuditLog,
) -> std::io::Result<watch::Receiver<Vec<ConfiguredKey>>> {
    let to = node.clone();
    let gauge = metrics.disk_available.clone();
    let log = settings.data.join(LOG_FOLDER);
    let reserve = if flags.child_of_demo.is_some() { DEMO_RESERVE_BYTES } else { RESERVE_BYTES };
    watch_space(settings.data.clone(), reserve, move |space| {
        gauge.set(space.available.cast_signed());
        to.send(Input::SpaceMeasured(space));
        to.send(Input::LogMeasured(list_segments(&log)));
    })?;
    let to = node.clone();
    watch_load(move |percent| to.send(Input::LoadMeasured(percent)))?;
    let places = places(flags);
    let flags = flags.clone();
    let memory_bytes = settings.memory_bytes;
    let data = settings.data.clone();
    let key_file = settings.security.encryption_key_path.clone();
    if let Some(tls) = tls.clone() {
        tls.watch(metrics.certificate_expiry.clone())?;
    }
    let load = move || {
        let settings = configure(&flags, Some(memory_bytes)).map_err(|refused| match refused {
            Refused::Usage(sentence) => sentence.to_owned(),
            Refused::Configuration(complaint) => complaint.to_string(),
        })?;
        DataKeys::open(&data, key_file.as_deref(), false).map_err(|error| error.to_string())?;
        if let Some(tls) = &tls {
            tls.deny(&settings.security.denied_identities);
        }
        Ok(settings)
    };
    config::reload::watch(&places, settings.tuning.clone(), load, node.clone(), audit)
}
