//! Tests of clusters whose nodes and replicas change.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::format::ClusterVersion;
use shardforge_core::base::id::{NodeId, SYSTEM_SHARD, ShardId};
use shardforge_core::base::time::Mono;
use shardforge_core::node::admin::{
    CallEvent, CancelRemoval, Drain, Finalize, OperatorCall, RemoveNode, ReserveNumber, SetFactor,
};
use shardforge_core::node::effect::HaltReason;
use shardforge_core::shard::topology::NodeState;
use shardforge_harness::checker::converged;
use shardforge_harness::checker::watch::Watch;
use shardforge_harness::finding::Reporter;
use shardforge_io_sim::degradation::{Damage, Degradation};
use shardforge_io_sim::parts::{
    AffectedLinks, MessageFault, MessageHarm, PartFault, PeerMessageKind,
};
use shardforge_io_sim::topology::Change;
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{ClientScript, Cluster, Fault, FaultPlan, Next, Outcome, World};

use crate::filler::{execute, inject};
use crate::puppet::Puppet;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const HOUR: Duration = Duration::from_hours(1);

pub(crate) const fn n(machine: u32) -> NodeId {
    NodeId::machine(machine)
}

pub(crate) fn start(nodes: u32, configure: impl FnOnce(&mut Cluster)) -> World {
    let mut cluster = Cluster { real_times: true, ..Cluster::of(nodes) };
    cluster.config.initial_shard_count = 4;
    // New replicas need snapshots.
    (cluster.config.log_keep_entries, cluster.config.tuning.log_flush_entries) = (50, 100);
    configure(&mut cluster);
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::recording());
    let mut watch = Watch::new(Reporter::muting(BTreeSet::new()), 0);
    world.observe(Box::new(move |hosts, id| watch.look(hosts, id)));
    world.init();
    world
}

pub(crate) fn until(world: &mut World, what: &str, holds: impl Fn(&World) -> bool) {
    for _ in 0..600 {
        if holds(world) {
            return;
        }
        world.run_for(Duration::from_millis(100));
    }
    let notes =
        world.trace().lines().iter().filter(|line| line.contains("Info") || line.contains("Warn"));
    let notes: Vec<_> = notes.rev().take(60).collect();
    panic!("{what}: {:?}\n{:#?}\n{notes:#?}", converged::check(world), world.topology());
}

/// Waits until so many nodes are members, and nothing moves.
pub(crate) fn settle(world: &mut World, nodes: usize) {
    for _ in 0..2 {
        until(world, "the cluster does not settle", |world| {
            world.topology().members().count() == nodes
                && shardforge_harness::checker::placed::check(world).is_ok()
        });
        world.run_for(3 * SECOND);
    }
}

pub(crate) fn join(world: &mut World, machines: &[u32]) {
    machines.iter().for_each(|machine| world.change(Change::Join(n(*machine), String::new())));
}

pub(crate) fn call<C: OperatorCall>(
    world: &mut World,
    at: u32,
    call: C,
) -> Result<C::Answer, String> {
    let token = world.operate(n(at), call);
    until(world, "no answer", |world| world.hosts()[&n(at)].answers.contains_key(&token));
    match C::unpack(world.hosts()[&n(at)].answers[&token].clone()) {
        Some(CallEvent::Answer(answer)) => answer.map_err(|error| error.into_fields().message),
        _ => panic!("the answer belongs to another call"),
    }
}

fn remove(world: &mut World, at: u32, machine: u32) -> Result<NodeId, String> {
    call(world, at, RemoveNode { machine, timeout: HOUR })
}

#[derive(Default)]
pub(crate) struct Books {
    pub(crate) commits: Vec<Mono>,
    pub(crate) errors: Vec<String>,
    is_closed: bool,
}

/// Increments a counter that all clients want, and returns its value. So the server cannot repeat the transaction.
struct Counter(Rc<RefCell<Books>>, usize);

impl ClientScript for Counter {
    fn next(&mut self, now: Mono, outcome: Outcome) -> Next {
        const STEPS: [&str; 4] = [
            "BEGIN ISOLATION LEVEL READ COMMITTED",
            "UPDATE counters SET n = n + 1 WHERE id = 1 RETURNING n",
            "UPDATE counters SET n = n + 1 WHERE id IN (2, 3, 4) RETURNING n",
            "COMMIT",
        ];
        let mut books = self.0.borrow_mut();
        match outcome {
            Outcome::Done { .. } if self.1 == STEPS.len() => {
                books.commits.push(now);
                self.1 = 0;
                return if books.is_closed { Next::Done } else { Next::Sleep(SECOND / 50) };
            }
            Outcome::Failed { .. } | Outcome::Lost => {
                books.errors.push(format!("{now}: {outcome:?}"));
                self.1 = 0;
                return Next::Reconnect;
            }
            _ => {}
        }
        self.1 += 1;
        Next::Query(STEPS[self.1 - 1].to_owned())
    }
}

pub(crate) fn count(world: &mut World, clients: usize) -> Rc<RefCell<Books>> {
    execute(world, &["CREATE TABLE counters (id int PRIMARY KEY, n int)"]);
    execute(world, &["INSERT INTO counters SELECT id, 0 FROM generate_series(1, 4) id"]);
    let books = Rc::<RefCell<Books>>::default();
    (0..clients).for_each(|_| world.add_client(Box::new(Counter(Rc::clone(&books), 0))));
    books
}

/// Stops the clients, and checks that all replicas have all their commits.
pub(crate) fn close(world: &mut World, books: &RefCell<Books>) {
    books.borrow_mut().is_closed = true;
    until(world, "the clients do not end", World::clients_done);
    let least = books.borrow().commits.len();
    let errors = books.borrow().errors.len();
    let is_right = format!("min(n) = max(n) AND min(n) BETWEEN {least} AND {}", least + errors);
    execute(world, &[&format!("SELECT 1 / ({is_right})::int FROM counters")]);
    until(world, "the replicas differ", |world| converged::check(world).is_ok());
}

#[test]
fn one_node_grows_to_five_and_shrinks_to_three_without_a_client_error() {
    let mut world = start(1, |_| ());
    let books = count(&mut world, 4);
    join(&mut world, &[2, 3]);
    settle(&mut world, 3);
    join(&mut world, &[4, 5]);
    settle(&mut world, 5);
    let topology = world.topology();
    let counts: Vec<usize> = (1..=5).map(|machine| topology.shards_on(n(machine)).len()).collect();
    assert!(counts.iter().all(|count| (3..=4).contains(count)), "{counts:?}");
    for machine in [2, 4] {
        assert_eq!(remove(&mut world, machine, machine), Ok(n(machine)));
    }
    settle(&mut world, 3);
    assert!(matches!(world.hosts()[&n(2)].halted, Some(HaltReason::Excluded(_))));
    close(&mut world, &books);
    let books = books.borrow();
    assert_eq!(books.errors, [""; 0]);
    let pause = books.commits.windows(2).map(|pair| pair[1].since(pair[0])).max().unwrap();
    assert!(pause < SECOND / 5, "{pause:?}");
}

#[test]
fn leaders_follow_the_clients_and_take_their_locks_along() {
    let mut world =
        start(3, |cluster| cluster.config.tuning.placement.leaders_follow_clients = true);
    for machine in [1, 2] {
        inject(&mut world, Fault::CutClients(n(machine)));
    }
    let books = count(&mut world, 6);
    until(&mut world, "the leaders stay", |world| {
        (0..=4).all(|shard| world.leader_of(ShardId(shard)) == Some(n(3)))
    });
    // tikv/pd#4423
    let terms = |world: &World| {
        let groups = world.hosts()[&n(3)].node.as_ref().unwrap().raft_status();
        groups.iter().map(|(_, status)| status.term).collect::<Vec<_>>()
    };
    let before = terms(&world);
    world.run_for(10 * SECOND);
    assert_eq!(terms(&world), before);
    close(&mut world, &books);
    assert_eq!(books.borrow().errors, [""; 0]);
}

/// Lets the first leader of an idle shard name a successor, while messages of some kinds are lost for five seconds.
fn hand_over_without(kinds: &[PeerMessageKind]) -> World {
    let mut world = start(3, |_| ());
    world.run_for(2 * SECOND);
    for kind in kinds.iter().copied().map(Some) {
        let loss = MessageFault { kind, ..MessageFault::on(AffectedLinks::All, MessageHarm::Lose) };
        inject(&mut world, Fault::Part(PartFault::Messages(loss), 5 * SECOND));
    }
    inject(&mut world, Fault::HandOver(ShardId(1)));
    world.run_for(4 * SECOND);
    world
}

fn is_served(world: &World) -> bool {
    let nodes = world.hosts().values().flat_map(|host| &host.node);
    nodes.filter_map(|node| node.replica(ShardId(1))).any(|replica| replica.is_serving())
}

/// Seed 7700103: both followers were suspect, and waited for the end of the term.
#[test]
fn a_leader_ends_its_term_if_no_election_follows_its_transfer() {
    let mut world = hand_over_without(&[PeerMessageKind::Transfer, PeerMessageKind::PreVote]);
    let groups = world.hosts()[&n(1)].node.as_ref().unwrap().raft_status();
    assert!(groups.iter().any(|(shard, status)| *shard == ShardId(1) && status.leader.is_none()));
    until(&mut world, "no leader serves", is_served);
}

/// Seed 7700178: the leader never replaced a lost replica.
#[test]
fn an_idle_leader_asks_again_for_its_first_timestamp() {
    let mut world = hand_over_without(&[PeerMessageKind::Timestamp]);
    assert!(!is_served(&world));
    world.run_for(2 * SECOND);
    assert!(is_served(&world));
}

#[test]
fn no_leader_returns_to_a_node_that_has_drained() {
    // The drain begins at different times between two heartbeats.
    for delay in 0..4 {
        let mut world =
            start(3, |cluster| cluster.config.tuning.placement.leaders_follow_clients = true);
        for machine in [2, 3] {
            inject(&mut world, Fault::CutClients(n(machine)));
        }
        count(&mut world, 1);
        world.run_for(4 * SECOND + delay * SECOND / 16);
        assert_eq!(world.leader_of(SYSTEM_SHARD), Some(n(1)));
        world.operate(n(1), Drain);
        world.run_for(SECOND);
        let has = |text| world.trace().lines().iter().any(|line| line.contains(text));
        assert!(has("drained") && !has("handing the leadership to n1"), "{delay}");
    }
}

#[test]
fn a_node_that_has_lost_its_disk_returns_with_a_new_id() {
    let mut world = start(3, |_| ());
    let books = count(&mut world, 3);
    for machine in [1, 2, 3, 1] {
        let old = world.hosts()[&n(machine)].member;
        world.change(Change::Destroy(n(machine), SECOND / 5));
        until(&mut world, "the node is not replaced", |world| {
            world.topology().state(old) == Some(NodeState::Removed)
        });
        settle(&mut world, 3);
        assert_eq!(Some(world.hosts()[&n(machine)].member), old.successor());
    }
    close(&mut world, &books);
    let checks = [
        ("string_agg(node, ' ' ORDER BY node) = 'n1.2 n2.1 n3.1' AND bool_and(is_live)", "nodes"),
        ("count(leader) = 5 AND bool_and(voters = 3 AND NOT is_moving)", "shards"),
        ("count(*) = 15 AND bool_and(role = 'voter' AND moving_to IS NULL)", "replicas"),
    ];
    for (check, view) in checks {
        let query = format!("SELECT 1 / coalesce({check}, false)::int FROM shardforge_{view}");
        execute(&mut world, &[&query]);
    }
    let hidden = "SELECT 1 / (count(*) = 0)::int FROM shardforge_nodes";
    execute(&mut world, &["CREATE ROLE ann", "SET ROLE ann", hidden]);
}

#[test]
fn the_replicas_of_a_dead_node_are_replaced_without_an_operator() {
    let mut world = start(4, |cluster| cluster.config.tuning.placement.dead_after = 4 * SECOND);
    let books = count(&mut world, 3);
    settle(&mut world, 4);
    inject(&mut world, Fault::Crash(n(1), HOUR));
    until(&mut world, "the replicas stay", |world| {
        let topology = world.topology();
        topology.shards_on(n(1)) == [SYSTEM_SHARD]
            && topology.shards.values().all(|shard| shard.moving.is_none())
    });
    // The cluster survives a second failure.
    inject(&mut world, Fault::Crash(n(2), HOUR));
    let before = books.borrow().commits.len();
    until(&mut world, "nothing commits", |_| before + 50 < books.borrow().commits.len());
    world.heal();
    settle(&mut world, 4);
    close(&mut world, &books);
}

/// cockroachdb/cockroach#18029
#[test]
fn a_removal_that_cannot_keep_the_factor_is_refused_at_once() {
    let mut world = start(3, |_| ());
    let refusal = remove(&mut world, 1, 3).unwrap_err();
    assert!(refusal.contains("each shard needs 3 nodes, but only 2 others"), "{refusal}");
    assert_eq!(remove(&mut world, 1, 9), Err("the cluster has no node 9".to_owned()));
    assert!(call(&mut world, 1, SetFactor(4)).unwrap_err().contains("there are 3"));
    assert_eq!(world.topology().revision, 0);
    assert_eq!(call(&mut world, 2, SetFactor(1)), Ok(()));
    for machine in [1, 2] {
        assert_eq!(remove(&mut world, 3, machine), Ok(n(machine)));
    }
    settle(&mut world, 1);
    execute(&mut world, &["CREATE TABLE t AS SELECT 1 AS n"]);
    let numbers = [(); 2].map(|()| call(&mut world, 3, ReserveNumber));
    assert_eq!(numbers, [Ok(4), Ok(5)]);
}

/// Seed 50000065
#[test]
fn a_removal_is_refused_directly_after_the_factor_has_risen() {
    let mut world = start(5, |_| ());
    settle(&mut world, 5);
    let token = world.operate(n(1), SetFactor(5));
    while !world.hosts()[&n(1)].answers.contains_key(&token) {
        world.run_for(SECOND / 1_000);
    }
    assert!(remove(&mut world, 1, 5).unwrap_err().contains("each shard needs 5 nodes"));
}

#[test]
fn a_node_whose_removal_is_cancelled_gets_its_replicas_back() {
    let mut world = start(4, |cluster| cluster.config.initial_shard_count = 12);
    settle(&mut world, 4);
    let token = world.operate(n(1), RemoveNode { machine: 2, timeout: HOUR });
    until(&mut world, "no replica moves", |world| world.topology().shards_on(n(2)).len() < 9);
    assert_eq!(call(&mut world, 3, CancelRemoval(2)), Ok(n(2)));
    settle(&mut world, 4);
    assert_eq!(world.topology().shards_on(n(2)).len(), 10);
    let answer = format!("{:?}", world.hosts()[&n(1)].answers[&token]);
    assert!(answer.contains("the removal of n2 was cancelled"), "{answer}");
}

/// cockroachdb/cockroach#24670
#[test]
fn a_version_is_finalized_only_if_all_nodes_support_it() {
    let old = ClusterVersion::FIRST;
    let new = ClusterVersion::TEST;
    let mut world = start(3, |cluster| cluster.config.version_max = old);
    let books = count(&mut world, 3);
    let install = |world: &mut World, machine, version| {
        world.change(Change::Install(n(machine), version));
        world.run_for(3 * SECOND);
    };
    [1, 2, 3].into_iter().for_each(|machine| install(&mut world, machine, new));
    install(&mut world, 3, old);
    assert!(
        call(&mut world, 1, Finalize::default())
            .unwrap_err()
            .contains("n3 supports only version 1")
    );
    inject(&mut world, Fault::Crash(n(3), 3 * SECOND));
    world.run_for(2 * SECOND);
    assert!(call(&mut world, 1, Finalize::default()).unwrap_err().contains("n3 does not answer"));
    world.run_for(2 * SECOND);
    install(&mut world, 3, new);
    assert_eq!(call(&mut world, 1, Finalize::default()), Ok(new));
    close(&mut world, &books);
    install(&mut world, 3, old);
    assert!(world.hosts()[&n(3)].was_outdated && !world.hosts()[&n(3)].serving);
}

/// Returns a cluster of the first version whose nodes all run the newer program.
fn upgraded_nodes() -> World {
    let mut world = start(3, |cluster| cluster.config.version_max = ClusterVersion::FIRST);
    for machine in [1, 2, 3] {
        world.change(Change::Install(n(machine), ClusterVersion::TEST));
        world.run_for(2 * SECOND);
    }
    world
}

#[test]
fn a_new_field_is_refused_until_its_version_is_finalized() {
    let mut world = upgraded_nodes();
    let session = Puppet::at(&mut world, 1);
    session.run(&mut world, "CREATE TABLE upgraded (id int)");
    let set_field = "ALTER TABLE upgraded SET (upgrade_test)";
    assert_eq!(session.ask(&mut world, set_field), "0A000");
    assert_eq!(call(&mut world, 1, Finalize::default()), Ok(ClusterVersion::TEST));
    session.run(&mut world, set_field);
}

#[test]
fn a_version_is_finalized_without_a_lost_node() {
    let mut world = upgraded_nodes();
    world.change(Change::Destroy(n(3), 10 * SECOND));
    world.run_for(3 * SECOND);
    assert!(call(&mut world, 1, Finalize::default()).unwrap_err().contains("n3 does not answer"));
    let finalized = call(&mut world, 1, Finalize { without: vec![2, 3] });
    assert_eq!(finalized, Ok(ClusterVersion::TEST));
    until(&mut world, "the node stays", |world| {
        world.topology().state(n(3)) == Some(NodeState::Removed)
    });
    settle(&mut world, 3);
    world.crash(n(3));
    until(&mut world, "the new member stays down", |world| world.hosts()[&n(3)].serving);
}

#[test]
fn one_of_two_copies_is_not_removed() {
    let mut world = start(1, |_| ());
    join(&mut world, &[2]);
    settle(&mut world, 2);
    assert!(remove(&mut world, 1, 2).unwrap_err().contains("each shard needs 2 nodes"));
    assert_eq!(call(&mut world, 1, SetFactor(1)), Ok(()));
    assert_eq!(remove(&mut world, 1, 2), Ok(n(2)));
    assert_eq!(world.topology().state(n(2)), Some(NodeState::Removed));
    assert_eq!(remove(&mut world, 1, 2), Err("n2 is removed already".to_owned()));
}

#[test]
fn all_snapshots_of_a_node_share_its_rate() {
    let times = [100 << 20, 200_000].map(|rate| {
        let mut world = start(1, |cluster| {
            cluster.config.tuning.snapshot_bytes_per_s = rate;
            (cluster.config.log_keep_entries, cluster.config.tuning.log_flush_entries) = (0, 0);
        });
        let rows = "SELECT id, repeat('x', 10000) FROM generate_series(1, 200) id";
        execute(&mut world, &[&format!("CREATE TABLE t AS {rows}")]);
        world.run_for(SECOND);
        let began = world.now();
        join(&mut world, &[2]);
        until(&mut world, "the rows do not arrive", |world| {
            world.topology().members().count() == 2 && converged::check(world).is_ok()
        });
        world.now().since(began).as_secs()
    });
    assert!(times[0] < 4 && (9..14).contains(&times[1]), "{times:?}");
}

/// One chunk takes five seconds at this rate.
#[test]
fn a_damaged_store_is_repaired_at_a_low_rate() {
    let mut world = start(3, |cluster| {
        cluster.config.initial_shard_count = 1;
        cluster.config.tuning.snapshot_bytes_per_s = 200_000;
    });
    let rows = "SELECT id, repeat('x', 10000) FROM generate_series(1, 200) id";
    execute(&mut world, &[&format!("CREATE TABLE t AS {rows}")]);
    let shard = ShardId(1);
    let follower = n(1 + u32::from(world.leader_of(ShardId(1)) == Some(n(1))));
    inject(&mut world, Fault::Degrade(follower, Degradation::Store(shard, Damage::Compaction)));
    execute(&mut world, &["DELETE FROM t WHERE id = 1"]);
    let is_damaged =
        |world: &World| world.hosts()[&follower].node.as_ref().unwrap().is_damaged(shard);
    until(&mut world, "the damage is not found", is_damaged);
    until(&mut world, "the store is not repaired", |world| !is_damaged(world));
}
