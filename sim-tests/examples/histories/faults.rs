//! Real nodes in the network namespaces of `scripts/histories.sh`, and their faults.

use std::io;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use shardforge_launcher::{Cluster, Signal};
use tokio::time::sleep;

/// The founders, and the node that joins and leaves.
const NODES: usize = 4;
const VISITOR: usize = NODES - 1;
const SHARDS_MAX: usize = 16;
/// Duration of a fault. The other nodes declare a node dead in this time.
const DOWN: Duration = Duration::from_millis(1_800);
/// Time between two faults.
const UP: Duration = Duration::from_millis(2_500);

fn address(node: usize) -> String {
    format!("10.77.{}.2", node + 1)
}

/// Starts the nodes and creates a cluster with four data shards.
pub(crate) fn start(
    program: &Path,
    directory: &Path,
    namespaces: &str,
    cells: usize,
) -> io::Result<Cluster> {
    let mut cluster = Cluster::new(program, directory, NODES)?;
    cluster.set_variable("SHARDFORGE_SHARDING__INITIAL_SHARD_COUNT", "4");
    cluster.set_variable("SHARDFORGE_SQL__CELLS", &cells.to_string());
    cluster.set_variable("SHARDFORGE_SQL__DIRECT_CONNECTIONS", "1");
    for (number, node) in cluster.nodes.iter_mut().enumerate() {
        (node.sql, node.peer) =
            (format!("{}:5432", address(number)), format!("{}:7000", address(number)));
        let namespace = format!("{namespaces}-{}", node.id);
        node.wrapper = ["ip", "netns", "exec", &namespace].map(str::to_owned).into();
    }
    cluster.set_founders(VISITOR);
    cluster.found();
    let shards =
        cluster.nodes[0].status().and_then(|status| Some(status["shards"].as_array()?.len()));
    if shards != Some(5) {
        return Err(io::Error::other(format!("{shards:?} shards with the system shard, not 5")));
    }
    Ok(cluster)
}

/// Injects the fault with this number into the leader of a shard, and ends it again. With `is_elastic` the fault may
/// interrupt a change of the topology.
pub(crate) async fn inject(
    cluster: &mut Cluster,
    number: usize,
    is_elastic: bool,
) -> io::Result<()> {
    sleep(UP).await;
    cluster.check_alive()?;
    let shards = listed(cluster, "shards");
    let Some(shard) = shards.iter().cycle().nth(number) else {
        return Err(io::Error::other("n1 has no status"));
    };
    let node =
        shard["leader"].as_u64().map_or(number % VISITOR, |id| (id as usize - 1).min(VISITOR));
    let command = if is_elastic { begin_change(cluster, number, &shards).await? } else { None };
    // A split takes some tens of milliseconds.
    sleep(Duration::from_millis(number as u64 * 7 % 100)).await;
    inject_one(cluster, node, number).await?;
    command.map_or(Ok(()), |mut command| command.kill().and_then(|()| command.wait().map(drop)))
}

fn listed(cluster: &Cluster, field: &str) -> Vec<Value> {
    cluster.nodes[0]
        .status()
        .and_then(|status| status[field].as_array().cloned())
        .unwrap_or_default()
}

/// Lets the visitor join or leave, or splits a shard. Returns the command that is still running.
async fn begin_change(
    cluster: &mut Cluster,
    number: usize,
    shards: &[Value],
) -> io::Result<Option<Child>> {
    let operator = |arguments: String| {
        let mut command = cluster.nodes[number % VISITOR].operator(&arguments);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        command
    };
    let mut remove = operator(format!("node remove {NODES}"));
    match number % 8 {
        0 => _ = cluster.nodes[VISITOR].start(),
        4 => {
            cluster.nodes[VISITOR].is_leaving = true;
            return remove.spawn().map(Some);
        }
        7 => {
            // The command is refused if the first one has succeeded.
            remove.status()?;
            sleep(UP).await;
            if listed(cluster, "nodes").len() != VISITOR {
                return Err(io::Error::other("the removal has not ended"));
            }
            cluster.nodes[VISITOR].destroy();
            cluster.nodes[VISITOR].is_leaving = false;
        }
        _ if shards.len() <= SHARDS_MAX => {
            let shard = shards[number % shards.len()]["id"].to_string();
            return operator(format!("shard split {shard}")).spawn().map(Some);
        }
        _ => {}
    }
    Ok(None)
}

/// Returns the number of shards.
pub(crate) fn shard_count(cluster: &Cluster) -> usize {
    listed(cluster, "shards").len()
}

async fn inject_one(cluster: &mut Cluster, node: usize, number: usize) -> io::Result<()> {
    let is_gone = node == VISITOR && !cluster.nodes[VISITOR].data.exists();
    match number % 3 {
        _ if is_gone => Ok(()),
        0 => {
            cluster.nodes[node].kill();
            sleep(DOWN).await;
            cluster.nodes[node].start();
            Ok(())
        }
        1 => {
            cluster.nodes[node].signal(Signal::STOP);
            sleep(DOWN).await;
            cluster.nodes[node].signal(Signal::CONT);
            Ok(())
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
            let namespace = cluster.nodes[from].wrapper.last().expect("it has a namespace");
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
