//! The event loop: wait for an event or the node's deadline, read the clock, pass one input to the core, perform all
//! of its effects.
//!
//! One thread runs a cell and its sockets, and that of the storage cell reads the stores.
//! A task that has decoded a request calls the node
//! directly ([`NodeHandle::give`]) instead of sending it to another task. So a point read needs no task switch: one socket
//! read, one turn of the core, one socket write. [`Driver::run`] waits for deadlines and for answers of other
//! threads. [`Driver::hand_over`] passes on the log writes and replies of several turns together.

mod busy_poll;
mod cell;
mod mailbox;
mod node_handle;
#[cfg(test)]
mod tests;

pub use cell::{Cell, PeerSender};
pub use mailbox::Mailboxes;
pub use node_handle::{Driver, NodeHandle, call};
