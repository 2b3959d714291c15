//! Finds the start of a page in a condition such as `a > $1 OR (a = $1 AND b > $2)`, which is also `(a, b) > ($1, $2)`.
//!
//! Each branch must bound the first column, and the least of these bounds is the start. Rows with exactly that value fail
//! the branches with `>`. So only the others must bound the next column. The condition stays in the filter.

use super::lower::Lowering;
use super::order;
use super::restriction::{KeyTypes, compared};
use crate::catalog::descriptor::IndexColumn;
use crate::plan::RangeBound;
use shardforge_base::budget;
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};

const BRANCHES_MAX: usize = 16;

struct Keyset<'a> {
    types: KeyTypes<'a>,
    lowering: Lowering<'a>,
    /// `>` for a lower bound, `<` for an upper one.
    beyond: CompareOp,
    /// The columns so far, each with the bounds of all branches.
    found: Vec<(usize, Vec<Expr>)>,
}

/// Returns the bound that a condition gives to some neighbouring columns of an index.
/// `beyond` is `>` for a lower bound and `<` for an upper one. Only columns with the direction of the first one are used.
pub(super) fn bound(
    condition: &Expr,
    beyond: CompareOp,
    columns: impl Iterator<Item = IndexColumn>,
    types: KeyTypes<'_>,
    lowering: Lowering<'_>,
) -> Option<RangeBound> {
    // Without such a branch the range may have far more rows than pass the condition.
    let is_open =
        |part: &Expr| matches!(part, Expr::Compare { op: CompareOp::Lt | CompareOp::Gt, .. });
    if !matches!(condition, Expr::Or(parts) if parts.iter().any(is_open)) {
        return None;
    }
    let mut keyset = Keyset { types, lowering, beyond, found: Vec::new() };
    let mut direction = None;
    for key in columns.take_while(|key| *direction.get_or_insert(key.descending) == key.descending)
    {
        let column = usize::from(key.column);
        match keyset.bounds(condition, column) {
            Some(values)
                if !values.is_empty() && types.get(column).is_some_and(order::sorts_like_key) =>
            {
                keyset.found.push((column, values))
            }
            _ => break,
        }
    }
    let mut values = keyset.found.into_iter().map(|(_, mut args)| {
        args.dedup();
        if args.len() == 1 {
            args.remove(0)
        } else {
            Expr::MinMax { greatest: beyond == CompareOp::Lt, args }
        }
    });
    Some(RangeBound { value: values.next()?, inclusive: true, tail: values.collect() })
}

impl Keyset<'_> {
    /// Returns values of which one bounds a column, in the rows that pass the condition and have the bounds so far as their
    /// values. The list is empty if no such row exists.
    /// Returns `None` if the condition does not bound the column.
    fn bounds(&self, condition: &Expr, column: usize) -> Option<Vec<Expr>> {
        budget::step();
        match condition {
            Expr::Const(Datum::Bool(false), _) => Some(Vec::new()),
            Expr::And(parts) => {
                parts.iter().filter_map(|part| self.bounds(part, column)).min_by_key(Vec::len)
            }
            Expr::Or(parts) if parts.len() <= BRANCHES_MAX => Some(
                parts
                    .iter()
                    .map(|part| self.bounds(part, column))
                    .collect::<Option<Vec<_>>>()?
                    .concat(),
            ),
            Expr::Compare { op, left, right } => {
                let (compared_column, op, value, _) =
                    compared(self.types, *op, left, right, self.lowering)?;
                if op == self.beyond
                    && self
                        .found
                        .iter()
                        .any(|(known, values)| *known == compared_column && values.contains(&value))
                {
                    return Some(Vec::new());
                }
                (compared_column == column
                    && (op == CompareOp::Eq || op.or_equal() == self.beyond.or_equal()))
                .then(|| vec![value])
            }
            _ => None,
        }
    }
}
