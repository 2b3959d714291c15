//! Order of notifications (NOTIFY) in the whole cluster, kept by the leader of the system shard.
//!
//! A transaction that notifies asks for a position before it commits. The position is a new timestamp of the oracle.
//! After the commit, its node publishes the notifications, and only then the client gets its answer. The sequencer
//! releases notifications in the order of their positions. So it waits for each transaction that has an earlier
//! position and has not reported its outcome.
//!
//! Nodes with listeners ask for all released notifications after the last position that they have. Each of them
//! delivers in the order of positions and skips what is not after its last one. So two listeners never see a different
//! order, even if the leader changes.
//!
//! # Invariants
//!
//! * Nothing is released at or below an earlier released position.
//! * All state is volatile. A new leader first waits for a second, in which nodes repeat what they have not finished.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::error::ReplicaError;
use super::replica::Replica;
use super::request::{ShardResponse, TimestampBody};
use crate::knob;
use crate::step::event::Event;
use shardforge_base::id::TxnId;
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;

/// Maximum size of the notifications that wait for earlier positions, in bytes. Then no more positions are reserved.
const WAITING_BYTES_MAX: usize = 32 << 20;
/// Maximum number of positions that are reserved at the same time.
const RESERVED_MAX: usize = 4_096;

/// A channel and a payload.
#[derive(Clone, Debug, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
pub struct Notification {
    /// The name of the channel.
    pub channel: String,
    /// The payload. It may be empty.
    pub payload: String,
}

/// The notifications of one transaction.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct NotificationBatch {
    /// The transaction.
    pub txn: TxnId,
    /// The position, from `ShardResponse::Reserved`.
    pub at: Timestamp,
    /// The oid of the database. Only its sessions receive the notifications.
    pub database: u32,
    /// The process number of the notifying session.
    pub process: u32,
    /// The notifications in order. Empty if the transaction has none after all, or if they are lost.
    pub notifications: Vec<Notification>,
}

impl NotificationBatch {
    /// Returns the approximate size in bytes.
    pub fn bytes(&self) -> usize {
        64 + self
            .notifications
            .iter()
            .map(|n| 32 + n.channel.len() + n.payload.len())
            .sum::<usize>()
    }
}

/// A position in the order of notifications at which a session begins to listen.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct ListenStart {
    /// The last reserved position. The session receives all notifications after it.
    pub last: Timestamp,
    /// Earlier positions whose transactions have not reported their outcome. The session receives these, too.
    pub open: Vec<Timestamp>,
}

/// Released notifications for a node with listeners.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct NotificationNews {
    /// The leader's term. Notifications that an earlier leader has released may be missing.
    pub term: u64,
    /// Whether notifications after the requested position were dropped.
    pub missed: bool,
    /// The last position that this response covers.
    pub to: Timestamp,
    /// The notifications, ordered by position. An empty batch belongs to a transaction whose node did not report the
    /// outcome.
    pub batches: Vec<NotificationBatch>,
    /// Where a session can begin to listen. `None` if the request did not ask for it.
    pub start: Option<ListenStart>,
}

/// The order of notifications at the leader of the system shard.
#[derive(Default)]
pub(super) struct Sequencer {
    /// When the first notification may be released.
    opens_at: Mono,
    /// Reserved positions, each with the time at which it expires.
    reserved: BTreeMap<Timestamp, (TxnId, Mono)>,
    /// Published notifications that wait for earlier positions.
    waiting: BTreeMap<Timestamp, NotificationBatch>,
    waiting_bytes: usize,
    /// Released notifications, each with the time of its release.
    released: VecDeque<(Mono, NotificationBatch)>,
    released_bytes: usize,
    /// The last released position.
    last_released: Timestamp,
    /// The last position that was dropped from `released`.
    dropped: Timestamp,
    last_reserved: Timestamp,
    /// Occurs and is replaced when notifications are released.
    news: Event,
}

impl Sequencer {
    /// Creates the sequencer of a new leader. With `alone`, no other node can have unfinished notifications.
    pub(super) fn new(now: Mono, alone: bool) -> Self {
        let opens_at = if alone { now } else { now + knob::notify_grace() };
        Self { opens_at, ..Self::default() }
    }

    /// Whether the new leader may still lack positions that were reserved before.
    fn is_opening(&self, now: Mono) -> bool {
        now < self.opens_at
    }

    fn reserve(&mut self, txn: TxnId, at: Timestamp, now: Mono) {
        // A renewal may arrive after the notifications.
        let is_new = self.last_released < at && !self.waiting.contains_key(&at);
        if is_new && self.reserved.len() < RESERVED_MAX {
            self.reserved.insert(at, (txn, now + knob::notify_reserved()));
            self.last_reserved = self.last_reserved.max(at);
        }
    }

    fn position_of(&self, txn: TxnId) -> Option<Timestamp> {
        self.reserved.iter().find(|(_, (of, _))| *of == txn).map(|(at, _)| *at)
    }

    /// Adds the notifications of a committed transaction. Returns `false` if they come too late: later ones were
    /// released.
    fn publish(&mut self, batch: NotificationBatch, now: Mono) -> bool {
        self.reserved.remove(&batch.at);
        self.last_reserved = self.last_reserved.max(batch.at);
        let in_time = self.last_released < batch.at;
        let is_repeated = || self.released.iter().rev().any(|(_, old)| *old == batch);
        if !in_time && !batch.notifications.is_empty() && !is_repeated() {
            return false;
        }
        // An earlier copy, or the report of a loss.
        if let Some(old) = self.waiting.remove(&batch.at) {
            self.waiting_bytes -= old.bytes();
        }
        if in_time && !batch.notifications.is_empty() {
            self.waiting_bytes += batch.bytes();
            self.waiting.insert(batch.at, batch);
        }
        self.release(now);
        true
    }

    /// Releases all notifications that do not have to wait for an earlier position.
    fn release(&mut self, now: Mono) {
        if self.is_opening(now) {
            return;
        }

        // End the reservations that have expired.
        while let Some(entry) = self.reserved.first_entry()
            && entry.get().1 <= now
        {
            let (at, (txn, _)) = entry.remove_entry();
            crate::mark!(NotifyExpired);
            // An empty batch reports the loss.
            let lost = NotificationBatch { txn, at, ..NotificationBatch::default() };
            self.waiting_bytes += lost.bytes();
            self.waiting.insert(at, lost);
        }

        // Release the batches that come before the first open reservation, and wake the readers.
        let open = self.reserved.first_key_value().map(|(at, _)| *at);
        let before = self.last_released;
        while let Some(entry) = self.waiting.first_entry()
            && open.is_none_or(|open| *entry.key() < open)
        {
            let batch = entry.remove();
            self.waiting_bytes -= batch.bytes();
            self.released_bytes += batch.bytes();
            self.last_released = batch.at;
            self.released.push_back((now, batch));
        }
        if before < self.last_released {
            std::mem::take(&mut self.news).set();
        }

        // Drop the oldest released batches when they exceed their age or the memory limit.
        while let Some((since, batch)) = self.released.front()
            && (knob::notify_kept() <= now.since(*since)
                || knob::notify_kept_bytes_max() < self.released_bytes)
        {
            self.released_bytes -= batch.bytes();
            self.dropped = batch.at;
            self.released.pop_front();
        }
    }

    /// Returns the released notifications after a position.
    fn after(&self, term: u64, after: Timestamp) -> NotificationNews {
        let first = self.released.partition_point(|(_, batch)| batch.at <= after);
        let mut bytes = 0;
        let mut batches = Vec::new();
        for (_, batch) in self.released.range(first..) {
            bytes += batch.bytes();
            if knob::notify_response_bytes_max() < bytes && !batches.is_empty() {
                break;
            }
            batches.push(batch.clone());
        }
        let to = batches.last().map_or(after.max(self.dropped), |batch| batch.at);
        NotificationNews { term, missed: after < self.dropped, to, batches, start: None }
    }

    /// Returns where a session can begin to listen.
    fn start(&self, term: u64) -> NotificationNews {
        let open = self.reserved.keys().copied().collect();
        let start = Some(ListenStart { last: self.last_reserved, open });
        NotificationNews { term, to: self.last_released, start, ..NotificationNews::default() }
    }

    /// Returns when [`Self::release`] should run again although nothing was published.
    fn due(&self) -> Option<Mono> {
        if self.waiting.is_empty() {
            return None;
        }
        let expires = self.reserved.first_key_value().map(|(_, (_, expires))| *expires);
        Some(expires.unwrap_or(self.opens_at).max(self.opens_at))
    }
}

impl Replica {
    /// Reserves a position for a transaction that is about to commit, or renews it.
    pub(super) async fn reserve_notifications(
        &self,
        txn: TxnId,
        held: Option<Timestamp>,
    ) -> Result<ShardResponse, ReplicaError> {
        let body = TimestampBody::ONE;
        // This also proves the leadership.
        let ShardResponse::Granted(grant) = self.timestamps(&body).await? else {
            return Err(ReplicaError::NotReady);
        };
        let now = self.ports.clock.now().mono;
        let sequencer = &mut self.leader.borrow_mut().sequencer;
        if let Some(at) = held {
            sequencer.reserve(txn, at, now);
            return Ok(ShardResponse::Reserved(at));
        }
        if sequencer.is_opening(now) {
            return Err(ReplicaError::NotReady);
        }
        if RESERVED_MAX <= sequencer.reserved.len() || WAITING_BYTES_MAX < sequencer.waiting_bytes {
            return Err(ReplicaError::Limit("too many notifications in the NOTIFY queue".into()));
        }
        // The response to an earlier copy of the request may be lost.
        let at = sequencer.position_of(txn).unwrap_or(grant.first);
        sequencer.reserve(txn, at, now);
        crate::mark!(NotifyReserved, self.shard(), txn.node);
        Ok(ShardResponse::Reserved(at))
    }

    /// Publishes the notifications of a committed transaction, or gives up the position of one that has none.
    pub(super) async fn publish_notifications(
        &self,
        batch: &NotificationBatch,
    ) -> Result<ShardResponse, ReplicaError> {
        self.only_system()?;
        let term = self.enter().await?;
        self.confirm(term).await?;
        let now = self.ports.clock.now().mono;
        let in_time = self.leader.borrow_mut().sequencer.publish(batch.clone(), now);
        crate::mark!(NotifyPublished, self.shard(), batch.txn.node);
        Ok(ShardResponse::Published(in_time))
    }

    /// Returns the notifications that were released after a position. Waits for a limited time if there are none.
    /// Without a position, returns where a session can begin to listen.
    pub(super) async fn follow_notifications(
        &self,
        after: Option<Timestamp>,
    ) -> Result<ShardResponse, ReplicaError> {
        self.only_system()?;
        let term = self.enter().await?;
        let until = self.ports.clock.now().mono + knob::notify_follow_slice();
        loop {
            self.confirm(term).await?;
            let now = self.ports.clock.now().mono;
            let (news, due) = {
                let sequencer = &mut self.leader.borrow_mut().sequencer;
                sequencer.release(now);
                let Some(after) = after else {
                    return match sequencer.is_opening(now) {
                        true => Err(ReplicaError::NotReady),
                        false => Ok(ShardResponse::Notifications(sequencer.start(term))),
                    };
                };
                let found = sequencer.after(term, after);
                if until <= now || found.missed || !found.batches.is_empty() {
                    return Ok(ShardResponse::Notifications(found));
                }
                (sequencer.news.clone(), sequencer.due())
            };
            let wake = due.map_or(until, |due| due.min(until));
            // Look again in any case.
            let _ = self.ports.clock.timeout_at(wake, news.wait()).await;
        }
    }

    /// Starts the order of notifications of a new leader.
    pub(super) fn open_sequencer(&self) -> Sequencer {
        let alone = self.lives.borrow().is_empty();
        Sequencer::new(self.ports.clock.now().mono, alone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Mono {
        Mono(ms * 1_000_000)
    }

    fn txn(number: u64) -> TxnId {
        TxnId { number, ..TxnId::default() }
    }

    fn batch(at: u64) -> NotificationBatch {
        let notifications = vec![Notification { channel: "c".to_owned(), payload: at.to_string() }];
        NotificationBatch {
            txn: txn(at),
            at: Timestamp(at),
            notifications,
            ..NotificationBatch::default()
        }
    }

    fn after(sequencer: &Sequencer, at: u64) -> Vec<u64> {
        let news = sequencer.after(1, Timestamp(at));
        news.batches.iter().map(|batch| batch.at.0).collect()
    }

    #[test]
    fn notifications_wait_for_earlier_positions() {
        let mut sequencer = Sequencer::new(ms(0), true);
        for at in 1..=4 {
            sequencer.reserve(txn(at), Timestamp(at), ms(0));
        }
        assert!(sequencer.publish(batch(3), ms(1)));
        assert!(sequencer.publish(batch(2), ms(1)));
        assert!(after(&sequencer, 0).is_empty(), "the first transaction may still commit");
        let none = NotificationBatch { notifications: Vec::new(), ..batch(1) };
        assert!(sequencer.publish(none, ms(1)));
        assert_eq!(after(&sequencer, 0), [2, 3]);
        assert_eq!(after(&sequencer, 2), [3]);
        assert!(sequencer.publish(batch(3), ms(2)), "a repeated request succeeds");
        assert_eq!(after(&sequencer, 0), [2, 3], "and changes nothing");
    }

    #[test]
    fn a_position_expires_and_its_loss_is_reported() {
        let mut sequencer = Sequencer::new(ms(0), true);
        sequencer.reserve(txn(1), Timestamp(1), ms(0));
        sequencer.reserve(txn(2), Timestamp(2), ms(500));
        sequencer.publish(batch(2), ms(600));
        assert_eq!(sequencer.due(), Some(ms(2_000)));
        sequencer.release(ms(2_000));
        let news = sequencer.after(1, Timestamp(0));
        assert!(news.batches[0].notifications.is_empty() && news.batches[0].txn == txn(1));
        assert_eq!(after(&sequencer, 0), [1, 2]);
        assert!(!sequencer.publish(batch(1), ms(2_001)), "it would come after a later one");
    }

    #[test]
    fn a_new_leader_waits_for_what_its_predecessor_had() {
        let mut sequencer = Sequencer::new(ms(0), false);
        assert!(sequencer.publish(batch(7), ms(1)));
        assert!(sequencer.publish(batch(5), ms(900)));
        sequencer.release(ms(999));
        assert!(after(&sequencer, 0).is_empty());
        assert_eq!(sequencer.due(), Some(ms(1_000)));
        sequencer.release(ms(1_000));
        assert_eq!(after(&sequencer, 0), [5, 7]);
    }

    #[test]
    fn old_notifications_are_dropped_and_missed() {
        let mut sequencer = Sequencer::new(ms(0), true);
        sequencer.publish(batch(1), ms(0));
        sequencer.publish(batch(2), ms(9_999));
        assert!(!sequencer.after(1, Timestamp(0)).missed);
        sequencer.release(ms(10_000));
        let late = sequencer.after(1, Timestamp(0));
        assert!(late.missed && late.to == Timestamp(2), "the next request misses nothing");
        assert!(!sequencer.after(1, Timestamp(1)).missed);
    }
}
