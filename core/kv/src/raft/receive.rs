//! Handles messages from peers. Each request is processed by a task that sends the reply.

use std::time::Duration;

use openraft::raft::TransferLeaderRequest;

use super::convert;
use super::group::RaftGroup;
use super::message::{RaftMessage, RaftReply, RaftRequest, RequestId, VoteAsk};
use shardforge_base::id::NodeId;

impl RaftGroup {
    /// Handles a message from a peer. An invalid message has no more effect than a lost one.
    pub fn receive(&self, from: NodeId, message: RaftMessage) {
        match message {
            RaftMessage::Reply { id, reply, promise_ms } => {
                self.inner().peers.answered(
                    from,
                    id,
                    reply,
                    Duration::from_millis(promise_ms.into()),
                );
            }
            RaftMessage::Request { id, request } => {
                let group = self.clone();
                let answer = async move {
                    let promise = group.lease().min(group.config().timing.promise_max());
                    let promise_ms = u32::try_from(promise.as_millis()).unwrap_or(u32::MAX);
                    // An invalid request gets no reply.
                    if let Some(reply) = group.answer(from, id, request).await {
                        let peers = &group.inner().peers;
                        let reply = RaftMessage::Reply { id, reply, promise_ms };
                        peers.transport.send(peers.group, from, reply);
                    }
                };
                self.inner().step.spawn_detached(answer);
            }
        }
    }

    /// Fails all pending requests to `peer`, because the shell could not reach it. openraft tries again after a
    /// while.
    pub fn peer_unreachable(&self, peer: NodeId) {
        self.inner().peers.unreachable(peer);
    }

    async fn answer(&self, from: NodeId, id: RequestId, request: RaftRequest) -> Option<RaftReply> {
        let awaits_vote = self.inner().lacks_vote.get() && request != RaftRequest::LogEnd;
        if awaits_vote || self.detect_fork(from, &request) {
            return None;
        }
        let raft = self.raft();
        match request {
            RaftRequest::Append { ballot, previous, entries, committed } => {
                if ballot.node != from {
                    return None;
                }
                let rpc = convert::append_rpc(ballot, previous, entries, committed).ok()?;
                // The gate must be closed before the reply is sent, because the leader's lease begins when it
                // sends its request.
                if self.inner().log.borrow().vote().is_none_or(|vote| vote.term <= ballot.term) {
                    self.inner().gate.grant(self.inner().step.now().mono, self.lease());
                    self.inner().activity.follows_quietly.set(false);
                    self.inner().incoming.borrow_mut().drop_older(ballot.term);
                }
                if self.is_installing() {
                    return Some(RaftReply::Refused);
                }
                let end = convert::append_end(&rpc);
                let response = raft.append_entries(rpc).await.ok()?;
                Some(convert::append_reply(end, &response))
            }
            RaftRequest::Vote(ask) => {
                if !self.may_vote(from, &ask) {
                    crate::mark!(VoteRefused, self.config().group);
                    return Some(RaftReply::Refused);
                }
                let response = raft.vote(convert::vote_rpc(ask)).await.ok()?;
                crate::mark!(VoteAnswered, self.config().group);
                Some(convert::vote_reply(&response))
            }
            RaftRequest::PreVote(ask) => {
                if !self.may_vote(from, &ask) || self.inner().peers.precedes(from, &ask) {
                    return Some(RaftReply::Refused);
                }
                let response = raft.pre_vote(convert::vote_rpc(ask)).await.ok()?;
                Some(convert::vote_reply(&response))
            }
            RaftRequest::Sample(index) => {
                self.sample(index).map(|(position, checksum)| RaftReply::Sample(position, checksum))
            }
            RaftRequest::LogEnd => {
                Some(self.reported_log_end().map_or(RaftReply::Refused, RaftReply::LogEnd))
            }
            RaftRequest::Transfer { ballot, to, last_log } => {
                if ballot.node != from || !ballot.committed {
                    return None;
                }
                let request = TransferLeaderRequest::new(
                    convert::vote(ballot),
                    to,
                    convert::log_ids(last_log),
                );
                crate::mark!(TransferReceived, self.config().group, from);
                // The lease of the old leader is void. If the next leader does not start an election, this node
                // may do so at once.
                if self.inner().log.borrow().vote() == Some(ballot) {
                    self.inner().void_term.set(Some(ballot.term));
                    self.switch_elections();
                }
                let answer = raft.handle_transfer_leader(request).await.ok()?;
                Some(RaftReply::Transferred(answer.is_ok()))
            }
            RaftRequest::SnapshotBegin { ballot, meta, term_starts } => {
                let reply = self.snapshot_begin(from, id, ballot, meta);
                if reply == RaftReply::SnapshotTaken {
                    self.inner().log.keep_term_starts(term_starts);
                }
                Some(reply)
            }
            RaftRequest::SnapshotChunk { transfer, number, bytes } => {
                self.snapshot_chunk(from, transfer, number, bytes).await
            }
            RaftRequest::SnapshotEnd { transfer, chunks } => {
                self.snapshot_end(from, transfer, chunks).await
            }
        }
    }

    /// Whether a snapshot is being installed. openraft processes nothing else for the group until that is done,
    /// so requests to it would accumulate.
    pub fn is_installing(&self) -> bool {
        self.inner().incoming.borrow().is_installing()
    }

    fn may_vote(&self, from: NodeId, ask: &VoteAsk) -> bool {
        let incarnation = self.inner().peers.incarnation.get();
        let open = self.inner().gate.allows(self.inner().step.now().mono, incarnation, Some(ask));
        ask.ballot.node == from
            && !ask.ballot.committed
            && !self.is_installing()
            && !self.inner().log.is_new()
            && open
    }
}
