//! Collects the effects of one input, and passes the results of store operations to the tasks that wait for them.
//!
//! Most effects are returned in the order in which they were added. Log records, messages and replies are collected,
//! so that one input causes at most one log append, one frame for each node and one socket write for each client.
//!
//! # Invariants
//!
//! * Each token has one waiter, which is removed with the answer.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use bytes::Bytes;

use super::effect::{Effect, LogLevel};
use shardforge_base::border::PanicSite;
use shardforge_base::id::{NodeId, SYSTEM_SHARD, SessionId, ShardId, Token};
use shardforge_base::map::FixedMap;
use shardforge_base::time::Mono;
use shardforge_kv::knob;
use shardforge_kv::step::ambient;
use shardforge_kv::step::cells::CellLinks;
use shardforge_kv::step::channel::oneshot;
use shardforge_kv::storage::log::LogRecord;
use shardforge_kv::storage::port::{StorageEffect, StorageEvent};
use shardforge_kv::txn::inspector::Inspector;
use shardforge_sql::protocol::ClientReply;

/// A function that is called within the stepper as soon as an append is durable.
pub(super) type OnDurable = Box<dyn FnOnce()>;

/// Log records of one input, in order, and the functions to call when they are durable.
#[derive(Default)]
pub(super) struct LogBatch {
    pub(super) records: Vec<(ShardId, LogRecord)>,
    pub(super) waiters: Vec<OnDurable>,
}

/// The collected replies for one client.
struct SessionReplies {
    /// Its session.
    session: SessionId,
    /// The replies, in order.
    replies: Vec<ClientReply>,
    /// Whether to close its connection afterwards.
    close: bool,
}

#[derive(Default)]
struct Inner {
    effects: VecDeque<Effect>,
    frames: BTreeMap<NodeId, Vec<Bytes>>,
    /// The replies of each session, ordered by its id.
    replies: Vec<SessionReplies>,
    log: LogBatch,
    next_token: u64,
    waiters: FixedMap<Token, oneshot::Sender<StorageEvent>>,
    /// Set while the stores are congested: the tasks that wait for the end.
    congestion: Option<Vec<oneshot::Sender<()>>>,
    /// Bytes of the entries that the system shard has applied since the congestion began.
    system_bytes: usize,
    /// The one read that is being timed, and when it began.
    timed_read: Option<(Token, Mono)>,
}

impl Inner {
    /// Returns the entry of a session in `replies`.
    fn replies_of(&mut self, session: SessionId) -> &mut SessionReplies {
        let at = match self.replies.binary_search_by_key(&session, |entry| entry.session) {
            Ok(at) => at,
            Err(at) => {
                self.replies
                    .insert(at, SessionReplies { session, replies: Vec::new(), close: false });
                at
            }
        };
        &mut self.replies[at]
    }
}

/// The effects that a node has not returned yet. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Outbox {
    inner: Rc<RefCell<Inner>>,
    /// Set only in a simulation.
    pub(super) inspector: Rc<OnceCell<Rc<dyn Inspector>>>,
}

impl Outbox {
    /// Passes a step to the inspector, if there is one.
    #[inline]
    pub(super) fn inspect(&self, step: impl FnOnce(&dyn Inspector)) {
        if let Some(inspector) = self.inspector.get() {
            step(&**inspector);
        }
    }

    /// Adds an effect.
    pub(super) fn push(&self, effect: Effect) {
        self.inner.borrow_mut().effects.push_back(effect);
    }

    /// Writes a message to the program's log.
    pub(super) fn log(&self, level: LogLevel, message: String) {
        self.push(Effect::Log { level, message });
    }

    /// Requests a store operation. Its result arrives through the returned channel.
    pub(super) fn ask(
        &self,
        make: impl FnOnce(Token) -> StorageEffect,
    ) -> oneshot::Receiver<StorageEvent> {
        PanicSite::Storage.pass();
        let (sender, receiver) = oneshot::channel();
        let mut inner = self.inner.borrow_mut();
        inner.next_token += 1;
        let token = Token(inner.next_token);
        inner.waiters.insert(token, sender);
        inner.effects.push_back(Effect::Storage(make(token)));
        receiver
    }

    /// Times the last requested operation as a read, unless another read is being timed.
    pub(super) fn time_read(&self) {
        let mut inner = self.inner.borrow_mut();
        let token = Token(inner.next_token);
        inner.timed_read.get_or_insert_with(|| (token, ambient::current().now().mono));
    }

    /// Returns when an answered operation began, if it is the timed read.
    pub(super) fn end_timed_read(&self, token: Token) -> Option<Mono> {
        self.inner.borrow_mut().timed_read.take_if(|(timed, _)| *timed == token).map(|(_, at)| at)
    }

    /// Passes the result of a store operation to its waiter.
    pub(super) fn answer(&self, token: Token, event: StorageEvent) {
        let waiter = self.inner.borrow_mut().waiters.remove(&token);
        if let Some(waiter) = waiter {
            // This fails if the waiter was dropped, as the reads of a cancelled statement are.
            let _ = waiter.send(event);
        }
    }

    /// Records whether the stores are congested. The end wakes the tasks that wait for it.
    pub(super) fn set_congested(&self, is_congested: bool) {
        let waiters = self.inner.borrow_mut().congestion.take();
        if waiters.is_none() {
            self.inner.borrow_mut().system_bytes = 0;
        }
        if is_congested {
            self.inner.borrow_mut().congestion = Some(waiters.unwrap_or_default());
        }
    }

    /// Whether the stores are congested.
    pub(super) fn is_congested(&self) -> bool {
        self.inner.borrow().congestion.is_some()
    }

    /// Counts an entry that the system shard applies.
    pub(super) fn add_system_bytes(&self, bytes: usize) {
        self.inner.borrow_mut().system_bytes += bytes;
    }

    /// Returns a receiver that completes when the stores are no longer congested, or `None` if a shard may apply entries now.
    /// The system shard has a reserve, because timestamps need its entries.
    pub(super) fn end_of_congestion(&self, shard: ShardId) -> Option<oneshot::Receiver<()>> {
        let mut inner = self.inner.borrow_mut();
        if shard == SYSTEM_SHARD && inner.system_bytes < knob::congested_system_bytes() {
            return None;
        }
        let waiters = inner.congestion.as_mut()?;
        let (sender, receiver) = oneshot::channel();
        waiters.push(sender);
        Some(receiver)
    }

    /// Adds a message to the next frame for a node.
    pub(super) fn send(&self, to: NodeId, message: Bytes) {
        self.inner.borrow_mut().frames.entry(to).or_default().push(message);
    }

    /// Adds replies for a client.
    pub(super) fn reply(&self, session: SessionId, replies: Vec<ClientReply>) {
        let mut inner = self.inner.borrow_mut();
        let held = &mut inner.replies_of(session).replies;
        if held.is_empty() {
            *held = replies;
        } else {
            held.extend(replies);
        }
    }

    /// Closes a client's connection after its replies are sent.
    pub(super) fn close_client(&self, session: SessionId) {
        self.inner.borrow_mut().replies_of(session).close = true;
    }

    /// Adds records to the next log append. Calls `on_durable` as soon as they are durable.
    pub(super) fn append(
        &self,
        group: ShardId,
        records: impl IntoIterator<Item = LogRecord>,
        on_durable: Option<OnDurable>,
    ) {
        let log = &mut self.inner.borrow_mut().log;
        log.records.extend(records.into_iter().map(|record| (group, record)));
        log.waiters.extend(on_durable);
    }

    /// Removes and returns the collected log records.
    pub(super) fn take_log(&self) -> LogBatch {
        std::mem::take(&mut self.inner.borrow_mut().log)
    }

    /// Removes and returns the collected messages for the first node that has any.
    pub(super) fn take_messages(&self) -> Option<(NodeId, Vec<Bytes>)> {
        self.inner.borrow_mut().frames.pop_first()
    }

    /// Adds the collected messages for other cells as effects. They must precede the replies.
    pub(super) fn flush_cells(&self, cells: &CellLinks) {
        while let Some((to, batch)) = cells.take_outgoing() {
            self.push(Effect::SendToCell(to, batch));
        }
    }

    /// Adds the collected replies as effects.
    pub(super) fn flush_replies(&self) {
        let mut inner = self.inner.borrow_mut();
        let mut collected = std::mem::take(&mut inner.replies);
        for SessionReplies { session, replies, close } in collected.drain(..) {
            if !replies.is_empty() {
                inner.effects.push_back(Effect::AnswerClient { session, replies });
            }
            if close {
                inner.effects.push_back(Effect::CloseClient { session });
            }
        }
        inner.replies = collected; // reuse the allocation
    }

    /// Removes and returns the next effect.
    pub(super) fn pop(&self) -> Option<Effect> {
        self.inner.borrow_mut().effects.pop_front()
    }

    /// Whether there are no effects. Collected records, messages and replies do not count.
    pub(super) fn is_empty(&self) -> bool {
        self.inner.borrow().effects.is_empty()
    }
}
