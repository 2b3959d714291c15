//! Ports for clients: the PostgreSQL protocol, and HTTP for metrics and health checks.

mod admission;
mod connection;
pub mod http;
pub mod pgwire;
pub mod scram;
mod sessions;

pub use connection::Connection;
pub use sessions::Sessions;

#[cfg(test)]
mod tests;
pub(crate) use admission::{TLS_RECORD, WaitBudget};
