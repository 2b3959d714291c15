//! Basic types for all other crates of the core. This crate uses none of them.
//!
//! | subject | modules |
//! |---|---|
//! | names of things | [`id`], [`key`], [`routing`], [`identifier`] |
//! | time and random numbers, which are arguments everywhere | [`time`], [`timestamp`], [`rng`] |
//! | errors with a SQLSTATE | [`error`] |
//! | stored bytes and their versions | [`codec`], [`mod@format`] |
//! | bounds of a statement | [`limit`], [`work`], [`budget`], [`heap`], [`stack`], [`border`] |
//! | maps whose order does not depend on the process | [`map`], [`shared_map`] |
//! | values that the cells of a node share | [`sync`] |
//! | roles, passwords and privileges | [`auth`], [`privilege`] |
//! | switches for tests | [`probe`] |
//!
//! # Example
//!
//! A phase that cannot pause, such as binding, runs within [`budget::bounded`]. Its loops report their steps and its
//! allocations their bytes. A phase that takes too much ends with an error, and the node continues.
//!
//! ```
//! use shardforge_base::budget;
//! use shardforge_base::error::SqlError;
//!
//! fn expand(copies: usize) -> Result<usize, SqlError> {
//!     budget::bounded(|| {
//!         (0..copies).for_each(|_| budget::build(1 << 20));
//!         Ok(copies)
//!     })
//! }
//!
//! assert_eq!(expand(2).unwrap(), 2);
//! assert_eq!(expand(1_000_000).unwrap_err().state.as_str(), "54000");
//! ```

#![forbid(unsafe_code)]

// It has no code, and selects the features of the libraries.
use shardforge_features as _;

pub mod auth;
pub mod border;
pub mod budget;
pub mod codec;
pub mod conninfo;
pub mod error;
pub mod escape;
pub mod format;
pub mod heap;
pub mod id;
pub mod identifier;
pub mod key;
pub mod keyword;
pub mod limit;
pub mod map;
pub mod privilege;
pub mod probe;
pub mod rng;
pub mod routing;
pub mod shared_map;
pub mod stack;
pub mod sync;
pub mod table_lock;
pub mod time;
pub mod timestamp;
pub mod trace;
pub mod work;
