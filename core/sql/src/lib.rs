//! The base of all crates that run SQL statements. This crate does not use Raft or other nodes directly.
//!
//! A module imports only the modules above it in this table. `core/tests/house/main.rs` checks this.
//!
//! | module | content |
//! |---|---|
//! | [`protocol`] | the requests of a client and their replies, without their bytes |
//! | [`store`] | reads and writes descriptors, sequences and rows through a transaction |
//! | [`context`] | what a running statement uses: settings, its transaction, the services of the node |

// The compiler follows the nested futures of a statement down to its requests, to compute their layout.
#![recursion_limit = "256"]
#![forbid(unsafe_code)]

pub mod context;
pub mod protocol;
pub mod store;
