//! Purges the log in memory, except for entries that slow followers need.
//!
//! Entries that the store has flushed are needed only by followers that lag behind. The newest of them are
//! kept, up to a number of entries and of bytes. A follower that needs older ones gets a snapshot. The entries
//! that it will need after the snapshot are kept too, up to a larger limit. Otherwise it would need another
//! snapshot after every long installation.

use std::collections::BTreeMap;
use std::time::Duration;

use super::convert;
use super::group::RaftGroup;
use super::status::TransferStatus;
use crate::knob;
use crate::storage::log::LogPosition;
use shardforge_base::id::NodeId;

/// How long to wait until openraft has recorded a snapshot. It does so at once, unless it has stopped.
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);

/// How much of its log a group may hold in memory, in bytes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct LogBudget {
    /// Flushed entries that are kept for slow followers.
    pub keep_bytes: usize,
    /// Above this size of the log, entries are purged even while they are being sent. The follower then gets a
    /// snapshot. Proposals wait while more than this is not durable on the leader.
    pub memory_bytes: usize,
    /// Entries that are kept for followers that receive a snapshot.
    pub transfer_bytes: usize,
}

impl RaftGroup {
    /// Reports the flushed position of the store to openraft, then purges the log as [`Self::purge`] does.
    pub fn trigger_snapshot(&self) {
        let group = self.clone();
        self.start(async move {
            let flushed = group.inner().machine.port().flushed().position;
            if group.raft().trigger().snapshot().await.is_err() {
                return;
            }
            let mut data = group.inner().data.clone();
            let recorded =
                data.wait_for(|data| flushed <= convert::positions(data.snapshot.as_ref()));
            // After a timeout, fewer entries are purged.
            let _ = group.inner().step.timeout(RECORD_TIMEOUT, recorded).await;
            group.purge();
        });
    }

    /// Purges the flushed entries that are not kept for followers.
    pub fn purge(&self) {
        let inner = self.inner();
        let Some(flushed) = inner.machine.snapshot() else { return };
        let config = self.config();
        let (start, keep_from, bytes) = {
            let log = inner.log.borrow();
            let by_count = (flushed.index + 1).saturating_sub(config.log_keep_entries);
            let by_bytes = log.start_within(flushed.index, self.budget().keep_bytes);
            (log.start(), by_count.max(by_bytes), log.bytes())
        };
        let keep_from = self.needed_from(flushed).map_or(keep_from, |needed| keep_from.min(needed));
        if keep_from <= start {
            return;
        }
        if self.budget().memory_bytes < bytes {
            inner.log.give_up(keep_from);
            inner.peers.end_appends(keep_from);
        }
        let raft = self.raft().clone();
        self.start(async move {
            // It fails only if the group has stopped.
            let _ = raft.trigger().purge_log(keep_from - 1).await;
        });
    }

    /// Waits until the entry at `place` is durable in this node's log, or purged. The entry must be committed.
    pub async fn until_persisted(&self, place: Option<LogPosition>) {
        while self.persisted() < place {
            self.inner().step.sleep(knob::durable_poll_every()).await;
        }
    }

    /// Waits while more than [`LogBudget::memory_bytes`] of the log are not durable on this node. Does not wait if
    /// this node no longer leads `term`.
    ///
    /// If the leader's disk is slow, the followers' disks still commit entries. The leader can neither flush
    /// nor purge entries that are not durable on its own disk, so its memory would fill up.
    pub(super) async fn wait_for_room(&self, term: u64) {
        let is_full = || {
            let log = self.inner().log.borrow();
            self.budget().memory_bytes < log.bytes_after(log.persisted())
        };
        while is_full() && self.leads() == Some(term) {
            self.inner().step.sleep(knob::durable_poll_every()).await;
        }
    }

    /// Returns the first entry needed by a follower that receives a snapshot or catches up after one. Returns
    /// `None` if there is no such follower, or if too many bytes would have to be kept for it.
    fn needed_from(&self, flushed: LogPosition) -> Option<u64> {
        let inner = self.inner();
        let log = inner.log.borrow();
        let data = inner.data.borrow();
        let now = inner.step.now().mono;
        let matching =
            |node: &NodeId| convert::positions(data.replication.as_ref()?.get(node)?.as_ref());
        let mut transfers = inner.peers.transfers.borrow_mut();
        transfers.retain(|node, transfer| {
            let Some(last_progress) = &mut transfer.following else { return true };
            if transfer.after < matching(node) {
                (transfer.after, *last_progress) = (matching(node), now);
            }
            transfer.after < Some(flushed)
                && now.since(*last_progress) < knob::transfer_silence_max()
        });
        let bytes_max = self.budget().transfer_bytes;
        let kept =
            transfers.values().filter(|transfer| log.bytes_after(transfer.after) <= bytes_max);
        kept.map(|transfer| transfer.after.map_or(0, |after| after.index + 1)).min()
    }

    /// Returns the limits of the log in memory.
    pub fn budget(&self) -> LogBudget {
        self.inner().budget.get()
    }

    /// Changes these limits. The next purge applies them.
    pub fn set_budget(&self, budget: LogBudget) {
        self.inner().budget.set(budget);
    }

    /// Size, in bytes, of the log in memory.
    pub fn log_bytes(&self) -> usize {
        self.inner().log.borrow().bytes()
    }

    /// Whether this node sends a snapshot to a follower, or a follower is catching up after one.
    pub fn has_transfers(&self) -> bool {
        !self.inner().peers.transfers.borrow().is_empty()
    }

    /// Progress of the snapshots that are being sent, by follower.
    pub fn transfers(&self) -> BTreeMap<NodeId, TransferStatus> {
        let transfers = self.inner().peers.transfers.borrow();
        let sent = transfers.iter().filter(|(_, transfer)| transfer.following.is_none());
        sent.map(|(node, transfer)| (*node, transfer.status)).collect()
    }

    /// Size, in bytes, of the log entries that are not applied yet.
    pub fn unapplied_bytes(&self) -> usize {
        self.inner().log.borrow().bytes_after(self.applied())
    }

    /// Size, in bytes, of all log entries after `place`.
    pub fn log_bytes_after(&self, place: Option<LogPosition>) -> usize {
        self.inner().log.borrow().bytes_after(place)
    }

    /// Size, in bytes, of the applied log entries after `place`.
    pub fn applied_bytes_after(&self, place: Option<LogPosition>) -> usize {
        let log = self.inner().log.borrow();
        log.bytes_after(place).saturating_sub(log.bytes_after(self.applied()))
    }
}
