//! Compares each response to a read with the model, and records that its result must not change.

use bytes::Bytes;
use shardforge_core::base::id::{IndexId, ShardId, TxnId};
use shardforge_core::base::key::{Key, Span};
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::mvcc::version::{changes_identity, is_exclusive, successor};
use shardforge_core::replica::replica::Replica;
use shardforge_core::replica::request::{
    GetBody, LockAnswer, LockBody, LockMode, LockTarget, RefreshBody, RequestBody, ScanBody,
    StoredVersion,
};
use shardforge_core::replica::spill::{Marker, SpillPhase};
use shardforge_core::storage::provisional::OWN_VERSION;

use super::model::{Fate, Model, Promise, Shard, Verdict, Written, ensure, place_of, shown};

/// The times of so many recent writes are compared in each response. Earlier responses have covered the others.
const RECENT_WRITES: usize = 64;

/// A returned version. Those of a block have no timestamps.
pub(super) type Returned<'a> = (Option<Timestamp>, &'a [u8]);

/// A shard, and the applied index of its replica when a request arrived.
pub(super) type Origin = (ShardId, u64);

/// What one request must find.
struct View<'a> {
    model: &'a Model,
    shard: &'a Shard,
    reader: TxnId,
    at: Timestamp,
    last_batch: Timestamp,
    /// For a locking read: it must also find the commits up to this index, and may find later ones.
    newest_at: Option<u64>,
}

impl View<'_> {
    /// Returns the timestamp from which on the reader finds a version, and whether that is certain.
    fn visibility(&self, version: &Written) -> Option<(Timestamp, bool)> {
        let attempt = |at| Some((at, self.model.is_committed(at)));
        match version.fate {
            Fate::Committed(at) => Some((at, true)),
            Fate::Loaded => Some((version.at, true)),
            Fate::Intent => attempt(version.at),
            Fate::Pending(txn) if txn == self.reader => {
                (version.at <= self.last_batch).then_some((OWN_VERSION, true))
            }
            Fate::Pending(txn) => attempt(
                self.shard.spills[&txn].marker.filter(|marker| marker.1 == Marker::Commit)?.0,
            ),
            Fate::Aborted => None,
        }
    }

    /// Checks the result for one key. With `omits_tombstones`, no result may stand for a tombstone.
    fn check(
        &self,
        key: &[u8],
        versions: &[Written],
        found: Option<Returned<'_>>,
        omits_tombstones: bool,
    ) -> Verdict {
        let mut wanted = None;

        // Search from the newest version for one that explains the result.
        for version in versions.iter().rev() {
            let Some((from, is_certain)) = self.visibility(version) else { continue };
            if self.at < from && self.newest_at.is_none() {
                continue;
            }
            let is_equal = match found {
                None => omits_tombstones && !version.is_live() || self.shard.is_void(Some(version)),
                Some((at, value)) => {
                    at.is_none_or(|at| {
                        at == from
                            || at == version.at && (OWN_VERSION.next()..=self.at).contains(&from)
                    }) && *value == version.value[..]
                }
            };
            if is_equal && is_certain {
                return Ok(());
            }
            // The read had to see this version, so no older one can explain the result.
            if from <= self.at
                || version.fate == Fate::Committed(from) && Some(version.decided) <= self.newest_at
            {
                wanted = Some(version);
                break;
            }
        }

        // No version matches. That is correct only if none had to be seen and none was returned.
        let Self { reader, at, .. } = self;
        let found = found.map(|(at, _)| at.map(|at| at.to_string()));
        ensure!(
            wanted.is_none() && found.is_none(),
            ServedReads,
            "{reader} reads {} at {at} and finds {found:?}, not {wanted:?}",
            shown(key)
        );
        Ok(())
    }

    /// Checks that a lock has followed the row of the snapshot, and no later row of its key.
    fn check_identity(&self, key: &[u8], versions: &[Written], answer: &LockAnswer) -> Verdict {
        let ends = versions
            .iter()
            .filter(|version| !version.is_live() || changes_identity(&version.value));
        let mut ends = ends.filter_map(|version| Some((self.visibility(version)?, version)));
        let end = match ends.find(|((from, _), _)| self.at < *from) {
            Some(((_, false), _)) => return Ok(()), // its outcome is open
            end => end.map(|((from, _), version)| (from, successor(&version.value))),
        };
        let is_right = match answer {
            LockAnswer::Locked(Some(found), _) => {
                end.as_ref().is_none_or(|(from, _)| found.at < *from)
            }
            LockAnswer::Ended { at, successor } if end == Some((*at, successor.clone())) => true,
            // The answer to KEY SHARE reports a later version that was written under an exclusive lock. The row keeps its key.
            LockAnswer::Ended { at, successor } => {
                let is_reported = |version: &Written| {
                    is_exclusive(&version.value)
                        && self.visibility(version).is_some_and(|(from, _)| from == *at)
                };
                self.at < *at
                    && successor.as_ref().is_some_and(|next| next.0 == key)
                    && end.as_ref().is_none_or(|(from, _)| at < from)
                    && versions.iter().any(is_reported)
            }
            LockAnswer::Locked(None, _) => false,
            LockAnswer::Unlocked(_) | LockAnswer::Outdated | LockAnswer::Busy => true,
        };
        let Self { reader, at, .. } = self;
        ensure!(
            is_right,
            ServedReads,
            "{reader} locks {} of {at}, which ends with {end:?}: {answer:?}",
            shown(key)
        );
        Ok(())
    }

    /// Checks that the reader has not lost its batches.
    fn check_reader(&self) -> Verdict {
        let Self { reader, shard, at, .. } = self;
        let is_aborted =
            shard.spills.get(reader).is_some_and(|spill| spill.phase == SpillPhase::Aborted);
        ensure!(!is_aborted, ServedReads, "{reader} reads without its aborted batches");
        ensure!(*at <= self.model.oracle_limit, Timestamps, "{reader} reads at the future {at}");
        Ok(())
    }
}

impl Model {
    /// Returns `None` if the reader's own versions have changed since the request arrived. It has then dropped the request.
    fn view(
        &self,
        origin: Origin,
        reader: TxnId,
        at: Timestamp,
        last_batch: Timestamp,
    ) -> Option<View<'_>> {
        let (id, arrived) = origin;
        let shard =
            self.shards.get(&id).filter(|shard| shard.writers.get(&reader) <= Some(&arrived))?;
        Some(View { model: self, shard, reader, at, last_batch, newest_at: None })
    }

    /// Records that only `reader` may still write to a span at `at` or below it.
    pub(super) fn promise(
        &mut self,
        id: ShardId,
        span: Span,
        at: Timestamp,
        reader: Option<TxnId>,
    ) {
        if !span.is_empty() && self.covers(&span.start.0) {
            let place = place_of(&span.start.0);
            let hashes = self.shard(id).hashes();
            self.new_promises.push((span.clone(), at));
            self.promises.entry((place, at)).or_default().push(Promise { span, hashes, reader });
        }
    }

    /// Checks that the leader would refuse a write that breaks a promise of its response, although none may come.
    pub(super) fn check_protection(&mut self, replica: &Replica, request: &RequestBody) -> Verdict {
        let promises = std::mem::take(&mut self.new_promises);
        let writer = match request {
            RequestBody::Stale(_) => return Ok(()), // a closed timestamp protects it
            RequestBody::Resolve(body) => body.txn,
            _ => TxnId::default(), // any other transaction
        };
        for (span, at) in promises {
            let rows = &self.shard(replica.shard()).rows;
            let last = (!span.is_point())
                .then(|| rows.range::<Bytes, _>(&span.start.0..&span.end.0).next_back());
            for key in last.flatten().map(|row| Key(row.0.clone())).iter().chain([&span.start]) {
                let is_protected = replica.newest_read(key, writer).is_none_or(|read| at <= read);
                ensure!(
                    is_protected,
                    StableReads,
                    "a write of {key} could pass below the read at {at}"
                );
            }
        }
        Ok(())
    }

    pub(super) fn check_get(
        &mut self,
        origin: Origin,
        body: &GetBody,
        found: &[Option<StoredVersion>],
    ) -> Verdict {
        ensure!(found.len() == body.keys.len(), ServedReads, "a read returns {} keys", found.len());
        if let Some(view) = self.view(origin, body.txn.id, body.at, body.last_batch) {
            let view =
                View { newest_at: (body.lock != LockMode::None).then_some(origin.1), ..view };
            view.check_reader()?;
            for (Key(key), found) in
                body.keys.iter().zip(found).filter(|(key, _)| self.covers(&key.0))
            {
                let found = found.as_ref().map(|version| (Some(version.at), &version.value[..]));
                view.check(key, view.shard.versions(key), found, false)?;
            }
        }
        for key in &body.keys {
            self.promise(origin.0, Span::point(key.clone()), body.at, Some(body.txn.id));
        }
        Ok(())
    }

    /// Checks the answers to a request that locks keys in their order.
    pub(super) fn check_locks(
        &mut self,
        origin: Origin,
        body: &LockBody,
        answers: &[LockAnswer],
    ) -> Verdict {
        let GetBody { txn, ref keys, at, last_batch, .. } = body.read;
        if let Some(snapshot) = self.view(origin, txn.id, at, last_batch) {
            let newest = View { newest_at: Some(origin.1), ..snapshot };
            for (Key(key), answer) in
                keys.iter().zip(answers).filter(|(key, _)| self.covers(&key.0))
            {
                let versions = snapshot.shard.versions(key);
                match answer {
                    LockAnswer::Unlocked(None) => snapshot.check(key, versions, None, true)?,
                    LockAnswer::Locked(found, _) | LockAnswer::Unlocked(found) => {
                        let found =
                            found.as_ref().map(|version| (Some(version.at), &version.value[..]));
                        newest.check(key, versions, found, false)?;
                    }
                    LockAnswer::Ended { .. } | LockAnswer::Outdated | LockAnswer::Busy => {}
                }
                // An entry of an index has no identity, so a reference may lock the next entry with its key (decision 1300).
                let is_next_entry = body.read.index_ref.index != IndexId(0)
                    && matches!(answer, LockAnswer::Locked(Some(_), _));
                if matches!(body.target, LockTarget::Row { .. }) && !is_next_entry {
                    snapshot.check_identity(key, versions, answer)?;
                }
            }
        }
        for (key, _) in keys.iter().zip(answers).filter(|(_, answer)| **answer != LockAnswer::Busy)
        {
            self.promise(origin.0, Span::point(key.clone()), at, Some(txn.id));
        }
        Ok(())
    }

    /// Checks the rows of a scan that has left `rest`. They must be in ascending order.
    pub(super) fn check_scan<'a>(
        &mut self,
        origin: Origin,
        body: &ScanBody,
        rest: Option<&Span>,
        rows: impl Iterator<Item = (&'a [u8], Returned<'a>)>,
    ) -> Verdict {
        let is_rest = |span: &Span| {
            if body.reverse { span.start == body.span.start } else { span.end == body.span.end }
        };
        ensure!(rest.is_none_or(is_rest), ServedReads, "{rest:?} is no rest of {:?}", body.span);
        let span = body.span.scanned(rest, body.reverse);
        let mut rows = rows.peekable();
        let view = self.view(origin, body.txn.id, body.at, body.last_batch);
        if let Some(view) = view.filter(|_| self.covers(&span.start.0)) {
            view.check_reader()?;
            for (key, versions) in view.shard.within(&span) {
                let found =
                    rows.next_if(|(row_key, _)| **row_key == key[..]).map(|(_, found)| found);
                view.check(key, versions, found, true)?;
            }
            let extra = rows.next().map(|(key, _)| shown(key));
            ensure!(extra.is_none(), ServedReads, "a scan of {span:?} returns {extra:?}");
        }
        self.promise(origin.0, span, body.at, Some(body.txn.id));
        Ok(())
    }

    /// Checks a refresh that has found no change.
    pub(super) fn check_refresh(
        &mut self,
        id: ShardId,
        &RefreshBody { txn, ref spans, to }: &RefreshBody,
    ) -> Verdict {
        let hashes = self.shard(id).hashes();
        for read in spans {
            let is_foreign = |(at, _): &(Timestamp, &Key)| self.attempts[at].txn != txn;
            let change = self.changes(&read.span, hashes, read.from.next()..=to).find(is_foreign);
            ensure!(change.is_none(), ValidatedReads, "the refresh of {txn} misses {change:?}");
            self.promise(id, read.span.clone(), to, Some(txn));
        }
        Ok(())
    }

    /// Checks a response on which cached column blocks or vectors depend. `bound` returns the newest write that it admits for a key.
    pub(super) fn check_write_times(
        &mut self,
        id: ShardId,
        body: &ScanBody,
        bound: impl Fn(&Key) -> Timestamp,
    ) -> Verdict {
        // With this bound the reader uses nothing that it has cached.
        if bound(&body.span.start) == Timestamp::MAX {
            return Ok(());
        }
        let hashes = self.shard(id).hashes();
        let is_missed = |(at, key): &(Timestamp, &Key)| {
            bound(key) < *at && self.attempts[at].txn != body.txn.id
        };
        let change = self
            .changes(&body.span, hashes, Timestamp::ZERO..=body.at)
            .take(RECENT_WRITES)
            .find(is_missed);
        ensure!(change.is_none(), Caches, "the write times at {} miss {change:?}", body.at);
        self.promise(id, body.span.clone(), body.at, Some(body.txn.id));
        Ok(())
    }
}
