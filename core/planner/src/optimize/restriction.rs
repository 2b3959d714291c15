//! Finds the conditions that restrict a key of an index, and converts their values to the type of the key.

use super::lower::Lowering;
use super::order;
use crate::catalog::descriptor::TableDescriptor;
use crate::catalog::index::FIRST_EXPRESSION;
use crate::catalog::stored::StoredSql;
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::functions::FunctionId;
use shardforge_value::types::DataType;
use shardforge_value::types::dimensions::stacked_type;
use shardforge_value::types::interval::Interval;

/// Largest number of rows that an IN list looks up by their keys. A longer list leads to a scan.
pub(super) const POINTS_MAX: usize = 10_000;
const TIMESTAMP_PLUS_INTERVAL: FunctionId = FunctionId(2032);
const STARTS_WITH: FunctionId = FunctionId(3696);

/// A condition that compares one column with a value that is the same for all rows.
pub(super) struct Restriction {
    /// Position in the list of conditions.
    pub(super) conjunct: usize,
    pub(super) column: usize,
    pub(super) kind: RestrictionKind,
    /// Whether the key range checks the condition completely. Otherwise the condition is checked on each row, too.
    pub(super) exact: bool,
}

pub(super) enum RestrictionKind {
    Compare(CompareOp, Expr),
    In(Vec<Expr>),
    /// `= ANY (array)`.
    Any(Expr),
    Null,
    NotNull,
}

/// Returns the restrictions of all columns.
pub(super) fn restrictions(
    table: KeyTypes<'_>,
    conjuncts: &[Expr],
    lowering: Lowering<'_>,
) -> Vec<Restriction> {
    let mut found = Vec::new();
    for (conjunct, expr) in conjuncts.iter().enumerate() {
        if let Some((column, kind, exact)) = restriction(table, expr, lowering) {
            found.push(Restriction { conjunct, column, kind, exact });
        } else if let Some((column, bounds)) =
            prefix_bounds(table, expr).or_else(|| time_bounds(expr, lowering))
        {
            for (op, value) in [CompareOp::Ge, CompareOp::Le].into_iter().zip(bounds) {
                let kind = value.map(|value| RestrictionKind::Compare(op, value));
                found.extend(kind.map(|kind| Restriction { conjunct, column, kind, exact: false }));
            }
        }
    }
    found.retain(|restriction| {
        table.get(restriction.column).is_some_and(|ty| match restriction.kind {
            RestrictionKind::Compare(op, _) if op != CompareOp::Eq => order::sorts_like_key(ty),
            _ => order::is_like_key(ty),
        })
    });
    found
}

/// Returns the column that a condition restricts, how it does so, and whether a key range checks the condition completely.
fn restriction(
    table: KeyTypes<'_>,
    expr: &Expr,
    lowering: Lowering<'_>,
) -> Option<(usize, RestrictionKind, bool)> {
    let is = |truth| RestrictionKind::Compare(CompareOp::Eq, Expr::constant(Datum::Bool(truth)));
    let (column, kind) = match expr {
        Expr::Compare { op, left, right } => {
            let (column, op, value, exact) = compared(table, *op, left, right, lowering)?;
            return Some((column, RestrictionKind::Compare(op, value), exact));
        }
        Expr::InList { expr, list, negated: false } if list.len() <= POINTS_MAX => {
            let column = widened_column(expr)?;
            let key =
                |value| Some(key_value(value, table.get(column)?, CompareOp::Eq, lowering)?.0);
            match list.as_slice() {
                [only] => (column, RestrictionKind::Compare(CompareOp::Eq, key(only)?)),
                _ => (column, RestrictionKind::In(list.iter().map(key).collect::<Option<_>>()?)),
            }
        }
        Expr::Or(parts) if parts.len() <= POINTS_MAX => any_of(table, parts, lowering)
            .map(|(column, list)| (column, RestrictionKind::In(list)))?,
        Expr::AnyAll { op: CompareOp::Eq, left, array, all: false } => {
            let column =
                column_of(left).filter(|column| gives_keys(array, table, *column, lowering))?;
            (column, RestrictionKind::Any((**array).clone()))
        }
        Expr::IsNull { expr, negated: true } => (column_of(expr)?, RestrictionKind::NotNull),
        Expr::IsNull { expr, negated: false } => (column_of(expr)?, RestrictionKind::Null),
        Expr::Column(column) => (*column, is(true)),
        Expr::Not(expr) => (column_of(expr)?, is(false)),
        Expr::IsBool { expr, value: Some(truth), negated: false } => (column_of(expr)?, is(*truth)),
        _ => return None, // restricts no key
    };
    Some((column, kind, true))
}

/// As [`column_of`], also through a cast of an integer to a wider one.
fn widened_column(expr: &Expr) -> Option<usize> {
    use DataType::{Int2, Int4, Int8};
    match expr {
        Expr::Cast { expr, from: Int2 | Int4, to: Int4 | Int8, .. } => column_of(expr),
        _ => column_of(expr),
    }
}

/// A column, and the inclusive lower and upper bound that a condition implies for it.
type ImpliedBounds = (usize, [Option<Expr>; 2]);

/// Returns the bounds of the texts that begin with the constant start of a pattern.
/// `name LIKE 'ab%'` gives `ab` and `ac`. Returns `None` if the pattern begins with a wildcard.
fn prefix_bounds(table: KeyTypes<'_>, condition: &Expr) -> Option<ImpliedBounds> {
    let (text, pattern, is_like) = match condition {
        Expr::Like { expr, pattern, escape: None, negated: false, case_insensitive: false } => {
            (&**expr, &**pattern, true)
        }
        Expr::Call { function: STARTS_WITH, args, .. } => (args.first()?, args.get(1)?, false),
        _ => return None,
    };
    let column = column_of(text).filter(|column| table.get(*column).is_some_and(is_text))?;
    let Expr::Const(pattern, _) = pattern else { return None };
    let mut rest = pattern.as_str()?.chars().take(256);
    let mut start = String::new();
    while let Some(next) = rest.next().filter(|next| !(is_like && matches!(next, '%' | '_'))) {
        start.push(if is_like && next == '\\' { rest.next()? } else { next });
    }
    let mut end = start.clone();
    let last = end.pop()?;
    end.push(char::from_u32(u32::from(last) + 1)?);
    Some((column, [start, end].map(|text| Some(Expr::constant(Datum::text(&text))))))
}

/// Returns bounds for a date or a local time that is compared with a finer type, as in `created > now()`. They are one day
/// wider than the value, because a time zone can repeat and omit times.
fn time_bounds(condition: &Expr, lowering: Lowering<'_>) -> Option<ImpliedBounds> {
    use DataType::{Date, Timestamp, Timestamptz};
    /// About 3,000 years in microseconds. The bounds of more distant values could overflow.
    const NEAR: i64 = 100_000_000_000_000_000;

    // Match the comparison of a column, cast to a finer type, with a value that does not depend on the row.
    let Expr::Compare { op, left, right } = condition else { return None };
    let (key, value, op) =
        if is_row_independent(right) { (left, right, *op) } else { (right, left, op.flipped()) };
    let Expr::Cast {
        expr,
        from: key_type @ (Date | Timestamp),
        to: finer @ (Timestamp | Timestamptz),
        ..
    } = &**key
    else {
        return None;
    };
    let column = column_of(expr)?;
    let (value, _) = key_value(value, finer, op, lowering)?;
    let cast = |expr, from: &DataType, to: &DataType| Expr::Cast {
        expr: Box::new(expr),
        from: from.clone(),
        to: to.clone(),
        explicit: true,
    };
    let moment = |micros| {
        Expr::constant(if *finer == Timestamp {
            Datum::Timestamp(micros)
        } else {
            Datum::Timestamptz(micros)
        })
    };

    // A bound is the value moved by some days, in the type of the column. A distant value gives an infinite bound.
    let bound = |days, infinity| {
        let is_near = [(CompareOp::Gt, -NEAR), (CompareOp::Lt, NEAR)]
            .map(|(op, end)| Expr::compare(op, value.clone(), moment(end)));
        let day = Expr::constant(Datum::Interval(Interval { days, ..Interval::default() }));
        let args = vec![cast(value.clone(), finer, &Timestamp), day];
        let moved = Expr::Call { function: TIMESTAMP_PLUS_INTERVAL, args, ty: Timestamp };
        let otherwise = Some(Box::new(Expr::constant(Datum::Timestamp(infinity))));
        cast(
            Expr::Case {
                operand: None,
                branches: vec![(Expr::And(is_near.into()), moved)],
                otherwise,
            },
            &Timestamp,
            key_type,
        )
    };
    let has_low = op.or_equal() != CompareOp::Le;
    let has_high = op.or_equal() != CompareOp::Ge;
    Some((column, [has_low.then(|| bound(-1, i64::MIN)), has_high.then(|| bound(1, i64::MAX))]))
}

/// Returns the column that a comparison restricts, the operator, the value, and whether the key range checks
/// the comparison completely.
pub(super) fn compared(
    table: KeyTypes<'_>,
    op: CompareOp,
    left: &Expr,
    right: &Expr,
    lowering: Lowering<'_>,
) -> Option<(usize, CompareOp, Expr, bool)> {
    let sides = [(left, right, op), (right, left, op.flipped())];
    sides.into_iter().find_map(|(column, value, op)| {
        let column = widened_column(column)?;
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
        Expr::Cast {
            expr,
            from: DataType::Varchar(_),
            to: DataType::Text | DataType::Varchar(None),
            ..
        } => column_of(expr),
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
pub(super) fn is_row_independent(value: &Expr) -> bool {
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
pub(super) fn key_value(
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
        Expr::Coalesce(args) | Expr::MinMax { args, .. } => type_of(args.first()?, lowering),
        Expr::Case { branches, .. } => type_of(&branches.first()?.1, lowering),
        Expr::Subscript { array, .. } => type_of(array, lowering)?.element(),
        Expr::Field { record, at } => match type_of(record, lowering)? {
            DataType::Row(ty) => ty.types().nth(*at).cloned(),
            _ => None,
        },
        _ => None, // not used as a key
    }
}

/// The types of a table's columns and of the expressions of one index.
#[derive(Clone, Copy)]
pub(super) struct KeyTypes<'a>(
    pub(super) &'a TableDescriptor,
    pub(super) &'a [(StoredSql, DataType)],
);

impl<'a> KeyTypes<'a> {
    pub(super) fn get(self, column: usize) -> Option<&'a DataType> {
        match column.checked_sub(FIRST_EXPRESSION.into()) {
            Some(at) => self.1.get(at).map(|(_, ty)| ty),
            None => self.0.columns.get(column).map(|column| &column.ty),
        }
    }
}
