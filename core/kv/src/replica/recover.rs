//! Outcomes of transactions that consist of several parts.
//!
//! The coordinator reports the outcome soon after the commit. If it does not, the leader of each shard finds it out
//! itself: it asks for each other part whether it is prepared. A shard that answers no never prepares the part at this
//! timestamp afterwards. So all shards find the same outcome, at any time and in any order.
//!
//! A leader does this if the coordinator's node is dead, if the coordinator has released its locks, or if it has not
//! reported the transaction as running for a while.
//!
//! The first version of each part is the answer. So each shard keeps a record of a committed transaction, and its versions,
//! until the leaders of all its shards have reported that it is settled there.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::command::Part;
use super::error::ReplicaError;
use super::proposer::Tail;
use super::replica::Replica;
use super::request::{RequestBody, ResolveBody, SettleBody, ShardResponse};
use super::spill::Marker;
use crate::knob;
use shardforge_base::id::{ShardId, TxnId};
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;

impl Replica {
    /// Ends the intents of a prepared transaction.
    pub(super) async fn settle(&self, body: &SettleBody) -> Result<ShardResponse, ReplicaError> {
        let term = self.enter().await?;
        let SettleBody { txn, at, committed } = *body;
        // The versions are in the store, so reads need not wait until the outcome is replicated.
        // The batches of a spilled transaction are only visible then.
        let is_visible = committed
            && self.ports.machine.with_intents(|intents| {
                let parts = intents.parts(at);
                let is_plain =
                    parts.iter().find_map(|part| Marker::of(part.first_key()?)).is_none();
                if is_plain {
                    intents.release(at);
                }
                is_plain
            });
        if committed {
            let mut leader = self.leader.borrow_mut();
            leader.locks.release(txn);
            leader.tscache.reservations.release(txn);
        }
        let part = Part::Settle { at, committed };
        crate::mark!(SettleProposed, self.shard(), txn.node);
        if is_visible {
            self.propose_with_next(term, part).await?;
        } else {
            self.propose(term, part, Tail::default()).await?;
        }
        Ok(ShardResponse::Done)
    }

    /// Starts to watch the prepared transactions of this shard, unless that is done already.
    pub(super) fn watch_prepared(&self, term: u64) {
        {
            let mut leader = self.leader.borrow_mut();
            if leader.term != term || std::mem::replace(&mut leader.watches_prepared, true) {
                return;
            }
        }
        if let Some(me) = self.me() {
            self.ports.clock.spawn_detached(me.recover_prepared(term));
        }
    }

    /// Finds out the outcome of transactions whose coordinator does not report it. Ends when there are none, or with
    /// the term.
    ///
    /// A silent shard delays each answer for many checks. So a transaction has one recovery at a time, and a shard one cleanup.
    async fn recover_prepared(self: Rc<Self>, term: u64) {
        let recovering = Rc::new(RefCell::new(BTreeSet::new()));
        let is_cleaning = Rc::new(Cell::new(false));
        loop {
            let until = self.ports.clock.now().mono + knob::outcome_check_every();
            self.ports.clock.sleep_until(until).await;
            let (prepared, is_empty) =
                self.ports.machine.with_intents(|intents| (intents.prepared(), intents.is_empty()));
            let now = self.ports.clock.now().mono;
            let mut late = Vec::new();
            {
                let mut leader = self.leader.borrow_mut();
                if leader.term != term {
                    return;
                }
                if is_empty {
                    leader.watches_prepared = false;
                    leader.reports_due.clear();
                    return;
                }
                // Find the prepared transactions whose report is overdue, or whose coordinator's incarnation has ended.
                leader.reports_due.retain(|txn, _| prepared.iter().any(|(_, other)| other == txn));
                for (at, txn) in prepared {
                    let due = leader
                        .reports_due
                        .entry(txn)
                        .or_insert(now + knob::outcome_report_timeout());
                    if (*due <= now || self.is_over(txn)) && recovering.borrow_mut().insert(at) {
                        *due = now + knob::outcome_retry_after();
                        late.push(at);
                    }
                }
            }
            // Recover each one in its own task.
            for at in late {
                let me = Rc::clone(&self);
                let recovering = Rc::clone(&recovering);
                self.ports.clock.spawn_detached(async move {
                    me.recover(term, at).await;
                    recovering.borrow_mut().remove(&at);
                });
            }
            // From time to time, remove the records of committed transactions that are settled everywhere.
            let clean_at = self.leader.borrow().clean_at;
            if clean_at <= now && !is_cleaning.replace(true) {
                self.leader.borrow_mut().clean_at = now + knob::outcome_clean_every();
                let me = Rc::clone(&self);
                let is_cleaning = Rc::clone(&is_cleaning);
                self.ports.clock.spawn_detached(async move {
                    me.clean_committed(term).await;
                    is_cleaning.set(false);
                });
            }
        }
    }

    /// Removes the records of committed transactions that are settled in all their shards.
    async fn clean_committed(&self, term: u64) {
        let mut committed =
            self.ports.machine.with_intents(|intents| intents.committed(knob::outcome_clean_max()));
        let shards: BTreeSet<ShardId> =
            committed.iter().flat_map(|(_, shards)| shards).copied().collect();
        let mut oldest = BTreeMap::new();
        for shard in shards {
            let answer = match shard == self.shard() {
                true => self.oldest_prepared().await.map_err(|_| ()),
                false => self.ports.cluster.ask(shard, RequestBody::OldestPrepared).await,
            };
            if let Ok(ShardResponse::Oldest(at)) = answer {
                oldest.insert(shard, at.unwrap_or(Timestamp::MAX));
            }
        }
        // All parts were prepared before the question. So each shard has settled what is older than its oldest one.
        let is_settled =
            |at: Timestamp, shard: &ShardId| oldest.get(shard).is_some_and(|oldest| at < *oldest);
        committed.retain(|(at, shards)| shards.iter().all(|shard| is_settled(*at, shard)));
        if !committed.is_empty() {
            crate::mark!(RecordsRemoved, self.shard());
            let transactions = committed.into_iter().map(|(at, _)| at).collect();
            // The next check tries again.
            let _ =
                self.propose(term, Part::RemoveCommitted { transactions }, Tail::default()).await;
        }
    }

    pub(super) async fn oldest_prepared(&self) -> Result<ShardResponse, ReplicaError> {
        let term = self.enter().await?;
        // A former leader may lack the newest transactions.
        self.confirm(term).await?;
        let oldest = self.ports.machine.with_intents(|intents| intents.oldest_prepared());
        Ok(ShardResponse::Oldest(oldest))
    }

    /// Records that the coordinator reports these transactions as running.
    pub(super) fn keep_prepared(&self, txns: &[TxnId], now: Mono) {
        for (txn, due) in &mut self.leader.borrow_mut().reports_due {
            if txns.contains(txn) {
                *due = now + knob::outcome_report_timeout();
            }
        }
    }

    /// Records that a coordinator has released its locks. If the transaction is still prepared here, its report is lost.
    pub(super) fn coordinator_gone(&self, txn: TxnId) {
        let now = self.ports.clock.now().mono;
        if let Some(due) = self.leader.borrow_mut().reports_due.get_mut(&txn) {
            *due = now;
        }
    }

    /// Finds out the outcome of a transaction and ends its intents here.
    async fn recover(&self, term: u64, at: Timestamp) {
        let parts = self.ports.machine.with_intents(|intents| intents.parts(at));
        let Some(first) = parts.first() else { return };
        crate::mark!(RecoveryBegun, self.shard(), first.txn.node);
        let mut committed = true;
        for (piece, other) in (0..).zip(&first.participants) {
            if other.shard == self.shard() && parts.iter().any(|part| part.piece == piece) {
                continue;
            }
            let body = RequestBody::Resolve(ResolveBody {
                txn: first.txn,
                index_ref: other.index_ref,
                key: other.key.clone(),
                tried: vec![at],
                prepared: true,
            });
            match self.ports.cluster.ask(other.shard, body).await {
                Ok(ShardResponse::Resolved(found)) => committed &= found.is_some(),
                // The next check tries again.
                Ok(_) | Err(()) => return,
            }
            if !committed {
                break;
            }
        }
        crate::mark!(RecoveryDecided, self.shard(), first.txn.node);
        // If the leadership has ended, the next leader recovers the transaction.
        let _ = self.propose(term, Part::Settle { at, committed }, Tail::default()).await;
    }
}
