//! Tests of network partitions with the real network code.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::rng::Rng;
use shardforge_harness::checker::serial;
use shardforge_harness::history::History;
use shardforge_harness::workload::driver::Driver;
use shardforge_harness::workload::list_append::{ListAppendClient, schema};
use shardforge_io_sim::Rows;
use tokio::time::{sleep, timeout};

use crate::backend::lists;
use crate::client::{Client, drive, retry};
use crate::cluster::{HOSTS, init, run, simulation};
use crate::network::{self, Traced};
use crate::recovery::{in_own_thread, seed_or};

const TIMEOUT: Duration = Duration::from_secs(20);
const CLIENTS: usize = 4;

/// The majority continues without the node that is cut off, that node acknowledges nothing, and all three nodes
/// return the same rows afterwards.
///
/// The partition also breaks HTTP/2 connections in the middle of a transfer.
#[test]
fn partition_of_one_node_loses_nothing_and_heals() {
    let seed = seed_or(11);
    in_own_thread(move || {
        let mut sim = simulation(seed);
        sim.0.client("operator", cut_one_off());
        run(seed, "partition_of_one_node_loses_nothing_and_heals", sim);
    });
}

async fn cut_one_off() -> turmoil::Result {
    init().await;
    retry("n1", "CREATE TABLE t (id int PRIMARY KEY)", TIMEOUT).await;
    for (id, host) in HOSTS.into_iter().enumerate() {
        retry(host, &format!("INSERT INTO t VALUES ({id})"), TIMEOUT).await;
    }
    for other in ["n2", "n3"] {
        turmoil::partition("n1", other);
    }
    retry("n2", "INSERT INTO t VALUES (10)", TIMEOUT).await;
    retry("n3", "INSERT INTO t VALUES (11)", TIMEOUT).await;
    let alone = async {
        let mut client = Client::connect("n1").await?;
        client.query("SET statement_timeout = '3s'").await?;
        client.query("INSERT INTO t VALUES (12)").await
    };
    let alone = timeout(Duration::from_secs(10), alone).await;
    let acknowledged = matches!(&alone, Ok(Ok(answer)) if answer.error.is_none());
    assert!(!acknowledged, "acknowledged without a majority: {alone:?}");
    for other in ["n2", "n3"] {
        turmoil::repair("n1", other);
    }
    retry("n1", "INSERT INTO t VALUES (13)", TIMEOUT).await;
    for host in HOSTS {
        // The insert of 12 has an unknown outcome.
        let rows = retry(host, "SELECT id FROM t WHERE id <> 12 ORDER BY id", TIMEOUT).await;
        let ids: Vec<_> = rows.iter().map(|row| row[0].as_deref().unwrap_or_default()).collect();
        assert_eq!(ids, ["0", "1", "2", "10", "11", "13"], "{host}");
    }
    Ok(())
}

/// The result of a run.
#[derive(Debug, PartialEq)]
struct Outcome {
    trace: Traced,
    committed: usize,
    errors: BTreeMap<String, u64>,
}

/// Runs list-append transactions on all nodes while connections between them are cut, in one or both
/// directions, or delayed.
fn appends_under_cuts(seed: u64, cuts: u32) -> Outcome {
    in_own_thread(move || {
        let history = Rc::new(RefCell::new(History::default()));
        let stop = Rc::new(RefCell::new(false));
        let started = Rc::new(Cell::new(false));
        let busy = Rc::new(Cell::new(CLIENTS));
        let last = Rc::new(RefCell::new(Rows::new()));
        let mut sim = simulation(seed);
        for number in 0..CLIENTS {
            let work = ListAppendClient::new(seed, number);
            let script = Driver::new(seed, number, work, Rc::clone(&history), Rc::clone(&stop));
            let started = Rc::clone(&started);
            let busy = Rc::clone(&busy);
            sim.0.client(format!("c{number}"), async move {
                while !started.get() {
                    sleep(Duration::from_millis(20)).await;
                }
                drive(script, number).await;
                busy.set(busy.get() - 1);
                Ok(())
            });
        }
        let ended = Rc::clone(&stop);
        let read = Rc::clone(&last);
        sim.0.client("operator", async move {
            init().await;
            retry("n1", &schema(), TIMEOUT).await;
            started.set(true);
            cut_links(seed, cuts).await;
            sleep(Duration::from_secs(2)).await;
            *ended.borrow_mut() = true;
            while 0 < busy.get() {
                sleep(Duration::from_millis(20)).await;
            }
            let lists = retry("n2", "SELECT k, v FROM lists ORDER BY k", TIMEOUT).await;
            *read.borrow_mut() = lists;
            Ok(())
        });
        let trace = run(seed, "appends_are_serializable_under_cuts", sim);
        let history = history.borrow();
        if let Err(what) = serial::check(&history, &lists(&last.borrow())) {
            panic!(
                "{}serializability: {what}",
                network::replay(seed, "appends_are_serializable_under_cuts")
            );
        }
        Outcome { trace, committed: history.committed_count(), errors: history.errors.clone() }
    })
}

/// Cuts random connections for 0.3 to 3 seconds each.
async fn cut_links(seed: u64, cuts: u32) {
    let mut rng = Rng::stream(seed, "weather");
    for _ in 0..cuts {
        sleep(Duration::from_millis(rng.between(200, 1_500))).await;
        let one = rng.below(3) as usize;
        let other = rng.between(1, 2) as usize;
        let other = HOSTS[(one + other) % 3];
        let one = HOSTS[one];
        let length = Duration::from_millis(rng.between(300, 3_000));
        match rng.below(4) {
            0 => turmoil::partition(one, other),
            1 => turmoil::partition_oneway(one, other),
            2 => turmoil::hold(one, other),
            _ => HOSTS.into_iter().filter(|h| *h != one).for_each(|h| turmoil::partition(one, h)),
        }
        sleep(length).await;
        for (at, one) in HOSTS.into_iter().enumerate() {
            for other in &HOSTS[at + 1..] {
                turmoil::repair(one, *other);
                turmoil::release(one, *other);
            }
        }
    }
}

/// The history is strictly serializable under partitions, and no acknowledged write is lost.
#[test]
fn appends_are_serializable_under_cuts() {
    let outcome = appends_under_cuts(seed_or(3), 6);
    println!("{outcome:?}");
    assert!(100 < outcome.committed, "too few transactions for a meaningful test: {outcome:?}");
}

/// The same seed transfers the same bytes at the same times.
#[test]
fn same_seed_same_bytes() {
    let first = appends_under_cuts(5, 2);
    let second = appends_under_cuts(5, 2);
    assert_eq!(first, second);
    assert!(1_000 < first.trace.count, "the trace is empty");
    assert_ne!(
        first.trace,
        appends_under_cuts(6, 1).trace,
        "the trace does not depend on the seed"
    );
}
