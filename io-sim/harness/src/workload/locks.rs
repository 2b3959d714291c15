//! Lock workload: clients of all nodes increment counters under advisory locks, or under a table lock.
//!
//! At READ COMMITTED nothing but the lock prevents that two clients read the same value and both write the next one.
//! Some clients hold a lock for a while, so that it outlives its leader.

use shardforge_core::base::rng::Rng;
use shardforge_io_sim::Rows;

use super::driver::Work;
use crate::history::{History, Increment, Span, TxnOutcome};

/// The number of counters with an advisory lock. One more counter has a table of its own.
const COUNTERS: u64 = 2;
/// The longest time between the read and the write, in milliseconds.
const HOLD_MS_MAX: u64 = 900;

/// Returns the statements that create and fill the table.
pub fn schema() -> String {
    let rows: Vec<String> = (0..COUNTERS).map(|id| format!("({id}, 0)")).collect();
    format!(
        "CREATE TABLE IF NOT EXISTS counters (id int PRIMARY KEY, v bigint NOT NULL); \
         INSERT INTO counters VALUES {}; \
         CREATE TABLE IF NOT EXISTS locked_counters AS SELECT {COUNTERS} AS id, 0::bigint AS v",
        rows.join(", ")
    )
}

/// A client that increments counters.
#[derive(Debug, Default)]
pub struct Counter {
    id: u64,
    /// Whether the lock belongs to the transaction and not to the session.
    in_transaction: bool,
    hold_ms: u64,
    /// The value to write.
    next: Option<i64>,
    /// Whether the session may hold a lock that it must release.
    must_unlock: bool,
    unlocks: bool,
}

impl Work for Counter {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        self.next = None;
        self.unlocks = self.must_unlock;
        if !self.unlocks {
            self.id = rng.below(COUNTERS + 1);
            self.in_transaction = rng.chance(0.5);
            self.hold_ms = if rng.chance(0.3) { rng.between(100, HOLD_MS_MAX) } else { 0 };
        }
        self.unlocks
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        let id = self.id;
        let table = if id == COUNTERS { "locked_counters" } else { "counters" };
        if self.unlocks {
            return (step == 0).then(|| format!("SELECT pg_advisory_unlock({id})"));
        }
        match step {
            // A client that has stopped may keep its lock.
            0 => Some(
                "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '4s'"
                    .to_owned(),
            ),
            1 if id == COUNTERS => Some(format!("LOCK {table} IN EXCLUSIVE MODE")),
            1 if self.in_transaction => Some(format!("SELECT pg_advisory_xact_lock({id})")),
            1 => {
                self.must_unlock = true;
                Some(format!("SELECT pg_advisory_lock({id})"))
            }
            2 => Some(format!("SELECT v FROM {table} WHERE id = {id}")),
            3 => {
                self.next = rows.first()?.first()?.as_ref()?.parse::<i64>().ok().map(|v| v + 1);
                Some(format!("SELECT pg_sleep({})", self.hold_ms as f64 / 1_000.0))
            }
            4 => {
                let next = self.next?;
                Some(format!("UPDATE {table} SET v = {next} WHERE id = {id}"))
            }
            _ => None,
        }
    }

    fn end(&mut self, history: &mut History, span: Span, fate: TxnOutcome) {
        if self.unlocks {
            // After an error the lock may be left. After a lost connection it is not.
            self.must_unlock = fate == TxnOutcome::Aborted;
        } else if let (Some(value), TxnOutcome::Committed) = (self.next, fate) {
            history.increments.push(Increment { counter: self.id, value, span });
        }
    }
}
