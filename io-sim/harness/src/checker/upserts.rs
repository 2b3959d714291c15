//! Checks that INSERT … ON CONFLICT loses no increment, and inserts a row for one client only.

use std::collections::BTreeMap;

use crate::finding::{Checker, Violation};
use crate::history::{TxnOutcome, UpsertHistory};

/// Checks the final values of all counters, and the final owners of all claimed items.
///
/// # Errors
///
/// A counter has not the sum of its changes, or an item does not belong to the client whose claim was acknowledged.
pub fn check(
    history: &UpsertHistory,
    counters: &BTreeMap<u64, i64>,
    owners: &BTreeMap<u64, i64>,
) -> Result<(), Violation> {
    let wrong = |what: String| Err(Violation::new(Checker::Upserts, what));
    // Changes with an unknown outcome may count or not.
    let mut sums: BTreeMap<u64, (i64, i64)> = BTreeMap::new();
    for change in &history.counts {
        let (low, high) = sums.entry(change.counter).or_default();
        let is_sure = change.fate == TxnOutcome::Committed;
        *low += if is_sure { change.amount } else { change.amount.min(0) };
        *high += if is_sure { change.amount } else { change.amount.max(0) };
    }
    for (counter, (low, high)) in sums {
        let value = counters.get(&counter).copied().unwrap_or(0);
        if value < low || high < value {
            return wrong(format!("counter {counter} is {value}, not {low} to {high}"));
        }
    }
    for claim in history.claims.iter().filter(|claim| claim.fate == TxnOutcome::Committed) {
        let owner = owners.get(&claim.item).copied();
        let is_own = owner == i64::try_from(claim.client).ok();
        if owner.is_none() || is_own != claim.is_won {
            return wrong(format!("{claim:?} was acknowledged, but the owner is {owner:?}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Claim, Count};

    fn counts(changes: &[(i64, TxnOutcome)], value: i64) -> bool {
        let count =
            |(amount, fate): &(i64, TxnOutcome)| Count { counter: 1, amount: *amount, fate: *fate };
        let counts = changes.iter().map(count).collect();
        let history = UpsertHistory { counts, ..UpsertHistory::default() };
        check(&history, &BTreeMap::from([(1, value)]), &BTreeMap::new()).is_ok()
    }

    #[test]
    fn lost_and_invented_increments_are_flagged() {
        let changes =
            [(1, TxnOutcome::Committed), (1, TxnOutcome::Committed), (-1, TxnOutcome::Committed)];
        assert!(counts(&changes, 1));
        assert!(!counts(&changes, 0) && !counts(&changes, 2));
    }

    #[test]
    fn unknown_outcomes_allow_both_values() {
        let changes =
            [(2, TxnOutcome::Committed), (1, TxnOutcome::Unknown), (-2, TxnOutcome::Unknown)];
        assert!((0..=3).all(|value| counts(&changes, value)));
        assert!(!counts(&changes, 4));
    }

    #[test]
    fn an_item_belongs_to_the_client_whose_insert_was_acknowledged() {
        let passes = |is_won, owner: Option<i64>| {
            let claims = vec![Claim { item: 1, client: 7, is_won, fate: TxnOutcome::Committed }];
            let history = UpsertHistory { claims, ..UpsertHistory::default() };
            let owners = owner.map(|owner| (1, owner)).into_iter().collect();
            check(&history, &BTreeMap::new(), &owners).is_ok()
        };
        assert!(passes(true, Some(7)) && passes(false, Some(8)));
        assert!(!passes(true, Some(8)) && !passes(false, Some(7)) && !passes(false, None));
    }
}
