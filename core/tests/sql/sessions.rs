//! Runs the scripts under `sessions/`, in which several clients alternate.
//!
//! A line is `client: statement => answer`. The lines of the answer are joined with `, `, and an error is only its
//! SQLSTATE. `waits` means no answer yet, and the statement `...` collects it. Without `=>` the statement must succeed. `@`
//! is the first line of the last answer. `sleep N` advances the time by at least N ms. An empty line begins a new database.

use std::collections::BTreeMap;
use std::time::Duration;

use shardforge_core::node::CoreConfig;
use shardforge_core::sql::protocol::ClientRequest;

use crate::harness::{Client, World, new_replies};

fn answer(world: &mut World, client: &Client) -> String {
    world.run();
    // Waits for spilled transactions end with a timer.
    (0..12).for_each(|_| world.advance(Duration::from_millis(10)));
    let replies = new_replies(world, client);
    let mut lines = Vec::new();
    for line in
        replies.lines().filter(|line| !line.starts_with("-- ") && !line.starts_with("SELECT "))
    {
        if let Some(error) = line.strip_prefix("ERROR ") {
            lines.push(&error[..5]);
            break;
        }
        lines.push(line);
    }
    if replies.is_empty() { "waits".to_owned() } else { lines.join(", ") }
}

fn run_case(case: &str, mut config: CoreConfig) -> Result<(), String> {
    config.tuning.sql.prepared_transactions_max = 3;
    let mut world = World::with(config);
    let mut clients = BTreeMap::new();
    let mut last = String::new();
    for line in case.lines().filter(|line| !line.starts_with('#')) {
        if let Some(ms) = line.strip_prefix("sleep ") {
            (0..ms.parse::<u64>().unwrap() / 50)
                .for_each(|_| world.advance(Duration::from_millis(50)));
            continue;
        }
        let (name, rest) = line.split_once(": ").unwrap();
        let (sql, expected) =
            rest.split_once(" => ").map_or((rest, None), |(sql, answer)| (sql, Some(answer)));
        let client = clients.entry(name).or_insert_with(|| world.client());
        if sql != "..." {
            client.send(ClientRequest::Query(sql.replace('@', &last)));
        }
        let actual = answer(&mut world, client);
        let end = actual.rsplit(", ").next().unwrap_or_default();
        let has_failed = actual == "waits"
            || (end.len() == 5 && end.starts_with(|c: char| c.is_ascii_digit() || c == 'X'));
        if expected.map_or(has_failed, |expected| expected != actual) {
            return Err(format!(
                "{}\n  {line}\n  the answer is: {actual}",
                case.lines().next().unwrap()
            ));
        }
        last = actual.split(", ").next().unwrap_or_default().to_owned();
    }
    Ok(())
}

/// Runs a script with one shard and with four, and with writes that are buffered and spilled. The answers are the same.
fn run(script: &str) {
    let usual = CoreConfig::default().spill_bytes;
    let failures = script.split("\n\n").filter_map(|case| {
        [(1, usual), (4, usual), (1, 1), (4, 1)].into_iter().find_map(
            |(initial_shard_count, spill_bytes)| {
                let failure = run_case(
                    case,
                    CoreConfig { initial_shard_count, spill_bytes, ..CoreConfig::default() },
                )
                .err()?;
                Some(format!(
                    "{initial_shard_count} shards, buffer of {spill_bytes} bytes: {failure}"
                ))
            },
        )
    });
    let failures: Vec<String> = failures.collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn uncommitted_writes() {
    run(include_str!("../sessions/writes.txt"));
}

#[test]
fn statements_and_cursors_keep_their_snapshots_and_wait_for_keys() {
    run(include_str!("../sessions/commands.txt"));
}

#[test]
fn changes_and_checks_find_rows_that_have_moved() {
    run(include_str!("../sessions/moved_rows.txt"));
}

#[test]
fn a_snapshot_outlasts_the_schema_changes_of_others() {
    run(include_str!("../sessions/altered_tables.txt"));
}

#[test]
fn serializable_workers_share_a_queue() {
    run(include_str!("../sessions/queues.txt"));
}

#[test]
fn a_waiting_session_has_blockers() {
    run(include_str!("../sessions/blockers.txt"));
}

#[test]
fn prepared_transactions() {
    run(include_str!("../sessions/two_phase.txt"));
}

#[test]
fn prepared_transactions_are_refused_by_default() {
    let mut world = World::new();
    let client = world.client();
    let answer = world.query(&client, "begin; prepare transaction 'x'");
    assert!(answer.contains("ERROR 55000"), "{answer}");
    assert!(world.query(&client, "show max_prepared_transactions").starts_with("0\n"));
}

#[test]
fn open_transactions_have_the_newest_privileges() {
    run(include_str!("../sessions/revocations.txt"));
}

#[test]
fn a_role_holds_only_locks_and_sees_only_sessions_that_its_privileges_permit() {
    run(include_str!("../sessions/foreign_roles.txt"));
}

#[test]
fn transparent_retry() {
    run(include_str!("../sessions/retry.txt"));
}

#[test]
fn earlier_states() {
    run(include_str!("../sessions/snapshots.txt"));
}

#[test]
fn spilled_rows_are_stored_before_the_commit_and_removed_after_a_rollback() {
    let mut world = World::with(CoreConfig { spill_bytes: 1, ..CoreConfig::default() });
    let client = world.client();
    world.query(&client, "create table t (a int primary key, b int unique)");
    world.query(&client, "begin; insert into t select g, g from generate_series(1, 3000) g");
    assert_eq!((world.row_versions(), world.index_versions()), (3_000, 3_000));
    world.query(&client, "rollback");
    world.advance(Duration::from_millis(100));
    assert_eq!((world.row_versions(), world.index_versions()), (0, 0));
}
