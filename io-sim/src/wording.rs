//! Describes faults for people. The `Display` of a fault is a part of the trace, so its text must not change.

use std::fmt;
use std::time::Duration;

use shardforge_core::base::id::NodeId;

use crate::aimed::{AimedFault, FaultAction, FaultTarget};
use crate::degradation::{Damage, Degradation};
use crate::fault::{Fault, FaultPlan, LoneHolder};
use crate::parts::{AffectedLinks, MessageHarm, PartFault, StoreHarm};
use crate::topology::Change;

impl Fault {
    /// Returns a sentence that describes the fault.
    pub fn sentence(&self) -> String {
        match self {
            Self::CrashAtAck { all, down } => format!(
                "at the next acknowledged write, {} power for {} ms",
                if *all { "all nodes lose" } else { "its node loses" },
                down.as_millis()
            ),
            Self::CutAndKillFollowers(shard, ..) => {
                format!("a follower of {shard} loses its leader, and clients reach no node")
            }
            Self::CutAndKill { leader, spared, .. } => {
                format!("the leader {leader} is cut off, and its followers except {spared} restart")
            }
            Self::Aimed(aimed) => aimed.sentence(),
            Self::LoneHolder(LoneHolder::CutOff { third, .. }) => {
                format!("{third} is cut off and misses new entries")
            }
            Self::LoneHolder(LoneHolder::Damage { damaged, .. }) => {
                format!("the disk of {damaged} is damaged while the other copy is unreachable")
            }
            Self::LateReplies(shard, delay) => format!(
                "the leader of {shard} is cut off, and its replies are {} ms late",
                delay.as_millis()
            ),
            Self::Degrade(id, Degradation::Space(0)) => format!("the disk of {id} has space again"),
            Self::Degrade(id, Degradation::SlowNode(Duration::ZERO)) => {
                format!("{id} is fast again")
            }
            Self::Degrade(id, Degradation::Load(percent)) => {
                format!("{id} measures a load of {percent} %")
            }
            Self::Degrade(id, Degradation::Congested(true)) => {
                format!("the stores of {id} are congested")
            }
            Self::Degrade(id, Degradation::Congested(false)) => {
                format!("the congestion of {id} ends")
            }
            Self::Degrade(id, Degradation::Store(shard, damage)) => {
                let what = match damage {
                    Damage::Block => "a damaged block",
                    Damage::Compaction => "a failed compaction",
                    Damage::Manifest => "a damaged manifest",
                    Damage::ExtraRow => "an extra row",
                };
                format!("the store of {shard} on {id} has {what}")
            }
            plain => plain.to_string(), // `Display` has a sentence for these
        }
    }

    /// Returns the part that fails, and the node if the fault names exactly one.
    pub(crate) fn place(&self) -> (&'static str, Option<NodeId>) {
        match self {
            Self::Crash(id, _)
            | Self::Kill(id, _)
            | Self::Pause(id, _)
            | Self::Degrade(
                id,
                Degradation::SlowNode(_) | Degradation::Load(_) | Degradation::Heap(_),
            ) => ("process", Some(*id)),
            Self::CrashAll(_)
            | Self::Outage(..)
            | Self::CrashLeader(..)
            | Self::KillFollowers(..)
            | Self::PauseLeader(..)
            | Self::CrashAtAck { .. }
            | Self::Aimed(_) => ("process", None),
            Self::OneWay(_, id)
            | Self::CutClients(id)
            | Self::CutAndKill { leader: id, .. }
            | Self::LoneHolder(LoneHolder::CutOff { third: id, .. }) => ("network", Some(*id)),
            Self::Partition(_)
            | Self::Heal
            | Self::IsolateLeader(_)
            | Self::CutAndKillFollowers(..)
            | Self::LateReplies(..) => ("network", None),
            Self::SlowDisk(id, _)
            | Self::FailSync(id)
            | Self::Compact(id)
            | Self::Flip(id, _)
            | Self::DamageLog(id, _)
            | Self::Part(PartFault::Log(id) | PartFault::Apply(id), _)
            | Self::LoneHolder(LoneHolder::Damage { damaged: id, .. })
            | Self::Topology(Change::Destroy(id, _))
            | Self::Degrade(
                id,
                Degradation::Space(_) | Degradation::Store(..) | Degradation::Congested(_),
            ) => ("disk", Some(*id)),
            Self::StepWall(id, _) => ("clock", Some(*id)),
            Self::Degrade(id, Degradation::Reload(..)) => ("operator", Some(*id)),
            Self::Topology(_) | Self::HandOver(_) => ("operator", None),
            Self::Part(PartFault::Drain(id), _) => ("operator", Some(*id)),
            Self::Part(PartFault::Messages(_), _) => ("network", None),
            Self::Part(PartFault::Store(fault), _) => ("disk", fault.node),
        }
    }
}

impl AimedFault {
    fn sentence(&self) -> String {
        let target = match self.target {
            FaultTarget::Here => "that node",
            FaultTarget::Partner => "the other node of that step",
            FaultTarget::ShardLeader => "the leader of its shard",
            FaultTarget::Oracle => "the leader of the system shard",
        };
        let action = match self.action {
            FaultAction::CrashBefore => {
                "that node loses power before the step has an effect".to_owned()
            }
            FaultAction::Crash => format!("{target} loses power"),
            FaultAction::Kill => format!("{target} is killed"),
            FaultAction::Pause => format!("{target} is paused"),
            FaultAction::CrashOthers => format!("{target} is the only node with power"),
            FaultAction::CrashAll => "all nodes lose power".to_owned(),
            FaultAction::Cut => format!("{target} is cut off"),
            FaultAction::Sent(harm) => format!("messages from {target} {}", harm.predicate()),
            FaultAction::Received(harm) => format!("messages to {target} {}", harm.predicate()),
            FaultAction::StopShard => "its shard stops".to_owned(),
            FaultAction::MuteShard => "the replies of its shard are lost".to_owned(),
            FaultAction::StopSystemShard => "the system shard stops".to_owned(),
            FaultAction::Store(harm) => {
                format!("store operations of {target} {}", harm.predicate())
            }
            FaultAction::LoseLog => format!("the log of {target} stalls until it loses power"),
            FaultAction::StallLog => format!("the log of {target} stalls"),
            FaultAction::StallApply => format!("{target} applies no entries"),
            FaultAction::Purge => format!("{target} purges its log"),
            FaultAction::Drain => format!("{target} is asked to stop"),
            FaultAction::HandOver => "the leader of its shard hands over".to_owned(),
            FaultAction::Split => format!("{target} is cut off during a split"),
            FaultAction::SplitStalled => "its shard is split while its entries are lost".to_owned(),
            FaultAction::Merge => "its shard is merged".to_owned(),
        };
        format!("when {}, {action}", self.mark.clause())
    }
}

impl MessageHarm {
    fn predicate(self) -> &'static str {
        match self {
            Self::Lose => "are lost",
            Self::Reset => "break their connection",
            Self::Hold => "are held back",
            Self::Delay => "are late",
            Self::Duplicate => "come twice",
        }
    }
}

impl StoreHarm {
    fn predicate(self) -> &'static str {
        match self {
            Self::Stall => "stall",
            Self::StallOne => "stall once",
            Self::Refuse => "are refused",
            Self::Io => "fail",
            Self::Damage => "meet damage",
        }
    }
}

impl fmt::Display for PartFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Messages(fault) => {
                let what = if fault.only_replies { "replies" } else { "messages" };
                write!(f, "{} % of the {what}", fault.percent)?;
                fault.kind.iter().try_for_each(|kind| write!(f, " ({kind:?})"))?;
                fault.shard.iter().try_for_each(|shard| write!(f, " of {shard}"))?;
                f.write_str(if fault.spares_raft { " outside Raft" } else { "" })?;
                match fault.links {
                    AffectedLinks::All => {}
                    AffectedLinks::From(id) => write!(f, " from {id}")?,
                    AffectedLinks::To(id) => write!(f, " to {id}")?,
                    AffectedLinks::Around(id) => write!(f, " from and to {id}")?,
                    AffectedLinks::Between(a, b) => write!(f, " between {a} and {b}")?,
                }
                write!(f, " {}", fault.harm.predicate())
            }
            Self::Store(fault) => {
                f.write_str("store operations")?;
                fault.operation.iter().try_for_each(|kind| write!(f, " ({kind:?})"))?;
                fault.shard.iter().try_for_each(|shard| write!(f, " of {shard}"))?;
                fault.node.iter().try_for_each(|id| write!(f, " on {id}"))?;
                write!(f, " {}", fault.harm.predicate())
            }
            Self::Log(id) => write!(f, "the log of {id} stalls"),
            Self::Apply(id) => write!(f, "{id} applies no entries"),
            Self::Drain(id) => write!(f, "{id} drains"),
        }
    }
}

impl FaultPlan {
    /// Returns a phrase for each fault that lasts as long as the plan, such as `1.00 % of the frames are lost`.
    ///
    /// A frame is a batch of messages from one node to another. An order is a message that makes a node create or remove its replica of
    /// a shard. With `disturbs_orders`, the simulator delivers the earlier orders for a replica again when a new one is sent.
    /// That flag also makes some planned changes of the leader fail, which has no phrase here.
    pub fn conditions(&self) -> Vec<String> {
        let network_faults = &self.network_faults;
        let times = self.store_times;
        let shares = [
            (network_faults.loss, "of the frames are lost"),
            (network_faults.duplication, "of the frames come twice"),
            (network_faults.tail, "of the frames are 100 times slower"),
            (network_faults.late, "of the frames are seconds late"),
            (self.drift_ppm as f64 / 1e6, "is the largest drift of a clock"),
        ];
        let shares = shares.into_iter().filter(|(share, _)| 0.0 < *share);
        let delays = [(times.flush, "a flush"), (times.install, "a chunk of a snapshot")];
        let delays = delays.into_iter().filter(|(time, _)| !time.is_zero());
        shares
            .map(|(share, what)| format!("{:.2} % {what}", share * 100.0))
            .chain(delays.map(|(time, what)| format!("{what} takes {} ms more", time.as_millis())))
            .chain(
                network_faults
                    .disturbs_orders
                    .then(|| "old orders for replicas come again".to_owned()),
            )
            .collect()
    }
}
