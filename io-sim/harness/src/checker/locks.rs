//! Checks that no two clients held the same advisory lock at the same time.

use std::collections::BTreeMap;

use crate::finding::{Checker, Violation};
use crate::history::Increment;

/// Checks all acknowledged increments. Two clients that have written the same value had both read the one before it,
/// and so one took the lock before the other had committed.
///
/// # Errors
///
/// Two increments of a counter have the same value.
pub fn check(increments: &[Increment]) -> Result<(), Violation> {
    let mut seen = BTreeMap::new();
    for increment in increments {
        if let Some(other) = seen.insert((increment.counter, increment.value), increment.span) {
            let Increment { counter, value, span } = increment;
            let what = format!("counter {counter} became {value} twice: {other:?}, {span:?}");
            return Err(Violation::new(Checker::AdvisoryLocks, what));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use shardforge_core::base::time::Mono;

    use super::*;
    use crate::history::Span;

    fn passes(increments: &[(u64, i64)]) -> bool {
        let span = Span { client: 0, began: Mono(1), ended: Mono(2) };
        let increment =
            |(counter, value): &(u64, i64)| Increment { counter: *counter, value: *value, span };
        check(&increments.iter().map(increment).collect::<Vec<_>>()).is_ok()
    }

    #[test]
    fn a_value_that_two_clients_wrote_is_flagged() {
        assert!(!passes(&[(0, 1), (0, 2), (0, 2)]));
    }

    #[test]
    fn gaps_and_other_counters_pass() {
        assert!(passes(&[(0, 1), (1, 1), (0, 3), (0, 2)]), "the outcome of some is unknown");
    }
}
