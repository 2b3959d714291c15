//! The commands `node` and `cluster`: they change the members, the version and the replication factor.

use std::io::IsTerminal;
use std::time::Duration;

use clap::{Args, Subcommand};
use shardforge_core::node::admin::{CancelRemoval, Finalize, OperatorCall, RemoveNode, SetFactor};

use super::duration;
use super::exit::Exit;
use super::operator::{block_on, failed};
use super::secure::Certificates;
use crate::peer::admin::call;

/// Timeout of a call that changes only the topology. It is longer than the node's wait for a leader.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The node that receives a command.
#[derive(Debug, Args)]
pub(super) struct Target {
    /// Peer address of any node
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7432")]
    peer_addr: String,
    #[command(flatten)]
    certificates: Certificates,
}

impl Target {
    /// Performs a call, and prints the line that `describe` makes of its answer.
    fn perform<C: OperatorCall>(
        &self,
        (request, timeout): (C, Duration),
        on_progress: impl FnMut(C::Progress),
        describe: impl FnOnce(C::Answer) -> String,
    ) -> Exit {
        self.certificates.as_operator(|network| {
            match block_on(call(network.clone(), &self.peer_addr, request, timeout, on_progress)) {
                Err(exit) => exit,
                Ok(Err(error)) => failed(&network, &error),
                Ok(Ok(answer)) => {
                    println!("shardforge {}", describe(answer));
                    Exit::Ok
                }
            }
        })
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum NodeCommand {
    /// Move all replicas off a node, and stop it for ever
    Remove {
        /// The node's number
        number: u32,
        /// How long to wait; the removal continues after this time
        #[arg(long, value_name = "TIME", default_value = "1440m", value_parser = duration)]
        timeout: Duration,
        #[command(flatten)]
        target: Target,
    },
    /// Cancel the removal of a node
    Keep {
        /// The node's number
        number: u32,
        #[command(flatten)]
        target: Target,
    },
}

impl NodeCommand {
    pub(super) fn run(self) -> Exit {
        match self {
            Self::Remove { number, timeout, target } => {
                // On a terminal each report replaces the last one.
                let mut start = "";
                let report = |progress| {
                    eprintln!("{start}{progress}");
                    start = if std::io::stderr().is_terminal() { "\x1b[A\x1b[2K" } else { "" };
                };
                let call =
                    (RemoveNode { machine: number, timeout }, timeout.saturating_add(CALL_TIMEOUT));
                target.perform(call, report, |node| format!("removed node={node}"))
            }
            Self::Keep { number, target } => target.perform(
                (CancelRemoval(number), CALL_TIMEOUT),
                |never| match never {},
                |node| format!("kept node={node}"),
            ),
        }
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum ClusterCommand {
    /// Raise the cluster's version after all nodes have the new program; the old one cannot return then
    Finalize {
        /// Nodes that are lost for ever; they are removed
        #[arg(long, value_name = "N,N", value_delimiter = ',')]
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
}

impl ClusterCommand {
    pub(super) fn run(self) -> Exit {
        match self {
            Self::Finalize { without, target } => target.perform(
                (Finalize { without }, CALL_TIMEOUT),
                |never| match never {},
                |version| format!("finalized version={version}"),
            ),
            Self::SetFactor { factor, target } => target.perform(
                (SetFactor(factor), CALL_TIMEOUT),
                |never| match never {},
                |()| format!("set factor={factor}"),
            ),
        }
    }
}
