//! A second database subscribes to the tables of `changes`. Its copy must end equal, and no change may meet a conflict or a missing row.

use std::time::Duration;

use shardforge_core::base::error::sqlstate;
use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_io_sim::{ClientScript, Next, Outcome, World};

use super::scripted::once;
use crate::finding::{Checker, Violation};
use crate::optional_workloads::Setting;
use crate::retry::{retry, retry_in};

const DATABASE: &str = "follower";
const CONTENTS: &str = "SELECT (SELECT md5(string_agg(f::text, '' ORDER BY id)) FROM feed f), count(*), sum(word) FROM feed_log";
const STATE: &str = "SELECT state, missing_rows, error FROM shardforge_subscriptions";
const SLOT: &str = "DO $$ BEGIN PERFORM pg_create_logical_replication_slot('follower', 'pgoutput'); EXCEPTION WHEN duplicate_object THEN NULL; END $$";

/// Returns the steps that begin the subscription, each with its database. All but the first may be repeated.
fn steps() -> [(&'static str, String); 5] {
    let tables = "CREATE TABLE feed (id int PRIMARY KEY, word text, pad text); CREATE TABLE feed_log (word int8); \
        CREATE SUBSCRIPTION follower CONNECTION 'dbname=postgres' PUBLICATION feed, feed_log WITH (connect = false);";
    [
        ("postgres", format!("CREATE DATABASE {DATABASE}")),
        (DATABASE, once("feed", tables).concat()),
        (
            "postgres",
            format!(
                "{SLOT}; SELECT 1 / count(confirmed_flush_lsn) FROM pg_replication_slots WHERE slot_name = 'follower'"
            ),
        ),
        (DATABASE, "ALTER SUBSCRIPTION follower REFRESH PUBLICATION".to_owned()),
        (DATABASE, "ALTER SUBSCRIPTION follower ENABLE".to_owned()),
    ]
}

/// Takes the steps under faults. Then it repeats the last one, which replaces the worker.
pub struct SubscriberClient {
    setting: Setting,
    rng: Rng,
    step: usize,
}

impl SubscriberClient {
    /// Creates the client.
    pub fn new(setting: &Setting) -> Self {
        Self { setting: setting.clone(), rng: Rng::stream(setting.seed, "subscriber"), step: 0 }
    }
}

impl ClientScript for SubscriberClient {
    fn database(&self) -> String {
        steps()[self.step].0.to_owned()
    }

    fn next(&mut self, _: Mono, outcome: Outcome) -> Next {
        match outcome {
            _ if *self.setting.stop.borrow() && 0 < self.step => Next::Done,
            Outcome::Connected | Outcome::Awake | Outcome::Lost => {
                Next::Query(steps()[self.step].1.clone())
            }
            Outcome::Failed { error, .. } if error.state != sqlstate::DUPLICATE_DATABASE => {
                Next::Sleep(Duration::from_millis(300))
            }
            _ if self.step + 1 == steps().len() => {
                Next::Sleep(Duration::from_millis(self.rng.below(6_000)))
            }
            _ => {
                self.step += 1;
                Next::Reconnect
            }
        }
    }
}

/// Waits for the subscription, compares the tables, and drops it together with all slots.
pub(crate) fn check(world: &mut World) -> Result<(), Violation> {
    let drop_slots = |condition| {
        [format!(
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE {condition}"
        )]
    };

    // Drop the other slots, and make sure that the subscription exists.
    retry(world, &drop_slots("confirmed_flush_lsn IS NULL OR slot_name <> 'follower'"))?;
    for (database, sql) in &steps()[1..] {
        retry_in(world, database, std::slice::from_ref(sql))?;
    }

    // Wait until the subscription has applied the current position. The query fails until then, and is retried.
    let end = retry(world, &["SELECT pg_current_wal_lsn()".to_owned()])?
        .remove(0)
        .remove(0)
        .unwrap_or_default();
    let reached = retry(
        world,
        &[format!(
            "SELECT 1 / count(*) FROM shardforge_subscriptions WHERE '{end}' <= applied_lsn"
        )],
    );

    // Compare the copy with the source.
    let state = retry(world, &[STATE.to_owned()])?;
    let query = [CONTENTS.to_owned()];
    let source = retry(world, &query)?;
    let copy = retry_in(world, DATABASE, &query)?;
    if reached.is_err() || source != copy || state[0][1].as_deref() != Some("0") {
        return Err(Violation::new(
            Checker::Answers,
            format!("the subscription {state:?} has {copy:?} instead of {source:?}"),
        ));
    }

    // Drop the subscription and the slots. No alarm about it may remain.
    retry_in(world, DATABASE, &["DROP SUBSCRIPTION IF EXISTS follower".to_owned()])?;
    retry(world, &drop_slots("true"))?;
    retry(
        world,
        &["SELECT 1 / (count(*) = 0)::int FROM shardforge_alarms WHERE message ~ 'subscription'"
            .to_owned()],
    )
    .map(drop)
}
