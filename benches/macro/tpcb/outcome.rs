//! The outcomes of transactions, and the times without an acknowledgement.
//!
//! # Invariants
//!
//! * An id is in at most one of `acknowledged` and `unknown`; a definite failure is in neither.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, Instant};

/// Gaps longer than this are listed.
const NOTABLE: Duration = Duration::from_millis(1_000);
/// The maximum number of listed gaps.
const NOTABLE_MAX: usize = 50;

/// The outcome of a transaction, as its client observed it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Outcome {
    /// COMMIT succeeded. The transaction must be in the history exactly once.
    Acknowledged,
    /// The transaction had no effect and must not be in the history.
    Failed(String),
    /// COMMIT was sent, but its answer is missing or reports an unknown outcome.
    Unknown(String),
}

/// Times in which the whole cluster acknowledged no transaction.
#[derive(Clone, Debug)]
pub struct Silence {
    began: Instant,
    last: Instant,
    /// The longest gap.
    pub longest: Duration,
    /// When it ended, since the start of the load.
    pub longest_at: Duration,
    /// Listed gaps: when each ended, and its length.
    pub notable: Vec<(Duration, Duration)>,
}

impl Silence {
    fn new(now: Instant) -> Self {
        Self {
            began: now,
            last: now,
            longest: Duration::ZERO,
            longest_at: Duration::ZERO,
            notable: Vec::new(),
        }
    }

    /// Ends the current gap at an acknowledged commit or at the end of the load.
    pub fn broken(&mut self, now: Instant) {
        let length = now.saturating_duration_since(self.last);
        let at = now.saturating_duration_since(self.began);
        self.last = self.last.max(now);
        if self.longest < length {
            (self.longest, self.longest_at) = (length, at);
        }
        if NOTABLE < length && self.notable.len() < NOTABLE_MAX {
            self.notable.push((at, length));
        }
    }
}

/// The outcomes of all transactions.
#[derive(Clone, Debug)]
pub struct Tally {
    /// Ids that must be in the history.
    pub acknowledged: BTreeSet<i64>,
    /// Ids with an unknown outcome, which may be in the history.
    pub unknown: BTreeSet<i64>,
    /// Failed transactions by reason.
    pub failures: BTreeMap<String, u64>,
    /// Transactions with an unknown outcome by reason.
    pub doubts: BTreeMap<String, u64>,
    /// Failed connection attempts by reason.
    pub refusals: BTreeMap<String, u64>,
    /// The number of statements and connections that exceeded the client's timeout.
    pub hangs: u64,
    /// The longest time from a BEGIN to its acknowledged COMMIT.
    pub slowest: Duration,
    /// Times without an acknowledgement.
    pub silence: Silence,
    /// The time from the start until the last client ended.
    pub lasted: Duration,
}

impl Tally {
    /// Creates an empty tally.
    pub fn new(now: Instant) -> Self {
        Self {
            acknowledged: BTreeSet::new(),
            unknown: BTreeSet::new(),
            failures: BTreeMap::new(),
            doubts: BTreeMap::new(),
            refusals: BTreeMap::new(),
            hangs: 0,
            slowest: Duration::ZERO,
            silence: Silence::new(now),
            lasted: Duration::ZERO,
        }
    }

    /// Records the outcome of a transaction that began at `began`.
    pub fn ended(&mut self, id: i64, outcome: Outcome, began: Instant) {
        let now = Instant::now();
        match outcome {
            Outcome::Acknowledged => {
                self.silence.broken(now);
                self.slowest = self.slowest.max(now.saturating_duration_since(began));
                self.acknowledged.insert(id);
            }
            Outcome::Failed(reason) => *self.failures.entry(reason).or_default() += 1,
            Outcome::Unknown(reason) => {
                *self.doubts.entry(reason).or_default() += 1;
                self.unknown.insert(id);
            }
        }
    }

    /// Returns the number of acknowledged transactions per second.
    pub fn tps(&self) -> f64 {
        self.acknowledged.len() as f64 / self.lasted.as_secs_f64().max(0.001)
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let acknowledged = self.acknowledged.len();
        let unknown = self.unknown.len();
        let failed: u64 = self.failures.values().sum();
        let seconds = self.lasted.as_secs_f64();
        writeln!(f, "acknowledged {acknowledged} in {seconds:.1} s, {:.1} tps", self.tps())?;
        writeln!(f, "failed       {failed} {:?}", self.failures)?;
        writeln!(f, "unknown      {unknown} {:?}", self.doubts)?;
        writeln!(f, "refused      {:?}", self.refusals)?;
        writeln!(f, "hangs        {}", self.hangs)?;
        writeln!(f, "slowest      {} ms", self.slowest.as_millis())?;
        let silence = &self.silence;
        let longest = silence.longest.as_millis();
        let at = silence.longest_at.as_secs_f64();
        writeln!(f, "longest gap  {longest} ms, ended at {at:.1} s")?;
        for (at, length) in &silence.notable {
            writeln!(f, "  gap {} ms until {:.1} s", length.as_millis(), at.as_secs_f64())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_counts_from_the_last_acknowledgement_and_not_from_failures() {
        let began = Instant::now();
        let mut silence = Silence::new(began);
        silence.broken(began + Duration::from_millis(300));
        silence.broken(began + Duration::from_millis(2_400));
        silence.broken(began + Duration::from_millis(2_500));
        assert_eq!(silence.longest, Duration::from_millis(2_100));
        assert_eq!(silence.longest_at, Duration::from_millis(2_400));
        assert_eq!(silence.notable.len(), 1);
    }
}
