//! Claims: the locks of new entries in an index whose entries can conflict without being equal.
//!
//! A transaction claims its entry, and then lists the entries that others are writing. It waits for those that conflict and
//! were claimed before its own. At last it reads the committed entries; the nearest ones arrive with the claim. A commit fails if one of its claims was lost.
//! See `docs/decisions/1340-claims-of-entries.md`.
//!
//! Not here: which entries conflict (`execute::exclusion`).

use super::buffer::overlay;
use super::command::ReadPoint;
use super::error::TxnError;
use super::references::Purpose;
use super::statement::live_row;
use super::successors::rerouted;
use super::transaction::{Locked, Transaction, unexpected};
use super::types::{CommandNumber, Found, GetRequest, LockWait, ScanBatch, ScanRequest};
use crate::knob;
use crate::replica::request::{
    ClaimBody, GetBody, LockMode, LockToken, RequestBody, ScanBody, ShardResponse, StoredEntries,
};
use shardforge_base::key::{Key, Span};
use shardforge_base::routing::{IndexRef, Route};
use shardforge_base::timestamp::Timestamp;

/// Entries of one shard that can conflict with each other.
#[derive(Clone, Debug)]
pub struct ClaimGroup {
    /// The hash of their first column.
    pub hash: u16,
    /// The keys that are not listed yet.
    pub span: Span,
    /// The new entries that are not claimed yet.
    pub keys: Vec<Key>,
    /// The key beside which the stored entries will be read.
    pub first_read: Option<Key>,
}

/// Stored entries that have arrived with claims. [`Transaction::scan_claimed`] needs no request for them.
#[derive(Debug, Default)]
pub struct Neighbours(Vec<StoredEntries>);

/// Whether a scan can begin in entries that were read.
fn begins_in(request: &ScanRequest, entries: &StoredEntries) -> bool {
    let Span { start, end } = &entries.span;
    match request.reverse {
        false => *start <= request.span.start && request.span.start < *end,
        true => *start < request.span.end && request.span.end <= *end,
    }
}

impl Transaction {
    /// Claims the keys of some groups, and returns a part of the entries that other transactions are writing in them. Removes
    /// what is done from `groups`; call it until none is left. A group is listed only after all its keys are claimed.
    /// Its first stored entries are then added to `neighbours`.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if a shard does not answer, or if an earlier claim of one of the keys was lost.
    pub async fn claim(
        &self,
        index_ref: IndexRef,
        groups: &mut Vec<ClaimGroup>,
        neighbours: &mut Neighbours,
        wait: LockWait,
    ) -> Result<Vec<(Key, LockToken)>, TxnError> {
        let attempt = async || self.claim_in_shard(index_ref, groups, neighbours, wait).await;
        Box::pin(rerouted(attempt)).await
    }

    /// Sends one request for the groups in the shard of the last one.
    async fn claim_in_shard(
        &self,
        index_ref: IndexRef,
        groups: &mut Vec<ClaimGroup>,
        neighbours: &mut Neighbours,
        wait: LockWait,
    ) -> Result<Vec<(Key, LockToken)>, TxnError> {
        let ReadPoint { at, last_batch } = self.read_point(CommandNumber::NEWEST).await?;
        let route =
            |group: &ClaimGroup| self.source.router.cache().map().route_row(index_ref, group.hash);
        let Some(shard) = groups.last().map(route) else { return Ok(Vec::new()) };

        // Fill the request from the end of the list. Each place is that of a group, with the number of its keys that remain.
        let mut places = Vec::new();
        let mut keys = Vec::new();
        let mut spans = Vec::new();
        for (place, group) in groups.iter().enumerate().rev().take(knob::keys_read_max()) {
            if route(group) == shard {
                let left = (keys.len() + group.keys.len()).saturating_sub(knob::keys_read_max());
                keys.extend_from_slice(&group.keys[left..]);
                places.push((place, left));
                if 0 < left {
                    break;
                }
                spans.push((group.span.clone(), group.first_read.clone()));
            }
        }
        let lock = LockMode::Exclusive;
        let body = |wait| {
            let locks = GetBody {
                txn: self.as_ref(),
                index_ref,
                keys: keys.clone(),
                at,
                last_batch,
                lock,
                wait,
            };
            RequestBody::Claim(Box::new(ClaimBody { locks, spans: spans.clone() }))
        };
        let mut page = match self.ask_waiting(shard, lock, wait, body).await? {
            ShardResponse::Claimed(page) if page.locks.len() == keys.len() => page,
            other => return Err(unexpected(&other)),
        };

        let state = &mut *self.state.borrow_mut();
        for (key, (token, seen)) in keys.into_iter().zip(&page.locks) {
            if state.locked.get(&key).is_some_and(|old| old.token != *token) {
                return Err(TxnError::Serialization("the lock of a new index entry was lost"));
            }
            let locked = Locked::new(shard, index_ref, lock, *token, *seen);
            state.note_lock(key, Locked { purpose: Purpose::Removed, ..locked })?;
        }
        for (number, (place, left)) in (0..).zip(places) {
            groups[place].keys.truncate(left);
            if number < page.listed {
                groups.remove(place);
            } else if let Some(resume) = page.resume.take() {
                groups[place].span.start = resume;
            }
        }
        let space = knob::keys_read_max().saturating_sub(neighbours.0.len());
        neighbours.0.extend(page.neighbours.into_iter().take(space));
        Ok(page.rivals)
    }

    /// Whether the claim of a rival came before that of an entry. A spilled entry has no claim, and comes after all.
    pub fn is_claimed_after(&self, key: &Key, rival: LockToken) -> bool {
        self.state.borrow().locked.get(key).is_none_or(|lock| rival < lock.token)
    }

    /// Scans the newest entries of a group that [`Self::claim`] has listed. The route must be the hash of that group. The batch may have
    /// more rows than requested, and may lack entries that were listed or are claimed later.
    /// The scan delays no commit. The transaction will commit above the changes that it has found.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if the shard does not answer.
    pub async fn scan_claimed(
        &self,
        request: ScanRequest,
        neighbours: &Neighbours,
    ) -> Result<ScanBatch, TxnError> {
        let ScanRequest { route: Route::Hash(hash), ref span, reverse, .. } = request else {
            return Box::pin(self.scan(request)).await;
        };
        let requested;
        let stored = match neighbours.0.iter().find(|entries| begins_in(&request, entries)) {
            Some(entries) => entries,
            None => {
                requested = Box::pin(self.request_entries(&request, hash)).await?;
                &*requested
            }
        };
        self.commit_above(stored.at);
        let resume = Some(match reverse {
            false => Span { start: stored.span.end.clone(), end: span.end.clone() },
            true => Span { start: span.start.clone(), end: stored.span.start.clone() },
        });
        let resume = resume.filter(|rest| !rest.is_empty());

        // The batch also ends after the requested number of the transaction's own writes.
        let buffer = &self.state.borrow().buffer;
        let covered = request.span.scanned(resume.as_ref(), reverse);
        let resume = match buffer.nth_key(&covered, reverse, request.rows_max) {
            Some(key) if reverse => Some(Span { end: key.successor(), ..request.span.clone() }),
            Some(key) => Some(Span { start: key.clone(), ..request.span.clone() }),
            None => resume,
        };
        let covered = request.span.scanned(resume.as_ref(), reverse);
        let mut rows = Vec::with_capacity(stored.rows.len());
        for (key, stored) in stored.rows.iter().filter(|(key, _)| covered.contains(&key.0)) {
            let found = |row| Found { key: key.clone(), row, version: Some(stored.at) };
            rows.extend(live_row(stored.clone())?.map(found));
        }
        if reverse {
            rows.reverse();
        }
        let own_writes = buffer.within(&covered, CommandNumber::NEWEST);
        let rows = overlay(rows, own_writes, reverse);
        Ok(ScanBatch { rows, resume: resume.filter(|rest| !rest.is_empty()) })
    }

    /// Asks the shard of a hash for the first part of a scan.
    async fn request_entries(
        &self,
        request: &ScanRequest,
        hash: u16,
    ) -> Result<Box<StoredEntries>, TxnError> {
        let ScanRequest { index_ref, reverse, .. } = *request;
        let ReadPoint { at, last_batch } = self.read_point(CommandNumber::NEWEST).await?;
        let ask = async || {
            let shard = self.source.router.cache().map().route_row(index_ref, hash);
            let body = ScanBody {
                txn: self.as_ref(),
                index_ref,
                span: request.span.clone(),
                at,
                last_batch,
                reverse,
                rows_max: u32::try_from(request.rows_max).unwrap_or(u32::MAX),
                lock: LockMode::None,
                only_reads: false,
            };
            self.source.ask(shard, RequestBody::ScanClaimed(body)).await
        };
        match rerouted(ask).await? {
            ShardResponse::Entries(entries) => Ok(entries),
            other => Err(unexpected(&other)),
        }
    }

    /// Makes the commit follow a read at a timestamp. Otherwise a snapshot could have a new entry beside a deleted one.
    fn commit_above(&self, read_at: Timestamp) {
        let state = &mut *self.state.borrow_mut();
        if state.at < read_at {
            state.locked_floor = state.locked_floor.max(read_at);
        }
    }

    /// Waits for the transaction that writes a key, and returns the newest row. It keeps no lock.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if the wait is over first, or is part of a deadlock.
    pub async fn await_writer(
        &self,
        index_ref: IndexRef,
        route: Route,
        key: Key,
        wait: LockWait,
    ) -> Result<Option<Found>, TxnError> {
        let request =
            GetRequest { index_ref, route, keys: vec![key], lock: LockMode::AfterWriters, wait };
        Ok(Box::pin(self.lock(request, CommandNumber::NEWEST)).await?.pop().flatten())
    }
}
