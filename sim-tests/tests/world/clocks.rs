//! Wrong wall clocks: how far timestamps follow them, what expires, and which state belongs to a time.

use shardforge_core::base::id::SYSTEM_SHARD;
use shardforge_io_sim::{Fault, World};

use crate::elastic::{HOUR, SECOND, n, start, until};
use crate::filler::inject;
use crate::puppet::Puppet;

const MONTH_US: i64 = 30 * 86_400 * 1_000_000;
const LEAD_DAYS: &str = "SELECT round(((('x' || pg_export_snapshot())::bit(64)::bigint >> 18) / 1000 - extract(epoch FROM now())) / 86400)::int";
const VALID_SLOTS: &str = "SELECT count(*) FROM pg_replication_slots WHERE wal_status = 'reserved'";

fn ask(world: &mut World, sql: &str) -> String {
    Puppet::at(world, 1).ask(world, sql)
}

fn with_table(nodes: u32) -> World {
    let mut world = start(nodes, |cluster| {
        cluster.config.initial_shard_count = 1;
        cluster.config.versions_min = 1;
    });
    world.run_for(2 * SECOND);
    assert_eq!(
        ask(
            &mut world,
            "CREATE TABLE t (v int PRIMARY KEY); INSERT INTO t VALUES (0); CREATE PUBLICATION p FOR ALL TABLES"
        ),
        ""
    );
    assert_eq!(
        ask(
            &mut world,
            "SELECT slot_name FROM pg_create_logical_replication_slot('s', 'pgoutput')"
        ),
        "s"
    );
    world
}

/// Stores a value. Returns a time at which the table has it, by the clock of the first node minus `error`.
fn store(world: &mut World, value: u32, error: &str) -> String {
    assert_eq!(ask(world, &format!("UPDATE t SET v = {value}")), "");
    world.run_for(3 * SECOND);
    let time = ask(world, &format!("SELECT now() - interval '{error}'"));
    world.run_for(3 * SECOND);
    assert_eq!(ask(world, "UPDATE t SET v = 0"), "");
    time
}

fn value_at(world: &mut World, time: &str) -> String {
    ask(world, &format!("BEGIN AS OF SYSTEM TIME '{time}'; TABLE t"))
}

fn has_alarm(world: &World, machine: u32, text: &str) -> bool {
    let status = world.hosts()[&n(machine)].node.as_ref().unwrap().status();
    status.alarms.iter().any(|(_, alarm)| alarm.contains(text))
}

fn step(world: &mut World, machine: u32, step_us: i64) {
    inject(world, Fault::StepWall(n(machine), step_us));
    world.run_for(3 * SECOND);
}

fn restart(world: &mut World) {
    inject(world, Fault::CrashAll(SECOND));
    world.run_for(5 * SECOND);
}

#[test]
fn a_leader_with_a_wrong_clock_does_not_move_the_time() {
    let world = &mut with_table(3);
    let before = store(world, 1, "0");
    step(world, 2, MONTH_US);
    assert!(has_alarm(world, 2, "from the majority") && !has_alarm(world, 1, "clock"));
    let has_led = (0..20).any(|_| {
        inject(world, Fault::CrashLeader(SYSTEM_SHARD, 2 * SECOND));
        world.run_for(3 * SECOND / 2);
        let leads = world.leader_of(SYSTEM_SHARD) == Some(n(2));
        world.run_for(4 * SECOND);
        leads
    });
    assert!(has_led);
    let during = store(world, 2, "0");
    assert_eq!([LEAD_DAYS, VALID_SLOTS].map(|sql| ask(world, sql)), ["0", "1"]);
    assert_eq!([before, during].map(|time| value_at(world, &time)), ["1", "2"]);
    step(world, 2, -MONTH_US);
    assert!(has_alarm(world, 2, "has jumped") && !has_alarm(world, 2, "from the majority"));
}

#[test]
fn commits_continue_while_no_clocks_agree() {
    let world = &mut with_table(3);
    step(world, 2, MONTH_US);
    step(world, 3, 2 * MONTH_US);
    restart(world);
    inject(world, Fault::Crash(n(3), HOUR));
    world.run_for(2 * SECOND);
    until(world, "no alarm", |world| has_alarm(world, 1, "no majority of the clocks"));
    let during = store(world, 1, "0");
    assert_eq!([ask(world, LEAD_DAYS), value_at(world, "-2 s")], ["0", "1"]);
    step(world, 2, -MONTH_US);
    let after = store(world, 2, "0");
    assert_eq!([during, after].map(|time| value_at(world, &time)), ["72000", "2"]);
}

#[test]
fn a_jump_of_a_single_node_costs_no_slot_and_no_old_version() {
    for (step_us, error, restarts, lead) in [
        (MONTH_US, "720 h", true, "30"),
        (MONTH_US, "720 h", false, "0"),
        (-MONTH_US, "-720 h", true, "0"),
    ] {
        let world = &mut with_table(1);
        let before = store(world, 1, "0");
        if restarts {
            inject(world, Fault::CrashAll(SECOND));
        }
        step(world, 1, step_us);
        let during = store(world, 2, error);
        step(world, 1, -step_us);
        assert!(has_alarm(world, 1, "has jumped"));
        restart(world);
        let after = store(world, 3, "0");
        assert_eq!([LEAD_DAYS, VALID_SLOTS].map(|sql| ask(world, sql)), [lead, "1"]);
        assert_eq!([before, during, after].map(|time| value_at(world, &time)), ["1", "72000", "3"]);
        assert_eq!(has_alarm(world, 1, "timestamps deviate"), lead != "0");
    }
}
