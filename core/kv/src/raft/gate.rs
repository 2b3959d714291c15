//! Vote gate: the voter's side of the read lease (`lease`).
//!
//! A voter votes for no other candidate for a whole lease after a message from its leader, and promises that in its reply. A
//! lease grows with the measured delays, and a restart drops the promises. So a promise is at most as long as the node's disk
//! records, and after a start the gate stays closed for that time. [`COMMON_LEASE`] needs no record.
//!
//! # Source
//!
//! Ongaro 2014, section 6.4.1. The rule for restarts is our own. After a start, openraft keeps only the lease of its new configuration.

use std::cell::Cell;
use std::time::Duration;

use super::message::VoteAsk;
use shardforge_base::time::Mono;

/// The lease that all voters keep, whatever their configuration. It is that of the default election timeout.
pub(super) const COMMON_LEASE: Duration = Duration::from_millis(300);

/// Conditions under which this node may vote.
pub(super) struct VoteGate {
    /// No vote before this time, because this node may have acknowledged a leader before its start.
    start_until: Cell<Mono>,
    /// No vote before this time, because of the last message from a leader.
    grant_until: Cell<Mono>,
    /// Whether the disk may have lost entries that this node acknowledged.
    distrusted: Cell<bool>,
}

impl VoteGate {
    /// Creates a gate. It stays closed for the longest promise that this node may have given before its start.
    pub(super) fn new(now: Mono, former_promise: Option<Duration>) -> Self {
        let start_until = former_promise.map_or(Mono::ZERO, |promise| now + promise);
        Self {
            start_until: Cell::new(start_until),
            grant_until: Cell::new(Mono::ZERO),
            distrusted: Cell::new(false),
        }
    }

    /// Allows no vote until [`Self::trust`], except for a candidate that has compared its log with those of all
    /// voters.
    pub(super) fn distrust(&self) {
        self.distrusted.set(true);
    }

    /// Allows votes again, after the lost entries were recovered.
    pub(super) fn trust(&self) {
        self.distrusted.set(false);
    }

    /// Whether this node certainly has all entries that it acknowledged.
    pub(super) fn is_trusted(&self) -> bool {
        !self.distrusted.get()
    }

    /// Closes the gate for a lease, because of a message from a leader. Call this before the reply is sent: the
    /// lease of the leader begins when it sends its message.
    pub(super) fn grant(&self, now: Mono, lease: Duration) {
        self.grant_until.set(self.grant_until.get().max(now + lease.max(COMMON_LEASE)));
    }

    /// The time until which the gate is closed because of the last message from a leader.
    pub(super) fn heard_until(&self) -> Mono {
        self.grant_until.get()
    }

    /// Whether a leader may still count on this node not to vote.
    pub(super) fn is_promised(&self, now: Mono) -> bool {
        now < self.start_until.get() || now < self.grant_until.get()
    }

    /// Whether this node may vote for the candidate of `ask`, or start an election if `ask` is `None`.
    /// `incarnation` is this node's current one.
    ///
    /// A leadership transfer passes the gate, because the lease of the old leader is void by then. A node that
    /// may lack entries votes only for a candidate that has compared its log with those of all voters since
    /// this node started. Such a candidate has every committed entry that is left on any node.
    pub(super) fn allows(&self, now: Mono, incarnation: u64, ask: Option<&VoteAsk>) -> bool {
        let promised = self.is_promised(now);
        let transfer = ask.is_some_and(|ask| ask.transfer_from.is_some());
        let has_compared_all = ask.is_some_and(|ask| ask.longest_since == Some(incarnation));
        (self.is_trusted() || has_compared_all) && (transfer || !promised)
    }

    /// The time until which the gate is closed because of the start.
    pub(super) fn start_until(&self) -> Mono {
        self.start_until.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::Ballot;
    use crate::raft::lease::lease_end;
    use shardforge_base::id::NodeId;

    const LEASE: Duration = Duration::from_millis(300);
    const INCARNATION: u64 = 7;

    fn ask(transfer: bool) -> VoteAsk {
        let ballot = Ballot { term: 2, node: NodeId(256), committed: false };
        VoteAsk {
            ballot,
            last_log: None,
            transfer_from: transfer.then_some(ballot),
            longest_since: None,
        }
    }

    fn at(ms: u64) -> Mono {
        Mono::ZERO + Duration::from_millis(ms)
    }

    #[test]
    fn a_restarted_voter_waits_a_whole_lease() {
        let gate = VoteGate::new(at(1_000), Some(LEASE));
        assert!(!gate.allows(at(1_299), INCARNATION, Some(&ask(false))));
        assert!(gate.allows(at(1_300), INCARNATION, Some(&ask(false))));
        assert!(
            gate.allows(at(1_001), INCARNATION, Some(&ask(true))),
            "a transfer passes the gate"
        );
        assert!(
            VoteGate::new(at(1_000), None).allows(at(1_000), INCARNATION, None),
            "no promise before the start"
        );
    }

    #[test]
    fn the_gate_stays_closed_longer_than_the_leader_reads() {
        let gate = VoteGate::new(at(0), None);
        gate.grant(at(500), LEASE);
        gate.grant(at(400), LEASE);
        assert!(!gate.allows(at(799), INCARNATION, None));
        assert!(gate.allows(at(800), INCARNATION, None));
        // The margin covers clocks whose rates differ by 20 %.
        let reading = lease_end(at(500), LEASE).since(at(500));
        assert!(reading.mul_f64(1.2) < LEASE);
    }

    #[test]
    fn a_distrusted_voter_votes_only_for_a_candidate_that_compared_all_logs() {
        let gate = VoteGate::new(at(0), None);
        gate.distrust();
        let compared = |incarnation| VoteAsk { longest_since: Some(incarnation), ..ask(false) };
        assert!(gate.allows(at(9_000), INCARNATION, Some(&compared(INCARNATION))));
        assert!(
            !gate.allows(at(9_000), INCARNATION, Some(&compared(INCARNATION - 1))),
            "the reply is from before a restart"
        );
        gate.grant(at(9_000), LEASE);
        assert!(
            !gate.allows(at(9_001), INCARNATION, Some(&compared(INCARNATION))),
            "a leader has a lease"
        );
        let gate = VoteGate::new(at(0), None);
        gate.distrust();
        assert!(!gate.allows(at(9_000), INCARNATION, None), "it must not start an election");
        assert!(!gate.allows(at(9_000), INCARNATION, Some(&ask(false))));
        assert!(!gate.allows(at(9_000), INCARNATION, Some(&ask(true))));
        gate.trust();
        assert!(gate.allows(at(9_000), INCARNATION, Some(&ask(false))));
    }
}
