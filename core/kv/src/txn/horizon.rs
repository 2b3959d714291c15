//! Old row versions: which ones the transactions of this node need, and their removal by `VACUUM`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::error::TxnError;
use super::source::TxnSource;
use super::transaction::{Transaction, unexpected};
use crate::knob;
use crate::replica::periods::ClockHistory;
use crate::replica::request::{Horizon, HorizonBody, RequestBody, ShardResponse};
use shardforge_base::id::{SYSTEM_SHARD, ShardId, TxnId};
use shardforge_base::timestamp::Timestamp;

const REPORTS_PAUSE: Duration = Duration::from_millis(50);

/// The lowest timestamps of a cell's running transactions.
#[derive(Debug, Default)]
pub(super) struct ReadTimes {
    /// The timestamp below a granted one that this node has received. Transactions that begin from now on read above it.
    granted: Cell<Timestamp>,
    /// Each running transaction reads above its timestamp.
    running: RefCell<BTreeMap<TxnId, Timestamp>>,
}

impl ReadTimes {
    pub(super) fn is_empty(&self) -> bool {
        self.running.borrow().is_empty()
    }

    /// Records that a transaction is about to get its first timestamp.
    pub(super) fn begin(&self, txn: TxnId) {
        self.running.borrow_mut().entry(txn).or_insert(self.granted.get());
    }

    /// Records the first timestamp of a transaction.
    pub(super) fn began(&self, txn: TxnId, at: Timestamp) {
        self.running.borrow_mut().insert(txn, at.previous());
    }

    /// Returns the lowest timestamp at which a new transaction may read. The oracle has granted it.
    pub(super) fn lowest_new(&self) -> Timestamp {
        self.granted.get().next()
    }

    /// Records that a transaction has ended.
    pub(super) fn end(&self, txn: TxnId) {
        self.running.borrow_mut().remove(&txn);
    }

    /// Returns a timestamp that all transactions of this cell read above, also future ones.
    pub(super) fn read_above(&self) -> Timestamp {
        let running = self.running.borrow();
        running.values().copied().chain([self.granted.get()]).min().unwrap_or_default()
    }
}

impl TxnSource {
    /// Reports to the system shard which row versions this node needs. Returns those that the cluster needs.
    ///
    /// # Errors
    ///
    /// [`TxnError::Unavailable`] if the system shard does not answer.
    pub async fn report_horizon(&self) -> Result<Horizon, TxnError> {
        // This comes first. A stale transaction that begins after the answer of its cell reads above it.
        let kept = self.kept_snapshot().map_or(Timestamp::MAX, Timestamp::previous);
        let granted = self.read_times.granted.get();
        let oldest = move |cell_source: Rc<Self>| async move {
            let times = &cell_source.read_times;
            times.granted.update(|known| known.max(granted));
            times.read_above()
        };
        let cells = self.cells.ask_all(oldest).await;
        let body =
            HorizonBody { node: self.node, read_above: cells.into_iter().fold(kept, Ord::min) };
        match self.ask(SYSTEM_SHARD, RequestBody::Horizon(body)).await? {
            ShardResponse::Horizon(horizon) => {
                let granted = &self.read_times.granted;
                granted.set(granted.get().max(horizon.granted.previous()));
                Ok(horizon)
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Returns the clock history up to all timestamps that were granted before the call.
    ///
    /// # Errors
    ///
    /// [`TxnError::Unavailable`] if the system shard does not answer.
    pub async fn clock_history(&self) -> Result<ClockHistory, TxnError> {
        match self.ask(SYSTEM_SHARD, RequestBody::ClockHistory).await? {
            ShardResponse::ClockHistory(history) => Ok(history),
            other => Err(unexpected(&other)),
        }
    }

    /// Allows a shard to remove row versions up to a timestamp that is unused. With `all`, it cleans all tables at once.
    ///
    /// # Errors
    ///
    /// [`TxnError::Unavailable`] if the shard does not answer.
    pub async fn raise_threshold(
        &self,
        shard: ShardId,
        up_to: Timestamp,
        all: bool,
    ) -> Result<(), TxnError> {
        self.ask(shard, RequestBody::RaiseThreshold { up_to, all }).await.map(|_| ())
    }
}

impl Transaction {
    /// Starts to remove the old versions of all rows. Versions that are newer than this transaction, or than the oldest
    /// one that is running, remain.
    ///
    /// # Errors
    ///
    /// [`TxnError::Unavailable`] if a shard does not answer.
    pub async fn vacuum(&self) -> Result<(), TxnError> {
        self.timestamp().await?;
        let clock = self.source.router.clock();
        let until = clock.now().mono + knob::vacuum_reports_wait();
        // Wait until the nodes have reported that they need no version from before this transaction, or until the time is over.
        let up_to = loop {
            let Horizon { unused, .. } = self.source.report_horizon().await?;
            if self.start().previous() <= unused || until <= clock.now().mono {
                break unused;
            }
            clock.sleep(REPORTS_PAUSE).await;
        };
        let map = self.source.router.cache().map().clone();
        for shard in map.shards() {
            self.source.raise_threshold(shard.id, up_to, true).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_reports_its_oldest_transaction() {
        let times = ReadTimes::default();
        let txn = |number| TxnId { number, ..TxnId::default() };
        assert_eq!(times.read_above(), Timestamp(0), "nothing was granted yet");
        times.granted.set(Timestamp(10));
        times.begin(txn(1));
        times.granted.set(Timestamp(20));
        assert_eq!(times.read_above(), Timestamp(10), "its timestamp may be on the way");
        times.began(txn(1), Timestamp(15));
        times.began(txn(2), Timestamp(30));
        assert_eq!(times.read_above(), Timestamp(14));
        times.end(txn(1));
        assert_eq!(times.read_above(), Timestamp(20));
    }
}
