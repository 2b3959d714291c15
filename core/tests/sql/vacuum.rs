//! Tests of the removal of old row versions: by VACUUM, after their time, and of dropped tables.

use std::time::Duration;

use shardforge_core::node::CoreConfig;
use shardforge_core::sql::protocol::ClientRequest;

use crate::harness::{Client, World, render};

const SECOND: Duration = Duration::from_secs(1);

fn update_often(world: &mut World, client: &Client) {
    for value in 0..50 {
        let sql = format!("update t set v = {value}");
        assert_eq!(world.query(client, &sql), "UPDATE 3\n");
    }
}

fn filled(world: &mut World) -> Client {
    let client = world.client();
    let sql =
        "create table t (k int primary key, v int); insert into t values (1, 0), (2, 0), (3, 0)";
    assert!(world.query(&client, sql).ends_with("INSERT 0 3\n"));
    client
}

#[test]
fn vacuum_removes_old_versions_and_deleted_rows() {
    let mut world = World::without_row_cache();
    let client = filled(&mut world);
    update_often(&mut world, &client);
    assert_eq!(world.row_versions(), 3 * 51);
    assert_eq!(world.query(&client, "delete from t where k = 2"), "DELETE 1\n");
    assert_eq!(world.query(&client, "vacuum t"), "VACUUM\n");
    world.advance(SECOND);
    assert_eq!(world.row_versions(), 2);
    assert_eq!(world.query(&client, "insert into t values (2, 7)"), "INSERT 0 1\n");
    assert_eq!(world.query(&client, "select * from t"), "1|49\n2|7\n3|49\nSELECT 3\n");
}

#[test]
fn vacuum_keeps_what_a_running_transaction_reads() {
    let mut world = World::without_row_cache();
    let client = filled(&mut world);
    let reader = world.client();
    let begin = "begin isolation level serializable; select sum(v) from t";
    assert!(world.query(&reader, begin).contains("0\n"));
    update_often(&mut world, &client);
    client.send(ClientRequest::Query("vacuum".to_owned()));
    world.advance(3 * SECOND);
    assert_eq!(render(&client.take()), "VACUUM\n");
    let read = world.query(&reader, "select * from t; commit");
    assert_eq!(read, "1|0\n2|0\n3|0\nSELECT 3\nCOMMIT\n");
    assert!(100 < world.row_versions());
    assert_eq!(world.query(&client, "vacuum"), "VACUUM\n");
    world.advance(SECOND);
    assert_eq!(world.row_versions(), 3);
}

#[test]
fn old_versions_are_removed_after_their_time() {
    // Each statement takes up to 0.2 s of simulated time.
    let versions_ttl = 60 * SECOND;
    let mut world =
        World::with(CoreConfig { versions_ttl, versions_min: 100, ..CoreConfig::default() });
    let client = filled(&mut world);
    update_often(&mut world, &client);
    world.advance(40 * SECOND);
    assert_eq!(world.row_versions(), 3 * 51);
    world.advance(40 * SECOND);
    assert!(world.row_versions() < 3 * 51 - 90);
}

#[test]
fn rows_of_dropped_tables_and_indexes_are_removed() {
    let mut world = World::with(CoreConfig { versions_ttl: SECOND, ..CoreConfig::default() });
    let client = filled(&mut world);
    assert_eq!(world.query(&client, "create index i on t (v)"), "CREATE INDEX\n");
    world.query(&client, "create table other (k int primary key); insert into other values (5)");
    world.advance(5 * SECOND);
    assert_eq!((world.row_versions(), world.index_versions()), (4, 3));
    assert_eq!(world.query(&client, "drop index i"), "DROP INDEX\n");
    world.advance(5 * SECOND);
    assert_eq!((world.row_versions(), world.index_versions()), (4, 0));
    // The rows of an unfinished transaction remain, although no other one can find their table.
    let load = "begin; create table fresh (k int); copy fresh from stdin";
    client.send(ClientRequest::Query(load.to_owned()));
    client.send(ClientRequest::CopyData("1\n2\n".into()));
    client.send(ClientRequest::CopyDone);
    world.advance(5 * SECOND);
    assert!(render(&client.take()).contains("COPY 2\n"));
    assert_eq!(world.query(&client, "truncate t; commit"), "TRUNCATE TABLE\nCOMMIT\n");
    world.advance(5 * SECOND);
    assert_eq!(world.query(&client, "select count(*) from fresh"), "2\nSELECT 1\n");
    assert_eq!(world.row_versions(), 3);
}

#[test]
fn skip_locked_warns_only_of_named_tables() {
    let mut world = World::new();
    let holder = filled(&mut world);
    let other = world.client();
    world.query(&holder, "begin; lock t in share mode");
    let mut answer = world.query(&other, "vacuum (skip_locked) t");
    world.advance(SECOND);
    answer += &render(&other.take());
    assert!(answer.contains("lock not available"), "{answer}");
    assert_eq!(world.query(&other, "analyze (skip_locked)"), "ANALYZE\n");
}

#[test]
fn stored_statistics_do_not_replace_those_of_an_open_transaction() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create table t (id int); insert into t values (1); analyze t");
    world.query(&client, "begin; insert into t values (2); analyze t");
    (0..10).for_each(|_| world.advance(Duration::from_secs(1)));
    let rows = world.query(&client, "select reltuples from pg_class where relname = 't'");
    assert!(rows.starts_with("2\n"), "{rows}");
}
