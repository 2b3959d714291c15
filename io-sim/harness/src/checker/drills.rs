//! Leads a calm cluster into states that random faults rarely reach, or whose results a later fault hides.
//!
//! A drill that misses its state passes. The checkers of single steps keep running.

mod copies;
mod damage;
mod leases;
mod old_disk;
mod shards;
mod tables;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use shardforge_core::base::id::{NodeId, SYSTEM_SHARD, ShardId, Token};
use shardforge_core::base::rng::Rng;
use shardforge_core::raft::RaftStatus;
use shardforge_core::storage::port::StorageEffect;
use shardforge_io_sim::degradation::{Damage, Degradation};
use shardforge_io_sim::disk::LogDamage;
use shardforge_io_sim::parts::{
    AffectedLinks, MessageFault, MessageHarm, PartFault, PeerMessageKind, StoreFault, StoreHarm,
    StoreOperation, one_of,
};
use shardforge_io_sim::{Fault, Outcome, Rows, World};

use super::converged;
use super::dialogue::Dialogue;
use super::progress::inject;
use crate::finding::{Checker, Violation};
use crate::limits::{DrawnLimits, drawn_limits};
use crate::optional_workloads::Extra;
use crate::retry::{retry, wait};
use crate::scenario::Run;

/// Each drill with its chance in a run that can have drills. One that often misses its state has a higher chance.
/// Those that damage a log come last, and a fork ends the cluster.
const DRILLS: [(Steps, f64); 34] = [
    (quiet_commits, 0.3),
    (unknown_setval, 0.3),
    (transactions::unsettled_scan, 0.8),
    (transactions::old_vector_reader, 0.2),
    (transactions::orphaned_view, 0.2),
    (transactions::wide_reader, 0.25),
    (transactions::hot_row, 0.3),
    (copies::read_after_write, 0.25),
    (copies::snapshot_during_recall, 0.25),
    (copies::read_after_revoke, 0.25),
    (copies::kept_timestamp, 0.2),
    (copies::lock_after_insert, 0.2),
    (copies::routine_after_write, 0.2),
    (tables::sparse_pages, 0.2),
    (tables::used_partition, 0.2),
    (transactions::lost_locks, 0.2),
    (transactions::unreported_commit, 0.25),
    (leases::uneven_timeouts, 0.25),
    (leases::restarted_voters, 0.25),
    (damage::slow_scrub, 0.25),
    (shards::untrimmed_merge, 0.4),
    (shards::uneven_merge, 0.25),
    (shards::stalled_split, 0.3),
    (transactions::silent_part, 0.25),
    (transactions::unknown_block, 0.25),
    (leases::distant_leader, 0.2),
    (prompt_restart, 0.25),
    (contradicting_log, 0.3),
    (long_detached_log, 0.3),
    (lost_entries, 0.3),
    (damage::lone_holder, 0.3),
    (old_disk::lost_entries, 0.3),
    (old_disk::lost_vote, 0.2),
    (old_disk::fork, 0.4),
];
/// With these workloads replicas still come and go, or a copy of a store takes long.
const RESTLESS: [Extra; 4] = [Extra::Topology, Extra::Splits, Extra::Large, Extra::Heavy];
const SECOND: Duration = Duration::from_secs(1);
/// A drill ends its faults before this time.
const UNTIL_HEALED: Duration = Duration::from_secs(60);
/// With low limits, a commit can fail without a fault.
const ATTEMPTS: u32 = 10;
const PREPARE: &str = "PREPARE TRANSACTION 'drill'";
const SCHEMA: [&str; 3] = [
    "CREATE SEQUENCE IF NOT EXISTS drill_numbers",
    "CREATE TABLE IF NOT EXISTS drill (k int PRIMARY KEY, n int, v text)",
    "INSERT INTO drill (k, n) SELECT g, 0 FROM generate_series(1, 8) g ON CONFLICT DO NOTHING",
];

type Verdict = Result<(), Violation>;
type Steps = fn(Drill<'_>) -> Verdict;

/// A cluster in which all replicas are intact, and a random data shard of it.
struct Drill<'a> {
    world: &'a mut World,
    rng: &'a mut Rng,
    limits: DrawnLimits,
    shard: ShardId,
    leader: NodeId,
    follower: NodeId,
}

/// Runs some drills. Nothing may follow them, because they leave a damaged log and a changed configuration.
///
/// # Errors
///
/// [`Checker::Convergence`] if a node does not recover, or the violation of a drill's own promise.
pub fn check(run: &Run, world: &mut World) -> Result<(), Violation> {
    let mut rng = Rng::stream(run.seed, "drills");
    let extras = run.extras.of(run.seed);
    if world.members().len() < 3 || RESTLESS.iter().any(|extra| extras.contains(extra)) {
        return Ok(());
    }
    for (drill, share) in DRILLS {
        if rng.chance(share) {
            perform(drill, world, &mut rng, drawn_limits(run).calm())?;
        }
    }
    Ok(())
}

/// Runs each drill with an old disk once, in a calm cluster of three nodes.
///
/// # Errors
///
/// Those of [`check`].
pub fn check_old_disks(seed: u64, world: &mut World) -> Result<(), Violation> {
    let mut rng = Rng::stream(seed, "drills");
    let drills: [Steps; 3] = [old_disk::lost_entries, old_disk::lost_vote, old_disk::fork];
    drills.into_iter().try_for_each(|drill| perform(drill, world, &mut rng, DrawnLimits::default()))
}

/// Runs a drill if all replicas become intact.
fn perform(drill: Steps, world: &mut World, rng: &mut Rng, limits: DrawnLimits) -> Verdict {
    world.heal();
    retry(world, &SCHEMA.map(str::to_owned))?;
    let is_intact = wait(world, |world| {
        let mut all = world.ids().into_iter().flat_map(|id| replicas(world, id));
        all.all(|(_, status)| status.trusted) && converged::check(world).is_ok()
    });
    if is_intact && let Some((shard, leader, follower)) = draw_roles(world, rng) {
        let before = world.limits.clone();
        drill(Drill { world: &mut *world, rng, limits, shard, leader, follower })?;
        world.limits = before;
    }
    Ok(())
}

/// Returns a data shard, its leader and one of its followers.
fn draw_roles(world: &World, rng: &mut Rng) -> Option<(ShardId, NodeId, NodeId)> {
    let shards = Vec::from_iter(world.topology().data_shards().map(|data_shard| data_shard.0));
    let shard = *rng.pick(&shards)?;
    let leader = world.leader_of(shard)?;
    let mut others = world.ids();
    others.retain(|id| *id != leader && replicas(world, *id).contains_key(&shard));
    Some((shard, leader, *rng.pick(&others)?))
}

fn replicas(world: &World, id: NodeId) -> BTreeMap<ShardId, RaftStatus> {
    world.hosts()[&id].node.iter().flat_map(|node| node.raft_status()).collect()
}

/// Runs a query once. It may fail.
fn ask(world: &mut World, node: NodeId, query: &str) -> Option<Outcome> {
    let session = Dialogue::open(world, node);
    session.send(query);
    session.receive(world)
}

/// Returns the rows of a query that has succeeded.
fn rows_of(outcome: Option<Outcome>) -> Option<Rows> {
    let Outcome::Done { rows, .. } = outcome? else { return None };
    Some(rows)
}

/// Returns a statement that inserts these keys.
fn insert(Range { start, end }: Range<u32>) -> String {
    format!("INSERT INTO drill (k) SELECT g FROM generate_series({start}, {}) g", end - 1)
}

/// Returns how many of these keys exist, unless the query fails.
fn count(world: &mut World, node: NodeId, Range { start, end }: Range<u32>) -> Option<usize> {
    let query = format!("SELECT k FROM drill WHERE k >= {start} AND k < {end}");
    rows_of(ask(world, node, &query)).map(|rows| rows.len())
}

/// Commits the transaction of [`PREPARE`] or rolls it back, if it exists.
fn end_prepared(world: &mut World, node: NodeId, verb: &str) -> Verdict {
    const LIST: &str = "SELECT gid FROM pg_prepared_xacts WHERE gid = 'drill'";
    let mut outcome = None;
    for _ in 0..ATTEMPTS {
        outcome = ask(world, node, &format!("{verb} PREPARED 'drill'"));
        if retry(world, &[LIST.to_owned()])?.is_empty() {
            return Ok(());
        }
        world.run_for(SECOND);
    }
    Err(Violation::new(Checker::Progress, format!("{verb} PREPARED never succeeds: {outcome:?}")))
}

/// Holds back the replies of one store. Without a shard, it is the first store that has such an operation.
fn stall(world: &mut World, node: NodeId, shard: Option<ShardId>, operation: StoreOperation) {
    let node = Some(node);
    let operation = Some(operation);
    let fault = StoreFault { node, shard, operation, harm: StoreHarm::Stall };
    inject(world, Fault::Part(PartFault::Store(fault), UNTIL_HEALED));
}

fn harm(world: &mut World, messages: MessageFault) {
    inject(world, Fault::Part(PartFault::Messages(messages), UNTIL_HEALED));
}

/// Runs until a node serves, may vote, has intact stores, and has applied all that any node has applied by now.
fn recover(world: &mut World, id: NodeId, after: &str) -> Verdict {
    let goals = Vec::from_iter(world.ids().into_iter().flat_map(|node| replicas(world, node)));
    let has_recovered = |world: &World| {
        let host = &world.hosts()[&id];
        let Some(node) = host.node.as_ref().filter(|_| host.serving) else { return false };
        node.raft_status().iter().all(|(shard, status)| {
            let is_behind =
                goals.iter().any(|(of, goal)| of == shard && status.applied < goal.applied);
            status.trusted && !is_behind && !node.is_damaged(*shard)
        })
    };
    if wait(world, has_recovered) || wait(world, has_recovered) {
        return Ok(());
    }
    let halted = &world.hosts()[&id].halted;
    let what = format!("after {after}, {id} does not recover; halted: {halted:?}");
    Err(Violation::new(Checker::Convergence, what))
}

/// Groups become quiet as soon as they can. A follower must still apply each commit within a few heartbeats.
fn quiet_commits(Drill { world, rng, mut limits, leader, follower, .. }: Drill<'_>) -> Verdict {
    const COMMITS: usize = 30;
    /// A busy node can miss a heartbeat.
    const LATE_MAX: usize = 2;
    limits.0.insert("quiet_after", [5; 3]);
    world.limits = limits.of_machines();
    let mut late = 0;
    for key in (1..=8).cycle().take(COMMITS) {
        ask(world, leader, &format!("UPDATE drill SET n = n + 1 WHERE k = {key}"));
        let goals = replicas(world, leader);
        let received = replicas(world, follower);
        world.run_for(Duration::from_millis(rng.between(250, 350)));
        late += usize::from(replicas(world, follower).iter().any(|(shard, status)| {
            goals.get(shard).zip(received.get(shard)).is_some_and(|(goal, old)| {
                status.term == goal.term
                    && goal.applied <= old.persisted
                    && status.applied < goal.applied
            })
        }));
    }
    if LATE_MAX < late {
        let what = format!("a follower of quiet groups applies {late} of {COMMITS} commits late");
        return Err(Violation::new(Checker::Progress, what));
    }
    Ok(())
}

/// The node of a `setval` gets no reply to its commit, while another node draws numbers. None may come twice.
fn unknown_setval(Drill { world, leader, follower, .. }: Drill<'_>) -> Verdict {
    let leads_system = world.leader_of(SYSTEM_SHARD) == Some(follower);
    let (setter, drawer) = if leads_system { (leader, follower) } else { (follower, leader) };
    let replies =
        MessageFault { links: AffectedLinks::To(setter), ..MessageFault::mute(SYSTEM_SHARD) };
    for kind in [PeerMessageKind::Commit, PeerMessageKind::Resolve] {
        harm(world, MessageFault { kind: Some(kind), ..replies });
    }
    let session = Dialogue::open(world, setter);
    let mut drawn = BTreeSet::new();
    session.send("SELECT setval('drill_numbers', 1000000000)");
    let until = world.now() + UNTIL_HEALED;
    let mut is_over = false;
    while !is_over {
        world.run_for(SECOND / 4);
        is_over = session.take().is_some() || until < world.now();
        let outcome = ask(world, drawer, "SELECT nextval('drill_numbers')");
        if let Some(Outcome::Done { rows, .. }) = outcome
            && let Some(rows) = drawn.replace(rows)
        {
            let what = format!("during a setval without a reply, {rows:?} was drawn twice");
            return Err(Violation::new(Checker::UniqueNumbers, what));
        }
    }
    Ok(())
}

/// A leader loses power with entries that only its followers have, and is back before an election. It must not write others in their place.
fn prompt_restart(Drill { world, leader, .. }: Drill<'_>) -> Verdict {
    inject(world, Fault::SlowDisk(leader, SECOND / 10));
    let writer = Dialogue::open(world, leader);
    writer.send(&insert(7_000..7_008));
    world.run_for(SECOND / 20);
    if let Some(host) = world.host_mut(leader) {
        host.disk.lose_unsynced();
    }
    world.crash(leader);
    world.heal();
    recover(world, leader, "a short loss of power")?;
    ask(world, leader, &insert(7_008..7_016));
    Ok(())
}

/// A leader stops with entries that no other node has. It returns, and applies those that replace them. Then it loses
/// power: its store has become durable, and its log has not.
fn contradicting_log(Drill { world, shard, leader, .. }: Drill<'_>) -> Verdict {
    const SYNC: Duration = Duration::from_millis(20);
    let term = replicas(world, leader)[&shard].term;

    // The leader appends entries that reach no follower, and is then killed.
    let sent = MessageFault::on(AffectedLinks::From(leader), MessageHarm::Lose);
    harm(world, MessageFault { kind: Some(PeerMessageKind::Entries), shard: Some(shard), ..sent });
    let mut sessions = Vec::new();
    for key in 100..124 {
        let session = Dialogue::open(world, leader);
        session.send(&format!("INSERT INTO drill (k) VALUES ({key})"));
        sessions.push(session);
        world.run_for(SECOND / 100);
    }
    inject(world, Fault::Kill(leader, UNTIL_HEALED));
    drop(sessions);
    world.run_for(3 * SECOND);

    // It returns with a slow disk, so that its log becomes durable later than it applies the new entries.
    world.heal();
    inject(world, Fault::SlowDisk(leader, SYNC));

    // When it has applied an entry whose index still has the old term on disk, flush the store and crash it.
    let until = world.now() + 3 * SECOND;
    while world.now() < until {
        world.run_for(SYNC / 4);
        let applied = replicas(world, leader).get(&shard).and_then(|status| status.applied);
        let Some((at, host)) = applied.zip(world.host_mut(leader)) else { continue };
        let log = host.disk.shadow();
        if log.holds(shard, at.index, term) && !log.holds(shard, at.index, at.term) {
            host.stores.perform(StorageEffect::Flush(Token::default(), shard));
            host.disk.lose_unsynced();
            world.crash(leader);
            break;
        }
    }
    world.heal();
    recover(world, leader, "the loss of a truncation")
}

/// A write to a store fails when its log is already longer than it may grow during a repair. The node must not halt.
fn long_detached_log(Drill { world, leader, follower, .. }: Drill<'_>) -> Verdict {
    const LARGE_ROW: &str = "INSERT INTO drill (k, v) SELECT 0, string_agg(md5(g::text), '') FROM generate_series(1, 2000) g";
    // The machines have their drawn settings, and the next start must not apply them again.
    world.limits.iter_mut().for_each(|limits| limits.settings.clear());
    if let Some(host) = world.host_mut(follower) {
        host.config.log_transfer_bytes = 20_000;
    }
    inject(world, Fault::Kill(follower, Duration::ZERO));
    world.run_for(SECOND);
    recover(world, follower, "a restart")?;
    let before = replicas(world, follower);
    for query in [LARGE_ROW, "DELETE FROM drill WHERE k = 0"] {
        let Some(Outcome::Done { .. }) = ask(world, leader, query) else { return Ok(()) };
    }
    recover(world, follower, "a large row")?;
    let grown = replicas(world, follower).into_iter().find(|(shard, status)| {
        before.get(shard).is_some_and(|old| old.log_bytes + 50_000 < status.log_bytes)
    });
    let Some((shard, _)) = grown.filter(|replica| replica.0 != SYSTEM_SHARD) else { return Ok(()) };
    let life = world.hosts()[&follower].life;
    inject(world, Fault::Degrade(follower, Degradation::Store(shard, Damage::Compaction)));
    ask(world, leader, "INSERT INTO drill (k) VALUES (0)");
    world.run_for(SECOND);
    let host = &world.hosts()[&follower];
    if !host.is_up() || host.life != life {
        let what = format!("a node halts although it can repair its store: {:?}", host.halted);
        return Err(Violation::new(Checker::Recovery, what));
    }
    recover(world, follower, "a failed write to a store")
}

/// A follower loses entries that it has acknowledged. No election follows, so the same leader must send them again.
fn lost_entries(Drill { world, rng, leader, follower, .. }: Drill<'_>) -> Verdict {
    for _ in 0..3 {
        for _ in 0..4 {
            ask(world, leader, "UPDATE drill SET n = n + 1 WHERE k <= 8");
        }
        inject(world, Fault::DamageLog(follower, one_of(rng, &LogDamage::ALL)));
        world.run_for(SECOND);
        recover(world, follower, "damage to its log")?;
    }
    Ok(())
}
