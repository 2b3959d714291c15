//! Spans in which all keys are deleted, so that a scan begins behind their tombstones. The head of a queue is such a span.
//!
//! The range cache cannot do this alone: it answers no reader that is older than the last change near its rows.
//!
//! # Invariants
//!
//! * The spans do not overlap, and each is within one table or index.
//! * The newest version of each key in a span is a tombstone at or below its `since`.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::knob;
use crate::mvcc::version::is_tombstone;
use crate::storage::port::Version;
use bytes::Bytes;
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;

#[derive(Clone, Debug)]
struct DeadRange {
    end: Vec<u8>,
    since: Timestamp,
    tombstones: usize,
}

/// The spans by their starts.
#[derive(Debug, Default)]
pub(super) struct DeadRanges(BTreeMap<Vec<u8>, DeadRange>);

impl DeadRanges {
    /// Returns the start and the end of each span.
    pub(super) fn ends(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.0.iter().map(|(start, range)| (&start[..], &range.end[..]))
    }

    /// Returns the span that contains a key. With `is_end`, that is the one which contains the keys just before it.
    fn around(&self, key: &[u8], is_end: bool) -> Option<(&Vec<u8>, &DeadRange)> {
        let up_to =
            (Bound::Unbounded, if is_end { Bound::Excluded(key) } else { Bound::Included(key) });
        self.0
            .range::<[u8], _>(up_to)
            .next_back()
            .filter(|(_, range)| *key < *range.end || is_end && key == range.end)
    }

    /// Removes the keys from the start of a scan that have no row at `at`. The result may be empty.
    pub(super) fn trimmed(&self, mut span: Span, at: Timestamp, reverse: bool) -> Span {
        while let Some((start, range)) =
            self.around(if reverse { &span.end.0 } else { &span.start.0 }, reverse)
            && range.since <= at
            && !span.is_empty()
        {
            if reverse {
                span.end = start.clone().into()
            } else {
                span.start = range.end.clone().into()
            }
        }
        span
    }

    /// Records that the newest version of a key has changed.
    #[inline]
    pub(super) fn revive(&mut self, key: &[u8]) {
        if !self.0.is_empty() && self.around(key, false).is_some() {
            self.remove(key, &Key::from(key.to_vec()).successor().0);
            self.limit();
        }
    }

    /// Removes the spans of a table or an index.
    pub(super) fn remove_prefix(&mut self, prefix: &[u8]) {
        while let Some((start, _)) =
            self.0.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded)).next()
            && start.starts_with(prefix)
        {
            self.0.remove(&start.clone());
        }
    }

    /// Removes some keys from all spans.
    fn remove(&mut self, start: &[u8], end: &[u8]) {
        if let Some((_, last)) = self.around(end, false) {
            self.0.insert(end.to_vec(), last.clone());
        }
        while let Some((first, range)) =
            self.0.range_mut::<[u8], _>((Bound::Unbounded, Bound::Excluded(end))).next_back()
            && *start < *range.end
        {
            if **first < *start {
                range.end = start.to_vec();
            } else {
                let first = first.clone();
                self.0.remove(&first);
            }
        }
    }

    /// Takes the newest versions of all keys in a span. Records the span if they are all tombstones.
    pub(super) fn found(&mut self, span: &Span, rows: &[(Bytes, Version)]) {
        if rows.is_empty() || !rows.iter().all(|(_, version)| is_tombstone(&version.value)) {
            return;
        }
        let start = span.start.0.to_vec();
        let end = span.end.0.to_vec();
        let since = rows.iter().map(|(_, version)| version.timestamp).max().unwrap_or_default();
        self.remove(&start, &end);
        self.0.insert(start.clone(), DeadRange { end: end.clone(), since, tombstones: rows.len() });
        for (border, is_end) in [(start, true), (end, false)] {
            let next = |border: &Vec<u8>| {
                self.around(border, is_end)
                    .map(|(start, range)| if is_end { start } else { &range.end }.clone())
            };
            let is_small = self
                .around(&border, is_end)
                .is_some_and(|(_, range)| range.tombstones < knob::dead_range_tombstones_min());
            let border = std::iter::successors(Some(border), next).nth(if is_small {
                0
            } else {
                knob::dead_ranges_recent_max()
            });
            border.into_iter().for_each(|border| self.join_at(&border));
        }
        self.limit();
    }

    /// Joins the spans that meet at a key, unless a table or an index begins there.
    fn join_at(&mut self, border: &[u8]) {
        let Some((start, left)) =
            self.around(border, true).filter(|(start, _)| start.get(..8) == border.get(..8))
        else {
            return;
        };
        let start = start.clone();
        let left = left.clone();
        if let Some(DeadRange { end, since, tombstones }) = self.0.remove(border) {
            self.0.insert(
                start,
                DeadRange {
                    end,
                    since: since.max(left.since),
                    tombstones: tombstones.saturating_add(left.tombstones),
                },
            );
        }
    }

    /// Keeps the larger half of too many spans.
    fn limit(&mut self) {
        if knob::dead_ranges_max() < self.0.len() {
            let mut all: Vec<_> = std::mem::take(&mut self.0).into_iter().collect();
            all.sort_by_key(|(_, range)| range.tombstones);
            self.0.extend(all.split_off(knob::dead_ranges_max() / 2));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvcc::version::{VersionHeader, encode};
    use shardforge_base::rng::Rng;

    fn key(number: u64) -> Key {
        [[1; 8], number.to_be_bytes()].concat().into()
    }

    #[test]
    fn a_scan_skips_only_keys_that_were_deleted_before_it() {
        let mut rng = Rng::new(1);
        let mut dead = DeadRanges::default();
        let mut deleted = [None; 300];
        let mut skipped = 0;
        for now in 1..5_000 {
            let first = rng.below(290);
            let numbers = first..first + rng.between(1, 9);
            let revived = rng.below(600) as usize;
            let mut tombstone = |at: u64| {
                (
                    key(at).0,
                    Version {
                        timestamp: Timestamp(*deleted[at as usize].get_or_insert(now)),
                        value: encode(
                            VersionHeader { tombstone: true, ..VersionHeader::default() },
                            &[],
                        ),
                    },
                )
            };
            let rows: Vec<_> = numbers.clone().map(&mut tombstone).collect();
            dead.found(&Span { start: key(first), end: key(numbers.end) }, &rows);
            deleted.iter_mut().skip(revived).take(1).for_each(|deleted_at| *deleted_at = None);
            dead.revive(&key(revived as u64).0);
            let first = rng.below(250);
            let at = now.saturating_sub(rng.below(200));
            let rest = dead.trimmed(
                Span { start: key(first), end: key(first + 50) },
                Timestamp(at),
                rng.chance(0.5),
            );
            for number in (first..first + 50).filter(|number| !rest.contains(&key(*number).0)) {
                assert!(
                    deleted[number as usize].is_some_and(|since| since <= at),
                    "{number} at {at}"
                );
                skipped += 1;
            }
        }
        assert!(5_000 < skipped, "{skipped}");
    }
}
