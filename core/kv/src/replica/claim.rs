//! Claims at a leader: finds the entries of an index that other transactions are writing (`txn::claim`).
//!
//! An uncommitted entry has a claim in the lock table, a latch, a provisional version or an intent. It gets the next of these
//! before it loses the previous one. A request lists the first three in this order, and each read of the stored entries waits for intents.

use super::error::ReplicaError;
use super::read::{ScannedVersions, stored};
use super::replica::Replica;
use super::request::{
    ClaimBody, ClaimPage, GetBody, LockMode, LockToken, ScanBody, ShardResponse, StoredEntries,
    StoredVersion,
};
use super::spill::table_of;
use crate::knob;
use crate::mvcc::read::{expect_filtered, expect_rows, family_of, scan_at};
use crate::mvcc::version::is_tombstone;
use crate::storage::port::ReadRequest;
use crate::storage::provisional::{BatchReader, BatchState, FilteredRead};
use shardforge_base::id::TxnId;
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;
use shardforge_base::work;

impl Replica {
    /// Locks the keys, lists the spans up to the limit of one response, and then reads the wanted neighbours.
    pub(super) async fn claim(&self, body: &ClaimBody) -> Result<ShardResponse, ReplicaError> {
        let term = self.enter().await?;
        let ClaimBody { locks, spans } = body;
        self.check_fence(locks.index_ref)?;
        let (versions, tokens) = self.lock_and_read(term, locks, true).await?;
        self.still(term)?;
        let mut page = ClaimPage { locks: claimed(tokens, versions), ..ClaimPage::default() };
        for (span, _) in spans {
            page.resume = self.list_rivals(term, locks, span, &mut page.rivals).await?;
            if page.resume.is_some() {
                break;
            }
            page.listed += 1;
        }
        self.confirm(term).await?;
        let listed = &spans[..knob::claim_neighbourhoods_max().min(page.listed as usize)];
        for (span, key) in listed.iter().filter_map(|(span, key)| Some((span, key.as_ref()?))) {
            let [earlier, later] = self.scans_beside(locks, span, key);
            let earlier = self.stored_entries(term, &earlier).await?;
            page.neighbours.push(joined(earlier, self.stored_entries(term, &later).await?));
        }
        Ok(ShardResponse::Claimed(Box::new(page)))
    }

    /// As [`Self::claim`] for one free key in a cached group, for a leader with a valid lease. Returns `None` in all other cases.
    pub(super) fn try_claim_entry(
        &self,
        term: u64,
        body: &ClaimBody,
    ) -> Option<Result<ShardResponse, ReplicaError>> {
        let ClaimBody { locks, spans } = body;
        let ([_], [(span, Some(key))]) = (&locks.keys[..], &spans[..]) else { return None };

        // No other task runs meanwhile, so the lock can come last. The cache answers for no table with provisional versions.
        let [earlier, later] = self.scans_beside(locks, span, key);
        let neighbours = joined(self.cached_entries(&earlier)?, self.cached_entries(&later)?);
        let mut rivals = self.unspilled_rivals(locks.txn.id, span, knob::keys_read_max() + 1);
        if knob::keys_read_max() < rivals.len() {
            return None;
        }
        sort_rivals(&mut rivals);
        self.leader.borrow_mut().locks.claim(locks.txn.id, &locks.keys);
        let (versions, tokens) = match self.try_get(term, locks)? {
            Ok(ShardResponse::Versions { versions, tokens }) => (versions, tokens),
            refused => return Some(refused),
        };
        let locks = claimed(tokens, versions);
        let page =
            ClaimPage { locks, rivals, listed: 1, resume: None, neighbours: vec![neighbours] };
        Some(Ok(ShardResponse::Claimed(Box::new(page))))
    }

    /// Returns the scans for the last entry of a span before a key, and for the first one from it on.
    fn scans_beside(&self, request: &GetBody, span: &Span, key: &Key) -> [ScanBody; 2] {
        let GetBody { txn, index_ref, last_batch, .. } = *request;
        let at = self.newest_timestamp(request.at);
        let key = key.min(&span.end).max(&span.start);
        [(&span.start, key, true), (key, &span.end, false)].map(|(start, end, reverse)| ScanBody {
            txn,
            index_ref,
            span: Span { start: start.clone(), end: end.clone() },
            at,
            last_batch,
            reverse,
            rows_max: 1,
            lock: LockMode::None,
            only_reads: false,
        })
    }

    /// Returns a timestamp of at least `lowest`, at which a read finds each write that this leader has applied.
    fn newest_timestamp(&self, lowest: Timestamp) -> Timestamp {
        lowest.max(self.leader.borrow().began).max(self.ports.machine.newest_write())
    }

    /// Adds the keys of a span that other transactions are writing. Returns the start of the rest if `all` is full.
    async fn list_rivals(
        &self,
        term: u64,
        request: &GetBody,
        span: &Span,
        all: &mut Vec<(Key, LockToken)>,
    ) -> Result<Option<Key>, ReplicaError> {
        let txn = request.txn.id;
        let space = knob::keys_read_max().saturating_sub(all.len());
        let mut rivals = self.unspilled_rivals(txn, span, space + 1);

        // A provisional tombstone counts too, because a rollback to a savepoint can restore the entry below it.
        let mut resume = None;
        if self.has_spilled_rivals(txn, span) {
            let states = self.ports.machine.spills().states().clone();
            let family = family_of(request.index_ref.index);
            let scan = scan_at(family, span.clone(), Timestamp::MAX, false, knob::keys_read_max());
            let read = FilteredRead {
                request: scan,
                reader: BatchReader::of(txn),
                states: states.clone(),
            };
            let reply = self.pinned(term, ReadRequest::Filtered(Box::new(read))).await?;
            let (rows, rest, _) = expect_rows(expect_filtered(reply).0);
            for (key, version) in rows {
                if matches!(states.get(&version.timestamp), Some(BatchState::Pending(_))) {
                    rivals.push((Key(key), LockToken::default()));
                }
            }
            resume = rest.map(|rest| rest.start);
        }

        // Keep those that fit into the response.
        sort_rivals(&mut rivals);
        resume = resume.into_iter().chain(rivals.get(space).map(|(key, _)| key.clone())).min();
        rivals.retain(|(key, _)| resume.as_ref().is_none_or(|resume| key < resume));
        all.extend(rivals);
        Ok(resume)
    }

    /// Returns the keys of a span that have a claim or a latch of another transaction. It has the first `count_max` of each.
    fn unspilled_rivals(&self, txn: TxnId, span: &Span, count_max: usize) -> Vec<(Key, LockToken)> {
        let mut rivals = self.leader.borrow().locks.rivals(txn, span, count_max);
        let latched = self.latches.decided_keys(span, count_max);
        rivals.extend(latched.into_iter().map(|key| (key, LockToken::default())));
        work::charge(1 + rivals.len() as u64);
        rivals
    }

    /// Whether another running transaction has spilled writes to the table of a span.
    fn has_spilled_rivals(&self, txn: TxnId, span: &Span) -> bool {
        let table = table_of(&span.start);
        let spills = self.ports.machine.spills();
        let mut others = spills.unfinished().filter(|record| record.txn != txn);
        others.any(|record| record.tables.contains_key(&table))
    }

    /// Returns the newest applied entries of the first part of a span.
    pub(super) async fn scan_claimed(
        &self,
        body: &ScanBody,
    ) -> Result<ShardResponse, ReplicaError> {
        let term = self.enter().await?;
        self.confirm(term).await?;
        let body = ScanBody { at: self.newest_timestamp(body.at), ..body.clone() };
        Ok(ShardResponse::Entries(Box::new(self.stored_entries(term, &body).await?)))
    }

    /// Reads the first part of a span. It waits for intents but not for latches, and does not change the timestamp cache.
    async fn stored_entries(
        &self,
        term: u64,
        body: &ScanBody,
    ) -> Result<StoredEntries, ReplicaError> {
        let ScanBody { ref span, at, reverse, .. } = *body;
        while let Some(settled) = self.intent(|intents| intents.within(span, at)) {
            settled.wait().await;
            self.still(term)?;
        }
        let rows_max = usize::try_from(body.rows_max).unwrap_or(usize::MAX);
        let scanned = match self.scan_memory(span, at, reverse, rows_max) {
            Ok(scanned) => scanned,
            Err(span) if span.is_empty() => ScannedVersions::default(),
            Err(span) => Box::pin(self.scan_store(term, body, span, rows_max)).await?.0,
        };
        self.check_age(at)?;
        Ok(live_entries(body, scanned))
    }

    /// As [`Self::stored_entries`]. Returns `None` if it would have to wait.
    fn cached_entries(&self, body: &ScanBody) -> Option<StoredEntries> {
        let ScanBody { ref span, at, reverse, rows_max, .. } = *body;
        let scanned = self.scan_memory(span, at, reverse, rows_max as usize).ok()?;
        let is_settled = self.intent(|intents| intents.within(span, at)).is_none();
        (is_settled && self.check_age(at).is_ok()).then(|| live_entries(body, scanned))
    }
}

/// Returns the token of each claim, and the timestamp of the newest version of its key.
fn claimed(
    tokens: Vec<LockToken>,
    versions: Vec<Option<StoredVersion>>,
) -> Vec<(LockToken, Option<Timestamp>)> {
    let seen = versions.into_iter().map(|version| version.map(|version| version.at));
    tokens.into_iter().zip(seen).collect()
}

/// Sorts rivals by their keys. Of equal keys, the lowest token stays.
fn sort_rivals(rivals: &mut Vec<(Key, LockToken)>) {
    rivals.sort_unstable();
    rivals.dedup_by(|later, earlier| later.0 == earlier.0);
}

/// Returns the result of a scan without its tombstones.
fn live_entries(body: &ScanBody, scanned: ScannedVersions) -> StoredEntries {
    let ScanBody { ref span, at, reverse, .. } = *body;
    let (rows, resume) = scanned;
    let live = rows.into_iter().filter(|(_, version)| !is_tombstone(&version.value));
    let mut rows = Vec::from_iter(live.map(|(key, version)| (Key(key), stored(version))));
    if reverse {
        rows.reverse();
    }
    StoredEntries { span: span.scanned(resume.as_ref(), reverse), rows, at }
}

/// Joins the entries of two adjacent spans that were read at one timestamp.
fn joined(mut earlier: StoredEntries, later: StoredEntries) -> StoredEntries {
    earlier.span.end = later.span.end;
    earlier.rows.extend(later.rows);
    earlier
}
