//! Tests of nodes that get more work than they can do.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_core::base::time::Mono;
use shardforge_core::knob::Knobs;
use shardforge_core::sql::protocol::{ClientReply, ClientRequest};
use shardforge_io_sim::degradation::Degradation;
use shardforge_io_sim::limits::MachineLimits;
use shardforge_io_sim::{ClientScript, Fault, Next, Outcome, World};

use crate::elastic::{SECOND, start, until};
use crate::filler::inject;
use crate::puppet::Puppet;

/// It computes for a little less than a slice, so it never becomes a background task.
const SHORT: &str = "INSERT INTO t SELECT gen_random_uuid(), count(*) FROM generate_series(1, 900)";

/// The times of the answers, by SQLSTATE. That of a success is empty.
type Answers = Rc<RefCell<BTreeMap<String, Vec<Duration>>>>;

/// Sends one statement again and again, until a time.
struct Repeater {
    sql: &'static str,
    end: Mono,
    sent: Mono,
    /// `None` after the end.
    answers: Option<Answers>,
}

impl ClientScript for Repeater {
    fn next(&mut self, now: Mono, outcome: Outcome) -> Next {
        let Some(answers) = &self.answers else { return Next::Done };
        let state = match outcome {
            Outcome::Done { .. } => Some(String::new()),
            Outcome::Failed { error, .. } => Some(error.state.to_string()),
            Outcome::Lost => Some("lost".to_owned()),
            Outcome::Connected | Outcome::Awake => None,
        };
        if let Some(state) = state {
            let has_failed = !state.is_empty();
            answers.borrow_mut().entry(state).or_default().push(now.since(self.sent));
            if has_failed {
                return Next::Sleep(SECOND);
            }
        }
        self.sent = now;
        if now < self.end {
            return Next::Query(self.sql.to_owned());
        }
        self.answers = None;
        Next::Done
    }
}

/// Sends this many statements at once after its login.
struct Pipeline(usize);

impl ClientScript for Pipeline {
    fn next(&mut self, _now: Mono, _outcome: Outcome) -> Next {
        Next::Sleep(60 * SECOND)
    }

    fn received(&mut self, reply: &ClientReply) -> Vec<ClientRequest> {
        let is_ready = matches!(reply, ClientReply::ReadyForQuery(_));
        let count = if is_ready { std::mem::take(&mut self.0) } else { 0 };
        (0..count).map(|_| ClientRequest::Query(SHORT.into())).collect()
    }
}

fn repeat(
    world: &mut World,
    node: NodeId,
    clients: u32,
    sql: &'static str,
    time: Duration,
) -> Answers {
    let answers = Answers::default();
    let sent = world.now();
    for _ in 0..clients {
        let client = Repeater { sql, end: sent + time, sent, answers: Some(Rc::clone(&answers)) };
        world.add_client_at(node, &[], Box::new(client));
    }
    answers
}

/// Runs the world until the clients have ended, and returns their answers.
fn finish(world: &mut World, answers: &Answers) -> BTreeMap<String, Vec<Duration>> {
    until(world, "the clients do not end", |_| Rc::strong_count(answers) == 1);
    answers.take()
}

/// Returns three nodes with one data shard and other values of some knobs, and the leader of that shard.
fn three_nodes(changed: &[(&str, u32)]) -> (World, NodeId) {
    let knobs = Knobs::from_fn(|knob| {
        changed
            .iter()
            .find(|change| change.0 == knob.name)
            .map_or(knob.production, |change| change.1)
    });
    let mut world = start(3, |cluster| {
        cluster.config.initial_shard_count = 1;
        // No checkpoint adds entries or snapshots.
        cluster.config.tuning.log_flush_entries = 10_000;
        cluster.limits = vec![MachineLimits { knobs, settings: Vec::new() }];
    });
    Puppet::at(&mut world, 1).run(&mut world, "CREATE TABLE t (id uuid PRIMARY KEY, n text)");
    world.run_for(3 * SECOND);
    let leader = world.leader_of(ShardId(1)).unwrap();
    (world, leader)
}

fn terms(world: &World) -> Vec<u64> {
    let nodes = world.hosts().values().flat_map(|host| &host.node);
    nodes.flat_map(|node| node.raft_status()).map(|(_, status)| status.term).collect()
}

/// Returns the commits per second of clients at a slow leader, the median time of a point read beside them, and whether
/// all terms have stayed.
fn load(clients: u32, changed: &[(&str, u32)]) -> (f64, Duration, bool) {
    let (mut world, leader) = three_nodes(changed);
    world.host_mut(leader).unwrap().slowness = 10;
    let before = terms(&world);
    let began = world.now();
    let writes = repeat(&mut world, leader, clients, SHORT, 6 * SECOND);
    let point = "SELECT n FROM t WHERE id = '00000000-0000-0000-0000-000000000000'";
    let reads = repeat(&mut world, leader, 1, point, 6 * SECOND);
    let mut writes = finish(&mut world, &writes);
    let mut reads = finish(&mut world, &reads);
    let commits = writes.remove("");
    let mut times = reads.remove("").unwrap();
    times.sort();
    let rate = commits.map_or(0, |all| all.len()) as f64 / world.now().since(began).as_secs_f64();
    (rate, times[times.len() / 2], terms(&world) == before)
}

#[test]
fn hundreds_of_clients_cause_no_election_and_do_not_delay_a_cheap_one() {
    let (peak, ..) = load(16, &[]);
    let (rate, read, is_calm) = load(600, &[]);
    assert!(is_calm && 0.8 * peak <= rate, "{rate:.0} of {peak:.0} commits a second");
    assert!(read < SECOND / 10, "{read:?}");
    let (_, read, is_calm) = load(600, &[("round_units", u32::MAX)]);
    assert!(!is_calm && SECOND / 2 < read, "the load is too low to need admission: {read:?}");
}

#[test]
fn pipelines_do_not_delay_a_cheap_client() {
    let (mut world, leader) = three_nodes(&[]);
    world.host_mut(leader).unwrap().slowness = 10;
    for _ in 0..200 {
        world.add_client_at(leader, &[], Box::new(Pipeline(30)));
    }
    world.run_for(SECOND);
    let point = "SELECT n FROM t WHERE id = '00000000-0000-0000-0000-000000000000'";
    let reads = repeat(&mut world, leader, 1, point, 4 * SECOND);
    let mut times = finish(&mut world, &reads).remove("").unwrap();
    times.sort();
    let median = times[times.len() / 2];
    assert!(median < SECOND / 10, "{median:?}");
}

#[test]
fn hundreds_of_waiters_send_few_more_messages_than_thirty() {
    let messages = |clients, changed: &[(&str, u32)]| {
        let (mut world, leader) = three_nodes(changed);
        let holder = Puppet::at(&mut world, 1);
        holder.run(&mut world, "CREATE TABLE hot (id int PRIMARY KEY); INSERT INTO hot VALUES (1)");
        let sql = "SELECT FROM hot WHERE id = 1 FOR UPDATE";
        holder.run(&mut world, &format!("BEGIN; {sql}"));
        let gateway = world.ids().into_iter().find(|id| *id != leader).unwrap();
        let answers = repeat(&mut world, gateway, clients, sql, SECOND);
        world.run_for(SECOND);
        let before = world.hosts()[&gateway].messages_sent.0;
        world.run_for(2 * SECOND);
        let sent = world.hosts()[&gateway].messages_sent.0 - before;
        holder.run(&mut world, "COMMIT");
        assert_eq!(finish(&mut world, &answers)[""].len(), clients as usize);
        sent
    };
    let few = messages(30, &[]);
    let many = messages(300, &[]);
    let unpaced = messages(300, &[("deadlock_reports_max", u32::MAX)]);
    assert!(many < 2 * few && 5 * few < unpaced, "{few}, {many}, {unpaced}");
}

#[test]
fn congested_stores_stop_timestamps_only_after_the_reserve_of_the_system_shard() {
    for changed in [&[][..], &[("congested_system_bytes", 1)]] {
        let (mut world, leader) = three_nodes(changed);
        for id in world.ids() {
            inject(&mut world, Fault::Degrade(id, Degradation::Congested(true)));
        }
        let reads =
            repeat(&mut world, leader, 1, "SELECT count(*), pg_sleep(0.1) FROM t", 30 * SECOND);
        world.run_for(25 * SECOND);
        reads.take();
        world.run_for(2 * SECOND);
        assert_eq!(reads.borrow().contains_key(""), changed.is_empty(), "{reads:?}");
    }
}

#[test]
fn large_commits_wait_for_congested_stores_and_are_refused_without_doubt() {
    let large =
        "INSERT INTO t SELECT gen_random_uuid(), md5(g::text) FROM generate_series(1, 200) g";
    let (mut world, leader) = three_nodes(&[("write_window_bytes", 60_000)]);
    let congest = |world: &mut World, is_congested| {
        inject(world, Fault::Degrade(leader, Degradation::Congested(is_congested)));
    };
    congest(&mut world, true);
    let early = repeat(&mut world, leader, 40, large, 2 * SECOND);
    world.run_for(7 * SECOND);
    let late = repeat(&mut world, leader, 5, large, SECOND / 2);
    world.run_for(SECOND);
    congest(&mut world, false);
    let early = finish(&mut world, &early);
    let late = finish(&mut world, &late);
    assert!(early.keys().eq([""]) && late.keys().eq(["53000"]), "{early:?} {late:?}");
    assert!(late["53000"].iter().all(|time| *time < SECOND / 10), "{late:?}");
    let rows = Puppet::at(&mut world, 2).ask(&mut world, "SELECT count(*) FROM t");
    assert_eq!(rows, (200 * early[""].len()).to_string());
}

#[test]
fn many_commits_share_several_entries() {
    let sql = "INSERT INTO t SELECT gen_random_uuid(), repeat(md5(g::text), 45) FROM generate_series(1, 100) g";
    let (mut world, leader) = three_nodes(&[]);
    let last_index = |world: &World| {
        let replicas = world.hosts()[&leader].node.as_ref().unwrap().raft_status();
        replicas[1].1.last_log.unwrap().index
    };
    let before = last_index(&world);
    inject(&mut world, Fault::Degrade(leader, Degradation::Congested(true)));
    let answers = repeat(&mut world, leader, 40, sql, SECOND / 2);
    world.run_for(SECOND);
    inject(&mut world, Fault::Degrade(leader, Degradation::Congested(false)));
    assert_eq!(finish(&mut world, &answers)[""].len(), 40);
    // A commit has about 150 kB. Without a limit all would share three entries.
    let entries = last_index(&world) - before;
    assert!((10..30).contains(&entries), "{entries} entries");
}

/// In seed 12003026 waiting requests filled the leader of the system shard. It refused the timestamp that they waited for.
#[test]
fn requests_that_wait_for_a_transaction_do_not_keep_out_its_commit() {
    let (mut world, leader) = three_nodes(&[("served_max", 4)]);
    let gateway = leader.machine_number() % 3 + 1;
    let holder = Puppet::at(&mut world, gateway);
    let other = Puppet::at(&mut world, gateway);
    holder.run(&mut world, "INSERT INTO t VALUES (gen_random_uuid())");
    holder.run(&mut world, "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE t SET n = 'held'");
    let sql = "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT FROM t FOR UPDATE; COMMIT";
    repeat(&mut world, NodeId::machine(gateway), 30, sql, SECOND / 2);
    world.run_for(SECOND / 4);
    let began = world.now();
    assert_eq!(other.ask(&mut world, "SELECT now() IS NULL"), "f");
    holder.run(&mut world, "COMMIT");
    assert!(world.now().since(began) < SECOND / 20, "{:?}", world.now().since(began));
}

#[test]
fn requests_that_wait_for_an_advisory_lock_do_not_keep_out_its_release() {
    let (mut world, leader) = three_nodes(&[("served_max", 4)]);
    let gateway = leader.machine_number() % 3 + 1;
    let holder = Puppet::at(&mut world, gateway);
    holder.run(&mut world, "SELECT pg_advisory_lock(1)");
    repeat(&mut world, NodeId::machine(gateway), 30, "SELECT pg_advisory_xact_lock(1)", SECOND / 2);
    world.run_for(SECOND / 4);
    let began = world.now();
    assert_eq!(holder.ask(&mut world, "SELECT pg_advisory_unlock(1)"), "t");
    assert!(world.now().since(began) < SECOND / 20, "{:?}", world.now().since(began));
}
