//! Read leases: a leader's promise to call the oracle before it commits a write to a table or index.
//!
//! That call is a *recall*. It begins a new *lease epoch*, which each grant shows. So a node may read its copy of the rows at each
//! timestamp of the epoch in which it got the lease. Its catalog lease shows that this epoch still lasts.
//! See `docs/decisions/1410-read-leases.md`.
//!
//! # Invariants
//!
//! * A write to leased rows commits above all timestamps of their epoch.
//! * A new leader recalls the leases of its predecessors before it serves a request.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::error::ReplicaError;
use super::replica::Replica;
use super::request::{CommitBody, LeaseBody, ShardResponse, TimestampBody};
use super::spill::{Marker, table_of};
use crate::knob;
use crate::mvcc::read::family_of;
use crate::step::event::Event;
use shardforge_base::id::TxnId;
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;

/// The first bytes of all keys of a table or index.
pub type KeyPrefix = [u8; 8];

/// Returns the key that consists of a prefix.
pub fn prefix_key(prefix: KeyPrefix) -> Key {
    Key::from(prefix.to_vec())
}

/// The leases that a leader has given in its term.
#[derive(Default)]
pub(super) struct ReadLeases {
    leased: BTreeSet<KeyPrefix>,
    /// The highest epoch of these leases.
    epoch: u64,
    /// The timestamp of the last recall. Reads from the copies of earlier leases are below it.
    recalled_at: Timestamp,
    /// Occurs when the running recall has ended, also after a failure.
    pub(super) recalling: Option<Event>,
}

impl Replica {
    /// Gives a lease, unless the rows were written lately.
    pub(super) async fn lease(&self, body: &LeaseBody) -> Result<ShardResponse, ReplicaError> {
        let term = self.enter().await?;
        let calm_ms = knob::lease_calm_time().as_millis() as u64;
        let calm_since = Timestamp::from_unix_ms(body.now.unix_ms().saturating_sub(calm_ms));
        let writes = self.ports.machine.dead_versions();
        let is_calm = !writes.is_written_after(family_of(body.index), &body.prefix, calm_since);
        let is_given = {
            let leases = &mut self.leader.borrow_mut().read_leases;
            let has_space =
                leases.leased.len() < knob::leases_max() || leases.leased.contains(&body.prefix);
            // The end of a recall removes all leases, and its epoch may be the caller's.
            let is_given = is_calm && has_space && leases.recalling.is_none();
            if is_given {
                leases.leased.insert(body.prefix);
                leases.epoch = leases.epoch.max(body.epoch);
            }
            is_given
        };
        self.confirm(term).await?;
        Ok(ShardResponse::Leased(is_given))
    }

    /// Starts a recall if a commit would change leased rows, and returns its end. `spilled` is the transaction whose marker it writes.
    #[inline]
    pub(super) fn recall_for(&self, body: &CommitBody, spilled: Option<TxnId>) -> Option<Event> {
        let is_leased = !self.leader.borrow().read_leases.leased.is_empty();
        (is_leased && self.writes_leased_rows(body, spilled)).then(|| self.begin_recall())
    }

    fn writes_leased_rows(&self, body: &CommitBody, spilled: Option<TxnId>) -> bool {
        let leased = &self.leader.borrow().read_leases.leased;
        let mut prefixes = body.writes.iter().filter_map(|write| write.key.0.first_chunk());
        let spills = self.ports.machine.spills();
        let has_batches_in = |prefix: &KeyPrefix| {
            let record = spilled.and_then(|txn| spills.record(txn));
            record.is_some_and(|record| record.tables.contains_key(&table_of(&prefix_key(*prefix))))
        };
        prefixes.any(|prefix| leased.contains(prefix))
            || spilled.is_some() && leased.iter().any(has_batches_in)
    }

    /// Keeps the commit of a spilled transaction above the reads from copies. A read at the leader pushes the marker of each batch that it
    /// skips, but one from a copy cannot.
    pub(super) fn push_past_copies(&self, spilled: TxnId) {
        let leader = &mut *self.leader.borrow_mut();
        if leader.read_leases.recalled_at != Timestamp::ZERO {
            leader.tscache.raise(
                &Marker::Commit.key(spilled),
                leader.read_leases.recalled_at,
                None,
            );
        }
    }

    fn begin_recall(&self) -> Event {
        let mut leader = self.leader.borrow_mut();
        if let Some(running) = &leader.read_leases.recalling {
            return running.clone();
        }
        crate::mark!(LeasesRecalled, self.shard());
        if let Some(me) = self.me() {
            self.ports.clock.spawn_detached(me.recall(leader.term, leader.read_leases.epoch));
        }
        leader.read_leases.recalling.insert(Event::default()).clone()
    }

    /// Ends all leases. Their rows then count as read at a timestamp after their epoch.
    async fn recall(self: Rc<Self>, term: u64, epoch: u64) {
        let recalled_at = self.ports.cluster.recall_leases(epoch).await;
        if recalled_at.is_err() {
            self.ports.clock.sleep(knob::leader_retry_pause()).await;
        }
        let leader = &mut *self.leader.borrow_mut();
        if leader.term != term {
            return; // the event was set when the term ended
        }
        if let Ok(at) = recalled_at {
            leader.read_leases.recalled_at = leader.read_leases.recalled_at.max(at);
            for prefix in std::mem::take(&mut leader.read_leases.leased) {
                leader.tscache.raise_span(&Span::prefix(prefix_key(prefix)), at, None);
            }
        }
        leader.read_leases.recalling.take().inspect(Event::set);
    }

    /// Ends a lease epoch at the system shard, and returns a timestamp after it. That is a new one unless another shard has ended the
    /// epoch before. So of the first writes to the shards of a table, only one is pushed.
    pub(super) async fn end_lease_epoch(&self, epoch: u64) -> Result<ShardResponse, ReplicaError> {
        self.only_system()?;
        let term = self.enter().await?;
        let later_recall =
            || self.leader.borrow().last_recall.filter(|began| epoch < began.lease_epoch);
        if let Some(began) = later_recall() {
            return Ok(ShardResponse::Granted(began));
        }
        let _pause = self.revoke_catalog_leases(term, None).await?;
        if let Some(began) = later_recall() {
            return Ok(ShardResponse::Granted(began));
        }
        self.leader.borrow_mut().lease_recalls += 1;
        let response = self.timestamps(&TimestampBody::ONE).await?;
        if let ShardResponse::Granted(grant) = response {
            self.leader.borrow_mut().last_recall = Some(grant);
        }
        Ok(response)
    }
}
