//! Log of a group. All entries that are not purged are in memory, and a sink makes them durable.
//!
//! # Invariants
//!
//! * Entries are consecutive, from the one after `purged`.
//! * Changes are passed to the sink in the order in which they are made in memory.
//! * `persisted` never passes an entry that the sink has not reported durable.

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::rc::Rc;

use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};

use super::convert;
use super::error::RaftError;
use super::message::{Ballot, StoredMembership};
use super::ports::{Durable, LogSink, RecoveredLog, Waiting};
use super::record::ReplicaRecord;
use super::types::{Entry, LogId, Payload, TypeConfig, Vote};
use crate::knob;
use crate::storage::log::{LogPosition, LogRecord};
use shardforge_base::id::ShardId;

/// So many terms are stored beside the vote, whose size is limited.
const TERM_STARTS_MAX: usize = 64;

/// Handle to the log, shared by openraft's core, its replication tasks and the group.
#[derive(Clone)]
pub(super) struct LogHandle(Rc<LogShared>);

struct LogShared {
    group: ShardId,
    sink: Rc<dyn LogSink>,
    log: RefCell<Log>,
    /// Entries before this index are no longer sent to followers.
    given_up: Cell<u64>,
    changes: Cell<u64>,
    /// The last vote that was passed to the sink. It may not be durable yet.
    written: Cell<Option<Ballot>>,
    record: RefCell<ReplicaRecord>,
    /// The position of the last [`LogRecord::Committed`].
    recorded_commit: Cell<Option<LogPosition>>,
    /// The position of such a record that waits for the next entries, to share their sync.
    due_commit: Cell<Option<LogPosition>>,
}

/// An entry in memory.
struct Held {
    entry: Entry,
    /// Total bytes of all entries since the start, up to and including this one. The size of a range is the
    /// difference of two such values.
    end: u64,
}

/// The part of the log that is in memory.
pub(super) struct Log {
    vote: Option<Ballot>,
    purged: Option<LogPosition>,
    entries: VecDeque<Held>,
    /// The `end` of the last purged entry.
    purged_end: u64,
    persisted: Option<LogPosition>,
    committed: Option<LogPosition>,
}

impl Log {
    /// The index of the first entry in memory, or of the next entry if there is none.
    pub(super) fn start(&self) -> u64 {
        self.purged.map_or(0, |purged| purged.index + 1)
    }

    fn end_index(&self) -> u64 {
        self.start() + self.entries.len() as u64
    }

    fn entry(&self, index: u64) -> Option<&Entry> {
        self.held(index).map(|held| &held.entry)
    }

    fn held(&self, index: u64) -> Option<&Held> {
        let offset = index.checked_sub(self.start())?;
        self.entries.get(usize::try_from(offset).ok()?)
    }

    /// The `end` of the entry at `index`, or of the nearest one that is in memory.
    fn end_at(&self, index: u64) -> u64 {
        if index < self.start() {
            return self.purged_end;
        }
        self.held(index).or(self.entries.back()).map_or(self.purged_end, |held| held.end)
    }

    pub(super) fn vote(&self) -> Option<Ballot> {
        self.vote
    }

    pub(super) fn purged(&self) -> Option<LogPosition> {
        self.purged
    }

    pub(super) fn persisted(&self) -> Option<LogPosition> {
        self.persisted
    }

    /// The last entry that openraft has released for applying since the start. The position in openraft's
    /// metrics may be older, because they are not updated while a vote is being made durable.
    pub(super) fn committed(&self) -> Option<LogPosition> {
        self.committed
    }

    /// Size of all entries in memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes_after(None)
    }

    /// Size, in bytes, of the entries after `place`, or of all entries if it is `None`.
    pub(super) fn bytes_after(&self, place: Option<LogPosition>) -> usize {
        let start = place.map_or(self.purged_end, |place| self.end_at(place.index));
        usize::try_from(self.end_at(u64::MAX).saturating_sub(start)).unwrap_or(usize::MAX)
    }

    /// The first index such that the entries from it up to `last` have at most `bytes_max` bytes.
    pub(super) fn start_within(&self, last: u64, bytes_max: usize) -> u64 {
        let end = self.end_at(last);
        let bytes_max = bytes_max as u64;
        if end.saturating_sub(self.purged_end) <= bytes_max {
            return self.start();
        }
        let over = self.entries.partition_point(|held| bytes_max < end.saturating_sub(held.end));
        self.start() + over as u64 + 1
    }

    pub(super) fn last(&self) -> Option<LogPosition> {
        self.entries.back().map(|held| convert::position(&held.entry.log_id)).or(self.purged)
    }

    /// The term of the entry at `index`. `None` if the entry does not exist, or was purged and is not the last
    /// purged one.
    pub(super) fn term_at(&self, index: u64) -> Option<u64> {
        match self.entry(index) {
            Some(entry) => Some(entry.log_id.leader_id.term),
            None => self.purged.filter(|purged| purged.index == index).map(|purged| purged.term),
        }
    }

    /// Whether the log has this entry, or has purged it last.
    pub(super) fn holds(&self, position: LogPosition) -> bool {
        self.term_at(position.index) == Some(position.term)
    }

    /// Returns the entries up to `last` with which a term begins. Returns none if the log lacks `last`.
    fn term_starts(&self, last: LogPosition) -> Vec<LogPosition> {
        let first_after = |term: u64| {
            let offset =
                self.entries.partition_point(|held| held.entry.log_id.leader_id.term <= term);
            self.entries.get(offset).map(|held| convert::position(&held.entry.log_id))
        };
        let first = first_after(self.purged.map_or(0, |purged| purged.term));
        let starts = std::iter::successors(first, |start| first_after(start.term));
        starts.take_while(|start| start.index <= last.index && self.holds(last)).collect()
    }

    /// The newest membership among the entries in memory.
    pub(super) fn last_membership(&self) -> Option<super::message::Membership> {
        self.entries.iter().rev().find_map(|held| match &held.entry.payload {
            Payload::Membership(raft) => Some(convert::membership(raft)),
            Payload::Blank | Payload::Normal(_) => None,
        })
    }

    fn push(&mut self, entry: Entry) {
        assert_eq!(entry.log_id.index, self.end_index(), "log has a hole or an overlap");
        let end = self.end_at(u64::MAX) + convert::entry_bytes(&entry) as u64;
        self.entries.push_back(Held { entry, end });
    }

    /// Removes the entries from index `from` on.
    fn truncate(&mut self, from: u64) {
        while from < self.end_index() {
            if self.entries.pop_back().is_none() {
                break;
            }
        }
        let last = self.last();
        if self.persisted.map(|p| p.index) > last.map(|l| l.index) {
            self.persisted = last;
        }
    }

    fn purge(&mut self, up_to: LogPosition) {
        while self.start() <= up_to.index {
            let Some(held) = self.entries.pop_front() else { break };
            self.purged_end = held.end;
            self.purged = Some(convert::position(&held.entry.log_id));
        }
        if self.purged.map(|purged| purged.index) < Some(up_to.index) {
            self.purged = Some(up_to);
        }
        if self.persisted.map(|p| p.index) < Some(up_to.index) {
            self.persisted = Some(up_to);
        }
    }

    fn note_persisted(&mut self, last: LogPosition) {
        // The entry may have been truncated while it was being written.
        if self.term_at(last.index) == Some(last.term)
            && self.persisted.map(|p| p.index) < Some(last.index)
        {
            self.persisted = Some(last);
        }
    }
}

impl LogHandle {
    pub(super) fn new(
        group: ShardId,
        sink: Rc<dyn LogSink>,
        recovered: RecoveredLog,
    ) -> Result<Self, RaftError> {
        let mut log = Log {
            vote: recovered.vote,
            purged: recovered.purged,
            entries: VecDeque::with_capacity(recovered.entries.len()),
            purged_end: 0,
            persisted: None,
            committed: None,
        };

        // The recovered entries must follow each other without a gap.
        for entry in recovered.entries {
            if entry.position.index != log.end_index() {
                return Err(RaftError::Recovered(format!(
                    "entry {} follows {:?}",
                    entry.position,
                    log.last()
                )));
            }
            let entry =
                convert::raft_entry(entry).map_err(|e| RaftError::Recovered(e.to_string()))?;
            log.push(entry);
        }
        log.persisted = log.last();

        // A recorded commit position is valid only if the log still holds it.
        let recorded_commit = Cell::new(recovered.committed.filter(|at| log.holds(*at)));
        Ok(Self(Rc::new(LogShared {
            group,
            sink,
            log: RefCell::new(log),
            given_up: Cell::new(0),
            changes: Cell::new(0),
            written: Cell::new(recovered.vote),
            record: RefCell::new(recovered.record),
            recorded_commit,
            due_commit: Cell::new(None),
        })))
    }

    /// Drops the log up to the last applied entry if it lacks this entry, together with all entries that conflict with it.
    ///
    /// A store can become durable before the truncation of the log that has preceded its entries or its snapshot. After
    /// a crash the log then ends with entries of another leader, which were never committed.
    pub(super) fn follow_store(&self, applied: Option<LogPosition>) {
        let Some(applied) = applied else { return };
        let mut log = self.change();
        let is_same = |term: u64| term == applied.term;
        if applied.index < log.start() || log.term_at(applied.index).is_some_and(is_same) {
            return;
        }
        crate::mark!(LogBehindStore, self.0.group);
        let mut records = Vec::new();
        if applied.index < log.end_index() {
            log.truncate(applied.index);
            records.push(LogRecord::Truncate { from: applied.index });
        }
        log.purge(applied);
        records.push(LogRecord::Purge { up_to: applied });
        drop(log);
        self.write(records, Durable::nobody());
    }

    pub(super) fn borrow(&self) -> Ref<'_, Log> {
        self.0.log.borrow()
    }

    fn change(&self) -> RefMut<'_, Log> {
        self.count_change();
        self.0.log.borrow_mut()
    }

    /// Counts a change that [`RaftGroup::status`](super::RaftGroup::status) shows, in the log or in the
    /// snapshot position.
    pub(super) fn count_change(&self) {
        self.0.changes.set(self.0.changes.get() + 1);
    }

    /// Number of changes since the start.
    pub(super) fn changes(&self) -> u64 {
        self.0.changes.get()
    }

    pub(super) fn note_persisted(&self, last: LogPosition) {
        self.change().note_persisted(last);
    }

    /// Stops sending entries before `index`, because they are about to be purged. openraft does not purge
    /// entries while it sends them, and it may always be sending some to a slow follower.
    pub(super) fn give_up(&self, index: u64) {
        self.0.given_up.set(self.0.given_up.get().max(index));
    }

    /// The first index that is still sent to followers.
    pub(super) fn given_up(&self) -> u64 {
        self.0.given_up.get()
    }

    fn write(&self, records: Vec<LogRecord>, durable: Durable) {
        if !self.0.record.borrow().is_removed {
            self.0.sink.append(self.0.group, records, durable);
        }
    }

    fn write_vote(&self, ballot: Ballot, durable: Durable) {
        self.0.written.set(Some(ballot));
        let vote = self.0.record.borrow().with_vote(ballot);
        self.write(vec![LogRecord::Vote(vote)], durable);
    }

    /// The term of the last vote that was passed to the sink.
    pub(super) fn written_term(&self) -> u64 {
        self.0.written.get().map_or(0, |vote| vote.term)
    }

    /// The index of the membership for which the replica was created. 0 if `init` has created it.
    pub(super) fn since(&self) -> u64 {
        self.0.record.borrow().since
    }

    /// The position of that membership, if its term is known.
    pub(super) fn since_position(&self) -> Option<LogPosition> {
        let ReplicaRecord { since: index, since_term: term, .. } = *self.0.record.borrow();
        (0 < term).then_some(LogPosition { term, index })
    }

    /// Whether the log has not reached the membership for which the replica was created.
    pub(super) fn is_new(&self) -> bool {
        self.borrow().last().map_or(0, |at| at.index) < self.since()
    }

    /// Stores committed members beside the vote. Call this before their entry can be purged.
    pub(super) fn keep_members(&self, mut members: StoredMembership) {
        let index = |stored: &StoredMembership| stored.position.map_or(0, |at| at.index);
        if index(&members) <= self.0.record.borrow().members.as_ref().map_or(0, index) {
            return;
        }
        // The size of a vote is limited.
        members.membership.members.values_mut().for_each(|member| member.address.clear());
        self.0.record.borrow_mut().members = Some(members);
        if let Some(ballot) = self.0.written.get() {
            self.write_vote(ballot, Durable::nobody());
        }
    }

    /// Returns the first entries of the newest terms up to `last`, which must be committed.
    pub(super) fn term_starts(&self, last: Option<LogPosition>) -> Vec<LogPosition> {
        let Some(last) = last else { return Vec::new() };
        let mut starts = self.with_stored_starts(self.borrow().term_starts(last));
        starts.retain(|start| start.index <= last.index);
        starts
    }

    fn with_stored_starts(&self, mut starts: Vec<LogPosition>) -> Vec<LogPosition> {
        starts.extend(&self.0.record.borrow().term_starts);
        starts.sort_unstable();
        starts.dedup();
        starts.split_off(starts.len().saturating_sub(TERM_STARTS_MAX))
    }

    /// Stores the first committed entries of terms beside the vote, because the log will lack them.
    pub(super) fn keep_term_starts(&self, starts: Vec<LogPosition>) {
        let starts = self.with_stored_starts(starts);
        if starts == self.0.record.borrow().term_starts {
            return;
        }
        self.0.record.borrow_mut().term_starts = starts;
        if let Some(ballot) = self.0.written.get() {
            self.write_vote(ballot, Durable::nobody());
        }
    }

    /// Returns the last entry that was recorded as committed, also by an earlier process.
    pub(super) fn recorded_commit(&self) -> Option<LogPosition> {
        self.0.recorded_commit.get()
    }

    /// Records the last committed entry together with the next entries, or else at the next call.
    pub(super) fn record_commit(&self) {
        let committed = self.borrow().committed().max(self.recorded_commit());
        let is_new = self.0.recorded_commit.replace(committed) != committed;
        if let Some(position) = self.0.due_commit.take().and(committed) {
            self.write(vec![LogRecord::Committed(position)], Durable::nobody());
        } else if is_new {
            self.0.due_commit.set(committed);
        }
    }

    /// Records that acknowledged entries may be missing.
    pub(super) fn distrust(&self) {
        self.count_change();
        let record = LogRecord::Suspect { damaged: false, vote_lost: false, lost_to: None };
        self.write(vec![record], Durable::nobody());
    }

    /// Lets no further record reach the sink. Returns the last vote that has.
    pub(super) fn close(&self) -> Option<Ballot> {
        self.0.record.borrow_mut().is_removed = true;
        self.0.written.get()
    }

    /// Records that no acknowledged entry is missing, so that the node may vote after its next start.
    pub(super) fn trust(&self) {
        self.count_change();
        let last = self.borrow().last();
        self.write(vec![LogRecord::Trusted { last }], Durable::nobody());
        // The record also ends the doubt about the vote, whose earlier record can still be damaged.
        if let Some(ballot) = self.0.written.get() {
            self.write_vote(ballot, Durable::nobody());
        }
    }

    /// Returns the entries from `start` to before `end`: at most `bytes_max` bytes, but at least one entry.
    pub(super) fn read(&self, start: u64, end: u64, bytes_max: usize) -> Vec<Entry> {
        let log = self.0.log.borrow();
        let start = start.max(log.start());
        let mut read = Vec::new();
        let mut bytes = 0;
        for index in start..end.min(log.end_index()) {
            let Some(entry) = log.entry(index) else { break };
            bytes += convert::entry_bytes(entry);
            if bytes_max < bytes && !read.is_empty() {
                break;
            }
            read.push(entry.clone());
        }
        read
    }
}

impl RaftLogReader<TypeConfig> for LogHandle {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        Ok(self.read(start, end, usize::MAX))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        let end = end.min(start.saturating_add(knob::append_entries_max() as u64));
        Ok(self.read(start, end, knob::append_bytes_max()))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.0.log.borrow().vote.map(convert::vote))
    }
}

impl RaftLogStorage<TypeConfig> for LogHandle {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let log = self.0.log.borrow();
        Ok(LogState {
            last_purged_log_id: convert::log_ids(log.purged),
            last_log_id: convert::log_ids(log.last()),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let ballot = convert::ballot(vote);
        let (durable, done) = Durable::channel();
        self.write_vote(ballot, durable);
        crate::mark!(VoteWritten, self.0.group);
        done.await.map_err(io::Error::other)?.map_err(io::Error::other)?;
        self.change().vote = Some(ballot);
        Ok(())
    }

    /// Stores the position in memory only. After a restart the leader determines it again.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.change().committed = convert::positions(committed.as_ref());
        Ok(())
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter();
        let mut records = Vec::with_capacity(entries.size_hint().0);
        {
            let mut log = self.change();
            for entry in entries {
                records.push(LogRecord::Entry(convert::log_entry(&entry)));
                if let Payload::Normal(command) = &entry.payload
                    && let Some(position) = &command.position
                {
                    position.set(Some(convert::position(&entry.log_id)));
                }
                log.push(entry);
            }
        }
        let last = self.0.log.borrow().last();
        let Some(last) = last else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        if let Some(position) = self.0.due_commit.take() {
            records.push(LogRecord::Committed(position));
        }
        self.write(records, Durable::new(Waiting::Raft(callback, self.clone(), last)));
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let from = last_log_id.map_or(0, |id| id.index + 1);
        self.change().truncate(from);
        crate::mark!(LogTruncated, self.0.group);
        // No task has to wait for this record: records that are appended later become durable after it.
        self.write(vec![LogRecord::Truncate { from }], Durable::nobody());
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let up_to = convert::position(&log_id);
        let starts = self.borrow().term_starts(up_to);
        self.keep_term_starts(starts);
        self.change().purge(up_to);
        crate::mark!(LogPurged, self.0.group);
        self.write(vec![LogRecord::Purge { up_to }], Durable::nobody());
        Ok(())
    }
}
