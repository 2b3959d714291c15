//! Tests of a cluster in three regions, with 60 ms between them.

use std::collections::BTreeSet;
use std::time::Duration;

use shardforge_core::node::admin::{RemoveNode, SetFactor, SetHome};
use shardforge_core::shard::topology::{Home, Survival};
use shardforge_io_sim::conditions::{Conditions, LinkCondition};
use shardforge_io_sim::topology::Change;
use shardforge_io_sim::{Fault, World};

use crate::elastic::{HOUR, SECOND, call, close, count, n, settle, start, until};
use crate::filler::inject;
use crate::puppet::Puppet;

const DISTANCE: Duration = Duration::from_millis(60);

/// Starts a node in each place. The first one is in the region `west`.
fn spread(places: &[&str]) -> World {
    let mut world = start(1, |cluster| cluster.config.region = "west".to_owned());
    for (machine, place) in (2..).zip(places) {
        world.change(Change::Join(n(machine), (*place).to_owned()));
    }
    settle(&mut world, 1 + places.len());
    let topology = world.topology();
    let mut conditions =
        Conditions::uniform(&world.ids(), LinkCondition::default(), Default::default());
    for ((from, to), link) in &mut conditions.links {
        link.one_way = DISTANCE / 2 * u32::from(topology.region(*from) != topology.region(*to));
    }
    world.set_conditions(conditions);
    world
}

fn set_home(world: &mut World, region: &str, survival: Survival) -> Result<(), String> {
    call(world, 1, SetHome(Some(Home { region: region.to_owned(), survival })))
}

fn await_leaders_at_home(world: &mut World) {
    until(world, "a leader stays away", |world| {
        let topology = world.topology();
        topology
            .shards
            .keys()
            .all(|shard| world.leader_of(*shard).is_some_and(|node| !topology.is_away(node)))
    });
}

/// Returns the answer to a statement, and how many round trips between regions it has taken.
fn timed(world: &mut World, session: &Puppet, sql: &str) -> (String, u32) {
    let began = world.now();
    let answer = session.ask(world, sql);
    (answer, world.now().since(began).div_duration_f64(DISTANCE) as u32)
}

#[test]
fn a_home_is_accepted_just_after_init() {
    let world = &mut start(3, |cluster| cluster.config.region = "west".to_owned());
    assert_eq!(set_home(world, "west", Survival::Zone), Ok(()));
}

#[test]
fn writes_resume_within_ten_seconds_after_the_loss_of_the_home_region() {
    let world = &mut spread(&["west/b", "east/a", "east/b", "north/a"]);
    assert!(set_home(world, "south", Survival::Region).unwrap_err().contains("--region south"));
    assert!(set_home(world, "east", Survival::Zone).unwrap_err().contains("it has 2"));
    assert_eq!(set_home(world, "east", Survival::Region), Ok(()));
    settle(world, 5);
    await_leaders_at_home(world);
    assert!(world.topology().shards.values().all(|shard| shard.settled.voters.len() == 5));

    let books = count(world, 3);
    world.run_for(5 * SECOND);
    let lost_at = world.now();
    [3, 4].into_iter().for_each(|machine| inject(world, Fault::Crash(n(machine), HOUR)));
    world.run_for(SECOND);
    let before = books.borrow().commits.len();
    until(world, "nothing commits", |_| before < books.borrow().commits.len());
    let pause = books.borrow().commits[before].since(lost_at);
    assert!(0 < before && pause < 10 * SECOND, "{before} commits, and then none for {pause:?}");

    world.heal();
    await_leaders_at_home(world);
    close(world, &books);
}

#[test]
fn a_home_that_survives_a_zone_has_all_voters_and_each_other_region_a_learner() {
    let world = &mut spread(&["west/b", "east/a", "east/b", "east/c", "north/a"]);
    assert_eq!(set_home(world, "east", Survival::Zone), Ok(()));
    settle(world, 6);
    await_leaders_at_home(world);
    let topology = world.topology();
    assert!(topology.shards.values().all(|shard| shard.settled.voters == [3, 4, 5].map(n).into()));
    for (_, shard) in topology.data_shards() {
        let regions =
            BTreeSet::from_iter(shard.settled.learners.iter().map(|node| topology.region(*node)));
        assert_eq!((shard.settled.learners.len(), regions), (2, ["north", "west"].into()));
    }

    // A statement at home stays there. A stale read elsewhere asks it only whether the privileges have changed.
    let [home, west] = [4, 1].map(|machine| Puppet::at(world, machine));
    home.run(world, "CREATE TABLE t (id int PRIMARY KEY)");
    assert_eq!(
        timed(world, &home, "INSERT INTO t SELECT generate_series(1, 20)"),
        (String::new(), 0)
    );
    assert_eq!(timed(world, &home, "SELECT sum(id) FROM t"), ("210".to_owned(), 0));
    west.run(
        world,
        "SET consistency_level = bounded_staleness; SET default_transaction_read_only = on",
    );
    for _ in 0..10 {
        west.ask(world, "SELECT sum(id) FROM t");
        world.run_for(SECOND);
    }
    let chain = "SELECT id FROM t WHERE id = (SELECT id + 1 FROM t WHERE id = (SELECT id + 1 FROM t WHERE id = 1))";
    assert_eq!(timed(world, &west, chain), ("3".to_owned(), 0));
    let plan = west.ask(world, "EXPLAIN ANALYZE SELECT id FROM t WHERE id = 3");
    let nodes = Vec::from_iter(plan.split("Nodes: ").skip(1).map(|rest| &rest[..2]));
    assert!(matches!(nodes[..], ["n1" | "n2"]), "a node in the west serves it: {plan}");
}

#[test]
fn no_command_and_no_dead_node_voids_a_home_unnoticed() {
    let world = &mut spread(&["west/b", "east/a", "east/b", "north/a", "east/c"]);
    assert_eq!(set_home(world, "east", Survival::Zone), Ok(()));
    assert!(call(world, 1, SetFactor(5)).unwrap_err().contains("it has 3"));
    assert_eq!(set_home(world, "east", Survival::Region), Ok(()));
    settle(world, 6);
    let removal = call(world, 1, RemoveNode { machine: 5, timeout: HOUR });
    assert!(removal.unwrap_err().contains("three or more regions"));

    let session = Puppet::at(world, 1);
    let alarms = "SELECT count(*) FROM shardforge_alarms WHERE message LIKE '%would not survive%'";
    assert_eq!(session.ask(world, alarms), "0");
    session.run(world, "ALTER SYSTEM SET cluster.dead_after_sec = 2");
    inject(world, Fault::Crash(n(5), HOUR));
    world.run_for(20 * SECOND);
    assert_eq!(session.ask(world, alarms), "1");
}

#[test]
fn each_role_finds_the_nodes_that_are_ready() {
    let world = &mut spread(&["west/b", "east/"]);
    let session = Puppet::at(world, 1);
    session.run(world, "CREATE ROLE app; SET ROLE app");
    let servers = "SELECT string_agg(concat_ws(' ', host, port, num_connections, region, zone), ', ') FROM yb_servers()";
    world.run_for(SECOND);
    assert_eq!(
        session.ask(world, servers),
        "n1 5432 1 west default, n2 5432 0 west b, n3 5432 0 east default"
    );
    inject(world, Fault::Crash(n(3), HOUR));
    world.run_for(10 * SECOND);
    assert_eq!(
        session.ask(world, "SELECT string_agg(node, ' ') FROM shardforge_ready_nodes"),
        "n1 n2"
    );
}
