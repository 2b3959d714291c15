//! Clocks of a real machine and of the tokio runtime, read as the core's [`Now`].

use std::time::{Duration, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};
use shardforge_core::base::time::{Mono, Now, Wall};

/// The monotonic time when a clock is created. It is not zero because the core may subtract a timeout from it.
const FIRST_MOMENT: Mono = Mono(3_600_000_000_000);

/// A source of the current time.
pub trait Clock {
    /// Returns the current time. Read it after the input's bytes were received, never before.
    fn now(&self) -> Now;
}

/// The machine's clocks: `CLOCK_BOOTTIME`, which also counts while the machine is suspended, and the wall clock.
#[derive(Clone, Copy, Debug)]
pub struct BootClock {
    made_ns: u64,
}

impl Default for BootClock {
    fn default() -> Self {
        Self { made_ns: boot_ns() }
    }
}

fn boot_ns() -> u64 {
    let time = clock_gettime(ClockId::Boottime);
    u64::try_from(time.tv_sec).unwrap_or(0) * 1_000_000_000
        + u64::try_from(time.tv_nsec).unwrap_or(0)
}

impl Clock for BootClock {
    fn now(&self) -> Now {
        // The C library reads this clock, so that a test can preload another one.
        let wall = UNIX_EPOCH.elapsed().unwrap_or_default();
        Now {
            mono: FIRST_MOMENT + Duration::from_nanos(boot_ns().saturating_sub(self.made_ns)),
            wall: Wall(i64::try_from(wall.as_micros()).unwrap_or(i64::MAX)),
        }
    }
}

/// The clock of the tokio runtime, for simulations that control its time.
#[derive(Clone, Copy, Debug)]
pub struct RuntimeClock {
    origin: tokio::time::Instant,
    wall_at_origin_us: i64,
}

impl RuntimeClock {
    /// Creates a clock that shows `wall_us` now. Must be called inside a runtime.
    pub fn new(wall_us: i64) -> Self {
        Self { origin: tokio::time::Instant::now(), wall_at_origin_us: wall_us }
    }
}

impl Clock for RuntimeClock {
    fn now(&self) -> Now {
        let passed = self.origin.elapsed();
        let passed_us = i64::try_from(passed.as_micros()).unwrap_or(i64::MAX);
        Now {
            mono: FIRST_MOMENT + passed,
            wall: Wall(self.wall_at_origin_us.saturating_add(passed_us)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_go_forward_and_the_wall_clock_is_in_this_century() {
        let clock = BootClock::default();
        let first = clock.now();
        let second = clock.now();
        assert!(first.mono <= second.mono);
        assert!(FIRST_MOMENT <= first.mono, "earlier than the first moment");
        assert!(1_700_000_000_000_000 < first.wall.0);
    }
}
