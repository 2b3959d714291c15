//! The command `recover`: makes a new cluster of the nodes that are left after the loss of a majority.

use std::fs::File;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use shardforge_core::base::id::SYSTEM_SHARD;
use shardforge_core::node::admin::{OperatorCall, Salvage, TakeInventory};
use shardforge_core::node::salvage::{Inventory, Loss, SalvagePlan, ShardSalvage};

use crate::exit::{Exit, fail};
use crate::offline::{self, Stopped};
use shardforge_io_real::driver::{NodeHandle, call};

/// The inventory of a node with 1,024 replicas has less than a megabyte.
const INVENTORY_BYTES_MAX: u64 = 16 << 20;

const OTHER_CLUSTER: &str = "the directory belongs to another cluster than the inventories: \
    if it was recovered with other files, begin again with its copy";
const LOSES_SHARDS: &str = "nothing was changed, because shards would lose all rows: \
    add the inventories of the other survivors, or use --lose-shards";

/// The nodes that are left.
#[derive(Debug, Args)]
pub(crate) struct Left {
    #[command(flatten)]
    node: Stopped,
    /// The inventories of all surviving nodes, with this one [default: this node is the only one]
    #[arg(value_name = "FILE")]
    inventories: Vec<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RecoverCommand {
    /// Print the replicas of a stopped node, as input for the other surviving nodes
    Inventory(Stopped),
    /// Print what a recovery may lose
    Plan(Left),
    /// Print the plan, and change the data directory; all other nodes are removed for ever
    Apply {
        #[command(flatten)]
        left: Left,
        /// Continue although some shards have no surviving replica, and lose all their rows
        #[arg(long)]
        lose_shards: bool,
    },
}

impl RecoverCommand {
    pub(crate) fn run(&self) -> Exit {
        let node = match self {
            Self::Inventory(node)
            | Self::Plan(Left { node, .. })
            | Self::Apply { left: Left { node, .. }, .. } => node,
        };
        offline::run(node, async |node_handle| match self.perform(node_handle).await {
            Ok(()) => Exit::Ok,
            Err(sentence) => fail(Exit::Error, sentence),
        })
    }

    async fn perform(&self, node_handle: &dyn NodeHandle) -> Result<(), String> {
        let own_inventory = *ask(node_handle, TakeInventory).await?;
        let (Self::Plan(left) | Self::Apply { left, .. }) = self else {
            println!(
                "{}",
                serde_json::to_string(&own_inventory).map_err(|error| error.to_string())?
            );
            return Ok(());
        };
        let mut all =
            left.inventories.iter().map(|file| read(file)).collect::<Result<Vec<_>, _>>()?;
        let node = own_inventory.node;
        let cluster = own_inventory.cluster;
        if all.is_empty() {
            all.push(own_inventory);
        }
        let plan = SalvagePlan::of(&all)?;
        let Some(listed) = all.iter().find(|listed| listed.node == node) else {
            return Err(format!("the files lack the inventory of {node}, whose directory this is"));
        };
        if ![listed.cluster, plan.cluster].contains(&cluster) {
            return Err(OTHER_CLUSTER.to_owned());
        }
        print(&plan);
        if let Self::Apply { lose_shards, .. } = self {
            if !lose_shards && plan.shards.iter().any(|shard| shard.loss == Loss::Everything) {
                return Err(LOSES_SHARDS.to_owned());
            }
            ask(node_handle, Salvage(all)).await?;
            println!("shardforge recovered cluster={}", plan.cluster);
        }
        Ok(())
    }
}

async fn ask<C: OperatorCall>(
    node_handle: &dyn NodeHandle,
    request: C,
) -> Result<C::Answer, String> {
    let answer = call(node_handle, request, drop).await.ok_or("the node has stopped")?;
    answer.map_err(|error| error.into_fields().message)
}

fn read(path: &Path) -> Result<Inventory, String> {
    let name = path.display();
    let file = File::open(path).map_err(|error| format!("cannot read {name}: {error}"))?;
    serde_json::from_reader(BufReader::new(file.take(INVENTORY_BYTES_MAX)))
        .map_err(|_| format!("{name} is not the output of `shardforge recover inventory`"))
}

fn print(plan: &SalvagePlan) {
    println!("{:<7}{:<15}{:<9}may lose", "shard", "hashes", "kept on");
    for ShardSalvage { shard, hashes, node, loss, .. } in &plan.shards {
        let hashes = match *shard {
            SYSTEM_SHARD => "catalog".to_owned(),
            _ => format!("{}-{}", hashes.first, hashes.last),
        };
        let loss = match loss {
            Loss::Nothing => "nothing".to_owned(),
            Loss::After(at) => at
                .and_then(|at| jiff::Timestamp::from_millisecond(at.unix_ms().cast_signed()).ok())
                .map_or("the last writes".to_owned(), |time| format!("writes after {time}")),
            Loss::Everything => "ALL ROWS".to_owned(),
        };
        println!("{:<7}{hashes:<15}{:<9}{loss}", shard.to_string(), node.to_string());
    }
    let lost = Vec::from_iter(plan.lost.iter().map(ToString::to_string));
    println!(
        "removed for ever: {}",
        if lost.is_empty() { "no node".to_owned() } else { lost.join(", ") }
    );
    println!(
        "A transaction over several shards may remain in part. Run `shardforge check` afterwards."
    );
}
