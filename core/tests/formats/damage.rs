//! Tests the decoding of descriptors: defaults, unknown fields, and damaged bytes.

use shardforge_core::base::codec::CodecError;
use shardforge_core::planner::catalog::descriptor::TableDescriptor;
use shardforge_core::planner::catalog::system_table::Descriptor;

use crate::{objects, values};

fn row() -> Vec<u8> {
    objects::table(values::table()).encode().to_vec()
}

fn position(row: &[u8], name: &str) -> Option<usize> {
    row.windows(name.len()).position(|bytes| bytes == name.as_bytes())
}

#[test]
fn a_default_is_not_written() {
    let plain = values::table();
    assert_eq!(position(&plain.encode(), "upgrade_test"), None);
    let changed = TableDescriptor { upgrade_test: true, ..plain };
    assert!(position(&changed.encode(), "upgrade_test").is_some());
    assert_eq!(TableDescriptor::decode(&changed.encode()), Ok(changed));
}

/// Each of these fields has a default, so only its new name can be the reason.
#[test]
fn an_unknown_field_is_refused_at_each_level() {
    for name in ["triggers", "generated", "is_covering", "replaces", "no_inherit", "copies"] {
        let mut row = row();
        let at = position(&row, name).unwrap();
        row[at] = b'x';
        assert!(TableDescriptor::decode(&row).is_err(), "{name}");
    }
}

#[test]
fn a_shorter_or_longer_row_is_refused() {
    let row = row();
    for len in 0..row.len() {
        assert!(TableDescriptor::decode(&row[..len]).is_err(), "{len} bytes");
    }
    let longer = [&row[..], &[0]].concat();
    assert_eq!(
        TableDescriptor::decode(&longer),
        Err(CodecError::Malformed("bytes after the value"))
    );
}

/// The insertions are a string, bytes, an array and a map of the largest length, and deeply nested arrays.
#[test]
fn false_lengths_and_deep_nesting_are_refused() {
    let row = row();
    let lengths = [0xdb, 0xc6, 0xdd, 0xdf].map(|marker| vec![marker, 0xff, 0xff, 0xff, 0xff]);
    for inserted in lengths.into_iter().chain([vec![0x91; 10_000]]) {
        for at in 0..row.len() {
            let damaged = [&row[..at], &inserted, &row[at..]].concat();
            assert!(TableDescriptor::decode(&damaged).is_err(), "at byte {at}");
        }
    }
}
