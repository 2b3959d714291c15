//! Layer 2: detection of failures, and the decisions that lead to recovery. The module `node` performs the actions.
//!
//! - [`health`] rates the disk and the speed of a node, and compares it with its peers.
//! - [`error`] names each problem, with its family and its recovery strategy.
//! - [`coordinator`] turns the current problems into alarms and actions.
//! - [`breaker`] stops calls to a node that does not answer.

pub mod breaker;
pub mod coordinator;
pub mod delay;
pub mod error;
pub mod health;
