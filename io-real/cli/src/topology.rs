//! The commands `node`, `cluster` and `shard`: they change the members, the version, the replication factor, the home region and the shards.

use std::io::IsTerminal;
use std::time::Duration;

use clap::Subcommand;
use shardforge_core::base::id::ShardId;
use shardforge_core::base::key::HashRange;
use shardforge_core::node::admin::{CancelRemoval, Finalize, OperatorCall, RemoveNode, SetFactor};
use shardforge_core::node::admin::{LeadShard, MergeShards, SetHome, SplitShard};
use shardforge_core::shard::merge::Merge;
use shardforge_core::shard::split::Split;
use shardforge_core::shard::topology::{Home, Survival};

use crate::data::perform;
use crate::duration;
use crate::exit::Exit;
use crate::operator::CHECK;
use crate::reach::Target;

/// Timeout of a call that changes only the topology. It is longer than the node's wait for a leader.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

impl Target {
    /// Performs a call, and prints the line that `describe` makes of its answer.
    fn perform<C: OperatorCall>(
        &self,
        request: C,
        timeout: Duration,
        on_progress: impl FnMut(C::Progress),
        describe: impl FnOnce(C::Answer) -> String,
    ) -> Exit {
        perform(async {
            let (client, callee) = self.open().await?;
            match client.call(request, timeout, on_progress).await {
                Ok(answer) => println!("shardforge {}", describe(answer)),
                Err(error) => return Err(callee.sentence(&error, Some(CHECK)).await.into()),
            }
            Ok(Exit::Ok)
        })
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// Move all replicas off a node, and stop it for ever
    Remove {
        /// The node's number, such as 3 or n3
        #[arg(value_parser = node_number)]
        number: u32,
        /// How long to wait, in whole seconds; the removal continues after this time
        #[arg(long, value_name = "TIME", default_value = "1440m", value_parser = duration)]
        timeout: Duration,
        #[command(flatten)]
        target: Target,
    },
    /// Cancel the removal of a node
    Keep {
        /// The node's number, such as 3 or n3
        #[arg(value_parser = node_number)]
        number: u32,
        #[command(flatten)]
        target: Target,
    },
}

impl NodeCommand {
    pub(crate) fn run(self) -> Exit {
        match self {
            Self::Remove { number, timeout, target } => {
                // On a terminal each report replaces the last one.
                let mut start = "";
                let report = |progress| {
                    eprintln!("{start}{progress}");
                    start = if std::io::stderr().is_terminal() { "\x1b[A\x1b[2K" } else { "" };
                };
                let request = RemoveNode { machine: number, timeout };
                let timeout = timeout.saturating_add(CALL_TIMEOUT);
                target.perform(request, timeout, report, |node| format!("removed node={node}"))
            }
            Self::Keep { number, target } => target.perform(
                CancelRemoval(number),
                CALL_TIMEOUT,
                |never| match never {},
                |node| format!("kept node={node}"),
            ),
        }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Raise the cluster's version after all nodes have the new program; the old one cannot return then
    Finalize {
        /// Nodes that are lost for ever; they are removed
        #[arg(long, value_name = "N,N", value_delimiter = ',', value_parser = node_number)]
        without: Vec<u32>,
        #[command(flatten)]
        target: Target,
    },
    /// Set the number of voting replicas of each shard
    SetFactor {
        /// From 1 to 9
        factor: u8,
        #[command(flatten)]
        target: Target,
    },
    /// Choose the region of the leaders, and the loss that the shards survive
    SetHome {
        /// The name that its nodes have in --region
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        region: String,
        /// With `zone` all voters are at home; with `region` each commit needs a second region
        #[arg(long, value_name = "LOSS", default_value = "zone", value_parser = ["zone", "region"])]
        survive: String,
        #[command(flatten)]
        target: Target,
    },
    /// Let the leaders be in any region again
    UnsetHome {
        #[command(flatten)]
        target: Target,
    },
}

impl ClusterCommand {
    pub(crate) fn run(self) -> Exit {
        match self {
            Self::Finalize { without, target } => target.perform(
                Finalize { without },
                CALL_TIMEOUT,
                |never| match never {},
                |version| format!("finalized version={version}"),
            ),
            Self::SetFactor { factor, target } => target.perform(
                SetFactor(factor),
                CALL_TIMEOUT,
                |never| match never {},
                |()| format!("set factor={factor}"),
            ),
            Self::SetHome { region, survive, target } => {
                let line = format!("set home={region} survive={survive}");
                let survival = if survive == "region" { Survival::Region } else { Survival::Zone };
                let request = SetHome(Some(Home { region, survival }));
                target.perform(request, CALL_TIMEOUT, |never| match never {}, |()| line)
            }
            Self::UnsetHome { target } => target.perform(
                SetHome(None),
                CALL_TIMEOUT,
                |never| match never {},
                |()| "unset home".to_owned(),
            ),
        }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum ShardCommand {
    /// Replace a shard by two, while clients work
    Split {
        /// The shard, such as 1 or s1
        #[arg(value_parser = shard_id)]
        shard: ShardId,
        /// The lowest hash of the second shard, up to 65535 [default: the middle of the shard's hashes]
        #[arg(long, value_name = "HASH")]
        at: Option<u16>,
        #[command(flatten)]
        target: Target,
    },
    /// Replace two small shards with adjacent hashes by one, while clients work
    Merge {
        /// One shard, such as 2 or s2
        #[arg(value_parser = shard_id)]
        shard: ShardId,
        /// Its neighbour
        #[arg(value_parser = shard_id)]
        neighbour: ShardId,
        #[command(flatten)]
        target: Target,
    },
    /// Make a node the leader of a shard, while clients work
    Lead {
        /// The shard, such as 2 or s2
        #[arg(value_parser = shard_id)]
        shard: ShardId,
        /// One of its voters, such as 3 or n3
        #[arg(value_parser = node_number)]
        node: u32,
        #[command(flatten)]
        target: Target,
    },
}

impl ShardCommand {
    pub(crate) fn run(self) -> Exit {
        let interval =
            |(id, hashes): (ShardId, HashRange)| format!("{id}:{}-{}", hashes.first, hashes.last);
        match self {
            Self::Split { shard, at, target } => {
                let describe = |Split { parent, children }| {
                    format!("split shard={parent} into={}", children.map(interval).join(","))
                };
                target.perform(
                    SplitShard { shard, border: at },
                    CALL_TIMEOUT,
                    |never| match never {},
                    describe,
                )
            }
            Self::Lead { shard, node, target } => target.perform(
                LeadShard { shard, machine: node },
                CALL_TIMEOUT,
                |never| match never {},
                |()| format!("moved shard={shard} leader=n{node}"),
            ),
            Self::Merge { shard, neighbour, target } => {
                let describe = |merge: Merge| {
                    let [low, high] = merge.ids();
                    format!(
                        "merged shards={low},{high} into={}",
                        interval((merge.child, merge.hashes()))
                    )
                };
                target.perform(
                    MergeShards([shard, neighbour]),
                    CALL_TIMEOUT,
                    |never| match never {},
                    describe,
                )
            }
        }
    }
}

/// Parses a shard as `status` shows it, or only its number.
fn shard_id(text: &str) -> Result<ShardId, &'static str> {
    text.trim_start_matches('s').parse().map(ShardId).map_err(|_| "write a shard like 1 or s1")
}

/// Parses a node as `status` shows it, or only its number.
fn node_number(text: &str) -> Result<u32, &'static str> {
    let name = text.trim_start_matches('n');
    name.split_once('.')
        .map_or(name, |(number, _)| number)
        .parse()
        .map_err(|_| "write a node like 3 or n3")
}
