//! Runs TPC-H on ShardForge and on PostgreSQL, and compares times, memory and rows. The servers take turns,
//! so that changes of the machine's load affect all of them.

pub mod large;
pub mod memory;
pub mod queries;
pub mod report;
pub mod run;
pub mod server;
pub mod tables;
