//! Describes faults for people. The `Display` of a fault is a part of the trace, so its text must not change.

use std::time::Duration;

use shardforge_core::base::id::NodeId;

use crate::aimed::{AimedFault, Blow, FaultTarget, ProtocolStep};
use crate::degradation::{Damage, Degradation};
use crate::fault::{Fault, FaultPlan, LoneHolder};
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
            | Self::Degrade(id, Degradation::SlowNode(_)) => ("process", Some(*id)),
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
            | Self::LoneHolder(LoneHolder::Damage { damaged: id, .. })
            | Self::Topology(Change::Destroy(id, _))
            | Self::Degrade(
                id,
                Degradation::Space(_) | Degradation::Store(..) | Degradation::Congested(_),
            ) => ("disk", Some(*id)),
            Self::StepWall(id, _) => ("clock", Some(*id)),
            Self::Degrade(id, Degradation::Reload(..)) => ("operator", Some(*id)),
            Self::Topology(_) => ("operator", None),
        }
    }
}

impl AimedFault {
    fn sentence(&self) -> String {
        let step = match self.step {
            ProtocolStep::Fence => "a schema change begins",
            ProtocolStep::Fill => "a schema change writes rows",
            ProtocolStep::Publish => "a schema change commits",
            ProtocolStep::Prepare => "a commit is prepared",
            ProtocolStep::Settle => "a commit is settled",
            ProtocolStep::Spill => "a transaction spills",
            ProtocolStep::Commit => "a transaction commits",
        };
        let target = match self.target {
            FaultTarget::Gateway => "its gateway",
            FaultTarget::ShardLeader => "the leader of its shard",
            FaultTarget::Oracle => "the leader of the system shard",
        };
        let blow = match self.blow {
            Blow::Crash => "loses power",
            Blow::Kill => "is killed",
            Blow::Pause => "is paused",
            Blow::CrashOthers => "is the only node with power",
            Blow::Split => "is cut off during a split",
        };
        format!("when {step}, {target} {blow}")
    }
}

impl FaultPlan {
    /// Returns a phrase for each fault that lasts as long as the plan.
    pub fn conditions(&self) -> Vec<String> {
        let (weather, times) = (&self.weather, self.store_times);
        let shares = [
            (weather.loss, "of the frames are lost"),
            (weather.duplication, "of the frames come twice"),
            (weather.tail, "of the frames are 100 times slower"),
            (weather.late, "of the frames are seconds late"),
            (self.drift_ppm as f64 / 1e6, "is the largest drift of a clock"),
        ];
        let shares = shares.into_iter().filter(|(share, _)| 0.0 < *share);
        let delays = [(times.flush, "a flush"), (times.install, "a chunk of a snapshot")];
        let delays = delays.into_iter().filter(|(time, _)| !time.is_zero());
        shares
            .map(|(share, what)| format!("{:.2} % {what}", share * 100.0))
            .chain(delays.map(|(time, what)| format!("{what} takes {} ms more", time.as_millis())))
            .chain(weather.disturbs_orders.then(|| "old orders for replicas come again".to_owned()))
            .collect()
    }
}
