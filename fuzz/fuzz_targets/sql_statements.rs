//! Fuzz target: the input chooses SQL statements from a grammar, which a role without privileges sends to a node.

#![no_main]

#[path = "../statements/mod.rs"]
mod statements;

libfuzzer_sys::fuzz_target!(|data: &[u8]| statements::attack::sql_statements(data));
