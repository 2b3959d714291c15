//! Starts real nodes as child processes, for tests and benchmarks.
//!
//! A [`Cluster`] has a directory, ports and [`Node`]s. The processes end when it is dropped. Suites in other languages
//! get their nodes from the program `launcher` of this crate.
//!
//! ```no_run
//! # use shardforge_launcher::{Cluster, until};
//! let mut cluster = Cluster::temporary("target/release/shardforge", 3);
//! cluster.found();
//! let [one, two, _] = cluster.split();
//! one.psql("create table t as select 1");
//! one.kill();
//! until(|| two.try_psql("table t") == "1");
//! ```
//!
//! # Panics
//!
//! A function that returns no `Result` panics if it cannot use a file, start a process or finish within its time
//! limit. The cluster then prints the end of each log.

mod client;
mod cluster;
mod node;
mod wait;

pub use client::{get, http};
pub use cluster::Cluster;
pub use node::{Node, Security};
pub use rustix::process::Signal;
pub use wait::{Finish, Finished, LONG_LIMIT, until, until_within};
