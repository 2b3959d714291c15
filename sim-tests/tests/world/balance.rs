//! Tests of leaders that move by the load of the nodes.

use shardforge_core::base::id::{SYSTEM_SHARD, ShardId};
use shardforge_core::node::admin::LeadShard;
use shardforge_harness::workload::pollers;
use shardforge_io_sim::degradation::Degradation;
use shardforge_io_sim::{Fault, World};

use crate::elastic::{SECOND, call, close, count, n, start, until};
use crate::filler::{execute, inject};

const SHARDS: u32 = 12;

/// Returns the number of data shards that each node leads.
fn led(world: &World) -> [usize; 3] {
    let leads =
        |machine| (1..=SHARDS).filter(move |id| world.leader_of(ShardId(*id)) == Some(n(machine)));
    [1, 2, 3].map(|machine| leads(machine).count())
}

/// Runs for some seconds, in which each node has a load of 10 %, and of so much more for each shard that it leads.
fn run_loaded(world: &mut World, seconds: u32, shard_percent: usize) {
    for _ in 0..seconds {
        for (machine, count) in (1..).zip(led(world)) {
            let percent = (10 + count * shard_percent).min(100) as u8;
            inject(world, Fault::Degrade(n(machine), Degradation::Load(percent)));
        }
        world.run_for(SECOND);
    }
}

fn handovers(world: &World) -> Vec<String> {
    let lines = world.trace().lines().iter().filter(|line| line.contains("handing the leadership"));
    lines.cloned().collect()
}

#[test]
fn leaders_spread_under_load_stay_there_and_gather_afterwards() {
    let world = &mut start(3, |cluster| {
        cluster.config.initial_shard_count = SHARDS;
        cluster.config.tuning.placement.leaders_follow_clients = true;
    });
    until(world, "the leaders do not gather", |world| led(world).contains(&(SHARDS as usize)));
    execute(world, &["CREATE TABLE t (id int PRIMARY KEY)"]);
    let books = count(world, 1);
    let write =
        "INSERT INTO t SELECT random() * 1e9 FROM generate_series(1, 12) ON CONFLICT DO NOTHING";
    let writers = [1, 2, 3].map(|machine| pollers::start(world, n(machine), 1, write, SECOND / 4));

    // No node begins most transactions.
    let readers =
        [1, 2, 3].map(|machine| pollers::start(world, n(machine), 1, "SELECT 1", SECOND / 80));

    run_loaded(world, 35, 12);
    let spread = led(world);
    assert!(spread.iter().all(|count| (2..=5).contains(count)), "{spread:?}");
    let before = handovers(world);
    run_loaded(world, 25, 12);
    assert_eq!(handovers(world), before);

    // A split stops the load for a moment.
    run_loaded(world, 2, 1);
    run_loaded(world, 3, 12);
    assert_eq!(handovers(world), before);

    run_loaded(world, 10, 1);
    let centre = world.leader_of(SYSTEM_SHARD).unwrap().machine_number();
    assert_eq!(led(world)[centre as usize - 1], SHARDS as usize);
    assert!(
        writers.into_iter().chain(readers).all(|results| results.borrow().last_error.is_none())
    );
    close(world, &books);
    assert_eq!(books.borrow().errors, [""; 0]);
}

#[test]
fn a_load_that_slows_each_leader_moves_it_once() {
    let world = &mut start(3, |cluster| cluster.config.initial_shard_count = 1);
    execute(world, &["CREATE TABLE t (id serial PRIMARY KEY)"]);
    let insert = "INSERT INTO t DEFAULT VALUES";
    let _writers =
        [1, 2, 3].map(|machine| pollers::start(world, n(machine), 1, insert, SECOND / 4));
    let run_with_slow_leader = |world: &mut World, seconds, leader_percent| {
        for _ in 0..seconds {
            for node in [1, 2, 3].map(n) {
                let leads = world.leader_of(ShardId(1)) == Some(node);
                let (sync_ms, percent) = if leads { (120, leader_percent) } else { (1, 30) };
                inject(world, Fault::SlowDisk(node, SECOND / 1_000 * sync_ms));
                inject(world, Fault::Degrade(node, Degradation::Load(percent)));
            }
            world.run_for(SECOND);
        }
    };
    let moves = |world: &World| {
        let is_move = |line: &&String| line.contains("s1: handing") && line.contains("is slow");
        handovers(world).iter().filter(is_move).count()
    };
    run_with_slow_leader(world, 50, 100);
    assert_eq!(moves(world), 1, "{:#?}", handovers(world));

    // The same delay without the overload is a fault.
    run_with_slow_leader(world, 8, 30);
    assert!(1 < moves(world), "{:#?}", handovers(world));
}

#[test]
fn an_operator_chooses_the_leader_of_a_shard_at_any_node() {
    let world = &mut start(3, |cluster| cluster.config.initial_shard_count = 1);
    let books = count(world, 2);
    let shard = ShardId(1);
    for (called, machine) in [(1, 2), (1, 3), (3, 3), (3, 1), (2, 2)] {
        assert_eq!(call(world, called, LeadShard { shard, machine }), Ok(()));
        assert_eq!(world.leader_of(shard), Some(n(machine)));
    }
    close(world, &books);
    inject(world, Fault::Crash(n(3), 60 * SECOND));
    world.run_for(3 * SECOND);
    for (machine, reason) in [(3, "it is down"), (4, "no such node")] {
        assert!(call(world, 1, LeadShard { shard, machine }).unwrap_err().contains(reason));
    }
}
