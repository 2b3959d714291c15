//! The advisory locks of sessions. A session stores which locks it holds and how often. The leader of the system shard
//! has each lock once, and excludes other sessions.
//!
//! If that leader changes, the node reports the locks of all its sessions to the new one
//! ([`TxnSource::report_advisory_locks`]). They are lost if the node was cut off for too long.
//!
//! # Invariants
//!
//! * A session sends one request at a time. Each describes the locks as they are when it is sent.
//! * A commit confirms the locks after each of its timestamps was granted. So the next holder reads above that timestamp: it
//!   finds the writes, or pushes them to a timestamp for which the locks are confirmed again.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use futures_util::future::join_all;

use super::error::TxnError;
use super::source::TxnSource;
use super::transaction::{Transaction, unexpected};
use super::types::LockWait;
use super::waits::Slices;
use crate::knob;
use crate::replica::advisory::{AdvisoryBody, AdvisoryChange, AdvisoryResult, HeldLocks};
use crate::replica::request::{LockMode, RequestBody, ShardResponse, TxnRef, Wait};
use crate::step::Mutex;
use crate::step::event::Event;
use shardforge_base::id::{SYSTEM_SHARD, TxnId};
use shardforge_base::key::Key;
use shardforge_base::sync::ShortLock;
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;

/// Maximum number of advisory locks of one session.
const LOCKS_MAX: usize = 10_000;
/// Pause before a request is repeated whose answer came at once.
const REPEAT_PAUSE: Duration = Duration::from_millis(20);

/// Which of a session's locks a call concerns.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct AdvisoryKind {
    /// Whether other sessions can hold the lock in the same way.
    pub shared: bool,
    /// Whether the lock ends with the transaction.
    pub in_transaction: bool,
}

/// The role to which code is confined, or `None` for other code. Confined code releases only the locks of its compartment.
pub type Compartment = Option<u32>;

/// How often one compartment has taken a lock in one mode, for the whole session.
#[derive(Debug)]
struct Hold {
    compartment: Compartment,
    shared: bool,
    count: u64,
}

impl Hold {
    fn is_releasable_in(&self, compartment: Compartment) -> bool {
        compartment.is_none() || compartment == self.compartment
    }
}

/// How often a session holds a lock in each way.
#[derive(Debug, Default)]
struct Counts {
    /// None of them has the count 0.
    holds: Vec<Hold>,
    /// The number of the first call that has taken the lock for the transaction.
    exclusive_in_transaction: Option<u64>,
    shared_in_transaction: Option<u64>,
}

impl Counts {
    fn mode(&self) -> LockMode {
        if self.holds.iter().any(|hold| !hold.shared) || self.exclusive_in_transaction.is_some() {
            LockMode::Exclusive
        } else if !self.holds.is_empty() || self.shared_in_transaction.is_some() {
            LockMode::Shared
        } else {
            LockMode::None
        }
    }

    /// Counts one more acquisition. `call` is the number of the session's call, which `roll_back_to` compares.
    fn add(&mut self, kind: AdvisoryKind, compartment: Compartment, call: u64) {
        match kind {
            AdvisoryKind { shared, in_transaction: false } => {
                let mut holds = self.holds.iter_mut();
                match holds.find(|hold| hold.shared == shared && hold.compartment == compartment) {
                    Some(hold) => hold.count += 1,
                    None => self.holds.push(Hold { compartment, shared, count: 1 }),
                }
            }
            AdvisoryKind { shared: false, .. } => {
                _ = self.exclusive_in_transaction.get_or_insert(call)
            }
            AdvisoryKind { shared: true, .. } => _ = self.shared_in_transaction.get_or_insert(call),
        }
    }

    /// Lowers the count of one hold. Returns `false` if the compartment may release none.
    fn subtract(&mut self, shared: bool, compartment: Compartment) -> bool {
        let holds = self.holds.iter_mut();
        let releasable =
            holds.filter(|hold| hold.shared == shared && hold.is_releasable_in(compartment));
        // The holds of confined code go first. Otherwise that code could release the last one.
        let Some(hold) = releasable.max_by_key(|hold| hold.compartment) else { return false };
        hold.count -= 1;
        self.holds.retain(|hold| 0 < hold.count);
        true
    }
}

/// The sessions of a cell that have used advisory locks.
#[derive(Default)]
pub(super) struct AdvisorySessions {
    sessions: RefCell<BTreeMap<u64, Weak<AdvisoryLocks>>>,
    next: Cell<u64>,
    /// The term of the leader that has the locks of all sessions.
    term: Cell<u64>,
    /// The newest term for which a report is under way, or 0. An earlier one may still wait for a stalled cell.
    reporting: Cell<u64>,
}

impl AdvisorySessions {
    /// Whether a session of this cell has asked for an advisory lock.
    pub(super) fn were_used(&self) -> bool {
        0 < self.next.get()
    }
}

/// When the leader of each term was last the leader for certain.
#[derive(Default)]
pub(super) struct LeaderContacts(ShortLock<BTreeMap<u64, Mono>>);

impl LeaderContacts {
    /// Records that the leader of `term` has answered a request that was sent at `sent`.
    fn note_contact(&self, term: u64, sent: Mono) {
        let mut contacts = self.0.lock();
        let last = contacts.entry(term).or_default();
        *last = sent.max(*last);
        if knob::advisory_terms_max() < contacts.len() {
            contacts.pop_first();
        }
    }

    /// Whether a leader between the terms `known` and `term` may have granted locks without the reports of this node.
    fn has_missed_a_leader(&self, known: u64, term: u64, now: Mono) -> bool {
        let contacts = self.0.lock();
        let is_old = |last: &Mono| knob::advisory_gap_max() < now.since(*last);
        known + 1 < term && contacts.get(&known).is_none_or(is_old)
    }
}

/// The advisory locks of one session.
pub struct AdvisoryLocks {
    source: Rc<TxnSource>,
    on_loss: Box<dyn Fn()>,
    held: RefCell<BTreeMap<Key, Counts>>,
    /// Held while a request is under way.
    sending: Mutex<()>,
    /// The holder of the locks at the leader.
    holder: Cell<Option<TxnId>>,
    /// The number of the last request.
    number: Cell<u64>,
    /// The term of the leader that has the locks.
    term: Cell<Option<u64>>,
    /// The term of the last leader that had them.
    last_term: Cell<u64>,
    calls: Cell<u64>,
    registered: Cell<Option<u64>>,
    /// The lock that the session waits for.
    awaited: RefCell<Option<(Key, LockMode)>>,
    is_lost: Cell<bool>,
    is_closed: Cell<bool>,
}

/// Releases a lock that the leader may have granted, unless the session has received it.
struct Undo<'a> {
    locks: &'a Rc<AdvisoryLocks>,
    key: Option<Key>,
}

impl Drop for Undo<'_> {
    fn drop(&mut self) {
        self.locks.awaited.take();
        if let Some(key) = self.key.take() {
            let settling = Rc::clone(self.locks).synchronize(vec![key]);
            self.locks.source.router.clock().spawn_detached(settling);
        }
    }
}

impl AdvisoryLocks {
    /// Creates the state of a new session. `on_loss` is called if the session has lost its locks and must end.
    pub fn new(source: Rc<TxnSource>, on_loss: Box<dyn Fn()>) -> Rc<Self> {
        Rc::new(Self {
            source,
            on_loss,
            held: RefCell::default(),
            sending: Mutex::new(()),
            holder: Cell::default(),
            number: Cell::default(),
            term: Cell::default(),
            last_term: Cell::default(),
            calls: Cell::default(),
            registered: Cell::default(),
            awaited: RefCell::default(),
            is_lost: Cell::default(),
            is_closed: Cell::default(),
        })
    }

    /// Whether the session holds no advisory lock.
    pub fn is_empty(&self) -> bool {
        self.held.borrow().is_empty()
    }

    /// Whether the session has lost its locks.
    pub fn is_lost(&self) -> bool {
        self.is_lost.get()
    }

    /// Whether the session waits for a lock.
    pub fn is_waiting(&self) -> bool {
        self.awaited.borrow().is_some()
    }

    /// Returns the id under which the session has held or awaited locks, also if it has none now.
    pub fn last_holder(&self) -> Option<TxnId> {
        self.holder.get()
    }

    /// Returns the locks that the session holds, and the one it waits for. The last value is `false` for that one.
    pub fn list(&self) -> Vec<(Key, LockMode, bool)> {
        let held = self.held.borrow();
        let held = held.iter().map(|(key, counts)| (key.clone(), counts.mode(), true));
        let awaited = self.awaited.borrow().clone().map(|(key, mode)| (key, mode, false));
        held.chain(awaited).collect()
    }

    /// Returns the number of calls that have changed locks. A statement that has made one must not be repeated.
    pub fn calls(&self) -> u64 {
        self.calls.get()
    }

    /// Returns the holder of the session's locks, for deadlock detection.
    pub fn holder(&self) -> Option<TxnId> {
        self.holder.get().filter(|_| !self.is_empty())
    }

    /// Takes a lock once more.
    ///
    /// # Errors
    ///
    /// [`TxnError::LockTimeout`] if another session holds it when the wait is over, [`TxnError::Deadlock`],
    /// [`TxnError::Limit`], and [`TxnError::Unavailable`] if the leader does not answer.
    pub async fn lock(
        self: &Rc<Self>,
        txn: &Transaction,
        key: Key,
        kind: AdvisoryKind,
        compartment: Compartment,
        wait: LockWait,
    ) -> Result<(), TxnError> {
        self.calls.set(self.calls.get() + 1);
        let (had, count) = {
            let held = self.held.borrow();
            (held.get(&key).map_or(LockMode::None, Counts::mode), held.len())
        };
        let mode = if kind.shared { LockMode::Shared } else { LockMode::Exclusive };
        if !had.covers(mode) {
            if LOCKS_MAX <= count {
                return Err(TxnError::Limit("advisory locks of a session".to_owned()));
            }
            let mut undo = Undo { locks: self, key: Some(key.clone()) };
            *self.awaited.borrow_mut() = Some((key.clone(), mode));
            let acquired = self.acquire(txn, &key, mode, wait).await;
            if matches!(acquired, Ok(()) | Err(TxnError::LockTimeout | TxnError::Deadlock(_))) {
                undo.key = None; // the leader has no request of the session left
            }
            acquired?;
        }
        self.held.borrow_mut().entry(key).or_default().add(kind, compartment, self.calls.get());
        Ok(())
    }

    /// Asks the leader for a lock until it is granted or `wait` is over. Each request waits for a part of that time.
    async fn acquire(
        self: &Rc<Self>,
        txn: &Transaction,
        key: &Key,
        mode: LockMode,
        wait: LockWait,
    ) -> Result<(), TxnError> {
        txn.timestamp().await?;
        let clock = self.source.router.clock().clone();
        let slices = Slices::new(wait, clock.now().mono);
        loop {
            let began = clock.now().mono;
            let wait = slices.next(began, knob::lock_slice());
            let change = AdvisoryChange { key: key.clone(), mode, wait };
            match self.send(txn.as_ref(), Some(txn.id()), Some(change)).await? {
                AdvisoryResult::Done => return Ok(()),
                AdvisoryResult::Unreported => {}
                AdvisoryResult::Waiting => {
                    clock.sleep_until(began + REPEAT_PAUSE).await;
                }
                AdvisoryResult::NotAvailable => return Err(TxnError::LockTimeout),
                AdvisoryResult::Deadlock(cycle) => txn.confirm_deadlock(cycle).await?,
                AdvisoryResult::Lost => return Err(lost()),
            }
        }
    }

    /// Releases a lock that the session has taken outside of transactions, once. Returns `false` if there is none that
    /// the compartment may release.
    pub async fn unlock(
        self: &Rc<Self>,
        key: &Key,
        shared: bool,
        compartment: Compartment,
    ) -> bool {
        self.calls.set(self.calls.get() + 1);
        let changed = {
            let mut held = self.held.borrow_mut();
            let Some(counts) = held.get_mut(key) else { return false };
            let before = counts.mode();
            if !counts.subtract(shared, compartment) {
                return false;
            }
            let after = counts.mode();
            if after == LockMode::None {
                held.remove(key);
            }
            before != after
        };
        if changed {
            self.release(vec![key.clone()]).await;
        }
        true
    }

    /// Releases all locks that the session has taken outside of transactions, and that the compartment may release.
    pub async fn unlock_all(self: &Rc<Self>, compartment: Compartment) {
        self.calls.set(self.calls.get() + 1);
        self.reduce(|counts| counts.holds.retain(|hold| !hold.is_releasable_in(compartment))).await;
    }

    /// Whether the session has locks that end with its transaction.
    pub fn has_transaction_locks(&self) -> bool {
        self.held.borrow().values().any(|counts| {
            counts.exclusive_in_transaction.or(counts.shared_in_transaction).is_some()
        })
    }

    /// Releases the locks of the transaction that has ended.
    pub async fn end_transaction(self: &Rc<Self>) {
        self.roll_back_to(0).await;
    }

    /// Releases the locks that the transaction has taken since [`Self::calls`] returned `calls`.
    pub async fn roll_back_to(self: &Rc<Self>, calls: u64) {
        if calls == self.calls.get() {
            return;
        }
        self.reduce(|counts| {
            counts.exclusive_in_transaction.take_if(|call| calls < *call);
            counts.shared_in_transaction.take_if(|call| calls < *call);
        })
        .await;
    }

    /// Applies `change` to the counts of each lock, and reports the locks that have become weaker or free to the leader.
    async fn reduce(self: &Rc<Self>, change: impl Fn(&mut Counts)) {
        let mut changed = Vec::new();
        self.held.borrow_mut().retain(|key, counts| {
            let before = counts.mode();
            change(counts);
            if before != counts.mode() {
                changed.push(key.clone());
            }
            counts.mode() != LockMode::None
        });
        self.release(changed).await;
    }

    /// Reports that the session holds these locks in weaker modes or not at all. Continues in the background if this
    /// takes long.
    async fn release(self: &Rc<Self>, changed: Vec<Key>) {
        if changed.is_empty() {
            return;
        }
        let done = Event::default();
        let settling = Rc::clone(self).synchronize(changed);
        let clock = self.source.router.clock();
        let settled = done.clone();
        clock.spawn_detached(async move {
            settling.await;
            settled.set();
        });
        // The task continues after a timeout.
        let _ = clock.timeout(knob::advisory_release_wait(), done.wait()).await;
    }

    /// Makes the leader's locks equal to the session's. Ends the session if that fails for a long time.
    async fn synchronize(self: Rc<Self>, changed: Vec<Key>) {
        for _ in 0..knob::advisory_releases_max() {
            if self.is_closed.get() || self.is_lost.get() {
                return;
            }
            let change = match changed.as_slice() {
                [key] => {
                    let mode = self.held.borrow().get(key).map_or(LockMode::None, Counts::mode);
                    Some(AdvisoryChange { key: key.clone(), mode, wait: Wait::No })
                }
                _ => {
                    self.term.set(None); // send all locks
                    None
                }
            };
            if self.send(TxnRef::default(), None, change).await == Ok(AdvisoryResult::Done) {
                return;
            }
            self.source.router.clock().sleep(REPEAT_PAUSE).await;
        }
        self.lose();
    }

    /// Makes the commit of a transaction fail with [`TxnError::Unavailable`] if the session has lost its locks.
    pub fn guard_commit(self: &Rc<Self>, txn: &Transaction) {
        let locks = Rc::clone(self);
        txn.state.borrow_mut().advisory_confirmed = Some(Timestamp::ZERO);
        txn.state.borrow_mut().advisory_check = Some(Rc::new(move || {
            let locks = Rc::clone(&locks);
            Box::pin(async move { locks.confirm().await })
        }));
    }

    /// Makes sure that the leader still has the session's locks.
    ///
    /// # Errors
    ///
    /// [`TxnError::Unavailable`] if it has not, or if it does not answer.
    pub(super) async fn confirm(self: &Rc<Self>) -> Result<(), TxnError> {
        for _ in 0..knob::advisory_releases_max() {
            match self.send(TxnRef::default(), None, None).await? {
                AdvisoryResult::Done => return Ok(()),
                AdvisoryResult::Lost => return Err(lost()),
                _ => {} // the leader has changed
            }
        }
        Err(lost())
    }

    /// Releases all locks at the end of the session.
    pub fn close(&self) {
        self.is_closed.set(true);
        if let Some(number) = self.registered.take() {
            self.source.advisory.sessions.borrow_mut().remove(&number);
        }
        if let Some(holder) = self.holder.take() {
            self.source.release_holder(holder);
        }
    }

    fn lose(&self) {
        if !self.is_closed.get() && !self.is_lost.replace(true) {
            (self.on_loss)();
        }
    }

    /// Returns the holder for the next request. A session without locks uses the node's present incarnation, because
    /// an earlier one may have been declared dead.
    fn current_holder(self: &Rc<Self>) -> TxnId {
        let incarnation = self.source.incarnation();
        if let Some(holder) = self.holder.get()
            && (holder.incarnation == incarnation || !self.is_empty())
        {
            return holder;
        }
        let fresh = self.source.fresh_holder();
        if let Some(old) = self.holder.replace(Some(fresh)) {
            self.source.release_holder(old);
        }
        self.term.set(None);
        self.source.keep(fresh, SYSTEM_SHARD);
        if self.registered.get().is_none() {
            let sessions = &self.source.advisory;
            let number = sessions.next.replace(sessions.next.get() + 1);
            sessions.sessions.borrow_mut().insert(number, Rc::downgrade(self));
            self.registered.set(Some(number));
        }
        fresh
    }

    /// Sends the session's locks and a change to the leader.
    /// `txn` is the transaction that asks for a lock, if there is one. `from` supplies its age and its number of replays.
    /// Without a `change`, the request only reports or confirms the locks.
    async fn send(
        self: &Rc<Self>,
        from: TxnRef,
        txn: Option<TxnId>,
        change: Option<AdvisoryChange>,
    ) -> Result<AdvisoryResult, TxnError> {
        let _sending = self.sending.lock().await;
        if self.is_lost.get() || self.is_closed.get() {
            return Err(lost());
        }
        let id = self.current_holder();
        self.number.set(self.number.get() + 1);

        // If the leader has all locks of the session, send only their number. Otherwise send the whole list.
        let held = match self.term.get() {
            Some(term) => {
                let changed = change.as_ref().map(|change| &change.key);
                let held = self.held.borrow();
                let count = held.keys().filter(|key| Some(*key) != changed).count();
                let count = u32::try_from(count).unwrap_or(u32::MAX);
                HeldLocks::Reported { term, count }
            }
            None => {
                let held = self.held.borrow();
                HeldLocks::All(held.iter().map(|(key, at)| (key.clone(), at.mode())).collect())
            }
        };
        let session = TxnRef { id, ..from };
        let body = AdvisoryBody { session, txn, number: self.number.get(), held, change };

        // Until an answer arrives, the leader's state is uncertain. After a failure, all locks are sent again.
        self.term.set(None);
        let sent = self.source.router.clock().now().mono;
        let answer = match self.source.ask(SYSTEM_SHARD, RequestBody::Advisory(body)).await? {
            ShardResponse::Advisory(answer) => answer,
            other => return Err(unexpected(&other)),
        };

        // The locks are lost if a leader in between may have granted them to another session.
        let contacts = &self.source.common.contacts;
        let now = self.source.router.clock().now().mono;
        let is_late = !self.is_empty()
            && contacts.has_missed_a_leader(self.last_term.get(), answer.term, now);
        match answer.result {
            AdvisoryResult::Unreported => return Ok(AdvisoryResult::Unreported),
            AdvisoryResult::Lost => {}
            _ if is_late => {}
            result => {
                // The leader has all locks of the session.
                self.term.set(Some(answer.term));
                self.last_term.set(answer.term);
                contacts.note_contact(answer.term, sent);
                return Ok(result);
            }
        }
        self.lose();
        Ok(AdvisoryResult::Lost)
    }
}

fn lost() -> TxnError {
    TxnError::Unavailable("the session has lost its advisory locks".to_owned())
}

impl TxnSource {
    /// Call this when the leader of the system shard has answered a request that was sent at `sent`. Reports the locks
    /// of all sessions to it, if it is another one than last time.
    pub fn report_advisory_locks(self: &Rc<Self>, term: u64, sent: Mono) {
        self.common.contacts.note_contact(term, sent);
        if self.advisory.term.get().max(self.advisory.reporting.get()) < term {
            self.advisory.reporting.set(term);
            let me = Rc::clone(self);
            self.router.clock().spawn_detached(async move {
                me.report_all(term).await;
                me.advisory.reporting.update(|newest| if newest == term { 0 } else { newest });
            });
        }
    }

    /// Reports the locks of the sessions of this cell. Returns whether the leader has all.
    async fn report_sessions(self: Rc<Self>, term: u64) -> bool {
        let sessions: Vec<_> = {
            let sessions = self.advisory.sessions.borrow();
            sessions.values().filter_map(Weak::upgrade).collect()
        };
        let reports = sessions.iter().map(|session| async move {
            if session.term.get().is_none_or(|known| known < term) {
                session.term.set(None);
                // A session that has ended or lost its locks has none to report.
                let sent = session.send(TxnRef::default(), None, None).await;
                return sent.is_ok() || session.is_closed.get() || session.is_lost.get();
            }
            true
        });
        !join_all(reports).await.contains(&false)
    }

    /// Reports the locks of the sessions of all cells to the leader of `term`, and then that the report of this node is complete.
    async fn report_all(&self, term: u64) {
        // After a failure, the next heartbeat repeats the report.
        if !self
            .cells
            .ask_all(move |cell_source| Self::report_sessions(cell_source, term))
            .await
            .contains(&false)
        {
            let body = RequestBody::AdvisoryReported { node: self.node(), term };
            if self.ask(SYSTEM_SHARD, body).await.is_ok() {
                self.advisory.term.update(|known| known.max(term));
            }
        }
    }
}
