//! Macro tools: a TPC-B client that verifies its acknowledged transactions, a fault injector for real
//! processes, and a runner that compares servers. They use the program only through SQL, flags and signals.

pub mod beside;
pub mod chaos;
pub mod compare;
pub mod tpcb;
pub mod tpch;
