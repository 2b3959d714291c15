//! Coordinator of COMMIT for transactions with several parts: they have written in several shards, or too much for one
//! log entry.
//!
//! The coordinator sends the parts to their shards, a few at the same time. A shard checks a part as it checks a whole
//! commit, and replicates it as intents: the part is *prepared*. When all parts are prepared at the same timestamp, the
//! transaction is committed, and the client gets its answer. The coordinator then reports the outcome to the shards,
//! which end the intents.
//!
//! So a small commit in several shards takes one round trip and one log entry in each of them before the answer. There is
//! no record of the transaction: any node can ask the shards and finds the same outcome (`replica::recover`).
//!
//! A shard that does not prepare a part never does so at this timestamp. The coordinator may then try again at a later
//! one. While it waits for locks it has no intents.
//!
//! # Source
//!
//! CockroachDB's parallel commits (here the list of written shards is in every shard, not in a record) and Cornus (Guo
//! et al., VLDB 2022), which also asks all participants instead of a coordinator's log.

use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;

use super::buffer::Share;
use super::coordinator::{duplicate, pushed_too_often, reserve_ms};
use super::error::{READ_CHANGED, TxnError};
use super::router::{BYTES_PER_MS, Repeat, SendError};
use super::source::TxnSource;
use super::transaction::{Transaction, unexpected};
use super::types::LockWait;
use crate::knob;
use crate::replica::error::ReplicaError;
use crate::replica::request::{
    CommitBody, CommitOutcome, Participant, RequestBody, ResolveBody, SettleBody, ShardResponse,
    ShardWrite, Wait,
};
use shardforge_base::id::{SYSTEM_SHARD, ShardId, TxnId};
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;

/// A commit in progress.
struct Attempt {
    shares: Vec<Share>,
    participants: Vec<Participant>,
    catalog: bool,
    at: Timestamp,
    /// For the parts that are being sent.
    deadline: Mono,
    /// The time from the previous attempt to this one.
    previous: Option<Duration>,
}

/// The answer to one part.
enum Answer {
    /// The part is prepared.
    Prepared,
    /// The shard has not prepared the part, and never will at this timestamp.
    Refused(Refusal),
    /// The shard has returned an error. The network may have delivered another copy of the request.
    Failed(Refusal),
}

/// Why a part is not prepared.
enum Refusal {
    /// Try again at this timestamp or a later one.
    Pushed(Timestamp),
    /// Another transaction has locked a key. Wait for it first.
    Locked,
    /// The transaction cannot commit.
    Error(TxnError),
}

impl Transaction {
    /// Commits several shares atomically, and returns the commit timestamp. Each share is one part: writes of one shard.
    pub(super) async fn commit_in_parts(&self, shares: Vec<Share>) -> Result<Timestamp, TxnError> {
        for share in &shares {
            // The shards release the intents of a transaction that is not reported as running.
            self.source.keep(self.id, share.shard);
        }
        let mut attempt = self.begin_attempt(shares);

        // Choose the timestamp. It must be above the newest locked version, and the reads must hold there.
        let locked = self.state.borrow().locked_floor;
        if attempt.catalog || attempt.at <= locked {
            attempt.at = self.commit_timestamp(locked.next(), attempt.catalog).await?;
        } else if !self.holds_until(attempt.at).await? {
            return Err(TxnError::Serialization(READ_CHANGED));
        }
        for _ in 0..knob::commit_tries_max() {
            let began = self.source.router.clock().now().mono;
            self.assert_confirmed(attempt.at);
            // The key of a change log record contains the timestamp, so it changes with each attempt.
            for (share, participant) in attempt.shares.iter_mut().zip(&mut attempt.participants) {
                if self.stamp_record(share, attempt.at) {
                    participant.key = share.writes[0].key.clone();
                }
            }
            // The transaction is committed once all parts are prepared.
            let refusals = self.prepare(&mut attempt).await?;
            if refusals.is_empty() {
                crate::mark!(PartsCommitted, attempt.shares[0].shard);
                self.report(&attempt, true);
                return Ok(attempt.at);
            }
            // Otherwise abort this attempt, wait for the locks that it met, and try again at a later timestamp.
            self.report(&attempt, false);
            crate::mark!(PartsAborted, attempt.shares[0].shard);
            let mut floor = attempt.at.next();
            for (piece, refusal) in refusals {
                match refusal {
                    Refusal::Error(error) => return Err(error),
                    Refusal::Pushed(later) => floor = floor.max(later),
                    Refusal::Locked => self.await_locks(&attempt, piece).await?,
                }
            }
            attempt.at = self.commit_timestamp(floor, attempt.catalog).await?;
            attempt.previous = Some(self.source.router.clock().now().mono.since(began));
        }
        Err(pushed_too_often())
    }

    fn begin_attempt(&self, mut shares: Vec<Share>) -> Attempt {
        if parts_at_once(&shares) < shares.len() {
            // Each shard gets a part early, so that it does not close the timestamp before the others arrive.
            let mut seen = BTreeSet::new();
            let mut later =
                Vec::from_iter(shares.extract_if(.., |share| !seen.insert(share.shard)));
            later.sort_by_key(|share| share.shard != SYSTEM_SHARD);
            shares.extend(later);
        }
        let participants = shares.iter().map(|share| {
            let first = &share.writes[0];
            Participant { shard: share.shard, index_ref: first.index_ref, key: first.key.clone() }
        });
        let participants = participants.collect();
        let deadline = self.commit_deadline();
        let state = self.state.borrow();
        let is_system = |share: &Share| share.shard == SYSTEM_SHARD;
        let catalog = state.changes_catalog && shares.iter().any(is_system);
        Attempt { shares, participants, catalog, at: state.at, deadline, previous: None }
    }

    /// Prepares all parts. Returns the parts that are not prepared with the reasons, the worst ones first. If there are
    /// none, the transaction is committed.
    ///
    /// # Errors
    ///
    /// [`TxnError::Unknown`] if a shard does not answer, so that the transaction may be committed.
    async fn prepare(&self, attempt: &mut Attempt) -> Result<Vec<(usize, Refusal)>, TxnError> {
        let count = attempt.shares.len();
        // The first part of a schema change makes all nodes read the catalog. They would push a part that is sent later.
        let is_catalog = |share: &Share| attempt.catalog && share.shard == SYSTEM_SHARD;
        let catalog_end = attempt.shares.iter().rposition(is_catalog).map_or(0, |last| last + 1);
        let wave_size = parts_at_once(&attempt.shares);
        let mut end = 0;
        while end < count {
            let first = end;
            end = count.min(first + wave_size).max(catalog_end);
            let writes = attempt.shares[first..end].iter().flat_map(|share| &share.writes);
            let bytes = writes.map(ShardWrite::bytes).sum::<usize>();
            attempt.deadline =
                self.commit_deadline() + Duration::from_millis((bytes / BYTES_PER_MS) as u64);
            match self.prepare_some(attempt, first..end).await {
                Ok(refusals) if refusals.is_empty() => {}
                // Without the parts that are not sent yet, the transaction is certainly not committed.
                Err(TxnError::Unknown) if end < count => {
                    self.report(attempt, false);
                    let what = "a shard does not answer the commit".to_owned();
                    return Err(TxnError::Unavailable(what));
                }
                other => return other,
            }
        }
        Ok(Vec::new())
    }

    /// As `prepare`, for the parts at the positions `pieces`, which are sent at the same time.
    /// After an error it asks the shard whether the part is prepared, unless a refusal has already decided the attempt.
    async fn prepare_some(
        &self,
        attempt: &Attempt,
        pieces: Range<usize>,
    ) -> Result<Vec<(usize, Refusal)>, TxnError> {
        let answers =
            join_all(pieces.clone().map(|piece| self.prepare_piece(attempt, piece))).await;
        let is_aborted = answers.iter().any(|answer| matches!(answer, Answer::Refused(_)));
        let mut refusals = Vec::new();
        let mut unknown = false;
        for (piece, answer) in pieces.zip(answers) {
            match answer {
                Answer::Prepared => {}
                Answer::Refused(refusal) => refusals.push((piece, refusal)),
                Answer::Failed(refusal) if is_aborted => refusals.push((piece, refusal)),
                Answer::Failed(refusal) => match self.is_prepared(attempt, piece).await {
                    Some(true) => {}
                    Some(false) => refusals.push((piece, refusal)),
                    None => unknown = true,
                },
            }
        }
        // One part that is never prepared is enough to be certain.
        if unknown && refusals.is_empty() {
            crate::mark!(PartsUnknown);
            return Err(TxnError::Unknown);
        }
        refusals.sort_by_key(|(_, refusal)| match refusal {
            Refusal::Error(_) => 0,
            Refusal::Locked => 1,
            Refusal::Pushed(_) => 2,
        });
        Ok(refusals)
    }

    async fn prepare_piece(&self, attempt: &Attempt, piece: usize) -> Answer {
        let share = &attempt.shares[piece];

        // A shard may get several pieces. Only the first one carries the checks of locks and the catalog flag.
        let is_first = attempt.shares[..piece].iter().all(|other| other.shard != share.shard);
        let locked = if is_first { self.only_locked(share) } else { Vec::new() };
        let body = RequestBody::Commit(CommitBody {
            txn: self.as_ref(),
            at: attempt.at,
            tried: Vec::new(),
            writes: share.writes.clone(),
            locked,
            catalog: attempt.catalog && is_first && share.shard == SYSTEM_SHARD,
            wait: Wait::No,
            client: None,
            participants: attempt.participants.clone(),
            piece: u32::try_from(piece).unwrap_or(u32::MAX),
            reserve_ms: reserve_ms(attempt.catalog, attempt.previous),
            is_repeated: attempt.previous.is_some(),
        });
        let router = &self.source.router;
        let shard = share.shard;

        // An outcome from the shard is final. After an error, a copy of the request may still have prepared the part.
        let refusal = match router.send(shard, body, Repeat::AfterRefusal, attempt.deadline).await {
            Ok(ShardResponse::Commit(outcome)) => {
                return match outcome {
                    CommitOutcome::Done(_) => Answer::Prepared,
                    CommitOutcome::Pushed(floor) => Answer::Refused(Refusal::Pushed(floor)),
                    CommitOutcome::Changed(_) => Answer::Refused(Refusal::Error(
                        TxnError::Serialization("a row changed before the commit"),
                    )),
                    CommitOutcome::Duplicate(number) => {
                        Answer::Refused(Refusal::Error(duplicate(share, number)))
                    }
                };
            }
            Ok(other) => Refusal::Error(unexpected(&other)),
            Err(SendError::Lost) => Refusal::Pushed(attempt.at.next().next()),
            Err(SendError::Refused(ReplicaError::LockTimeout)) => Refusal::Locked,
            Err(SendError::Refused(error)) => Refusal::Error(TxnError::from_refusal(error)),
            Err(SendError::Unavailable) => {
                Refusal::Error(TxnError::Unavailable(format!("{shard} has no leader")))
            }
        };
        Answer::Failed(refusal)
    }

    /// Whether a part is prepared. If not, it never will be at this timestamp. Returns `None` if its shard does not
    /// answer.
    async fn is_prepared(&self, attempt: &Attempt, piece: usize) -> Option<bool> {
        let share = &attempt.shares[piece];
        crate::mark!(PartInDoubt, share.shard);
        let first = &share.writes[0];
        let body = RequestBody::Resolve(ResolveBody {
            txn: self.id,
            index_ref: first.index_ref,
            key: first.key.clone(),
            tried: vec![attempt.at],
            prepared: false,
        });
        let router = &self.source.router;
        let deadline = attempt.deadline.max(self.source.deadline());
        match router.send(share.shard, body, Repeat::Freely, deadline).await {
            Ok(ShardResponse::Resolved(at)) => Some(at.is_some()),
            Ok(_) | Err(_) => None,
        }
    }

    /// Waits for the locks of other transactions on the keys of a part, and takes them.
    async fn await_locks(&self, attempt: &Attempt, piece: usize) -> Result<(), TxnError> {
        self.renew_locks(&attempt.shares[piece]).await?;
        let left = attempt.deadline.since(self.source.router.clock().now().mono);
        if self.is_unlocked() {
            return Err(TxnError::LockTimeout); // the transaction locks all its keys in their order
        }
        self.lock_share(&attempt.shares[piece], LockWait::Timeout(left)).await
    }

    /// Reports the outcome of an attempt to its shards, in a task of its own. If a report is lost, the shard finds out the
    /// outcome itself, but only after the transaction has ended.
    fn report(&self, attempt: &Attempt, committed: bool) {
        let shards: BTreeSet<ShardId> = attempt.shares.iter().map(|share| share.shard).collect();
        for shard in shards {
            if !committed {
                self.source.repeat_abort(self.id, shard, attempt.at);
            }
            let report = report_to(Rc::clone(&self.source), shard, self.id, attempt.at, committed);
            self.source.router.clock().spawn_detached(report);
        }
    }
}

/// Returns how many parts are sent at the same time. Those of a small commit delay no other commit, so more of them go together.
fn parts_at_once(shares: &[Share]) -> usize {
    let usual = knob::commit_parts_at_once();
    let bytes =
        || shares.iter().flat_map(|share| &share.writes).map(ShardWrite::bytes).sum::<usize>();
    if usual < shares.len() && bytes() <= knob::commit_piece_bytes() {
        usual * usual
    } else {
        usual
    }
}

async fn report_to(
    source: Rc<TxnSource>,
    shard: ShardId,
    txn: TxnId,
    at: Timestamp,
    committed: bool,
) {
    let deadline = source.deadline();
    let body = RequestBody::Settle(SettleBody { txn, at, committed });
    let _ = source.router.send(shard, body, Repeat::Freely, deadline).await;
}
