//! planner.

#![forbid(unsafe_code)]

pub mod bind;
pub mod catalog;
pub mod optimize;
pub mod plan;
