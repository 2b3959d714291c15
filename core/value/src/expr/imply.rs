//! Compares expressions, to decide whether a partial or expression index applies.

use super::context::EvalContext;
use super::evaluation::eval;
use super::fold::const_fold;
use super::tree::{CompareOp, Expr};
use crate::datum::Datum;
use crate::types::DataType;
use crate::types::datetime::Zone;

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
    pub fn is_identical(&self, other: &Self) -> bool {
        self == other && format!("{self:?}") == format!("{other:?}")
    }
}
