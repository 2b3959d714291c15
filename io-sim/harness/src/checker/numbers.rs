//! Checks that a sequence returns no number twice, and none that a completed `setval` has skipped.

use std::collections::BTreeMap;

use crate::finding::{Checker, Violation};
use crate::history::NumberHistory;

/// Checks all numbers that clients received.
///
/// # Errors
///
/// A number was drawn twice, or after `setval` had moved the sequence past it.
pub fn check(history: &NumberHistory) -> Result<(), Violation> {
    let wrong = |what: String| Err(Violation::new(Checker::UniqueNumbers, what));
    let mut seen = BTreeMap::new();
    for (number, span) in &history.drawn {
        if let Some(other) = seen.insert(number, span) {
            return wrong(format!("{number} was drawn twice: {other:?}, {span:?}"));
        }
        let passed =
            |(last, set): &&(i64, crate::history::Span)| set.ended < span.began && number <= last;
        if let Some((last, set)) = history.set.iter().find(passed) {
            return wrong(format!("{number} was drawn, {span:?}, after setval to {last}, {set:?}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use shardforge_core::base::time::Mono;

    use super::*;
    use crate::history::Span;

    fn passes(drawn: &[(i64, u64)], set: &[(i64, u64)]) -> bool {
        let at = |(number, began): &(i64, u64)| {
            (*number, Span { client: 0, began: Mono(*began), ended: Mono(began + 5) })
        };
        let drawn = drawn.iter().map(at).collect();
        let set = set.iter().map(at).collect();
        check(&NumberHistory { drawn, set }).is_ok()
    }

    #[test]
    fn numbers_that_come_twice_or_too_late_are_flagged() {
        assert!(!passes(&[(1, 0), (1, 9)], &[]), "twice");
        assert!(!passes(&[(1, 0), (2, 1), (1, 1)], &[]), "twice at once");
        assert!(!passes(&[(7, 20)], &[(100, 10)]), "from an old block");
        assert!(!passes(&[(100, 20)], &[(100, 10)]), "the last value that was used");
    }

    #[test]
    fn numbers_with_gaps_and_in_any_order_pass() {
        assert!(passes(&[(3, 0), (1, 9), (65, 9)], &[]));
        assert!(passes(&[(101, 20)], &[(100, 10)]));
        assert!(passes(&[(7, 12)], &[(100, 10)]), "drawn during setval");
        assert!(passes(&[(7, 0), (101, 20)], &[(100, 10)]));
    }
}
