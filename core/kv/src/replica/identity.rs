//! Follows the row that a snapshot shows through the later versions of its key.
//!
//! A row ends with a tombstone, or with a version whose [`RowSuccession`](version::RowSuccession) is `Replaced` or `Moved`. Later
//! versions of the key belong to other rows. See `docs/decisions/1300-row-identity.md`.

use std::cell::Cell;

use super::error::ReplicaError;
use super::replica::Replica;
use super::request::{LockAnswer, LockBody, LockTarget};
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
        lock: &LockBody,
        key: &Key,
        newest: &Version,
    ) -> Result<Option<LockAnswer>, ReplicaError> {
        let body = &lock.read;
        let reports_exclusive =
            matches!(lock.target, LockTarget::Row { reports_exclusive: true, .. });
        let last_change = self.ports.machine.identity_changes.last(key).get();
        let may_hide_end = body.at < last_change.max(self.leader.borrow().began)
            || reports_exclusive
            || self.is_spilled(key, body.at);
        let exclusive = |version: &Version| {
            let is_move = reports_exclusive && version::is_exclusive(&version.value);
            is_move.then(|| self.ended(version, Some(key.clone())))
        };
        let mut end = self.ending(newest).or_else(|| exclusive(newest));
        if !may_hide_end {
            return Ok(end);
        }

        // The oldest of the ends is that of the reader's row.
        let family = family_of(body.index_ref.index);
        let mut above = newest.timestamp;
        for _ in 0..knob::identity_versions_max() {
            // This read also finds the earlier batches of a spilled transaction.
            let request = versions_at(family, std::slice::from_ref(key), above.previous());
            // An aborted batch may be removed with its state during the read, so the states are taken first.
            let states = self.ports.machine.spills().states().clone();
            let older = expect_versions(self.pinned(term, request).await?, 1).pop().flatten();
            let Some(older) = older else { return Ok(end) };
            match states.get(&older.timestamp).copied() {
                Some(BatchState::Aborted | BatchState::Pending(_)) => {}
                Some(BatchState::Committed(at)) if at <= body.at => return Ok(end),
                None if older.timestamp <= body.at => return Ok(end),
                Some(BatchState::Committed(_)) | None => {
                    end = self.ending(&older).or(end).or_else(|| exclusive(&older))
                }
            }
            above = older.timestamp;
        }
        Ok(Some(LockAnswer::Outdated))
    }

    /// Returns the answer to a lock if a committed version ends the previous row of its key.
    fn ending(&self, version: &Version) -> Option<LockAnswer> {
        (is_tombstone(&version.value) || changes_identity(&version.value))
            .then(|| self.ended(version, version::successor(&version.value)))
    }

    fn ended(&self, version: &Version, successor: Option<Key>) -> LockAnswer {
        let at = commit_timestamp(self.ports.machine.spills().states(), version.timestamp);
        LockAnswer::Ended { at, successor }
    }
}
