//! Tests of the links over QUIC, with quinn on turmoil's UDP.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::node::admin::Init;
use shardforge_harness::checker::serial;
use shardforge_harness::history::History;
use shardforge_harness::workload::driver::Driver;
use shardforge_harness::workload::list_append::{ListAppendClient, schema};
use shardforge_io_real::metrics::{Metrics, text};
use shardforge_io_real::peer::admin;
use shardforge_io_real::security::certificates::OPERATOR;
use shardforge_io_sim::Rows;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use crate::backend::lists;
use crate::client::{drive, retry};
use crate::cluster::{HOSTS, run, simulation};
use crate::network;
use crate::udp::{Secured, UDP, Udp};

const TIMEOUT: Duration = Duration::from_secs(20);
const CLIENTS: usize = 3;
/// One way between two nodes. Frames have copies on such a path.
const LATENCY: Duration = Duration::from_millis(10);

fn with_udp<T>(action: impl FnOnce(&mut Udp) -> T) -> T {
    UDP.with_borrow_mut(|udp| action(udp.as_mut().unwrap()))
}

/// The sum of a value over all nodes.
fn total(value: impl Fn(&Metrics) -> u64) -> u64 {
    with_udp(|udp| udp.metrics.iter().map(value).sum())
}

fn links(transport: &str) -> u64 {
    let label = format!("transport=\"{transport}\"");
    total(|metrics| text(&metrics.registry()).matches(&label).count() as u64)
}

fn network_alarms() -> u64 {
    total(|metrics| metrics.alarms.get_or_create(&[("family", "network")]).get().unsigned_abs())
}

/// Waits until all six links use a transport, with so many alarms.
async fn await_links(transport: &str, alarms: u64) {
    let waiting = async {
        while (links(transport), network_alarms()) != (6, alarms) {
            sleep(Duration::from_millis(100)).await;
        }
    };
    let reached = timeout(TIMEOUT, waiting).await.is_ok();
    assert!(reached, "{} links use {transport}, {} alarms", links(transport), network_alarms());
}

/// Runs list-append transactions on three nodes with QUIC during `faults`, and checks their history.
fn appends_during(
    test: &'static str,
    faults: impl AsyncFnOnce(&RefCell<History>) + Send + 'static,
) {
    let seed = std::env::var("SIM_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(7);
    let scenario = move || {
        let history = Rc::new(RefCell::new(History::default()));
        let last = Rc::default();
        let mut sim = simulation(seed);
        UDP.set(Some(Udp::new(test, seed)));
        for (one, other) in [(0, 1), (0, 2), (1, 2)] {
            sim.0.set_link_latency(HOSTS[one], HOSTS[other], LATENCY);
        }
        sim.0.client("operator", operate(seed, faults, Rc::clone(&history), Rc::clone(&last)));
        run(seed, test, sim);
        let history = history.borrow();
        println!("{} commits, errors {:?}", history.committed_count(), history.errors);
        if let Err(what) = serial::check(&history, &lists(&last.borrow())) {
            panic!("{}serializability: {what}", network::replay(seed, test));
        }
    };
    if let Err(panic) = std::thread::spawn(scenario).join() {
        std::panic::resume_unwind(panic);
    }
}

async fn operate(
    seed: u64,
    faults: impl AsyncFnOnce(&RefCell<History>),
    history: Rc<RefCell<History>>,
    last: Rc<RefCell<Rows>>,
) -> turmoil::Result {
    // The first node creates the operator's certificate.
    sleep(Duration::from_millis(10)).await;
    let operator = Secured(Some(with_udp(|udp| udp.tls(OPERATOR))));
    let init = Init { timeout: TIMEOUT, ..Init::default() };
    admin::operator(operator, ["n1:7432"]).call(init, TIMEOUT, |_| {}).await?;
    retry("n1", &schema(), TIMEOUT).await;
    await_links("quic", 0).await;
    let stop = Rc::new(RefCell::new(false));
    let clients = (0..CLIENTS).map(|number| {
        let work = ListAppendClient::new(seed, number);
        let script = Driver::new(seed, number, work, Rc::clone(&history), Rc::clone(&stop));
        spawn_local(drive(script, number))
    });
    let clients: Vec<_> = clients.collect();
    faults(&history).await;
    stop.replace(true);
    for client in clients {
        client.await?;
    }
    last.replace(retry("n2", "SELECT k, v FROM lists ORDER BY k", TIMEOUT).await);
    Ok(())
}

/// Waits, and fails unless transactions commit meanwhile.
async fn commits_for(seconds: u64, history: &RefCell<History>) {
    let before = history.borrow().committed_count();
    sleep(Duration::from_secs(seconds)).await;
    let commits = history.borrow().committed_count() - before;
    assert!(5 < commits, "{commits} commits in {seconds} s");
}

/// One partition is shorter than QUIC's idle timeout, the other one is longer.
#[test]
fn appends_over_quic_are_serializable_under_loss_and_partitions() {
    appends_during(
        "appends_over_quic_are_serializable_under_loss_and_partitions",
        async |history| {
            with_udp(|udp| udp.loss = 0.03);
            commits_for(3, history).await;
            assert!(
                0 < total(|metrics| metrics.peer_copies_used.get()),
                "no copy replaced a frame"
            );
            for (one, seconds) in [("n1", 2), ("n2", 6)] {
                let others = HOSTS.into_iter().filter(|other| *other != one);
                others.clone().for_each(|other| turmoil::partition(one, other));
                sleep(Duration::from_secs(seconds)).await;
                others.for_each(|other| turmoil::repair(one, other));
                await_links("quic", 0).await;
                commits_for(4, history).await;
            }
        },
    );
}

#[test]
fn links_use_grpc_while_udp_is_blocked_and_return_without_a_loss() {
    appends_during(
        "links_use_grpc_while_udp_is_blocked_and_return_without_a_loss",
        async |history| {
            with_udp(|udp| udp.loss = 1.0);
            await_links("grpc", 6).await;
            commits_for(4, history).await;
            let lost = || total(|metrics| metrics.peer_frames_lost.get());
            let unknown = || history.borrow().errors.get("40003").copied();
            let before = (lost(), unknown());
            with_udp(|udp| udp.loss = 0.0);
            await_links("quic", 0).await;
            commits_for(2, history).await;
            assert_eq!((lost(), unknown()), before, "the move to QUIC has lost frames");
        },
    );
}
