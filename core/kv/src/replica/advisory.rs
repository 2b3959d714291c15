//! Advisory locks: locks of numbers that applications choose. The leader of the system shard grants them.
//!
//! They are keys of its lock table. Nothing but the lock protects what an application does under it, so it must not be
//! lost with the leader. The node of each session stores the session's locks, and reports them to each new leader. A
//! new leader grants no other advisory locks until all nodes have reported, or for two seconds. If a report
//! comes later, the session has lost its locks and must end.
//!
//! A session sends one request at a time and numbers its requests. So a late copy of an earlier one has no effect.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::error::ReplicaError;
use super::lock::{Acquired, LOCKS_MAX, LockTable};
use super::replica::Replica;
use super::request::{LockMode, ShardResponse, TxnRef, Wait};
use crate::knob;
use shardforge_base::error::WaitCycle;
use shardforge_base::id::{NodeId, TxnId};
use shardforge_base::key::Key;
use shardforge_base::time::Mono;

/// The beginning of the key of each advisory lock. No table has such keys.
pub const ADVISORY_PREFIX: &[u8] = b"\0\0\0\0\0\0\0\0advisory";

/// How often a waiting request checks whether all nodes have reported.
const CHECK_EVERY: Duration = Duration::from_millis(20);

/// A session's advisory locks and a change of one of them.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct AdvisoryBody {
    /// The holder of the session's locks.
    pub session: TxnRef,
    /// The session's open transaction. Deadlock detection treats it and the session as one.
    pub txn: Option<TxnId>,
    /// The number of the request in the session.
    pub number: u64,
    /// The locks that the session holds.
    pub held: HeldLocks,
    /// The lock to change.
    pub change: Option<AdvisoryChange>,
}

impl AdvisoryBody {
    /// Whether the request asks for a lock. The others release or report locks, and wait for no session.
    pub fn acquires(&self) -> bool {
        self.change.as_ref().is_some_and(|change| change.mode != LockMode::None)
    }
}

/// The advisory locks of a session.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum HeldLocks {
    /// The leader of this term has them.
    Reported {
        /// The term.
        term: u64,
        /// The number of locks, without the one that the request changes.
        count: u32,
    },
    /// All of them. The leader releases any others.
    All(Vec<(Key, LockMode)>),
}

/// A change of one advisory lock.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct AdvisoryChange {
    /// The key of the lock.
    pub key: Key,
    /// The new mode. `None` releases the lock.
    pub mode: LockMode,
    /// How long to wait for other sessions.
    pub wait: Wait,
}

/// The response to [`AdvisoryBody`].
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct AdvisoryAnswer {
    /// The leader's term.
    pub term: u64,
    /// The result.
    pub result: AdvisoryResult,
}

/// What a request for an advisory lock has achieved.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum AdvisoryResult {
    /// The session holds exactly the locks that the request names.
    Done,
    /// The lock is not granted yet. Repeat the request.
    Waiting,
    /// Another session holds the lock.
    NotAvailable,
    /// Waiting would be a deadlock. Contains the cycle of waits.
    Deadlock(WaitCycle),
    /// This leader does not have the session's locks. Repeat the request with all of them.
    Unreported,
    /// The session has lost its locks.
    Lost,
}

/// The leader's state for advisory locks, in addition to the lock table.
#[derive(Debug, Default)]
pub(super) struct AdvisoryState {
    began: Mono,
    /// Whether the reports are complete.
    is_open: bool,
    reported: BTreeSet<NodeId>,
    /// The number of the newest request of each session.
    numbers: BTreeMap<TxnId, u64>,
}

impl AdvisoryState {
    /// Starts to wait for the reports of a new term.
    pub(super) fn begin(&mut self, now: Mono) {
        self.began = now;
    }

    /// Removes a session that has ended.
    pub(super) fn release(&mut self, session: TxnId) {
        self.numbers.remove(&session);
    }

    /// Records a request. Returns `false` if a later one has come first.
    fn accept(&mut self, session: TxnId, number: u64) -> Result<bool, ReplicaError> {
        if LOCKS_MAX <= self.numbers.len() && !self.numbers.contains_key(&session) {
            return Err(ReplicaError::Limit("sessions with advisory locks".to_owned()));
        }
        let newest = self.numbers.entry(session).or_default();
        let is_new = *newest <= number;
        *newest = number.max(*newest);
        Ok(is_new)
    }
}

/// Makes the lock table hold exactly these locks for a session. Returns `false` if one of them is missing and cannot
/// be restored.
fn replace(
    locks: &mut LockTable,
    session: TxnRef,
    wanted: &[(Key, LockMode)],
    can_restore: bool,
    now: Mono,
) -> bool {
    let mut held: BTreeMap<Key, LockMode> = locks.held_by(session.id).into_iter().collect();
    for (key, mode) in wanted {
        if held.remove(key).unwrap_or_default().covers(*mode) {
            locks.weaken(session.id, key, *mode);
            continue;
        }
        let is_restored = can_restore
            && matches!(locks.acquire(session, key, *mode, false, now), Ok(Acquired::Granted(_)));
        if !is_restored {
            return false;
        }
    }
    for key in held.keys() {
        locks.weaken(session.id, key, LockMode::None);
    }
    true
}

impl Replica {
    pub(super) async fn advisory(
        &self,
        body: &AdvisoryBody,
    ) -> Result<ShardResponse, ReplicaError> {
        self.only_system()?;
        let term = self.enter().await?;
        let result = match self.register(term, body)? {
            AdvisoryResult::Done => match &body.change {
                Some(change) => self.change_advisory(term, body, change).await?,
                None => AdvisoryResult::Done,
            },
            other => other,
        };
        // A deposed leader must not answer, because its successor may have granted the lock.
        self.confirm(term).await?;
        Ok(ShardResponse::Advisory(AdvisoryAnswer { term, result }))
    }

    /// Compares the locks that the session holds with those of the lock table. Restores them if the leader is new.
    fn register(&self, term: u64, body: &AdvisoryBody) -> Result<AdvisoryResult, ReplicaError> {
        let session = body.session;
        let now = self.ports.clock.now().mono;
        let has_reported = self.all_have_reported(now);
        let has_ended = {
            let over = self.over.borrow();
            over.get(&session.id.node).is_some_and(|last| session.id.incarnation <= *last)
        };
        let mut leader = self.leader.borrow_mut();
        let leader = &mut *leader;
        let is_known = leader.advisory.numbers.contains_key(&session.id);

        // Refuse a delayed request.
        if !leader.advisory.accept(session.id, body.number)? {
            return Err(ReplicaError::Refused("a later request of the session came first".into()));
        }

        // Cancel a wait for a lock that the session no longer requests.
        let wanted = body.change.as_ref().map(|change| &change.key);
        if leader.locks.awaited_by(session.id) != wanted {
            drop(leader.locks.stop_waiting(session.id));
        }
        if let Some(txn) = body.txn {
            leader.locks.link(txn, session.id);
        }
        if has_ended {
            let holds_none = match &body.held {
                HeldLocks::Reported { count, .. } => *count == 0,
                HeldLocks::All(held) => held.is_empty(),
            };
            // Without locks, the session continues in the new incarnation, which its node is about to begin.
            return Ok(if holds_none { AdvisoryResult::Waiting } else { AdvisoryResult::Lost });
        }

        // Within one term, equal counts confirm the locks. A full list replaces the session's locks in the table.
        Ok(match &body.held {
            HeldLocks::Reported { term: known, count } => {
                let holds = |key| leader.locks.mode_of(session.id, key) != LockMode::None;
                let others =
                    leader.locks.held_count(session.id) - usize::from(wanted.is_some_and(holds));
                let is_complete = is_known && *known == term && *count as usize == others;
                if is_complete { AdvisoryResult::Done } else { AdvisoryResult::Unreported }
            }
            HeldLocks::All(held) => {
                match replace(&mut leader.locks, session, held, !has_reported, now) {
                    true => AdvisoryResult::Done,
                    false => AdvisoryResult::Lost,
                }
            }
        })
    }

    async fn change_advisory(
        &self,
        term: u64,
        body: &AdvisoryBody,
        change: &AdvisoryChange,
    ) -> Result<AdvisoryResult, ReplicaError> {
        let AdvisoryChange { key, mode, wait } = change;
        let session = body.session;
        {
            let mut leader = self.leader.borrow_mut();
            if leader.locks.mode_of(session.id, key).covers(*mode) {
                // A cancelled request may still wait for a stronger lock.
                drop(leader.locks.stop_waiting(session.id));
                leader.locks.weaken(session.id, key, *mode);
                return Ok(AdvisoryResult::Done);
            }
        }
        if !self.await_reports(term, *wait).await? {
            let is_last = matches!(wait, Wait::Last { .. });
            return Ok(if is_last {
                AdvisoryResult::NotAvailable
            } else {
                AdvisoryResult::Waiting
            });
        }
        // No report would release the lock of a node that was declared dead meanwhile.
        if self.is_over(session.id) {
            return Ok(AdvisoryResult::Waiting);
        }
        match self.lock_key(term, session, key, *mode, *wait).await {
            Ok(_) => Ok(AdvisoryResult::Done),
            Err(ReplicaError::StillWaiting) => Ok(AdvisoryResult::Waiting),
            Err(ReplicaError::LockTimeout) => Ok(AdvisoryResult::NotAvailable),
            Err(ReplicaError::Deadlock(cycle)) => Ok(AdvisoryResult::Deadlock(cycle)),
            Err(other) => Err(other),
        }
    }

    /// Waits until the reports of all nodes are complete. Returns `false` if the request should be repeated.
    async fn await_reports(&self, term: u64, wait: Wait) -> Result<bool, ReplicaError> {
        let slice = match wait {
            Wait::No => knob::advisory_report_wait(),
            Wait::Slice { slice_ms } | Wait::Last { slice_ms } => {
                Duration::from_millis(u64::from(slice_ms))
            }
        };
        let until = self.ports.clock.now().mono + slice;
        loop {
            let now = self.ports.clock.now().mono;
            if self.all_have_reported(now) {
                return Ok(true);
            }
            if until <= now {
                return Ok(false);
            }
            self.ports.clock.sleep_until(until.min(now + CHECK_EVERY)).await;
            self.still(term)?;
        }
    }

    /// Whether each node has reported its advisory locks in this term, or has stopped, or the time for it is over.
    fn all_have_reported(&self, now: Mono) -> bool {
        let (reported, is_over) = {
            let leader = self.leader.borrow();
            let state = &leader.advisory;
            if state.is_open {
                return true;
            }
            (state.reported.clone(), knob::advisory_grace() <= now.since(state.began))
        };
        let has_stopped = |node: &NodeId| {
            let incarnation = self.lives.borrow().get(node).map(|(incarnation, _)| *incarnation);
            incarnation.is_some() && incarnation <= self.over.borrow().get(node).copied()
        };
        let is_open = is_over
            || self.gateways().iter().all(|node| reported.contains(node) || has_stopped(node));
        self.leader.borrow_mut().advisory.is_open = is_open;
        is_open
    }

    /// Records that a node has reported all its advisory locks to the leader of `term`.
    pub(super) async fn node_reported(
        &self,
        node: NodeId,
        term: u64,
    ) -> Result<ShardResponse, ReplicaError> {
        self.only_system()?;
        if self.enter().await? == term {
            self.leader.borrow_mut().advisory.reported.insert(node);
        }
        Ok(ShardResponse::Done)
    }
}
