//! Faults of one part: a shard, a kind of message, a store or a log stops while the rest works.
//!
//! A fault of messages or of a store waits for the first message or operation that it affects, and lasts from then on. So it
//! hits rare ones as well as common ones.
//!
//! # Invariants
//!
//! * In a run, the stores of at most one machine fail, and the log of at most one machine is damaged.
//! * A log and a store of different machines are not damaged at once. They may hold the only two copies of an entry.

mod draw;
mod kinds;
mod messages;
mod stores;

use std::collections::BTreeMap;
use std::time::Duration;

use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_core::mark::Mark;
use shardforge_core::node::admin::Drain;

use crate::aimed::AimedFault;
use crate::degradation::Degradation;
use crate::fault::{Fault, FaultClass, FaultPlan, LoneHolder};
use crate::world::{Event, World};

pub use draw::one_of;
pub use kinds::PeerMessageKind;
pub use messages::{AffectedLinks, MessageFault, MessageHarm};
pub use stores::{StoreFault, StoreHarm, StoreOperation};

/// A part that fails for some time.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PartFault {
    /// Some messages between nodes are harmed.
    Messages(MessageFault),
    /// A store stalls or fails.
    Store(StoreFault),
    /// No sync of this node's log ends.
    Log(NodeId),
    /// This node applies no entries, because its stores are congested.
    Apply(NodeId),
    /// This node is asked to stop. At the end it is killed, if it still runs.
    Drain(NodeId),
}

impl PartFault {
    /// Returns the shard that the fault names.
    pub(crate) fn shard_mut(&mut self) -> Option<&mut ShardId> {
        match self {
            Self::Messages(MessageFault { shard, .. }) | Self::Store(StoreFault { shard, .. }) => {
                shard.as_mut()
            }
            Self::Log(_) | Self::Apply(_) | Self::Drain(_) => None,
        }
    }
}

/// A fault that was injected and has not ended.
struct Active {
    fault: PartFault,
    lasts: Duration,
    /// The end, once the fault has begun.
    until: Option<Mono>,
    /// Events that wait for the end.
    held: Vec<Event>,
}

/// The state of aimed faults and of the faults of parts.
pub(crate) struct Parts {
    pub(crate) rng: Rng,
    /// The faults that wait for their marks.
    pub(crate) aimed: Vec<AimedFault>,
    /// The number of hits of each mark.
    pub(crate) hits: BTreeMap<Mark, u64>,
    pub(crate) traffic: messages::Traffic,
    pub(crate) stores: stores::Failures,
    active: Vec<Active>,
    /// The machine whose log was damaged last.
    damaged_log: Option<NodeId>,
}

impl Parts {
    pub(crate) fn new(seed: u64) -> Self {
        let (aimed, hits, traffic, stores, active) = Default::default();
        Self {
            rng: Rng::stream(seed, "parts"),
            aimed,
            hits,
            traffic,
            stores,
            active,
            damaged_log: None,
        }
    }

    /// Whether no sync of this node may end now.
    pub(crate) fn stalls_log(&self, id: NodeId) -> bool {
        self.active.iter().any(|active| active.fault == PartFault::Log(id))
    }
}

impl FaultPlan {
    /// Returns the machine whose log the plan damages.
    fn log_victim(&self) -> Option<NodeId> {
        self.events.iter().find_map(|(_, fault)| match fault {
            Fault::Flip(id, _)
            | Fault::DamageLog(id, _)
            | Fault::LoneHolder(LoneHolder::Damage { damaged: id, .. }) => Some(*id),
            _ => None,
        })
    }
}

impl World {
    /// Records that a log is about to be damaged. Returns false instead if another machine has a damaged store.
    pub(crate) fn admit_log_damage(&mut self, id: NodeId) -> bool {
        let is_refused = self.hosts.values().filter(|host| host.id != id).any(|host| {
            !host.degradations.damage.is_empty()
                || host.node.as_ref().is_some_and(|node| {
                    node.raft_status().into_iter().any(|(shard, _)| node.is_damaged(shard))
                })
        });
        if !is_refused {
            self.parts.damaged_log = Some(id);
        }
        !is_refused
    }

    /// Whether a store may be damaged: no other machine may still lack entries after damage to its log.
    pub(crate) fn may_damage_store(&self, id: NodeId) -> bool {
        let other = self.parts.damaged_log.filter(|other| *other != id);
        other.and_then(|other| self.hosts.get(&other)).is_none_or(|host| {
            let node = host.node.as_ref().filter(|_| host.serving);
            node.is_some_and(|node| node.raft_status().iter().all(|(_, status)| status.trusted))
        })
    }

    /// Limits further damage, so that an intact copy of everything survives the faults of this plan.
    pub(crate) fn limit_damage(&mut self, plan: &FaultPlan) {
        self.parts.stores.victim = plan.events.iter().find_map(|(_, fault)| match fault {
            Fault::Degrade(id, Degradation::Store(..)) => Some(*id),
            _ => None,
        });
        // A node refuses to start if both its log and its vote file may have lost a vote. That is likely only with slow syncs.
        let has_parts = plan.classes.iter().any(|class| FaultClass::PARTS.contains(class));
        if let Some(id) = plan.log_victim()
            && (has_parts || !self.conditions.machine(id).sync.is_zero())
            && let Some(host) = self.hosts.get_mut(&id)
        {
            host.disk.keeps_votes_whole = true;
        }
    }

    /// Performs [`Fault::Part`].
    pub(crate) fn fail_part(&mut self, fault: PartFault, lasts: Duration) {
        self.parts.active.push(Active { fault, lasts, until: None, held: Vec::new() });
        if !matches!(fault, PartFault::Messages(_) | PartFault::Store(_)) {
            self.begin_part(self.parts.active.len() - 1);
        }
        match fault {
            PartFault::Apply(id) => self.degrade(id, Degradation::Congested(true)),
            PartFault::Drain(id) => _ = self.operate(id, Drain),
            PartFault::Messages(_) | PartFault::Store(_) | PartFault::Log(_) => {}
        }
    }

    /// Starts the time of an active fault, unless it runs already. Returns the time that is left.
    fn begin_part(&mut self, at: usize) -> Duration {
        let Active { fault, lasts, until, .. } = self.parts.active[at];
        if let Some(until) = until {
            return until.since(self.now);
        }
        self.parts.active[at].until = Some(self.now + lasts);
        self.note(format_args!("fault: from now on {fault}"));
        self.after(lasts, Event::PartsEnd);
        lasts
    }

    /// Ends the faults whose time is over at `now`. [`Mono::MAX`] ends all.
    pub fn end_parts(&mut self, now: Mono) {
        let is_over = |active: &mut Active| active.until.unwrap_or(Mono::MAX) <= now;
        let ended: Vec<Active> = self.parts.active.extract_if(.., is_over).collect();
        for Active { fault, held, .. } in ended {
            held.into_iter().for_each(|event| self.after(Duration::ZERO, event));
            match fault {
                PartFault::Apply(id) => self.degrade(id, Degradation::Congested(false)),
                PartFault::Drain(id) => self.inject(Fault::Kill(id, Duration::ZERO)),
                PartFault::Messages(_) | PartFault::Store(_) | PartFault::Log(_) => {}
            }
        }
    }

    /// Ends the faults that belong to a process, because it has ended.
    pub(crate) fn end_parts_of(&mut self, id: NodeId) {
        self.parts.active.retain(|active| active.fault != PartFault::Drain(id));
        self.parts.stores.unreported.retain(|(node, _), _| *node != id);
    }

    /// Schedules an event after a delay, or for the end of the active fault that stalls it.
    pub(crate) fn after_stall(&mut self, stall: Option<usize>, delay: Duration, event: Event) {
        match stall {
            Some(at) => self.parts.active[at].held.push(event),
            None => self.after(delay, event),
        }
    }
}
