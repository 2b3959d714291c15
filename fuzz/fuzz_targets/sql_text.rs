//! Fuzz target: the input is a SQL text that is parsed, bound and planned.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| shardforge_core::fuzz::sql_text(data));
