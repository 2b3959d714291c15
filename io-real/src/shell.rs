//! Runs a node: connects its listeners, its driver and the core. Opening files, reading flags and handling signals
//! are left to the caller.
//!
//! The program runs this over TCP with RocksDB. Simulations run it over a simulated network with stores in memory.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use shardforge_core::node::admin::Drain;
use shardforge_core::node::effect::HaltReason;
use shardforge_core::node::input::Input;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

use crate::api::{self, ApiSettings, Gateway, History};
use crate::cells::SessionThreads;
use crate::clock::Clock;
use crate::driver::{Cell, Driver, NodeHandle, PeerSender, call};
use crate::front::pgwire::Admission;
use crate::front::{http, pgwire};
use crate::metrics::Metrics;
use crate::mirror::Mirrors;
use crate::peer::{Frames, Identity, Links, Quic, RemoteLinks, Server, Transport, admin, serve};
use crate::ports::{Completions, CoreNode, LogDisk, Network, Observer, Stores};
use crate::security::Security;
use crate::security::superuser::serve_requests;

/// The time that a node which ends leaves to its network thread, for the last frames and the answers to operators.
const LAST_FRAMES_WAIT: Duration = Duration::from_millis(100);

/// What a node consists of.
pub struct Parts<N, S, L> {
    /// The core.
    pub node: N,
    /// Its stores.
    pub stores: S,
    /// Its log.
    pub log: L,
    /// Its clock.
    pub clock: Box<dyn Clock>,
    /// The first input, which boots the node.
    pub boot: Input,
    /// Its metrics.
    pub metrics: Metrics,
}

/// Both ends of the queue through which the log, the stores and the links report to a node.
pub struct CompletionQueue {
    /// The sending end.
    pub completions: Completions,
    /// The receiving end.
    pub completed: mpsc::UnboundedReceiver<Input>,
}

/// A node's listeners, already bound.
pub struct Ports<L> {
    /// For PostgreSQL clients.
    pub sql: L,
    /// For nodes and operators.
    pub peer: Option<L>,
    /// For metrics and health.
    pub http: Option<L>,
    /// For gRPC and HTTP, with the runtime that serves it.
    pub api: Option<(L, ApiSettings, Handle)>,
}

/// Further settings of a running node.
pub struct Setting {
    /// Where secrets are stored.
    pub security: Security,
    /// How long a node that must stop serves new clients although it is not ready. Load balancers notice that meanwhile.
    pub drain_notice: Duration,
    /// How long the drain after that may take before the node is stopped anyway.
    pub drain_timeout: Duration,
    /// Becomes true when the node must drain and stop.
    pub stop: watch::Receiver<bool>,
    /// Limits for SQL clients.
    pub admission: Admission,
    /// The logs and traces of statements.
    pub observer: Observer,
    /// Whether this node creates the cluster as soon as all members are new and running.
    pub is_founder: bool,
    /// Whether large frames to other nodes are compressed.
    pub compresses: bool,
    /// The files that show the cluster to people, if the node has a data directory.
    pub mirrors: Option<Mirrors>,
    /// How frames are sent to other nodes.
    pub transport: Transport,
    /// The peer port on UDP.
    pub quic: Option<Quic>,
    /// The session cells.
    pub cells: SessionThreads,
    /// The runtime of the peer port and of the links, if they do not run in the storage cell's thread.
    pub network_thread: Option<Handle>,
}

/// Runs a node until it halts. Must be called where tasks can be spawned locally: in a `LocalRuntime` or a
/// `LocalSet`.
///
/// `on_serving` is called when the node first starts to accept SQL.
pub async fn run<Net: Network, N, S, L>(
    network: Net,
    identity: Arc<Identity>,
    ports: Ports<Net::Listener>,
    parts: Parts<N, S, L>,
    queue: CompletionQueue,
    mut setting: Setting,
    on_serving: impl Fn() + 'static,
) -> HaltReason
where
    N: CoreNode + 'static,
    S: Stores + 'static,
    L: LogDisk + 'static,
{
    let CompletionQueue { completions, completed } = queue;
    let metrics = parts.metrics.clone();
    let tls = network.tls();
    let links = Links::new(network, Arc::clone(&identity), completions.clone(), metrics.clone())
        .compressing(setting.compresses)
        .upgrading(setting.transport, setting.quic.clone());
    let links: Box<dyn PeerSender> = match &setting.network_thread {
        Some(runtime) => Box::new(RemoteLinks::new(links, runtime, completions, metrics.clone())),
        None => Box::new(links),
    };
    let cell = Cell::new(parts.node, parts.clock, parts.stores, parts.log, links, metrics.clone());
    let history = History::new(identity.node().machine_number());
    let cell = cell.recorded(setting.security.audit.clone(), keeping(&history, setting.observer));
    let driver =
        Rc::new(Driver::new(cell.linked(setting.cells.mailboxes.clone()), metrics.clone()));
    let node_handle: Rc<dyn NodeHandle> = Rc::clone(&driver) as Rc<dyn NodeHandle>;
    let (ended, end) = watch::channel(false);
    let (ready, draining) = give_notice(&*node_handle, setting.stop, setting.drain_notice);

    if let Some(Mirrors { data, .. }) = &setting.mirrors {
        let audit = setting.security.audit.clone();
        tokio::task::spawn_local(serve_requests(Rc::clone(&node_handle), data.clone(), audit));
    }
    if let Some(listener) = ports.peer {
        let (mut server, inbound) = Server::new(identity, &metrics);
        (server.tls, server.quic) = (tls, setting.quic.clone());
        server.strangers = setting.admission.strangers.clone();
        let runtime = setting.network_thread.clone().unwrap_or_else(Handle::current);
        runtime.spawn(serve(listener, server, until(end.clone())));
        let security = Rc::new(setting.security);
        if setting.is_founder {
            tokio::task::spawn_local(admin::found(Rc::clone(&node_handle), Rc::clone(&security)));
        }
        tokio::task::spawn_local(admin::answer(Rc::clone(&node_handle), inbound.calls, security));
        tokio::task::spawn_local(receive_frames(Rc::clone(&node_handle), inbound.frames));
    }
    if let Some(listener) = ports.http {
        let strangers = setting.admission.strangers.clone();
        tokio::spawn(http::serve(
            listener,
            strangers,
            metrics.registry(),
            ready.clone(),
            until(end.clone()),
        ));
    }
    let api = ports.api.map(|(listener, settings, runtime)| {
        let states = [ready, draining.clone()];
        let (gateway, errands) =
            Gateway::new(settings, setting.admission.clone(), metrics.registry(), history, states);
        (
            tokio::task::spawn_local(Rc::clone(&driver).run_errands(errands)),
            runtime.spawn(api::serve(listener, gateway, end)),
        )
    });
    if let Some(mirrors) = setting.mirrors {
        tokio::task::spawn_local(mirror(mirrors, Rc::clone(&driver), draining.clone()));
    }
    let cells = std::mem::take(&mut setting.cells.entrances);
    let stop = draining.clone();
    let clients = pgwire::serve(ports.sql, Rc::clone(&node_handle), setting.admission, cells, stop);
    tokio::task::spawn_local(clients);
    tokio::task::spawn_local(announce(node_handle.serving(), on_serving));
    let drained = drain(node_handle, draining, setting.drain_timeout);
    let reason = driver.drive(parts.boot, completed, setting.cells.failure_or(drained)).await;
    // This fails only if no listener is left to stop.
    let _ = ended.send(true);
    match reason {
        HaltReason::Drained | HaltReason::Excluded(_) => driver.close(),
        // After a failure the files must not be changed any more. The next start recovers from them.
        HaltReason::Fenced(_) | HaltReason::DataDirectory(_) | HaltReason::Invariant(_) => {
            driver.close_clients();
        }
    }
    api.iter().for_each(|(errands, _)| errands.abort());
    setting.cells.end(&reason).await;
    // After a halt the other ports must close at once, so that nodes and clients turn elsewhere.
    if matches!(reason, HaltReason::Drained | HaltReason::Excluded(_)) {
        if let Some((_, port)) = api {
            let _ = port.await;
        }
        if setting.network_thread.is_some() {
            tokio::time::sleep(LAST_FRAMES_WAIT).await;
        }
    }
    setting.quic.iter().for_each(Quic::close);
    // Let the tasks send the last replies before the runtime ends.
    tokio::task::yield_now().await;
    reason
}

/// Returns an observer that also adds slow statements to the history.
fn keeping(history: &Arc<History>, observer: Observer) -> Observer {
    let history = Arc::clone(history);
    Box::new(move |record, ended| {
        history.observe(&record);
        observer(record, ended);
    })
}

/// Keeps the mirror files current until the node begins to drain.
async fn mirror<N: CoreNode + 'static, S: Stores + 'static, L: LogDisk + 'static>(
    mirrors: Mirrors,
    driver: Rc<Driver<N, S, L>>,
    stop: watch::Receiver<bool>,
) {
    let (errands, inbox) = mpsc::unbounded_channel();
    tokio::select! {
        () = mirrors.keep(Rc::clone(&driver) as Rc<dyn NodeHandle>, errands) => {}
        () = driver.run_errands(inbox) => {}
        () = until(stop) => {}
    }
}

/// Waits until `end` is true.
async fn until(mut end: watch::Receiver<bool>) {
    // An error means that the sender was dropped. That also counts as the end.
    let _ = end.wait_for(|end| *end).await;
}

async fn receive_frames(node_handle: Rc<dyn NodeHandle>, mut frames: Frames) {
    while let Some(frame) = frames.recv().await {
        node_handle.metrics().peer_frames_received.inc();
        node_handle.give(Input::PeerMessageReceived(frame));
    }
}

/// Calls `on_serving` when `serving` first becomes true.
async fn announce(mut serving: watch::Receiver<bool>, on_serving: impl Fn()) {
    if serving.wait_for(|serving| *serving).await.is_ok() {
        on_serving();
    }
}

/// Returns the readiness that health checks get, and a flag for the beginning of the drain. Once `stop` is true, the node is not
/// ready. The drain begins `notice` later.
fn give_notice(
    node_handle: &dyn NodeHandle,
    stop: watch::Receiver<bool>,
    notice: Duration,
) -> (watch::Receiver<bool>, watch::Receiver<bool>) {
    let (set_ready, ready) = watch::channel(false);
    let (set_draining, draining) = watch::channel(false);
    let mut serving = node_handle.serving();
    tokio::task::spawn_local(async move {
        let follow = async {
            while serving.changed().await.is_ok() {
                set_ready.send_replace(*serving.borrow_and_update());
            }
        };
        tokio::select! {
            () = follow => {}
            () = until(stop) => {}
        }
        set_ready.send_replace(false);
        if !notice.is_zero() {
            tracing::info!(
                "stopping: the node is not ready, and serves new clients for {notice:?}"
            );
            tokio::time::sleep(notice).await;
        }
        set_draining.send_replace(true);
    });
    (ready, draining)
}

/// Asks the node to drain once `stop` is true. Returns an error if it has not halted after `timeout`.
async fn drain(
    node_handle: Rc<dyn NodeHandle>,
    stop: watch::Receiver<bool>,
    timeout: Duration,
) -> HaltReason {
    until(stop).await;
    tracing::info!("draining: new clients are refused, open transactions may finish");
    let draining = async {
        let answer =
            call(&*node_handle, Drain, |progress| tracing::info!("still draining: {progress}"))
                .await;
        drop(answer);
        // The node halts after its answer, and this future is dropped then.
        std::future::pending::<()>().await;
    };
    let _ = tokio::time::timeout(timeout, draining).await;
    HaltReason::Invariant("draining timed out; acknowledged writes are durable".into())
}
