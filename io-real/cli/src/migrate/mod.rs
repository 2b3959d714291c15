//! The command `migrate`: moves a running database of PostgreSQL into the cluster. See `docs/guides/migrate-live.md`.
//!
//! # Invariants
//!
//! - Its only state is a subscription in the cluster. So the command can be stopped and run again.
//! - The source accepts writes again if a cutover fails while that subscription exists.

mod command;
mod cutover;
mod follow;
mod schema;

pub(crate) use command::Migrate;
