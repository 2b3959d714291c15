//! Constant folding, and the volatility of expressions.

use std::sync::Arc;

use super::context::EvalContext;
use super::evaluation::eval;
use super::tree::Expr;
use crate::datum::Datum;
use crate::functions::{self, BindHook, Volatility};
use crate::types::DataType;
use crate::types::datetime::Zone;
use crate::types::dimensions::stacked_type;
use crate::types::type_table::oid;
use shardforge_base::{budget, work};

/// A value that is this much larger than its operands is not kept in a plan.
const GROWTH_BYTES_MAX: usize = 1 << 10;
/// The least work that a part counts as: if it fails, and if it is a call with other operands than machine numbers. So
/// planning stays short also if a function charges less than it costs.
const FAILED_UNITS: u64 = 500;
const CALL_UNITS: u64 = 20;

/// Replaces parts of an expression by their value if that is always the same: immutable functions with
/// constant arguments, and casts that depend only on their operand.
///
/// A part whose evaluation fails is kept, so that the error occurs only if the part is evaluated. Stable
/// functions are kept, too, because a plan can be used for several statements. So are parts that take long or
/// have a large value, because planning cannot pause and sessions keep their plans.
#[must_use]
pub fn const_fold(mut expr: Expr, context: &EvalContext<'_>) -> Expr {
    fold(&mut expr, context);
    expr
}

fn fold(expr: &mut Expr, context: &EvalContext<'_>) {
    for child in expr.children_mut() {
        fold(child, context);
    }
    simplify(expr);
    let is_constant = expr.each_child().all(|child| matches!(child, Expr::Const(..)));
    if !is_constant || expr.child(0).is_none() || !is_immutable(expr) {
        return;
    }
    // The work and the result of converting a literal are proportional to its text.
    let is_literal =
        matches!(&*expr, Expr::Cast { from: DataType::Unknown, to, .. } if to.typmod() == -1);
    if !is_literal && !budget::may_fold() {
        return;
    }
    let size = |operand: &Expr| match operand {
        Expr::Const(value, _) => value.size_bytes(),
        _ => 0, // excluded above
    };
    let given = expr.each_child().map(size).sum::<usize>();
    let began = work::total();
    let result = eval(expr, &[], context);
    let least = match (&result, &*expr) {
        (Err(_), _) => FAILED_UNITS,
        (_, Expr::Call { args, .. }) if !args.iter().all(is_machine_number) => CALL_UNITS,
        _ => 0, // a cast, a comparison or arithmetic
    };
    budget::folded(if is_literal { 0 } else { least.max(work::total() - began) });
    if let (Ok(value), Some(ty)) = (result, result_type(expr))
        && let grown = value.size_bytes().saturating_sub(given)
        && (is_literal || grown <= GROWTH_BYTES_MAX)
    {
        budget::build(grown);
        *expr = Expr::Const(value, ty);
    }
}

fn is_machine_number(expr: &Expr) -> bool {
    use Datum::{Float4, Float8, Int2, Int4, Int8};
    matches!(expr, Expr::Const(Int2(_) | Int4(_) | Int8(_) | Float4(_) | Float8(_), _))
}

/// Removes parts of `AND` and `OR` that do not affect the result. Tests of parameters become the first parts, because
/// a cached statement has them in the place of its literals.
fn simplify(expr: &mut Expr) {
    let (parts, decisive) = match expr {
        Expr::And(parts) => (parts, false),
        Expr::Or(parts) => (parts, true),
        _ => return, // no other expression is simplified
    };
    let is = |part: &Expr, value: bool| match part {
        Expr::Const(Datum::Bool(found), _) => *found == value,
        _ => false, // not a constant
    };
    if parts.iter().any(|part| is(part, decisive)) {
        *expr = Expr::Const(Datum::Bool(decisive), DataType::Bool);
        return;
    }
    parts.retain(|part| !is(part, !decisive));
    if parts.iter().skip(1).any(tests_parameters) {
        let (first, rest): (Vec<_>, _) = parts.drain(..).partition(tests_parameters);
        parts.extend(first.into_iter().chain(rest));
    }
    if parts.is_empty() {
        *expr = Expr::Const(Datum::Bool(!decisive), DataType::Bool);
    } else if parts.len() == 1
        && let Some(only) = parts.pop()
    {
        *expr = only;
    }
}

/// Whether an expression only compares parameters and constants. It cannot fail then.
fn tests_parameters(expr: &Expr) -> bool {
    match expr {
        Expr::Param(_) | Expr::Const(..) => true,
        Expr::Compare { .. }
        | Expr::IsNull { .. }
        | Expr::IsBool { .. }
        | Expr::InList { .. }
        | Expr::Not(_) => expr.each_child().all(tests_parameters),
        _ => false, // may read a row, or fail
    }
}

impl Expr {
    /// Whether the value depends only on the row, and not on the time or the session.
    #[must_use]
    pub fn is_lasting(&self) -> bool {
        let mut lasts = true;
        self.walk(&mut |part| {
            lasts &= match part {
                Self::Call { .. } | Self::Quantified { .. } => is_immutable(part),
                // PostgreSQL converts a literal when it parses the expression.
                Self::Cast { from: DataType::Unknown, to, .. } if to.category() != b'D' => true,
                Self::Cast { from, to, .. } => {
                    let is_float = matches!(from, DataType::Float4 | DataType::Float8);
                    is_float || matches!(from, DataType::Array(_)) || is_immutable_cast(from, to)
                }
                _ => true, // depends on its operands
            };
        });
        lasts
    }

    /// Whether the value may change between two evaluations in one statement, as for `random()` and
    /// `nextval`. Such an expression has to be evaluated for each row. A subquery that reads no outer row
    /// still runs once. Source: PostgreSQL, Function Volatility Categories.
    ///
    /// A part of the body of an [`Expr::Let`] that reads its values is volatile, so that it is not moved out of it.
    #[must_use]
    pub fn is_volatile(&self) -> bool {
        self.varies(false)
    }

    /// Whether it calls a routine.
    pub fn calls_routine(&self) -> bool {
        match self {
            Self::Call { function, .. } if function.is_routine() => true,
            Self::Quantified { test, .. } if test.calls_routine() => true,
            _ => self.each_child().any(Self::calls_routine),
        }
    }

    fn varies(&self, is_in_body: bool) -> bool {
        match self {
            Self::Local(_) => !is_in_body,
            Self::Deferred { is_volatile: true, .. } => true,
            Self::Quantified { test, .. } if test.varies(true) => true,
            Self::Let { values, body } => {
                values.iter().any(|value| value.varies(is_in_body)) || body.varies(true)
            }
            Self::Call { function, .. }
                if functions::by_id(*function)
                    .is_none_or(|def| def.volatility == Volatility::Volatile) =>
            {
                true
            }
            _ => self.each_child().any(|child| child.varies(is_in_body)),
        }
    }
}

fn is_immutable(expr: &Expr) -> bool {
    match expr {
        Expr::Call { function, .. } => {
            // A function that casts its arguments to text is stable only because of these casts, which are its children.
            functions::by_id(*function).is_some_and(|def| {
                def.volatility == Volatility::Immutable || def.hook == Some(BindHook::CastToText)
            })
        }
        Expr::Quantified { test, .. } => test.is_indexable(),
        Expr::Cast { expr, from, to, .. } => {
            // With `IntervalStyle = sql_standard`, a sign at the start applies to all fields.
            let is_signed_interval = *to == DataType::Interval
                && matches!(&**expr, Expr::Const(Datum::Text(text) | Datum::Char(text, _), _)
                    if text.trim_start().starts_with('-'));
            !is_signed_interval && is_immutable_cast(from, to)
        }
        Expr::Column(_) | Expr::Param(_) | Expr::Subquery(_) | Expr::Const(..) | Expr::Local(_) => {
            false
        }
        _ => true, // all other expressions are immutable
    }
}

/// Whether a cast always has the same result. Casts that use the time zone, the current date or names in the
/// catalog do not.
fn is_immutable_cast(from: &DataType, to: &DataType) -> bool {
    // The text of a range consists of those of its bounds.
    match (from, to) {
        (DataType::Range(_), DataType::Range(_)) => return true,
        // The number of an object does not depend on its name.
        (alias_type, DataType::Oid | DataType::Int4 | DataType::Int8)
        | (DataType::Oid | DataType::Int4 | DataType::Int8, alias_type)
            if alias_type.names_objects() =>
        {
            return true;
        }
        (DataType::Range(_), _) => return false,
        (_, DataType::Range(range_type)) => {
            return *from == DataType::Unknown
                && range_type.bound != DataType::Interval
                && is_immutable_cast(from, &range_type.bound);
        }
        _ => {}
    }
    let depends = |ty: &DataType| {
        matches!(
            ty,
            DataType::Timestamptz
                | DataType::Regclass
                | DataType::Regtype
                | DataType::Regproc
                | DataType::Reg(_)
                | DataType::Regnamespace
                | DataType::Regrole
        )
    };
    // The result of `'today'::date` changes every day.
    let reads_words = |ty: &DataType| {
        matches!(ty, DataType::Date | DataType::Time | DataType::Timestamp | DataType::Array(_))
    };
    // The text depends on settings such as `DateStyle`.
    let is_styled = matches!(
        from,
        DataType::Float4
            | DataType::Float8
            | DataType::Bytea
            | DataType::Date
            | DataType::Timestamp
            | DataType::Interval
    );
    let styled_text = (is_styled || from.is_geometric()) && to.is_string();
    // `xmloption` decides which texts are valid XML.
    let words = from.is_string() && (reads_words(to) || to.oid() == oid::XML);
    // The text of these types contains dates or times.
    let has_times = |ty: &DataType| {
        matches!(ty, DataType::Row(_))
            || matches!(ty.oid(), 1266 | 3908 | 3910 | 3912 | 4533..=4535)
    };
    let changing = depends(from)
        || from.names_search_objects()
        || has_times(from)
        || has_times(to)
        || depends(to)
        || styled_text
        || words;
    !changing && !matches!(from, DataType::Array(_))
}

/// Returns the type of the constant that replaces an expression, or `None` if it cannot be determined.
fn result_type(expr: &Expr) -> Option<DataType> {
    let of_first = |args: &[Expr]| match args.first() {
        Some(Expr::Const(_, ty)) => Some(ty.clone()),
        _ => None, // unknown type
    };
    match expr {
        Expr::Call { ty, .. } | Expr::Cast { to: ty, .. } => Some(ty.clone()),
        Expr::Compare { .. }
        | Expr::And(_)
        | Expr::Or(_)
        | Expr::Not(_)
        | Expr::InList { .. }
        | Expr::Like { .. }
        | Expr::Regex { .. }
        | Expr::IsNull { .. }
        | Expr::IsBool { .. }
        | Expr::IsDistinct { .. }
        | Expr::AnyAll { .. }
        | Expr::Quantified { .. } => Some(DataType::Bool),
        Expr::Array { element, .. } => Some(stacked_type(element)),
        Expr::Coalesce(args) | Expr::MinMax { args, .. } => of_first(args),
        Expr::NullIf(first, _) => of_first(std::slice::from_ref(first)),
        Expr::Case { branches, .. } => match branches.first() {
            Some((_, Expr::Const(_, ty))) => Some(ty.clone()),
            _ => None, // unknown type
        },
        Expr::Subscript { array, .. } => match &**array {
            Expr::Const(_, ty) => ty.element(),
            _ => None, // unknown type
        },
        Expr::Slice { array, .. } => of_first(std::slice::from_ref(array)),
        Expr::Row { ty, .. } => Some(DataType::Row(Arc::clone(ty))),
        Expr::Field { record, at } => match &**record {
            Expr::Const(_, DataType::Row(ty)) => ty.fields.get(*at).map(|(_, ty)| ty.clone()),
            _ => None, // unknown type
        },
        Expr::Const(..)
        | Expr::Column(_)
        | Expr::Param(_)
        | Expr::Subquery(_)
        | Expr::Deferred { .. }
        | Expr::Error(_)
        | Expr::Local(_)
        | Expr::Let { .. } => None,
    }
}

impl Expr {
    /// Whether the value for a row is the same in all sessions and at all times. Literals of dates and times must be in
    /// the ISO format, and have an offset if their type needs one.
    pub fn is_indexable(&self) -> bool {
        match self {
            Self::Cast { expr, from: DataType::Unknown, to, .. } => {
                let Self::Const(value @ (Datum::Text(text) | Datum::Char(text, _)), _) = &**expr
                else {
                    return false;
                };
                let read = |offset, transaction_time| {
                    super::cast::cast(
                        value,
                        &DataType::Unknown,
                        to,
                        true,
                        &EvalContext { transaction_time, ..EvalContext::new(&Zone::fixed(offset)) },
                    )
                    .ok()
                };
                let is_iso = to.category() != b'D'
                    || !text.contains(['-', '/', '.'])
                    || text.bytes().take(4).all(|byte| byte.is_ascii_digit());
                is_iso && read(0, 0).is_some() && read(0, 0) == read(3_600, 1 << 40)
            }
            // The name of a built-in object is a constant already. Other names depend on the search path.
            Self::Cast { from, to, .. } if from.is_string() && to.names_search_objects() => false,
            Self::Cast { from: DataType::Enum(_), .. }
            | Self::Cast { to: DataType::Enum(_), .. } => false,
            Self::Cast { expr, from, to, .. } => {
                is_immutable_cast(
                    from.element().as_ref().unwrap_or(from),
                    to.element().as_ref().unwrap_or(to),
                ) && expr.is_indexable()
            }
            Self::Call { .. } | Self::Quantified { .. } if !is_immutable(self) => false,
            _ => self.each_child().all(Self::is_indexable),
        }
    }
}
