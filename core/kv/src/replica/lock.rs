//! Lock table: which transactions hold and await locks on keys, and deadlock detection.
//!
//! The table is in the leader's memory and is lost with its leadership, unless that is handed over. Correctness does not depend on it: a commit
//! checks the versions that its transaction has seen. So a lock may also be released early.
//!
//! Locks are granted in the order of the requests, unless they are compatible. A holder that requests a stronger mode
//! goes first, and so does a request for a row that its holders admit. A request waits for a limited time (a slice). The transaction keeps its place in the queue for its next
//! request.
//!
//! A transaction that waits in another shard registers this wait in the system shard
//! ([`LockTable::wait_elsewhere`]), so that deadlocks with lock waits are found.
//!
//! # Invariants
//!
//! * The modes of a key's holders are compatible with each other.
//! * A transaction waits for at most one key, and the waits form no cycle.

use std::collections::{BTreeSet, VecDeque};

use super::advisory::ADVISORY_PREFIX;
use smallvec::SmallVec;

use super::error::ReplicaError;
use super::request::{LockMode, LockToken, TxnRef};
use super::spill::table_of;
use crate::knob;
use crate::step::channel::oneshot;
use shardforge_base::border::PanicSite;
use shardforge_base::error::{WaitCycle, WaitEdge, WaitReport};
use shardforge_base::id::{Incarnation, NodeId, ShardId, TableId, TxnId};
use shardforge_base::key::Key;
use shardforge_base::limit;
use shardforge_base::map::{FixedMap, FixedSet, KeyedMap};
use shardforge_base::routing::IndexRef;
use shardforge_base::time::Mono;

/// Keys that are locked or waited for at one leader.
pub const LOCKS_MAX: usize = 1_000_000;

/// The result of waiting for a lock.
pub type LockResult = Result<LockToken, ReplicaError>;

#[derive(Debug)]
struct Holder {
    txn: TxnId,
    mode: LockMode,
    token: LockToken,
    /// Whether only queries have asked for the lock, so that the row is not written.
    only_reads: bool,
    /// The weaker modes that it had before and their tokens, the oldest one first. A rollback to a savepoint returns to them.
    earlier: Vec<(LockMode, LockToken)>,
}

impl Holder {
    /// Returns each mode that was granted and its token, the oldest one first.
    fn grants(&self) -> impl Iterator<Item = (LockMode, LockToken)> {
        self.earlier.iter().copied().chain([(self.mode, self.token)])
    }

    /// Whether the request of another transaction must wait for this holder.
    fn excludes(&self, mode: LockMode) -> bool {
        match mode {
            LockMode::AfterWriters => {
                self.mode.covers(LockMode::NoKeyExclusive) && !self.only_reads
            }
            _ => !self.mode.is_compatible(mode), // a lock
        }
    }

    /// Returns the token that shows since when the key is locked.
    fn first_token(&self) -> LockToken {
        self.earlier.first().map_or(self.token, |(_, token)| *token)
    }

    /// Returns to the previous mode for as long as `is_undone` holds for that mode and the present token.
    fn step_back(&mut self, is_undone: impl Fn(LockMode, LockToken) -> bool) {
        while let Some(previous) = self.earlier.pop_if(|(mode, _)| is_undone(*mode, self.token)) {
            (self.mode, self.token) = previous;
        }
    }
}

#[derive(Debug)]
struct Waiter {
    txn: TxnRef,
    mode: LockMode,
    sender: oneshot::Sender<LockResult>,
}

#[derive(Debug, Default)]
struct Entry {
    holders: SmallVec<Holder, 1>,
    waiters: VecDeque<Waiter>,
    /// The requests that have passed a conflicting waiter since a waiter last got the lock.
    passes: u32,
}

/// The keys that a transaction has locked, and when its coordinator last reported it or requested a lock.
#[derive(Debug, Default)]
struct Held {
    keys: Vec<Key>,
    /// The keys whose locks have got a stronger mode, in the order of the new tokens.
    strengthened: Vec<(LockToken, Key)>,
    /// The keys that [`LockTable::rivals`] finds.
    claims: BTreeSet<Key>,
    at: Mono,
}

/// The wait of a transaction for others, though not for a lock of this table.
#[derive(Debug)]
struct OuterWait {
    txn: TxnRef,
    blockers: Vec<TxnId>,
    /// The shard of the lock, if that is another one.
    reported_from: Option<ShardId>,
}

/// The result of [`LockTable::acquire`].
#[derive(Debug)]
pub enum Acquired {
    /// The transaction holds the lock.
    Granted(LockToken),
    /// The transaction waits in the lock's queue. The answer arrives when the wait ends.
    Queued(oneshot::Receiver<LockResult>),
}

/// The locks of one leader.
#[derive(Debug, Default)]
pub struct LockTable {
    term: u64,
    next: u64,
    now: Mono,
    locks: KeyedMap<Key, Entry>,
    held: FixedMap<TxnId, Held>,
    waiting: FixedMap<TxnId, Key>,
    /// The order of the waiters for all modes of a table.
    table_queues: FixedMap<TableId, Vec<tables::TableWaiter>>,
    elsewhere: FixedMap<TxnId, OuterWait>,
    /// Sessions with advisory locks and their open transactions, in both directions.
    links: FixedMap<TxnId, TxnId>,
    /// Victims of deadlocks that had no waiting request. Their next request fails with this description.
    victims: FixedMap<TxnId, WaitCycle>,
    /// The last report of each node: its running transactions and holders of advisory locks, in ascending order.
    reports: FixedMap<NodeId, Vec<TxnId>>,
    ended: FixedSet<TxnId>,
    ended_order: VecDeque<TxnId>,
}

fn is_of_user_table(key: &Key) -> bool {
    !IndexRef { table: table_of(key), ..IndexRef::default() }.is_system()
}

impl Entry {
    fn holder(&self, txn: TxnId) -> Option<&Holder> {
        self.holders.iter().find(|holder| holder.txn == txn)
    }

    fn admits(&self, txn: TxnId, mode: LockMode) -> bool {
        self.holders.iter().all(|holder| holder.txn == txn || !holder.excludes(mode))
    }

    /// Returns the strongest mode that a transaction waits for. A mode that is compatible with it is compatible with
    /// those of all waiters.
    fn strongest_waiter(&self) -> LockMode {
        let mut strongest = LockMode::None;
        for waiter in &self.waiters {
            if !strongest.covers(waiter.mode) {
                strongest = waiter.mode;
            }
            if strongest == LockMode::Exclusive {
                break;
            }
        }
        strongest
    }

    /// Returns the position of the first waiter that neither the holders nor the waiters before it exclude.
    fn first_free_waiter(&self) -> Option<usize> {
        // Requests that take no lock go first, so that they wait for only one writer.
        let has_passed = |waiter: &Waiter| {
            waiter.mode == LockMode::AfterWriters && self.admits(waiter.txn.id, waiter.mode)
        };
        if let Some(at) = self.waiters.iter().position(has_passed) {
            return Some(at);
        }
        let mut before = LockMode::None;
        for (at, waiter) in self.waiters.iter().enumerate() {
            if waiter.mode.is_compatible(before) && self.admits(waiter.txn.id, waiter.mode) {
                return Some(at);
            }
            if !before.covers(waiter.mode) {
                before = waiter.mode;
            }
            if before == LockMode::Exclusive {
                return None;
            }
        }
        None
    }

    /// Returns the transactions that `txn` waits for with this mode: holders, and waiters before position `ahead`.
    fn blockers(&self, txn: TxnId, mode: LockMode, ahead: usize) -> Vec<TxnId> {
        let holders = self.holders.iter().filter(|holder| holder.excludes(mode));
        let waiters = self.waiters.iter().take(ahead).map(|waiter| (waiter.txn.id, waiter.mode));
        // A waiter without a stronger mode only waits for those that this transaction waits for too. With these waiters, the
        // number of edges would grow with the square of the queue's length.
        let is_holder = self.holder(txn).is_some();
        let waiters = waiters.filter(|(_, wanted)| {
            (is_holder || !mode.covers(*wanted)) && !wanted.is_compatible(mode)
        });
        let all = holders.map(|holder| holder.txn).chain(waiters.map(|(id, _)| id));
        all.filter(|id| *id != txn).collect()
    }
}

impl LockTable {
    /// Creates the empty table of the leader of `term`.
    pub fn new(term: u64) -> Self {
        Self { term, ..Self::default() }
    }

    /// Grants a lock, or adds the transaction to the lock's queue. A request may be repeated.
    ///
    /// # Errors
    ///
    /// [`ReplicaError::LockTimeout`] if the lock is taken and `may_wait` is false, [`ReplicaError::Deadlock`] if
    /// waiting would close a cycle and this transaction is the victim, [`ReplicaError::Refused`] if it has ended,
    /// [`ReplicaError::Limit`] if the table is full.
    pub fn acquire(
        &mut self,
        txn: TxnRef,
        key: &Key,
        mode: LockMode,
        may_wait: bool,
        now: Mono,
    ) -> Result<Acquired, ReplicaError> {
        PanicSite::RowLock.pass();
        self.admit(txn.id, key, now)?;
        if mode == LockMode::AfterWriters {
            return self.watch(txn, key, may_wait);
        }
        let entry = self.locks.entry(key.clone()).or_default();
        let held = entry.holders.iter_mut().find(|holder| holder.txn == txn.id).map(|holder| {
            holder.only_reads &= !mode.covers(LockMode::NoKeyExclusive);
            (holder.mode, holder.token)
        });
        if let Some((had, token)) = held
            && had.covers(mode)
        {
            return Ok(Acquired::Granted(token));
        }
        // A holder that requests a stronger mode goes before the waiters, because they wait for this holder.
        // As in PostgreSQL, so does a request for a row that the holders admit. Their number is limited, so no waiter starves.
        let is_next = held.is_some() || mode.is_compatible(entry.strongest_waiter());
        let may_pass = || is_of_user_table(key) && entry.passes < knob::lock_passes_max();
        if (is_next || may_pass()) && entry.admits(txn.id, mode) {
            entry.passes += u32::from(!is_next);
            let has_waited = self.leave_queue(txn.id).is_some();
            let token = self.grant(txn.id, key, mode);
            if has_waited {
                // Others may have waited only for the stronger mode that it had requested before.
                self.grant_waiters(key);
            }
            return Ok(Acquired::Granted(token));
        }
        if !may_wait {
            self.remove_if_unused(key);
            return Err(ReplicaError::LockTimeout);
        }
        self.enqueue(txn, key, mode, held.is_some())
    }

    /// Begins a request for a lock, and ends the transaction's wait for another one.
    #[inline(always)]
    fn admit(&mut self, txn: TxnId, key: &Key, now: Mono) -> Result<(), ReplicaError> {
        self.now = self.now.max(now);
        if let Some(held) = self.held.get_mut(&txn) {
            held.at = self.now;
        }
        if let Some(cycle) = self.victims.remove(&txn) {
            return Err(ReplicaError::Deadlock(cycle));
        }
        if self.ended.contains(&txn) {
            return Err(ReplicaError::Refused("the transaction has ended".to_owned()));
        }
        if self.waiting.get(&txn).is_some_and(|other| other != key) {
            // The statement that waited there was cancelled.
            self.stop_waiting(txn);
        }
        if LOCKS_MAX <= self.locks.len() && !self.locks.contains_key(key) {
            return Err(ReplicaError::Limit("locks of one shard".to_owned()));
        }
        Ok(())
    }

    fn enqueue(
        &mut self,
        txn: TxnRef,
        key: &Key,
        mode: LockMode,
        first: bool,
    ) -> Result<Acquired, ReplicaError> {
        let entry = self.locks.entry(key.clone()).or_default();
        let (sender, answer) = oneshot::channel();
        if let Some(waiter) = entry.waiters.iter_mut().find(|waiter| waiter.txn.id == txn.id) {
            waiter.sender = sender;
            waiter.mode = mode;
        } else if limit::LOCK_WAITERS_MAX <= entry.waiters.len() {
            return Err(ReplicaError::Limit("waiters of one lock".to_owned()));
        } else {
            let waiter = Waiter { txn, mode, sender };
            if first { entry.waiters.push_front(waiter) } else { entry.waiters.push_back(waiter) }
        }
        self.elsewhere.remove(&txn.id);
        self.waiting.insert(txn.id, key.clone());
        // A waiter may have changed to a weaker mode that can be granted now.
        self.grant_waiters(key);
        self.break_cycles(txn.id);
        Ok(Acquired::Queued(answer))
    }

    /// Ends all cycles that contain a waiter. Each round ends a wait, or takes a transaction out of all cycles.
    fn break_cycles(&mut self, txn: TxnId) {
        // A victim no longer waits. Its link to its session would look like a cycle that nothing can end.
        while self.waiting.contains_key(&txn) || self.elsewhere.contains_key(&txn) {
            let Some(cycle) = self.find_cycle(txn) else { break };
            self.break_cycle(&cycle);
        }
    }

    /// Registers that a transaction waits for `blockers`, though not for a lock. An empty list ends the wait.
    ///
    /// # Errors
    ///
    /// [`ReplicaError::Deadlock`] if that closes a cycle and this transaction is the victim.
    pub fn wait_elsewhere(
        &mut self,
        txn: TxnRef,
        blockers: &[TxnId],
        reported_from: Option<ShardId>,
    ) -> Result<(), ReplicaError> {
        self.elsewhere.remove(&txn.id);
        if !blockers.is_empty() && !self.victims.contains_key(&txn.id) {
            let blockers = blockers.to_vec();
            self.elsewhere.insert(txn.id, OuterWait { txn, blockers, reported_from });
            self.break_cycles(txn.id);
        }
        match self.victims.remove(&txn.id) {
            Some(cycle) => Err(ReplicaError::Deadlock(cycle)),
            None => Ok(()),
        }
    }

    fn grant(&mut self, txn: TxnId, key: &Key, mode: LockMode) -> LockToken {
        self.next += 1;
        let token = LockToken { term: self.term, number: self.next };
        self.add_grant(txn, key, mode, token);
        token
    }

    /// Adds a holder, or gives it a stronger mode. That mode has a token of its own, so a commit notices if it was lost.
    fn add_grant(&mut self, txn: TxnId, key: &Key, mode: LockMode, token: LockToken) {
        let entry = self.locks.entry(key.clone()).or_default();
        let held = self.held.entry(txn).or_default();
        held.at = self.now;
        match entry.holders.iter_mut().find(|holder| holder.txn == txn) {
            Some(holder) => {
                holder.earlier.push((holder.mode, holder.token));
                (holder.mode, holder.token) = (mode, token);
                held.strengthened.push((token, key.clone()));
            }
            None => {
                entry.holders.push(Holder {
                    txn,
                    mode,
                    token,
                    only_reads: false,
                    earlier: Vec::new(),
                });
                held.keys.push(key.clone());
            }
        }
    }

    /// Grants the lock to the waiters that nothing before them excludes.
    fn grant_waiters(&mut self, key: &Key) {
        if !self.table_queues.is_empty()
            && let Some(table) = tables::table_of(key)
        {
            self.grant_table_waiters(table);
            return self.remove_if_unused(key);
        }
        while let Some(entry) = self.locks.get_mut(key)
            && let Some(at) = entry.first_free_waiter()
            && let Some(waiter) = entry.waiters.remove(at)
        {
            entry.passes = 0;
            self.waiting.remove(&waiter.txn.id);
            let token = match waiter.mode {
                LockMode::AfterWriters => LockToken::default(),
                mode => self.grant(waiter.txn.id, key, mode),
            };
            // If no request of the transaction waits at the moment, its next one finds the lock granted.
            let _ = waiter.sender.send(Ok(token));
        }
        self.remove_if_unused(key);
    }

    /// Removes a key's entry if it has neither holders nor waiters.
    fn remove_if_unused(&mut self, key: &Key) {
        if self.locks.get(key).is_some_and(|e| e.holders.is_empty() && e.waiters.is_empty()) {
            self.locks.remove(key);
        }
    }

    /// Removes a transaction from the queue in which it waits. Returns the sender of its request, or `None` if it
    /// does not wait.
    pub fn stop_waiting(&mut self, txn: TxnId) -> Option<oneshot::Sender<LockResult>> {
        let (key, waiter) = self.leave_queue(txn)?;
        self.grant_waiters(&key);
        Some(waiter.sender)
    }

    fn leave_queue(&mut self, txn: TxnId) -> Option<(Key, Waiter)> {
        let key = self.waiting.remove(&txn)?;
        let entry = self.locks.get_mut(&key)?;
        let at = entry.waiters.iter().position(|waiter| waiter.txn.id == txn)?;
        Some((key, entry.waiters.remove(at)?))
    }

    /// Releases all locks of a transaction that has ended. It gets no further locks.
    pub fn release(&mut self, txn: TxnId) {
        self.release_keys(txn);
        self.unlink(txn);
        self.victims.remove(&txn);
        if self.ended.insert(txn) {
            self.ended_order.push_back(txn);
            if knob::lock_ended_max() < self.ended_order.len()
                && let Some(oldest) = self.ended_order.pop_front()
            {
                self.ended.remove(&oldest);
            }
        }
    }

    /// Returns the number of transactions that wait for a lock of this table.
    pub fn waiter_count(&self) -> usize {
        self.waiting.len()
    }

    /// Whether a transaction has ended recently.
    pub fn has_ended(&self, txn: TxnId) -> bool {
        self.ended.contains(&txn)
    }

    fn release_keys(&mut self, txn: TxnId) {
        self.elsewhere.remove(&txn);
        if let Some(sender) = self.stop_waiting(txn) {
            let _ = sender.send(Err(ReplicaError::Refused("the transaction has ended".to_owned())));
        }
        for key in self.held.remove(&txn).unwrap_or_default().keys {
            if let Some(entry) = self.locks.get_mut(&key) {
                entry.holders.retain(|holder| holder.txn != txn);
                self.grant_waiters(&key);
            }
        }
    }

    /// Records that the coordinator reports these transactions as running.
    pub fn keep(&mut self, txns: &[TxnId], now: Mono) {
        self.now = self.now.max(now);
        if let Some(last) = txns.last() {
            self.reports.insert(last.node, txns.to_vec());
        }
        for txn in txns {
            if let Some(held) = self.held.get_mut(txn) {
                held.at = self.now;
            }
        }
    }

    /// Releases the locks of transactions that `txn` waits for, if their coordinators have not reported them for
    /// [`knob::lock_keep`]. Such a lock comes from a request that arrived after the end of its transaction.
    ///
    /// Silence does not release an advisory lock, because its session could restore it at the next leader. A report must omit it.
    pub fn expire_blockers(&mut self, txn: TxnId, now: Mono) {
        self.now = self.now.max(now);
        let is_advisory =
            self.awaited_by(txn).is_some_and(|key| key.0.starts_with(ADVISORY_PREFIX));
        for blocker in self.blockers_of(txn) {
            let is_omitted =
                |all: &Vec<TxnId>| all.binary_search(&blocker).is_err_and(|at| at < all.len());
            if is_advisory && !self.reports.get(&blocker.node).is_some_and(is_omitted) {
                continue;
            }
            let silent = self
                .held
                .get(&blocker)
                .is_some_and(|held| knob::lock_keep() <= self.now.since(held.at));
            if silent {
                self.release_keys(blocker);
            }
        }
    }

    /// Releases all locks of transactions that began in this or an earlier incarnation of a node.
    pub fn coordinator_dead(&mut self, node: NodeId, incarnation: Incarnation) {
        let dead = |txn: &TxnId| txn.node == node && txn.incarnation <= incarnation;
        let holders = self.held.keys().filter(|txn| dead(txn));
        let waiters = self.waiting.keys().chain(self.elsewhere.keys()).filter(|txn| dead(txn));
        let gone: BTreeSet<TxnId> = holders.chain(waiters).copied().collect();
        for txn in gone {
            self.release_keys(txn);
        }
    }

    /// Whether another transaction's lock prevents `txn` from writing a key.
    pub fn is_held_by_other(&self, key: &Key, txn: TxnId) -> bool {
        let Some(entry) = self.locks.get(key) else { return false };
        // An UPDATE has already locked its rows, in the mode that its changes need.
        let held_mode = entry.holder(txn).map_or(LockMode::None, |holder| holder.mode);
        !held_mode.covers(LockMode::NoKeyExclusive) && !entry.admits(txn, LockMode::Exclusive)
    }

    /// Whether the holders of a key admit a transaction in a mode.
    pub fn admits(&self, txn: TxnId, key: &Key, mode: LockMode) -> bool {
        self.locks.get(key).is_none_or(|entry| entry.admits(txn, mode))
    }

    /// Whether a transaction still holds the lock with this token.
    pub fn holds(&self, txn: TxnId, key: &Key, token: LockToken) -> bool {
        let holder = self.locks.get(key).and_then(|entry| entry.holder(txn));
        holder.is_some_and(|holder| holder.grants().any(|(_, granted)| granted == token))
    }

    /// Returns the number of keys that are locked or waited for.
    pub fn len(&self) -> usize {
        self.locks.len()
    }

    /// Whether nothing is locked.
    pub fn is_empty(&self) -> bool {
        self.locks.is_empty()
    }

    /// Removes all waiters and returns the senders of their requests, in the order of the transactions. Used when
    /// the leader's term ends.
    pub fn abandon(&mut self) -> Vec<oneshot::Sender<LockResult>> {
        self.table_queues.clear();
        let entries = self.locks.drain().flat_map(|(_, entry)| entry.waiters);
        let mut waiters: Vec<Waiter> = entries.collect();
        waiters.sort_by_key(|waiter| waiter.txn.id);
        waiters.into_iter().map(|waiter| waiter.sender).collect()
    }

    /// Returns the transactions that `txn` waits for, or that its session waits for.
    pub fn blockers_of(&self, txn: TxnId) -> Vec<TxnId> {
        if let Some(wait) = self.elsewhere.get(&txn) {
            return wait.blockers.clone();
        }
        if let Some(table) = self.waiting.get(&txn).and_then(tables::table_of) {
            return self.table_blockers(table, txn);
        }
        let Some(entry) = self.waiting.get(&txn).and_then(|key| self.locks.get(key)) else {
            return self.links.get(&txn).copied().into_iter().collect();
        };
        let Some(at) = entry.waiters.iter().position(|waiter| waiter.txn.id == txn) else {
            return Vec::new();
        };
        entry.blockers(txn, entry.waiters[at].mode, at)
    }

    /// Returns a cycle of waits through `start`, if there is one. Each transaction waits for the next one, and the
    /// last one for the first.
    fn find_cycle(&self, start: TxnId) -> Option<Vec<TxnId>> {
        let mut seen = BTreeSet::from([start]);
        let mut listed = tables::ListedWaits::default();
        let mut path = vec![(start, self.blockers_of(start))];
        while let Some((_, blockers)) = path.last_mut() {
            match blockers.pop() {
                Some(next) if next == start => {
                    return Some(path.into_iter().map(|(txn, _)| txn).collect());
                }
                Some(next) => {
                    if seen.insert(next) {
                        path.push((next, self.new_blockers(next, &mut listed)));
                    }
                }
                None => {
                    path.pop();
                }
            }
        }
        None
    }

    fn waiter(&self, txn: TxnId) -> Option<&Waiter> {
        let entry = self.locks.get(self.waiting.get(&txn)?)?;
        entry.waiters.iter().find(|waiter| waiter.txn.id == txn)
    }

    /// Breaks a deadlock by another order of a queue, or else by ending one wait with an error.
    /// The victim is the youngest transaction that was not
    /// replayed. If all were, it is the youngest one.
    fn break_cycle(&mut self, cycle: &[TxnId]) {
        if self.reorder(cycle) {
            return;
        }
        let waiting = |txn: &TxnId| match self.elsewhere.get(txn) {
            Some(wait) => Some(wait.txn),
            None => self.waiter(*txn).map(|waiter| waiter.txn),
        };
        let victim = cycle
            .iter()
            .filter_map(waiting)
            .map(|waiter| (waiter.replays == 0, waiter.start, waiter.id))
            .max()
            .map(|(_, _, txn)| txn);
        let Some(victim) = victim else { return };
        let pairs = cycle.iter().zip(cycle.iter().cycle().skip(1));
        let edges = pairs.map(|(&waiter, &blocker)| {
            let shard = self.elsewhere.get(&waiter).and_then(|wait| wait.reported_from);
            let report =
                shard.map(WaitReport::Shard).or_else(|| self.reported_use(waiter, blocker));
            WaitEdge { waiter, blocker, report }
        });
        let waits = WaitCycle(edges.collect());
        let notified = match self.elsewhere.remove(&victim) {
            Some(_) => false, // reported with its next request
            None => self.stop_waiting(victim).is_none_or(|sender| {
                sender.send(Err(ReplicaError::Deadlock(waits.clone()))).is_ok()
            }),
        };
        if !notified && self.victims.len() < knob::lock_ended_max() {
            self.victims.insert(victim, waits);
        }
    }
}

mod claims;
mod consistency;
mod held;
mod inherited;
mod savepoint;
mod tables;

pub use inherited::GrantedLocks;
#[cfg(test)]
mod tests;
