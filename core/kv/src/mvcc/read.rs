//! Requests to read versions from a store, and functions that unpack the replies.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::knob;
use crate::storage::garbage::belongs_to;
use crate::storage::packed::{PackedPairs, Packer};
use crate::storage::port::{Family, ReadReply, ReadRequest, Version};
use shardforge_base::id::IndexId;
use shardforge_base::key::HashRange;
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;

/// Returns the family that stores the versions of an index. Index 0 is the table's own rows.
pub const fn family_of(index: IndexId) -> Family {
    if index.0 == 0 { Family::Data } else { Family::Index }
}

/// Requests the newest versions of keys at or below `at`.
pub fn versions_at(family: Family, keys: &[Key], at: Timestamp) -> ReadRequest {
    let keys = keys.iter().map(|key| key.0.clone()).collect();
    ReadRequest::VersionsAt { family, keys, at }
}

/// Requests the first part of a span as of `at`, limited in rows and bytes.
pub fn scan_at(
    family: Family,
    span: Span,
    at: Timestamp,
    reverse: bool,
    rows_max: usize,
) -> ReadRequest {
    let rows_max = rows_max.clamp(1, knob::scan_rows_max());
    let bytes_max = knob::scan_bytes_max();
    ReadRequest::ScanVersions { family, span, at, reverse, rows_max, bytes_max }
}

/// Unpacks the reply to [`versions_at`] for `asked` keys.
///
/// # Panics
///
/// If the reply belongs to another request.
pub fn expect_versions(reply: ReadReply, asked: usize) -> Vec<Option<Version>> {
    let ReadReply::Versions(versions) = reply else {
        panic!("the store returned the reply of another request")
    };
    assert_eq!(versions.len(), asked, "the store returned another number of versions");
    versions
}

/// Unpacks the reply to [`scan_at`]: the versions, the rest of the span, and whether all versions are the newest of
/// their keys.
///
/// # Panics
///
/// If the reply belongs to another request.
pub fn expect_rows(reply: ReadReply) -> (Vec<(Bytes, Version)>, Option<Span>, bool) {
    let ReadReply::VersionRows { rows, resume, newest } = reply else {
        panic!("the store returned the reply of another request")
    };
    (rows, resume, newest)
}

/// Unpacks the reply to `ChangedIn`: the change found, and the rest of the span if it was not searched to its end.
///
/// # Panics
///
/// If the reply belongs to another request.
pub fn expect_changed(reply: ReadReply) -> (Option<(Bytes, Timestamp)>, Option<Span>) {
    let ReadReply::Changed { found, resume } = reply else {
        panic!("the store returned the reply of another request")
    };
    (found, resume)
}

/// Unpacks the reply to `Filtered`: the reply to the read itself, and the pending batches that it has skipped.
///
/// # Panics
///
/// If the reply belongs to another request.
pub fn expect_filtered(reply: ReadReply) -> (ReadReply, BTreeSet<Timestamp>) {
    let ReadReply::Filtered { reply, skipped } = reply else {
        panic!("the store returned the reply of another request")
    };
    (*reply, skipped)
}

/// Returns the packed versions that belong to a shard with these hashes.
pub fn packed_within(hashes: HashRange, rows: &PackedPairs) -> PackedPairs {
    let mut packer = Packer::default();
    let rows_in_range = rows.iter().filter(|(key, value)| belongs_to(hashes, key, value));
    rows_in_range.for_each(|(key, value)| packer.put([key, &[]], [value, &[]]));
    packer.take()
}

/// Removes the versions with other hashes from the reply to a read. `keys` are those of `VersionsAt`.
///
/// Other replies may still show such versions. They were written before the split, and can only cause a needless conflict.
pub fn hide_others(hashes: HashRange, keys: &[Bytes], reply: &mut ReadReply) {
    match reply {
        ReadReply::Versions(versions) => {
            for (key, version) in keys.iter().zip(versions) {
                version.take_if(|version| !belongs_to(hashes, key, &version.value));
            }
        }
        ReadReply::VersionRows { rows, .. } => {
            rows.retain(|(key, version)| belongs_to(hashes, key, &version.value))
        }
        ReadReply::Block(rows, _) => *rows = packed_within(hashes, rows),
        ReadReply::Filtered { reply, .. } => hide_others(hashes, keys, reply),
        ReadReply::Value(_) | ReadReply::Pairs { .. } | ReadReply::Changed { .. } => {}
    }
}
