//! Binds CASE, COALESCE and other expressions that are not functions.

use super::binder::{Binder, Typed};
use super::domain::common_rules;
use super::expr::boolean;
use super::local::Locals;
use super::row::is_constructor;
use super::types;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{self, CaseBranch};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::functions::FunctionId;
use shardforge_value::types::DataType;

/// Returns an array with one dimension, also if its elements are arrays.
pub(super) fn flat_array(element: DataType, items: Vec<Expr>) -> Expr {
    if !matches!(element, DataType::Array(_)) {
        return Expr::Array { element, items };
    }
    let empty = Expr::constant(Datum::array(element.clone(), Vec::new()));
    let args = [empty].into_iter().chain(items).collect();
    Expr::Call { function: FunctionId::NEST, args, ty: DataType::array_of(element) }
}

impl Binder<'_> {
    /// Binds CASE.
    pub(super) fn case(
        &mut self,
        operand: Option<&ast::Expr>,
        branches: &[CaseBranch],
        otherwise: Option<&ast::Expr>,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let operand = operand.map(|operand| self.value(operand)).transpose()?;
        let mut locals = Locals::default();
        let operand = operand.map(|operand| locals.once(operand));
        let mut whens = Vec::with_capacity(branches.len());
        let mut values = Vec::with_capacity(branches.len() + 1);
        for branch in branches {
            // `CASE x WHEN y` means `CASE WHEN x = y`. Each comparison has its own type.
            let when = match &operand {
                None => self.condition(&branch.when, "CASE/WHEN")?,
                Some(operand) => {
                    let when = self.expr(&branch.when)?;
                    let at = when.position;
                    self.compare_values("=", CompareOp::Eq, operand.clone(), when, at)?.expr
                }
            };
            whens.push(when);
            values.push(self.expr(&branch.then)?);
        }
        let has_else = otherwise.is_some();
        if let Some(otherwise) = otherwise {
            values.push(self.expr(otherwise)?);
        }
        // As in PostgreSQL, ELSE decides between types that have implicit casts to each other.
        let is_mutual = |ty: &DataType| matches!(ty, DataType::Char(_)) || ty.names_objects();
        // The first type wins such a tie, so ELSE moves to the front while the type is chosen.
        let first = usize::from(has_else && values.iter().any(|value| is_mutual(&value.ty)));
        values.rotate_right(first);
        let collation = self.common_collation(&values)?;
        let rules = if has_else { common_rules(&values) } else { Default::default() };
        let (mut values, ty) = self.unify("CASE", values)?;
        values.rotate_left(first);
        let otherwise = if has_else { values.pop().map(Box::new) } else { None };
        let branches = whens.into_iter().zip(values).collect();
        Ok(locals.around(
            Typed::new(Expr::Case { operand: None, branches, otherwise }, ty, position)
                .ruled(rules)
                .collated(collation),
        ))
    }

    /// Casts values to a common type. `what` is the name of the expression for error messages.
    pub(super) fn unify(
        &mut self,
        what: &str,
        values: Vec<Typed>,
    ) -> Result<(Vec<Expr>, DataType), SqlError> {
        let ty = match types::common(values.iter().map(|value| &value.ty)) {
            Ok(ty) => ty,
            Err((one, other)) => {
                let position =
                    values.iter().find(|value| value.ty == other).map_or(0, |v| v.position);
                return Err(no_common_type(what, &one, &other, position));
            }
        };
        let exprs = values
            .into_iter()
            .map(|value| Ok(self.coerce(value, &ty)?.expr))
            .collect::<Result<Vec<_>, SqlError>>()?;
        Ok((exprs, ty))
    }

    /// Binds the keywords that have the syntax of a call, such as COALESCE and GROUPING. Returns `None` for other names.
    pub(super) fn grammar_function(
        &mut self,
        name: &str,
        args: &[ast::Expr],
        position: u32,
    ) -> Result<Option<Typed>, SqlError> {
        match (name, args) {
            ("grouping", _) => self.grouping(args, position).map(Some),
            ("merge_action", []) => self.action_name(position).map(Some),
            ("coalesce", [_, ..]) => {
                let values = self.without_sets("COALESCE", |binder| {
                    args.iter().map(|a| binder.expr(a)).collect::<Result<Vec<_>, _>>()
                })?;
                let collation = self.common_collation(&values)?;
                let rules = common_rules(&values);
                let (exprs, ty) = self.unify("COALESCE", values)?;
                Ok(Some(
                    Typed::new(Expr::Coalesce(exprs), ty, position)
                        .ruled(rules)
                        .collated(collation),
                ))
            }
            ("greatest" | "least", [_, ..]) => {
                let values = args.iter().map(|a| self.expr(a)).collect::<Result<Vec<_>, _>>()?;
                let collation = self.common_collation(&values)?;
                let rules = common_rules(&values);
                let (args, ty) = self.unify(&name.to_ascii_uppercase(), values)?;
                let expr = self.extreme(name == "greatest", args, &ty, &collation)?;
                Ok(Some(Typed::new(expr, ty, position).ruled(rules).collated(collation)))
            }
            ("current_timestamp" | "current_time" | "localtimestamp" | "localtime", [digits]) => {
                let now = self.bare_call(name, position)?;
                let digits = self.expr(digits)?;
                let args = vec![now.expr, self.coerce(digits, &DataType::Int4)?.expr];
                Ok(Some(Typed {
                    expr: Expr::Call { function: FunctionId::ROUND_TIME, args, ty: now.ty.clone() },
                    ..now
                }))
            }
            ("nullif", [left, right]) => {
                let left = self.expr(left)?;
                let right = self.expr(right)?;
                let is_defined = self.implies_operator("=", [&left, &right], position);
                let (left, right) = if is_defined {
                    (left, right)
                } else {
                    self.comparable("=", left, right, position)?
                };
                let ty = left.ty.clone();
                let collation = self.common_collation([&left, &right])?;
                // With a user-defined `=` or a collation key, `NULLIF(a, b)` becomes
                // `CASE WHEN a = b THEN NULL ELSE a END`.
                if is_defined
                    || self
                        .key_rule(&collation, &ty, super::collated::KeyUse::Equality)?
                        .0
                        .is_some()
                {
                    let mut locals = Locals::default();
                    let left = locals.once(left);
                    let test =
                        self.compare_values("=", CompareOp::Eq, left.clone(), right, position)?;
                    let branches = vec![(test.expr, Expr::Const(Datum::Null, ty.clone()))];
                    let expr = Expr::Case {
                        operand: None,
                        branches,
                        otherwise: Some(Box::new(left.expr)),
                    };
                    return Ok(Some(
                        locals.around(Typed::new(expr, ty, position).collated(collation)),
                    ));
                }
                let expr = Expr::NullIf(Box::new(left.expr), Box::new(right.expr));
                Ok(Some(Typed::new(expr, ty, position).collated(collation)))
            }
            _ => Ok(None),
        }
    }

    /// Binds `ARRAY[…]`.
    pub(super) fn array(&mut self, items: &[ast::Expr], position: u32) -> Result<Typed, SqlError> {
        if items.is_empty() {
            let message = "cannot determine type of empty array";
            return Err(SqlError::new(sqlstate::INDETERMINATE_DATATYPE, message)
                .at(position)
                .hint("Explicitly cast to the desired type, for example ARRAY[]::integer[]."));
        }
        let values = items.iter().map(|item| self.expr(item)).collect::<Result<Vec<_>, _>>()?;
        let collation = self.common_collation(&values)?;
        let rules = common_rules(&values);
        let (items, element) = self.unify("ARRAY", values)?;
        let (ty, rules) = self.array_type(&element, rules);
        let expr =
            if ty == element { Expr::Array { element, items } } else { flat_array(element, items) };
        Ok(Typed::new(expr, ty, position).ruled(rules).collated(collation))
    }

    /// Binds the condition `left op right`.
    pub(super) fn compare(
        &mut self,
        op: &str,
        compare: CompareOp,
        left: Typed,
        right: Typed,
        position: u32,
    ) -> Result<Typed, SqlError> {
        if is_constructor(&left) && is_constructor(&right) {
            return self.compare_fields(op, compare, left, right, position);
        }
        self.compare_values(op, compare, left, right, position)
    }

    /// Compares two rows field by field.
    fn compare_fields(
        &mut self,
        op: &str,
        compare: CompareOp,
        left: Typed,
        right: Typed,
        position: u32,
    ) -> Result<Typed, SqlError> {
        // Only `=` and `<>` of two row constructors use each field once.
        if matches!(compare, CompareOp::Eq | CompareOp::Ne)
            && is_constructor(&left)
            && is_constructor(&right)
        {
            return self.compare_rows(op, compare, &left, &right, position);
        }
        let mut locals = Locals::default();
        let left = locals.once(left);
        let right = locals.once(right);
        self.compare_rows(op, compare, &left, &right, position).map(|test| locals.around(test))
    }

    /// As [`Self::compare`], but null fields of rows are equal, as they are in all composite values.
    pub(super) fn compare_values(
        &mut self,
        op: &str,
        compare: CompareOp,
        left: Typed,
        right: Typed,
        position: u32,
    ) -> Result<Typed, SqlError> {
        if let Some(test) = self.implied_operator(op, [&left, &right], position)? {
            return Ok(test);
        }
        if left.ty.is_geometric() || right.ty.is_geometric() {
            return self.binary_typed(op, left, right, position);
        }
        if let (DataType::Row(one), DataType::Row(other)) = (&left.ty, &right.ty)
            && !one.types().map(stored_as).eq(other.types().map(stored_as))
        {
            return self.compare_fields(op, compare, left, right, position);
        }
        let (mut left, mut right) = self.comparable(op, left, right, position)?;
        self.collate_pair(op, [&mut left, &mut right])?;
        Ok(boolean(Expr::compare(compare, left.expr, right.expr), position))
    }
}

/// Returns the OID of a type whose values can be compared with those of `ty` without a cast.
fn stored_as(ty: &DataType) -> u32 {
    if matches!(ty, DataType::Unknown | DataType::Varchar(_)) {
        DataType::Text.oid()
    } else {
        ty.oid()
    }
}

/// Returns the error "CASE types integer and text cannot be matched".
pub(super) fn no_common_type(
    what: &str,
    one: &DataType,
    other: &DataType,
    position: u32,
) -> SqlError {
    let message =
        format!("{what} types {} and {} cannot be matched", one.base_name(), other.base_name());
    let error = SqlError::new(sqlstate::DATATYPE_MISMATCH, message);
    if position == 0 { error } else { error.at(position) }
}
