//! Receives snapshots: stages their chunks, and installs one snapshot at a time.
//!
//! Writing a chunk or installing a snapshot may take long. The request gets its reply when the work is done. A
//! copy of the request gets the reply [`RaftReply::SnapshotUnderWay`] at once, so that the leader can
//! distinguish slow work from a dead follower.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use openraft::storage::Snapshot;

use super::convert;
use super::group::RaftGroup;
use super::machine::SnapshotHandle;
use super::message::{Ballot, RaftReply, RequestId, SnapshotMeta};
use super::ports::SnapshotSink;
use crate::step::ambient;
use shardforge_base::id::NodeId;
use shardforge_base::limit;

/// Identifies a transfer: its sender, and the request that began it.
type Transfer = (NodeId, RequestId);

/// Snapshots that are being received or installed.
#[derive(Default)]
pub(super) struct Incoming {
    /// The last snapshot that each sender has begun.
    arrivals: BTreeMap<NodeId, Arrival>,
    /// The current or last installation.
    installation: Option<Installation>,
}

/// A snapshot that is being received.
struct Arrival {
    transfer: RequestId,
    ballot: Ballot,
    meta: SnapshotMeta,
    /// `None` while a chunk is being written.
    sink: Option<Box<dyn SnapshotSink>>,
    next: u32,
    bytes: u64,
}

struct Installation {
    transfer: Transfer,
    left_bytes: Rc<Cell<u64>>,
    /// `None` until the installation has ended.
    outcome: Option<RaftReply>,
}

impl Incoming {
    /// Whether a snapshot is being installed. openraft processes nothing else for the group until that is done.
    pub(super) fn is_installing(&self) -> bool {
        self.installation.as_ref().is_some_and(|last| last.outcome.is_none())
    }

    /// Drops the snapshots that leaders of earlier terms have sent.
    pub(super) fn drop_older(&mut self, term: u64) {
        self.arrivals.retain(|_, arrival| term <= arrival.ballot.term);
    }

    /// Returns the reply to the end of a transfer, if a snapshot is being installed or if this one was
    /// installed last. Returns `None` if the installation may begin.
    fn installed(&self, transfer: Transfer) -> Option<RaftReply> {
        let last = self.installation.as_ref()?;
        match &last.outcome {
            None => Some(RaftReply::SnapshotUnderWay { left_bytes: last.left_bytes.get() }),
            Some(outcome) if last.transfer == transfer => Some(outcome.clone()),
            Some(_) => None,
        }
    }

    /// Removes and returns a snapshot, if it was received completely.
    fn take_whole(&mut self, origin: Transfer, chunks: u32) -> Option<Arrival> {
        let (from, transfer) = origin;
        let arrival = self.arrivals.get(&from)?;
        let whole = arrival.transfer == transfer
            && arrival.next == chunks
            && arrival.sink.as_ref().is_some_and(|sink| sink.is_whole());
        if !whole {
            return None;
        }
        self.arrivals.remove(&from)
    }
}

impl RaftGroup {
    pub(super) fn snapshot_begin(
        &self,
        from: NodeId,
        transfer: RequestId,
        ballot: Ballot,
        meta: SnapshotMeta,
    ) -> RaftReply {
        if ballot.node != from || !ballot.committed || convert::raft_snapshot_meta(&meta).is_err() {
            return RaftReply::Refused;
        }
        // Snapshots are accepted only from the leader of the current term.
        if self.inner().log.borrow().vote().is_some_and(|vote| ballot.term < vote.term) {
            return RaftReply::Refused;
        }
        let mut incoming = self.inner().incoming.borrow_mut();
        if incoming.arrivals.get(&from).is_some_and(|a| a.transfer == transfer) {
            return RaftReply::SnapshotTaken;
        }
        match self.inner().machine.port().begin_install(&meta) {
            Ok(sink) => {
                let arrival =
                    Arrival { transfer, ballot, meta, sink: Some(sink), next: 0, bytes: 0 };
                incoming.arrivals.insert(from, arrival);
                crate::mark!(SnapshotAccepted, self.config().group, from);
                RaftReply::SnapshotTaken
            }
            Err(_) => RaftReply::Refused,
        }
    }

    pub(super) async fn snapshot_chunk(
        &self,
        from: NodeId,
        transfer: RequestId,
        number: u32,
        bytes: Bytes,
    ) -> Option<RaftReply> {
        if limit::SNAPSHOT_CHUNK_BYTES < bytes.len() {
            return None;
        }

        // Accept only the next chunk of the transfer. A repeated chunk is acknowledged again.
        let mut sink = {
            let mut incoming = self.inner().incoming.borrow_mut();
            let arrival = incoming.arrivals.get_mut(&from).filter(|a| a.transfer == transfer);
            let Some(arrival) = arrival else { return Some(RaftReply::Refused) };
            if number < arrival.next {
                return Some(RaftReply::SnapshotTaken);
            }
            if number != arrival.next {
                return None;
            }
            match arrival.sink.take() {
                Some(sink) => sink,
                // The chunk is being written.
                None => return Some(RaftReply::SnapshotUnderWay { left_bytes: 0 }),
            }
        };
        let length = bytes.len() as u64;
        let taken = sink.chunk(bytes).await;

        // The transfer may have ended or been replaced during the write.
        let mut incoming = self.inner().incoming.borrow_mut();
        let arrival = incoming.arrivals.get_mut(&from).filter(|a| a.transfer == transfer)?;
        match taken {
            Ok(()) => {
                crate::mark!(SnapshotChunkStaged, self.config().group, from);
                arrival.sink = Some(sink);
                arrival.next = number + 1;
                arrival.bytes += length;
                Some(RaftReply::SnapshotTaken)
            }
            Err(_) => {
                crate::mark!(SnapshotChunkFailed, self.config().group, from);
                incoming.arrivals.remove(&from);
                Some(RaftReply::Refused)
            }
        }
    }

    pub(super) async fn snapshot_end(
        &self,
        from: NodeId,
        transfer: RequestId,
        chunks: u32,
    ) -> Option<RaftReply> {
        let transfer = (from, transfer);

        // Answer a repeated request from the installation's state. Otherwise begin to install the complete transfer.
        let (ballot, meta, snapshot) = {
            let mut incoming = self.inner().incoming.borrow_mut();
            if let Some(reply) = incoming.installed(transfer) {
                return Some(reply);
            }
            let Some(arrival) = incoming.take_whole(transfer, chunks) else {
                return Some(RaftReply::Refused);
            };
            let Arrival { ballot, meta, sink, bytes, .. } = arrival;
            let left_bytes = Rc::new(Cell::new(bytes));
            let snapshot = Snapshot {
                meta: convert::raft_snapshot_meta(&meta).ok()?,
                snapshot: SnapshotHandle::Received(sink?, Rc::clone(&left_bytes)),
            };
            incoming.installation = Some(Installation { transfer, left_bytes, outcome: None });
            (ballot, meta, snapshot)
        };

        // Store the members first, because the installation purges the log.
        self.inner().log.keep_members(meta.membership.clone());
        crate::mark!(SnapshotComplete, self.config().group, from);
        assert!(ambient::is_entered(), "a task runs inside its stepper");
        let installed = self.raft().install_full_snapshot(convert::vote(ballot), snapshot).await;
        let reply = match installed {
            Ok(response) => RaftReply::SnapshotInstalled(convert::ballot(&response.vote)),
            // The group has stopped.
            Err(_) => RaftReply::Refused,
        };

        // Drop the transfers that are not newer than this snapshot, and keep the reply for repeated requests.
        let mut incoming = self.inner().incoming.borrow_mut();
        incoming.arrivals.retain(|_, other| meta.last < other.meta.last);
        if let Some(installation) = &mut incoming.installation {
            installation.outcome = Some(reply.clone());
        }
        Some(reply)
    }
}
