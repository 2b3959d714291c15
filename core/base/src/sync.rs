//! Values that the cells of one node share: counters, budgets and caches. See `docs/decisions/1090-session-cells.md`.
//!
//! The simulator runs one input of one cell at a time, and the server runs several. So no result may depend on a value staying the
//! same between two accesses.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A lock for a few steps without an `.await`. A thread that takes it twice blocks for ever.
#[derive(Debug, Default)]
pub struct ShortLock<T>(Mutex<T>);

impl<T> ShortLock<T> {
    /// Creates an open lock.
    pub const fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    /// Blocks until the value is free. A panic of an earlier holder does not matter, because it has only ended its session.
    #[inline]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a copy of the value.
    pub fn get(&self) -> T
    where
        T: Copy,
    {
        *self.lock()
    }

    /// Replaces the value. The caller drops the old one without the lock.
    pub fn replace(&self, value: T) -> T {
        std::mem::replace(&mut self.lock(), value)
    }
}

/// A number that wraps around. It does not order other accesses.
#[derive(Debug, Default)]
pub struct SharedCounter(AtomicU64);

impl SharedCounter {
    /// Returns the number.
    #[inline]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Replaces the number.
    pub fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    /// Adds to the number, and returns the earlier one.
    #[inline]
    pub fn add(&self, count: u64) -> u64 {
        self.0.fetch_add(count, Ordering::Relaxed)
    }

    /// Replaces one part of a sum by another one.
    #[inline]
    pub fn exchange(&self, old: usize, new: usize) {
        self.add((new as u64).wrapping_sub(old as u64));
    }
}
