//! The API for callers without a PostgreSQL connection: gRPC, HTTP and the bulk protocol.
//!
//! A call is one [`message::ApiRequest`] with its credential. This module turns it into the messages of an ordinary session, so
//! privileges, limits and cancellation are those of PostgreSQL's protocol. A front end only encodes and decodes.
//!
//! # Invariants
//!
//! * A call outside of a transaction has a new session, so no setting reaches another call.
//! * An error other than 40003 means that the call has committed nothing.
//! * A transaction or cursor belongs to one role, and serves one call at a time.

pub mod budget;
pub mod bulk;
mod call;
pub mod message;
mod parked;
pub mod program_sql;
pub(crate) mod server;
mod statements;
mod transfer;
