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

/// Removes the schema `pg_catalog` from the name of an operator. With it, the operators of users and extensions are not found.
#[inline]
pub(super) fn without_catalog(op: &str) -> &str {
    op.strip_prefix("pg_catalog.").unwrap_or(op)
}

/// Whether a built-in comparison or pattern takes these types. Such an operator has no overloads.
pub(super) fn has_no_overloads(op: &str, types: &[DataType]) -> bool {
    match types {
        [left, right] if comparison(op).is_some() => comparison_type(left, right).is_some(),
        _ => pattern_flags(op).is_some() && types.len() == 2 && types.iter().all(is_textual),
    }
}

/// Whether an operator has the schema `pg_catalog`. For `citext` it is then the one for `text`.
pub(super) fn names_catalog(op: &str) -> bool {
    without_catalog(op) != op
}

/// Returns the comparison for an operator's name, or `None` for other operators.
pub(super) fn comparison(op: &str) -> Option<CompareOp> {
    Some(match without_catalog(op) {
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
        let mut spine = vec![(self.symbol(op, position), right, position, left)];
        let mut leftmost = left;
        while let ExprKind::Binary { op, left, right } = &leftmost.kind {
            spine.push((self.symbol(op, leftmost.position), right, leftmost.position, left));
            leftmost = left;
        }
        let mut value = self.expr(leftmost)?;
        while let Some((op, right, position, left)) = spine.pop() {
            if self.trace.is_some() {
                self.trace_type(left, &value);
            }
            if let ExprKind::ScalarQuery(query) = &right.kind
                && super::row::is_constructor(&value)
                && let Some(compare) = comparison(op)
            {
                value = self.compare_with_query(op, compare, value, query, position)?;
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
        // A user-defined operator is tried first.
        if let Some(value) = self.defined_operator(op, &[&left, &right], position)? {
            return Ok(value);
        }
        let op = if 2 < op.len() { self.without_extension_schema(op) } else { op };

        // Comparisons and pattern matches have their own kinds of expression.
        if let Some(compare) = comparison(op)
            && !left.ty.is_geometric()
            && !right.ty.is_geometric()
        {
            self.trace_comparison((position, None), op, [&left.ty, &right.ty]);
            return self.compare(op, compare, left, right, position);
        }
        if let Some((negated, case_insensitive)) = pattern_flags(op)
            && is_textual(&left.ty)
            && is_textual(&right.ty)
        {
            self.trace_operator((position, None), op, left.ty.oid());
            let case_insensitive =
                case_insensitive || left.ty.oid() == oid::CITEXT && !names_catalog(op);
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

        // Choose among the built-in overloads. If none fits, try the implicit casts that users have defined.
        let types = [left.ty.clone(), right.ty.clone()];

        match registry::choose_operator(op, &types, |oid| self.sees(oid, None)) {
            Choice::One(candidate) => {
                self.trace_operator((position, None), op, candidate.function.oid);
                self.call_candidate(&candidate, vec![left, right], position)
            }
            Choice::Nothing if let Some(to) = self.cast_operands(op, &types) => {
                let left = self.coerce(left, &to[0])?;
                let right = self.coerce(right, &to[1])?;
                self.binary_typed(op, left, right, position)
            }
            choice => Err(no_operator(op, &types, position, &choice)),
        }
    }

    /// Returns the operand types for which a built-in operator exists, if exactly one implicit cast of a user leads to them.
    #[cold]
    pub(super) fn cast_operands(&self, op: &str, types: &[DataType]) -> Option<Vec<DataType>> {
        let scope = self.names.scope()?;
        let casts = scope.catalog.casts(scope.database);
        let targets =
            casts.filter(|cast| cast.context == CastContext::Implicit).map(|cast| &cast.target.ty);
        let mut found = Vec::new();
        for (to, at) in targets.flat_map(|to| (0..types.len()).map(move |at| (to, at))) {
            let mut new = types.to_vec();
            new[at] = to.clone();
            let exists = || {
                let choice = || registry::choose_operator(op, &new, |oid| self.sees(oid, None));
                has_no_overloads(op, &new)
                    || comparison(op).is_none() && matches!(choice(), Choice::One(_))
            };
            if self.cast_for(&types[at], to, CastContext::Implicit).is_some()
                && exists()
                && !found.contains(&new)
            {
                found.push(new);
            }
        }
        found.pop().filter(|_| found.is_empty())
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
        let op = self.without_extension_schema(op);
        let types = [operand.ty.clone()];
        match registry::choose_operator(op, &types, |oid| self.sees(oid, None)) {
            Choice::One(candidate) => {
                self.trace_operator((position, None), op, candidate.function.oid);
                self.call_candidate(&candidate, vec![operand], position)
            }
            Choice::Nothing
                if let Some(to) = self.cast_operands(op, &types)
                    && let Choice::One(candidate) =
                        registry::choose_operator(op, &to, |oid| self.sees(oid, None)) =>
            {
                let operand = self.coerce(operand, &to[0])?;
                self.call_candidate(&candidate, vec![operand], position)
            }
            choice => Err(no_operator(op, &types, position, &choice)),
        }
    }

    /// Fails with 42883 if a type lacks the `kind` of operator: `ordering` or `equality`. A stored definition is not checked again,
    /// because a composite type may have got further fields.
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
        // Rows with the same number of fields need no cast.
        if let (DataType::Row(one), DataType::Row(other)) = (&left.ty, &right.ty)
            && one.fields.len() == other.fields.len()
        {
            return Ok((left, right));
        }

        // An untyped operand takes the row type of the other, if that type has a name or the operand is NULL.
        if let (ty @ DataType::Row(row), DataType::Unknown)
        | (DataType::Unknown, ty @ DataType::Row(row)) = (&left.ty, &right.ty)
            && (row.oid != 0
                || [&left, &right].iter().any(|operand| {
                    matches!(operand.expr, Expr::Const(Datum::Null, DataType::Unknown))
                }))
        {
            let ty = ty.clone();
            return Ok((self.coerce(left, &ty)?, self.coerce(right, &ty)?));
        }
        // Values of `xid` are stored like OIDs.
        if left.ty == DataType::Xid
            && right.ty == DataType::Int4
            && matches!(without_catalog(op), "=" | "<>")
        {
            return Ok((left, self.coerce(right, &DataType::Oid)?));
        }
        let is_citext = |operand: &Typed| operand.ty.oid() == oid::CITEXT;
        if self.prefers_text(&left, &right)
            || self.prefers_text(&right, &left)
            || (is_citext(&left) || is_citext(&right)) && names_catalog(op)
        {
            return Ok((self.coerce(left, &DataType::Text)?, self.coerce(right, &DataType::Text)?));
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
            None if let Some(to) = self.cast_operands(op, &[left.ty.clone(), right.ty.clone()]) => {
                let left = self.coerce(left, &to[0])?;
                let right = self.coerce(right, &to[1])?;
                self.comparable(op, left, right, position)
            }
            None => Err(no_operator(op, &[left.ty, right.ty], position, &Choice::Nothing)),
        }
    }

    /// Whether an enum is compared with a literal as text. An implicit cast to `text` has that effect in PostgreSQL.
    #[inline]
    fn prefers_text(&self, value: &Typed, literal: &Typed) -> bool {
        // A definition that is older than the cast has read the literal as a label.
        let is_label = || {
            let mut all = self
                .resolver
                .resolved()
                .into_iter()
                .flat_map(|resolved| resolved.literals.values());
            self.resolver.is_stored()
                && all.any(|stored_literal| stored_literal.positions.contains(&literal.position))
        };
        matches!((&value.ty, &literal.ty), (DataType::Enum(_), DataType::Unknown))
            && self.cast_for(&value.ty, &DataType::Text, CastContext::Implicit).is_some()
            && !is_label()
    }

    fn coerce_comparand(&mut self, value: Typed, ty: &DataType) -> Result<Typed, SqlError> {
        // A comparison ignores type modifiers: `varchar(3) = 'abcd'` is false, not an error.
        self.coerce(value, &ty.without_modifier())
    }
}

pub(super) fn is_integer(ty: &DataType) -> bool {
    matches!(ty, DataType::Int2 | DataType::Int4 | DataType::Int8)
}

/// Whether an operand of type `from` can be compared as `to` without a cast: both are the same type, or both are integers.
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
    if [left, right].iter().any(|ty| matches!(ty, DataType::Int2Vector | DataType::OidVector)) {
        return None; // its lower bound differs from that of an array
    }

    // Mixed numbers are compared as integers, as `float8` if one is a float, and otherwise as `numeric`.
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

    // Within one category, use the type to which the other has an implicit cast.
    for (from, to) in [(left, right), (right, left)] {
        if left.category() == right.category() && can_cast(from, to, CastContext::Implicit) {
            return Some(to.without_modifier());
        }
    }
    None
}

/// Returns (negated, case-insensitive) for a pattern operator.
pub(super) fn pattern_flags(op: &str) -> Option<(bool, bool)> {
    Some(match without_catalog(op) {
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
