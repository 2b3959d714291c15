//! Implements openraft's async runtime on top of the stepper.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::time::Duration;

use openraft_rt::{AsyncRuntime, OptionalSend};
use rand_core::TryRng;

use super::runtime_channel::{StepMpsc, StepOneshot, StepWatch};
use crate::step::{Elapsed, JoinError, Mutex, SlowSleep, StepHandle, TaskHandle, Timeout, ambient};
use shardforge_base::time::Mono;

/// Runtime of the stepper that is currently entered. It has no state, because openraft calls static methods.
#[derive(Debug)]
pub(super) struct StepRuntime;

/// A time on the stepper's slow clock.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub(super) struct StepInstant(pub(super) Mono);

impl Add<Duration> for StepInstant {
    type Output = Self;
    fn add(self, rhs: Duration) -> Self {
        Self(self.0 + rhs)
    }
}

impl AddAssign<Duration> for StepInstant {
    fn add_assign(&mut self, rhs: Duration) {
        *self = *self + rhs;
    }
}

impl Sub<Duration> for StepInstant {
    type Output = Self;
    fn sub(self, rhs: Duration) -> Self {
        Self(self.0 - rhs)
    }
}

impl SubAssign<Duration> for StepInstant {
    fn sub_assign(&mut self, rhs: Duration) {
        *self = *self - rhs;
    }
}

impl Sub<Self> for StepInstant {
    type Output = Duration;
    fn sub(self, rhs: Self) -> Duration {
        self.0.since(rhs.0)
    }
}

impl openraft_rt::Instant for StepInstant {
    fn now() -> Self {
        Self(ambient::current().slow_now())
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        Some(*self + duration).filter(|later| *later - *self == duration)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        Some(*self - duration).filter(|earlier| *self - *earlier == duration)
    }
}

/// Random numbers from the stepper's generator.
pub(super) struct StepRng(StepHandle);

impl TryRng for StepRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok((self.0.random_u64() >> 32) as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(self.0.random_u64())
    }

    fn try_fill_bytes(&mut self, dst: &mut [u8]) -> Result<(), Infallible> {
        for chunk in dst.chunks_mut(8) {
            let word = self.0.random_u64().to_le_bytes();
            chunk.copy_from_slice(&word[..chunk.len()]);
        }
        Ok(())
    }
}

impl AsyncRuntime for StepRuntime {
    type JoinError = JoinError;
    type JoinHandle<T: OptionalSend + 'static> = TaskHandle<T>;
    type Sleep = SlowSleep;
    type Instant = StepInstant;
    type TimeoutError = Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Timeout<T, SlowSleep>;
    type ThreadLocalRng = StepRng;
    type Mpsc = StepMpsc;
    type Watch = StepWatch;
    type Oneshot = StepOneshot;
    type Mutex<T: OptionalSend + 'static> = Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        ambient::current().spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        let step = ambient::current();
        step.slow_sleep_until(step.slow_now() + duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        ambient::current().slow_sleep_until(deadline.0)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        let step = ambient::current();
        step.slow_timeout_at(step.slow_now() + duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        ambient::current().slow_timeout_at(deadline.0, future)
    }

    fn is_panic(_join_error: &Self::JoinError) -> bool {
        // A panic in a task is not caught. It stops the process.
        false
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        StepRng(ambient::current())
    }

    fn new(_threads: usize) -> Self {
        Self
    }

    fn block_on<F, T>(&mut self, _future: F) -> T
    where
        F: Future<Output = T>,
    {
        unreachable!("the stepped runtime is driven by its node and never blocks")
    }

    /// Runs `f` at once, because the trait's default would start a thread.
    fn spawn_blocking<F, T>(f: F) -> impl Future<Output = Result<T, io::Error>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        std::future::ready(Ok(f()))
    }
}
