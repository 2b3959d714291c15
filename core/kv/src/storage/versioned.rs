//! Reads versioned keys from an ordered store: the newest version at or below a timestamp, scans, changes in a
//! span.
//!
//! A version is stored under key ‖ !timestamp (8 bytes, big-endian), so that the newest version of a key comes
//! first. No key is a prefix of another, which `value::codec` ensures. So the versions of different keys do
//! not mix.
//!
//! Values are not interpreted. A tombstone is a value like any other.
//!
//! # Invariants
//!
//! * A point read costs one seek.
//! * Skipping all versions of a key costs a few steps and at most one seek. If many neighbouring keys have many
//!   versions, it costs one step and one seek for most of them.

use bytes::Bytes;

use super::packed::Packer;
use super::port::{Family, ReadReply, ReadRequest, StorageError, Version};
use crate::knob;
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;
use shardforge_base::{limit, work};

/// Work units charged for a seek.
pub(super) const SEEK: u64 = 10 * work::VERSION;
const TIMESTAMP_BYTES: usize = 8;

/// A position in one family of a store. Keys are in byte order.
pub trait Cursor {
    /// Moves to the first pair at or after `key`.
    fn seek(&mut self, key: &[u8]);
    /// Moves to the last pair at or before `key`.
    fn seek_for_prev(&mut self, key: &[u8]);
    /// Moves to the last pair.
    fn seek_to_last(&mut self);
    /// Moves to the next pair.
    fn next(&mut self);
    /// Moves to the previous pair.
    fn prev(&mut self);
    /// The current key. `None` before the first pair, after the last one, and after an error.
    fn key(&self) -> Option<&[u8]>;
    /// The current value. Empty if there is no current key.
    fn value(&self) -> Bytes;
    /// Appends the current value to `out`.
    fn copy_value(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.value());
    }

    /// Reports an error that has stopped the cursor. Call it when there is no current key.
    ///
    /// # Errors
    ///
    /// The error of the store.
    fn status(&self) -> Result<(), StorageError>;
}

/// A store, or a snapshot of a store, that can be read.
pub trait Readable {
    /// The type of its cursors.
    type Cursor<'a>: Cursor
    where
        Self: 'a;
    /// Returns a cursor over a family. It has no position before the first seek.
    fn cursor(&self, family: Family) -> Self::Cursor<'_>;
    /// Returns a cursor for reads of single keys. After a seek to a version of a key it may not find other
    /// keys.
    fn point_cursor(&self, family: Family) -> Self::Cursor<'_> {
        self.cursor(family)
    }

    /// Returns a cursor that is exact for the versions stored above a timestamp. It may omit others, or find removed ones.
    fn recent_cursor(&self, family: Family, _after: Timestamp) -> impl Cursor {
        self.cursor(family)
    }

    /// Returns the value of a key, or `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// The error of the store.
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError>;
}

/// Performs a read. All stores use this function.
///
/// # Errors
///
/// The error of the store.
pub fn answer(store: &impl Readable, request: &ReadRequest) -> Result<ReadReply, StorageError> {
    match request {
        ReadRequest::Block { span, at, rows_max } => {
            scan_block(&mut store.cursor(Family::Data), span, *at, *rows_max)
        }
        ReadRequest::History { family, span, after, up_to } => {
            super::history::scan(store, *family, span, [*after, *up_to], &Default::default())
        }
        ReadRequest::Filtered(read) => super::provisional::answer(store, read),
        ReadRequest::Get { family, key } => store.get(*family, key).map(ReadReply::Value),
        ReadRequest::Scan { family, span, rows_max, bytes_max } => {
            scan_pairs(&mut store.cursor(*family), span, *rows_max, *bytes_max)
        }
        ReadRequest::VersionsAt { family, keys, at } => {
            let mut cursor = store.point_cursor(*family);
            let found = keys.iter().map(|key| version_at(&mut cursor, key, *at));
            found.collect::<Result<_, _>>().map(ReadReply::Versions)
        }
        ReadRequest::ScanVersions { family, span, at, reverse, rows_max, bytes_max } => {
            let mut cursor = store.cursor(*family);
            let mut scan = Scan::new(&mut cursor, span, *at, *rows_max, *bytes_max);
            if *reverse { scan.backward() } else { scan.forward() }
        }
        ReadRequest::ChangedIn { family, span, after, up_to, versions_max } => {
            changed_in(&mut store.cursor(*family), span, *after, *up_to, *versions_max)
        }
    }
}

/// Returns the stored key of a version.
pub fn physical_key(key: &[u8], at: Timestamp) -> Vec<u8> {
    let mut physical = Vec::with_capacity(key.len() + TIMESTAMP_BYTES);
    physical.extend_from_slice(key);
    physical.extend_from_slice(&(!at.0).to_be_bytes());
    physical
}

/// Splits a stored key into key and timestamp. Returns `None` if it is too short.
pub fn split_physical(physical: &[u8]) -> Option<(&[u8], Timestamp)> {
    let (key, suffix) = physical.split_last_chunk::<TIMESTAMP_BYTES>()?;
    Some((key, Timestamp(!u64::from_be_bytes(*suffix))))
}

/// Returns the newest version of `key` at or below `at`.
fn version_at(
    cursor: &mut impl Cursor,
    key: &[u8],
    at: Timestamp,
) -> Result<Option<Version>, StorageError> {
    work::charge(SEEK);
    cursor.seek(&physical_key(key, at));
    match current_version(cursor)? {
        Some((found, timestamp)) if found == key => {
            Ok(Some(Version { timestamp, value: cursor.value() }))
        }
        _ => Ok(None),
    }
}

/// Returns key and timestamp of the current version, or `None` at either end.
pub(super) fn current_version(
    cursor: &impl Cursor,
) -> Result<Option<(&[u8], Timestamp)>, StorageError> {
    match cursor.key() {
        None => cursor.status().map(|()| None),
        Some(physical) => split_physical(physical)
            .map(Some)
            .ok_or_else(|| StorageError::Io("a key without a timestamp among versions".into())),
    }
}

/// Decides how many steps a scan tries before a seek.
#[derive(Debug, Default)]
pub(super) struct SkipPolicy {
    /// Number of following keys for which only one step is tried.
    single_step_keys: u32,
}

impl SkipPolicy {
    /// Places the cursor on the oldest version of the last key before `end`.
    pub(super) fn place_before(
        &mut self,
        cursor: &mut impl Cursor,
        end: &Key,
    ) -> Result<(), StorageError> {
        cursor.seek(&end.0);
        // If the end is the successor of a key, the versions of that key may sort after the end.
        while let Some((found, _)) = current_version(cursor)? {
            if end.0.as_ref() <= found {
                cursor.prev();
                return Ok(());
            }
            let key = found.to_vec();
            self.skip_key(cursor, &key);
        }
        cursor.seek_to_last();
        Ok(())
    }

    /// Moves to the first version of the next key.
    pub(super) fn skip_key(&mut self, cursor: &mut impl Cursor, key: &[u8]) {
        let steps = if self.single_step_keys == 0 { knob::read_steps_before_seek() } else { 1 };
        self.single_step_keys = self.single_step_keys.saturating_sub(1);
        for _ in 0..steps {
            cursor.next();
            if !is_of(cursor, key) {
                return;
            }
        }
        if steps == knob::read_steps_before_seek() {
            self.single_step_keys = knob::single_step_keys();
        }
        let mut past = physical_key(key, Timestamp::ZERO);
        past.push(0);
        cursor.seek(&past);
    }
}

/// Moves from a version of `key` newer than `at` to the next one at or below `at`, or to the next key if there
/// is none.
fn skip_newer(cursor: &mut impl Cursor, key: &[u8], at: Timestamp) {
    for _ in 0..knob::read_steps_before_seek() {
        cursor.next();
        let newer = cursor.key().and_then(split_physical).is_some_and(|(k, t)| k == key && at < t);
        if !newer {
            return;
        }
    }
    cursor.seek(&physical_key(key, at));
}

fn is_of(cursor: &impl Cursor, key: &[u8]) -> bool {
    cursor.key().and_then(split_physical).is_some_and(|(found, _)| found == key)
}

/// Searches for a version in (`after`, `up_to`], and stops after `versions_max` keys.
fn changed_in(
    cursor: &mut impl Cursor,
    span: &Span,
    after: Timestamp,
    up_to: Timestamp,
    versions_max: usize,
) -> Result<ReadReply, StorageError> {
    work::charge(SEEK);
    cursor.seek(&span.start.0);
    let mut skip = SkipPolicy::default();
    // Counts the passed keys of the span. The search passes at least one before it stops, so that a resumed
    // search makes progress.
    let mut passed = 0;
    while passed < versions_max.max(1) {
        let Some((found, timestamp)) = current_version(cursor)? else { return Ok(UNCHANGED) };
        if span.end.0.as_ref() <= found {
            return Ok(UNCHANGED);
        }
        work::charge(work::VERSION);
        let key = found.to_vec();
        if *key < *span.start.0 || timestamp <= after {
            passed += usize::from(*span.start.0 <= *key);
            skip.skip_key(cursor, &key);
        } else if up_to < timestamp {
            skip_newer(cursor, &key, up_to);
        } else {
            let found = Some((key.into(), timestamp));
            return Ok(ReadReply::Changed { found, resume: None });
        }
    }
    let rest = current_version(cursor)?.map(|(found, _)| Span {
        start: Key(Bytes::copy_from_slice(found)),
        end: span.end.clone(),
    });
    Ok(ReadReply::Changed { found: None, resume: rest.filter(|rest| !rest.is_empty()) })
}

const UNCHANGED: ReadReply = ReadReply::Changed { found: None, resume: None };

fn scan_pairs(
    cursor: &mut impl Cursor,
    span: &Span,
    rows_max: usize,
    bytes_max: usize,
) -> Result<ReadReply, StorageError> {
    let mut pairs = Vec::new();
    let mut bytes = 0;
    cursor.seek(&span.start.0);
    while let Some(key) = cursor.key() {
        if span.end.0.as_ref() <= key {
            return Ok(ReadReply::Pairs { pairs, resume: None });
        }
        if rows_max.max(1) <= pairs.len() || (bytes_max <= bytes && !pairs.is_empty()) {
            let resume = Some(Bytes::copy_from_slice(key));
            return Ok(ReadReply::Pairs { pairs, resume });
        }
        let key = Bytes::copy_from_slice(key);
        let value = cursor.value();
        bytes += key.len() + value.len();
        pairs.push((key, value));
        cursor.next();
    }
    cursor.status()?;
    Ok(ReadReply::Pairs { pairs, resume: None })
}

/// A limited scan for the newest versions at or below a timestamp.
struct Scan<'a, C> {
    cursor: &'a mut C,
    span: &'a Span,
    at: Timestamp,
    rows_max: usize,
    bytes_max: usize,
    /// Keys and values of all rows, in one block of memory.
    held: Vec<u8>,
    rows: Vec<Held>,
    /// The current key of the cursor.
    key: Vec<u8>,
    looked_at: usize,
    skip: SkipPolicy,
    /// Whether a version newer than `at` was passed.
    newer: bool,
}

/// A row in [`Scan::held`]: the ends of its key and of its value.
struct Held {
    key_end: usize,
    end: usize,
    timestamp: Timestamp,
}

impl<'a, C: Cursor> Scan<'a, C> {
    fn new(
        cursor: &'a mut C,
        span: &'a Span,
        at: Timestamp,
        rows_max: usize,
        bytes_max: usize,
    ) -> Self {
        let rows_max = rows_max.max(1);
        let held = Vec::new();
        let rows = Vec::new();
        let key = Vec::new();
        let looked_at = 0;
        let skip = SkipPolicy::default();
        let newer = false;
        Self { cursor, span, at, rows_max, bytes_max, held, rows, key, looked_at, skip, newer }
    }

    fn full(&mut self) -> bool {
        self.looked_at += 1;
        work::charge(work::VERSION);
        self.rows_max <= self.rows.len()
            || (self.bytes_max <= self.bytes() && !self.rows.is_empty())
            || knob::versions_read_max() < self.looked_at
    }

    fn bytes(&self) -> usize {
        self.held.len() + TIMESTAMP_BYTES * self.rows.len()
    }

    /// Copies the current key, which is lost when the cursor moves. Returns its timestamp, or `None` at either
    /// end.
    fn load_key(&mut self) -> Result<Option<Timestamp>, StorageError> {
        let Some((found, timestamp)) = current_version(self.cursor)? else { return Ok(None) };
        self.key.clear();
        self.key.extend_from_slice(found);
        Ok(Some(timestamp))
    }

    /// Adds the current version to the result.
    fn push(&mut self, timestamp: Timestamp) {
        self.held.extend_from_slice(&self.key);
        let key_end = self.held.len();
        self.cursor.copy_value(&mut self.held);
        self.rows.push(Held { key_end, end: self.held.len(), timestamp });
    }

    fn done(&mut self, resume: Option<Span>) -> Result<ReadReply, StorageError> {
        let held = Bytes::from(std::mem::take(&mut self.held));
        let mut start = 0;
        let cut = |row: Held| {
            let key = held.slice(start..row.key_end);
            let value = held.slice(row.key_end..row.end);
            start = row.end;
            (key, Version { timestamp: row.timestamp, value })
        };
        let rows = std::mem::take(&mut self.rows).into_iter().map(cut).collect();
        Ok(ReadReply::VersionRows { rows, resume, newest: !self.newer })
    }

    fn forward(&mut self) -> Result<ReadReply, StorageError> {
        self.cursor.seek(&self.span.start.0);
        loop {
            let Some(timestamp) = self.load_key()? else { return self.done(None) };
            if *self.span.end.0 <= *self.key {
                return self.done(None);
            }
            // A resumed scan starts right after a key, but the versions of that key sort after this position.
            if *self.key < *self.span.start.0 {
                self.skip.skip_key(self.cursor, &self.key);
                continue;
            }
            if self.full() {
                let start = Key(Bytes::copy_from_slice(&self.key));
                return self.done(Some(Span { start, end: self.span.end.clone() }));
            }
            if self.at < timestamp {
                self.newer = true;
                skip_newer(self.cursor, &self.key, self.at);
                continue;
            }
            self.push(timestamp);
            self.skip.skip_key(self.cursor, &self.key);
        }
    }

    fn backward(&mut self) -> Result<ReadReply, StorageError> {
        self.skip.place_before(self.cursor, &self.span.end)?;
        loop {
            if self.load_key()?.is_none() || *self.key < *self.span.start.0 {
                return self.done(None);
            }
            if self.full() {
                // The end of a span is excluded, but the rest must include this key.
                let end = Key(Bytes::copy_from_slice(&self.key)).successor();
                return self.done(Some(Span { start: self.span.start.clone(), end }));
            }
            self.push_newest_visible()?;
        }
    }

    /// Adds the newest version of the current key at or below `at` to the result. The cursor must be at the
    /// oldest version of the key, and is moved to the previous key.
    fn push_newest_visible(&mut self) -> Result<(), StorageError> {
        let held = self.held.len();
        let mut newest = false;

        // Step through a few versions, from old to new. Each visible one replaces the one before it.
        for _ in 0..=knob::read_steps_before_seek() {
            match current_version(self.cursor)? {
                Some((found, timestamp)) if found == self.key => {
                    if self.at < timestamp {
                        self.newer = true;
                        break;
                    }
                    if std::mem::replace(&mut newest, true) {
                        self.rows.pop();
                        self.held.truncate(held);
                    }
                    self.push(timestamp);
                    self.cursor.prev();
                }
                _ => return Ok(()),
            }
        }

        // The key has many versions, or one that is too new. Drop the candidate and seek to the visible version.
        if newest {
            self.rows.pop();
            self.held.truncate(held);
        }
        self.cursor.seek(&physical_key(&self.key, self.at));
        if let Some((found, timestamp)) = current_version(self.cursor)?
            && found == self.key
        {
            self.push(timestamp);
        }

        // Check whether the key has a newer version, and move to the previous key.
        self.cursor.seek(&physical_key(&self.key, Timestamp::MAX));
        self.newer |= current_version(self.cursor)?.is_some_and(|(_, newest)| self.at < newest);
        match self.cursor.key() {
            Some(_) => self.cursor.prev(),
            None => self.cursor.seek_to_last(),
        }
        Ok(())
    }
}

fn scan_block(
    cursor: &mut impl Cursor,
    span: &Span,
    at: Timestamp,
    rows_max: usize,
) -> Result<ReadReply, StorageError> {
    let mut packer = Packer::default();
    let mut skip = SkipPolicy::default();
    let mut key = Vec::new();
    let mut value = Vec::new();
    let mut passed = 0;
    cursor.seek(&span.start.0);
    while let Some((found, timestamp)) = current_version(cursor)?
        && *found < *span.end.0
    {
        work::charge(work::VERSION);
        // A resumed scan may begin among the versions of the key before its span.
        let is_inside = 0 < passed || *span.start.0 <= *found;
        if (rows_max <= passed || rows_max * limit::BLOCK_ROW_BYTES <= packer.len()) && key != found
        {
            return Ok(ReadReply::Block(packer.take(), Some(found.to_vec().into())));
        }
        found.clone_into(&mut key);
        passed += usize::from(is_inside);
        if at < timestamp {
            skip_newer(cursor, &key, at);
            continue;
        }
        if is_inside {
            value.clear();
            cursor.copy_value(&mut value);
            packer.put([&key, &[]], [&value, &[]]);
        }
        skip.skip_key(cursor, &key);
    }
    Ok(ReadReply::Block(packer.take(), None))
}

#[cfg(test)]
mod tests;
