//! Session cells: further state machines of a node that run SQL sessions. See `docs/decisions/1090-session-cells.md`.
//!
//! - `cell`: the state machine
//! - `placement`: the cell of a new connection
//! - `proxy`: how a session cell reaches shards, workers and the audit log
//! - `publish`: what the storage cell sends to the others

mod cell;
mod placement;
mod proxy;
pub(super) mod publish;

pub use cell::SessionCell;
pub use placement::{default_cell_count, has_network_thread, place_connection};
