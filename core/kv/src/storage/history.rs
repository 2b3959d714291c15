//! Reads all versions between two timestamps, for backups.
//!
//! # Source
//!
//! The time-bound iterators of CockroachDB.

use super::versioned::{Cursor, Readable, SEEK, SkipPolicy, current_version, physical_key};
use crate::knob;
use crate::storage::port::{Family, ReadReply, StorageError, Version};
use crate::storage::provisional::{BatchState, BatchStates};
use shardforge_base::key::Span;
use shardforge_base::timestamp::Timestamp;
use shardforge_base::work;

/// Returns the first versions of a span that were committed after one timestamp and up to another one.
pub(super) fn scan(
    store: &impl Readable,
    family: Family,
    span: &Span,
    [after, up_to]: [Timestamp; 2],
    states: &BatchStates,
) -> Result<ReadReply, StorageError> {
    // A version of a spilled batch counts at the commit timestamp of its transaction, if there is one.
    let committed = |stored: Timestamp| {
        match states.get(&stored) {
            Some(BatchState::Pending(_) | BatchState::Aborted) => None,
            Some(BatchState::Committed(at)) => Some(*at),
            None => Some(stored),
        }
        .filter(|at| after < *at && *at <= up_to)
    };
    // A batch is stored below its commit.
    let floor = states
        .keys()
        .find(|batch_at| committed(**batch_at).is_some())
        .map_or(after, |batch_at| after.min(batch_at.previous()));
    let mut cursor = store.recent_cursor(family, floor);
    let mut skip = SkipPolicy::default();
    let mut rows = Vec::new();
    let mut bytes = 0;
    let mut passed = 0;
    let mut key = Vec::new();
    work::charge(SEEK);
    cursor.seek(&span.start.0);
    let resume = loop {
        let Some((found, stored)) =
            current_version(&cursor)?.filter(|version| *version.0 < *span.end.0)
        else {
            break None;
        };
        // Stop at the limits of one request, even in the middle of a key.
        if knob::versions_read_max() <= passed || knob::scan_bytes_max() <= bytes {
            break Some(Span { start: physical_key(found, stored).into(), end: span.end.clone() });
        }
        passed += 1;
        work::charge(work::VERSION);
        // The remaining versions of this key are too old.
        if stored <= floor {
            found.clone_into(&mut key);
            skip.skip_key(&mut cursor, &key);
            continue;
        }
        if let Some(timestamp) = committed(stored) {
            let value = cursor.value();
            bytes += found.len() + value.len();
            rows.push((physical_key(found, stored).into(), Version { timestamp, value }));
        }
        cursor.next();
    };
    Ok(ReadReply::VersionRows { rows, resume, newest: false })
}
