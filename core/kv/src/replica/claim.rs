//! Claims at a leader: finds the entries of an index that other transactions are writing (`txn::claim`).
//!
//! An uncommitted entry has a claim in the lock table, a latch, a provisional version or an intent. It gets the next of these
//! before it loses the previous one. A request lists the first three in this order, and the scan after it waits for intents.

use super::error::ReplicaError;
use super::read::stored;
use super::replica::Replica;
use super::request::{ClaimBody, ClaimPage, GetBody, LockToken, ScanBody, ShardResponse};
use super::spill::table_of;
use crate::knob;
use crate::mvcc::read::{expect_filtered, expect_rows, family_of, scan_at};
use crate::mvcc::version::is_tombstone;
use crate::storage::port::ReadRequest;
use crate::storage::provisional::{BatchReader, BatchState, FilteredRead};
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;
use shardforge_base::work;

impl Replica {
    /// Locks the keys, and then lists the spans up to the limit of one response.
    pub(super) async fn claim(&self, body: &ClaimBody) -> Result<ShardResponse, ReplicaError> {
        let term = self.enter().await?;
        let ClaimBody { locks, spans } = body;
        self.check_fence(locks.index_ref)?;
        let (versions, tokens) = self.lock_and_read(term, locks, true).await?;
        self.still(term)?;
        let seen = versions.into_iter().map(|version| version.map(|version| version.at));
        let mut page =
            ClaimPage { locks: tokens.into_iter().zip(seen).collect(), ..ClaimPage::default() };
        for span in spans {
            page.resume = self.list_rivals(term, locks, span, &mut page.rivals).await?;
            if page.resume.is_some() {
                break;
            }
            page.listed += 1;
        }
        self.confirm(term).await?;
        Ok(ShardResponse::Claimed(Box::new(page)))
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
        let oldest = |key| (key, LockToken::default());
        let mut rivals = self.leader.borrow().locks.rivals(txn, span, space + 1);
        rivals.extend(self.latches.decided_keys(span, space + 1).into_iter().map(oldest));
        work::charge(1 + rivals.len() as u64);

        // A provisional tombstone counts too, because a rollback to a savepoint can restore the entry below it.
        let states = {
            let spills = self.ports.machine.spills();
            let mut others = spills.unfinished().filter(|record| record.txn != txn);
            let table = table_of(&span.start);
            others.any(|record| record.tables.contains_key(&table)).then(|| spills.states().clone())
        };
        let mut resume = None;
        if let Some(states) = states {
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
                    rivals.push(oldest(Key(key)));
                }
            }
            resume = rest.map(|rest| rest.start);
        }

        // Of equal keys, the lowest token stays.
        rivals.sort();
        rivals.dedup_by(|later, earlier| later.0 == earlier.0);
        resume = resume.into_iter().chain(rivals.get(space).map(|(key, _)| key.clone())).min();
        rivals.retain(|(key, _)| resume.as_ref().is_none_or(|resume| key < resume));
        all.extend(rivals);
        Ok(resume)
    }

    /// Returns the live entries of the first part of a span that are applied. The timestamp cache does not change.
    pub(super) async fn scan_claimed(
        &self,
        body: &ScanBody,
    ) -> Result<ShardResponse, ReplicaError> {
        let term = self.enter().await?;
        self.confirm(term).await?;
        while let Some(settled) = self.intent(|intents| intents.within(&body.span, body.at)) {
            settled.wait().await;
            self.still(term)?;
        }
        let rows_max = usize::try_from(body.rows_max).unwrap_or(usize::MAX);
        let (rows, resume) = match self.scan_memory(&body.span, body.at, body.reverse, rows_max) {
            Ok(scanned) => scanned,
            Err(span) => self.scan_store(term, body, span, rows_max).await?.0,
        };
        self.check_age(body.at)?;
        let live = rows.into_iter().filter(|(_, version)| !is_tombstone(&version.value));
        let rows = live.map(|(key, version)| (Key(key), stored(version))).collect();
        Ok(ShardResponse::Rows { rows, tokens: Vec::new(), resume })
    }
}
