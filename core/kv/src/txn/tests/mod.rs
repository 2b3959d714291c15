//! Tests of transactions on real replicas. The simulated Raft groups lose proposals and change leaders, requests are
//! delayed, repeated or lost, and clients disconnect.

mod advisory;
mod golden;
mod history;
mod old;
mod protocol;
mod router;
mod session;
mod table;
mod world;
