//! Converts a printed expression of a table to the form without unnecessary parentheses, for `pg_get_expr`.
//!
//! The system views contain texts and no trees. The pretty form of a default also depends on the type of its column, so
//! the stored expression is searched. A call cannot pause. So it prints only the expressions with the most similar words.

use std::rc::Rc;

use crate::definition::{default, over_table, rebound_pretty};
use shardforge_base::work;
use shardforge_planner::catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use shardforge_planner::catalog::stored::StoredSql;
use shardforge_sql::context::execution::ExecContext;

/// The number of stored expressions that one call prints in its search.
const TRIES: usize = 8;
const BUCKETS: usize = 128;
/// Bytes whose words are counted for one unit of work.
const BYTES_PER_UNIT: usize = 32;

/// A stored expression, and its column if it is a default or a generation expression.
type Candidate<'a> = (&'a StoredSql, Option<&'a ColumnDescriptor>);

/// Returns the pretty form of a text, or `None` if it is no printed expression of the table.
pub(crate) fn expression(
    context: &ExecContext,
    table: &Rc<TableDescriptor>,
    text: &str,
) -> Option<String> {
    let of_indexes = table.indexes.iter().flat_map(|index| index.options.stored());
    let of_table = of_indexes.chain(table.checks.iter().map(|check| &check.expr));
    let of_columns =
        table.columns.iter().filter_map(|column| Some((column.default.as_ref()?, Some(column))));
    let mut candidates: Vec<Candidate<'_>> =
        of_table.map(|stored| (stored, None)).chain(of_columns).collect();
    let are_all_tried = candidates.len() <= TRIES;
    if !are_all_tried {
        let wanted = word_counts(text);
        candidates.sort_by_cached_key(|(stored, _)| distance(&word_counts(&stored.text), &wanted));
    }
    let print = |candidate: &Candidate<'_>, pretty| match *candidate {
        (_, Some(column)) => default(context, table, column, pretty),
        (stored, None) => Some(over_table(context, table, stored, pretty)),
    };
    match candidates
        .iter()
        .take(TRIES)
        .find(|candidate| print(candidate, false).as_deref() == Some(text))
    {
        Some(candidate) => print(candidate, true),
        None if are_all_tried => None,
        None => rebound_pretty(context, table, text),
    }
}

/// Counts the words of a text by their hashes, without regard to case.
fn word_counts(text: &str) -> [u32; BUCKETS] {
    work::charge(1 + (text.len() / BYTES_PER_UNIT) as u64);
    let mut counts = [0; BUCKETS];
    let words = text.as_bytes().split(|byte| !byte.is_ascii_alphanumeric());
    for word in words.filter(|word| !word.is_empty()) {
        let bytes = word.iter().map(|byte| usize::from(byte.to_ascii_lowercase()));
        counts[bytes.fold(0, |hash, byte| (hash * 31 + byte) % BUCKETS)] += 1;
    }
    counts
}

/// Returns the numbers of words that only the stored text has, and that only the printed text has. The first number has
/// precedence, because printing adds casts and seldom removes a word.
fn distance(stored: &[u32], printed: &[u32]) -> (u32, u32) {
    let surplus = |left: &[u32], right: &[u32]| -> u32 {
        left.iter().zip(right).map(|(left, right)| left.saturating_sub(*right)).sum()
    };
    (surplus(stored, printed), surplus(printed, stored))
}
