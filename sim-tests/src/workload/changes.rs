//! A consumer of a replication slot keeps a copy of a table. At each of its snapshots, the copy must equal the table.
//!
//! Each row has a word that no other row has had. The consumer fails at a change that is missing, repeated or out of order.

use super::scripted::once;
use shardforge_core::base::rng::Rng;

/// The queries that must return no rows.
pub const AUDITS: [&str; 1] = ["SELECT * FROM feed_consume()"];

/// Returns the statements that create the tables, the publication and the consumer.
pub fn schema() -> Vec<String> {
    once("feed", include_str!("changes.sql"))
}

/// Draws a transaction.
pub fn transaction(rng: &mut Rng) -> Vec<String> {
    let perform = |call: &str| format!("DO $$ BEGIN PERFORM {call}; END $$");
    match rng.below(40) {
        0 => return vec!["TRUNCATE feed".to_owned(), change(rng)],
        1..5 => return vec![perform("feed_confirm()")],
        5..14 => return vec![AUDITS[0].to_owned()],
        _ => {}
    }
    let mut all = Vec::from_iter((0..=rng.below(3)).map(|_| change(rng)));
    if rng.chance(0.2) {
        all.extend(["SAVEPOINT s".to_owned(), change(rng), "ROLLBACK TO s".to_owned()]);
    }
    all.extend(rng.chance(0.3).then(|| perform("pg_sleep(0.3)")));
    all
}

fn change(rng: &mut Rng) -> String {
    let (first, last, word) = (rng.below(30), rng.below(4), rng.below(1 << 60));
    let (last, pad) = (first + last, if rng.chance(0.1) { 9_000 } else { 1 });
    match rng.below(4) {
        0 => format!("DELETE FROM feed WHERE id BETWEEN {first} AND {last}"),
        _ => format!(
            "INSERT INTO feed SELECT g, '<word {word} ' || g || '>', repeat('x', {pad}) FROM generate_series({first}, {last}) g \
             ON CONFLICT (id) DO UPDATE SET word = excluded.word"
        ),
    }
}
