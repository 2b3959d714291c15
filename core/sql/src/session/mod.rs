//! Sessions: the PostgreSQL protocol after the messages are decoded. There is one session for each client.
//!
//! Each session runs as one asynchronous task (`session`). It takes a message from its inbox, executes it and sends
//! the replies. It manages transaction blocks, settings and prepared statements. The module `execute` runs the
//! statements themselves.

mod applier;
mod cache;
mod copy;
mod cursor;
mod declared;
mod describe;
pub mod dialogue;
mod extended;
mod fast_path;
mod function_call;
mod inbox;
mod index_jobs;
pub mod instance;
pub mod login;
pub mod majority;
mod memory;
mod modes;
mod notify;
mod observe;
pub mod ports;
mod prepared;
mod procedure;
mod replay;
mod replication;
mod replies;
mod retry;
mod run;
mod savepoint;
mod schema;
#[expect(clippy::module_inception, reason = "the file has the name of its main type")]
mod session;
mod simple;
mod snapshot;
mod startup;
mod superuser;
mod temporary;
mod transaction;
mod two_phase;
mod utility;

pub use inbox::SessionHandle;
