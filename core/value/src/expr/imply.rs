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
        let (mut copy, zone) = (self.clone(), Zone::default());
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
                || to.element().is_some_and(|own| own.is_string() || own.category() == b'N'))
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
        let ((operand, op, values), (same, wanted, limits)) =
            (self.with_constants()?, other.with_constants()?);
        budget::search(values.len() * limits.len());
        let test = match op {
            CompareOp::Eq => wanted,
            CompareOp::Ne => return None,
            _ if op.or_equal() != wanted.or_equal() => return None,
            CompareOp::Lt | CompareOp::Gt => wanted.or_equal(),
            CompareOp::Le | CompareOp::Ge => wanted,
        };
        let holds = |value: &&Datum| limits.iter().any(|limit| test.holds(value.compare(limit)));
        Some(operand == same && values.iter().all(holds))
    }

    /// Divides `x op c` or `x IN (c, d)` into its parts. No constant is null.
    fn with_constants(&self) -> Option<(&Self, CompareOp, Vec<&Datum>)> {
        let (operand, op, list) = match self {
            Self::Compare { op, left, right } => (left, *op, std::slice::from_ref(&**right)),
            Self::InList { expr, list, negated: false } => (expr, CompareOp::Eq, list.as_slice()),
            _ => return None,
        };
        let values = list.iter().map(|item| match item {
            Self::Const(value, _) if !matches!(value, Datum::Null | Datum::Record(_)) => {
                Some(value)
            }
            _ => None,
        });
        // IN compares `varchar` values as they are, and `=` as text.
        let operand = match &**operand {
            Self::Cast {
                expr,
                from: DataType::Varchar(_),
                to: DataType::Text | DataType::Varchar(None),
                ..
            } => expr,
            _ => operand,
        };
        Some((operand, op, values.collect::<Option<_>>()?))
    }

    /// Whether two expressions are equal, and their constants are also spelled alike: `1.0` is not `1.00`.
    pub fn is_identical(&self, other: &Self) -> bool {
        self == other && format!("{self:?}") == format!("{other:?}")
    }
}
