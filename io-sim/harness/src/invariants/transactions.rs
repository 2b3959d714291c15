//! Checks accepted writes, the results of commits, timestamps, snapshots and blocks of numbers.

use shardforge_core::base::id::{SYSTEM_SHARD, ShardId};
use shardforge_core::base::key::Key;
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::mvcc::version;
use shardforge_core::replica::replica::Replica;
use shardforge_core::replica::request::{CommitBody, Expect, Grant, TimestampBody};
use shardforge_core::shard::topology::NodeState;
use shardforge_core::txn::error::TxnError;
use shardforge_core::txn::inspector::CommitReport;

use super::model::{Fate, Model, Verdict, Written, ensure};

/// Returns the row of a version, or `None` for a tombstone.
fn row_of(version: &Written) -> Option<&[u8]> {
    version::split(&version.value).ok().filter(|_| version.is_live()).map(|(_, row)| row)
}

impl Model {
    /// Checks that a shard has the writes that it has accepted at `at`, and that they have replaced the expected versions.
    pub(super) fn check_writes(
        &mut self,
        id: ShardId,
        body: &CommitBody,
        at: Timestamp,
    ) -> Verdict {
        let shard = &self.shards[&id];
        let txn = body.txn.id;
        for write in body.writes.iter().filter(|write| self.covers(&write.key.0)) {
            let key = &write.key;
            let versions = shard.versions(&write.key.0);
            // Find the version that this write has added, and the one that it has replaced.
            let written = versions
                .iter()
                .rfind(|version| version.at == at && row_of(version) == write.row.as_deref());
            ensure!(written.is_some(), Atomicity, "{key} of {txn} is accepted and not written");
            let added = written.map_or(0, |written| written.added);
            let old = versions.iter().rfind(|version| {
                version.added < added && (version.fate != Fate::Aborted || added < version.decided)
            });
            let has_batch = |version: &Written| {
                shard.spills.get(&txn).is_some_and(|spill| spill.batches.contains_key(&version.at))
            };
            // An aborted write has no effect, and the model has no owner for the aborted batches below it.
            let is_unknown = written.is_some_and(|written| written.fate == Fate::Aborted);
            // The replaced version must be earlier than the write, and must be the one that the transaction expected.
            let is_earlier = old.is_none_or(|old| match old.fate {
                Fate::Committed(commit) => commit < at || has_batch(old),
                Fate::Intent => old.at < at && self.is_committed(old.at),
                Fate::Loaded => old.at < at,
                Fate::Pending(owner) => owner == txn,
                Fate::Aborted => false,
            });
            let is_expected = match write.expect {
                Expect::Any => continue,
                Expect::NotLive => !old.is_some_and(Written::is_live),
                Expect::Seen(seen) => {
                    old.is_some_and(|old| {
                        seen.is_some_and(|seen| old.is_named(seen)) || has_batch(old)
                    }) || shard.is_void(old) && seen <= Some(shard.threshold)
                }
            };
            ensure!(
                is_unknown || is_earlier && is_expected,
                WriteConflicts,
                "{txn} expects {:?} for {key}, and writes at {at} over {old:?}",
                write.expect
            );
        }

        // A change of the catalog must agree with the catalog version of the timestamps that were granted.
        if body.catalog {
            self.catalog_changes.insert(at);
            let same = self.grants.values().rfind(|[first, _]| *first <= at);
            same.map_or(Ok(()), |grants| self.check_catalog_version(*grants))?;
        }
        Ok(())
    }

    /// Checks the result that a coordinator returns to its session.
    pub(super) fn check_report(&mut self, report: &CommitReport<'_>) -> Verdict {
        let CommitReport { txn, result, writes, .. } = *report;
        if *result == Err(TxnError::Unknown) {
            return Ok(());
        }
        let outcome = *self.outcomes.entry(txn).or_default();
        let Ok(at) = *result else {
            ensure!(outcome.is_none(), Atomicity, "{txn} is committed, and reports {result:?}");
            return Ok(());
        };
        let stored = outcome.map_or((at, 0), |at| (at, self.attempts[&at].pieces.values().sum()));
        ensure!(
            stored == (at, writes),
            Atomicity,
            "{txn} reports {writes} writes at {at:?}, committed are {stored:?}"
        );
        for (id, span, made_at) in &report.reads {
            let hashes = self.shard(*id).hashes();
            let change = self.changes(span, hashes, made_at.next()..=at.previous()).next();
            ensure!(
                change.is_none(),
                ValidatedReads,
                "{txn} reads at {made_at} and commits at {at}, after {change:?}"
            );
        }
        Ok(())
    }

    /// Returns the newest granted timestamp.
    pub(super) fn granted(&self) -> Timestamp {
        self.grants.last_key_value().map_or(Timestamp::ZERO, |(_, [_, last])| *last)
    }

    /// Checks a grant whose request has arrived after the grant of `before`. Grants must rise with their catalog versions.
    pub(super) fn check_grant(
        &mut self,
        body: &TimestampBody,
        grant: Grant,
        before: Timestamp,
    ) -> Verdict {
        let Grant { first, catalog_version, .. } = grant;
        let last = Timestamp(first.0 + u64::from(body.count) - 1);
        let below = self
            .grants
            .range(..=catalog_version)
            .next_back()
            .map_or(before, |(_, grants)| grants[1].max(before));
        let above = self
            .grants
            .range(catalog_version + 1..)
            .next()
            .map_or(self.oracle_limit.next(), |(_, grants)| grants[0]);
        ensure!(
            below < first && body.at_least <= first && last < above,
            Timestamps,
            "{first} to {last} are granted, free are those between {below} and {above}"
        );
        let same = self.grants.entry(catalog_version).or_insert([first, last]);
        same[1] = last;
        self.check_catalog_version(self.grants[&catalog_version])
    }

    fn check_catalog_version(&self, [first, last]: [Timestamp; 2]) -> Verdict {
        let change = self.catalog_changes.range(first..last).next();
        ensure!(
            change.is_none(),
            Timestamps,
            "{first} and {last} have one catalog version, with {change:?} between them"
        );
        Ok(())
    }

    /// Checks that no transaction of a live member has begun at `unused` or below it.
    pub(super) fn check_horizon(&mut self, leader: &Replica, unused: Timestamp) -> Verdict {
        self.unused = unused.max(self.unused);
        let live = self.topology.members().filter(|(id, _)| leader.counts_as_live(*id));
        self.unused_by.extend(live.map(|(id, _)| (id, unused)));
        for (txn, at) in self.snapshots.iter().filter(|(_, at)| **at <= unused) {
            let is_removed = self.topology.state(txn.node) == Some(NodeState::Removed);
            ensure!(
                is_removed || !leader.counts_as_live(txn.node),
                OldVersions,
                "{unused} counts as unused, and {txn} runs since {at}"
            );
        }
        Ok(())
    }

    /// Checks that a commit has moved a counter over a block of numbers, and that no other block has this commit.
    pub(super) fn check_block(&mut self, counter: &Key, first: i64, end: i64) -> Verdict {
        let versions = self.shards[&SYSTEM_SHARD].versions(&counter.0).iter().rev();
        let mut versions = versions.filter(|version| self.is_committed(version.at)).peekable();
        let mut commit = None;
        while commit.is_none()
            && let Some(version) = versions.next()
        {
            let is_block = row_of(version).is_some_and(|row| row.starts_with(&end.to_be_bytes()))
                && versions
                    .peek()
                    .and_then(|old| row_of(old))
                    .is_none_or(|old| old.starts_with(&first.to_be_bytes()));
            commit = Some((counter.clone(), version.at))
                .filter(|block| is_block && !self.used_blocks.contains(block));
        }
        ensure!(
            commit.is_some(),
            UniqueNumbers,
            "no commit has reserved {first} to {end} of {counter}"
        );
        self.used_blocks.extend(commit);
        Ok(())
    }
}
