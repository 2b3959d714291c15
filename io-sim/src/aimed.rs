//! Aimed faults: something fails when a node passes a chosen mark of the core.

use std::collections::BTreeMap;
use std::time::Duration;

use shardforge_core::base::id::{NodeId, SYSTEM_SHARD, ShardId};
use shardforge_core::base::rng::Rng;
use shardforge_core::mark::{Mark, MarkHit};

use crate::fault::Fault;
use crate::parts::{
    AffectedLinks, MessageFault, MessageHarm, PartFault, PeerMessageKind, StoreFault, StoreHarm,
    one_of,
};
use crate::topology::Change;
use crate::world::{Event, World};

/// The main steps of a schema change.
pub const SCHEMA_STEPS: [Mark; 3] =
    [Mark::FenceProposed, Mark::FillProposed, Mark::CatalogProposed];
/// The main steps of a commit with several parts.
pub(crate) const COMMIT_STEPS: [Mark; 3] =
    [Mark::PrepareProposed, Mark::SettleProposed, Mark::SpillProposed];
/// The steps after which a coordinator needs an answer from a data shard.
const DATA_STEPS: [Mark; 3] = [Mark::CommitProposed, Mark::PrepareProposed, Mark::SpillProposed];

/// The node that fails.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FaultTarget {
    /// The node that has passed the mark.
    Here,
    /// The other node of the step, such as the gateway of its transaction. Any other node if the mark names none.
    Partner,
    /// The leader of the data shard of the step.
    ShardLeader,
    /// The leader of the system shard, which also finds deadlocks between shards.
    Oracle,
}

/// The kind of failure.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FaultAction {
    /// The node that has passed the mark loses power before any effect of that input.
    CrashBefore,
    /// The machine loses power.
    Crash,
    /// The process dies.
    Kill,
    /// The process is paused. Other nodes may declare it dead before it continues.
    Pause,
    /// All other machines lose power.
    CrashOthers,
    /// All machines lose power.
    CrashAll,
    /// The node is cut off.
    Cut,
    /// The messages that the node sends are harmed.
    Sent(MessageHarm),
    /// The messages for the node are harmed.
    Received(MessageHarm),
    /// All messages of the step's shard are lost.
    StopShard,
    /// The replies of the step's shard to its callers are lost.
    MuteShard,
    /// All messages of the system shard are lost.
    StopSystemShard,
    /// A store of the node is harmed: that of the step's shard, if the mark names one.
    Store(StoreHarm),
    /// No sync of the node's log ends.
    StallLog,
    /// No sync of the node's log ends. The node flushes its stores, and then loses power.
    LoseLog,
    /// The node applies no entries.
    StallApply,
    /// The node flushes its stores and purges its log.
    Purge,
    /// The node is asked to stop.
    Drain,
    /// The step's shard gets another leader, by a planned change.
    HandOver,
    /// The node is cut off, and an operator splits the step's shard.
    Split,
    /// The entries of the step's shard are lost, and an operator splits it. Its leader stays, and has open proposals.
    SplitStalled,
    /// An operator merges the step's shard.
    Merge,
}

/// A failure that waits for a mark. It happens once.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct AimedFault {
    /// The mark that triggers the failure.
    pub mark: Mark,
    /// How many hits of the mark pass before.
    pub skipped: u64,
    /// The node that fails.
    pub target: FaultTarget,
    /// The kind of failure.
    pub action: FaultAction,
    /// Delay between the hit and the failure. Without one, a fault of messages or stores affects the step's own effects.
    pub delay: Duration,
    /// How long the failure lasts.
    pub down: Duration,
}

impl AimedFault {
    /// Draws the failure of a process at the next hit of one of these marks.
    pub(crate) fn draw(rng: &mut Rng, marks: &[Mark]) -> Self {
        // Each order of magnitude up to some milliseconds is equally likely.
        let delay_max_us = 1 << rng.below(13);
        Self {
            mark: one_of(rng, marks),
            skipped: 0,
            target: one_of(
                rng,
                &[FaultTarget::Partner, FaultTarget::ShardLeader, FaultTarget::Oracle],
            ),
            action: one_of(rng, &[FaultAction::Crash, FaultAction::Kill, FaultAction::Pause]),
            delay: Duration::from_micros(rng.below(delay_max_us)),
            down: Duration::from_millis(rng.between(10, 3_000)),
        }
    }

    /// Draws a split in the middle of a transaction, which its gateway misses.
    pub fn split(rng: &mut Rng) -> Self {
        Self {
            target: FaultTarget::Partner,
            action: FaultAction::Split,
            ..Self::draw(rng, &DATA_STEPS)
        }
    }

    /// Draws a split that begins while a proposal of its shard cannot commit.
    pub fn stalled_split(rng: &mut Rng) -> Self {
        Self {
            mark: one_of(rng, &[Mark::CommitProposed, Mark::PrepareProposed]),
            skipped: 0,
            target: FaultTarget::Here,
            action: FaultAction::SplitStalled,
            delay: Duration::ZERO,
            down: Duration::from_millis(rng.between(1_500, 3_000)),
        }
    }
}

impl World {
    /// Returns how often the nodes have passed each mark, without the marks that none has passed.
    pub fn marks(&self) -> BTreeMap<&'static str, u64> {
        self.parts.hits.iter().map(|(mark, count)| (mark.name(), *count)).collect()
    }

    /// Counts the marks of an input and triggers their faults, before its effects. Returns whether the node still runs.
    pub(crate) fn pass_marks(&mut self, id: NodeId, hits: Vec<MarkHit>) -> bool {
        for hit in hits {
            *self.parts.hits.entry(hit.mark).or_default() += 1;
            let waiting = &mut self.parts.aimed;
            let Some(at) = waiting.iter().position(|aimed| aimed.mark == hit.mark) else {
                continue;
            };
            if 0 < waiting[at].skipped {
                waiting[at].skipped -= 1;
                continue;
            }
            let aimed = waiting.remove(at);
            self.note(format_args!("fault: {id} passes {}, {:?}", hit.mark.name(), aimed.action));
            let Some(fault) = self.fault_of(aimed, id, hit) else { continue };
            match fault {
                _ if aimed.action == FaultAction::CrashBefore => {
                    self.inject(fault);
                    return false;
                }
                Fault::Part(PartFault::Messages(_) | PartFault::Store(_), _)
                    if aimed.delay.is_zero() =>
                {
                    self.inject(fault)
                }
                _ => self.after(aimed.delay, Event::Fault(fault)),
            }
        }
        true
    }

    fn others(&self, id: NodeId) -> Vec<NodeId> {
        self.hosts.keys().copied().filter(|other| *other != id).collect()
    }

    /// Returns the fault for a hit on node `here`. `None` if its target does not exist.
    fn fault_of(&mut self, aimed: AimedFault, here: NodeId, hit: MarkHit) -> Option<Fault> {
        // Resolve the shard and the node that the fault is aimed at.
        let data_shard = self.present(hit.shard.unwrap_or(SYSTEM_SHARD).max(ShardId(1)));
        let shard = hit.shard.unwrap_or(data_shard);
        let down = aimed.down;
        let id = match (aimed.target, hit.partner) {
            (FaultTarget::Here, _) => here,
            (FaultTarget::Partner, Some(partner)) => NodeId::machine(partner.machine_number()),
            (FaultTarget::Partner, None) => {
                let others = self.others(here);
                *self.parts.rng.pick(&others)?
            }
            (FaultTarget::ShardLeader, _) => self.leader_of(data_shard)?,
            (FaultTarget::Oracle, _) => self.leader_of(SYSTEM_SHARD)?,
        };
        let part = |part| Fault::Part(part, down);
        let messages = |links, harm| part(PartFault::Messages(MessageFault::on(links, harm)));
        let cut = messages(AffectedLinks::Around(id), MessageHarm::Lose);
        let hashes = self.hosts.values().find_map(|host| host.node.as_ref()?.hashes(data_shard));
        Some(match aimed.action {
            FaultAction::CrashBefore => Fault::Crash(here, down),
            FaultAction::Crash => Fault::Crash(id, down),
            FaultAction::Kill => Fault::Kill(id, down),
            FaultAction::Pause => Fault::Pause(id, down),
            FaultAction::CrashOthers => Fault::Outage(self.others(id), down),
            FaultAction::CrashAll => Fault::CrashAll(down),
            FaultAction::Cut => cut,
            FaultAction::Sent(harm) => messages(AffectedLinks::From(id), harm),
            FaultAction::Received(harm) => messages(AffectedLinks::To(id), harm),
            FaultAction::StopShard => part(PartFault::Messages(MessageFault::stop(shard))),
            FaultAction::MuteShard => part(PartFault::Messages(MessageFault::mute(shard))),
            FaultAction::StopSystemShard => {
                part(PartFault::Messages(MessageFault::stop(SYSTEM_SHARD)))
            }
            FaultAction::Store(harm) => {
                let node = Some(id);
                let shard = hit.shard;
                part(PartFault::Store(StoreFault { node, shard, operation: None, harm }))
            }
            FaultAction::StallLog => part(PartFault::Log(id)),
            FaultAction::LoseLog => {
                self.after(aimed.delay + down / 4, Event::Fault(Fault::Compact(id)));
                self.after(aimed.delay + down * 3 / 4, Event::Fault(Fault::Crash(id, down)));
                part(PartFault::Log(id))
            }
            FaultAction::StallApply => part(PartFault::Apply(id)),
            FaultAction::Purge => Fault::Compact(id),
            FaultAction::Drain => part(PartFault::Drain(id)),
            FaultAction::HandOver => Fault::HandOver(shard),
            FaultAction::Split | FaultAction::SplitStalled => {
                // The first hash is no valid border, so the shard chooses one.
                let split = Change::Split(hashes?.first, hashes?.first);
                self.after(Duration::ZERO, Event::Fault(Fault::Topology(split)));
                let kind = Some(PeerMessageKind::Entries);
                let entries = MessageFault { kind, ..MessageFault::stop(data_shard) };
                if aimed.action == FaultAction::Split {
                    cut
                } else {
                    part(PartFault::Messages(entries))
                }
            }
            FaultAction::Merge => Fault::Topology(Change::Merge(hashes?.first)),
        })
    }
}
