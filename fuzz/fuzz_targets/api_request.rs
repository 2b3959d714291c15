//! Fuzz target: the input is the body of a call of the API.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| shardforge_proto::fuzz::api_request(data));
