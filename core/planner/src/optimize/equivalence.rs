//! Carries values across equalities: `a.x = b.y AND a.x = 1` implies `b.y = 1`.

use super::restriction::{column_of, is_row_independent};
use shardforge_base::budget;
use shardforge_value::expr::{CompareOp, Expr};

/// The most conditions that are added to one join.
const DERIVED_MAX: usize = 32;

/// Returns the operands of an equality in both orders.
pub(super) fn operands(condition: &Expr) -> impl Iterator<Item = (&Expr, &Expr)> {
    let pairs = match condition {
        Expr::Compare { op: CompareOp::Eq, left, right } => {
            Some([(&**left, &**right), (right, left)])
        }
        _ => None,
    };
    pairs.into_iter().flatten()
}

/// Returns further conditions that hold wherever `conditions` and `known` do. Each gives a value to a column that has none.
pub(super) fn derived(conditions: &[Expr], known: &[Expr]) -> Vec<Expr> {
    let all = || {
        conditions
            .iter()
            .chain(known)
            .flat_map(operands)
            .filter_map(|(key, value)| Some((column_of(key)?, value)))
    };
    let equal: Vec<_> =
        all().filter_map(|(column, key)| Some((column, column_of(key)?, key))).collect();
    let mut values: Vec<_> =
        all().filter(|(_, value)| !equal.is_empty() && is_row_independent(value)).collect();
    let mut added = Vec::new();
    let mut next = 0;
    while let Some(&(column, value)) = values.get(next).filter(|_| added.len() < DERIVED_MAX) {
        budget::search(equal.len());
        for (_, second, key) in equal.iter().filter(|(first, ..)| *first == column) {
            budget::search(values.len());
            if !values.iter().any(|(known, _)| known == second) {
                values.push((*second, value));
                added.push(Expr::compare(CompareOp::Eq, (*key).clone(), value.clone()));
            }
        }
        next += 1;
    }
    added
}
