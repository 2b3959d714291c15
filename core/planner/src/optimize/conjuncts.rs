//! Splits conditions at their ANDs, and moves them between operators.

use super::restriction::{column_of, is_row_independent};
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::functions;
use shardforge_value::types::DataType;

/// Appends the parts of a condition that all have to be true.
pub(super) fn split(expr: Expr, into: &mut Vec<Expr>) {
    match expr {
        Expr::And(parts) => {
            for part in parts {
                split(part, into);
            }
        }
        other if other.is_true() => {}
        other => into.push(other),
    }
}

/// Joins conditions with AND. Returns `None` if there are none.
pub(super) fn join(mut parts: Vec<Expr>) -> Option<Expr> {
    match parts.len() {
        0 => None,
        1 => parts.pop(),
        _ => Some(Expr::And(parts)),
    }
}

/// Whether all columns that an expression reads are in `range`.
pub(super) fn reads_only(expr: &Expr, range: std::ops::Range<usize>) -> bool {
    expr.columns().iter().all(|column| range.contains(column))
}

/// Subtracts `by` from the numbers of all columns in an expression.
pub(super) fn shift_down(expr: &mut Expr, by: usize) {
    if let Expr::Column(index) = expr {
        assert!(by <= *index, "a column of the left side on the right");
        *index -= by;
        return;
    }
    for child in expr.children_mut() {
        shift_down(child, by);
    }
}

/// Returns the expression with its columns renumbered by `place`.
pub(super) fn renamed(mut expr: Expr, place: &impl Fn(usize) -> usize) -> Expr {
    rename(&mut expr, place);
    expr
}

fn rename(expr: &mut Expr, place: &impl Fn(usize) -> usize) {
    if let Expr::Column(index) = expr {
        *index = place(*index);
        return;
    }
    for child in expr.children_mut() {
        rename(child, place);
    }
}

/// Replaces each column by the expression that computes it. Returns `None` if one of them is more than a
/// column, constant or parameter.
pub(super) fn through(expr: &Expr, exprs: &[Expr]) -> Option<Expr> {
    let simple = |column: &usize| {
        matches!(exprs.get(*column), Some(Expr::Column(_) | Expr::Const(..) | Expr::Param(_)))
    };
    if !expr.columns().iter().all(simple) {
        return None;
    }
    let mut expr = expr.clone();
    substitute(&mut expr, exprs);
    Some(expr)
}

/// Replaces each column by the element of `exprs` at its position. Columns beyond `exprs` stay.
pub(super) fn substitute(expr: &mut Expr, exprs: &[Expr]) {
    if let Expr::Column(index) = expr {
        if let Some(source) = exprs.get(*index) {
            *expr = source.clone();
        }
        return;
    }
    for child in expr.children_mut() {
        substitute(child, exprs);
    }
}

/// Marks the columns that an expression reads.
pub(super) fn mark(expr: &Expr, needed: &mut [bool]) {
    for column in expr.columns() {
        if let Some(slot) = needed.get_mut(column) {
            *slot = true;
        }
    }
}

/// Whether a part of an expression passes a test.
pub(super) fn contains(expr: &Expr, test: impl Fn(&Expr) -> bool) -> bool {
    let mut found = false;
    expr.walk(&mut |part| found |= test(part));
    found
}

/// Whether an expression may be evaluated for more rows than the statement asks for: no value of a row makes it
/// fail.
pub(super) fn is_harmless(expr: &Expr) -> bool {
    !expr.is_volatile()
        && !contains(expr, |part| match part {
            Expr::Column(_)
            | Expr::Compare { .. }
            | Expr::And(_)
            | Expr::Or(_)
            | Expr::Not(_)
            | Expr::IsNull { .. }
            | Expr::InList { .. }
            | Expr::Case { .. }
            | Expr::Coalesce(_)
            | Expr::IsBool { .. }
            | Expr::AnyAll { .. }
            | Expr::Like { escape: None, .. }
            | Expr::Cast { from: DataType::Date, to: DataType::Timestamp, .. }
            | Expr::Cast { to: DataType::Char(None), .. }
            | Expr::Cast { to: DataType::Text, .. }
            | Expr::Cast {
                from: DataType::Int2 | DataType::Int4 | DataType::Int8,
                to: DataType::Int8 | DataType::Numeric { precision: None },
                ..
            } => false,
            Expr::Call { function, ty: DataType::Numeric { .. }, .. }
                if matches!(functions::operator_of(*function, 2), Some("+" | "-" | "*")) =>
            {
                false
            }
            _ => !part.columns().is_empty(),
        })
}

/// Adds the columns that some expressions read.
pub(super) fn marked(exprs: &[Expr], mut needed: Vec<bool>) -> Vec<bool> {
    exprs.iter().for_each(|expr| mark(expr, &mut needed));
    needed
}

/// Returns the column to which a condition gives one value for all rows.
pub(super) fn fixed_column(condition: &Expr) -> Option<usize> {
    let Expr::Compare { op: CompareOp::Eq, left, right } = condition else { return None };
    [(left, right), (right, left)]
        .into_iter()
        .find_map(|(key, value)| column_of(key).filter(|_| is_row_independent(value)))
}

/// As [`through`], but a column may be any small expression that always has the same value and needs no subquery.
pub(super) fn through_computed(expr: &Expr, exprs: &[Expr]) -> Option<Expr> {
    const NODES_MAX: usize = 32;
    through(expr, exprs).or_else(|| {
        let mut nodes = 0;
        let mut is_plain = true;
        expr.walk(&mut |part| {
            let source = if let Expr::Column(at) = part {
                exprs.get(*at).filter(|_| nodes <= NODES_MAX)
            } else {
                None
            };
            source.into_iter().for_each(|source| {
                source.walk(&mut |part| {
                    nodes += 1;
                    is_plain &= !matches!(part, Expr::Deferred { .. } | Expr::Let { .. })
                        && !matches!(part, Expr::Call { function, .. } if function.is_routine());
                })
            });
        });
        let mut moved = (is_plain && nodes <= NODES_MAX).then(|| expr.clone())?;
        substitute(&mut moved, exprs);
        (!moved.is_volatile()).then_some(moved)
    })
}
