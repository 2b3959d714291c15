//! Traits through which a group uses the log, its peers and the state machine. The module `node` implements
//! them.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use openraft::storage::IOFlushed;
use serde::{Deserialize, Serialize};

use super::log::LogHandle;
use super::message::{Ballot, Membership, RaftMessage, SnapshotMeta, StoredMembership};
use super::record::ReplicaRecord;
use super::types::TypeConfig;
use crate::step::channel::oneshot;
use crate::storage::log::{EntryKind, LogEntry, LogPosition, LogRecord, RecoveredGroup, Trust};
use shardforge_base::codec::CodecError;
use shardforge_base::id::{NodeId, ShardId};

/// The log, transport and state machine of a group.
#[derive(Clone)]
pub struct Ports {
    /// Makes records durable.
    pub log: Rc<dyn LogSink>,
    /// Sends messages to the peers.
    pub transport: Rc<dyn Transport>,
    /// Applies committed entries.
    pub machine: Rc<dyn StateMachine>,
}

/// The log could not make a record durable. The process must stop.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the log failed: {0}")]
pub struct LogError(pub String);

/// Makes a group's records durable.
pub trait LogSink {
    /// Appends records. Completes `durable` once these records and all records appended before them are
    /// durable.
    ///
    /// Records of one group become durable in the order of the calls.
    fn append(&self, group: ShardId, records: Vec<LogRecord>, durable: Durable);
}

pub(super) enum Waiting {
    Nobody,
    Raft(IOFlushed<TypeConfig>, LogHandle, LogPosition),
    Task(oneshot::Sender<Result<(), LogError>>),
}

/// Callback for appended records. The log must call [`Self::complete`]; otherwise the group stops or waits for
/// ever.
pub struct Durable {
    waiting: Waiting,
}

impl Durable {
    pub(super) fn new(waiting: Waiting) -> Self {
        Self { waiting }
    }

    /// Creates a callback that does nothing, for records whose durability no task waits for.
    pub fn nobody() -> Self {
        Self { waiting: Waiting::Nobody }
    }

    /// Creates a callback that sends the result to the returned receiver.
    pub fn channel() -> (Self, oneshot::Receiver<Result<(), LogError>>) {
        let (sender, receiver) = oneshot::channel();
        (Self { waiting: Waiting::Task(sender) }, receiver)
    }

    /// Whether this callback does nothing. The log may then write the records together with a later batch.
    pub fn is_nobody(&self) -> bool {
        matches!(self.waiting, Waiting::Nobody)
    }

    /// Reports that the records are durable, or that the log failed. May be called while no stepper is entered,
    /// because it only wakes tasks.
    pub fn complete(self, result: Result<(), LogError>) {
        match self.waiting {
            Waiting::Nobody => {}
            Waiting::Raft(flushed, log, last) => {
                if result.is_ok() {
                    log.note_persisted(last);
                }
                flushed.io_completed(result.map_err(std::io::Error::other));
            }
            Waiting::Task(sender) => {
                // The receiver may have been dropped.
                let _ = sender.send(result);
            }
        }
    }
}

/// State of a group as recovered from the log.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct RecoveredLog {
    /// This node's last vote. `None` if the group is new on this node.
    pub vote: Option<Ballot>,
    /// The last purged entry.
    pub purged: Option<LogPosition>,
    /// The entries after `purged`, without gaps.
    pub entries: Vec<LogEntry>,
    /// Whether the disk may have lost data that this node acknowledged. The replica then receives entries, but
    /// does not vote until it has recovered all of them.
    pub suspect: bool,
    /// The history of the replica.
    pub record: ReplicaRecord,
    /// The last entry that was recorded as committed.
    pub committed: Option<LogPosition>,
}

impl RecoveredLog {
    /// Decodes the state of a group that the node's log has recovered.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if the vote cannot be decoded.
    pub fn from_group(group: &RecoveredGroup) -> Result<Self, CodecError> {
        let (vote, record) =
            group.vote.as_deref().map(ReplicaRecord::from_vote).transpose()?.unzip();
        Ok(Self {
            vote,
            record: record.unwrap_or_default(),
            purged: group.purged,
            committed: group.committed,
            entries: group.entries.clone(),
            suspect: group.trust != Trust::Whole,
        })
    }

    /// Returns the newest members that the log contains. Returns `None` if they are those of `init`, or if the replica
    /// has not received any.
    pub fn members(&self) -> Option<Membership> {
        let mut changes = self.entries.iter().filter(|entry| entry.kind == EntryKind::MEMBERSHIP);
        match changes.next_back() {
            Some(entry) => Membership::from_bytes(&entry.payload).ok(),
            None => self.record.members.clone().map(|stored| stored.membership),
        }
    }

    /// Whether the log still holds all entries after `applied`, the last index that the store has applied.
    pub fn goes_on_after(&self, applied: Option<u64>) -> bool {
        self.purged.map(|purged| purged.index) <= applied
    }
}

/// Sends messages to the peers of all groups. Messages may be lost, delayed, reordered and duplicated.
pub trait Transport {
    /// Sends a message. Does not report whether it arrives.
    fn send(&self, group: ShardId, to: NodeId, message: RaftMessage);
}

/// Result of a committed command, returned to its proposer.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub enum ApplyAnswer {
    /// The command was applied.
    #[default]
    Applied,
    /// The command had no effect, because it was evaluated in another term or epoch.
    NotApplied,
}

/// Content of a committed entry.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ApplyPayload {
    /// No content. Only the applied position advances.
    Blank,
    /// A command for the state machine.
    Command(Bytes),
    /// The new members of the group.
    Membership(Membership),
}

/// A committed entry.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ApplyEntry {
    /// Position of the entry in the log.
    pub position: LogPosition,
    /// Content of the entry.
    pub payload: ApplyPayload,
}

/// Progress of the state machine.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct AppliedState {
    /// The last applied entry.
    pub position: Option<LogPosition>,
    /// The membership as of that entry.
    pub membership: StoredMembership,
}

/// Why a snapshot could not be created or installed.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("snapshot failed: {0}")]
pub struct SnapshotError(pub String);

/// Applies committed entries, and creates and installs snapshots.
pub trait StateMachine {
    /// Returns the progress, including writes that are not flushed yet. After a start this is the recovered
    /// state.
    fn applied(&self) -> AppliedState;

    /// Returns the durable progress: the state that a restart would find. The log may be purged up to it.
    ///
    /// Never past [`super::RaftGroup::persisted`]. Otherwise a crash could leave a gap between the log and the
    /// store, because this node's log may still lose entries that are not durable.
    fn flushed(&self) -> AppliedState;

    /// Applies committed entries in order and returns one result for each. The position and the membership are
    /// written in one batch with the data.
    fn apply(&self, entries: &[ApplyEntry]) -> Vec<ApplyAnswer>;

    /// Returns a receiver that completes when the store accepts writes again, or `None` if it accepts them now.
    /// The group waits for it before it applies entries.
    fn busy(&self) -> Option<oneshot::Receiver<()>> {
        None
    }

    /// Opens a snapshot of the applied state, to be sent to a follower.
    fn open_snapshot(&self) -> LocalBoxFuture<'_, Result<OpenSnapshot, SnapshotError>>;

    /// Prepares to install a snapshot. The state does not change before [`SnapshotSink::finish`].
    fn begin_install(&self, meta: &SnapshotMeta) -> Result<Box<dyn SnapshotSink>, SnapshotError>;
}

/// A snapshot that is open for reading.
pub struct OpenSnapshot {
    /// Last entry and membership of the snapshot.
    pub meta: SnapshotMeta,
    /// Content of the snapshot.
    pub source: Box<dyn SnapshotSource>,
}

/// Content of a snapshot, in chunks of at most [`shardforge_base::limit::SNAPSHOT_CHUNK_BYTES`]. Dropping it
/// releases the pinned state of the store.
pub trait SnapshotSource {
    /// Returns the next chunk, or `None` after the last one. It has at most `bytes_max` bytes, which must be at least 1,000.
    fn next_chunk(
        &mut self,
        bytes_max: usize,
    ) -> LocalBoxFuture<'_, Result<Option<Bytes>, SnapshotError>>;
}

/// Receives and installs a snapshot. Dropping it before [`Self::finish`] leaves the state unchanged.
pub trait SnapshotSink {
    /// Stores the next chunk.
    fn chunk(&mut self, bytes: Bytes) -> LocalBoxFuture<'_, Result<(), SnapshotError>>;

    /// Whether the chunks received so far can be a complete snapshot.
    fn is_whole(&self) -> bool;

    /// Verifies the snapshot and replaces the state by it, durably and with its position and membership. Sets
    /// `left` to the number of bytes that are not installed yet.
    fn finish(
        self: Box<Self>,
        left: Rc<Cell<u64>>,
    ) -> LocalBoxFuture<'static, Result<(), SnapshotError>>;
}
