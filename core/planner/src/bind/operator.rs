//! Binds operators: comparisons by type category, all others by overload.

use super::binder::{Binder, Typed};

use super::expr::boolean;
use super::registry::{self, Choice};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{self, ExprKind, Literal};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::types::type_table::oid;
use shardforge_value::types::{CastContext, DataType, can_cast};

pub(super) const NO_OPERATOR_HINT: &str = "No operator matches the given name and argument types. You might need to add explicit type casts.";

/// Returns the comparison for an operator's name, or `None` for other operators.
pub(super) fn comparison(op: &str) -> Option<CompareOp> {
    Some(match op {
        "=" => CompareOp::Eq,
        "<>" | "!=" => CompareOp::Ne,
        "<" => CompareOp::Lt,
        "<=" => CompareOp::Le,
        ">" => CompareOp::Gt,
        ">=" => CompareOp::Ge,
        _ => return None,
    })
}

impl Binder<'_> {
    /// Binds `left op right`.
    pub(super) fn binary(
        &mut self,
        op: &str,
        left: &ast::Expr,
        right: &ast::Expr,
        position: u32,
    ) -> Result<Typed, SqlError> {
        // A chain of operators is as deep as it is long. A loop needs no stack for it.
        let mut spine = vec![(self.symbol(op, &[left, right], position)?, right, position)];
        let mut leftmost = left;
        while let ExprKind::Binary { op, left, right } = &leftmost.kind {
            spine.push((
                self.symbol(op, &[left, right], leftmost.position)?,
                right,
                leftmost.position,
            ));
            leftmost = left;
        }
        let mut value = self.expr(leftmost)?;
        while let Some((op, right, position)) = spine.pop() {
            if let ExprKind::ScalarQuery(query) = &right.kind
                && super::row::is_constructor(&value)
                && let Some(compare) = comparison(op)
            {
                value = self.compare_with_query((op, compare), value, query, position)?;
                continue;
            }
            let right = self.expr(right)?;
            value = self.binary_typed(op, value, right, position)?;
        }
        Ok(value)
    }

    /// Binds `left op right` for bound operands.
    pub(super) fn binary_typed(
        &mut self,
        op: &str,
        left: Typed,
        right: Typed,
        position: u32,
    ) -> Result<Typed, SqlError> {
        if let Some(value) = self.defined_operator(op, &[&left, &right], position)? {
            return Ok(value);
        }
        let op = if 2 < op.len() { self.without_extension_schema(op) } else { op };
        if let Some(compare) = comparison(op)
            && !left.ty.is_geometric()
            && !right.ty.is_geometric()
        {
            return self.compare(op, compare, left, right, position);
        }
        if let Some((negated, case_insensitive)) = pattern_flags(op)
            && is_textual(&left.ty)
            && is_textual(&right.ty)
        {
            let case_insensitive = case_insensitive || left.ty.oid() == oid::CITEXT;
            let collation = self.common_collation([&left, &right])?;
            let is_like = op.contains("~~");
            let pattern = Box::new(self.coerce(right, &DataType::Text)?.expr);
            let expr = Box::new(self.matched(left)?);
            let expr = if is_like {
                Expr::Like { expr, pattern, escape: None, negated, case_insensitive }
            } else {
                Expr::Regex { expr, pattern, negated, case_insensitive }
            };
            return Ok(boolean(self.collated_pattern(expr, &collation)?, position));
        }
        let types = [left.ty.clone(), right.ty.clone()];

        match registry::choose_operator(op, &types, |oid| self.sees(oid, None)) {
            Choice::One(candidate) => self.call_candidate(&candidate, vec![left, right], position),
            choice => Err(no_operator(op, &types, position, &choice)),
        }
    }

    /// Converts the value that a pattern is matched against. A `char(n)` keeps its padding.
    pub(super) fn matched(&mut self, value: Typed) -> Result<Expr, SqlError> {
        if let DataType::Char(_) = value.ty {
            return Ok(value.expr);
        }
        Ok(self.coerce(value, &DataType::Text)?.expr)
    }

    /// Binds `op operand`.
    pub(super) fn unary(
        &mut self,
        op: &str,
        operand: &ast::Expr,
        position: u32,
    ) -> Result<Typed, SqlError> {
        // The sign belongs to an integer constant, so `-2147483648` has type int4.
        if let (ExprKind::Literal(Literal::Number(digits)), "-") = (&operand.kind, op)
            && let Ok(value) = format!("-{digits}").parse::<i64>()
        {
            let datum = i32::try_from(value).map_or(Datum::Int8(value), Datum::Int4);
            let ty = datum.natural_type();
            return Ok(Typed::new(Expr::constant(datum), ty, position));
        }
        let operand = self.expr(operand)?;
        if let Some(value) = self.defined_operator(op, &[&operand], position)? {
            return Ok(value);
        }
        let types = [operand.ty.clone()];
        match registry::choose_operator(op, &types, |oid| self.sees(oid, None)) {
            Choice::One(candidate) => self.call_candidate(&candidate, vec![operand], position),
            choice => Err(no_operator(op, &types, position, &choice)),
        }
    }

    /// Fails with 42883 if a type lacks the `kind` of operator: `ordering` or `equality`. Earlier programs stored definitions
    /// without this check.
    pub(super) fn check_sortable(
        &self,
        ty: &DataType,
        kind: &str,
        position: u32,
    ) -> Result<(), SqlError> {
        // PostgreSQL compares the fields of a row without a name only as far as it must.
        let is_unnamed = matches!(ty, DataType::Row(row) if row.oid == 0);
        if ty.is_sortable() || is_unnamed || self.resolver.is_stored() {
            return Ok(());
        }
        let message = format!("could not identify an {kind} operator for type {}", ty.base_name());
        let mut error = SqlError::new(sqlstate::UNDEFINED_FUNCTION, message);
        if kind == "ordering" {
            error = error.hint("Use an explicit ordering operator or modify the query.");
        }
        Err(if position == 0 { error } else { error.at(position) })
    }

    /// Casts both operands of a comparison to one type.
    pub(super) fn comparable(
        &mut self,
        op: &str,
        left: Typed,
        right: Typed,
        position: u32,
    ) -> Result<(Typed, Typed), SqlError> {
        if let (DataType::Row(one), DataType::Row(other)) = (&left.ty, &right.ty)
            && one.fields.len() == other.fields.len()
        {
            return Ok((left, right));
        }
        if let (ty @ DataType::Row(row), DataType::Unknown)
        | (DataType::Unknown, ty @ DataType::Row(row)) = (&left.ty, &right.ty)
            && row.oid != 0
        {
            let ty = ty.clone();
            return Ok((self.coerce(left, &ty)?, self.coerce(right, &ty)?));
        }
        // Values of `xid` are stored like OIDs.
        if left.ty == DataType::Xid && right.ty == DataType::Int4 && matches!(op, "=" | "<>") {
            return Ok((left, self.coerce(right, &DataType::Oid)?));
        }
        match comparison_type(&left.ty, &right.ty) {
            Some(ty) => {
                // Integers of different widths can be compared without a cast.
                let left = if left.ty == DataType::Unknown || !is_integer_pair(&left.ty, &ty) {
                    self.coerce_comparand(left, &ty)?
                } else {
                    left
                };
                let right = if right.ty == DataType::Unknown || !is_integer_pair(&right.ty, &ty) {
                    self.coerce_comparand(right, &ty)?
                } else {
                    right
                };
                Ok((left, right))
            }
            None => Err(no_operator(op, &[left.ty, right.ty], position, &Choice::Nothing)),
        }
    }

    fn coerce_comparand(&mut self, value: Typed, ty: &DataType) -> Result<Typed, SqlError> {
        // A comparison ignores type modifiers: `varchar(3) = 'abcd'` is false, not an error.
        self.coerce(value, &ty.without_modifier())
    }
}

pub(super) fn is_integer(ty: &DataType) -> bool {
    matches!(ty, DataType::Int2 | DataType::Int4 | DataType::Int8)
}

fn is_integer_pair(from: &DataType, to: &DataType) -> bool {
    from.oid() == to.oid() || (is_integer(from) && is_integer(to))
}

/// Returns the type in which two values are compared.
pub(super) fn comparison_type(left: &DataType, right: &DataType) -> Option<DataType> {
    use DataType::{Char, Float4, Float8, InternalChar, Name, Oid, Text, Unknown, Varchar};
    if left.is_pseudo() && *left != Unknown || right.is_pseudo() && *right != Unknown {
        return None;
    }
    if left.is_geometric() || right.is_geometric() {
        return None;
    }
    match (left, right) {
        (Unknown, Unknown) => return Some(Text),
        (Unknown, other) | (other, Unknown) => {
            return Some(match other {
                DataType::Varchar(_) => Text,
                DataType::Json => return None,
                _ => other.without_modifier(),
            });
        }
        (DataType::Json, _) | (_, DataType::Json) => return None,
        _ => {} // decided by type category below
    }
    if left.oid() == right.oid() {
        return Some(match left {
            DataType::Varchar(_) => Text,
            _ => left.without_modifier(),
        });
    }
    if is_integer(left) && is_integer(right) {
        return Some(if *left == DataType::Int8 || *right == DataType::Int8 {
            DataType::Int8
        } else {
            DataType::Int4
        });
    }
    let is_float = |ty: &DataType| matches!(ty, Float4 | Float8);
    let is_number = |ty: &DataType| is_integer(ty) || matches!(ty, DataType::Numeric { .. });
    if (is_float(left) && (is_number(right) || is_float(right)))
        || (is_float(right) && is_number(left))
    {
        return Some(Float8);
    }
    if is_number(left) && is_number(right) {
        return Some(DataType::NUMERIC);
    }
    if is_textual(left) && is_textual(right) {
        // `citext`, `name`, `varchar` and `"char"` are compared as text, and so are `char(n)` and text.
        return Some(match (left, right) {
            (Name, Name) => Name,
            (InternalChar, InternalChar) => InternalChar,
            (Char(_), Varchar(_)) | (Varchar(_), Char(_)) => Char(None),
            _ => Text,
        });
    }
    let is_oid = |ty: &DataType| *ty == Oid || ty.names_objects() || ty.names_search_objects();
    if (is_oid(left) && (is_oid(right) || is_integer(right))) || (is_integer(left) && is_oid(right))
    {
        return Some(Oid);
    }
    for (from, to) in [(left, right), (right, left)] {
        if left.category() == right.category() && can_cast(from, to, CastContext::Implicit) {
            return Some(to.without_modifier());
        }
    }
    None
}

/// Returns (negated, case-insensitive) for a pattern operator.
pub(super) fn pattern_flags(op: &str) -> Option<(bool, bool)> {
    Some(match op {
        "~" | "~~" => (false, false),
        "!~" | "!~~" => (true, false),
        "~*" | "~~*" => (false, true),
        "!~*" | "!~~*" => (true, true),
        _ => return None,
    })
}

fn no_operator(op: &str, types: &[DataType], position: u32, choice: &Choice) -> SqlError {
    let shown = match types {
        [operand] => format!("{op} {}", operand.base_name()),
        [left, right] => format!("{} {op} {}", left.base_name(), right.base_name()),
        _ => op.to_owned(), // operators have one or two operands
    };
    let error = if matches!(choice, Choice::Ambiguous) {
        let message = format!("operator is not unique: {shown}");
        SqlError::new(sqlstate::AMBIGUOUS_FUNCTION, message).hint(
            "Could not choose a best candidate operator. You might need to add explicit type casts.",
        )
    } else {
        let message = format!("operator does not exist: {shown}");
        SqlError::new(sqlstate::UNDEFINED_FUNCTION, message).hint(NO_OPERATOR_HINT)
    };
    error.at(position)
}

/// Whether patterns can be matched against values of a type.
pub(super) fn is_textual(ty: &DataType) -> bool {
    ty.is_string() || ty.oid() == oid::CITEXT
}
