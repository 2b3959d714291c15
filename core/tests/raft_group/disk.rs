//! A simulated Raft log: syncs take time, and a crash loses records that were not synced.

use std::cell::RefCell;
use std::collections::VecDeque;

use shardforge_core::base::id::ShardId;
use shardforge_core::raft::{Ballot, Durable, LogSink, RecoveredLog};
use shardforge_core::storage::log::LogRecord;

/// Records that are written together.
pub(crate) struct Batch {
    pub records: Vec<LogRecord>,
    pub durable: Durable,
}

#[derive(Default)]
pub(crate) struct Disk {
    /// Batches that the node has appended since its last turn.
    pub taken: RefCell<Vec<Batch>>,
    /// Batches that wait for their sync, oldest first.
    pub syncing: RefCell<VecDeque<Batch>>,
    /// The durable log.
    pub durable: RefCell<RecoveredLog>,
    /// The log as the node sees it, including records that are not durable.
    pub believed: RefCell<RecoveredLog>,
}

impl LogSink for Disk {
    fn append(&self, _group: ShardId, records: Vec<LogRecord>, durable: Durable) {
        self.taken.borrow_mut().push(Batch { records, durable });
    }
}

impl Disk {
    /// Syncs the oldest `count` batches. Returns their completions.
    pub(crate) fn sync(&self, count: usize) -> Vec<Durable> {
        let mut completions = Vec::new();
        for _ in 0..count {
            let Some(batch) = self.syncing.borrow_mut().pop_front() else { break };
            for record in batch.records {
                replay(&mut self.durable.borrow_mut(), &record);
            }
            completions.push(batch.durable);
        }
        completions
    }

    /// Cuts the power. The first `kept` of the unsynced batches have reached the disk anyway.
    pub(crate) fn crash(&self, kept: usize) {
        let synced = self.sync(kept);
        drop(synced);
        self.syncing.borrow_mut().clear();
        self.taken.borrow_mut().clear();
        *self.believed.borrow_mut() = self.durable.borrow().clone();
    }

    /// Returns whether the entry is durable in the log or purged, and so covered by the flushed state machine.
    pub(crate) fn holds(&self, index: u64, term: u64) -> bool {
        let durable = self.durable.borrow();
        durable.purged.is_some_and(|purged| index <= purged.index)
            || term_at(&durable, index) == Some(term)
    }
}

/// Applies a record to a log.
pub(crate) fn replay(log: &mut RecoveredLog, record: &LogRecord) {
    let truncate = |log: &mut RecoveredLog, from| {
        let keep = log.entries.partition_point(|entry| entry.position.index < from);
        log.entries.truncate(keep);
    };
    match record {
        LogRecord::Entry(entry) => {
            truncate(log, entry.position.index);
            log.entries.push(entry.clone());
        }
        LogRecord::Truncate { from } => truncate(log, *from),
        LogRecord::Purge { up_to } => {
            log.entries.retain(|entry| up_to.index < entry.position.index);
            log.purged = log.purged.max(Some(*up_to));
        }
        LogRecord::Vote(bytes) => {
            log.vote = Some(Ballot::from_bytes(bytes).expect("the vote is valid"));
        }
        LogRecord::Committed(at) => log.committed = Some(*at),
        LogRecord::Trusted { .. } => log.suspect = false,
        LogRecord::GroupRemoved | LogRecord::NodeMeta { .. } | LogRecord::Suspect { .. } => {
            panic!("a group does not write {record:?}")
        }
    }
}

/// Returns the term of the entry at `index`.
pub(crate) fn term_at(log: &RecoveredLog, index: u64) -> Option<u64> {
    let first = log.entries.first()?.position.index;
    let offset = usize::try_from(index.checked_sub(first)?).ok()?;
    log.entries.get(offset).map(|entry| entry.position.term)
}
