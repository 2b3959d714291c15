//! The invariants of a lock table, for the simulator's checks.

use super::tables::table_of;
use super::{Entry, LockTable};
use crate::replica::request::LockMode;

/// PostgreSQL's table of conflicting row locks. It repeats [`LockMode::is_compatible`] in order to check it.
fn conflict(one: LockMode, other: LockMode) -> bool {
    use LockMode::{Exclusive, KeyShared, NoKeyExclusive, Shared};
    match one {
        LockMode::None | LockMode::AfterWriters => false,
        _ if other == LockMode::AfterWriters => matches!(one, NoKeyExclusive | Exclusive),
        KeyShared => other == Exclusive,
        Shared => matches!(other, NoKeyExclusive | Exclusive),
        NoKeyExclusive => matches!(other, Shared | NoKeyExclusive | Exclusive),
        Exclusive => other != LockMode::None,
    }
}

impl LockTable {
    /// Describes a broken invariant. The time is linear in the size of the table.
    pub fn inconsistency(&self) -> Option<String> {
        let mut holders = 0;
        let mut waiters = 0;
        for (key, entry) in &self.locks {
            holders += entry.holders.len();
            waiters += entry.waiters.len();
            let is_listed =
                entry.waiters.iter().all(|waiter| self.waiting.get(&waiter.txn.id) == Some(key));
            let problem =
                table_of(key).map_or_else(|| entry.problem(), |table| self.table_problem(table));
            let problem = problem.or((!is_listed).then_some("an unlisted waiter"));
            if let Some(problem) = problem {
                return Some(format!("the lock of {key} has {problem}: {:?}", entry.holders));
            }
        }
        for (txn, held) in &self.held {
            let lacks = |key| self.locks.get(key).is_none_or(|entry| entry.holder(*txn).is_none());
            if self.ended.contains(txn) || held.keys.iter().any(lacks) {
                return Some(format!("{txn} lists a lock after its release"));
            }
        }
        let listed = (self.held.values().map(|held| held.keys.len()).sum(), self.waiting.len());
        (listed != (holders, waiters))
            .then(|| format!("{holders} holders and {waiters} waiters are listed as {listed:?}"))
    }
}

impl Entry {
    fn problem(&self) -> Option<&'static str> {
        let is_excluded = |txn, mode| {
            self.holders.iter().any(|holder| holder.txn != txn && conflict(holder.mode, mode))
        };
        if self.holders.is_empty() {
            Some("no holder")
        } else if self.holders.iter().any(|holder| is_excluded(holder.txn, holder.mode)) {
            Some("holders that exclude each other")
        } else if self.waiters.front().is_some_and(|first| !is_excluded(first.txn.id, first.mode)) {
            Some("a first waiter that no holder excludes")
        } else {
            None
        }
    }
}
