//! One node of a cluster, as a state machine without I/O.
//!
//! A shell passes each [`input::Input`] to [`node::Node::handle`] and performs the returned [`effect::Effect`]s. It
//! uses the other modules of the core only for the values that these contain.
//!
//! - `boot`: recovery of the data directory, start of the shards
//! - `found`, `membership`, `identity`: creation of a cluster, its members, their durable records
//! - `topology`, `join`, `moves`, `replicas`, `leaders`: changes of the nodes, the replicas and the leaders
//! - `split`, `oversize`: splits of shards, and their causes
//! - `merge`, `undersize`: merges of shards, and their causes; `newborn`: the replicas that both create
//! - `quiet`: one message instead of the heartbeats of idle groups
//! - `closing`: closed timestamps for stale reads
//! - `host`: one shard's replica with its store, Raft group and state machine
//! - `duties`, `budgets`, `fences`, `collect`, `places`: periodic tasks
//! - `monitor`, `scrub`, [`repair`]: failure detection and recovery
//! - `old_disk`: starts from an old copy of the data directory
//! - [`salvage`]: recovery from the loss of a majority
//! - `peers`, `message`, `frame`, `window`, `questions`: messages between nodes
//! - `sessions`: SQL clients; [`cells`]: further threads for them
//! - [`admin`]: calls from operators
//! - `outbox`: collects the effects of one input
//! - `wiring`: implements the interfaces that the lower modules need

pub mod admin;
mod boot;
mod bootstrap;
mod broadcast;
mod budgets;
pub mod cells;
mod clocks;
mod closing;
pub mod config;
mod copied_directory;
mod delays;
mod dropped_tables;
pub mod effect;
mod elections;
mod fences;
pub mod frame;
mod gc;
mod host;
pub mod identity;
pub mod input;
mod join;
mod leaders;
mod links;
mod membership;
mod merge;
pub mod message;
mod monitor;
mod moves;
mod new_shards;
#[expect(clippy::module_inception, reason = "the file contains the type `Node`")]
pub mod node;
mod old_disk;
mod outbox;
pub mod overrides;
mod oversize;
mod peers;
mod periodic;
mod quiet;
pub mod repair;
mod replicas;
pub mod salvage;
mod saturation;
mod scrub;
mod sessions;
mod shared;
mod split;
mod topology;
mod undersize;
mod window;
mod wiring;

pub use config::{CoreConfig, Seed};
pub use node::{Effects, Node};
