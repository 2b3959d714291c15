//! A generated workload, and the model of SQL that checks it. `docs/simulation/model.md` describes both.
//!
//! The model uses no code of the server, and the checker only what clients have received.

mod changes;
mod claims;
mod client;
mod definitions;
mod design;
mod order;
mod queries;
mod realm;
mod state;
mod terms;
#[cfg(test)]
mod tests;
mod transactions;

pub(crate) use realm::{Realms, check, clients, create};
