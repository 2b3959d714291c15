//! Checks reads of the small tables, whose schema changes while clients write.
//!
//! Each row has one writer, whose transactions do not overlap. A read may return a value that was written
//! before the read ended, unless a later change or removal was certainly complete before the read. A read must
//! return a row that was written before the read began, unless a removal may have happened in between. Removals
//! are DELETE, TRUNCATE and DROP TABLE. Times are those of the clients, so the check accepts every order that
//! real time allows.

use std::collections::BTreeMap;

use crate::finding::{Checker, Violation};
use crate::history::{Clearing, Observation, RowChange, Span, TableHistory, TxnOutcome};

/// The changes of each row in order, by table and id.
type Changes<'a> = BTreeMap<(u32, u64), Vec<&'a RowChange>>;

/// Checks all reads of the small tables.
///
/// # Errors
///
/// An index disagrees with its table, an acknowledged row is missing, or a removed row is returned.
pub fn check(history: &TableHistory) -> Result<(), Violation> {
    if let Some(what) = history.disagreements.first() {
        return Err(Violation::new(Checker::IndexAgreement, what.clone()));
    }
    let mut changes = Changes::new();
    for change in &history.changes {
        changes.entry((change.table, change.id)).or_default().push(change);
    }
    history
        .observations
        .iter()
        .try_for_each(|observation| check_observation(observation, &changes, &history.clearings))
}

fn check_observation(
    observation: &Observation,
    changes: &Changes<'_>,
    all: &[Clearing],
) -> Result<(), Violation> {
    let table = observation.table;
    let clearings: Vec<&Clearing> = all.iter().filter(|c| c.table == table).collect();
    let seen = |checker, what: &str, id: u64| {
        let changes = changes.get(&(table, id));
        let what = format!(
            "row {id} of table {table} {what} for a read of {:?}, which saw {:?}; its changes are \
             {changes:?}, removals of all rows {clearings:?}",
            observation.span,
            observation.rows.get(&id)
        );
        Err(Violation::new(checker, what))
    };

    // Each row that the read saw must come from a change that could be visible at that time.
    for (id, row) in &observation.rows {
        let changes = changes.get(&(table, *id)).map(Vec::as_slice).unwrap_or_default();
        let mut written = (0..changes.len()).filter(|at| changes[*at].row == Some(*row));
        if !written.any(|at| may_show(observation.span, changes, at, &clearings)) {
            return seen(
                Checker::OnlyCommittedWrites,
                "has a value that is gone or was never there",
                *id,
            );
        }
    }

    // Each row that must exist during the whole read must have been seen.
    let ids = match observation.only {
        Some(id) => (table, id)..=(table, id),
        None => (table, 0)..=(table, u64::MAX),
    };
    for ((_, id), changes) in changes.range(ids) {
        if !observation.rows.contains_key(id) && must_exist(observation.span, changes, &clearings) {
            return seen(Checker::AcknowledgedWrites, "is missing", *id);
        }
    }
    Ok(())
}

/// Returns whether the first transaction certainly ended before the second began.
fn before(first: Span, second: Span) -> bool {
    first.ended < second.began
}

/// Returns whether the read may return the value of the change at `at`.
fn may_show(read: Span, changes: &[&RowChange], at: usize, clearings: &[&Clearing]) -> bool {
    let change = changes[at].span;
    let is_between =
        |fate, span| fate == TxnOutcome::Committed && before(change, span) && before(span, read);
    !before(read, change)
        && !changes[at + 1..].iter().any(|later| is_between(later.fate, later.span))
        && !clearings.iter().any(|clearing| is_between(clearing.fate, clearing.span))
}

/// Returns whether the read must return the row, with any value.
fn must_exist(read: Span, changes: &[&RowChange], clearings: &[&Clearing]) -> bool {
    let known =
        |change: &&RowChange| change.fate == TxnOutcome::Committed && before(change.span, read);
    let Some(last) = changes.iter().rposition(known) else { return false };
    let may_be_between = |span: Span| !before(span, changes[last].span) && !before(read, span);
    changes[last].row.is_some()
        && !changes[last + 1..].iter().any(|c| c.row.is_none() && may_be_between(c.span))
        && !clearings.iter().any(|clearing| may_be_between(clearing.span))
}

#[cfg(test)]
mod tests {
    use shardforge_core::base::time::Mono;

    use super::*;
    use crate::history::Row;
    use TxnOutcome::{Committed, Unknown};

    fn span(began: u64, ended: u64) -> Span {
        Span { client: 0, began: Mono(began), ended: Mono(ended) }
    }

    fn put(b: u64, began: u64, ended: u64, fate: TxnOutcome) -> RowChange {
        let row = Some(Row { b, c: 0 });
        RowChange { table: 0, id: 7, row, span: span(began, ended), fate }
    }

    fn delete(began: u64, ended: u64, fate: TxnOutcome) -> RowChange {
        RowChange { row: None, ..put(0, began, ended, fate) }
    }

    fn clear(began: u64, ended: u64, fate: TxnOutcome) -> Clearing {
        Clearing { table: 0, span: span(began, ended), fate }
    }

    /// Checks a read of the whole table from 100 to 110. It returns one row with the value `b`, or no row.
    fn verdict(
        changes: Vec<RowChange>,
        clearings: Vec<Clearing>,
        b: Option<u64>,
    ) -> Option<Checker> {
        let rows = b.map(|b| (7, Row { b, c: 0 })).into_iter().collect();
        let observations = vec![Observation { table: 0, span: span(100, 110), only: None, rows }];
        let history = TableHistory { changes, clearings, observations, disagreements: Vec::new() };
        check(&history).err().map(|violation| violation.checker)
    }

    #[test]
    fn bad_reads_are_flagged() {
        let first = put(1, 0, 9, Committed);
        assert_eq!(verdict(vec![first], vec![], None), Some(Checker::AcknowledgedWrites), "lost");
        let foreign = Some(Checker::OnlyCommittedWrites);
        assert_eq!(verdict(vec![], vec![], Some(1)), foreign, "from nowhere");
        assert_eq!(verdict(vec![first], vec![], Some(2)), foreign, "another value");
        let updated = vec![first, put(2, 10, 19, Committed)];
        assert_eq!(verdict(updated, vec![], Some(1)), foreign, "the old value");
        let deleted = vec![first, delete(10, 19, Committed)];
        assert_eq!(verdict(deleted, vec![], Some(1)), foreign, "deleted, and back");
        let truncated = vec![clear(10, 19, Committed)];
        assert_eq!(verdict(vec![first], truncated, Some(1)), foreign, "truncated, and back");
        let earlier = vec![clear(10, 19, Committed)];
        let later = vec![put(1, 20, 29, Committed)];
        let lost = Some(Checker::AcknowledgedWrites);
        assert_eq!(verdict(later, earlier, None), lost, "inserted after the TRUNCATE");
        let future = vec![put(1, 120, 129, Committed)];
        assert_eq!(verdict(future, vec![], Some(1)), foreign, "not written yet");
        let tables = TableHistory { disagreements: vec!["row 1".to_owned()], ..Default::default() };
        assert_eq!(check(&tables).unwrap_err().checker, Checker::IndexAgreement);
    }

    #[test]
    fn good_reads_pass() {
        let first = put(1, 0, 9, Committed);
        assert_eq!(verdict(vec![first], vec![], Some(1)), None);
        for seen in [Some(1), None] {
            let open = vec![put(1, 0, u64::MAX, Unknown)];
            assert_eq!(verdict(open, vec![], seen), None, "an insert of unknown outcome");
            let open = vec![clear(50, u64::MAX, Unknown)];
            assert_eq!(verdict(vec![first], open, seen), None, "a TRUNCATE of unknown outcome");
            let meanwhile = vec![clear(5, 20, Committed)];
            assert_eq!(verdict(vec![first], meanwhile, seen), None, "TRUNCATE during the insert");
            let meanwhile = vec![first, delete(105, 120, Committed)];
            assert_eq!(verdict(meanwhile, vec![], seen), None, "deleted during the read");
        }
        for seen in [Some(1), Some(2)] {
            let updated = vec![first, put(2, 50, u64::MAX, Unknown)];
            assert_eq!(verdict(updated, vec![], seen), None, "an update of unknown outcome");
        }
        let other = Clearing { table: 1, ..clear(10, 19, Committed) };
        assert_eq!(verdict(vec![first], vec![other], Some(1)), None, "another table's TRUNCATE");
    }
}
