//! Implements openraft's state machine on top of the replica's [`StateMachine`].

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;

use futures_util::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot};

use super::convert;
use super::log::LogHandle;
use super::ports::{AppliedState, ApplyEntry, SnapshotSink, StateMachine};
use super::types::{CommittedLeader, LogId, RaftSnapshotMeta, RaftStoredMembership, TypeConfig};
use crate::step::channel::watch;
use crate::storage::log::LogPosition;

/// The value that openraft passes around as a snapshot.
pub(super) enum SnapshotHandle {
    /// A snapshot of this node. Its content is read when it is sent, and contains what is applied then.
    Local,
    /// A snapshot that was received completely and can be installed, and the number of bytes that are not
    /// installed yet.
    Received(Box<dyn SnapshotSink>, Rc<Cell<u64>>),
}

type RaftSnapshot = Snapshot<CommittedLeader, super::membership::RaftMembership, SnapshotHandle>;

/// Adapter between openraft and the replica's state machine. Clones share it.
#[derive(Clone)]
pub(super) struct MachineAdapter(Rc<MachineShared>);

struct MachineShared {
    machine: Rc<dyn StateMachine>,
    log: LogHandle,
    applied: watch::Sender<Option<LogPosition>>,
    /// Term of the last applied entry.
    applied_term: watch::Sender<Option<u64>>,
    snapshot: RefCell<Option<RaftSnapshotMeta>>,
}

impl MachineAdapter {
    pub(super) fn new(machine: Rc<dyn StateMachine>, log: LogHandle) -> Self {
        let applied = machine.applied().position;
        Self(Rc::new(MachineShared {
            machine,
            log,
            applied: watch::channel(applied).0,
            applied_term: watch::channel(applied.map(|at| at.term)).0,
            snapshot: RefCell::new(None),
        }))
    }

    pub(super) fn applied(&self) -> Option<LogPosition> {
        *self.0.applied.borrow()
    }

    pub(super) fn watch_applied(&self) -> watch::Receiver<Option<LogPosition>> {
        self.0.applied.subscribe()
    }

    pub(super) fn watch_term(&self) -> watch::Receiver<Option<u64>> {
        self.0.applied_term.subscribe()
    }

    pub(super) fn port(&self) -> &Rc<dyn StateMachine> {
        &self.0.machine
    }

    pub(super) fn snapshot(&self) -> Option<LogPosition> {
        self.0
            .snapshot
            .borrow()
            .as_ref()
            .and_then(|meta| convert::positions(meta.last_log_id.as_ref()))
    }

    /// Number of changes of the applied position.
    pub(super) fn version(&self) -> u64 {
        self.0.applied.version()
    }

    fn note_snapshot(&self, meta: &RaftSnapshotMeta) {
        *self.0.snapshot.borrow_mut() = Some(meta.clone());
        self.0.log.keep_members(convert::stored_membership(&meta.last_membership));
        self.0.log.count_change();
    }

    fn note_applied(&self, position: Option<LogPosition>) {
        self.0.applied.send_if_modified(|applied| {
            let moved = *applied != position;
            *applied = position;
            moved
        });
        self.0.applied_term.send_if_modified(|term| {
            let now = position.map(|at| at.term);
            let moved = *term != now;
            *term = now;
            moved
        });
    }

    fn state(
        &self,
        state: AppliedState,
    ) -> Result<(Option<LogId>, RaftStoredMembership), io::Error> {
        let membership = convert::raft_stored(&state.membership).map_err(io::Error::other)?;
        Ok((convert::log_ids(state.position), membership))
    }

    /// Position and membership of the durable state.
    fn flushed_meta(&self) -> Result<RaftSnapshotMeta, io::Error> {
        let (last_log_id, last_membership) = self.state(self.0.machine.flushed())?;
        Ok(RaftSnapshotMeta { last_log_id, last_membership })
    }
}

impl RaftStateMachine<TypeConfig> for MachineAdapter {
    type SnapshotData = SnapshotHandle;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, RaftStoredMembership), io::Error> {
        self.state(self.0.machine.applied())
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(ready) = self.0.machine.busy() {
            // The wait also ends if the sender was dropped, so check again.
            let _ = ready.await;
        }
        let (low, _) = entries.size_hint();
        let mut batch = Vec::with_capacity(low);
        let mut responders = Vec::with_capacity(low);
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            batch.push(ApplyEntry {
                position: convert::position(&entry.log_id),
                payload: convert::apply_payload(entry.payload),
            });
            responders.push(responder);
        }
        let answers = self.0.machine.apply(&batch);
        assert_eq!(answers.len(), batch.len(), "the state machine answers every entry once");
        if let Some(last) = batch.last() {
            self.note_applied(Some(last.position));
        }
        let mut answers = answers.into_iter();
        for responder in responders {
            let answer = answers.next().unwrap_or_default();
            if let Some(responder) = responder {
                responder.send(answer);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &RaftSnapshotMeta,
        snapshot: SnapshotHandle,
    ) -> Result<(), io::Error> {
        match snapshot {
            SnapshotHandle::Received(sink, left) => {
                sink.finish(left).await.map_err(io::Error::other)?;
            }
            SnapshotHandle::Local => {
                return Err(io::Error::other("a snapshot of this node cannot be installed here"));
            }
        }
        self.note_snapshot(meta);
        self.note_applied(convert::positions(meta.last_log_id.as_ref()));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<RaftSnapshot>, io::Error> {
        let meta = self.0.snapshot.borrow().clone();
        Ok(meta.map(|meta| Snapshot { meta, snapshot: SnapshotHandle::Local }))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for MachineAdapter {
    type SnapshotData = SnapshotHandle;

    /// Records the position of the durable state, so that the log may be purged up to it. This copies no data:
    /// the content of a snapshot is read when it is sent to a follower.
    async fn build_snapshot(&mut self) -> Result<RaftSnapshot, io::Error> {
        let meta = self.flushed_meta()?;
        self.note_snapshot(&meta);
        Ok(Snapshot { meta, snapshot: SnapshotHandle::Local })
    }
}
