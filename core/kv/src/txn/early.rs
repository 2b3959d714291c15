//! Lets a statement at READ COMMITTED run while its timestamp is on the way. See `docs/decisions/1400-early-statements.md`.
//!
//! The statement reads at the newest timestamp that its cell has seen. A leader serves such a read only if its keys have no later
//! write. So the snapshot contains each commit that was acknowledged before the statement began. The grant then confirms the
//! catalog, or the catalog lease if that is faster. Otherwise the statement is *outdated*, and its session runs it again with the granted timestamp.
//!
//! # Invariants
//!
//! * Each read at the early timestamp is checked by its leader or by the lease epoch of the grant, or makes the statement outdated.
//! * No transaction commits at an early timestamp, because several statements share it.

use futures_util::FutureExt;

use super::error::TxnError;
use super::oracle::PendingGrant;
use super::transaction::{State, Transaction};
use super::types::Isolation;
use crate::knob;
use crate::replica::request::{Grant, LockBody, LockMode, LockTarget, RequestBody};
use shardforge_base::timestamp::Timestamp;

/// A statement that has begun before its grant.
pub(super) struct EarlyStatement {
    /// Its timestamp, and the catalog version that it assumes.
    assumed: Grant,
    grant: PendingGrant,
    requests: usize,
    /// Whether it has read a copy of a table. The grant must then show the assumed lease epoch.
    has_read_copy: bool,
    is_outdated: bool,
}

impl EarlyStatement {
    /// Whether its result is valid with the versions of a time after its start.
    fn holds_at(&self, later: Grant) -> bool {
        let is_recalled = self.has_read_copy && later.lease_epoch != self.assumed.lease_epoch;
        !self.is_outdated && !is_recalled && later.catalog_version == self.assumed.catalog_version
    }
}

/// How an early statement has ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum EarlyOutcome {
    /// Its result is valid.
    Confirmed,
    /// It must be undone. The next statement gets the granted timestamp.
    Outdated,
}

impl State {
    /// Whether a read at this timestamp needs the check of its leader.
    #[inline]
    pub(super) fn is_early(&self, at: Timestamp) -> bool {
        self.early.as_ref().is_some_and(|early| early.assumed.first == at)
    }

    /// Records that an early statement reads a copy with this lease epoch. Returns `false` if it assumes another one.
    pub(super) fn admits_early_copy(&mut self, lease_epoch: u64) -> bool {
        let early = self.early.as_mut().filter(|early| early.assumed.lease_epoch == lease_epoch);
        early.map(|early| early.has_read_copy = true).is_some()
    }
}

impl Transaction {
    /// Asks for the timestamp of the next statement, and lets that begin with an earlier one. Returns `false` if the oracle is on this
    /// node, or has shown another version of the catalog. Otherwise the next calls must be [`Self::begin_statement`], and
    /// [`Self::end_early`] before the client gets a result.
    pub fn begin_early(&self, catalog_version: u64) -> bool {
        let source = &self.source;
        let known = source.oracle.newest();
        let is_possible = self.options.isolation == Isolation::ReadCommitted
            && known.catalog_version == catalog_version
            && known.first != Timestamp::ZERO
            && source.is_oracle_on_peer()
            && !self.is_stale
            && self.active().is_ok();
        let state = self.state.borrow();
        let first = known.first.max(state.at).max(source.read_times.lowest_new());
        if !is_possible || state.ahead.is_some() || !state.spill.shards.is_empty() {
            return false;
        }
        let assumed = Grant { first, ..known };
        drop(state);

        let grant = source.oracle.request_grant(Timestamp::ZERO, source.deadline()).boxed_local();
        let early = EarlyStatement {
            assumed,
            grant,
            requests: 0,
            has_read_copy: false,
            is_outdated: false,
        };
        self.state.borrow_mut().early = Some(Box::new(early));
        self.begin_ahead(assumed, None);
        let state = &mut *self.state.borrow_mut();
        state.locked_floor = state.locked_floor.max(first);
        state.cursors.clear(); // their rows were not checked
        true
    }

    /// Waits for the grant of an early statement, and moves the transaction to it. `is_query` means that the statement has not
    /// locked or written. It then keeps its timestamp if the lease confirms it first. So does each statement after the first
    /// grant of its transaction.
    ///
    /// # Errors
    ///
    /// [`TxnError::Unavailable`] if the oracle does not answer.
    pub fn end_early(
        &self,
        is_query: bool,
    ) -> impl Future<Output = Result<EarlyOutcome, TxnError>> {
        // The statement ends now, also if the caller does not wait.
        let early = self.state.borrow_mut().early.take();
        async move {
            let Some(mut early) = early else { return Ok(EarlyOutcome::Confirmed) };
            let oracle = &self.source.oracle;
            let may_keep = is_query || !self.state.borrow().is_start_assumed;
            let grant = match (&mut early.grant).now_or_never() {
                Some(granted) => granted?,
                None if may_keep && oracle.has_lease() && early.holds_at(oracle.newest()) => {
                    crate::mark!(LeaseConfirmed);
                    self.begin_at(Grant::derived(self.read_timestamp(), self.catalog_version()));
                    self.state.borrow_mut().late_grant = Some(early.grant);
                    return Ok(EarlyOutcome::Confirmed);
                }
                None => (&mut early.grant).await?,
            };
            let newest = {
                let state = &mut *self.state.borrow_mut();
                if state.is_start_assumed {
                    (state.start, state.first_catalog_version) =
                        (grant.first, grant.catalog_version);
                    state.is_start_assumed = false;
                    self.source
                        .inspector
                        .get()
                        .inspect(|inspector| inspector.began(self.id, grant.first));
                }
                match state.at == early.assumed.first || state.at < grant.first {
                    true => grant,
                    false => Grant::derived(state.at, state.catalog_version),
                }
            };
            if !early.holds_at(grant) {
                self.begin_ahead(newest, None);
                return Ok(EarlyOutcome::Outdated);
            }
            self.begin_at(newest);
            Ok(EarlyOutcome::Confirmed)
        }
    }

    /// Makes an early statement outdated. Call it before a step that the session could not undo, or that no leader can check.
    ///
    /// # Errors
    ///
    /// [`TxnError::Changed`] if the statement is early.
    pub fn refuse_early(&self) -> Result<(), TxnError> {
        let state = &mut *self.state.borrow_mut();
        let Some(early) = &mut state.early else { return Ok(()) };
        early.is_outdated = true;
        Err(TxnError::Changed)
    }

    /// Returns a request with the check that it needs at an early timestamp.
    ///
    /// # Errors
    ///
    /// As [`Self::refuse_early`], if the statement is so long that another attempt would cost more than a round trip.
    pub(super) fn checked(&self, request: RequestBody) -> Result<RequestBody, TxnError> {
        let at = match &request {
            RequestBody::Scan(scan) => scan.at,
            RequestBody::Get(read) if read.lock == LockMode::None => read.at,
            // The check of a reference asks again with a new timestamp if it finds no row.
            RequestBody::Lock(LockBody {
                read, target: target @ LockTarget::Row { .. }, ..
            }) if read.lock != LockMode::KeyShared || *target != LockTarget::REFERENCE => read.at,
            _ => return Ok(request), // it returns the newest versions
        };
        let mut state = self.state.borrow_mut();
        let Some(early) = state.early.as_mut().filter(|early| early.assumed.first == at) else {
            return Ok(request);
        };
        early.requests += 1;
        early.is_outdated |= knob::early_requests_max() < early.requests;
        if early.is_outdated {
            Err(TxnError::Changed)
        } else {
            Ok(RequestBody::Early(Box::new(request)))
        }
    }
}
