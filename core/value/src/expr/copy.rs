//! Copies of expressions. Each copied node counts towards the budget of the statement that is being planned.

use std::sync::Arc;

use super::tree::Expr;
use shardforge_base::budget;
use shardforge_base::error::SqlError;

impl Clone for Expr {
    fn clone(&self) -> Self {
        budget::build(size_of::<Self>());
        match self {
            Self::Const(value, ty) => Self::Const(value.clone(), ty.clone()),
            Self::Column(at) => Self::Column(*at),
            Self::Param(at) => Self::Param(*at),
            Self::Subquery(number) => Self::Subquery(*number),
            &Self::Deferred { number, is_volatile, ref operands } => {
                Self::Deferred { number, is_volatile, operands: operands.clone() }
            }
            Self::Error(error) => Self::Error(error.clone()),
            Self::Local(at) => Self::Local(*at),
            Self::Let { values, body } => Self::Let { values: values.clone(), body: body.clone() },
            Self::Call { function, args, ty } => {
                Self::Call { function: *function, args: args.clone(), ty: ty.clone() }
            }
            Self::Compare { op, left, right } => {
                Self::Compare { op: *op, left: left.clone(), right: right.clone() }
            }
            Self::And(parts) => Self::And(parts.clone()),
            Self::Or(parts) => Self::Or(parts.clone()),
            Self::Not(part) => Self::Not(part.clone()),
            Self::Coalesce(args) => Self::Coalesce(args.clone()),
            Self::NullIf(left, right) => Self::NullIf(left.clone(), right.clone()),
            Self::Cast { expr, from, to, explicit } => {
                let from = from.clone();
                let to = to.clone();
                Self::Cast { expr: expr.clone(), from, to, explicit: *explicit }
            }
            Self::Case { operand, branches, otherwise } => Self::Case {
                operand: operand.clone(),
                branches: branches.clone(),
                otherwise: otherwise.clone(),
            },
            Self::MinMax { greatest, args } => {
                Self::MinMax { greatest: *greatest, args: args.clone() }
            }
            Self::Array { element, items } => {
                Self::Array { element: element.clone(), items: items.clone() }
            }
            Self::Subscript { array, index, base } => {
                Self::Subscript { array: array.clone(), index: index.clone(), base: *base }
            }
            Self::Row { ty, items, is_whole } => {
                Self::Row { ty: Arc::clone(ty), items: items.clone(), is_whole: *is_whole }
            }
            Self::Field { record, at } => Self::Field { record: record.clone(), at: *at },
            Self::Slice { array, low, high } => {
                Self::Slice { array: array.clone(), low: low.clone(), high: high.clone() }
            }
            Self::InList { .. }
            | Self::Like { .. }
            | Self::Regex { .. }
            | Self::IsNull { .. }
            | Self::IsBool { .. }
            | Self::IsDistinct { .. }
            | Self::AnyAll { .. }
            | Self::Quantified { .. } => self.clone_predicate(),
        }
    }
}

impl Expr {
    fn clone_predicate(&self) -> Self {
        match self {
            Self::InList { expr, list, negated } => {
                Self::InList { expr: expr.clone(), list: list.clone(), negated: *negated }
            }
            Self::Like { expr, pattern, escape, negated, case_insensitive } => Self::Like {
                expr: expr.clone(),
                pattern: pattern.clone(),
                escape: escape.clone(),
                negated: *negated,
                case_insensitive: *case_insensitive,
            },
            Self::Regex { expr, pattern, negated, case_insensitive } => Self::Regex {
                expr: expr.clone(),
                pattern: pattern.clone(),
                negated: *negated,
                case_insensitive: *case_insensitive,
            },
            Self::IsNull { expr, negated } => {
                Self::IsNull { expr: expr.clone(), negated: *negated }
            }
            Self::IsBool { expr, value, negated } => {
                Self::IsBool { expr: expr.clone(), value: *value, negated: *negated }
            }
            Self::IsDistinct { left, right, negated } => {
                Self::IsDistinct { left: left.clone(), right: right.clone(), negated: *negated }
            }
            Self::AnyAll { op, left, array, all } => {
                Self::AnyAll { op: *op, left: left.clone(), array: array.clone(), all: *all }
            }
            Self::Quantified { test, left, array, all } => {
                let test = test.clone();
                let left = left.clone();
                Self::Quantified { test, left, array: array.clone(), all: *all }
            }
            _ => self.clone(), // the caller passes only the kinds above
        }
    }

    /// Returns a copy in which each [`Expr::Let`] is replaced by its body, with a copy of a value at each use.
    ///
    /// # Errors
    ///
    /// Those of [`budget::bounded`].
    pub fn with_copied_locals(&self) -> Result<Self, SqlError> {
        fn expand(expr: &mut Expr, locals: &[Expr]) {
            match expr {
                Expr::Local(at) => *expr = locals[*at].clone(),
                Expr::Let { values, body } => {
                    values.iter_mut().for_each(|value| expand(value, locals));
                    expand(body, values);
                    *expr = std::mem::replace(body, Expr::Local(0));
                }
                _ => expr.children_mut().into_iter().for_each(|child| expand(child, locals)),
            }
        }
        budget::bounded(|| {
            let mut copy = self.clone();
            expand(&mut copy, &[]);
            Ok(copy)
        })
    }
}
