//! Records what a page shows of a run. All times are microseconds. Recording does not change the run.

use std::collections::BTreeMap;
use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_core::base::time::Mono;
use shardforge_core::node::Node;
use shardforge_core::sql::protocol::ClientReply;
use shardforge_core::storage::log::LogPosition;

use crate::fault::Fault;
use crate::host::{Host, SYNC_TIME};
use crate::net::Net;

const SAMPLE_EVERY: Duration = Duration::from_millis(20);
/// The page shows the first frames only.
const FRAMES_MAX: usize = 400_000;

/// A replica: role, term, last, committed and applied index.
pub type ReplicaSample = (String, u64, u64, u64, u64);
/// A node from this time on: its fault, its replicas and its alarms.
pub type NodeSample = (u64, &'static str, Vec<ReplicaSample>, Vec<String>);

/// The recorded events.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Recording {
    /// Faults and log lines.
    pub notes: Vec<(u64, String)>,
    /// Each fault: the time, the part that fails, the node if there is exactly one, and a sentence.
    pub faults: Vec<(u64, &'static str, Option<u32>, String)>,
    /// Time, sender, receiver and latency of each frame. A lost frame has latency zero.
    pub frames: Vec<(u64, u32, u32, u64)>,
    /// The states of each node.
    pub nodes: BTreeMap<u32, Vec<NodeSample>>,
    /// Successful and failed statements in each tenth of a second.
    pub statements: Vec<[u32; 2]>,
    next_sample: Mono,
}

fn fault(host: &Host, net: &Net, nodes: usize) -> &'static str {
    let faults = [
        (!host.is_up(), "down"),
        (host.paused_until.is_some(), "paused"),
        (net.is_cut_off(host.id, nodes - 1), "cut off"),
        (92 < host.degradations.used_percent, "disk full"),
        (!host.degradations.damage.is_empty(), "damaged store"),
        (!host.degradations.input_time.is_zero(), "slow processor"),
        (10 * SYNC_TIME < host.sync_time, "slow disk"),
        (!net.clients_reach(host.id), "no clients"),
        (net.is_cut_off(host.id, 0), "some links cut"),
    ];
    faults.into_iter().find(|(applies, _)| *applies).map_or("", |(_, name)| name)
}

impl Recording {
    pub(crate) fn fault(&mut self, now: Mono, fault: &Fault) {
        let (part, node) = fault.place();
        let node = node.map(|id| id.machine_number());
        self.faults.push((now.0 / 1_000, part, node, fault.sentence()));
    }

    pub(crate) fn frame(&mut self, now: Mono, from: NodeId, to: NodeId, latency: Option<Duration>) {
        if self.frames.len() < FRAMES_MAX {
            self.frames.push((
                now.0 / 1_000,
                from.machine_number(),
                to.machine_number(),
                latency.map_or(0, |time| time.as_micros() as u64),
            ));
        }
    }

    pub(crate) fn replies(&mut self, now: Mono, replies: &[ClientReply]) {
        let tenth = (now.0 / 100_000_000) as usize;
        self.statements.resize(tenth + 1, [0; 2]);
        for reply in replies {
            match reply {
                ClientReply::CommandComplete(_) => self.statements[tenth][0] += 1,
                ClientReply::Error(_) | ClientReply::Fatal(_) => self.statements[tenth][1] += 1,
                _ => {}
            }
        }
    }

    pub(crate) fn sample(&mut self, now: Mono, hosts: &BTreeMap<NodeId, Host>, net: &Net) {
        if now < self.next_sample {
            return;
        }
        self.next_sample = now + SAMPLE_EVERY;
        let index = |at: Option<LogPosition>| at.map_or(0, |at| at.index);
        for host in hosts.values() {
            // A sample has the fault, the Raft state of each replica and the alarms of a node.
            let replicas = host.node.iter().flat_map(Node::raft_status).map(|(_, raft)| {
                (
                    format!("{:?}", raft.role),
                    raft.term,
                    index(raft.last_log),
                    index(raft.committed),
                    index(raft.applied),
                )
            });
            let alarms =
                host.node.iter().flat_map(|node| node.status().alarms).map(|(_, alarm)| alarm);
            let sample = (
                now.0 / 1_000,
                fault(host, net, hosts.len()),
                replicas.collect(),
                alarms.collect(),
            );
            // Keep the sample only if it differs from the previous one.
            let samples = self.nodes.entry(host.id.machine_number()).or_default();
            if samples
                .last()
                .is_none_or(|last| (last.1, &last.2, &last.3) != (sample.1, &sample.2, &sample.3))
            {
                samples.push(sample);
            }
        }
    }
}
