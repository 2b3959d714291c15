//! Timestamp oracle: grants timestamps from memory, up to a limit that is replicated in advance.
//!
//! The leader of the system shard runs the oracle. A new leader starts above the replicated limit, so no timestamp is
//! granted twice. The physical part of a timestamp follows the leader's monotonic clock. Its speed changes by at most
//! 10 % to follow the clocks of a majority. A larger deviation begins a new [period](super::periods). The order of
//! transactions does not depend on clocks.
//!
//! # Invariants
//!
//! * Every granted timestamp is above all earlier ones, and at or below the replicated limit.
//! * Timestamps jump only to a time that the clocks of a majority have reached.

use std::collections::VecDeque;
use std::time::Duration;

use super::periods::{ClockHistory, ClockPeriod, LARGE_STEP_MS};
use crate::knob;
use shardforge_base::id::TxnId;
use shardforge_base::time::{Mono, Now};
use shardforge_base::timestamp::Timestamp;

/// How far above the limit a requested timestamp may be, in milliseconds. A larger distance means that a clock or a
/// node is defective, and the request is refused.
pub const AT_LEAST_MAX_MS: u64 = 10_000;
/// A deviation from the clocks of up to so many milliseconds is corrected within the period.
const DEVIATION_MS_MAX: u64 = 1_000;
/// A larger one must last so long, because delayed messages have old clocks.
const DEVIATION_WAIT: Duration = Duration::from_millis(750);
/// A running oracle makes a large jump only after so many milliseconds, because a jump cannot be undone.
const JUMP_WAIT_MS: u64 = 3_600_000;
/// The hold of a transaction doubles after each one that has expired, at most so often. All other requests wait meanwhile.
const HOLD_DOUBLINGS_MAX: usize = 2;
/// Expired holds that are kept.
const LATE_HOLDERS_MAX: usize = 16;

/// The result of a request for timestamps.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Granting {
    /// The first granted timestamp. The others follow it directly.
    Granted(Timestamp),
    /// The limit must be raised to this timestamp first.
    Extend(Timestamp),
    /// Another transaction is changing the catalog. Try again when it has ended, at this time at the latest.
    Held(Mono),
    /// The requested minimum is too far above the limit.
    Refused,
}

/// The oracle's state at a leader.
#[derive(Debug)]
pub struct Oracle {
    limit: Timestamp,
    last: Timestamp,
    physical_us: u64,
    at: Mono,
    /// The part of the last deviation that is not corrected yet.
    behind_us: i64,
    deviates_since: Option<Mono>,
    hold: Option<(TxnId, Mono)>,
    /// The transactions of the last holds that have expired, the newest first.
    late_holders: VecDeque<TxnId>,
}

impl Oracle {
    /// Creates the oracle of a new leader. It grants only timestamps above `limit`, the replicated limit.
    ///
    /// `clock_ms` is the time that a majority confirms. The returned period must be replicated with [`Self::first_limit`].
    pub fn new(
        limit: Timestamp,
        history: &ClockHistory,
        clock_ms: Option<u64>,
        now: Mono,
    ) -> (Self, Option<ClockPeriod>) {
        let ended_ms = limit.unix_ms() + 1;
        let expected_ms = clock_ms.and_then(|clock_ms| history.present()?.physical_at(clock_ms));
        let continued_ms =
            expected_ms.filter(|expected_ms| expected_ms.abs_diff(ended_ms) <= DEVIATION_MS_MAX);
        let physical_ms = ended_ms.max(continued_ms.or(clock_ms).unwrap_or(0));
        let uptime_ms = history.uptime_ms(Timestamp::from_unix_ms(ended_ms));
        let oracle = Self {
            limit,
            last: limit,
            physical_us: physical_ms * 1_000,
            at: now,
            behind_us: 0,
            deviates_since: None,
            hold: None,
            late_holders: VecDeque::new(),
        };
        (oracle, continued_ms.is_none().then_some(ClockPeriod { physical_ms, uptime_ms, clock_ms }))
    }

    /// Returns the limit to replicate before the first grant.
    pub fn first_limit(&self) -> Timestamp {
        Timestamp::from_unix_ms(self.physical_us / 1_000 + knob::oracle_ahead_ms())
    }

    /// Records that `limit` is replicated.
    pub fn extended(&mut self, limit: Timestamp) {
        self.limit = self.limit.max(limit);
    }

    /// Returns the newest granted timestamp.
    pub fn last(&self) -> Timestamp {
        self.last
    }

    /// Returns the limit to replicate before the next grant if the oracle has been idle. Otherwise the timestamp of a commit
    /// would be much older than its time, and AS OF SYSTEM TIME would find it too early.
    pub fn limit_after_pause(&self, now: Mono) -> Option<Timestamp> {
        let physical_ms = self.physical_us / 1_000 + now.since(self.at).as_millis() as u64;
        (self.limit.unix_ms() + knob::oracle_stale_ms() < physical_ms)
            .then(|| Timestamp::from_unix_ms(physical_ms + knob::oracle_ahead_ms()))
    }

    /// Compares the timestamps with the time that a majority confirms. Returns a period to replicate, and the argument of
    /// [`Self::jump`] after that. Returns `None` if the present period continues.
    pub fn compare(
        &mut self,
        now: Now,
        history: &ClockHistory,
        clock_ms: Option<u64>,
    ) -> Option<(ClockPeriod, u64)> {
        let present = history.present()?;
        self.physical_us = self.physical_us.max(present.physical_ms * 1_000);
        let ended_ms = self.physical_ms(now);
        let deviates_since = self.deviates_since.take().unwrap_or(now.mono);
        let lag_ms = clock_ms?.saturating_sub(ended_ms);
        let jump_ms = match present.physical_at(clock_ms?) {
            None => lag_ms,
            Some(expected_ms) if expected_ms.abs_diff(ended_ms) <= DEVIATION_MS_MAX => {
                self.behind_us = (expected_ms.cast_signed() - ended_ms.cast_signed()) * 1_000;
                let has_waited = present.physical_ms + JUMP_WAIT_MS <= ended_ms;
                (has_waited && DEVIATION_MS_MAX < lag_ms).then_some(lag_ms)?
            }
            Some(_) if now.mono.since(deviates_since) < DEVIATION_WAIT => {
                self.deviates_since = Some(deviates_since);
                return None;
            }
            Some(_) if lag_ms < LARGE_STEP_MS => lag_ms,
            Some(_) => 0,
        };
        self.behind_us = 0;
        let uptime_ms = history.uptime_ms(Timestamp::from_unix_ms(ended_ms));
        Some((ClockPeriod { physical_ms: ended_ms + jump_ms, uptime_ms, clock_ms }, jump_ms))
    }

    /// Advances the physical part at once.
    pub fn jump(&mut self, jump_ms: u64) {
        self.physical_us += jump_ms * 1_000;
    }

    /// Returns the physical part of a timestamp at `now`, in milliseconds.
    pub fn physical_ms(&mut self, now: Now) -> u64 {
        let elapsed = now.mono.since(self.at).as_micros() as u64;
        if 0 < elapsed {
            self.at = now.mono;
            let correction_max = (elapsed / 10).cast_signed();
            let correction = self.behind_us.clamp(-correction_max, correction_max);
            self.behind_us -= correction;
            self.physical_us += elapsed.saturating_add_signed(correction);
        }
        self.physical_us / 1_000
    }

    /// Grants `count` consecutive timestamps, all at or above `at_least`. With `hold`, other requests wait until
    /// [`Self::release`], for at most [`knob::oracle_hold`], or longer in a repeated attempt.
    ///
    /// If the clock has passed the limit after a period without requests, the oracle still grants timestamps below
    /// the limit. Their physical part lags until the limit is raised; [`Self::wants_extension`] requests this.
    pub fn grant(
        &mut self,
        now: Now,
        count: u32,
        at_least: Timestamp,
        hold: Option<TxnId>,
    ) -> Granting {
        if let Some((holder, until)) = self.hold {
            if now.mono < until && hold != Some(holder) {
                return Granting::Held(until);
            }
            if until <= now.mono {
                self.late_holders.push_front(holder);
                self.late_holders.truncate(LATE_HOLDERS_MAX);
            }
            self.hold = None;
        }
        if Timestamp::from_unix_ms(self.limit.unix_ms() + AT_LEAST_MAX_MS) < at_least {
            return Granting::Refused;
        }
        let span = u64::from(count.max(1)) - 1;
        let physical = Timestamp::from_unix_ms(self.physical_ms(now));
        let mut first = self.last.next().max(at_least);
        if physical.0 + span <= self.limit.0 {
            first = first.max(physical);
        }
        if self.limit.0 < first.0.saturating_add(span) {
            let needed = first.unix_ms().max(physical.unix_ms()) + (span >> 18);
            return Granting::Extend(Timestamp::from_unix_ms(needed + knob::oracle_ahead_ms()));
        }
        self.last = Timestamp(first.0 + span);
        self.hold = hold.map(|txn| (txn, now.mono + self.hold_time(txn)));
        Granting::Granted(first)
    }

    /// Returns the time of a hold. It grows for a commit whose checks have taken too long, because each attempt would fail alike.
    fn hold_time(&self, txn: TxnId) -> Duration {
        let expired_count = self.late_holders.iter().filter(|holder| **holder == txn).count();
        knob::oracle_hold() * (1 << expired_count.min(HOLD_DOUBLINGS_MAX))
    }

    /// Ends the hold of a transaction.
    pub fn release(&mut self, txn: TxnId) {
        if self.hold.is_some_and(|(holder, _)| holder == txn) {
            self.hold = None;
        }
    }

    /// Returns a new limit to replicate, if less than half of [`knob::oracle_ahead_ms`] is left.
    pub fn wants_extension(&mut self, now: Now) -> Option<Timestamp> {
        let physical = self.physical_ms(now);
        (self.limit.unix_ms() < physical + knob::oracle_ahead_ms() / 2)
            .then(|| Timestamp::from_unix_ms(physical + knob::oracle_ahead_ms()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardforge_base::time::Wall;

    fn opened(limit: Timestamp, now: Now) -> Oracle {
        Oracle::new(limit, &ClockHistory::default(), Some(now.wall.unix_ms()), now.mono).0
    }

    fn at(ms: u64, wall_ms: i64) -> Now {
        Now { mono: Mono(ms * 1_000_000), wall: Wall(wall_ms * 1_000) }
    }

    fn granted(oracle: &mut Oracle, now: Now, count: u32, at_least: u64) -> Timestamp {
        match oracle.grant(now, count, Timestamp(at_least), None) {
            Granting::Granted(first) => first,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn grants_rise_and_stay_below_the_limit() {
        let mut oracle = opened(Timestamp::from_unix_ms(1_000), at(0, 900));
        let limit = oracle.first_limit();
        assert!(matches!(oracle.grant(at(0, 900), 1, Timestamp(0), None), Granting::Extend(_)));
        oracle.extended(limit);
        let mut last = Timestamp::from_unix_ms(1_000);
        for ms in 0..2_000 {
            let first = granted(&mut oracle, at(ms, 900), 3, 0);
            assert!(last < first && oracle.last() <= limit, "{first}");
            last = Timestamp(first.0 + 2);
        }
        assert!(oracle.wants_extension(at(2_000, 900)).is_some());
    }

    #[test]
    fn timestamps_are_granted_at_once_after_a_pause() {
        let mut oracle = opened(Timestamp(0), at(0, 5_000));
        oracle.extended(oracle.first_limit());
        let before = granted(&mut oracle, at(1, 5_001), 1, 0);
        let after = granted(&mut oracle, at(100_000, 105_000), 1, 0);
        assert!(before < after && after.unix_ms() < 6_000);
        let limit = oracle.wants_extension(at(100_000, 105_000)).unwrap();
        oracle.extended(limit);
        assert!(104_000 < granted(&mut oracle, at(100_001, 105_001), 1, 0).unix_ms());
    }

    #[test]
    fn the_clock_changes_its_speed_by_at_most_a_tenth() {
        let mut oracle = opened(Timestamp(0), at(0, 10_000));
        let history = ClockHistory::from_text("10000,0,10000").unwrap();
        assert_eq!(oracle.compare(at(0, 0), &history, Some(10_150)), None);
        let physical = [1_000, 2_000, 3_000].map(|ms| oracle.physical_ms(at(ms, 0)));
        assert_eq!(physical, [11_100, 12_150, 13_150]);
    }

    #[test]
    fn a_large_step_of_the_clocks_is_recorded_soon_and_followed_after_an_hour() {
        let mut oracle = opened(Timestamp(0), at(0, 10_000));
        let mut history = ClockHistory::from_text("10000,0,10000").unwrap();
        for ms in (0..2 * JUMP_WAIT_MS).step_by(1_000) {
            if let Some((period, jump_ms)) = oracle.compare(at(ms, 0), &history, Some(90_000 + ms))
            {
                history.push(period);
                oracle.jump(jump_ms);
            }
        }
        assert_eq!(history.to_text(), "10000,0,10000 11000,1000,91000 3691000,3601000,3691000");
    }

    #[test]
    fn a_requested_minimum_is_met_or_refused() {
        let mut oracle = opened(Timestamp(0), at(0, 10_000));
        oracle.extended(oracle.first_limit());
        let floor = Timestamp::from_unix_ms(10_300);
        assert_eq!(granted(&mut oracle, at(0, 10_000), 1, floor.0), floor);
        let far = Timestamp::from_unix_ms(12_000);
        let Granting::Extend(limit) = oracle.grant(at(0, 10_000), 1, far, None) else { panic!() };
        oracle.extended(limit);
        assert_eq!(granted(&mut oracle, at(0, 10_000), 1, far.0), far);
        let lost = Timestamp::from_unix_ms(30_000);
        assert_eq!(oracle.grant(at(0, 10_000), 1, lost, None), Granting::Refused);
    }

    #[test]
    fn a_hold_delays_others_for_a_limited_time() {
        let mut oracle = opened(Timestamp(0), at(0, 10_000));
        oracle.extended(oracle.first_limit());
        let ddl = TxnId { number: 1, ..TxnId::default() };
        let zero = Timestamp::ZERO;
        let first = oracle.grant(at(0, 10_000), 1, zero, Some(ddl));
        assert_eq!(first, Granting::Granted(oracle.last()));
        assert!(matches!(oracle.grant(at(49, 10_049), 1, zero, None), Granting::Held(_)));
        assert!(matches!(oracle.grant(at(49, 10_049), 1, zero, Some(ddl)), Granting::Granted(_)));
        oracle.release(ddl);
        assert!(matches!(oracle.grant(at(50, 10_050), 1, zero, None), Granting::Granted(_)));
        oracle.grant(at(51, 10_051), 1, zero, Some(ddl));
        assert!(matches!(oracle.grant(at(101, 10_101), 1, zero, None), Granting::Granted(_)));

        // The hold of that transaction grows up to a limit, and that of another one does not.
        let mut ms = 101;
        for (txn, hold_ms) in [(ddl, 100), (ddl, 200), (ddl, 200), (TxnId::default(), 50)] {
            oracle.grant(at(ms, 10_101), 1, zero, Some(txn));
            let held = oracle.grant(at(ms, 10_101), 1, zero, None);
            ms += hold_ms;
            assert_eq!(held, Granting::Held(at(ms, 0).mono));
            oracle.extended(Timestamp::from_unix_ms(20_000));
        }
    }
}
