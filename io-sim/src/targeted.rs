//! Faults with a target that is chosen when they happen: the leader, the node that acknowledges, a disk or a
//! clock.

use std::time::Duration;

use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_core::node::admin::{Compact, HandOver};
use shardforge_core::sql::protocol::ClientReply;
use shardforge_core::storage::log::LogPosition;

use crate::degradation::Degradation;
use crate::disk::LogDamage;
use crate::fault::Fault;
use crate::world::{Event, World};

/// Delay between the restarts of followers that were killed together.
const STAGGER: Duration = Duration::from_millis(20);

/// Time from cutting off the leader to the kills. A follower without heartbeats starts an election soon after
/// it: openraft waits for its own lease and then for 200 to 300 ms.
const SILENCE: Duration = Duration::from_millis(450);

/// Time for a follower to receive the entries that it lacks.
const CATCH_UP: Duration = Duration::from_millis(50);

/// A crash at the next acknowledged change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AckCrash {
    all: bool,
    down: Duration,
}

impl World {
    pub(crate) fn inject(&mut self, mut fault: Fault) {
        // Replace the shard of the fault by one that exists now.
        if let Some(shard) = fault.shard_mut() {
            *shard = self.present(*shard);
        }
        self.fault_count += u64::from(!matches!(fault, Fault::Heal | Fault::Aimed(_)));
        self.note(format_args!("fault: {fault}"));
        // Most aimed faults never happen. The others are recorded then.
        if let Some(recording) =
            self.recording.as_mut().filter(|_| !matches!(fault, Fault::Aimed(_)))
        {
            recording.fault(self.now, &fault);
        }
        match fault {
            Fault::Crash(id, down) => {
                self.crash(id);
                self.restart_after(id, down);
            }
            Fault::CrashAll(down) => {
                for id in self.ids() {
                    self.crash(id);
                    self.restart_after(id, down);
                }
            }
            Fault::Pause(id, time) => self.pause(id, time),
            Fault::Partition(side) => {
                let all = self.ids();
                self.net.partition(&all, &side);
            }
            Fault::OneWay(from, to) => self.net.cut(from, to),
            Fault::CutClients(id) => self.net.cut_clients(id),
            Fault::SlowDisk(id, time) => {
                if let Some(host) = self.hosts.get_mut(&id) {
                    host.sync_time = time;
                }
            }
            Fault::FailSync(id) => {
                if let Some(host) = self.hosts.get_mut(&id) {
                    host.sync_fails = true;
                }
            }
            Fault::Heal => self.net.heal(),
            Fault::Compact(id) => self.compact(id),
            Fault::Part(part, lasts) => self.fail_part(part, lasts),
            Fault::HandOver(shard) => {
                if let Some(id) = self.leader_of(shard) {
                    self.operate(id, HandOver { shard, to: None });
                }
            }
            Fault::DamageLog(id, damage) => self.damage_log(id, damage),
            other => self.inject_targeted(other),
        }
    }

    /// Injects the faults that [`World::inject`] does not handle itself.
    pub(crate) fn inject_targeted(&mut self, fault: Fault) {
        match fault {
            Fault::Kill(id, down) => self.kill(id, down),
            Fault::KillFollowers(shard, down) => {
                if let Some(leader) = self.leader_of(shard) {
                    self.kill_others(leader, down);
                }
            }
            Fault::CutAndKillFollowers(shard, down, tries) => {
                self.cut_follower(shard, down, tries);
            }
            Fault::CutAndKill { shard, leader, spared, down, tries } => {
                // The spared follower must have the whole log of the leader. Otherwise let it catch up, and try again.
                if 0 < tries && self.log_end(shard, leader) != self.log_end(shard, spared) {
                    self.net.join(leader, spared);
                    let again = Fault::CutAndKillFollowers(shard, down, tries - 1);
                    self.after(CATCH_UP, Event::Fault(again));
                    return;
                }
                let all = self.ids();
                self.net.partition(&all, &[leader]);
                for id in all.into_iter().filter(|id| *id != leader && *id != spared) {
                    self.kill(id, down);
                }
            }
            Fault::CrashLeader(shard, down) => {
                if let Some(id) = self.leader_of(shard) {
                    self.crash(id);
                    self.restart_after(id, down);
                }
            }
            Fault::PauseLeader(shard, time) => {
                if let Some(id) = self.leader_of(shard) {
                    self.inject(Fault::Pause(id, time));
                }
            }
            Fault::IsolateLeader(shard) => {
                if let Some(id) = self.leader_of(shard) {
                    let all = self.ids();
                    self.net.partition(&all, &[id]);
                }
            }
            Fault::CrashAtAck { all, down } => self.ack_crash = Some(AckCrash { all, down }),
            Fault::Flip(id, down) => {
                self.crash(id);
                if self.admit_log_damage(id)
                    && let Some(host) = self.hosts.get_mut(&id)
                {
                    host.disk.flip(&mut self.disk_rng);
                }
                self.restart_after(id, down);
            }
            Fault::StepWall(id, us) => {
                if let Some(host) = self.hosts.get_mut(&id) {
                    host.clock.wall_offset_us += us;
                }
            }
            Fault::Aimed(aimed) => self.parts.aimed.push(aimed),
            Fault::Outage(nodes, down) => {
                for id in nodes {
                    self.crash(id);
                    self.restart_after(id, down);
                }
            }
            Fault::LateReplies(shard, delay) => self.late_replies(shard, delay),
            Fault::Degrade(id, Degradation::Store(..)) if !self.may_damage_store(id) => {}
            Fault::Degrade(id, degradation) => self.degrade(id, degradation),
            Fault::Topology(change) => self.change(change),
            Fault::LoneHolder(stage) => self.lone_holder(stage),
            other => unreachable!("{other:?} is handled in World::inject"),
        }
    }

    pub(crate) fn compact(&mut self, id: NodeId) {
        let Some(node) = self.hosts.get(&id).and_then(|host| host.node.as_ref()) else { return };
        let shards: Vec<ShardId> = node.raft_status().into_iter().map(|(shard, _)| shard).collect();
        for shard in shards {
            self.operate(id, Compact(shard));
        }
    }

    fn damage_log(&mut self, id: NodeId, damage: LogDamage) {
        if self.hosts.get(&id).is_some_and(|host| host.serving) && self.admit_log_damage(id) {
            self.kill(id, STAGGER);
            if let Some(host) = self.hosts.get_mut(&id) {
                host.disk.damage(damage, &mut self.parts.rng);
            }
        }
    }

    /// The first stage of [`Fault::CutAndKillFollowers`].
    fn cut_follower(&mut self, shard: ShardId, down: Duration, tries: u32) {
        let Some(leader) = self.leader_of(shard) else { return };
        let spared = self.ids().into_iter().find(|id| *id != leader);
        let Some(spared) = spared else { return };
        self.net.partition(&[leader, spared], &[leader]);
        // Clients would keep adding new entries.
        for id in self.ids() {
            self.net.cut_clients(id);
        }
        let then = Fault::CutAndKill { shard, leader, spared, down, tries };
        self.after(SILENCE, Event::Fault(then));
    }

    fn log_end(&self, shard: ShardId, id: NodeId) -> Option<LogPosition> {
        let status = self.hosts.get(&id)?.node.as_ref()?.raft_status();
        status.into_iter().find(|(group, _)| *group == shard)?.1.last_log
    }

    fn kill_others(&mut self, leader: NodeId, down: Duration) {
        let others = self.ids().into_iter().filter(|id| *id != leader);
        // Stagger the restarts, so that they do not all start an election at once.
        for (number, id) in (0u32..).zip(others) {
            self.kill(id, down + number * STAGGER);
        }
    }

    fn kill(&mut self, id: NodeId, down: Duration) {
        let Some(host) = self.hosts.get_mut(&id).filter(|host| host.is_up()) else { return };
        host.disk.kill();
        host.stores.crash(&mut self.disk_rng);
        host.sync_fails = false;
        self.stopped(id);
        self.restart_after(id, down);
    }

    /// Schedules the pending crash if these replies acknowledge a change. It happens when they reach the
    /// client.
    pub(crate) fn crash_after_ack(&mut self, id: NodeId, replies: &[ClientReply], by: Duration) {
        let Some(waiting) = self.ack_crash else { return };
        if !replies.iter().any(changes) {
            return;
        }
        self.ack_crash = None;
        let fault = match waiting.all {
            true => Fault::CrashAll(waiting.down),
            false => Fault::Crash(id, waiting.down),
        };
        self.after(by, Event::Fault(fault));
    }
}

fn changes(reply: &ClientReply) -> bool {
    let ClientReply::CommandComplete(tag) = reply else { return false };
    ["COMMIT", "UPDATE", "INSERT", "DELETE"].iter().any(|verb| tag.starts_with(verb))
}
