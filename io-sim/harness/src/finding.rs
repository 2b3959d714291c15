//! The names of all checkers, and the violations that they report.

use std::collections::BTreeSet;
use std::fmt;
use std::panic::resume_unwind;
use std::rc::Rc;

/// The checkers of a run, named after the property that they check.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum Checker {
    /// At most one incarnation of a node leads a term.
    ElectionSafety,
    /// Every committed entry is in the log of every later leader.
    LeaderCompleteness,
    /// Entries with the same term and index are equal on all disks.
    LogMatching,
    /// Each index is committed in the same term on all nodes.
    StateMachineSafety,
    /// Votes, commit indexes and applied indexes never decrease while a node runs.
    Monotonicity,
    /// A replica purges only applied entries and applies only committed ones.
    IndexOrder,
    /// A log is purged only as far as the store is flushed.
    PurgedIsFlushed,
    /// No input keeps a node busy for too long.
    ShortTurns,
    /// Committed entries are durable on a quorum of disks.
    DurableCommit,
    /// A granted vote is durable on the voter's disk.
    DurableVote,
    /// A restarted node still has what was durable.
    Recovery,
    /// No replica serves reads without a quorum after another one has become leader.
    Lease,
    /// A shard of a split or a merge begins with the whole state of its parents.
    Inheritance,
    /// A leader has no lock that an earlier leader has lacked.
    InheritedLocks,
    /// No transaction can still commit at a timestamp at which a replica serves stale reads.
    ClosedTimestamps,
    /// A replica returns exactly the committed versions at the timestamp of a read.
    ServedReads,
    /// No transaction commits at or below the timestamp at which another one has read the key.
    StableReads,
    /// A read that counts as valid at a later timestamp has not changed up to it.
    ValidatedReads,
    /// A write replaces the version that its transaction has seen, at a later timestamp.
    WriteConflicts,
    /// A transaction has one outcome and one timestamp in all its shards and at its coordinator.
    Atomicity,
    /// Granted timestamps rise, are used once, and have the right version of the catalog.
    Timestamps,
    /// A threshold passes no version that a transaction needs.
    OldVersions,
    /// A store has what its log entries have written, and a restart would load the state in memory.
    StoredState,
    /// The caches of a leader and its times of writes agree with the versions.
    Caches,
    /// The holders of a lock are compatible, and each waiter has to wait.
    Locks,
    /// The topology changes only as its rules allow, and the shards follow it.
    Topology,
    /// An idle cluster has no state of transactions.
    Leftovers,
    /// Replicas that have applied the same index hold the same data.
    ReplicaChecksums,
    /// After the faults have ended, all replicas reach the same applied index.
    Convergence,
    /// Some order of the transactions that agrees with real time explains all reads.
    StrictSerializability,
    /// Acknowledged writes are not lost.
    AcknowledgedWrites,
    /// Every value was written by a transaction that did not abort.
    OnlyCommittedWrites,
    /// Transfers conserve the total of all balances.
    Bank,
    /// Conditions on a range of rows hold until commit: no phantoms.
    Predicate,
    /// A model of SQL explains all results of the generated workloads.
    Model,
    /// A read through an index returns the same rows as a read of the table.
    IndexAgreement,
    /// No write passes a schema fence, and every table accepts writes after the faults have ended.
    Fences,
    /// A sequence returns no number twice.
    UniqueNumbers,
    /// No two sessions commit under the same advisory lock or table lock at the same time.
    AdvisoryLocks,
    /// Notifications come once, from committed transactions, and in the same order for all listeners.
    Notifications,
    /// INSERT … ON CONFLICT loses no increment, and inserts a row for one client only.
    Upserts,
    /// No row refers to a missing one with a foreign key.
    References,
    /// Statements with a constant result return that result.
    Answers,
    /// Errors are of a kind that the operation and the faults can cause.
    AllowedErrors,
    /// After the faults have ended, every client gets an answer.
    Liveness,
    /// Without faults, a statement waits or fails only if it must.
    Progress,
    /// The core does not panic.
    NoPanic,
    /// The run was large enough to be meaningful.
    SeedSize,
    /// A named scenario has recovered as its file demands.
    Contract,
}

impl Checker {
    /// All checkers, in the order of the tables.
    pub const ALL: [Self; 49] = [
        Self::Progress,
        Self::Contract,
        Self::ElectionSafety,
        Self::LeaderCompleteness,
        Self::LogMatching,
        Self::StateMachineSafety,
        Self::Monotonicity,
        Self::IndexOrder,
        Self::PurgedIsFlushed,
        Self::ShortTurns,
        Self::DurableCommit,
        Self::DurableVote,
        Self::Recovery,
        Self::Lease,
        Self::Inheritance,
        Self::InheritedLocks,
        Self::ClosedTimestamps,
        Self::ServedReads,
        Self::StableReads,
        Self::ValidatedReads,
        Self::WriteConflicts,
        Self::Atomicity,
        Self::Timestamps,
        Self::OldVersions,
        Self::StoredState,
        Self::Caches,
        Self::Locks,
        Self::Topology,
        Self::Leftovers,
        Self::ReplicaChecksums,
        Self::Convergence,
        Self::StrictSerializability,
        Self::AcknowledgedWrites,
        Self::OnlyCommittedWrites,
        Self::Bank,
        Self::Predicate,
        Self::Model,
        Self::IndexAgreement,
        Self::Fences,
        Self::UniqueNumbers,
        Self::AdvisoryLocks,
        Self::Notifications,
        Self::Upserts,
        Self::References,
        Self::Answers,
        Self::AllowedErrors,
        Self::Liveness,
        Self::NoPanic,
        Self::SeedSize,
    ];

    /// Returns whether a planted bug counts as found if this checker reports it. A failed assertion of the core counts.
    /// `SeedSize` does not, because it does not concern the core.
    pub fn counts(self) -> bool {
        self != Self::SeedSize
    }
}

impl fmt::Display for Checker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A violated property.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Violation {
    /// The checker that reports it.
    pub checker: Checker,
    /// Details.
    pub what: String,
}

impl Violation {
    /// Creates a violation.
    pub fn new(checker: Checker, what: impl Into<String>) -> Self {
        Self { checker, what: what.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.checker, self.what)
    }
}

/// Decides about violations. The first one of a checker that is not muted ends the run.
#[derive(Clone, Debug, Default)]
pub struct Reporter {
    muted: Rc<BTreeSet<Checker>>,
}

impl Reporter {
    /// Creates a reporter that ignores the violations of the muted checkers.
    pub fn muting(muted: BTreeSet<Checker>) -> Self {
        Self { muted: Rc::new(muted) }
    }

    /// Ends the run with a violation unless `right` holds. Call it from callbacks that cannot return an error.
    pub fn expect(&self, right: bool, checker: Checker, what: impl FnOnce() -> String) {
        if let Err(violation) = self.admit(right, checker, what) {
            resume_unwind(Box::new(violation));
        }
    }

    /// Returns a violation as an error unless `right` holds.
    ///
    /// # Errors
    ///
    /// The violation, if its checker is not muted.
    pub fn admit(
        &self,
        right: bool,
        checker: Checker,
        what: impl FnOnce() -> String,
    ) -> Result<(), Violation> {
        if right {
            return Ok(());
        }
        self.filter(Err(Violation::new(checker, what())))
    }

    /// Returns `Ok` for the violation of a muted checker. Passes all other results on.
    ///
    /// # Errors
    ///
    /// The violation, if its checker is not muted.
    pub fn filter(&self, verdict: Result<(), Violation>) -> Result<(), Violation> {
        match verdict {
            Err(violation) if self.muted.contains(&violation.checker) => Ok(()),
            other => other,
        }
    }
}
