//! Channels between tasks of one stepper. They need no locks, and wake tasks in FIFO order.

pub mod mpsc;
pub mod oneshot;
pub mod watch;
