//! Index selection: chooses the index that a table's conditions restrict.

use super::lower::Lowering;
use super::order::{self};
use crate::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use crate::catalog::index::FIRST_EXPRESSION;
use crate::catalog::stored::StoredSql;
use crate::plan::{Access, RangeBound};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::types::DataType;
use shardforge_value::types::dimensions::stacked_type;

/// Largest number of rows that an IN list looks up by their keys. A longer list leads to a scan.
const POINTS_MAX: usize = 10_000;
/// The same for an index that is not unique. Each value is then a request of its own.
const SPANS_MAX: usize = 1_000;

/// A condition that compares one column with a value that is the same for all rows.
struct Restriction {
    /// Position in the list of conditions.
    conjunct: usize,
    column: usize,
    kind: RestrictionKind,
    /// Whether the key range checks the condition completely. Otherwise the condition is checked on each row,
    /// too.
    exact: bool,
}

enum RestrictionKind {
    Compare(CompareOp, Expr),
    In(Vec<Expr>),
    /// `= ANY (array)`.
    Any(Expr),
    NotNull,
}

/// A possible access to a table.
pub(super) struct AccessPath {
    /// The access with the highest score is chosen.
    pub(super) score: usize,
    pub(super) access: Access,
    /// Positions of the conditions that the access checks completely.
    pub(super) used: Vec<usize>,
    pub(super) reverse: bool,
}

/// Returns the best access through one index. The primary key is tried first and therefore wins a tie.
fn index_access(index: &IndexDescriptor, at: usize, restrictions: &[Restriction]) -> AccessPath {
    let path = |score, access, used| AccessPath { score, access, used, reverse: false };
    let mut prefix = Vec::new();
    let mut used = Vec::new();
    for key in &index.columns {
        let equal = restrictions.iter().find_map(|r| match &r.kind {
            RestrictionKind::Compare(CompareOp::Eq, value)
                if r.column == usize::from(key.column) =>
            {
                Some((r.conjunct, value.clone()))
            }
            _ => None,
        });
        let Some((conjunct, value)) = equal else { break };
        prefix.push(value);
        used.push(conjunct);
    }
    let count = prefix.len();
    let Some(next) = index.columns.get(count).map(|key| usize::from(key.column)) else {
        return match index.unique {
            true => path(10_000, Access::Points { index: at, keys: vec![prefix] }, used),
            false => {
                let (low, high, not_null) = (None, None, false);
                let access = Access::Range { index: at, prefix, low, high, not_null };
                path(count * 100, access, used)
            }
        };
    };
    let whole = index.unique && count + 1 == index.columns.len();
    if let Some((conjunct, list)) = in_list(restrictions, next)
        && (whole || list.len() <= SPANS_MAX)
    {
        let key = |value: &Expr| prefix.iter().cloned().chain([value.clone()]).collect();
        let keys = list.iter().map(key).collect();
        used.push(conjunct);
        return match whole {
            true => path(9_000, Access::Points { index: at, keys }, used),
            false => path(count * 100 + 50, Access::Prefixes { index: at, prefixes: keys }, used),
        };
    }
    if let Some((conjunct, array)) = any_of_array(restrictions, next) {
        used.push(conjunct);
        let score = if whole { 9_000 } else { count * 100 + 50 };
        return path(score, Access::AnyOf { index: at, prefix, array: array.clone() }, used);
    }
    let low = bound(restrictions, next, [CompareOp::Ge, CompareOp::Gt], &mut used);
    let high = bound(restrictions, next, [CompareOp::Le, CompareOp::Lt], &mut used);
    let known = used.len();
    let not_null = restrictions
        .iter()
        .filter(|r| r.column == next && matches!(r.kind, RestrictionKind::NotNull));
    used.extend(not_null.map(|r| r.conjunct));
    let not_null = known < used.len();
    let ends = usize::from(low.is_some()) + usize::from(high.is_some());
    let access = Access::Range { index: at, prefix, low, high, not_null };
    path(count * 100 + ends * 10, access, used)
}

fn in_list(restrictions: &[Restriction], column: usize) -> Option<(usize, &Vec<Expr>)> {
    restrictions.iter().find_map(|r| match &r.kind {
        RestrictionKind::In(list) if r.column == column => Some((r.conjunct, list)),
        _ => None,
    })
}

fn any_of_array(restrictions: &[Restriction], column: usize) -> Option<(usize, &Expr)> {
    restrictions.iter().find_map(|r| match &r.kind {
        RestrictionKind::Any(array) if r.column == column => Some((r.conjunct, array)),
        _ => None,
    })
}

fn bound(
    restrictions: &[Restriction],
    column: usize,
    [inclusive, exclusive]: [CompareOp; 2],
    used: &mut Vec<usize>,
) -> Option<RangeBound> {
    restrictions.iter().filter(|r| r.column == column).find_map(|r| match &r.kind {
        RestrictionKind::Compare(op, value) if *op == inclusive || *op == exclusive => {
            if r.exact {
                used.push(r.conjunct);
            }
            Some(RangeBound { value: value.clone(), inclusive: *op == inclusive })
        }
        _ => None,
    })
}

fn restrictions(
    table: KeyTypes<'_>,
    conjuncts: &[Expr],
    lowering: Lowering<'_>,
) -> Vec<Restriction> {
    let mut found = Vec::new();
    for (conjunct, expr) in conjuncts.iter().enumerate() {
        let restriction =
            match expr {
                Expr::Compare { op, left, right } => compared(table, *op, left, right, lowering)
                    .map(|(column, op, value, exact)| Restriction {
                        conjunct,
                        column,
                        kind: RestrictionKind::Compare(op, value),
                        exact,
                    }),
                Expr::InList { expr, list, negated: false } if list.len() <= POINTS_MAX => {
                    column_of(expr).and_then(|column| {
                        let ty = table.get(column)?;
                        let list = list
                            .iter()
                            .map(|value| Some(key_value(value, ty, CompareOp::Eq, lowering)?.0))
                            .collect::<Option<Vec<_>>>()?;
                        let kind = RestrictionKind::In(list);
                        Some(Restriction { conjunct, column, kind, exact: true })
                    })
                }
                Expr::Or(parts) if parts.len() <= POINTS_MAX => {
                    any_of(table, parts, lowering).map(|(column, list)| {
                        let kind = RestrictionKind::In(list);
                        Restriction { conjunct, column, kind, exact: true }
                    })
                }
                Expr::AnyAll { op: CompareOp::Eq, left, array, all: false } => column_of(left)
                    .filter(|column| gives_keys(array, table, *column, lowering))
                    .map(|column| {
                        let kind = RestrictionKind::Any((**array).clone());
                        Restriction { conjunct, column, kind, exact: true }
                    }),
                Expr::IsNull { expr, negated: true } => column_of(expr).map(|column| {
                    let kind = RestrictionKind::NotNull;
                    Restriction { conjunct, column, kind, exact: true }
                }),
                _ => None, // restricts no key
            };
        let is_like_key = |r: &Restriction| table.get(r.column).is_some_and(order::is_like_key);
        found.extend(restriction.filter(is_like_key));
    }
    found
}

/// Returns the column that a comparison restricts, the operator, the value, and whether the key range checks
/// the comparison completely.
fn compared(
    table: KeyTypes<'_>,
    op: CompareOp,
    left: &Expr,
    right: &Expr,
    lowering: Lowering<'_>,
) -> Option<(usize, CompareOp, Expr, bool)> {
    let sides = [(left, right, op), (right, left, op.flipped())];
    sides.into_iter().find_map(|(column, value, op)| {
        let column = column_of(column)?;
        let ty = table.get(column)?;
        let (value, exact) = key_value(value, ty, op, lowering)?;
        Some((column, if exact { op } else { op.or_equal() }, value, exact))
    })
}

/// Returns the column and its values if all parts of an OR compare the same column with a value.
fn any_of(
    table: KeyTypes<'_>,
    parts: &[Expr],
    lowering: Lowering<'_>,
) -> Option<(usize, Vec<Expr>)> {
    let mut list = Vec::with_capacity(parts.len());
    let mut known = None;
    for part in parts {
        let Expr::Compare { op: CompareOp::Eq, left, right } = part else { return None };
        let (column, _, value, _) = compared(table, CompareOp::Eq, left, right, lowering)?;
        if *known.get_or_insert(column) != column {
            return None;
        }
        list.push(value);
    }
    Some((known?, list))
}

/// Returns the column if an expression is one. A cast from `varchar` to `text` does not matter, because both
/// are stored in the same form.
pub(super) fn column_of(expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Column(index) => Some(*index),
        Expr::Cast { expr, from: DataType::Varchar(_), to: DataType::Text, .. } => column_of(expr),
        _ => None,
    }
}

/// Whether an array can supply keys for a column: it is the same for all rows, and its elements have the
/// column's type.
fn gives_keys(array: &Expr, table: KeyTypes<'_>, column: usize, lowering: Lowering<'_>) -> bool {
    let element = match array {
        Expr::Array { element, .. } => stacked_type(element).element(),
        _ => type_of(array, lowering).and_then(|ty| ty.element()),
    };
    let (Some(element), Some(column)) = (element, table.get(column)) else { return false };
    let is_integer = |ty: &DataType| matches!(ty, DataType::Int2 | DataType::Int4 | DataType::Int8);
    let fits = element.oid() == column.oid()
        || (is_text(&element) && is_text(column))
        || (is_integer(&element) && is_integer(column));
    fits && is_row_independent(array)
}

/// Whether a value can be computed before the scan begins.
fn is_row_independent(value: &Expr) -> bool {
    let mut decided = !value.is_volatile();
    value.walk(&mut |part| decided &= !matches!(part, Expr::Column(_) | Expr::Subquery(_)));
    decided
}

fn is_text(ty: &DataType) -> bool {
    matches!(ty, DataType::Text | DataType::Varchar(_))
}

/// Converts a value to a key of the column's type. Returns `None` if it depends on the row or if its type has
/// other comparison rules. The flag is false if the key range may contain one value too many, which can
/// happen with `<` and `>`.
fn key_value(
    value: &Expr,
    column: &DataType,
    op: CompareOp,
    lowering: Lowering<'_>,
) -> Option<(Expr, bool)> {
    if op == CompareOp::Ne || !is_row_independent(value) {
        return None;
    }
    let ty = type_of(value, lowering)?;
    if ty.oid() == column.oid() || (is_text(&ty) && is_text(column)) {
        return Some((value.clone(), true));
    }
    let (low, high) = match column {
        DataType::Int2 => (i64::from(i16::MIN), i64::from(i16::MAX)),
        DataType::Int4 => (i64::from(i32::MIN), i64::from(i32::MAX)),
        DataType::Int8 => (i64::MIN, i64::MAX),
        _ => return None,
    };
    if !matches!(ty, DataType::Int2 | DataType::Int4 | DataType::Int8) {
        return None;
    }
    if let Expr::Const(datum, _) = value {
        let number = datum.as_i64().filter(|number| low <= *number && *number <= high)?;
        let datum = match column {
            DataType::Int2 => Datum::Int2(i16::try_from(number).ok()?),
            DataType::Int4 => Datum::Int4(i32::try_from(number).ok()?),
            _ => Datum::Int8(number), // int8 is the only integer type left
        };
        return Some((Expr::Const(datum, column.clone()), true));
    }
    let value_is_int2 = ty == DataType::Int2;
    let cast =
        Expr::Cast { expr: Box::new(value.clone()), from: ty, to: column.clone(), explicit: true };
    let fits = match column {
        DataType::Int8 => true,
        DataType::Int4 => value_is_int2,
        _ => false,
    };
    if fits {
        return Some((cast, true));
    }
    let constant = |number| Expr::Const(Datum::Int8(number), DataType::Int8);
    let below = Expr::compare(CompareOp::Lt, value.clone(), constant(low));
    let above = Expr::compare(CompareOp::Gt, value.clone(), constant(high));
    let end = |number| Expr::Cast {
        expr: Box::new(constant(number)),
        from: DataType::Int8,
        to: column.clone(),
        explicit: true,
    };
    // The value may be outside of the column's range. Then a null key finds no rows, and the smallest or
    // largest value of the column's type finds all.
    let null = || Expr::Const(Datum::Null, column.clone());
    let (branches, exact) = match op {
        CompareOp::Eq => (vec![(below, null()), (above, null())], true),
        CompareOp::Ge | CompareOp::Gt => {
            (vec![(below, end(low)), (above, null())], op == CompareOp::Ge)
        }
        CompareOp::Le | CompareOp::Lt => {
            (vec![(below, null()), (above, end(high))], op == CompareOp::Le)
        }
        CompareOp::Ne => return None,
    };
    Some((Expr::Case { operand: None, branches, otherwise: Some(Box::new(cast)) }, exact))
}

/// Returns the type of an expression without columns, or `None` for kinds that are not used as keys.
fn type_of(expr: &Expr, lowering: Lowering<'_>) -> Option<DataType> {
    match expr {
        Expr::Const(_, ty) | Expr::Cast { to: ty, .. } | Expr::Call { ty, .. } => Some(ty.clone()),
        Expr::Param(index) => lowering.parameter_type(*index),
        Expr::Field { record, at } => match type_of(record, lowering)? {
            DataType::Row(ty) => ty.types().nth(*at).cloned(),
            _ => None,
        },
        _ => None, // not used as a key
    }
}

/// The types of a table's columns and of the expressions of one index.
#[derive(Clone, Copy)]
struct KeyTypes<'a>(&'a TableDescriptor, &'a [(StoredSql, DataType)]);

impl<'a> KeyTypes<'a> {
    fn get(self, column: usize) -> Option<&'a DataType> {
        match column.checked_sub(FIRST_EXPRESSION.into()) {
            Some(at) => self.1.get(at).map(|(_, ty)| ty),
            None => self.0.columns.get(column).map(|column| &column.ty),
        }
    }
}

/// Returns the access through a partial or expression index. `None` if it may lack rows of the result.
fn computed_access(
    table: &TableDescriptor,
    at: usize,
    conjuncts: &[Expr],
    lowering: Lowering<'_>,
) -> Option<AccessPath> {
    let index = &table.indexes[at];
    let bound = index.options.bound.0.get().filter(|_| index.options.has_entries())?;
    let mut conjuncts: Vec<Expr> = conjuncts.iter().map(Expr::normalized).collect();
    if bound
        .predicate
        .as_ref()
        .is_some_and(|needed| !Expr::And(conjuncts.clone()).implies(&needed.normalized()))
    {
        return None;
    }
    let keys: Vec<Expr> = bound.expressions.iter().map(Expr::normalized).collect();
    for operand in conjuncts.iter_mut().flat_map(Expr::children_mut) {
        if let Some(at) = keys.iter().position(|key| key.is_identical(operand)) {
            *operand = Expr::Column(usize::from(FIRST_EXPRESSION) + at);
        }
    }
    let path = index_access(
        index,
        at,
        &restrictions(KeyTypes(table, &index.options.expressions), &conjuncts, lowering),
    );
    Some(AccessPath { score: path.score + usize::from(bound.predicate.is_some()), ..path })
}

/// Returns a way to read the table for each index that may be used.
pub(super) fn paths(
    table: &TableDescriptor,
    conjuncts: &[Expr],
    lowering: Lowering<'_>,
) -> Vec<AccessPath> {
    let restrictions = restrictions(KeyTypes(table, &[]), conjuncts, lowering);
    let path = |(at, index): (usize, &IndexDescriptor)| match index.options.is_plain() {
        true => Some(index_access(index, at, &restrictions)),
        false => computed_access(table, at, conjuncts, lowering),
    };
    table.indexes.iter().enumerate().filter_map(path).collect()
}
