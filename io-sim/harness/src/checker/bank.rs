//! Checks that transfers conserve the total of all balances, and that the final balances match the transfers.

use std::collections::{BTreeMap, BTreeSet};

use crate::finding::{Checker, Violation};
use crate::history::{BankOp, History, TxnOutcome};
use crate::workload::bank::{ACCOUNTS, INITIAL};

/// The final state of the bank's tables.
#[derive(Clone, Debug, Default)]
pub struct Books {
    /// The balance of each account.
    pub balances: Vec<(u32, i64)>,
    /// The ids in the table of transfers.
    pub transfers: Vec<u64>,
}

/// Checks all committed audits and the final state.
///
/// # Errors
///
/// Balances have the wrong total or do not match the transfers, or a transfer is missing or unexpected.
pub fn check(history: &History, last: &Books) -> Result<(), Violation> {
    for (fate, op) in &history.bank {
        if let (TxnOutcome::Committed, BankOp::Audit(seen)) = (fate, op) {
            sums_up(seen)?;
        }
    }
    sums_up(&last.balances)?;
    let there = transfers(history, &last.transfers)?;
    let mut expected: BTreeMap<u32, i64> = (0..ACCOUNTS).map(|id| (id, INITIAL)).collect();
    for (_, op) in &history.bank {
        if let BankOp::Transfer { id, from, to, amount } = op
            && there.contains(id)
        {
            *expected.entry(*from).or_default() -= amount;
            *expected.entry(*to).or_default() += amount;
        }
    }
    let balances: BTreeMap<u32, i64> = last.balances.iter().copied().collect();
    if balances != expected {
        let what = format!("balances are {balances:?}, the transfers there make {expected:?}");
        return Err(Violation::new(Checker::Bank, what));
    }
    Ok(())
}

fn sums_up(balances: &[(u32, i64)]) -> Result<(), Violation> {
    let sum: i64 = balances.iter().map(|(_, balance)| *balance).sum();
    let total = i64::from(ACCOUNTS) * INITIAL;
    if sum == total && balances.len() == ACCOUNTS as usize {
        return Ok(());
    }
    let what = format!("{balances:?} sums to {sum}, there is {total}");
    Err(Violation::new(Checker::Bank, what))
}

/// Returns the transfers that took effect. Fails if an acknowledged one is missing, or if one is aborted,
/// unknown or duplicate.
fn transfers(history: &History, last: &[u64]) -> Result<BTreeSet<u64>, Violation> {
    let mut fates = BTreeMap::new();
    for (fate, op) in &history.bank {
        if let BankOp::Transfer { id, .. } = op {
            fates.insert(*id, *fate);
        }
    }
    let there: BTreeSet<u64> = last.iter().copied().collect();
    for id in &there {
        let foreign = match fates.get(id) {
            Some(TxnOutcome::Committed | TxnOutcome::Unknown) => continue,
            Some(TxnOutcome::Aborted) => "was aborted",
            None => "comes from nowhere",
        };
        let what = format!("transfer {id} is there and {foreign}");
        return Err(Violation::new(Checker::OnlyCommittedWrites, what));
    }
    if there.len() != last.len() {
        let what = "a transfer is there twice";
        return Err(Violation::new(Checker::OnlyCommittedWrites, what));
    }
    let lost =
        fates.iter().find(|(id, fate)| **fate == TxnOutcome::Committed && !there.contains(id));
    match lost {
        None => Ok(there),
        Some((id, _)) => {
            let what = format!("acknowledged transfer {id} is lost");
            Err(Violation::new(Checker::AcknowledgedWrites, what))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn even() -> Vec<(u32, i64)> {
        (0..ACCOUNTS).map(|id| (id, INITIAL)).collect()
    }

    fn moved(amount: i64) -> Vec<(u32, i64)> {
        let mut balances = even();
        balances[0].1 -= amount;
        balances[1].1 += amount;
        balances
    }

    fn verdict(
        bank: Vec<(TxnOutcome, BankOp)>,
        balances: Vec<(u32, i64)>,
        transfers: &[u64],
    ) -> Option<Checker> {
        let history = History { bank, ..History::default() };
        let last = Books { balances, transfers: transfers.to_vec() };
        check(&history, &last).err().map(|violation| violation.checker)
    }

    fn transfer(id: u64) -> BankOp {
        BankOp::Transfer { id, from: 0, to: 1, amount: 7 }
    }

    use TxnOutcome::{Aborted, Committed, Unknown};

    #[test]
    fn bad_books_are_flagged() {
        let mut short = even();
        short[2].1 -= 1;
        let audit = vec![(Committed, BankOp::Audit(short.clone()))];
        assert_eq!(
            verdict(audit, even(), &[]),
            Some(Checker::Bank),
            "an audit saw half a transfer"
        );
        assert_eq!(verdict(vec![], short, &[]), Some(Checker::Bank), "money is lost");
        let gone = even()[1..].to_vec();
        assert_eq!(verdict(vec![], gone, &[]), Some(Checker::Bank), "an account is lost");
        let lost = vec![(Committed, transfer(1))];
        assert_eq!(verdict(lost, even(), &[]), Some(Checker::AcknowledgedWrites));
        let aborted = vec![(Aborted, transfer(1))];
        assert_eq!(verdict(aborted, moved(7), &[1]), Some(Checker::OnlyCommittedWrites));
        assert_eq!(verdict(vec![], even(), &[9]), Some(Checker::OnlyCommittedWrites), "nowhere");
        let half = vec![(Committed, transfer(1))];
        assert_eq!(verdict(half, even(), &[1]), Some(Checker::Bank), "its row without its money");
        let twice = vec![(Committed, transfer(1))];
        assert_eq!(verdict(twice, moved(14), &[1]), Some(Checker::Bank), "paid twice");
    }

    #[test]
    fn good_books_pass() {
        assert_eq!(verdict(vec![], even(), &[]), None);
        assert_eq!(verdict(vec![(Committed, transfer(1))], moved(7), &[1]), None);
        assert_eq!(verdict(vec![(Unknown, transfer(1))], moved(7), &[1]), None, "it happened");
        assert_eq!(verdict(vec![(Unknown, transfer(1))], even(), &[]), None, "it did not");
        let wrong = (Aborted, BankOp::Audit(Vec::new()));
        assert_eq!(verdict(vec![wrong], even(), &[]), None, "the audit did not commit");
    }
}
