//! Estimates a delay from its samples: the round trip of a link, a sync, or a read.
//!
//! A delay that lasts counts in full after two periods. One stall does not count, and repeated ones count in part. Otherwise a
//! machine that stops again and again would keep its leaderships.

use std::collections::VecDeque;
use std::time::Duration;

use crate::knob;

/// The periods with samples that are kept.
const PERIODS: usize = 10;
/// A period is dropped after so many further ones, also if those have no samples.
const PERIODS_KEPT: u64 = 60;
/// The usual delay is the median of so many periods.
const USUAL_PERIODS: usize = 3;
/// A stall is frequent if so many of the kept periods have one.
const FREQUENT_PERIODS: usize = 3;
/// The second longest stall counts with one part in so many. Each timeout has at least as many rounds.
const STALL_PARTS: u32 = 4;

/// The longest samples of the recent periods.
#[derive(Clone, Debug, Default)]
pub struct DelayEstimate {
    /// The longest sample of the present period.
    longest: Option<Duration>,
    /// The number of the present period.
    period: u64,
    /// The numbers and the longest samples of earlier periods, the newest first.
    earlier: VecDeque<(u64, Duration)>,
}

impl DelayEstimate {
    /// Adds a sample.
    pub fn record(&mut self, sample: Duration) {
        self.longest = self.longest.max(Some(sample));
    }

    /// Begins the next period.
    pub fn end_period(&mut self) {
        if let Some(longest) = self.longest.take() {
            self.earlier.truncate(PERIODS - 1);
            self.earlier.push_front((self.period, longest));
        }
        self.period += 1;
        self.earlier.retain(|(period, _)| self.period < period + PERIODS_KEPT);
    }

    /// Returns the delay that most of the last periods have reached. Zero without a sample.
    pub fn usual(&self) -> Duration {
        match self.earlier.len() {
            0 => self.longest.unwrap_or_default(),
            1 => self.earlier[0].1,
            _ => self.second_longest(USUAL_PERIODS),
        }
    }

    /// Whether the last periods have samples, and their usual delay is above `limit`.
    pub fn lasts_above(&self, limit: Duration) -> bool {
        let is_recent = |(period, _): &(u64, Duration)| self.period <= period + PERIODS as u64;
        self.earlier.get(USUAL_PERIODS - 1).is_some_and(is_recent) && limit < self.usual()
    }

    /// Returns the delay that timeouts must allow for, at most [`knob::round_max`].
    pub fn expected(&self) -> Duration {
        self.usual().max(self.repeated() / STALL_PARTS).min(knob::round_max())
    }

    /// Returns the delay that two of the kept periods have reached.
    pub fn repeated(&self) -> Duration {
        self.second_longest(PERIODS)
    }

    /// Returns the expected delay, or one that many of the kept periods have reached. Unlike [`Self::expected`], it does not fall
    /// when frequent stalls pause by chance.
    pub fn frequent(&self) -> Duration {
        let mut samples = Vec::from_iter(self.earlier.iter().map(|(_, sample)| *sample));
        samples.sort_unstable();
        let frequent = samples.into_iter().nth_back(FREQUENT_PERIODS - 1).unwrap_or_default();
        frequent.min(knob::round_max()).max(self.expected())
    }

    fn second_longest(&self, periods: usize) -> Duration {
        let two_longest = |[first, second]: [Duration; 2], (_, sample): &(u64, Duration)| {
            [first.max(*sample), second.max(first.min(*sample))]
        };
        self.earlier.iter().take(periods).fold([Duration::ZERO; 2], two_longest)[1]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the expected delay after periods with these samples, in milliseconds.
    fn expected_after(samples_ms: &[u64]) -> u128 {
        let mut estimate = DelayEstimate::default();
        for ms in samples_ms {
            estimate.record(Duration::from_millis(*ms));
            estimate.record(Duration::ZERO);
            estimate.end_period();
        }
        estimate.expected().as_millis()
    }

    #[test]
    fn a_lasting_delay_counts_in_full_and_a_stall_only_if_it_repeats() {
        assert_eq!(expected_after(&[150]), 150);
        assert_eq!(expected_after(&[1, 1, 150, 150]), 150);
        assert_eq!(expected_after(&[1, 1, 3_000]), 1);
        assert_eq!(expected_after(&[2_000, 1, 1, 3_000, 1]), 500);
        assert_eq!(expected_after(&[60_000, 60_000]), knob::round_max().as_millis());
    }

    #[test]
    fn frequent_stalls_count_in_full_between_them() {
        let mut estimate = DelayEstimate::default();
        let frequent_ms = [80, 1, 1, 80, 1, 1, 80, 1, 1].map(|ms| {
            estimate.record(Duration::from_millis(ms));
            estimate.end_period();
            estimate.frequent().as_millis()
        });
        assert_eq!(frequent_ms[4..], [20, 20, 80, 80, 80]);
    }

    #[test]
    fn an_old_delay_is_dropped() {
        assert_eq!(expected_after(&[400, 400, 1, 1]), 100);
        assert_eq!(expected_after(&[400, 400, 1, 1, 1, 1, 1, 1, 1, 1, 1]), 1);
        let mut idle = DelayEstimate::default();
        idle.record(Duration::from_secs(1));
        (0..PERIODS_KEPT).for_each(|_| idle.end_period());
        assert_eq!(idle.expected(), Duration::ZERO);
    }
}
