//! Checks that no group has more rows than its limit. This finds phantoms: inserts that a counting transaction
//! missed.

use std::collections::BTreeMap;

use crate::finding::{Checker, Violation};
use crate::history::{History, TxnOutcome};
use crate::workload::slots::LIMIT;

/// Checks the counts of committed transactions and the final number of rows in each group.
///
/// # Errors
///
/// A group exceeds its limit.
pub fn check(history: &History, last: &BTreeMap<u32, u64>) -> Result<(), Violation> {
    let seen = history.slots.iter().filter(|op| op.fate == TxnOutcome::Committed);
    let seen = seen.map(|op| (op.group, op.seen));
    let all = seen.chain(last.iter().map(|(group, count)| (*group, *count)));
    for (group, count) in all {
        if LIMIT < count {
            let what = format!("group {group} has {count} rows, its limit is {LIMIT}");
            return Err(Violation::new(Checker::Predicate, what));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::SlotOp;

    fn passes(slots: &[(u32, u64, TxnOutcome)], last: &[(u32, u64)]) -> bool {
        let op = |(group, seen, fate): &(u32, u64, TxnOutcome)| SlotOp {
            group: *group,
            seen: *seen,
            fate: *fate,
        };
        let slots = slots.iter().map(op).collect();
        let history = History { slots, ..History::default() };
        check(&history, &last.iter().copied().collect()).is_ok()
    }

    #[test]
    fn groups_over_their_limit_are_flagged() {
        assert!(!passes(&[], &[(0, LIMIT + 1)]), "at the end");
        assert!(
            !passes(&[(0, LIMIT + 1, TxnOutcome::Committed)], &[]),
            "seen once, gone at the end"
        );
        assert!(!passes(
            &[(0, 0, TxnOutcome::Committed), (1, 9, TxnOutcome::Committed)],
            &[(0, 1)]
        ));
        assert!(!passes(&[(1, u64::MAX, TxnOutcome::Committed)], &[]), "a count without a number");
    }

    #[test]
    fn groups_within_their_limit_pass() {
        assert!(passes(&[], &[]));
        assert!(
            passes(&[(0, LIMIT, TxnOutcome::Committed)], &[(0, LIMIT), (1, 0)]),
            "exactly full"
        );
        // Counts of transactions that did not commit may be wrong.
        assert!(passes(&[(0, LIMIT + 1, TxnOutcome::Aborted)], &[(0, 1)]));
        assert!(passes(&[(0, LIMIT + 1, TxnOutcome::Unknown)], &[(0, 1)]));
    }
}
