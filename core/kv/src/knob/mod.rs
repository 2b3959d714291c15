//! Knobs: limits that are constant in production, and that each seed of a simulation draws.
//!
//! A knob is a function, such as [`lock_keep`]. It reads one number from a thread-local array. The server never changes
//! that array. A simulation enters the [`Knobs`] of a node around each of its inputs.
//!
//! # Invariants
//!
//! * A knob has one value for as long as a node's process runs.
//! * No knob changes a stored format, or the result of applying a log entry.
//! * Results are correct with all values that satisfy [`KNOB_BOUNDS`] and [`UNIFORM_KNOBS`].
//!
//! # Source
//!
//! The knobs of FoundationDB.

mod relation;
mod table;
mod value;

pub use relation::{KNOB_BOUNDS, UNIFORM_KNOBS};
pub use table::*;
pub(crate) use value::set_round_ms;
pub use value::{EnteredKnobs, Knob, Knobs};
