//! Basic types for all other modules: identifiers, keys, time, timestamps, limits, errors, byte formats, random
//! numbers.
//!
//! Layer 0. It imports no other module of the core.

#![forbid(unsafe_code)]

pub mod auth;
pub mod border;
pub mod budget;
pub mod buggify;
pub mod codec;
pub mod error;
pub mod format;
pub mod id;
pub mod identifier;
pub mod key;
pub mod keyword;
pub mod limit;
pub mod map;
pub mod privilege;
pub mod rng;
pub mod routing;
pub mod shared_map;
pub mod stack;
pub mod time;
pub mod timestamp;
pub mod trace;
pub mod work;
