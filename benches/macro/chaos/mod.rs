//! Fault injection for a real cluster of three nodes under load.

pub mod counter;
pub mod faults;
mod lag;
pub mod plan;
pub mod run;
pub mod undo;
