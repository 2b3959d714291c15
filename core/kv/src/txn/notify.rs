//! LISTEN and NOTIFY at one node: its listening sessions, and the notifications of its transactions.
//!
//! The leader of the system shard orders all notifications (`replica::sequencer`). As long as the node has listeners,
//! one task asks this leader for the notifications after the last position and adds them to the queues of the
//! sessions. The sessions send them to their clients between transactions.
//!
//! # Invariants
//!
//! * A session receives notifications in the order of their positions, and none twice.
//! * Notifications that may be missing are reported in the log, except after the end of the listener's node.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::error::TxnError;
use super::republish::Republisher;
use super::source::TxnSource;
use super::transaction::unexpected;
use crate::knob;
use crate::replica::request::{RequestBody, ShardResponse};
use crate::replica::sequencer::{ListenStart, Notification, NotificationBatch, NotificationNews};
use crate::step::event::Event;
use shardforge_base::id::{SYSTEM_SHARD, TxnId};
use shardforge_base::limit;
use shardforge_base::sync::SharedCounter;
use shardforge_base::timestamp::Timestamp;

/// Maximum number of notifications that wait for one session. A session that exceeds it is disconnected.
const QUEUED_MAX: usize = 1 << 16;
/// Maximum size of the notifications that wait for one session, in bytes.
const QUEUED_BYTES_MAX: usize = 16 << 20;
/// Maximum number of reports that wait for the log.
const REPORTS_MAX: usize = 100;

/// How full the queue of a listener is. Other cells can read it.
#[derive(Clone, Debug, Default)]
pub struct QueueUsage(Arc<SharedCounter>);

impl QueueUsage {
    /// Returns the used share of the nearer limit, from 0 to 1.
    pub fn fraction(&self) -> f64 {
        f64::from_bits(self.0.get())
    }
}

/// The channels of a session, and the notifications that its client has not received yet.
#[derive(Debug, Default)]
pub struct Listener {
    channels: RefCell<BTreeMap<String, Rc<ListenStart>>>,
    queue: RefCell<VecDeque<(u32, Rc<Notification>)>>,
    bytes: Cell<usize>,
    /// How full the queue is.
    pub usage: QueueUsage,
    is_full: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl Listener {
    /// Returns the names of the channels in alphabetical order.
    pub fn channels(&self) -> Vec<String> {
        self.channels.borrow().keys().cloned().collect()
    }

    /// Whether the session has too many channels to add this one.
    pub fn refuses(&self, channel: &str) -> bool {
        let channels = self.channels.borrow();
        limit::CHANNELS_MAX <= channels.len() && !channels.contains_key(channel)
    }

    /// Whether the session listens on any channel.
    pub fn is_listening(&self) -> bool {
        !self.channels.borrow().is_empty()
    }

    /// Whether the session listens on one of the notifications' channels.
    pub fn wants(&self, notifications: &[Notification]) -> bool {
        let channels = self.channels.borrow();
        notifications.iter().any(|notification| channels.contains_key(&notification.channel))
    }

    /// Adds a channel. Does nothing if the session listens on it already.
    pub fn listen(&self, channel: String, start: &Rc<ListenStart>) {
        self.channels.borrow_mut().entry(channel).or_insert_with(|| Rc::clone(start));
    }

    /// Removes a channel, or all of them, and the notifications that wait for the client.
    pub fn unlisten(&self, channel: Option<&str>) {
        self.channels.borrow_mut().retain(|name, _| channel.is_some_and(|gone| gone != name));
        let channels = self.channels.borrow();
        self.queue.borrow_mut().retain(|(_, waiting)| {
            let stays = channels.contains_key(&waiting.channel);
            if !stays {
                self.bytes.set(self.bytes.get() - bytes(waiting));
            }
            stays
        });
        crate::invariant!(
            self.bytes.get() == self.queue.borrow().iter().map(|queued| bytes(&queued.1)).sum(),
            "a queue of notifications has another size"
        );
        self.publish_usage(self.queue.borrow().len());
    }

    fn publish_usage(&self, count: usize) {
        let of_count = count as f64 / QUEUED_MAX as f64;
        let of_bytes = self.bytes.get() as f64 / QUEUED_BYTES_MAX as f64;
        self.usage.0.set(of_count.max(of_bytes).min(1.0).to_bits());
    }

    /// Removes and returns the next notification, with the process number of the session that has sent it.
    pub fn take(&self) -> Option<(u32, Rc<Notification>)> {
        let next = self.queue.borrow_mut().pop_front()?;
        self.bytes.set(self.bytes.get() - bytes(&next.1));
        self.publish_usage(self.queue.borrow().len());
        Some(next)
    }

    /// Whether notifications were dropped because too many waited.
    pub fn is_full(&self) -> bool {
        self.is_full.get()
    }

    /// Completes when notifications wait.
    pub fn poll_news(&self, context: &Context<'_>) -> Poll<()> {
        *self.waker.borrow_mut() = Some(context.waker().clone());
        let has_news = !self.queue.borrow().is_empty() || self.is_full.get();
        if has_news { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Queues the notification at position `at` from the session `process`, if this session listens on its channel.
    fn offer(&self, at: Timestamp, process: u32, notification: &Rc<Notification>) {
        let channels = self.channels.borrow();
        let start = channels.get(&notification.channel);
        // Skip positions from before `LISTEN`, except those whose transactions had not reported their outcome then (`open`).
        if start.is_none_or(|start| at <= start.last && !start.open.contains(&at)) {
            return;
        }
        let mut queue = self.queue.borrow_mut();
        if QUEUED_MAX <= queue.len() || QUEUED_BYTES_MAX < self.bytes.get() {
            self.is_full.set(true);
        } else {
            self.bytes.set(self.bytes.get() + bytes(notification));
            queue.push_back((process, Rc::clone(notification)));
            self.publish_usage(queue.len());
        }
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }
}

fn bytes(notification: &Notification) -> usize {
    notification.channel.len() + notification.payload.len()
}

/// A session that listens.
struct Listening {
    listener: Rc<Listener>,
    database: u32,
}

/// The listeners of one node.
pub struct Notifier {
    me: Weak<Self>,
    source: Rc<TxnSource>,
    /// By process number.
    listeners: RefCell<BTreeMap<u32, Listening>>,
    /// The position up to which all notifications were passed to the sessions. `None` while nothing is requested.
    position: Cell<Option<Timestamp>>,
    /// The term of the leader that has returned the last notifications.
    term: Cell<u64>,
    /// Occurs and is replaced when `position` rises.
    risen: RefCell<Event>,
    reports: RefCell<Vec<String>>,
    republisher: Rc<Republisher>,
}

impl Notifier {
    /// Creates the notifier of a node.
    pub fn new(source: Rc<TxnSource>) -> Rc<Self> {
        Rc::new_cyclic(|me| Self {
            me: me.clone(),
            republisher: Republisher::new(Rc::clone(&source)),
            source,
            listeners: RefCell::default(),
            position: Cell::default(),
            term: Cell::default(),
            risen: RefCell::default(),
            reports: RefCell::default(),
        })
    }

    /// Adds a session. Returns the position at which its new channels begin.
    ///
    /// # Errors
    ///
    /// [`TxnError::Unavailable`] if the leader of the system shard does not answer.
    pub async fn join(
        &self,
        process: u32,
        database: u32,
        listener: &Rc<Listener>,
    ) -> Result<Rc<ListenStart>, TxnError> {
        // The session must be in the map first. Otherwise the task could end now.
        let listener = Rc::clone(listener);
        self.listeners.borrow_mut().insert(process, Listening { listener, database });
        let body = RequestBody::FollowNotifications { after: None };
        let news = match self.source.ask(SYSTEM_SHARD, body).await? {
            ShardResponse::Notifications(news) => news,
            other => return Err(unexpected(&other)),
        };
        if self.position.get().is_none()
            && let Some(me) = self.me.upgrade()
        {
            self.position.set(Some(news.to));
            self.term.set(news.term);
            self.source.router().clock().spawn_detached(me.follow());
        }
        Ok(Rc::new(news.start.unwrap_or_default()))
    }

    /// Removes a session.
    pub fn leave(&self, process: u32) {
        self.listeners.borrow_mut().remove(&process);
    }

    /// Requests notifications until no session listens.
    async fn follow(self: Rc<Self>) {
        while let Some(after) = self.position.get() {
            if self.listeners.borrow().is_empty() {
                self.position.set(None);
                return;
            }
            let body = RequestBody::FollowNotifications { after: Some(after) };
            match self.source.ask(SYSTEM_SHARD, body).await {
                Ok(ShardResponse::Notifications(news)) => self.deliver(after, news),
                Ok(_) | Err(_) => {
                    self.source.router().clock().sleep(knob::notify_retry_pause()).await
                }
            }
        }
    }

    /// Passes the notifications after the position `after` to the listeners of their databases. Reports possible losses for the log.
    fn deliver(&self, after: Timestamp, news: NotificationNews) {
        if self.term.replace(news.term) != news.term {
            self.report(format!(
                "the system shard has a new leader: notifications after {after} may be missing"
            ));
        }
        if news.missed {
            self.report(format!("notifications after {after} are missing: this node was late"));
        }
        for batch in news.batches.into_iter().filter(|batch| after < batch.at) {
            if batch.notifications.is_empty() {
                let txn = batch.txn;
                self.report(format!("notifications of {txn} are lost: its node did not report"));
            }
            let listeners = self.listeners.borrow();
            for notification in batch.notifications.into_iter().map(Rc::new) {
                for listening in listeners.values().filter(|l| l.database == batch.database) {
                    listening.listener.offer(batch.at, batch.process, &notification);
                }
            }
        }
        if after < news.to {
            self.position.set(Some(news.to));
            self.risen.take().set();
        }
    }

    /// Waits until the notifications at `at` were passed to the sessions, for at most `time`.
    pub async fn delivered(&self, at: Timestamp, time: Duration) {
        let clock = self.source.router().clock();
        let until = clock.now().mono + time;
        while self.position.get().is_some_and(|position| position < at) {
            let risen = self.risen.borrow().wait();
            if clock.timeout_at(until, risen).await.is_err() {
                return;
            }
        }
    }

    fn report(&self, report: String) {
        let mut reports = self.reports.borrow_mut();
        if reports.len() < REPORTS_MAX {
            reports.push(report);
        }
    }

    /// Removes and returns reports about missing notifications, for the log.
    pub fn take_reports(&self) -> Vec<String> {
        self.reports.take()
    }

    /// Reserves a position for the notifications of a transaction. Call this before its commit.
    ///
    /// # Errors
    ///
    /// [`TxnError::Limit`] if too many notifications wait, and [`TxnError::Unavailable`] if the leader of the system
    /// shard does not answer.
    pub async fn reserve(&self, txn: TxnId) -> Result<Reservation, TxnError> {
        let body = RequestBody::ReserveNotifications { txn, held: None };
        let at = match self.source.ask(SYSTEM_SHARD, body).await? {
            ShardResponse::Reserved(at) => at,
            other => return Err(unexpected(&other)),
        };
        let is_over = Rc::new(Cell::new(false));
        let source = Rc::clone(&self.source);
        let renewal = renew(Rc::clone(&source), txn, at, Rc::clone(&is_over));
        source.router().clock().spawn_detached(renewal);
        Ok(Reservation { source, txn, at, is_over })
    }

    /// Publishes the notifications of a committed transaction. Returns whether listeners will receive them. If not,
    /// they are reported in the log.
    pub async fn publish(
        &self,
        reservation: Reservation,
        database: u32,
        process: u32,
        notifications: Vec<Notification>,
    ) -> bool {
        let Reservation { txn, at, .. } = reservation;
        let batch = NotificationBatch { txn, at, database, process, notifications };
        let body = RequestBody::PublishNotifications(batch.clone());
        let answer = self.source.ask(SYSTEM_SHARD, body).await;
        reservation.is_over.set(true);
        let published = matches!(answer, Ok(ShardResponse::Published(true)));
        if published {
            self.republisher.keep(batch);
        } else {
            self.report(format!("notifications of {txn} may be lost: the system shard was late"));
        }
        published
    }
}

/// A position for the notifications of a transaction. Dropping it gives up the position.
pub struct Reservation {
    source: Rc<TxnSource>,
    txn: TxnId,
    at: Timestamp,
    is_over: Rc<Cell<bool>>,
}

impl Reservation {
    /// Returns the position.
    pub fn at(&self) -> Timestamp {
        self.at
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if self.is_over.replace(true) {
            return;
        }
        let source = Rc::clone(&self.source);
        let txn = self.txn;
        let at = self.at;
        let batch = NotificationBatch { txn, at, ..NotificationBatch::default() };
        self.source.router().clock().spawn_detached(async move {
            // Without an answer, the position expires.
            let _ = source.ask(SYSTEM_SHARD, RequestBody::PublishNotifications(batch)).await;
        });
    }
}

/// Renews a position until the outcome of its transaction is reported.
async fn renew(source: Rc<TxnSource>, txn: TxnId, at: Timestamp, is_over: Rc<Cell<bool>>) {
    loop {
        source.router().clock().sleep(knob::notify_renew_every()).await;
        if is_over.get() {
            return;
        }
        // The next renewal replaces a lost one.
        let body = RequestBody::ReserveNotifications { txn, held: Some(at) };
        let _ = source.ask(SYSTEM_SHARD, body).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(listener: &Listener, at: u64, channel: &str) -> usize {
        let notification = Notification { channel: channel.to_owned(), payload: String::new() };
        listener.offer(Timestamp(at), 1, &Rc::new(notification));
        listener.queue.borrow().len()
    }

    #[test]
    fn a_session_receives_what_was_open_when_it_began_to_listen() {
        let listener = Listener::default();
        let start = ListenStart { last: Timestamp(9), open: vec![Timestamp(7)] };
        listener.listen("a".to_owned(), &Rc::new(start));
        assert_eq!(offer(&listener, 10, "b"), 0);
        assert_eq!(offer(&listener, 8, "a"), 0, "it was committed before");
        assert_eq!(offer(&listener, 7, "a"), 1);
        assert_eq!(offer(&listener, 10, "a"), 2);
        listener.unlisten(Some("b"));
        assert!(listener.take().is_some());
        listener.unlisten(None);
        assert!(listener.take().is_none() && !listener.is_listening());
    }

    #[test]
    fn a_full_queue_accepts_nothing_more() {
        let listener = Listener::default();
        listener.listen("a".to_owned(), &Rc::default());
        for at in 1..=QUEUED_MAX as u64 {
            offer(&listener, at, "a");
        }
        assert!(!listener.is_full());
        assert_eq!(offer(&listener, u64::MAX, "a"), QUEUED_MAX);
        assert!(listener.is_full());
    }
}
