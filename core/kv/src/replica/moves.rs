//! Reports to a locking read that a row has got another key since the reader's timestamp.
//!
//! The version that ends the row has a flag (`mvcc::version::is_moved`). Later transactions may have written the key
//! again, so the newest version inherits the flag in the response.

use super::error::ReplicaError;
use super::replica::Replica;
use super::request::GetBody;
use crate::knob;
use crate::mvcc::read::{expect_versions, family_of, versions_at};
use crate::mvcc::version::{is_moved, mark_moved};
use crate::storage::port::Version;
use crate::storage::provisional::{BatchReader, BatchState};
use shardforge_base::key::Key;
use shardforge_base::timestamp::Timestamp;

impl Replica {
    /// Whether a row of the keys' table may have got another key after `at`.
    pub(super) fn may_have_moves(&self, keys: &[Key], at: Timestamp) -> bool {
        at < self.ports.machine.last_move.get().max(self.leader.borrow().began)
            || self.are_spilled(keys, at)
    }

    /// Sets the flag in those newest versions of the read's keys that hide a version with the flag.
    pub(super) async fn mark_moves(
        &self,
        term: u64,
        body: &GetBody,
        newest: &mut [Option<Version>],
    ) -> Result<(), ReplicaError> {
        let is_spilled = self.are_spilled(&body.keys, body.at);
        for (key, newest) in body.keys.iter().zip(newest) {
            // A spilled version is stored below the timestamp of its commit.
            if let Some(newest) = newest
                && (body.at < newest.timestamp || is_spilled)
                && self.hides_move(term, body, key, newest.timestamp).await?
            {
                newest.value = mark_moved(&newest.value);
            }
        }
        Ok(())
    }

    /// Whether a version between the one that the reader finds and the newest one has the flag.
    async fn hides_move(
        &self,
        term: u64,
        body: &GetBody,
        key: &Key,
        newest: Timestamp,
    ) -> Result<bool, ReplicaError> {
        let reader = BatchReader { txn: body.txn.id, last_batch: body.last_batch };
        let request =
            |at| versions_at(family_of(body.index_ref.index), std::slice::from_ref(key), at);
        let found = |reply| expect_versions(reply, 1).pop().flatten();
        let seen = self.read_at(term, request(body.at), key, reader, body.at).await?;
        let Some(seen) = found(seen) else { return Ok(false) };
        let mut above = newest;
        for _ in 0..knob::moved_versions_max() {
            // This read also finds the earlier batches of a spilled transaction.
            let older = found(self.pinned(term, request(above.previous())).await?);
            let Some(older) = older.filter(|older| seen.timestamp < older.timestamp) else {
                return Ok(false);
            };
            let state = self.ports.machine.spills().states().get(&older.timestamp).copied();
            if is_moved(&older.value) && state != Some(BatchState::Aborted) {
                return Ok(true);
            }
            above = older.timestamp;
        }
        Ok(true)
    }
}
