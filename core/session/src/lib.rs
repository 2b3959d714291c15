//! Sessions: the PostgreSQL protocol after the messages are decoded. There is one session for each client.
//!
//! Each session runs as one asynchronous task (`session`). It takes a message from its inbox, executes it and sends
//! the replies. It manages transaction blocks, settings and prepared statements. The crates `execute` and `ddl` run the
//! statements themselves. The module `routine` runs functions in SQL and PL/pgSQL, and triggers.
//!
//! # Example
//!
//! A session needs a node, so the program for this example is in the documentation of `shardforge-core`. Its client sends
//! `INSERT INTO t VALUES (1, 'hello')`.
//!
//! 1. `simple.rs` receives a [`shardforge_sql::protocol::ClientRequest::Query`].
//! 2. `cache.rs` looks for the text without its literals. Only a new text is parsed.
//! 3. `run.rs` begins a transaction. `core/execute/src/planned.rs` plans the statement with that transaction's catalog.
//! 4. `core/execute/src/write.rs` checks the row, and puts it and its index entries into the transaction's buffer.
//!    `core/sql/src/store/table_access.rs` encodes them.
//! 5. `transaction.rs` commits. After a conflict, the session repeats the statement from step 3.
//! 6. `replies.rs` collects the tag `INSERT 0 1` and [`shardforge_sql::protocol::ClientReply::ReadyForQuery`] for the node.

// The compiler follows the nested futures of a statement down to its requests, to compute their layout.
#![recursion_limit = "256"]
#![forbid(unsafe_code)]

mod applier;
mod by_name;
mod cache;
mod copy;
mod cursor;
mod declared;
mod describe;
mod early;
mod extended;
mod fast_path;
mod function_call;
mod inbox;
mod index_jobs;
pub mod instance;
pub mod internal_session;
pub mod login;
pub mod majority;
mod memory;
mod modes;
mod notify;
mod observe;
pub mod ports;
mod prepared;
mod procedure;
mod read_ahead;
mod replay;
mod replication;
mod replies;
mod retry;
mod routine;
mod run;
mod savepoint;
mod schema;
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
