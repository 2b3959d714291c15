//! A cluster of three nodes as turmoil hosts.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_core::node::admin::Init;
use shardforge_harness::external;
use shardforge_io_real::api::ApiSettings;
use shardforge_io_real::front::pgwire::Admission;
use shardforge_io_real::peer::{Identity, Transport, admin};
use shardforge_io_real::ports::{Completions, Network};
use shardforge_io_real::security::Security;
use shardforge_io_real::shell::{self, CompletionQueue, Ports, Setting};
use shardforge_io_sim::machines::Machines;
use tokio::runtime::Handle;
use tokio::sync::watch;
use turmoil::{Builder, Sim};

use crate::backend::plant_bug;
use crate::libc_shim::Guard;
use crate::machine;
use crate::network::{self, Simulated, Traced};

/// The host names.
pub(crate) const HOSTS: [&str; 3] = ["n1", "n2", "n3"];
/// The port for SQL clients on each host.
pub(crate) const SQL_PORT: u16 = 5432;
/// The port for gRPC and HTTP on each host.
pub(crate) const API_PORT: u16 = 8432;
const PEER_PORT: u16 = 7432;

/// A simulation and this thread's replaced clock. The clock must be dropped last.
pub(crate) struct Simulation(pub(crate) Sim<'static>, pub(crate) Rc<Machines>, Guard);

impl Simulation {
    /// Runs all hosts for one millisecond. Returns whether all clients have ended.
    pub(crate) fn step(&mut self) -> turmoil::Result<bool> {
        self.2.set_time(self.0.elapsed());
        self.0.step()
    }
}

/// Creates a simulation of three nodes that are not initialized yet. Call it on a new thread.
pub(crate) fn simulation(seed: u64) -> Simulation {
    let guard = Guard::enter(seed);
    plant_bug();
    let machines = external::machines(seed);
    let mut sim = Builder::new()
        .rng_seed(seed)
        .simulation_duration(Duration::from_secs(120))
        .tick_duration(Duration::from_millis(1))
        .min_message_latency(Duration::from_micros(200))
        .max_message_latency(Duration::from_millis(5))
        // The queue of a connection must hold one HTTP/2 window of small writes.
        .tcp_capacity(1 << 16)
        .build();
    for (i, host) in HOSTS.into_iter().enumerate() {
        let machines = Rc::clone(&machines);
        sim.host(host, move || node(i as u32 + 1, host, Rc::clone(&machines)));
    }
    Simulation(sim, machines, guard)
}

/// Runs the simulation until all clients have ended. Returns the hash of all transferred bytes.
///
/// # Panics
///
/// Panics if a client or a node fails. The message contains the command that repeats the run.
pub(crate) fn run(seed: u64, test: &str, mut simulation: Simulation) -> Traced {
    network::begin();
    loop {
        match simulation.step() {
            Ok(true) => break,
            Ok(false) => {}
            Err(error) => panic!("{}{error}", network::replay(seed, test)),
        }
    }
    network::end(seed, test)
}

async fn node(number: u32, host: &'static str, machines: Rc<Machines>) -> turmoil::Result {
    let id = NodeId::machine(number);
    let _closer = network::Closer;
    let api = Simulated.listen(&format!("0.0.0.0:{API_PORT}")).await?;
    let ports = Ports {
        sql: Simulated.listen(&format!("0.0.0.0:{SQL_PORT}")).await?,
        peer: Some(Simulated.listen(&format!("0.0.0.0:{PEER_PORT}")).await?),
        http: None,
        api: Some((api, ApiSettings::default(), Handle::current())),
    };
    let (completions, completed) = Completions::channel();
    let parts = machine::start(machines, id, completions.clone());
    let (network, quic) = crate::udp::open(number, PEER_PORT, &parts.metrics).await?;
    let (_running, stop) = watch::channel(false);
    let setting = Setting {
        admission: Admission::default(),
        security: Security { entropy: |bytes| bytes.fill(7), ..Security::default() },
        drain_notice: Duration::ZERO,
        drain_timeout: Duration::from_secs(5),
        stop,
        observer: Box::new(|_, _| ()),
        is_founder: false,
        compresses: true,
        mirrors: None,
        transport: if quic.is_some() { Transport::Quic } else { Transport::Tcp },
        quic,
        cells: Default::default(),
        network_thread: None,
    };
    let identity = Arc::new(Identity::new(id));
    let queue = CompletionQueue { completions, completed };
    let ended = shell::run(network, identity, ports, parts, queue, setting, || {}).await;
    Err(format!("{host} halted: {ended:?}").into())
}

/// Initializes the cluster. Retries for up to 20 seconds.
pub(crate) async fn init() {
    let address = format!("n1:{PEER_PORT}");
    let timeout = Duration::from_secs(20);
    let init = Init { timeout, ..Init::default() };
    let asked = admin::operator(Simulated, [address]).call(init, timeout, |_| {}).await;
    assert!(asked.is_ok(), "{asked:?}");
}
