//! Reservations: readers wait for the next attempt of a commit that they have pushed.
//!
//! The timestamp of a commit is a round trip old when it arrives, so frequent readers would push each attempt. A pushed
//! commit therefore reserves its keys. Later readers wait before they raise the timestamp cache. The reservation ends with
//! the commit, with its transaction, or at a deadline.
//!
//! The timestamp cache joins the spans of many scans, so scans of other keys could still push the commit. A reservation
//! therefore records the reads of exactly its keys.
//!
//! # Invariants
//!
//! * No other transaction has read a reserved key above the reservation's `newest_read`.
//! * The checks of a commit do not wait for reservations. Otherwise two commits could wait for each other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::error::ReplicaError;
use super::replica::Replica;
use super::request::CommitBody;
use super::spill::Marker;
use crate::knob;
use crate::step::event::Event;
use shardforge_base::id::{TableId, TxnId};
use shardforge_base::key::{Key, Span};
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;

/// The table of the change log's commits. Its keys are not reserved, because each attempt writes another one.
pub(crate) const CHANGE_LOG: TableId = TableId(6_001);

/// What a read covers.
#[derive(Clone, Copy, Debug)]
pub(super) enum ReadTarget<'a> {
    Key(&'a Key),
    Keys(&'a [Key]),
    Span(&'a Span),
}

/// The keys that one transaction is about to write in this shard.
#[derive(Debug, Default)]
struct Reservation {
    keys: BTreeSet<Key>,
    /// The next attempt has at least this timestamp. Readers below it cannot push it, and do not wait.
    floor: Timestamp,
    newest_read: Timestamp,
    deadline: Mono,
    ended: Event,
}

impl Reservation {
    fn overlaps(&self, target: ReadTarget<'_>) -> bool {
        match target {
            ReadTarget::Key(key) => self.keys.contains(key),
            ReadTarget::Keys(keys) => keys.iter().any(|key| self.keys.contains(key)),
            ReadTarget::Span(span) => {
                self.keys.range::<Key, _>(&span.start..).next().is_some_and(|key| *key < span.end)
            }
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.ended.set();
    }
}

/// The reservations at a leader.
#[derive(Debug, Default)]
pub(super) struct Reservations(BTreeMap<TxnId, Reservation>);

impl Reservations {
    /// Records a read in the reservations of other transactions.
    #[inline]
    pub(super) fn record_read(
        &mut self,
        target: ReadTarget<'_>,
        at: Timestamp,
        reader: Option<TxnId>,
    ) {
        if self.0.is_empty() {
            return;
        }
        for (txn, reservation) in &mut self.0 {
            if reservation.newest_read < at && reader != Some(*txn) && reservation.overlaps(target)
            {
                reservation.newest_read = at;
            }
        }
    }

    /// Returns an upper bound for the reads of a key by other transactions, if `writer` has reserved the key.
    #[inline]
    pub(super) fn newest_read(&self, key: &Key, writer: TxnId) -> Option<Timestamp> {
        let reservation = self.0.get(&writer)?;
        reservation.keys.contains(key).then_some(reservation.newest_read)
    }

    /// Ends the reservation of a transaction, and wakes its readers.
    #[inline]
    pub(super) fn release(&mut self, txn: TxnId) {
        if !self.0.is_empty() {
            self.0.remove(&txn);
        }
    }

    /// Whether a spilled transaction is checking its reads and locks before its commit.
    pub(super) fn awaits_spilled_commit(&self, now: Mono) -> bool {
        self.0.iter().any(|(txn, reservation)| {
            now < reservation.deadline && reservation.keys.contains(&Marker::Commit.key(*txn))
        })
    }

    fn expire(&mut self, now: Mono) {
        self.0.retain(|_, reservation| now < reservation.deadline);
    }

    fn admits(&self, txn: TxnId) -> bool {
        let keys: usize = self.0.values().map(|reservation| reservation.keys.len()).sum();
        keys < knob::reserved_keys_max()
            && (self.0.len() < knob::reservations_max() || self.0.contains_key(&txn))
    }
}

impl Replica {
    /// Reserves the keys of a commit for an attempt at or above `floor`.
    pub(super) fn reserve_writes(&self, body: &CommitBody, floor: Timestamp) {
        if body.reserve_ms == 0 {
            return;
        }
        // A spilled transaction reserves its marker before each attempt.
        let writes = body.writes.iter().filter(|write| {
            write.index_ref.table != CHANGE_LOG && Marker::of(&write.key).is_none()
        });
        let keys = Vec::from_iter(writes.map(|write| write.key.clone()));
        self.reserve(body.txn.id, keys, floor, Duration::from_millis(body.reserve_ms.into()));
    }

    /// Adds keys to the reservation of a transaction, and renews it. Does nothing if too much is reserved already.
    pub(super) fn reserve(&self, txn: TxnId, keys: Vec<Key>, floor: Timestamp, duration: Duration) {
        let now = self.ports.clock.now().mono;
        let tscache = &mut self.leader.borrow_mut().tscache;
        tscache.reservations.expire(now);
        let newest_read = keys.iter().map(|key| tscache.newest_read(key, txn)).max();
        let Some(newest_read) = newest_read.filter(|_| tscache.reservations.admits(txn)) else {
            return;
        };
        let reservation = tscache.reservations.0.entry(txn).or_default();
        reservation.keys.extend(keys);
        reservation.floor = reservation.floor.max(floor);
        reservation.newest_read = reservation.newest_read.max(newest_read);
        reservation.deadline =
            reservation.deadline.max(now + duration.min(knob::reservation_time_max()));
    }

    /// Whether a read at `at` has to wait for a reservation.
    #[inline]
    pub(super) fn is_reserved(&self, target: ReadTarget<'_>, at: Timestamp, reader: TxnId) -> bool {
        let has_reservations = !self.leader.borrow().tscache.reservations.0.is_empty();
        has_reservations && self.blocking_reservation(target, at, reader).is_some()
    }

    /// Waits until no reservation delays a read. Each commit has a limited number of attempts, and each refusal raises the
    /// floor of its reservation.
    ///
    /// # Errors
    ///
    /// Those of [`Self::still`].
    pub(super) async fn await_reservations(
        &self,
        term: u64,
        target: ReadTarget<'_>,
        at: Timestamp,
        reader: TxnId,
    ) -> Result<(), ReplicaError> {
        while let Some((ended, deadline)) = self.blocking_reservation(target, at, reader) {
            // Both ends of the wait lead to the same check.
            let _ = self.ports.clock.timeout_at(deadline, ended.wait()).await;
            self.still(term)?;
        }
        Ok(())
    }

    /// Proves the leadership at a time at which no reservation delays a read. The caller raises the timestamp cache next.
    ///
    /// # Errors
    ///
    /// Those of [`Self::confirm`].
    pub(super) async fn admit_read(
        &self,
        term: u64,
        target: ReadTarget<'_>,
        at: Timestamp,
        reader: TxnId,
    ) -> Result<(), ReplicaError> {
        self.confirm(term).await?;
        while self.is_reserved(target, at, reader) {
            Box::pin(self.await_reservations(term, target, at, reader)).await?;
            self.confirm(term).await?;
        }
        Ok(())
    }

    /// Returns the end and the deadline of a reservation that a read has to wait for.
    fn blocking_reservation(
        &self,
        target: ReadTarget<'_>,
        at: Timestamp,
        reader: TxnId,
    ) -> Option<(Event, Mono)> {
        let reservations = &mut self.leader.borrow_mut().tscache.reservations;
        reservations.expire(self.ports.clock.now().mono);
        let (_, reservation) = reservations.0.iter().find(|(txn, reservation)| {
            **txn != reader && reservation.floor <= at && reservation.overlaps(target)
        })?;
        Some((reservation.ended.clone(), reservation.deadline))
    }
}
