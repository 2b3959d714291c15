//! Sends openraft's requests to peers through the transport, and matches their replies.
//!
//! A request contains an id, and its reply contains the same id. The transport may lose, delay, reorder and
//! duplicate messages. So a request fails at its deadline, and a reply without a pending request is dropped.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{Either, ready, select};
use futures_util::{Stream, StreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{
    RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential,
};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::storage::Snapshot;
use openraft::{OptionalSend, errors};

use super::convert;
use super::lease::Acknowledgements;
use super::log::LogHandle;
use super::machine::SnapshotHandle;
use super::message::{LogEnd, MemberInfo, RaftMessage, RaftReply, RaftRequest, RequestId, VoteAsk};
use super::ports::{StateMachine, Transport};
use super::timing::RaftTiming;
use super::transfer::Transfers;
use super::types::{CommittedLeader, TypeConfig, Vote};
use crate::knob;
use crate::step::StepHandle;
use crate::step::channel::{oneshot, watch};
use crate::storage::log::LogPosition;
use shardforge_base::id::{NodeId, ShardId};
use shardforge_base::time::Mono;

/// Communication of a group with its peers. Shared by the clients and by the receiving side.
pub(super) struct Peers {
    pub(super) group: ShardId,
    pub(super) node: NodeId,
    pub(super) step: StepHandle,
    pub(super) transport: Rc<dyn Transport>,
    pub(super) machine: Rc<dyn StateMachine>,
    pub(super) log: LogHandle,
    pub(super) incarnation: Cell<u64>,
    /// See [`Self::reply_timeout`].
    pub(super) reply_timeout_min: Duration,
    pub(super) timing: Rc<RaftTiming>,
    pub(super) acknowledgements: Acknowledgements,
    pub(super) asked: Cell<u64>,
    pub(super) waiting: RefCell<BTreeMap<RequestId, Asked>>,
    pub(super) transfers: Transfers,
    /// First entry of the append that waits for a reply, by peer.
    pub(super) appends: RefCell<BTreeMap<NodeId, u64>>,
    /// Incarnations of all other voters, if the last survey reached all of them and found no longer log.
    /// Otherwise empty.
    pub(super) heard: RefCell<BTreeMap<NodeId, u64>>,
    /// Number of vote and pre-vote requests that this replica has sent.
    pub(super) stood: watch::Sender<u64>,
    /// When the first append has failed, for each peer that has sent no reply since.
    pub(super) silent_since: RefCell<BTreeMap<NodeId, Mono>>,
}

pub(super) struct Asked {
    target: NodeId,
    purpose: Purpose,
    answer: oneshot::Sender<Answer>,
}

/// What this replica keeps of a request until its reply.
#[derive(Clone, Copy, PartialEq)]
enum Purpose {
    /// The reply gives a promise, which counts from the time of sending.
    Append {
        term: u64,
        sent: Mono,
    },
    PreVote {
        last_log: Option<LogPosition>,
    },
    Other,
}

enum Answer {
    Reply(RaftReply),
    Unreachable,
}

/// Why a request got no reply.
pub(super) enum Silence {
    Timeout(Duration),
    Unreachable,
}

/// Removes a pending request when the wait for its reply ends.
struct RemoveOnDrop<'a>(&'a Peers, RequestId);

impl Drop for RemoveOnDrop<'_> {
    fn drop(&mut self) {
        self.0.waiting.borrow_mut().remove(&self.1);
    }
}

impl Peers {
    pub(super) fn next_id(&self) -> RequestId {
        let number = self.asked.get() + 1;
        self.asked.set(number);
        RequestId { incarnation: self.incarnation.get(), number }
    }

    /// Returns how long to wait for the reply to a short request.
    pub(super) fn reply_timeout(&self, peer: NodeId) -> Duration {
        self.reply_timeout_min + self.timing.allowance(peer)
    }

    /// Sends a request and returns its reply.
    pub(super) async fn ask(
        &self,
        target: NodeId,
        id: RequestId,
        request: RaftRequest,
        wait: Duration,
    ) -> Result<RaftReply, Silence> {
        let purpose = match &request {
            RaftRequest::Append { ballot, .. } => {
                Purpose::Append { term: ballot.term, sent: self.step.now().mono }
            }
            RaftRequest::PreVote(ask) => Purpose::PreVote { last_log: ask.last_log },
            _ => Purpose::Other, // only the caller uses the reply
        };
        self.transport.send(self.group, target, RaftMessage::Request { id, request });
        self.await_reply(target, id, purpose, wait).await
    }

    /// Waits for a further reply to a request that was already sent.
    pub(super) async fn listen(
        &self,
        target: NodeId,
        id: RequestId,
        wait: Duration,
    ) -> Result<RaftReply, Silence> {
        self.await_reply(target, id, Purpose::Other, wait).await
    }

    async fn await_reply(
        &self,
        target: NodeId,
        id: RequestId,
        purpose: Purpose,
        wait: Duration,
    ) -> Result<RaftReply, Silence> {
        let (answer, receiver) = oneshot::channel();
        self.waiting.borrow_mut().insert(id, Asked { target, purpose, answer });
        let _remove = RemoveOnDrop(self, id);
        match self.step.timeout(wait, receiver).await {
            Ok(Ok(Answer::Reply(reply))) => Ok(reply),
            Ok(Ok(Answer::Unreachable) | Err(oneshot::Canceled)) => Err(Silence::Unreachable),
            Err(crate::step::Elapsed) => Err(Silence::Timeout(wait)),
        }
    }

    /// Whether the pre-vote of a rival has crossed one of this replica, which takes precedence.
    ///
    /// If each granted the other's request, both would become candidates and split the vote. That is likely between distant
    /// nodes. Of two logs the longer one wins anyway, and of two equal ones that of the lower id.
    pub(super) fn precedes(&self, rival: NodeId, ask: &VoteAsk) -> bool {
        let purpose = Purpose::PreVote { last_log: ask.last_log };
        let is_crossing = |asked: &Asked| asked.target == rival && asked.purpose == purpose;
        self.node < rival && self.waiting.borrow().values().any(is_crossing)
    }

    /// Returns the end of a peer's log, or `None` if the peer does not reply in time.
    pub(super) async fn log_end(&self, peer: NodeId) -> Option<LogEnd> {
        let asked =
            self.ask(peer, self.next_id(), RaftRequest::LogEnd, self.reply_timeout(peer)).await;
        match asked {
            Ok(RaftReply::LogEnd(end)) => Some(end),
            _ => None,
        }
    }

    /// Passes a reply to the pending request, if there is one.
    pub(super) fn answered(
        &self,
        from: NodeId,
        id: RequestId,
        reply: RaftReply,
        promise: Duration,
    ) {
        self.silent_since.borrow_mut().remove(&from);
        let asked = {
            let mut waiting = self.waiting.borrow_mut();
            match waiting.get(&id) {
                Some(asked) if asked.target == from => waiting.remove(&id),
                _ => None,
            }
        };
        if let Some(asked) = asked {
            if let Purpose::Append { term, sent } = asked.purpose
                && let RaftReply::Appended | RaftReply::AppendedUpTo(_) | RaftReply::Conflict =
                    reply
            {
                self.acknowledgements.record(from, term, sent, promise);
            }
            // The requesting task may have ended.
            let _ = asked.answer.send(Answer::Reply(reply));
        }
    }

    /// Fails all pending requests to peers that are being sent entries before `index`, because openraft does
    /// not purge entries while it sends them.
    pub(super) fn end_appends(&self, index: u64) {
        let appends = std::mem::take(&mut *self.appends.borrow_mut());
        let (ended, others) = appends.into_iter().partition(|(_, first)| *first < index);
        *self.appends.borrow_mut() = others;
        let ended: BTreeMap<NodeId, u64> = ended;
        ended.into_keys().for_each(|peer| self.unreachable(peer));
    }

    /// Fails all pending requests to a peer that could not be reached.
    pub(super) fn unreachable(&self, peer: NodeId) {
        let lost: Vec<Asked> = {
            let mut waiting = self.waiting.borrow_mut();
            let ids: Vec<RequestId> = waiting
                .iter()
                .filter(|(_, asked)| asked.target == peer)
                .map(|(id, _)| *id)
                .collect();
            ids.iter().filter_map(|id| waiting.remove(id)).collect()
        };
        for asked in lost {
            let _ = asked.answer.send(Answer::Unreachable);
        }
    }
}

/// Replies to a stream of appends.
type Appended<'s> = BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>;

/// Creates a client for each peer.
pub(super) struct Network(pub(super) Rc<Peers>);

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: NodeId, _node: &MemberInfo) -> Client {
        Client { peers: self.0.clone(), target, silent: false, travel_doublings: 0 }
    }
}

/// Slowest network and disk for which the first timeout of an append is sufficient, in bytes per millisecond.
const BYTES_A_MS: usize = 4 << 10;

/// Sends openraft's requests to one peer.
pub(super) struct Client {
    pub(super) peers: Rc<Peers>,
    pub(super) target: NodeId,
    /// Whether the last append got no reply.
    silent: bool,
    /// How often the time for the bytes of an append is doubled, because earlier ones were too slow.
    travel_doublings: u32,
}

impl Client {
    fn rpc_error(&self, silence: Silence, action: RPCTypes) -> RPCError<TypeConfig> {
        match silence {
            Silence::Timeout(timeout) => RPCError::Timeout(Timeout {
                action,
                id: self.peers.node,
                target: self.target,
                timeout,
            }),
            Silence::Unreachable => {
                RPCError::Unreachable(Unreachable::from_string("peer is unreachable"))
            }
        }
    }

    /// Returns the timeout of a vote, a transfer or a part of a snapshot.
    fn long_timeout(&self, option: &RPCOption) -> Duration {
        option.hard_ttl().max(self.peers.reply_timeout_min)
            + self.peers.timing.allowance(self.target)
    }

    /// Gives the bytes of later appends more time after a timeout, and less after an early reply.
    fn adapt_travel(&mut self, reply: &Result<RaftReply, RPCError<TypeConfig>>, is_early: bool) {
        self.travel_doublings = match reply {
            Err(RPCError::Timeout(_)) => {
                (self.travel_doublings + 1).min(knob::travel_doublings_max())
            }
            Ok(_) if is_early => self.travel_doublings.saturating_sub(1),
            Ok(_) | Err(_) => self.travel_doublings,
        };
    }

    /// Error for a reply that does not fit the request. openraft treats it like a lost reply.
    fn unexpected_reply(&self) -> RPCError<TypeConfig> {
        RPCError::Network(NetworkError::from_string(
            "peer refused the request or sent an unexpected reply",
        ))
    }

    fn vote_ask(&self, rpc: &VoteRequest<TypeConfig>) -> VoteAsk {
        self.peers.stood.send_if_modified(|count| {
            *count += 1;
            true
        });
        let longest_since = self.peers.heard.borrow().get(&self.target).copied();
        VoteAsk { longest_since, ..convert::vote_ask(rpc) }
    }

    async fn ask(
        &self,
        request: RaftRequest,
        action: RPCTypes,
        wait: Duration,
    ) -> Result<RaftReply, RPCError<TypeConfig>> {
        let id = self.peers.next_id();
        let asked = self.peers.ask(self.target, id, request, wait).await;
        if asked.is_err() && action == RPCTypes::AppendEntries {
            self.peers
                .silent_since
                .borrow_mut()
                .entry(self.target)
                .or_insert(self.peers.step.now().mono);
        }
        asked.map_err(|silence| self.rpc_error(silence, action))
    }

    /// A follower whose replies do not arrive gets no appends, because each of them delays its election. It gets a
    /// request without that effect until it answers.
    async fn await_contact(&self) -> Result<(), RPCError<TypeConfig>> {
        let since = self.peers.silent_since.borrow().get(&self.target).copied();
        let wait = self.peers.reply_timeout(self.target);
        if since.is_some_and(|since| wait <= self.peers.step.now().mono.since(since)) {
            Box::pin(self.ask(RaftRequest::LogEnd, RPCTypes::AppendEntries, wait)).await?;
        }
        Ok(())
    }
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = SnapshotHandle;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let first = rpc.entries.first().map(|entry| entry.log_id.index);
        if first.is_some_and(|first| first < self.peers.log.given_up()) {
            let reason = "follower needs entries that are about to be purged";
            return Err(RPCError::Unreachable(Unreachable::from_string(reason)));
        }
        self.await_contact().await?;
        let request = convert::append_request(&rpc);
        let wait = self.peers.reply_timeout(self.target);
        let bytes: usize = rpc.entries.iter().map(convert::entry_bytes).sum();
        // Without a probe, a peer that does not reply would be sent the same megabytes again and again.
        if self.silent && knob::append_large_bytes() < bytes {
            crate::mark!(FollowerProbed, self.peers.group);
            let probe = RaftRequest::Append {
                ballot: convert::ballot(&rpc.vote),
                previous: convert::positions(rpc.prev_log_id.as_ref()),
                entries: Vec::new(),
                committed: None,
            };
            let reply = self.ask(probe, RPCTypes::AppendEntries, wait).await?;
            if reply != RaftReply::Appended {
                return convert::append_response(&rpc, reply)
                    .ok_or_else(|| self.unexpected_reply());
            }
        }
        if let Some(first) = first {
            self.peers.appends.borrow_mut().insert(self.target, first);
        }
        let travel =
            Duration::from_millis((bytes / BYTES_A_MS) as u64) * (1 << self.travel_doublings);
        let sent = self.peers.step.now().mono;
        let reply = self.ask(request, RPCTypes::AppendEntries, wait + travel).await;
        if !travel.is_zero() {
            self.adapt_travel(&reply, self.peers.step.now().mono.since(sent) < travel / 4);
        }
        if first.is_some() {
            self.peers.appends.borrow_mut().remove(&self.target);
        }
        self.silent = reply.is_err();
        convert::append_response(&rpc, reply?).ok_or_else(|| self.unexpected_reply())
    }

    /// Sends one request at a time, and skips those that only contain a new commit position. The next entries
    /// or the next heartbeat contain it too, and later requests would have to wait for the reply.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<Appended<'s>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        // Requests before the first entries may be probes or heartbeats, so they are sent.
        let mut replicating = false;
        let worth = input.filter(move |request| {
            let has_entries = !request.entries.is_empty();
            let worth = has_entries || !replicating;
            replicating |= has_entries;
            ready(worth)
        });
        stream_append_sequential(self, worth, option)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        crate::mark!(VoteAsked, self.peers.group);
        let request = RaftRequest::Vote(self.vote_ask(&rpc));
        let reply = self.ask(request, RPCTypes::Vote, self.long_timeout(&option)).await?;
        convert::vote_response(&reply).ok_or_else(|| self.unexpected_reply())
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        crate::mark!(PreVoteAsked, self.peers.group);
        let request = RaftRequest::PreVote(self.vote_ask(&rpc));
        let reply = self.ask(request, RPCTypes::Vote, self.long_timeout(&option)).await?;
        convert::vote_response(&reply).ok_or_else(|| self.unexpected_reply())
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<CommittedLeader, super::membership::RaftMembership, SnapshotHandle>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let wait = self.long_timeout(&option);
        let after = convert::positions(snapshot.meta.last_log_id.as_ref());
        let transfer = pin!(self.send_snapshot(vote, after, wait));
        match select(transfer, pin!(cancel)).await {
            Either::Left((sent, _)) => sent,
            Either::Right((closed, _)) => Err(errors::StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = RaftRequest::Transfer {
            ballot: convert::ballot(req.from_leader()),
            to: *req.to_node_id(),
            last_log: convert::positions(req.last_log_id()),
        };
        // openraft only writes the result to its trace log.
        match self.ask(request, RPCTypes::TransferLeader, self.long_timeout(&option)).await? {
            RaftReply::Transferred(_) => Ok(Ok(())),
            _ => Err(self.unexpected_reply()),
        }
    }
}
