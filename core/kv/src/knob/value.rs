//! The values of the knobs on this thread, and the macro that declares knobs.

use std::cell::Cell;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::table::{KNOBS, PRODUCTION};

type Values = [u32; KNOBS.len()];

thread_local! {
    static CURRENT: Cell<Values> = const { Cell::new(PRODUCTION) };
    static ROUND_MS: Cell<u32> = const { Cell::new(0) };
}

/// The declaration of a knob.
#[derive(Clone, Debug)]
pub struct Knob {
    /// The name of its function.
    pub name: &'static str,
    /// Whether its values are milliseconds.
    pub is_time: bool,
    /// Its value in production.
    pub production: u32,
    /// The values that simulations draw. The values between these and that of production are legal too.
    pub range: RangeInclusive<u32>,
    /// A timeout grows by so many measured rounds: `StepHandle::round_ms`.
    pub rounds: u32,
}

/// A value for each knob.
#[derive(Clone, Debug)]
pub struct Knobs(Values);

impl Knobs {
    /// Returns the values that a function chooses.
    pub fn from_fn(value: impl Fn(&Knob) -> u32) -> Self {
        Self(std::array::from_fn(|at| value(&KNOBS[at])))
    }

    /// Uses these values on this thread until the result is dropped.
    pub fn enter(&self) -> EnteredKnobs {
        EnteredKnobs(CURRENT.replace(self.0))
    }
}

/// Restores the earlier values of the knobs when it is dropped, also after a panic.
#[derive(Debug)]
#[must_use]
pub struct EnteredKnobs(Values);

impl Drop for EnteredKnobs {
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}

#[inline]
pub(super) fn current(at: usize) -> u32 {
    CURRENT.with(|all| all.as_array_of_cells()[at].get())
}

#[inline]
pub(super) fn round_ms() -> u32 {
    ROUND_MS.get()
}

/// Sets the measured round by which the timeouts on this thread grow.
#[inline]
pub(crate) fn set_round_ms(round_ms: u32) {
    ROUND_MS.set(round_ms);
}

/// The type of a knob.
pub(super) trait KnobValue {
    const IS_TIME: bool = false;

    fn of(value: u32) -> Self;
}

impl KnobValue for Duration {
    const IS_TIME: bool = true;

    #[inline]
    fn of(value: u32) -> Self {
        Self::from_millis(value.into())
    }
}

macro_rules! numbers {
    ($($type:ty),*) => {$(
        impl KnobValue for $type {
            #[inline]
            fn of(value: u32) -> Self {
                value as $type
            }
        }
    )*};
}

numbers!(u16, u32, u64, i64, usize);

/// Declares a function for each knob, and the list of all.
macro_rules! knobs {
    ($($(#[$doc:meta])+ $name:ident: $type:ty = $production:expr, $range:expr $(, rounds $rounds:literal)?;)*) => {
        #[allow(non_camel_case_types)]
        enum Position {
            $($name),*
        }

        /// The declarations of all knobs.
        pub const KNOBS: &[Knob] = &[$(Knob {
            name: stringify!($name),
            is_time: <$type>::IS_TIME,
            production: $production as u32,
            range: $range,
            rounds: 0 $(+ $rounds)?,
        }),*];

        pub(super) const PRODUCTION: [u32; KNOBS.len()] = [$($production as u32),*];

        $(
            $(#[$doc])+
            #[inline]
            pub fn $name() -> $type {
                <$type>::of(current(Position::$name as usize) $(+ $rounds * super::value::round_ms())?)
            }
        )*
    };
}

pub(super) use knobs;
