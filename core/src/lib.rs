//! The core of ShardForge: Raft, shards, transactions and SQL as one deterministic state machine.
//!
//! The core does no I/O. It opens no sockets or files, reads no clock, starts no threads and draws no random seeds.
//! Time and seeds are arguments. Actions to perform are returned as values (effects). The crate `shardforge-io-real`
//! performs them with sockets and disks, and `shardforge-io-sim` in a simulation.
//!
//! The core has eleven crates. This one contains [`node`] and [`api`], and re-exports the others for the shells.
//!
//! ```text
//! core ── session ── ddl ── execute ── pg-catalog ── sql ─┬─ planner ─┬─ parser ─┬─ base
//!                                                         │           └─ value ──┤
//!                                                         └─ kv ─────────────────┘
//! ```
//!
//! # Path of a statement
//!
//! | step | module | result |
//! |---|---|---|
//! | pass a client's message to the node | [`node`] | [`Input`] with a [`ClientRequest`] |
//! | parse the text | [`parser`] | [`Statement`] |
//! | resolve names and types | [`planner::bind`] | [`BoundStatement`] |
//! | select indexes and operators | [`planner::optimize`] | [`Plan`] |
//! | run the plan | [`execute`] | reads and writes of a [`Transaction`] |
//! | send them to the leaders of shards | [`txn`] | [`ShardRequest`] |
//! | check a commit for conflicts | [`replica`] | [`Command`] |
//! | replicate the command | [`raft`] | a committed log entry |
//! | apply it | [`replica::machine`] | [`WriteBatch`] |
//! | reply to the client | [`node`] | [`Effect`] with [`ClientReply`]s |
//!
//! The pages in `docs/tour` describe these steps.
//!
//! [`Input`]: node::input::Input
//! [`ClientRequest`]: sql::protocol::ClientRequest
//! [`Statement`]: parser::ast::Statement
//! [`BoundStatement`]: planner::bind::BoundStatement
//! [`Plan`]: planner::plan::Plan
//! [`Transaction`]: txn::transaction::Transaction
//! [`ShardRequest`]: replica::request::ShardRequest
//! [`Command`]: replica::command::Command
//! [`WriteBatch`]: storage::port::WriteBatch
//! [`Effect`]: node::effect::Effect
//! [`ClientReply`]: sql::protocol::ClientReply
//!
//! # Example
//!
//! A node in memory that executes SQL. The loop passes inputs to the node and performs its effects.
//!
//! ```
//! use std::collections::VecDeque;
//!
//! use shardforge_core::base::id::{NodeId, SessionId};
//! use shardforge_core::base::time::Now;
//! use shardforge_core::node::effect::Effect;
//! use shardforge_core::node::input::Input;
//! use shardforge_core::node::{CoreConfig, Node, Seed};
//! use shardforge_core::sql::protocol::{ClientReply, ClientRequest};
//! use shardforge_core::storage::memory::MemoryStores;
//!
//! let mut now = Now::default();
//! let config = CoreConfig { single_node: true, ..CoreConfig::default() };
//! let mut node = Node::new(NodeId::machine(1), config, Seed(7), now);
//! let mut stores = MemoryStores::default();
//!
//! let session = SessionId(1);
//! let (user, database) = ("postgres".to_owned(), "postgres".to_owned());
//! let mut requests = VecDeque::from([
//!     ClientRequest::Startup { user, database, parameters: Vec::new() },
//!     ClientRequest::Query("CREATE TABLE t (id int PRIMARY KEY, v text)".to_owned()),
//!     ClientRequest::Query("INSERT INTO t VALUES (1, 'hello')".to_owned()),
//!     ClientRequest::Query("SELECT v FROM t WHERE id = 1".to_owned()),
//! ]);
//!
//! let mut inputs = VecDeque::from([Input::Booted(Default::default())]);
//! let mut row = Vec::new();
//! while row.is_empty() {
//!     let input = inputs.pop_front().unwrap_or_else(|| {
//!         // Nothing has happened, so wait for the next timer.
//!         now.mono = node.deadline().map_or(now.mono, |deadline| now.mono.max(deadline.at));
//!         Input::DeadlineReached
//!     });
//!     for effect in node.handle(now, input) {
//!         match effect {
//!             Effect::AppendLog { ticket, .. } => inputs.push_back(Input::LogPersisted { ticket }),
//!             Effect::Storage(effect) => {
//!                 inputs.extend(stores.perform(effect).map(Input::StorageCompleted));
//!             }
//!             Effect::ServiceChanged(true) => {
//!                 inputs.push_back(Input::ClientConnected { session, origin: Default::default() });
//!                 let request = requests.pop_front().unwrap();
//!                 inputs.push_back(Input::ClientRequested { session, request });
//!             }
//!             Effect::AnswerClient { replies, .. } => for reply in replies {
//!                 match reply {
//!                     ClientReply::DataRows(rows) => row = rows.bytes.to_vec(),
//!                     ClientReply::ReadyForQuery(_) => inputs.extend(
//!                         requests.pop_front().map(|request| Input::ClientRequested { session, request }),
//!                     ),
//!                     ClientReply::Error(error) => panic!("{error:?}"),
//!                     _ => {} // descriptions and command tags
//!                 }
//!             },
//!             _ => {} // log lines
//!         }
//!     }
//! }
//! assert!(row.ends_with(b"hello"));
//! ```

// The compiler follows the nested futures of a statement down to its requests, to compute their layout.
#![recursion_limit = "256"]
#![forbid(unsafe_code)]

pub mod api;
pub mod node;

pub use shardforge_base as base;
pub use shardforge_base::auth;
pub use shardforge_execute as execute;
pub use shardforge_kv::probe;
pub use shardforge_kv::{knob, mark, mvcc, raft, recovery, replica, shard, step, storage, txn};
pub use shardforge_parser as parser;
pub use shardforge_pg_catalog::{fuzz, replication, view_sources};
pub use shardforge_planner as planner;
pub use shardforge_sql as sql;
pub use shardforge_value as value;
