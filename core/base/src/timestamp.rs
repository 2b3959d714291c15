//! Transaction timestamps, granted by the timestamp oracle. They determine the order of all transactions.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Number of bits of the logical part.
pub const LOGICAL_BITS: u32 = 18;

/// A timestamp: `unix_ms << 18 | logical`. Only the oracle grants timestamps. The physical part is approximate, and
/// correctness does not depend on it.
#[derive(
    Clone, Copy, Debug, Default, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize,
)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// Below every granted timestamp.
    pub const ZERO: Self = Self(0);
    /// Above every granted timestamp.
    pub const MAX: Self = Self(u64::MAX);

    /// Returns the first timestamp of a millisecond since the Unix epoch.
    pub const fn from_unix_ms(unix_ms: u64) -> Self {
        Self(unix_ms << LOGICAL_BITS)
    }

    /// Returns the physical part: milliseconds since the Unix epoch.
    pub const fn unix_ms(self) -> u64 {
        self.0 >> LOGICAL_BITS
    }

    /// Returns the logical part: a counter within the millisecond.
    pub const fn logical(self) -> u64 {
        self.0 & ((1 << LOGICAL_BITS) - 1)
    }

    /// Returns the next timestamp.
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// Returns the previous timestamp, or zero for zero.
    pub const fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "@{}.{}", self.unix_ms(), self.logical())
    }
}
