//! How transactions meet. `keys.txt` has cases with unique keys and exclusion constraints, `rows.txt` cases with row locks,
//! `definitions.txt` cases with schema changes, and `partitions.txt` cases with ATTACH PARTITION.

use std::collections::BTreeMap;
use std::time::Duration;

use shardforge_core::node::CoreConfig;
use shardforge_core::sql::protocol::ClientRequest;

use crate::harness::{Client, World, new_replies};

#[test]
fn inserts_wait_as_in_postgresql() {
    run_all(include_str!("keys.txt"));
}

#[test]
fn rows_are_locked_as_in_postgresql() {
    run_all(include_str!("rows.txt"));
}

#[test]
fn schema_changes_meet_statements_as_in_postgresql() {
    run_all(include_str!("definitions.txt"));
}

#[test]
fn attached_partitions_meet_statements_as_in_postgresql() {
    run_all(include_str!("partitions.txt"));
}

#[test]
fn copy_locks_only_the_partitions_that_its_rows_reach() {
    let mut world = World::with(CoreConfig::default());
    let loader = world.client_with(&[]);
    let changer = world.client_with(&[]);
    let setup = "create table t (id int primary key) partition by list (id);
        create table one partition of t for values in (1); create table two partition of t for values in (2)";
    world.query(&changer, setup);
    let mut answer = |client: &Client, requests: Vec<ClientRequest>| {
        requests.into_iter().for_each(|request| client.send(request));
        world.advance(Duration::from_millis(200));
        new_replies(&mut world, client)
    };
    let query = |sql: &str| vec![ClientRequest::Query(sql.into())];
    let rows =
        |text: &'static str| vec![ClientRequest::CopyData(text.into()), ClientRequest::CopyDone];

    answer(&loader, query("begin isolation level read committed; copy t from stdin"));
    assert!(answer(&loader, rows("1\n")).contains("COPY 1"));
    assert!(answer(&changer, query("begin; truncate two")).contains("TRUNCATE TABLE"));
    answer(&loader, query("copy t from stdin"));
    assert_eq!(answer(&loader, rows("2\n")), "");
    assert!(answer(&changer, query("commit")).contains("COMMIT"));
    assert!(answer(&loader, Vec::new()).contains("COPY 1"));
    assert_eq!(answer(&changer, query("truncate one")), "");
    assert!(answer(&loader, query("commit")).contains("COMMIT"));
    assert!(answer(&changer, Vec::new()).contains("TRUNCATE TABLE"));
    assert_eq!(answer(&loader, query("table t")), "2\nSELECT 1\n");
}

fn run_all(cases: &str) {
    for case in cases.split("\n\n").skip(1) {
        run(case, CoreConfig::default());
        run(case, CoreConfig { initial_shard_count: 16, ..CoreConfig::default() });
        run(case, CoreConfig { spill_bytes: 10_000, ..CoreConfig::default() });
    }
}

/// Runs the steps of a case. A step without an expected answer must succeed at once.
fn run(case: &str, config: CoreConfig) {
    let mut world = World::with(config);
    let options =
        [("options", "-c default_transaction_isolation=read\\ committed -c transaction_retry=off")];
    let clients =
        BTreeMap::from(["setup", "A", "B", "C"].map(|name| (name, world.client_with(&options))));
    let mut lines = case.lines().peekable();
    let title = lines.next().unwrap();
    while let Some(step) = lines.next() {
        let (sender, sql) = step.split_once(": ").unwrap();
        let mut expected = BTreeMap::new();
        while let Some(line) = lines.next_if(|line| line.starts_with("    # ")) {
            let (name, answer) = line["    # ".len()..].split_at(1);
            expected.insert(name, answer.strip_prefix(": "));
        }
        clients[sender].send(ClientRequest::Query(sql.into()));
        world.advance(Duration::from_millis(50));
        for (name, client) in &clients {
            let answer = new_replies(&mut world, client);
            let is_right = match expected.get(name) {
                Some(Some(part)) => answer.contains(part),
                None if *name == sender => !answer.is_empty() && !answer.contains("ERROR"),
                Some(None) | None => answer.is_empty(),
            };
            assert!(is_right, "{title}\n{step}\n{name} got {answer:?}");
        }
    }
}
