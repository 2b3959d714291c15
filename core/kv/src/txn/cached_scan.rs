//! Scans that do not wait: this node leads the shards, and has their rows in its cache.
//!
//! The rows of one shard are decoded where they are cached. Those of several shards are copied into one buffer and sorted.

use std::ops::Range;

use super::merged_scan::share;
use super::scan::after;
use super::transaction::{Phase, Transaction};
use super::types::{CommandNumber, ScanRequest};
use crate::knob;
use crate::mvcc::version;
use crate::replica::range_cache::RowRef;
use crate::replica::request::SpanRead;
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;
use shardforge_base::work;

/// Reads up to so many rows of a span in the shard at a position, and returns the unread rest. `None` if it would have to wait.
type ReadShard<'a> =
    dyn Fn(usize, &Span, usize, &mut dyn FnMut(RowRef<'_>)) -> Option<Option<Span>> + 'a;

/// The position of a row in a buffer.
struct GatheredRow {
    /// The first bytes of the key that differ within the span. They decide most comparisons.
    head: u64,
    key: Range<usize>,
    value_end: usize,
}

/// Returns the 8 bytes of a key from an offset on, with zeros after its end.
fn head(key: &[u8], offset: usize) -> u64 {
    let rest = key.get(offset..).unwrap_or_default();
    let bytes = rest.iter().take(8).zip((0..8).rev());
    bytes.fold(0, |head, (byte, place)| head | u64::from(*byte) << (8 * place))
}

/// Passes the values of the first rows of several shards to `visit`, in scan order. Returns the unread rest of the span.
///
/// Returns `None` without a call of `visit` if a shard would have to wait, or if most rows would be read in vain.
fn gather(
    request: &ScanRequest,
    shards: usize,
    read: &ReadShard<'_>,
    visit: &mut dyn FnMut(&[u8]),
) -> Option<Option<Span>> {
    let ScanRequest { ref span, reverse, rows_max, .. } = *request;
    let common = span.start.0.iter().zip(&span.end.0).take_while(|(a, b)| a == b).count();
    let mut bytes = Vec::with_capacity(8 << 10);
    let mut rows = Vec::with_capacity(rows_max);
    // The batch ends where a shard has unread keys. So the next shards need not be read beyond that.
    let mut known = span.clone();
    let share = share(rows_max, shards).min(rows_max);
    for shard in 0..shards {
        let rest = read(shard, &known, share, &mut |row| {
            let key = bytes.len()..bytes.len() + row.key.len();
            bytes.extend_from_slice(row.key);
            bytes.extend_from_slice(row.value);
            rows.push(GatheredRow { head: head(row.key, common), key, value_end: bytes.len() });
        })?;
        if knob::gathered_bytes_max() < bytes.len() {
            return None;
        } else if rest.is_some() {
            known = known.scanned(rest.as_ref(), reverse);
        }
    }
    let key = |row: &GatheredRow| &bytes[row.key.clone()];
    let read_rows = rows.len();
    work::charge(work::COMPARISON * read_rows as u64);

    // Keep only the rows in the part of the span that all shards have covered.
    if known != *span {
        rows.retain(|row| known.contains(key(row)));
    }
    if 2 * rows.len() < read_rows {
        return None;
    }

    // Sort the rows. Most comparisons need only the first bytes after the common prefix.
    rows.sort_unstable_by(|a, b| a.head.cmp(&b.head).then_with(|| key(a).cmp(key(b))));
    if reverse {
        rows.reverse();
    }
    rows.iter().take(rows_max).for_each(|row| visit(&bytes[row.key.end..row.value_end]));
    Some(Some(match rows.get(rows_max) {
        Some(_) => after(span, &Key::from(key(&rows[rows_max - 1]).to_vec()), reverse),
        None if known == *span => return Some(None),
        None if reverse => Span { start: span.start.clone(), end: known.start },
        None => Span { start: known.end, end: span.end.clone() },
    }))
}

impl Transaction {
    /// Scans a span without locks and without waiting. Passes the rows to `visit` and returns the unread rest of the
    /// span. The request asks for at least one row.
    ///
    /// Returns `None` if it would have to wait, or if the transaction has written in the span. Ignore the rows passed to
    /// `visit` then.
    pub fn try_scan(
        &self,
        request: &ScanRequest,
        command: CommandNumber,
        visit: &mut dyn FnMut(&[u8]),
    ) -> Option<Option<Span>> {
        let ScanRequest { index_ref, route, ref span, reverse, rows_max, .. } = *request;
        let router = &self.source.router;
        let shards = router.cache().map().route(index_ref, route);

        // The cache suffices only if the transaction has a timestamp, and no write or cursor affects the span.
        let at = {
            let state = self.state.borrow();
            let free = state.phase == Phase::Active
                && !state.buffer.touches(span)
                && !state.hides(index_ref, command)
                && !state.cursors.iter().any(|cursor| cursor.continues_with(span));
            Some(state.read_point(command).at)
                .filter(|at| free && *at != Timestamp::ZERO && !state.is_early(*at))?
        };

        // Read one shard directly, or merge the rows of several.
        let mut sound = true;
        let mut show = |value: &[u8]| match version::split(value) {
            Ok((header, row)) if !header.tombstone => visit(row),
            Ok(_) | Err(_) => sound = false, // `scan` reports the error
        };
        let read = |shard: usize, span: &Span, rows_max, visit: &mut dyn FnMut(RowRef<'_>)| {
            let shard = shards[shard];
            let reader = self.as_ref();
            self.count_read(shard, false);
            router.try_scan(&SpanRead { shard, reader, span, at, reverse, rows_max }, visit)
        };
        let rest = match shards.len() {
            0 => return None,
            1 => read(0, span, rows_max, &mut |row| show(row.value))?,
            count => gather(request, count, &read, &mut show)?,
        };
        if !sound {
            return None;
        }

        // Add the covered part of the span to the read set.
        if !self.options.read_only {
            let covered = span.scanned(rest.as_ref(), reverse);
            let reads = &mut self.state.borrow_mut().reads;
            shards.iter().for_each(|shard| reads.note(*shard, index_ref, covered.clone(), at));
        }
        Some(rest.filter(|rest| !rest.is_empty()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use shardforge_base::routing::{IndexRef, Route};

    /// Answers as a shard with these keys would. The value of a row is its key.
    fn answer(
        mut keys: Vec<&[u8]>,
        span: &Span,
        reverse: bool,
        rows_max: usize,
        visit: &mut dyn FnMut(RowRef<'_>),
    ) -> Option<Span> {
        keys.retain(|key| span.contains(key));
        if reverse {
            keys.reverse();
        }
        keys.iter()
            .take(rows_max)
            .for_each(|key| visit(RowRef { key, at: Timestamp(1), value: key }));
        keys.get(rows_max).map(|_| after(span, &keys[rows_max - 1].to_vec().into(), reverse))
    }

    /// Keys with few letters, so that they share their heads, and some are prefixes of others.
    fn owned_keys() -> impl Strategy<Value = BTreeMap<Vec<u8>, usize>> {
        let key = (0..10usize, prop::collection::vec(0..3u8, 0..5));
        let key = key.prop_map(|(zeros, end)| [vec![7], vec![0; zeros], end].concat());
        prop::collection::btree_map(key, 0..4usize, 0..200)
    }

    proptest! {
        #[test]
        fn a_batch_has_exactly_the_rows_before_its_rest(owners in owned_keys(), rows_max in 1..80usize, reverse: bool) {
            let span = Span { start: vec![7].into(), end: vec![7, 9].into() };
            let (index_ref, route) = (IndexRef::default(), Route::All);
            let request = ScanRequest { index_ref, route, span: span.clone(), reverse, rows_max };
            let read = |shard, span: &Span, rows_max, visit: &mut dyn FnMut(RowRef<'_>)| {
                let shard_keys = owners.iter().filter(|(_, owner)| **owner == shard);
                Some(answer(shard_keys.map(|(key, _)| &key[..]).collect(), span, reverse, rows_max, visit))
            };
            let mut rows = Vec::new();
            let Some(rest) = gather(&request, 4, &read, &mut |row| rows.push(row.to_vec())) else {
                prop_assert!(rows.is_empty() && rows_max < 4 * owners.len());
                return Ok(());
            };
            let covered = span.scanned(rest.as_ref(), reverse);
            let mut expected: Vec<_> = owners.keys().filter(|key| covered.contains(key)).cloned().collect();
            if reverse {
                expected.reverse();
            }
            prop_assert!(rows.len() <= rows_max && (rest.is_none() || !rows.is_empty()));
            prop_assert_eq!(rows, expected);
        }
    }
}
