//! A consumer of a replication slot keeps a copy of a table. At each of its snapshots, the copy must equal the table.
//!
//! Each row has a word that no other row has had. The consumer fails at a change that is missing, repeated or out of order.

use shardforge_core::base::rng::Rng;
use shardforge_io_sim::ClientScript;

use super::continuous::ContinuousClient;
use super::scripted::once;
use super::subscriber::SubscriberClient;
use crate::optional_workloads::Setting;

/// The queries that must return no rows.
pub const AUDITS: [&str; 1] = ["SELECT * FROM feed_consume()"];

/// Writes rows long before their table has a descriptor.
const LOAD: &str =
    "CREATE TABLE feed_load AS SELECT generate_series(1, 200) AS n; CREATE INDEX ON feed_load (n)";

/// Returns the statements that create the tables, the publication and the consumer.
pub fn schema() -> Vec<String> {
    [once("feed", include_str!("changes.sql")), vec![super::continuous::SLOT.to_owned()]].concat()
}

/// Draws a transaction.
pub fn transaction(rng: &mut Rng) -> Vec<String> {
    let perform = |call: &str| format!("DO $$ BEGIN PERFORM {call}; END $$");
    match rng.below(40) {
        0 => return vec!["TRUNCATE feed".to_owned(), change(rng)],
        1..5 => return vec![perform("feed_confirm()")],
        5..14 => return vec![AUDITS[0].to_owned()],
        14 => return vec!["DROP TABLE IF EXISTS feed_load".to_owned()],
        15 => {
            return vec![
                format!(
                    "DO $$ BEGIN {LOAD}; EXCEPTION WHEN duplicate_table OR unique_violation THEN NULL; END $$"
                ),
                perform("pg_sleep(0.5)"),
            ];
        }
        _ => {}
    }
    let mut all = Vec::from_iter((0..=rng.below(3)).map(|_| change(rng)));
    all.push(format!("INSERT INTO feed_log VALUES ({})", rng.below(1 << 60)));
    if rng.chance(0.2) {
        all.extend(["SAVEPOINT s".to_owned(), change(rng), "ROLLBACK TO s".to_owned()]);
    }
    all.extend(rng.chance(0.3).then(|| perform("pg_sleep(0.3)")));
    all
}

fn change(rng: &mut Rng) -> String {
    let first = rng.below(30);
    let last = rng.below(4);
    let word = rng.below(1 << 60);
    let last = first + last;
    let pad = if rng.chance(0.1) { 9_000 } else { 1 };
    match rng.below(4) {
        0 => format!("DELETE FROM feed WHERE id BETWEEN {first} AND {last}"),
        _ => format!(
            "INSERT INTO feed SELECT g, '<word {word} ' || g || '>', repeat('x', {pad}) FROM generate_series({first}, {last}) g \
             ON CONFLICT (id) DO UPDATE SET word = excluded.word"
        ),
    }
}

/// Adds a subscription and a continuous backup to the writers.
pub fn clients(
    mut all: Vec<Box<dyn ClientScript>>,
    setting: &Setting,
) -> Vec<Box<dyn ClientScript>> {
    all.push(Box::new(SubscriberClient::new(setting)));
    all.push(Box::new(ContinuousClient::new(setting)));
    all
}
