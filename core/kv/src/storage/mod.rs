//! Storage interface: requests and replies for the key-value store, and the log format.
//!
//! Layer 1. This module does not access disks. The shells do, and return the results.

pub mod chunk;
pub mod compute;
pub mod garbage;
mod history;
pub mod log;
pub mod memory;
pub mod packed;
pub mod port;
pub mod provisional;
pub mod versioned;
