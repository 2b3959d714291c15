//! A test of the API port: the client crate's `ConnectionManager` writes over gRPC while nodes crash and connections are cut.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use shardforge_client::{ClientConfig, ClientError, ConnectionManager, Socket};
use shardforge_core::base::id::NodeId;
use shardforge_harness::external::Scheduler;
use shardforge_io_real::ports::Network;

use crate::client::retry;
use crate::cluster::API_PORT;
use crate::network::{self, Simulated};
use crate::recovery::{in_own_thread, seeds};
use crate::simulator::{CLIENTS, Cluster};

const WRITERS: usize = 6;
const SECOND: Duration = Duration::from_secs(1);

/// The writes of all clients.
#[derive(Default)]
struct Writes {
    next_id: Cell<i64>,
    /// The result of each write that has ended, by its id.
    results: RefCell<BTreeMap<i64, Result<(), ClientError>>>,
    must_stop: Cell<bool>,
}

impl Writes {
    fn acknowledged(&self) -> usize {
        self.results.borrow().values().filter(|result| result.is_ok()).count()
    }
}

#[test]
fn no_write_of_the_api_is_lost_or_applied_twice() {
    for seed in seeds() {
        print!("{}", network::replay(seed, "no_write_of_the_api"));
        in_own_thread(move || run(seed));
    }
}

fn run(seed: u64) {
    let mut cluster = Cluster::new(seed);
    let writes = Rc::<Writes>::default();
    cluster.init();
    let manager = cluster.block_on(connect(seed));
    for writer in 0..WRITERS {
        cluster.spawn(write(Arc::clone(&manager), Rc::clone(&writes), writer % 3 == 0));
    }
    inject_faults(&mut cluster, &writes);
    writes.must_stop.set(true);
    while writes.results.borrow().len() < writes.next_id.get() as usize {
        cluster.run_for(SECOND / 10);
    }
    let counts = "SELECT id, count(*) FROM ledger GROUP BY id";
    let rows = cluster.block_on(retry("n2", counts, 20 * SECOND));
    let number = |value: &Option<String>| value.as_ref().unwrap().parse::<i64>().unwrap();
    let stored: BTreeMap<_, _> =
        rows.iter().map(|row| (number(&row[0]), number(&row[1]))).collect();
    let mut unknown = [0, 0];
    for (id, result) in writes.results.borrow().iter() {
        let rows = stored.get(id).copied().unwrap_or(0);
        match (result, rows) {
            (Ok(()), 2) => {}
            (Err(ClientError::OutcomeUnknown(_)), 0 | 2) => unknown[usize::from(rows == 2)] += 1,
            // Any other error is a failure too: a majority is always reachable, so a retry must succeed.
            _ => panic!("seed {seed}: write {id} of 2 rows has {rows} rows after {result:?}"),
        }
    }
    let [absent, applied] = unknown;
    let trace = network::end(seed, "api");
    println!("{trace:?}: {} acknowledged", writes.acknowledged());
    println!("unknown outcomes: {applied} applied, {absent} not applied");
    assert!(0 < applied, "no answer to a commit was lost, so a wrong retry would not show");
}

/// Crashes the leader, drops the answers of the second node, and cuts the third one off. Writes must succeed after each fault.
fn inject_faults(cluster: &mut Cluster, writes: &Writes) {
    let [first, second, third] = [1, 2, 3].map(NodeId::machine);
    let progress = |cluster: &mut Cluster, what: &str| {
        let before = writes.acknowledged();
        let until = cluster.now() + 10 * SECOND;
        while writes.acknowledged() < before + 100 {
            assert!(cluster.now() < until, "too few writes {what}");
            cluster.run_for(SECOND / 10);
        }
    };
    progress(cluster, "before the faults");
    cluster.crash(first);
    progress(cluster, "without the first node");
    cluster.restart(first);
    progress(cluster, "after the restart");
    cluster.simulation.0.partition_oneway("n2", CLIENTS);
    cluster.run_for(2 * SECOND);
    cluster.simulation.0.repair("n2", CLIENTS);
    progress(cluster, "after the lost answers");
    for other in [first, second] {
        cluster.cut(third, other);
        cluster.cut(other, third);
    }
    cluster.run_for(2 * SECOND);
    progress(cluster, "without the third node");
    cluster.heal();
    progress(cluster, "after the partition");
}

/// Connects to one node, from which the manager finds the others, and creates the table.
async fn connect(seed: u64) -> Arc<ConnectionManager> {
    // The table has no key, so a repeated write shows.
    retry("n1", "CREATE TABLE ledger (id bigint, amount int)", 20 * SECOND).await;
    let mut config = ClientConfig::new([format!("n1:{API_PORT}")], "postgres", "");
    config.seed = seed;
    config.dialer = Arc::new(|address| {
        Box::pin(async move { Ok(Box::new(Simulated.connect(address).await?) as Box<dyn Socket>) })
    });
    ConnectionManager::connect(config).await.expect("the first node is ready")
}

/// Writes two rows for each new id, in a transaction of several calls or with one statement.
async fn write(manager: Arc<ConnectionManager>, writes: Rc<Writes>, uses_transactions: bool) {
    while !writes.must_stop.get() {
        let id = writes.next_id.replace(writes.next_id.get() + 1);
        let result = if uses_transactions {
            let written = manager.transaction(|mut transaction| async move {
                transaction.execute("INSERT INTO ledger VALUES ($1, -5)", &[id.into()]).await?;
                transaction.execute("INSERT INTO ledger VALUES ($1, 5)", &[id.into()]).await
            });
            written.await
        } else {
            manager.execute("INSERT INTO ledger VALUES ($1, -5), ($1, 5)", &[id.into()]).await
        };
        writes.results.borrow_mut().insert(id, result.map(drop));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
