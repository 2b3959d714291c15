//! How transactions meet. `keys.txt` has cases with unique keys and exclusion constraints, `rows.txt` cases with row locks,
//! and `definitions.txt` cases with schema changes.

use std::collections::BTreeMap;
use std::time::Duration;

use shardforge_core::node::CoreConfig;
use shardforge_core::sql::protocol::ClientRequest;

use crate::harness::{World, new_replies};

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
