//! Compares expressions, to decide whether a partial or expression index applies.

use super::context::EvalContext;
use super::evaluation::eval;
use super::fold::const_fold;
use super::tree::{CompareOp, Expr};
use crate::datum::Datum;
use crate::types::DataType;
use crate::types::datetime::Zone;
use shardforge_base::budget;

impl Expr {
    /// Returns a form in which explicit and implicit casts are equal, and `x = true` is `x`.
    pub fn normalized(&self) -> Self {
        let mut copy = self.clone();
        let zone = Zone::default();
        let context = EvalContext::new(&zone);
        copy.read_literals(&context);
        let mut copy = const_fold(copy, &context);
        copy.normalize();
        copy
    }

    /// Converts the literals that have the same value in all sessions. An index contains them as constants.
    fn read_literals(&mut self, context: &EvalContext<'_>) {
        if let Self::Cast { from: DataType::Unknown, to, .. } = &*self
            && (to.category() == b'D'
                || to
                    .element()
                    .is_some_and(|element| element.is_string() || element.category() == b'N'))
            && self.is_indexable()
            && let Ok(value) = eval(self, &[], context)
        {
            *self = Self::Const(value, to.clone());
        }
        self.children_mut().into_iter().for_each(|part| part.read_literals(context));
    }

    fn normalize(&mut self) {
        self.children_mut().into_iter().for_each(Self::normalize);
        match self {
            Self::Cast { to, explicit, .. } if to.typmod() == -1 => *explicit = true,
            Self::Compare { op: CompareOp::Eq, left, right } => match **right {
                Self::Const(Datum::Bool(true), _) => *self = (**left).clone(),
                Self::Const(Datum::Bool(false), _) => *self = Self::Not(left.clone()),
                _ => {}
            },
            _ => {}
        }
    }

    /// Whether a condition is certainly true where this one is. Both are normalized.
    pub fn implies(&self, other: &Self) -> bool {
        budget::step();
        match (self, other) {
            _ if self.is_identical(other) => true,
            (_, Self::And(parts)) => parts.iter().all(|part| self.implies(part)),
            (Self::Or(parts), _) => parts.iter().all(|part| part.implies(other)),
            (Self::And(parts), _) => parts.iter().any(|part| part.implies(other)),
            (_, Self::Or(parts)) => parts.iter().any(|part| self.implies(part)),
            (Self::Compare { left, right, .. }, Self::IsNull { expr, negated: true }) => [
                left, right,
            ]
            .into_iter()
            .any(|side| {
                side.is_identical(expr)
                    || matches!(&**side, Self::Cast { expr: inner, .. } if inner.is_identical(expr))
            }),
            _ => self.implies_by_values(other).unwrap_or(false),
        }
    }

    /// Decides [`Self::implies`] for two comparisons of one operand with constants.
    fn implies_by_values(&self, other: &Self) -> Option<bool> {
        let (operand, op, values) = self.with_constants()?;
        let (same, wanted, limits) = other.with_constants()?;
        budget::search(values.len() * limits.len());
        let has = |all: &[&Datum], value: &Datum| {
            all.iter().any(|candidate| candidate.compare(value).is_eq())
        };
        if operand != same {
            return None;
        }
        let test = match op {
            CompareOp::Eq if wanted == CompareOp::Ne => {
                return Some(!values.iter().any(|value| has(&limits, value)));
            }
            CompareOp::Ne if wanted == op => {
                return Some(limits.iter().all(|limit| has(&values, limit)));
            }
            CompareOp::Eq => wanted,
            CompareOp::Ne => return None,
            _ if op.or_equal() != wanted.or_equal() => return None,
            CompareOp::Lt | CompareOp::Gt => wanted.or_equal(),
            CompareOp::Le | CompareOp::Ge => wanted,
        };
        let holds = |value: &&Datum| limits.iter().any(|limit| test.holds(value.compare(limit)));
        Some(values.iter().all(holds))
    }

    /// Divides `x op c` or `x [NOT] IN (c, d)` into its parts. A dump has ANY or ALL for the list. No constant is null.
    fn with_constants(&self) -> Option<(&Self, CompareOp, Vec<&Datum>)> {
        let (operand, op, values) = match self {
            Self::Compare { op, left, right } => match (left.value(), right.value()) {
                (Some(value), None) => (right, op.flipped(), vec![value]),
                (_, value) => (left, *op, vec![value?]),
            },
            Self::InList { expr, list, negated } => {
                let op = if *negated { CompareOp::Ne } else { CompareOp::Eq };
                (expr, op, list.iter().map(Self::value).collect::<Option<_>>()?)
            }
            Self::AnyAll { op: op @ CompareOp::Eq, left, array, all: false }
            | Self::AnyAll { op: op @ CompareOp::Ne, left, array, all: true } => {
                let Datum::Array(constants) = array.value()? else { return None };
                (left, *op, constants.items.iter().collect())
            }
            _ => return None,
        };
        let is_plain = |constant: &&Datum| !matches!(constant, Datum::Null | Datum::Record(_));
        (!values.is_empty() && values.iter().all(is_plain)).then(|| (operand.uncast(), op, values))
    }

    fn value(&self) -> Option<&Datum> {
        if let Self::Const(value, _) = self.uncast() { Some(value) } else { None }
    }

    /// Removes a cast that changes no comparison: from `varchar` to `text`, or to a wider integer.
    fn uncast(&self) -> &Self {
        use DataType::{Array, Int2, Int4, Int8, Text, Varchar};
        let Self::Cast { expr, from, to, .. } = self else { return self };
        let types =
            if let (Array(from), Array(to)) = (from, to) { (&**from, &**to) } else { (from, to) };
        match types {
            (Varchar(_), Text | Varchar(None)) | (Int2, Int4) | (Int2 | Int4, Int8) => expr,
            _ => self,
        }
    }

    /// Whether two expressions are equal, and their constants are also spelled alike: `1.0` is not `1.00`.
    pub fn is_identical(&self, other: &Self) -> bool {
        self == other && format!("{self:?}") == format!("{other:?}")
    }
}
