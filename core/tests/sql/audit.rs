//! The records that statements send to the audit log.

use std::time::Duration;

use shardforge_core::auth::audit::AuditRecord;
use shardforge_core::base::limit;
use shardforge_core::node::input::Input;
use shardforge_core::sql::protocol::ClientRequest;

use crate::harness::{Client, World, new_replies, send_waiting};

const PERIOD: Duration = Duration::from_secs(5);

/// Returns a node, a superuser's client and one of the role `m`.
fn start() -> (World, Client, Client) {
    let mut world = World::new();
    let su = world.client();
    let m = world.silent_client();
    let setup = "create role m login; create role x; create schema m authorization m;
        create table t (a int primary key, b text)";
    assert!(!world.query(&su, setup).contains("ERROR"));
    let user = "m".to_owned();
    let database = "postgres".to_owned();
    m.send(ClientRequest::Startup { user, database, parameters: Vec::new() });
    assert_eq!(new_replies(&mut world, &m), "");
    world.audit.clear();
    (world, su, m)
}

/// Returns the new records, one in each line.
fn records(world: &mut World) -> String {
    let line = |record: AuditRecord| {
        let count = if record.count == 1 { String::new() } else { format!(" x{}", record.count) };
        let AuditRecord { event, action, object, grantee, detail, .. } = record;
        format!("{event}|{action}|{object}|{grantee}|{detail}{count}")
    };
    world.audit.drain(..).map(line).collect::<Vec<_>>().join("\n")
}

/// Runs the statements of a script. Each is followed by its records, which are indented.
fn check(world: &mut World, client: &Client, script: &str) {
    let mut found = String::new();
    for sql in script.lines().filter(|line| !line.starts_with(' ')) {
        world.query(client, sql);
        found += &format!("{sql}\n");
        records(world).lines().for_each(|line| found += &format!("  {line}\n"));
    }
    assert!(found == script, "the records are:\n{found}");
}

#[test]
fn a_change_of_the_catalog_has_its_action_its_object_and_its_grantee() {
    let (mut world, su, _) = start();
    check(&mut world, &su, include_str!("../audit/changes.txt"));
}

#[test]
fn every_denial_has_a_record_also_if_a_handler_catches_it() {
    let (mut world, _, m) = start();
    check(&mut world, &m, include_str!("../audit/denials.txt"));
}

#[test]
fn a_long_list_of_names_hides_no_grantee() {
    let (mut world, su, _) = start();
    world.query(&su, &format!("grant select on {}t to x", "t, ".repeat(700)));
    assert_eq!(records(&mut world), "GRANT|grant|table public.t|x|SELECT granted by postgres");
    world.query(&su, &format!("grant {}postgres to x", "pg_monitor, ".repeat(300)));
    assert!(records(&mut world).contains("|grant|role postgres|x|"));
}

#[test]
fn a_record_names_the_role_that_has_logged_in_and_the_current_one() {
    let (mut world, su, _) = start();
    world.query(&su, "set role m; create table m.u ()");
    let [record] = world.audit.as_slice() else { panic!("{:?}", world.audit) };
    assert_eq!([&record.user, &record.role, &record.place], ["postgres", "m", "postgres"]);
}

#[test]
fn a_statement_that_has_waited_is_not_charged_with_the_changes_of_others() {
    let (mut world, su, _) = start();
    let other = world.client();
    world.query(&other, "begin; alter table t add c int; grant select on t to x");
    world.query(&su, "begin isolation level read committed");
    send_waiting(&mut world, &su, "alter table t add d int");
    world.audit.clear();
    world.query(&other, "commit");
    assert_eq!(records(&mut world), "ALTER TABLE|create|column d of table public.t||NULL");
}

#[test]
fn repeated_denials_of_a_session_become_one_record_with_a_count() {
    let (mut world, _, m) = start();
    let denial = "denied||||permission denied for table t";
    let repeat = "do $$ begin for i in 1..300 loop
        begin perform from t; exception when others then end; end loop; end $$";
    assert_eq!(world.query(&m, repeat), "DO\n");
    assert_eq!(records(&mut world), denial);
    world.advance(PERIOD);
    assert_eq!(records(&mut world), format!("{denial} x299"));
    world.query(&m, repeat);
    m.send(ClientRequest::Terminate);
    world.run();
    assert_eq!(records(&mut world), format!("{denial}\n{denial} x299"));
}

#[test]
fn a_session_with_many_different_denials_waits_and_each_has_its_record() {
    let (mut world, _, m) = start();
    let vary = "do $$ begin for i in 1..300 loop
        begin execute format('create table pg_catalog.t%s ()', i); exception when others then end;
        end loop; end $$";
    send_waiting(&mut world, &m, vary);
    assert_eq!(world.audit.len(), limit::AUDITED_DENIALS_MAX);
    world.advance(PERIOD);
    assert_eq!(new_replies(&mut world, &m), "DO\n");
    assert_eq!(world.audit.len(), 300);
}

#[test]
fn a_session_with_many_changes_waits_and_each_has_its_record() {
    let (mut world, _, m) = start();
    let list = |suffix| (0..1_100).map(|at| format!("c{at}{suffix}")).collect::<Vec<_>>().join(",");
    world.query(&m, &format!("create table m.wide ({})", list(" int")));
    let roles = "x, public, postgres, pg_monitor, pg_checkpoint, pg_read_all_data,
        pg_write_all_data, pg_read_all_stats, pg_read_all_settings, pg_signal_backend";
    send_waiting(&mut world, &m, &format!("grant select ({}) on m.wide to {roles}", list("")));
    assert_eq!(world.audit.len(), limit::AUDITED_CHANGES_MAX);
    world.advance(PERIOD);
    assert_eq!(new_replies(&mut world, &m), "GRANT\n");
    assert_eq!(world.audit.len(), 11_001);
}

#[test]
fn a_change_waits_for_the_audit_log_and_only_a_superuser_continues_without_it() {
    let (mut world, su, m) = start();
    world.input(Input::AuditBacklogChanged(true));
    send_waiting(&mut world, &m, "create table m.a ()");
    world.input(Input::AuditBacklogChanged(false));
    assert_eq!(new_replies(&mut world, &m), "CREATE TABLE\n");
    world.input(Input::AuditBacklogChanged(true));
    send_waiting(&mut world, &m, "create table m.b ()");
    send_waiting(&mut world, &su, "drop table t");
    world.advance(2 * PERIOD);
    assert_eq!(new_replies(&mut world, &m), "ERROR 53100: the audit log cannot be written\n");
    assert_eq!(new_replies(&mut world, &su), "DROP TABLE\n");
    assert_eq!(world.query(&m, "select to_regclass('m.b') is null"), "t\nSELECT 1\n");
    let expected = "CREATE TABLE|create|table m.a|m|\nDROP TABLE|drop|table public.t|postgres|";
    assert_eq!(records(&mut world), expected);
}
