//! Sessions, and the execution of their statements in transactions. This crate does not use Raft or other nodes directly.
//!
//! A module imports only the modules above it in this table. `core/tests/house.rs` checks this.
//!
//! | module | content |
//! |---|---|
//! | [`protocol`] | the requests of a client and their replies, without their bytes |
//! | [`store`] | reads and writes descriptors, sequences and rows through a transaction |
//! | [`context`] | what a running statement uses: settings, its transaction, the services of the node |
//! | [`replication`] | recorded changes, replication slots and their streams |
//! | `pg_catalog` | the system views, and the functions that read the catalog or the session |
//! | `execute` | the operators of plans; writes with their indexes and constraints |
//! | `ddl` | schema changes |
//! | `routine` | functions in SQL and PL/pgSQL, and triggers |
//! | [`session`] | login, prepared statements, portals, transaction blocks and retries |
//!
//! # Example
//!
//! A session needs a node, so the program for this example is in the documentation of `shardforge-core`. Its client sends
//! `INSERT INTO t VALUES (1, 'hello')`.
//!
//! 1. `session/simple.rs` receives a [`protocol::ClientRequest::Query`].
//! 2. `session/cache.rs` looks for the text without its literals. Only a new text is parsed.
//! 3. `session/run.rs` begins a transaction. `execute/planned.rs` plans the statement with that transaction's catalog.
//! 4. `execute/write.rs` checks the row, and puts it and its index entries into the transaction's buffer.
//!    `store/table_access.rs` encodes them.
//! 5. `session/transaction.rs` commits. After a conflict, the session repeats the statement from step 3.
//! 6. `session/replies.rs` collects the tag `INSERT 0 1` and [`protocol::ClientReply::ReadyForQuery`] for the node.

// The compiler follows the nested futures of a statement down to its requests, to compute their layout.
#![recursion_limit = "256"]
#![forbid(unsafe_code)]

pub mod context;
pub(crate) mod ddl;
pub mod execute;
pub mod fuzz;
mod pg_catalog;
pub mod protocol;
pub mod replication;
pub(crate) mod routine;
pub mod session;
pub mod store;

pub use execute::upgrade::upgrade_definitions;
