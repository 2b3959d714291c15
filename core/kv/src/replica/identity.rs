//! Follows the row that a snapshot shows through the later versions of its key.
//!
//! A row ends with a tombstone, or with a version whose [`Succession`](version::Succession) is `Replaced` or `Moved`. Later
//! versions of the key belong to other rows. See `docs/decisions/1300-row-identity.md`.

use std::cell::Cell;

use super::error::ReplicaError;
use super::replica::Replica;
use super::request::{GetBody, LockAnswer, LockMode};
use super::spill::table_of;
use crate::knob;
use crate::mvcc::read::{expect_versions, family_of, versions_at};
use crate::mvcc::version::{self, changes_identity, is_tombstone};
use crate::storage::port::Version;
use crate::storage::provisional::{BatchState, commit_timestamp};
use shardforge_base::key::Key;
use shardforge_base::timestamp::Timestamp;

/// For each group of tables, the last timestamp at which a row has moved or has taken a used key.
#[derive(Debug, Default)]
pub(super) struct IdentityChanges([Cell<Timestamp>; 32]);

impl IdentityChanges {
    fn last(&self, key: &Key) -> &Cell<Timestamp> {
        &self.0[table_of(key).0 as usize % self.0.len()]
    }

    pub(super) fn note(&self, key: &Key, at: Timestamp) {
        self.last(key).update(|last| last.max(at));
    }
}

impl Replica {
    /// Returns the answer to a lock if the row has ended. `newest` is committed, and is later than the reader's snapshot,
    /// which has a row with this key.
    pub(super) async fn end_of_row(
        &self,
        term: u64,
        body: &GetBody,
        key: &Key,
        newest: &Version,
    ) -> Result<Option<LockAnswer>, ReplicaError> {
        let last_change = self.ports.machine.identity_changes.last(key).get();
        let may_hide_end = body.at < last_change.max(self.leader.borrow().began)
            || body.lock == LockMode::KeyShared
            || self.is_spilled(key, body.at);
        let ending = |version: &Version| self.ending(key, version, body.lock);
        let mut end = ending(newest);
        if !may_hide_end {
            return Ok(end);
        }

        // The oldest of the ends is that of the reader's row.
        let family = family_of(body.index_ref.index);
        let mut above = newest.timestamp;
        for _ in 0..knob::identity_versions_max() {
            // This read also finds the earlier batches of a spilled transaction.
            let request = versions_at(family, std::slice::from_ref(key), above.previous());
            let older = expect_versions(self.pinned(term, request).await?, 1).pop().flatten();
            let Some(older) = older else { return Ok(end) };
            match self.ports.machine.spills().states().get(&older.timestamp).copied() {
                Some(BatchState::Aborted | BatchState::Pending(_)) => {}
                Some(BatchState::Committed(at)) if at <= body.at => return Ok(end),
                None if older.timestamp <= body.at => return Ok(end),
                Some(BatchState::Committed(_)) | None => end = ending(&older).or(end),
            }
            above = older.timestamp;
        }
        Ok(Some(LockAnswer::Outdated))
    }

    /// Returns the answer to a lock if a committed version ends the previous row of its key. KEY SHARE passes other changes,
    /// so for it an exclusive one counts as a move to the same key.
    fn ending(&self, key: &Key, version: &Version, lock: LockMode) -> Option<LockAnswer> {
        let successor = if is_tombstone(&version.value) || changes_identity(&version.value) {
            version::successor(&version.value)
        } else if lock == LockMode::KeyShared && version::is_exclusive(&version.value) {
            Some(key.clone())
        } else {
            return None;
        };
        let at = commit_timestamp(self.ports.machine.spills().states(), version.timestamp);
        Some(LockAnswer::Ended { at, successor })
    }
}
