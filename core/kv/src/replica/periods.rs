//! The clock history: how timestamps relate to the wall clocks, and to the time that has passed.
//!
//! Within a period, timestamps follow the oracle's monotonic clock. They jump only between periods. The uptime is the sum of the
//! lengths of all periods, so it has no jumps. All retention counts uptime. `docs/decisions/1170-clock-history.md` has the reasons.
//!
//! # Invariants
//!
//! * A period is replicated before a timestamp beyond its jump is granted.
//! * The uptime between two timestamps is at most their difference.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::clocks::{AGREEMENT_MS, CLOCK_MS_MAX};
use shardforge_base::timestamp::Timestamp;

/// A step of the clocks from so many milliseconds on is an outage or a mistake. Smaller ones are elections and corrections.
pub const LARGE_STEP_MS: u64 = 30_000;
/// Older periods are dropped.
const PERIODS_MAX: usize = 64;
/// Timestamps that are ahead of the clocks lose one in so many milliseconds.
const SLOWDOWN: u64 = 20;

/// The beginning of a period. All values are milliseconds.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ClockPeriod {
    /// The physical part of its first timestamp.
    pub physical_ms: u64,
    /// The length of all earlier periods.
    pub uptime_ms: u64,
    /// The time of a majority's clocks. `None` if no majority has agreed.
    pub clock_ms: Option<u64>,
}

impl ClockPeriod {
    /// Returns the physical part that belongs to a time of the clocks, or `None` if the period has no clock.
    pub fn physical_at(self, clock_ms: u64) -> Option<u64> {
        let began_ms = self.clock_ms?;
        let lead_ms = self.physical_ms.saturating_sub(began_ms);
        let lost_ms = clock_ms.saturating_sub(began_ms).div_ceil(SLOWDOWN).min(lead_ms);
        Some((self.physical_ms + clock_ms).saturating_sub(began_ms + lost_ms))
    }

    /// The inverse of [`Self::physical_at`].
    fn clock_at(self, physical_ms: u64) -> Option<u64> {
        let began_ms = self.clock_ms?;
        let lead_ms = self.physical_ms.saturating_sub(began_ms);
        let passed_ms = physical_ms.saturating_sub(self.physical_ms);
        Some(began_ms + passed_ms + passed_ms.div_ceil(SLOWDOWN - 1).min(lead_ms))
    }
}

/// Why a time has no timestamp.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum UnmappedTime {
    /// It precedes all periods. The first one begins at this timestamp.
    #[error("that time is older than the cluster's record of its clocks")]
    Early(Timestamp),
    /// No reliable period contains it. The last one before it ends at this timestamp.
    #[error("the cluster did not run at that time, or its clocks were wrong")]
    Skipped(Timestamp),
    /// Several periods contain it.
    #[error("the cluster's clocks were set back, and have shown that time twice")]
    Repeated,
}

/// A period with a clock, and its first and last time.
struct DatedPeriod {
    index: usize,
    first_ms: u64,
    last_ms: u64,
    end: Timestamp,
}

/// The newest periods, oldest first.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct ClockHistory(Vec<ClockPeriod>);

impl ClockHistory {
    /// Ends the present period, and begins another one.
    pub fn push(&mut self, period: ClockPeriod) {
        if PERIODS_MAX <= self.0.len() {
            self.0.remove(0);
        }
        self.0.push(period);
    }

    /// Returns the present period, or `None` before the first leader.
    pub fn present(&self) -> Option<ClockPeriod> {
        self.0.last().copied()
    }

    /// Returns the uptime at a timestamp. One that precedes all periods gets the uptime of the first, which is not too low.
    pub fn uptime_ms(&self, at: Timestamp) -> u64 {
        let (earlier, later) = self.split(at);
        let counted = earlier.map(|period| period.uptime_ms + (at.unix_ms() - period.physical_ms));
        counted.into_iter().chain(later.map(|period| period.uptime_ms)).min().unwrap_or(0)
    }

    /// Whether this cluster has passed through the state at `at`. `then` is the history that was read with that state.
    ///
    /// It has not if it was started from an older copy of its disks. It has skipped `at` then, or reached it in another period.
    /// The result is also `false` if `at` precedes all periods.
    pub fn contains(&self, at: Timestamp, then: Option<&Self>) -> bool {
        let (Some(period), next) = self.split(at) else { return false };
        let uptime_ms = period.uptime_ms + (at.unix_ms() - period.physical_ms);
        let (known_period, known_next) = then.map_or((None, None), |then| then.split(at));
        // A stale read after a jump can have a timestamp within that jump.
        let is_skipped = next != known_next && next.is_some_and(|next| next.uptime_ms < uptime_ms);
        !is_skipped && known_period.is_none_or(|known| known == period)
    }

    /// Returns the period of a timestamp and the next one.
    fn split(&self, at: Timestamp) -> (Option<&ClockPeriod>, Option<&ClockPeriod>) {
        let count = self.0.partition_point(|period| period.physical_ms <= at.unix_ms());
        (self.0[..count].last(), self.0.get(count))
    }

    /// Returns the newest timestamp that is `age` of uptime older than `now`, or zero if the history is too short.
    pub fn expired_at(&self, now: Timestamp, age: Duration) -> Timestamp {
        let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        let physical_ms = self.uptime_ms(now).checked_sub(age_ms).and_then(|uptime_ms| {
            let period = self.0.iter().rfind(|period| period.uptime_ms <= uptime_ms)?;
            Some(period.physical_ms + (uptime_ms - period.uptime_ms))
        });
        Timestamp::from_unix_ms(physical_ms.unwrap_or(0)).min(now)
    }

    /// Returns the time of the clocks at a timestamp, or `None` if it is not recorded.
    pub fn clock_ms(&self, at: Timestamp) -> Option<u64> {
        self.split(at).0?.clock_at(at.unix_ms())
    }

    /// Returns the timestamp at which the clocks have shown a time. It is above `now` for a time in the future.
    ///
    /// # Errors
    ///
    /// [`UnmappedTime`] if the answer could be wrong.
    pub fn timestamp_at(&self, clock_ms: u64, now: Timestamp) -> Result<Timestamp, UnmappedTime> {
        let clock_ms = clock_ms.min(CLOCK_MS_MAX);
        let periods = self.reliable_periods(now);
        let mapped = |dated: &DatedPeriod| {
            Timestamp::from_unix_ms(self.0[dated.index].physical_at(clock_ms).unwrap_or(0))
        };
        let mut containing =
            periods.iter().filter(|dated| (dated.first_ms..=dated.last_ms).contains(&clock_ms));
        if let Some(newest) = containing.next_back().map(mapped) {
            // A period ends at the oracle's limit, which is a little ahead of the clocks.
            let is_unique = containing
                .all(|dated| mapped(dated).unix_ms().abs_diff(newest.unix_ms()) <= AGREEMENT_MS);
            return if is_unique { Ok(newest) } else { Err(UnmappedTime::Repeated) };
        }
        let Some(position) = periods.iter().rposition(|dated| dated.last_ms < clock_ms) else {
            let first_ms = self.0.first().map_or(0, |period| period.physical_ms);
            return Err(UnmappedTime::Early(Timestamp::from_unix_ms(first_ms)));
        };
        let earlier = &periods[position];
        let follows_soon = |later: &DatedPeriod| {
            later.index == earlier.index + 1 && later.first_ms < earlier.last_ms + LARGE_STEP_MS
        };
        if earlier.index + 1 == self.0.len() {
            Ok(mapped(earlier))
        } else if periods.get(position + 1).is_some_and(follows_soon) {
            Ok(earlier.end)
        } else {
            Err(UnmappedTime::Skipped(earlier.end))
        }
    }

    /// Returns the timestamp of so many milliseconds before `now`.
    ///
    /// # Errors
    ///
    /// As [`Self::timestamp_at`], unless the result is in the period of `now`.
    pub fn timestamp_ago(&self, ago_ms: u64, now: Timestamp) -> Result<Timestamp, UnmappedTime> {
        let period = self.split(now).0.ok_or(UnmappedTime::Early(now))?;
        let clock_ms = period.clock_at(now.unix_ms()).map(|now_ms| now_ms.saturating_sub(ago_ms));
        let mapped_ms = clock_ms.and_then(|clock_ms| period.physical_at(clock_ms));
        let physical_ms = mapped_ms.unwrap_or(now.unix_ms().saturating_sub(ago_ms));
        if period.physical_ms <= physical_ms {
            return Ok(Timestamp::from_unix_ms(physical_ms));
        }
        let began = Timestamp::from_unix_ms(period.physical_ms);
        self.timestamp_at(clock_ms.ok_or(UnmappedTime::Skipped(began))?, now)
    }

    /// Returns the periods that have a clock, without those between a large step and a later step that undoes it.
    fn reliable_periods(&self, now: Timestamp) -> Vec<DatedPeriod> {
        // Compute the first and the last clock reading of each period.
        let date = |(index, period): (usize, &ClockPeriod)| {
            let end_of = |next: &ClockPeriod| {
                period.physical_ms + next.uptime_ms.saturating_sub(period.uptime_ms)
            };
            let end_ms = self.0.get(index + 1).map_or(now.unix_ms(), end_of);
            let end = Timestamp::from_unix_ms(end_ms);
            Some(DatedPeriod {
                index,
                first_ms: period.clock_ms?,
                last_ms: period.clock_at(end_ms)?,
                end,
            })
        };
        let mut periods = Vec::from_iter(self.0.iter().enumerate().filter_map(date));

        // A step is the jump of the clock from the end of one period to the start of the next.
        let step =
            |pair: &[DatedPeriod]| pair[1].first_ms.cast_signed() - pair[0].last_ms.cast_signed();
        let mut steps = Vec::from_iter(periods.windows(2).map(step));

        // From the newest step back: if a large step about cancels an earlier one, drop the periods between the two.
        while let Some(later_ms) = steps.pop() {
            let is_undone = |earlier_ms: &i64| (earlier_ms + later_ms).abs() <= later_ms.abs() / 2;
            if LARGE_STEP_MS <= later_ms.unsigned_abs()
                && let Some(first) = steps.iter().rposition(is_undone)
            {
                periods.drain(first + 1..=steps.len());
                steps.truncate(first);
            }
        }
        // A period ends at the oracle's limit, which is ahead of the clocks. An unreliable period may have begun sooner.
        let reliable = Vec::from_iter(periods.iter().map(|dated| dated.index));
        for dated in &mut periods {
            let next = dated.index + 1;
            if next < self.0.len() && !reliable.contains(&next) {
                dated.last_ms = dated.last_ms.saturating_sub(crate::knob::oracle_ahead_ms() + 1);
            }
        }
        periods
    }

    /// Returns `physical,uptime,clock` for each period, separated by spaces.
    pub fn to_text(&self) -> String {
        let text = |period: &ClockPeriod| {
            let clock = period.clock_ms.map(|clock_ms| format!(",{clock_ms}")).unwrap_or_default();
            format!("{},{}{clock}", period.physical_ms, period.uptime_ms)
        };
        Vec::from_iter(self.0.iter().map(text)).join(" ")
    }

    /// The inverse of [`Self::to_text`]. Returns `None` for any other text.
    pub fn from_text(text: &str) -> Option<Self> {
        let number = |digits: &str| digits.parse::<u64>().ok().filter(|ms| *ms < 2 * CLOCK_MS_MAX);
        let mut history = Self::default();
        for period in text.split(' ') {
            let numbers: Vec<u64> = period.splitn(3, ',').map(number).collect::<Option<_>>()?;
            let [physical_ms, uptime_ms] = *numbers.first_chunk()?;
            history.push(ClockPeriod { physical_ms, uptime_ms, clock_ms: numbers.get(2).copied() });
        }
        history.0.is_sorted_by_key(|period| period.physical_ms).then_some(history)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a history whose numbers are seconds.
    fn history(seconds: &str) -> ClockHistory {
        ClockHistory::from_text(&(seconds.replace(',', "000,").replace(' ', "000 ") + "000"))
            .unwrap()
    }

    fn at(second: u64) -> Timestamp {
        Timestamp::from_unix_ms(second * 1_000)
    }

    #[test]
    fn a_jump_makes_nothing_older() {
        let history = history("100,0,100 9000,50,9000");
        let expired =
            [5, 30, 61].map(|age| history.expired_at(at(9_010), Duration::from_secs(age)));
        assert_eq!(expired, [at(9_005), at(130), Timestamp::ZERO]);
        assert_eq!(history.uptime_ms(at(5_000)), 50_000);
    }

    #[test]
    fn a_cluster_from_an_older_copy_lacks_the_later_states() {
        let then = history("100,0,100");
        for (periods, second, expected) in [
            ("100,0,100", 150, true),
            ("100,0,100 300,60,300", 150, true),
            // The copy is from second 120, and starts at second 300.
            ("100,0,100 300,20,300", 150, false),
            ("100,0,100 300,20,300", 120, true),
            // It continues with its memory, and its clock is corrected.
            ("100,0,100 121,21,300", 150, false),
            ("300,60,300", 150, false),
        ] {
            let contains = history(periods).contains(at(second), Some(&then));
            assert_eq!(contains, expected, "{second} in {periods}");
        }
        let restarted = history("100,0,100 300,20,300");
        assert!(
            restarted.contains(at(298), Some(&restarted)) && !restarted.contains(at(298), None)
        );
    }

    #[test]
    fn dropped_periods_do_not_expire_early() {
        let mut history = ClockHistory::default();
        for count in 0..100 {
            history.push(ClockPeriod {
                physical_ms: count * 1_000_000,
                uptime_ms: count * 1_000,
                clock_ms: None,
            });
        }
        assert_eq!(history.expired_at(at(99_000), Duration::from_secs(70)), Timestamp::ZERO);
        assert_eq!(history.uptime_ms(at(1_000)), 36_000);
        assert_eq!(ClockHistory::from_text(&history.to_text()), Some(history));
    }

    #[test]
    fn a_time_is_mapped_or_refused() {
        let skipped = |second| Err(UnmappedTime::Skipped(at(second)));
        let ahead = "100,0,100 300,100,300 600,400,500";
        let behind = "100,0,100 400,300,200 495,395,500";
        for (periods, second, expected) in [
            (ahead, 99, Err(UnmappedTime::Early(at(100)))),
            (ahead, 150, Ok(at(150))),
            (ahead, 199, Ok(at(199))),
            (ahead, 200, skipped(200)),
            (ahead, 250, skipped(200)),
            (ahead, 400, skipped(200)),
            (ahead, 520, Ok(at(619))),
            (ahead, 5_000, Ok(at(5_000))),
            (behind, 250, Ok(at(250))),
            (behind, 450, skipped(400)),
            ("100,0,100 400,300,200", 250, Err(UnmappedTime::Repeated)),
            ("100,0,100 210,100,210", 205, Ok(at(200))),
            ("100,0,100 200,100 210,105,210", 205, skipped(200)),
            ("100,0,100 200,100", 205, skipped(200)),
        ] {
            assert_eq!(
                history(periods).timestamp_at(second * 1_000, at(1_000)),
                expected,
                "{second} in {periods}"
            );
        }
        assert_eq!(history(ahead).timestamp_ago(20_000, at(638)), Ok(at(619)));
        assert_eq!(history(ahead).timestamp_ago(50_000, at(638)), skipped(200));
    }

    #[test]
    fn the_time_of_a_timestamp_leads_back_to_it() {
        let history = history("101,0,100");
        for timestamp in (101_000..125_000).step_by(7).map(Timestamp::from_unix_ms) {
            let clock_ms = history.clock_ms(timestamp).unwrap();
            assert_eq!(history.timestamp_at(clock_ms, timestamp), Ok(timestamp));
        }
    }
}
