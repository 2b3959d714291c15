//! Aimed faults: a node fails when a schema change or a commit reaches a chosen step.
//!
//! A step is recognised by its log entry. The first node that appends the entry leads the group. The entry
//! contains the transaction's id, and with it the gateway that coordinates the change.

use std::time::Duration;

use shardforge_core::base::id::{NodeId, SYSTEM_SHARD, ShardId};
use shardforge_core::base::rng::Rng;
use shardforge_core::node::admin::SplitShard;
use shardforge_core::planner::catalog::system_table::SystemTable;
use shardforge_core::replica::command::{Command, Part};
use shardforge_core::storage::log::{LogRecord, LogWrite, batch_records};

use crate::fault::Fault;
use crate::world::{Event, World};

/// A step of a schema change or of a commit.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ProtocolStep {
    /// The table's fence is placed.
    Fence,
    /// Rows or index entries are written for the new descriptor.
    Fill,
    /// The new descriptor is committed.
    Publish,
    /// A part of a commit in several shards is prepared.
    Prepare,
    /// The outcome of such a commit is replicated.
    Settle,
    /// A transaction writes a batch before its commit, or one is aborted or removed.
    Spill,
    /// A transaction commits in one data shard.
    Commit,
}

/// The node that fails.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FaultTarget {
    /// The node whose client runs the transaction.
    Gateway,
    /// The leader of the shard that holds the rows.
    ShardLeader,
    /// The leader of the system shard, which also finds deadlocks between shards.
    Oracle,
}

/// The kind of failure.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Blow {
    /// The machine loses power.
    Crash,
    /// The process dies.
    Kill,
    /// The process is paused. Other nodes may declare it dead before it continues.
    Pause,
    /// All other machines lose power.
    CrashOthers,
    /// The node is cut off, and an operator splits the shard of the step.
    Split,
}

/// A failure of one node at a chosen step of the next transaction that has this step.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct AimedFault {
    /// The step that triggers the failure.
    pub step: ProtocolStep,
    /// The node that fails.
    pub target: FaultTarget,
    /// The kind of failure.
    pub blow: Blow,
    /// Delay between the step's log entry and the failure.
    pub delay: Duration,
    /// How long the node is down or paused.
    pub down: Duration,
}

impl ProtocolStep {
    /// The steps of a schema change.
    pub const OF_SCHEMA: [Self; 3] = [Self::Fence, Self::Fill, Self::Publish];
    /// The steps of a commit.
    pub const OF_COMMIT: [Self; 3] = [Self::Prepare, Self::Settle, Self::Spill];
    /// The steps after which a coordinator needs an answer from a data shard.
    const OF_DATA: [Self; 3] = [Self::Commit, Self::Prepare, Self::Spill];

    /// Returns the node that coordinates the transaction, if the log entry's part names it. The outer `None` means that the
    /// part belongs to another step.
    fn gateway(self, shard: ShardId, part: &Part) -> Option<Option<NodeId>> {
        let descriptors = SystemTable::Tables.key(&[]);
        let txn = match (self, part) {
            (Self::Settle, Part::Settle { .. }) => return Some(None),
            (Self::Prepare, Part::Prepare { txn, .. })
            | (Self::Spill, Part::Spill { txn, .. })
            | (Self::Fence, Part::PlaceFence { txn, .. })
            | (Self::Fill, Part::Ingest { txn, .. }) => txn,
            (Self::Publish, Part::Commit { txn, writes, .. })
                if shard == SYSTEM_SHARD
                    && writes.iter().any(|write| write.key.0.starts_with(&descriptors.0)) =>
            {
                txn
            }
            (Self::Commit, Part::Commit { txn, .. }) if shard != SYSTEM_SHARD => txn,
            _ => return None,
        };
        Some(Some(txn.node))
    }
}

impl AimedFault {
    /// Draws a random failure.
    pub(crate) fn draw(rng: &mut Rng, steps: [ProtocolStep; 3]) -> Self {
        let targets = [FaultTarget::Gateway, FaultTarget::ShardLeader, FaultTarget::Oracle];
        let blows = [Blow::Crash, Blow::Kill, Blow::Pause];
        // Each order of magnitude up to some milliseconds is equally likely.
        let delay_max_us = 1 << rng.below(13);
        Self {
            step: steps[rng.below(3) as usize],
            target: targets[rng.below(3) as usize],
            blow: blows[rng.below(3) as usize],
            delay: Duration::from_micros(rng.below(delay_max_us)),
            down: Duration::from_millis(rng.between(10, 3_000)),
        }
    }

    /// Draws a split in the middle of a transaction, which its gateway misses.
    pub fn split(rng: &mut Rng) -> Self {
        Self {
            target: FaultTarget::Gateway,
            blow: Blow::Split,
            ..Self::draw(rng, ProtocolStep::OF_DATA)
        }
    }
}

impl World {
    /// Triggers the pending failure if the log writes of a node contain its step.
    pub(crate) fn watch_steps(&mut self, writes: &[LogWrite]) {
        let Some(aimed) = self.aimed_fault else { return };
        let records = writes.iter().flat_map(|write| batch_records(&write.bytes).0);
        let gateway = records.into_iter().find_map(|(shard, record)| {
            let LogRecord::Entry(entry) = record else { return None };
            // Entries of other kinds do not decode as commands.
            let command = Command::decode(&entry.payload).ok()?;
            command.parts.iter().find_map(|part| Some((shard, aimed.step.gateway(shard, part)?)))
        });
        let Some((shard, gateway)) = gateway else { return };
        self.aimed_fault = None;
        let target = match aimed.target {
            FaultTarget::Gateway => gateway.or_else(|| self.leader_of(shard)),
            FaultTarget::ShardLeader => {
                let shard = self.present(shard.max(ShardId(1)));
                self.leader_of(shard)
            }
            FaultTarget::Oracle => self.leader_of(SYSTEM_SHARD),
        };
        let Some(target) = target.map(|id| NodeId::machine(id.machine_number())) else { return };
        let fault = match aimed.blow {
            Blow::Crash => Fault::Crash(target, aimed.down),
            Blow::CrashOthers => Fault::Outage(
                self.ids().into_iter().filter(|id| *id != target).collect(),
                aimed.down,
            ),
            Blow::Kill => Fault::Kill(target, aimed.down),
            Blow::Pause => Fault::Pause(target, aimed.down),
            Blow::Split => {
                self.ask_any(SplitShard { shard, border: None });
                self.after(aimed.delay + aimed.down, Event::Fault(Fault::Heal));
                Fault::Partition(vec![target])
            }
        };
        self.after(aimed.delay, Event::Fault(fault));
    }
}
