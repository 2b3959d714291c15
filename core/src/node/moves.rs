//! Moves replicas. The leader of the system shard chooses their nodes, and the leader of each shard changes its group.
//!
//! Neither keeps any state of a move. So a move continues after any failure, with the next leader.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use super::effect::LogLevel;
use super::host::ShardHost;
use super::message::{PeerMessage, ReplicaOrder};
use super::shared::Shared;
use super::{leaders, monitor, topology};
use shardforge_base::id::{NodeId, SYSTEM_SHARD};
use shardforge_kv::knob;
use shardforge_kv::raft::Progress;
use shardforge_kv::recovery::health::SpaceLevel;
use shardforge_kv::shard::placement::{NodeReports, decide};
use shardforge_kv::shard::topology::{ShardRecord, Topology};

/// Returns what this node and the others have reported.
pub(super) fn reports(shared: &Shared) -> NodeReports {
    let now = shared.step.now().mono;
    let health = shared.recovery.health.borrow();
    let mut reports = NodeReports::default();
    for (id, peer) in &shared.membership.borrow().peers {
        let silence = peer.silence(now);
        if peer.heard.is_some() || knob::live_silence_max() <= silence {
            reports.silence.insert(*id, silence);
        }
    }
    reports.silence.insert(shared.me(), Duration::ZERO);
    let own_space = health.space.level(shared.tuning.borrow().watermarks);
    let spaces = health.peers().map(|(id, report)| (id, report.space));
    let full =
        spaces.chain([(shared.me(), own_space)]).filter(|(_, space)| SpaceLevel::Full <= *space);
    reports.full = full.map(|(id, _)| id).collect();
    let sessions = health.peers().map(|(id, report)| (id, report.sessions));
    let sessions = sessions.chain([(shared.me(), monitor::sessions_if_ready(shared))]);
    reports.sessions = sessions.filter_map(|(id, count)| Some((id, count?))).collect();
    let loads = health.peers().map(|(id, report)| (id, report.load_percent));
    reports.load_percents =
        loads.chain([(shared.me(), shared.leaders.load_percent.get())]).collect();
    let replicas = health.peers().flat_map(|(_, report)| &report.replicas);
    let local = shared.all_hosts().into_iter().map(|host| (host.shard, host.health()));
    for (shard, replica) in replicas.map(|(shard, replica)| (*shard, *replica)).chain(local) {
        reports.requests_per_s.extend(replica.led_term.map(|_| (shard, replica.requests_per_s)));
        if let Some(bytes) = replica.bytes {
            let largest = reports.bytes.entry(shard).or_default();
            *largest = bytes.max(*largest);
        }
    }
    reports
}

/// Begins the moves that are due, if this node leads the system shard.
pub(super) fn place(shared: &Shared, topology: &mut Topology) {
    if shared.host(SYSTEM_SHARD).is_some_and(|host| host.replica.is_serving()) {
        let policy = shared.tuning.borrow().placement;
        let reports = reports(shared);
        let inspector = shared.outbox.inspector.get();
        let before = inspector.map(|inspector| (inspector, topology.clone()));
        decide(topology, &reports, &policy);
        if let Some((inspector, before)) = before {
            inspector.placed([&before, topology], &reports, &policy);
        }
    }
}

/// Continues the moves of the shards that this node leads.
pub(super) fn check(shared: &Rc<Shared>) {
    let topology = shared.topology();
    if topology.revision == 0 || shared.draining.get() {
        return;
    }
    for host in shared.all_hosts().into_iter().filter(|host| host.replica.is_serving()) {
        let Some(record) = topology.shards.get(&host.shard) else { continue };
        send_orders(shared, &host);
        let is_due = match next_step(shared, &host, record) {
            Progress::Wait => false,
            Progress::Done => record.moving.is_some(),
            Progress::Transfer(_) | Progress::Change(_) => true,
        };
        if is_due && !host.moving.replace(true) {
            let shared = Rc::clone(shared);
            shared.step.clone().spawn_detached(async move {
                for _ in 0..knob::move_steps_max() {
                    // The next check tries again.
                    let Some(()) = step(&shared, &host).await else { break };
                }
                host.moving.set(false);
            });
        }
    }
}

/// Orders members without a replica to create one, and other nodes to remove theirs.
fn send_orders(shared: &Shared, host: &ShardHost) {
    let (Some(term), Some(members)) = (host.group.leads(), host.group.settled_members()) else {
        return;
    };
    let Some(membership) = members.position else { return };
    let order = ReplicaOrder { shard: host.shard, term, membership };
    for (node, report) in shared.recovery.health.borrow().peers() {
        let is_member = members.membership.members.contains_key(&node);
        match (is_member, report.replicas.contains_key(&host.shard)) {
            (true, false) => shared.send(node, &PeerMessage::CreateReplica(order)),
            (false, true) => shared.send(node, &PeerMessage::RemoveReplica(order)),
            (true, true) | (false, false) => {}
        }
    }
}

/// Whether another member of a group that this node leads could vote and lead now.
pub(super) fn is_fit(shared: &Shared, host: &ShardHost, node: NodeId) -> bool {
    let health = shared.recovery.health.borrow();
    let replica = health.peer(node).and_then(|report| report.replicas.get(&host.shard));
    replica.is_some_and(|replica| replica.is_trusted && !replica.is_damaged)
        && host.group.is_up_to_date(node)
}

fn next_step(shared: &Shared, host: &ShardHost, record: &ShardRecord) -> Progress {
    let Some(members) = host.group.settled_members() else { return Progress::Wait };
    let mut current: BTreeSet<NodeId> = members.membership.members.keys().copied().collect();
    current.retain(|node| *node == shared.me() || is_fit(shared, host, *node));
    let target = record.target();
    members.membership.next_step(&target.voters, &target.all(), shared.me(), &current)
}

/// Takes one step. Returns `None` if no further one is possible now.
async fn step(shared: &Rc<Shared>, host: &Rc<ShardHost>) -> Option<()> {
    let shard = host.shard;
    let term = host.group.leads()?;
    // An earlier leader may have followed a newer topology than this node has.
    let topology = topology::read(shared).await.ok()?;

    // Confirm that this node still leads the shard in the same term.
    host.group.read_index().await.ok().filter(|()| host.group.leads() == Some(term))?;
    let record = topology.shards.get(&shard)?;
    match next_step(shared, host, record) {
        Progress::Wait => None,
        Progress::Transfer(to) => {
            leaders::hand_over(shared, host, to, "the shard moves away from this node").await;
            None
        }
        Progress::Change(change) => {
            let changed = host.group.change_members(term, host.group.members().position, change);
            shared.step.timeout(knob::move_change_timeout(), changed).await.ok()?.ok()?;
            shardforge_kv::mark!(MembersChanged, shard);
            send_orders(shared, host);
            Some(())
        }
        Progress::Done => {
            // The group has reached its target. Record the end of the move in the topology.
            let moving = record.moving.as_ref()?;
            shardforge_kv::mark!(MoveSettling, shard);
            let mark_placed = |topology: &mut Topology| {
                topology.mark_placed(shard, moving.revision);
                Ok(())
            };
            topology::edit(shared, mark_placed).await.ok()?;
            let voters: Vec<String> =
                record.target().voters.iter().map(NodeId::to_string).collect();
            let text = format!("{shard} has the voters {}", voters.join(", "));
            shared.log(LogLevel::Info, format!("{text}; reason of the move: {}", moving.reason));
            None
        }
    }
}
