//! Compares expressions, to decide whether a partial or expression index applies.

use super::context::EvalContext;
use super::expr::{CompareOp, Expr};
use super::fold::const_fold;
use crate::row::datetime::Zone;
use crate::row::datum::Datum;

impl Expr {
    /// Returns a form in which explicit and implicit casts are equal, and `x = true` is `x`.
    pub(crate) fn normalized(&self) -> Self {
        let mut copy = const_fold(self.clone(), &EvalContext::new(&Zone::default()));
        copy.normalize();
        copy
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
    pub(crate) fn implies(&self, other: &Self) -> bool {
        match (self, other) {
            _ if self.is_identical(other) => true,
            (_, Self::And(parts)) => parts.iter().all(|part| self.implies(part)),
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
            _ => false,
        }
    }

    /// Whether two expressions are equal, and their constants are also spelled alike: `1.0` is not `1.00`.
    pub(crate) fn is_identical(&self, other: &Self) -> bool {
        self == other && format!("{self:?}") == format!("{other:?}")
    }
}
