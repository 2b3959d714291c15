//! Equality of expressions. Equal expressions can replace each other, for example as keys of GROUP BY.
//!
//! SQL's `=` is too weak for their constants: `1.0` and `1.00`, or `'1 mon'` and `'30 days'`, give different results.

use super::tree::Expr;
use crate::datum::Datum;

impl PartialEq for Expr {
    fn eq(&self, other: &Self) -> bool {
        has_same_root(self, other) && self.each_child().eq(other.each_child())
    }
}

impl Eq for Expr {}

/// Whether two expressions are equal apart from their operands.
fn has_same_root(one: &Expr, other: &Expr) -> bool {
    macro_rules! same {
        ($pattern:pat $(if $guard:expr)?) => {
            matches!(other, $pattern $(if $guard)?)
        };
    }
    match one {
        Expr::Const(value, ty) => same!(Expr::Const(v, t) if t == ty && is_identical(v, value)),
        Expr::Column(at) => same!(Expr::Column(a) if a == at),
        Expr::Param(at) => same!(Expr::Param(a) if a == at),
        Expr::Local(at) => same!(Expr::Local(a) if a == at),
        Expr::Deferred { number, .. } => same!(Expr::Deferred { number: n, .. } if n == number),
        Expr::Error(error) => same!(Expr::Error(e) if e == error),
        Expr::Let { .. } => same!(Expr::Let { .. }),
        Expr::Subquery(at) => same!(Expr::Subquery(a) if a == at),
        Expr::Call { function, ty, args: _ } => {
            same!(Expr::Call { function: f, ty: t, .. } if f == function && t == ty)
        }
        Expr::Compare { op, .. } => same!(Expr::Compare { op: o, .. } if o == op),
        Expr::And(_) | Expr::Or(_) | Expr::Not(_) | Expr::Coalesce(_) | Expr::NullIf(..) => {
            std::mem::discriminant(one) == std::mem::discriminant(other)
        }
        Expr::Case { operand, otherwise, branches: _ } => {
            same!(Expr::Case { operand: o, otherwise: e, .. } if o.is_some() == operand.is_some() && e.is_some() == otherwise.is_some())
        }
        Expr::MinMax { greatest, args: _ } => {
            same!(Expr::MinMax { greatest: g, .. } if g == greatest)
        }
        Expr::Cast { from, to, explicit, expr: _ } => {
            same!(Expr::Cast { from: f, to: t, explicit: e, .. } if (f, t, e) == (from, to, explicit))
        }
        Expr::InList { negated, .. } => same!(Expr::InList { negated: n, .. } if n == negated),
        Expr::Like { negated, case_insensitive, .. } => {
            same!(Expr::Like { negated: n, case_insensitive: c, .. } if (n, c) == (negated, case_insensitive))
        }
        Expr::Regex { negated, case_insensitive, .. } => {
            same!(Expr::Regex { negated: n, case_insensitive: c, .. } if (n, c) == (negated, case_insensitive))
        }
        Expr::IsNull { negated, .. } => same!(Expr::IsNull { negated: n, .. } if n == negated),
        Expr::IsBool { value, negated, .. } => {
            same!(Expr::IsBool { value: v, negated: n, .. } if (v, n) == (value, negated))
        }
        Expr::IsDistinct { negated, .. } => {
            same!(Expr::IsDistinct { negated: n, .. } if n == negated)
        }
        Expr::AnyAll { op, all, .. } => {
            same!(Expr::AnyAll { op: o, all: a, .. } if (o, a) == (op, all))
        }
        Expr::Quantified { test, all, .. } => {
            same!(Expr::Quantified { test: t, all: a, .. } if (t, a) == (test, all))
        }
        Expr::Array { element, .. } => same!(Expr::Array { element: e, .. } if e == element),
        Expr::Subscript { base, .. } => same!(Expr::Subscript { base: b, .. } if b == base),
        Expr::Row { ty, is_whole, .. } => {
            same!(Expr::Row { ty: t, is_whole: w, .. } if (t, w) == (ty, is_whole))
        }
        Expr::Field { at, .. } => same!(Expr::Field { at: a, .. } if a == at),
        Expr::Slice { low, .. } => {
            same!(Expr::Slice { low: l, .. } if l.is_some() == low.is_some())
        }
    }
}

/// Whether no function can distinguish two lists of values with the same types.
pub fn are_identical(one: &[Datum], other: &[Datum]) -> bool {
    one.len() == other.len() && one.iter().zip(other).all(|(a, b)| is_identical(a, b))
}

/// Whether no function can distinguish two values of one type.
pub fn is_identical(one: &Datum, other: &Datum) -> bool {
    let all = are_identical;
    match (one, other) {
        (Datum::Float4(a), Datum::Float4(b)) => a.to_bits() == b.to_bits(),
        (Datum::Float8(a), Datum::Float8(b)) => a.to_bits() == b.to_bits(),
        (Datum::Numeric(a), Datum::Numeric(b)) => a.dscale() == b.dscale() && one == other,
        (Datum::Interval(a), Datum::Interval(b)) => {
            (a.months, a.days, a.micros) == (b.months, b.days, b.micros)
        }
        (Datum::Char(..), _) | (_, Datum::Char(..)) => {
            one == other && one.blanks() == other.blanks()
        }
        (Datum::Json(a), Datum::Json(b)) => a == b,
        (Datum::Array(a), Datum::Array(b)) => {
            a.lengths == b.lengths && a.lows == b.lows && all(&a.items, &b.items)
        }
        (Datum::Record(a), Datum::Record(b)) => all(&a.values, &b.values),
        (Datum::Compound(a), Datum::Compound(b)) => all(&a.parts, &b.parts),
        _ => one == other, // a value of these types has only one form
    }
}
