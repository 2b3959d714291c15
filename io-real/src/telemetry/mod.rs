//! The log files and traces of a node. `docs/operations/monitoring.md` describes them.
//!
//! Each has a thread with a bounded queue. A full queue drops records and counts them, so a statement never waits.

pub mod files;
#[cfg(feature = "rocksdb")]
pub mod traces;
