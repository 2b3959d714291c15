//! Three real nodes in the network namespaces of `scripts/histories.sh`, and their faults.

use std::io;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use shardforge_benches::cluster::Cluster;
use tokio::time::sleep;

const NODES: usize = 3;
/// Duration of a fault. The other nodes declare a node dead in this time.
const DOWN: Duration = Duration::from_millis(1_800);
/// Time between two faults.
const UP: Duration = Duration::from_millis(2_500);

fn address(node: usize) -> String {
    format!("10.77.{}.2", node + 1)
}

/// Starts the nodes and creates a cluster with four data shards.
pub(crate) fn start(program: &Path, directory: &Path, namespaces: &str) -> io::Result<Cluster> {
    let mut cluster = Cluster::new(program, directory, NODES)?;
    cluster
        .environment
        .push(("SHARDFORGE_SHARDING__INITIAL_SHARD_COUNT".to_owned(), "4".to_owned()));
    for (number, node) in cluster.nodes.iter_mut().enumerate() {
        (node.sql, node.peer) =
            (format!("{}:5432", address(number)), format!("{}:7000", address(number)));
        node.namespace = Some(format!("{namespaces}-{}", node.id));
    }
    cluster.found()?;
    let shards = cluster.status(0).and_then(|status| Some(status["shards"].as_array()?.len()));
    if shards != Some(5) {
        return Err(io::Error::other(format!("{shards:?} shards with the system shard, not 5")));
    }
    Ok(cluster)
}

/// Injects the fault with this number into the leader of a shard, and ends it again.
pub(crate) async fn inject(cluster: &mut Cluster, number: usize) -> io::Result<()> {
    sleep(UP).await;
    cluster.check_alive()?;
    let leader =
        cluster.status(0).and_then(|status| status["shards"][number % 5]["leader"].as_u64());
    let node = leader.map_or(number % NODES, |id| id as usize - 1);
    match number % 3 {
        0 => {
            cluster.kill(node)?;
            sleep(DOWN).await;
            cluster.start(node)
        }
        1 => {
            cluster.signal(node, "-STOP")?;
            sleep(DOWN).await;
            cluster.signal(node, "-CONT")
        }
        _ => {
            partition(cluster, node, "add")?;
            sleep(DOWN).await;
            partition(cluster, node, "delete")
        }
    }
}

/// Adds or deletes routes that drop all packets between a node and the others. Clients still reach it.
fn partition(cluster: &Cluster, node: usize, verb: &str) -> io::Result<()> {
    for other in (0..NODES).filter(|other| *other != node) {
        for (from, to) in [(node, other), (other, node)] {
            let namespace = cluster.nodes[from].namespace.as_deref().unwrap_or_default();
            if !Command::new("ip")
                .args(["-n", namespace, "route", verb, "blackhole", &address(to)])
                .status()?
                .success()
            {
                return Err(io::Error::other("ip route failed"));
            }
        }
    }
    Ok(())
}
