//! Tests of nodes with several cells.

use std::time::Duration;

use shardforge_core::base::id::{CellId, SYSTEM_SHARD};
use shardforge_core::node::admin::Drain;
use shardforge_harness::optional_workloads::Extras;
use shardforge_harness::scenario::{Depth, Run};
use shardforge_io_sim::World;

use crate::elastic::{SECOND, n, start};
use crate::puppet::Puppet;

fn three_cells(nodes: u32) -> World {
    start(nodes, |cluster| {
        (cluster.config.cells, cluster.config.versions_ttl) = (3, Duration::ZERO);
        cluster.config.tuning.sql.sessions_max = 4;
    })
}

fn place_next(world: &mut World, machine: u32, cell: usize) {
    world.host_mut(n(machine)).unwrap().cells.next = Some(CellId(cell));
}

/// Opens a session in each cell of a machine, and creates a table.
fn sessions(world: &mut World, machine: u32) -> [Puppet; 3] {
    let all = [0, 1, 2].map(|cell| {
        place_next(world, machine, cell);
        Puppet::at(world, machine)
    });
    all[1].run(
        world,
        "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0), (2, 0)",
    );
    all
}

/// Revokes a privilege at the last of so many nodes, and reads in another cell of the first one.
fn read_after_revocation(nodes: u32) -> String {
    let world = &mut three_cells(nodes);
    let [_, _, two] = sessions(world, 1);
    place_next(world, nodes, 1);
    let one = Puppet::at(world, nodes);
    one.run(world, "CREATE ROLE ann; GRANT SELECT ON t TO ann");
    world.run_for(SECOND);
    one.run(world, "BEGIN; REVOKE SELECT ON t FROM ann");
    assert_eq!(two.ask(world, "SET ROLE ann; BEGIN; SELECT v FROM t WHERE id = 1"), "0");
    one.run(world, "COMMIT");
    two.ask(world, "SELECT v FROM t WHERE id = 1")
}

#[test]
fn a_revocation_applies_to_the_next_statement_of_each_cell() {
    assert_eq!([1, 3].map(read_after_revocation), ["42501"; 2]);
}

#[cfg(planted)]
#[test]
fn planted_b240_and_b350_keep_a_revoked_privilege() {
    use shardforge_core::probe::with_bug;
    assert_eq!(with_bug(240, || read_after_revocation(3)), "0");
    assert_eq!(with_bug(350, || read_after_revocation(1)), "0");
}

fn answer_after_cancel() -> String {
    let world = &mut three_cells(1);
    let [_, _, two] = sessions(world, 1);
    two.send(world, "SELECT 1 FROM pg_sleep(3)");
    place_next(world, 1, 1);
    two.cancel_at(world, 1, 1);
    assert!(two.waits(world), "the secret is wrong");
    place_next(world, 1, 1);
    two.cancel_at(world, 1, 0);
    two.answer(world)
}

#[test]
fn a_cancel_request_reaches_another_cell() {
    assert_eq!(answer_after_cancel(), "57014");
}

#[cfg(planted)]
#[test]
fn planted_b241_loses_a_cancel_request() {
    assert_eq!(shardforge_core::probe::with_bug(241, answer_after_cancel), "1");
}

fn read_after_vacuum() -> String {
    let world = &mut three_cells(1);
    let [_, one, two] = sessions(world, 1);
    assert_eq!(two.ask(world, "BEGIN READ ONLY; SELECT v FROM t WHERE id = 1"), "0");
    one.run(world, "UPDATE t SET v = 7");
    one.run(world, "VACUUM");
    two.ask(world, "SELECT v FROM t WHERE id = 2")
}

#[test]
fn old_versions_remain_for_a_reader_of_another_cell() {
    assert_eq!(read_after_vacuum(), "0");
}

#[cfg(planted)]
#[test]
fn planted_b242_removes_versions_that_a_reader_needs() {
    assert_eq!(shardforge_core::probe::with_bug(242, read_after_vacuum), "72000");
}

fn truncate_waits() -> bool {
    let world = &mut three_cells(1);
    let [_, one, two] = sessions(world, 1);
    assert_eq!(two.ask(world, "BEGIN; SELECT count(*) FROM t"), "2");
    one.send(world, "TRUNCATE t");
    let waits = one.waits(world);
    two.run(world, "ROLLBACK");
    assert_eq!(one.answer(world), "");
    waits
}

#[test]
fn a_schema_change_waits_for_a_reader_of_another_cell() {
    assert!(truncate_waits());
}

#[cfg(planted)]
#[test]
fn planted_b243_lets_a_schema_change_pass_a_reader() {
    assert!(!shardforge_core::probe::with_bug(243, truncate_waits));
}

fn second_lock_waits() -> bool {
    let world = &mut three_cells(1);
    let [zero, one, _] = sessions(world, 1);
    one.run(world, "SELECT pg_advisory_lock(1)");
    zero.send(world, "SELECT pg_advisory_lock(1)");
    world.run_for(13 * SECOND);
    zero.waits(world)
}

#[test]
fn an_advisory_lock_of_a_session_cell_does_not_expire() {
    assert!(second_lock_waits());
}

#[cfg(planted)]
#[test]
fn planted_b244_lets_an_advisory_lock_expire() {
    assert!(!shardforge_core::probe::with_bug(244, second_lock_waits));
}

#[test]
fn the_advisory_locks_of_all_cells_outlast_their_leader() {
    let world = &mut three_cells(3);
    let leader = world.leader_of(SYSTEM_SHARD).unwrap();
    let [zero, one, two] = sessions(world, leader.machine_number() % 3 + 1);
    one.run(world, "SELECT pg_advisory_lock(1)");
    two.run(world, "SELECT pg_advisory_lock(2)");
    world.crash(leader);
    world.run_for(4 * SECOND);
    assert_eq!(
        zero.ask(world, "SELECT pg_try_advisory_lock(g) FROM generate_series(1, 3) g"),
        "f,f,t"
    );
    assert_eq!(
        two.ask(world, "UPDATE t SET v = 1 WHERE id = 1 RETURNING pg_advisory_unlock(2)"),
        "t"
    );
}

#[test]
fn numbers_counters_settings_and_limits_are_those_of_the_node() {
    let world = &mut three_cells(1);
    let all = sessions(world, 1);
    all[0].run(world, "CREATE TABLE heap (id serial, cell int)");
    for cell in [2, 0, 1, 2, 1] {
        all[cell].run(world, &format!("INSERT INTO heap (cell) VALUES ({cell})"));
    }
    assert_eq!(all[1].ask(world, "SELECT * FROM heap ORDER BY id"), "1|2,2|0,3|1,4|2,5|1");
    assert_eq!(
        all[2].ask(world, "SELECT n_tup_ins FROM pg_stat_user_tables WHERE relname = 'heap'"),
        "5"
    );
    assert_eq!(all[2].ask(world, "SELECT count(DISTINCT pid) FROM pg_stat_activity"), "3");
    all[1].run(world, "ALTER SYSTEM SET sql.statement_cache_size = 77");
    assert_eq!(all[1].ask(world, "SELECT pg_reload_conf()"), "t");
    assert_eq!(
        all.each_ref().map(|session| session.ask(world, "SHOW sql.statement_cache_size")),
        ["77"; 3]
    );
    let logins = [1, 2].map(|cell| {
        place_next(world, 1, cell);
        Puppet::log_in(world, 1, &[]).1
    });
    assert_eq!(logins, ["connected", "53300"]);
}

#[test]
fn a_stalled_cell_delays_no_other_one_and_a_drain_ends_all() {
    let world = &mut three_cells(1);
    let [zero, one, two] = sessions(world, 1);
    world.pause_cell(n(1), CellId(2), world.now() + 14 * SECOND);
    one.run(world, "BEGIN; UPDATE t SET v = 1 WHERE id = 1");
    zero.send(world, "UPDATE t SET v = v + 1 WHERE id = 1 RETURNING v");
    two.send(world, "SELECT v FROM t WHERE id = 1");
    world.run_for(11 * SECOND);
    one.run(world, "COMMIT");
    assert_eq!(zero.answer(world), "2");
    assert_eq!(one.ask(world, "BEGIN; LOCK t NOWAIT"), "55P03");
    one.run(world, "ROLLBACK");
    assert!(two.waits(world));
    assert_eq!(two.answer(world), "2");
    world.operate(n(1), Drain);
    assert_eq!([zero, one, two].map(|session| session.answer(world)), ["57P01"; 3]);
}

#[test]
fn a_seed_with_cells_has_one_trace() {
    let extras = Extras::parse("cells,single,light,bursts,few,model").unwrap();
    let run = Run { extras, ..Run::of(1, Depth::Everything) };
    assert_eq!(crate::smoke::run(run.clone()).trace, crate::smoke::run(run).trace);
}
