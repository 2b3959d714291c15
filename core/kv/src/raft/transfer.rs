//! Sending snapshots to followers that need purged entries.
//!
//! A chunk or an installation may take any time, as long as the follower replies. A transfer fails only if the
//! follower is silent. The log entries that the follower needs after its snapshot are kept until it has caught
//! up (see `keep`).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use openraft::errors::{NetworkError, StreamingError, Timeout, Unreachable};
use openraft::network::RPCTypes;
use openraft::raft::SnapshotResponse;

use super::convert;
use super::message::{RaftReply, RaftRequest, RequestId};
use super::network::{Client, Peers, Silence};
use super::ports::{SnapshotError, SnapshotSource};
use super::status::TransferStatus;
use super::types::{TypeConfig, Vote};
use crate::knob;
use crate::storage::log::LogPosition;
use shardforge_base::id::NodeId;
use shardforge_base::limit;
use shardforge_base::time::Mono;

type Sent<T> = Result<T, StreamingError<TypeConfig>>;

/// A follower that receives a snapshot or catches up after one.
pub(super) struct Transfer {
    /// The follower needs the log entries after this one.
    pub(super) after: Option<LogPosition>,
    /// The last time at which the follower made progress without a snapshot: after its installation, or before another
    /// attempt. `None` while a snapshot is sent.
    pub(super) following: Option<Mono>,
    pub(super) status: TransferStatus,
}

/// The transfers of a leader, by follower.
pub(super) type Transfers = RefCell<BTreeMap<NodeId, Transfer>>;

/// Removes a transfer when dropped, unless the log must still be kept for the follower.
struct Sending<'a> {
    peers: &'a Peers,
    target: NodeId,
}

impl<'a> Sending<'a> {
    fn begin(peers: &'a Peers, target: NodeId, after: Option<LogPosition>) -> Self {
        let transfer = Transfer { after, following: None, status: TransferStatus::default() };
        peers.transfers.borrow_mut().insert(target, transfer);
        Self { peers, target }
    }

    fn note(&self, note: impl FnOnce(&mut Transfer)) {
        if let Some(transfer) = self.peers.transfers.borrow_mut().get_mut(&self.target) {
            note(transfer);
        }
    }
}

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        let mut transfers = self.peers.transfers.borrow_mut();
        if transfers.get(&self.target).is_some_and(|transfer| transfer.following.is_none()) {
            transfers.remove(&self.target);
        }
    }
}

fn local_error(error: SnapshotError) -> StreamingError<TypeConfig> {
    Unreachable::<TypeConfig>::from_string(error.to_string()).into()
}

impl Client {
    /// Sends a snapshot, one chunk in each round trip, and waits until it is installed. openraft then sends the
    /// log entries after `after`. A follower that already has that entry gets no snapshot.
    pub(super) async fn send_snapshot(
        &self,
        vote: Vote,
        after: Option<LogPosition>,
        wait: Duration,
    ) -> Sent<SnapshotResponse<TypeConfig>> {
        let peers = &self.peers;
        let end = self
            .ask_on(
                peers.next_id(),
                RaftRequest::LogEnd,
                wait,
                knob::transfer_first_timeout(),
                |_| (),
            )
            .await?;
        let sending = Sending::begin(peers, self.target, after);
        // The log may have been purged past `after` while the follower was silent. It would then need a second snapshot.
        // So the rest of the log is kept, and openraft begins again with a newer position.
        if after.map_or(0, |after| after.index + 1) < peers.log.borrow().start() {
            sending.note(|transfer| transfer.following = Some(peers.step.now().mono));
            return Err(NetworkError::from_string("the position of the snapshot is purged").into());
        }
        // A snapshot has all applied entries, but openraft credits the follower only with the flushed ones.
        // So the log may be purged past that position although the follower lacks nothing.
        if matches!(end, RaftReply::LogEnd(end) if after <= end.last_log)
            && self.has_entry(&vote, after, wait).await
        {
            sending.note(|transfer| transfer.following = Some(peers.step.now().mono));
            return Ok(SnapshotResponse::new(vote));
        }
        crate::mark!(SnapshotOpened, peers.group, self.target);
        let mut open = peers.machine.open_snapshot().await.map_err(local_error)?;
        let transfer = peers.next_id();
        let begin = RaftRequest::SnapshotBegin {
            ballot: convert::ballot(&vote),
            meta: open.meta.clone(),
            term_starts: peers.log.term_starts(open.meta.last),
        };
        self.expect_taken(
            self.ask_on(transfer, begin, wait, knob::transfer_silence_max(), |_| ()).await?,
        )?;
        let chunks = self.send_chunks(&mut *open.source, transfer, &sending, wait).await?;
        // Release the pinned state of the store.
        drop(open);
        let id = peers.next_id();
        let end = RaftRequest::SnapshotEnd { transfer, chunks };
        sending.note(|transfer| transfer.status.left_bytes = Some(transfer.status.sent_bytes));
        let progress = |left| sending.note(|transfer| transfer.status.left_bytes = Some(left));
        match self.ask_on(id, end, wait, knob::transfer_silence_max(), progress).await? {
            RaftReply::SnapshotInstalled(ballot) => {
                let now = peers.step.now().mono;
                sending.note(|transfer| transfer.following = Some(now));
                Ok(SnapshotResponse::new(convert::vote(ballot)))
            }
            _ => Err(NetworkError::from_string("snapshot was not installed").into()),
        }
    }

    /// Sends all chunks of a transfer within the window of the peer. Returns their number.
    async fn send_chunks(
        &self,
        source: &mut dyn SnapshotSource,
        transfer: RequestId,
        sending: &Sending<'_>,
        wait: Duration,
    ) -> Sent<u32> {
        let peers = &self.peers;
        let window = peers.timing.window(self.target);
        let mut number = 0;
        while let Some(bytes) =
            source.next_chunk(window.chunk_bytes()).await.map_err(local_error)?
        {
            let length = bytes.len();
            assert!(length <= limit::SNAPSHOT_CHUNK_BYTES, "a chunk exceeds its maximum size");
            let in_flight = window.reserve(length).await;
            let sent = peers.step.now().mono;
            let chunk = RaftRequest::SnapshotChunk { transfer, number, bytes };
            let wait = wait + 2 * window.expected_delay();
            self.expect_taken(
                self.ask_on(peers.next_id(), chunk, wait, knob::transfer_silence_max(), |_| ())
                    .await?,
            )?;
            in_flight.acknowledged(peers.step.now().mono.since(sent));
            sending.note(|transfer| transfer.status.sent_bytes += length as u64);
            number += 1;
        }
        Ok(number)
    }

    /// Whether the follower confirms that it has this entry. The end of its log does not prove that.
    async fn has_entry(&self, vote: &Vote, previous: Option<LogPosition>, wait: Duration) -> bool {
        let peers = &self.peers;
        let ballot = convert::ballot(vote);
        let probe = RaftRequest::Append { ballot, previous, entries: Vec::new(), committed: None };
        previous.is_some()
            && matches!(
                peers.ask(self.target, peers.next_id(), probe, wait).await,
                Ok(RaftReply::Appended)
            )
    }

    /// Sends a request again and again until the final reply arrives. While the follower is still working, it
    /// replies with the number of bytes left, which is passed to `progress`. Fails if the follower does not
    /// reply for `silence_max`.
    async fn ask_on(
        &self,
        id: RequestId,
        request: RaftRequest,
        wait: Duration,
        silence_max: Duration,
        progress: impl Fn(u64),
    ) -> Sent<RaftReply> {
        let peers = &self.peers;
        let mut heard = peers.step.now().mono;
        let mut pause = wait;
        loop {
            let mut answer = peers.ask(self.target, id, request.clone(), pause).await;
            while let Ok(RaftReply::SnapshotUnderWay { left_bytes }) = answer {
                heard = peers.step.now().mono;
                progress(left_bytes);
                answer = peers.listen(self.target, id, pause).await;
            }
            match answer {
                Ok(reply) => return Ok(reply),
                Err(silence) if silence_max <= peers.step.now().mono.since(heard) => {
                    crate::mark!(SnapshotTimedOut, peers.group, self.target);
                    return Err(self.silence_error(silence));
                }
                Err(Silence::Unreachable) => peers.step.sleep(pause).await,
                Err(Silence::Timeout(_)) => {}
            }
            pause = (2 * pause).min(knob::transfer_pause_max());
        }
    }

    fn expect_taken(&self, reply: RaftReply) -> Sent<()> {
        match reply {
            RaftReply::SnapshotTaken => Ok(()),
            _ => Err(NetworkError::from_string("peer refused the snapshot").into()),
        }
    }

    fn silence_error(&self, silence: Silence) -> StreamingError<TypeConfig> {
        match silence {
            Silence::Timeout(timeout) => Timeout {
                action: RPCTypes::InstallSnapshot,
                id: self.peers.node,
                target: self.target,
                timeout,
            }
            .into(),
            Silence::Unreachable => {
                Unreachable::<TypeConfig>::from_string("peer is unreachable").into()
            }
        }
    }
}
