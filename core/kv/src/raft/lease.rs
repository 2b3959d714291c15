//! The leader's side of the read lease: what its followers have acknowledged, and what they have promised with it.
//!
//! The reply to an append names for how long its sender votes for no other candidate (`gate`). The leader counts three
//! quarters of that from the time at which it sent the append. The last quarter is the margin for clocks of different rates.
//!
//! # Source
//!
//! Ongaro 2014, section 6.4.1.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::group::RaftGroup;
use shardforge_base::id::NodeId;
use shardforge_base::time::Mono;

/// The newest append that a follower has acknowledged.
#[derive(Clone, Copy)]
struct Acknowledgement {
    term: u64,
    sent: Mono,
    /// Until when the leader counts on the follower's promise.
    promised_until: Mono,
}

/// The acknowledgements of all followers.
#[derive(Default)]
pub(super) struct Acknowledgements {
    newest: RefCell<BTreeMap<NodeId, Acknowledgement>>,
    /// The last computed end of the lease, with the version of the term and the members for which it holds.
    lease_end: Cell<(u64, Mono)>,
}

impl Acknowledgements {
    /// Records that a follower has acknowledged an append of a term, with a promise.
    pub(super) fn record(&self, follower: NodeId, term: u64, sent: Mono, promise: Duration) {
        let new = Acknowledgement { term, sent, promised_until: lease_end(sent, promise) };
        let mut newest = self.newest.borrow_mut();
        let known = newest.entry(follower).or_insert(new);
        if (known.term, known.sent) < (term, sent) {
            *known = new;
        }
    }
}

/// The end of the read lease, after a quorum has given a promise for an append that the leader sent at `sent`.
pub(super) fn lease_end(sent: Mono, promise: Duration) -> Mono {
    sent + promise * 3 / 4
}

impl RaftGroup {
    /// Whether a read at `now` may be served without contacting a quorum. This requires that the node serves as
    /// leader, and that the promises of a quorum still hold.
    ///
    /// `now` is the time on the boot clock, taken after the read request was received.
    pub fn lease_valid(&self, now: Mono) -> bool {
        let Some(term) = self.leads() else { return false };
        if !self.0.config.lease_reads
            || !self.serves_in(term)
            || self.0.void_term.get() == Some(term)
        {
            return false;
        }
        let known = &self.0.peers.acknowledgements.lease_end;
        let version = self.0.server.version();
        let (known_version, known_end) = known.get();
        if known_version == version && now < known_end {
            return true;
        }
        let end = self.quorum_time(term, |of| of.promised_until).unwrap_or(Mono::ZERO);
        known.set((version, end));
        now < end
    }

    /// Whether this voter still refuses its vote at `now`, because a leader may have a lease.
    pub fn keeps_promise(&self, now: Mono) -> bool {
        self.0.gate.is_promised(now)
    }

    /// Returns when this leader sent the last append that a quorum has acknowledged. `Mono::MAX` for a sole voter.
    pub(super) fn confirmed_at(&self) -> Option<Mono> {
        self.quorum_time(self.leads()?, |of| of.sent)
    }

    /// Returns the latest time that the acknowledgements of a quorum reach in a term. This node reaches any time.
    fn quorum_time(&self, term: u64, time: fn(&Acknowledgement) -> Mono) -> Option<Mono> {
        let newest = self.0.peers.acknowledgements.newest.borrow();
        let time_of = |voter: &NodeId| match *voter == self.0.config.node {
            true => Some(Mono::MAX),
            false => newest.get(voter).filter(|of| of.term == term).map(time),
        };
        let majority_time = |voters: &BTreeSet<NodeId>| {
            let times = || voters.iter().filter_map(time_of);
            times()
                .filter(|at| voters.len() / 2 < times().filter(|other| at <= other).count())
                .max()
        };
        let server = self.0.server.borrow();
        let sets = server.membership_config.membership().configuration().get_joint_config();
        sets.iter().map(majority_time).min()?
    }
}
