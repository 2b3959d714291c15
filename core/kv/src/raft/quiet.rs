//! Quiet groups: an idle leader sends no heartbeats of its own.
//!
//! Its node names all its quiet groups in one message instead. That message keeps the followers from starting an election,
//! but it gives the leader no lease. So it does not affect safety: the first request needs one round of messages.
//!
//! openraft would take the missing acknowledgements for the loss of the quorum. So this module decides when a leader without a
//! quorum pauses its heartbeats, which lets followers that still receive them elect another one.
//!
//! # Source
//!
//! Quiescence in CockroachDB, and hibernating regions in TiKV.

use std::cell::Cell;
use std::time::Duration;

use super::group::RaftGroup;
use super::message::Ballot;
use crate::knob;
use crate::step::channel::watch;
use shardforge_base::id::NodeId;
use shardforge_base::time::Mono;

/// Whether a replica is in use.
pub(super) struct GroupActivity {
    /// The time of the last request.
    used: Cell<Mono>,
    is_quiet: Cell<bool>,
    /// The committed index at the last call of [`RaftGroup::keep_quiet`].
    committed: Cell<Option<u64>>,
    /// The last term that this node has led, and since when it is awake in it.
    awake: Cell<(u64, Mono)>,
    /// Notifies the task of the heartbeats.
    pub(super) woken: watch::Sender<()>,
    /// Whether the last sign of the leader was the message of its node.
    pub(super) follows_quietly: Cell<bool>,
}

impl GroupActivity {
    pub(super) fn new(now: Mono) -> Self {
        let (is_quiet, committed, awake, follows_quietly) = Default::default();
        Self {
            used: Cell::new(now),
            is_quiet,
            committed,
            awake,
            woken: watch::channel(()).0,
            follows_quietly,
        }
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.is_quiet.get()
    }
}

impl RaftGroup {
    /// Records a request, which needs a lease.
    pub fn note_use(&self, now: Mono) {
        self.0.activity.used.set(now);
        self.wake();
    }

    fn wake(&self) {
        let activity = &self.0.activity;
        if activity.is_quiet.replace(false) {
            crate::mark!(GroupWoken, self.config().group);
            activity.awake.set((self.term(), self.0.step.now().mono));
            activity.woken.send_if_modified(|()| true);
        }
    }

    /// Makes an idle leader quiet if that `is_allowed`, and wakes any other one. Returns the term of a quiet leader. Its node
    /// must then report it to the members, and call this again, within two intervals of heartbeats.
    pub fn keep_quiet(&self, is_allowed: bool) -> Option<u64> {
        let now = self.0.step.now().mono;
        let is_confirmed = || match self.is_sole_voter() {
            true => self.members().membership.members.len() == 1, // its learners would get no round
            false => self
                .confirmed_at()
                .is_some_and(|at| now.since(at) < knob::quiet_confirmation_age_max()),
        };
        // Only a heartbeat reports to the followers that the last entry is committed. One is sent between two calls.
        let committed = self.committed().map(|at| at.index);
        let is_announced = self.0.activity.committed.replace(committed) == committed;
        let is_idle = is_allowed
            && is_announced
            && knob::quiet_after() <= now.since(self.0.activity.used.get());
        let term = self
            .leads()
            .filter(|term| is_idle && self.0.void_term.get() != Some(*term) && is_confirmed());
        match term {
            Some(_) => {
                self.0.activity.is_quiet.set(true);
                self.0.gate.grant(now, self.lease());
            }
            None => self.wake(),
        }
        term
    }

    /// Handles the report of a node that it is the quiet leader of a term.
    pub fn hear_quiet(&self, leader: NodeId, term: u64) {
        if self.0.log.borrow().vote() == Some(Ballot { term, node: leader, committed: true }) {
            self.0.gate.grant(self.0.step.now().mono, self.lease());
            self.0.activity.follows_quietly.set(true);
        }
    }

    /// Whether this leader has been quiet, and no quorum has replied since. openraft refuses proposals then, unless the leader
    /// is the sole voter.
    pub(super) fn is_waking(&self, now: Mono) -> bool {
        let (_, since) = self.0.activity.awake.get();
        now.since(since) < self.lease()
            && self.confirmed_at().is_some_and(|at| at < since && self.lease() / 2 < now.since(at))
            && !self.is_sole_voter()
    }

    /// Whether this leader has lost its quorum, and must send no heartbeat now.
    pub(super) fn is_pausing(&self) -> bool {
        let now = self.0.step.now().mono;
        let activity = &self.0.activity;
        let Some(term) = self.leads().filter(|_| !activity.is_quiet() && !self.is_sole_voter())
        else {
            return false;
        };
        if activity.awake.get().0 != term {
            activity.awake.set((term, now));
        }
        let since = activity.awake.get().1.max(self.confirmed_at().unwrap_or(Mono::ZERO));
        let lease = self.lease();
        let late = now.since(since).checked_sub(knob::pause_after_leases() * lease);
        late.is_some_and(|late| {
            (late.as_nanos() / (knob::pause_leases() * lease).as_nanos()).is_multiple_of(2)
        })
    }

    /// Returns how much later than others this follower of a quiet leader starts an election. openraft's own random timeout
    /// has passed long ago.
    pub(super) fn election_delay(&self) -> Duration {
        if !self.0.activity.follows_quietly.get() {
            return Duration::ZERO;
        }
        let voters = self.members().membership.voter_ids();
        let leader = self.leader();
        let earlier = voters.range(..self.config().node).filter(|voter| Some(**voter) != leader);
        self.0
            .step
            .stretched(Duration::from_millis(self.config().heartbeat_ms * earlier.count() as u64))
    }
}
