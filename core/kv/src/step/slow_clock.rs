//! A second clock that runs slower while the network or the disks are slow.
//!
//! The timeouts of openraft are fixed when a group opens. It reads this clock, so they all grow and shrink together.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use super::{Sleep, StepHandle, Timeout};
use shardforge_base::time::Mono;

/// The slowdown of a clock that runs at the usual rate, in percent.
const USUAL_PERCENT: u64 = 100;

/// Converts between the boot clock and the slow clock.
#[derive(Clone, Copy)]
pub(super) struct SlowClock {
    /// The time of the boot clock since which the slowdown is unchanged.
    since: Mono,
    /// What the slow clock has shown then.
    shown: Mono,
    percent: u64,
}

impl Default for SlowClock {
    fn default() -> Self {
        Self { since: Mono::ZERO, shown: Mono::ZERO, percent: USUAL_PERCENT }
    }
}

impl SlowClock {
    fn at(self, now: Mono) -> Mono {
        let elapsed = now.0.saturating_sub(self.since.0);
        let slowed = match self.percent {
            USUAL_PERCENT => elapsed,
            percent => elapsed.saturating_mul(USUAL_PERCENT) / percent,
        };
        Mono(self.shown.0 + slowed)
    }

    /// Returns the first time of the boot clock at which the slow clock shows `deadline`.
    fn reaches(self, deadline: Mono) -> Mono {
        let left = deadline.0.saturating_sub(self.shown.0);
        let stretched = match self.percent {
            USUAL_PERCENT => left,
            percent => left.saturating_mul(percent).div_ceil(USUAL_PERCENT),
        };
        Mono(self.since.0.saturating_add(stretched))
    }
}

impl StepHandle {
    /// Lets `usual` on the slow clock last for `stretched` from now on. That clock never runs faster than the boot clock.
    pub fn set_slowdown(&self, usual: Duration, stretched: Duration) {
        let percent = u128::from(USUAL_PERCENT) * stretched.as_micros() / usual.as_micros().max(1);
        let percent = u64::try_from(percent).unwrap_or(u64::MAX).max(USUAL_PERCENT);
        let clock = SlowClock { since: self.now().mono, shown: self.slow_now(), percent };
        if percent != self.shared().slow_clock.get().percent {
            self.shared().slow_clock.set(clock);
        }
    }

    /// Returns the time of the slow clock.
    #[inline]
    pub fn slow_now(&self) -> Mono {
        self.shared().slow_clock.get().at(self.now().mono)
    }

    /// Returns how long a duration of the slow clock lasts at present.
    pub fn stretched(&self, duration: Duration) -> Duration {
        match self.shared().slow_clock.get().percent {
            USUAL_PERCENT => duration,
            percent => duration * u32::try_from(percent).unwrap_or(u32::MAX) / USUAL_PERCENT as u32,
        }
    }

    /// Waits until the slow clock shows `deadline`.
    pub fn slow_sleep_until(&self, deadline: Mono) -> SlowSleep {
        let sleep = self.sleep_until(self.shared().slow_clock.get().reaches(deadline));
        SlowSleep { deadline, sleep }
    }

    /// As [`Self::timeout_at`], with a deadline of the slow clock.
    pub fn slow_timeout_at<F: Future>(&self, deadline: Mono, future: F) -> Timeout<F, SlowSleep> {
        Timeout::new(self.slow_sleep_until(deadline), future)
    }
}

/// Waits for a time of the slow clock. It ends late if that clock becomes faster meanwhile, and never early.
pub struct SlowSleep {
    deadline: Mono,
    sleep: Sleep,
}

impl Future for SlowSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        ready!(Pin::new(&mut self.sleep).poll(cx));
        let stepper = self.sleep.stepper();
        if self.deadline <= stepper.slow_now() {
            return Poll::Ready(());
        }
        *self = stepper.slow_sleep_until(self.deadline);
        Pin::new(&mut self.sleep).poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_is_reached_at_the_first_time_that_shows_it() {
        for percent in [100, 101, 250, 3_333] {
            let clock = SlowClock { since: Mono(7_000), shown: Mono(5_000), percent };
            for deadline in (5_001..5_200).map(Mono) {
                let reached = clock.reaches(deadline);
                assert_eq!(clock.at(reached), deadline);
                assert!(clock.at(Mono(reached.0 - 1)) < deadline);
            }
        }
    }
}
