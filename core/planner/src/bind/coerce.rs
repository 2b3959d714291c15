//! Explicit and implicit casts.

use super::binder::{Binder, Typed};
use super::literal::located;
use super::types::restricted_row;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{EvalContext, Expr, cast, const_fold};
use shardforge_value::types::compound::CompoundType;
use shardforge_value::types::datetime::Zone;
use shardforge_value::types::type_table::oid;
use shardforge_value::types::{CastContext, DataType, can_cast};

impl Binder<'_> {
    /// Casts a value to type `to`. Returns `None` if this context allows no such cast.
    pub(super) fn try_coerce(
        &mut self,
        value: Typed,
        to: &DataType,
        context: CastContext,
    ) -> Result<Option<Typed>, SqlError> {
        if value.ty == *to {
            return Ok(Some(value));
        }
        if let (Expr::Param(index), DataType::Unknown) = (&value.expr, &value.ty) {
            // Only the executor can convert the name of an object to its OID.
            let is_name = to.names_objects() || to.names_search_objects();
            let ty = if is_name { DataType::Text } else { to.without_modifier() };
            self.decide(*index, &ty);
            let typed = Typed { ty, ..value };
            return if typed.ty == *to {
                Ok(Some(typed))
            } else {
                Ok(Some(cast_to(typed, to, context)?))
            };
        }
        if let Some(cast) = self.cast_for(&value.ty, to, context) {
            return self.defined_cast(cast, value, to, context).map(Some);
        }
        if !can_cast(&value.ty, to, context) {
            // Without a cast, the row of a table may still convert to the row type of its parent.
            return Ok(self.parent_row(&value, to));
        }
        if value.ty.oid() == to.oid() && to.typmod() == -1 && !matches!(to, DataType::Row(_)) {
            return Ok(Some(Typed { ty: to.clone(), ..value }));
        }
        let mut cast = self.converted(value, to, context)?;
        if to.has_field_rules() {
            cast.expr = restricted_row(cast.expr, to);
        }
        Ok(Some(cast))
    }

    /// Casts a value to type `to` implicitly.
    pub(super) fn coerce(&mut self, value: Typed, to: &DataType) -> Result<Typed, SqlError> {
        let from = value.ty.clone();
        let position = value.position;
        match self.try_coerce(value, to, CastContext::Implicit)? {
            Some(value) => Ok(value),
            None => Err(cannot_cast(&from, to, position)),
        }
    }

    /// Casts a value to boolean. `what` is the name of the clause for the error message.
    pub(super) fn boolean(&mut self, value: Typed, what: &str) -> Result<Typed, SqlError> {
        let from = value.ty.base_name().into_owned();
        let position = value.position;
        match self.try_coerce(value, &DataType::Bool, CastContext::Implicit)? {
            Some(value) => Ok(value),
            None => {
                let message = format!("argument of {what} must be type boolean, not type {from}");
                Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message).at(position))
            }
        }
    }

    /// Casts a value to the type of the column in which it is stored. A type modifier is applied even if the type of the
    /// value has the same one, because a function may return values that do not fit it.
    pub(super) fn assign(
        &mut self,
        value: Typed,
        to: &DataType,
        column: &str,
    ) -> Result<Expr, SqlError> {
        self.assign_from("expression", value, to, column)
    }

    /// As [`Self::assign`]. `source` is the term for the value in an error.
    pub(super) fn assign_from(
        &mut self,
        source: &str,
        value: Typed,
        to: &DataType,
        column: &str,
    ) -> Result<Expr, SqlError> {
        let from = value.ty.base_name().into_owned();
        let position = value.position;
        let is_computed = !matches!(value.expr, Expr::Const(..) | Expr::Cast { .. });
        let ty =
            if is_computed && to.typmod() != -1 { value.ty.without_modifier() } else { value.ty };
        match self.try_coerce(Typed { ty, ..value }, to, CastContext::Assignment)? {
            Some(value) => Ok(restricted_row(value.expr, to)),
            None => {
                let message = format!(
                    "column \"{column}\" is of type {} but {source} is of type {from}",
                    to.base_name()
                );
                let error = SqlError::new(sqlstate::DATATYPE_MISMATCH, message)
                    .hint("You will need to rewrite or cast the expression.");
                Err(if position == 0 { error } else { error.at(position) })
            }
        }
    }

    /// Casts a value without a type to text.
    pub(super) fn decided(&mut self, value: Typed) -> Result<Typed, SqlError> {
        if value.ty == DataType::Unknown { self.coerce(value, &DataType::Text) } else { Ok(value) }
    }

    /// Sets the type of a parameter that has none yet.
    fn decide(&mut self, index: usize, ty: &DataType) {
        if let Some(slot) = self.parameters.get_mut(index)
            && slot.is_none()
        {
            *slot = Some(ty.without_modifier());
        }
    }
}

/// Returns the error "cannot cast type x to y".
pub(super) fn cannot_cast(from: &DataType, to: &DataType, position: u32) -> SqlError {
    let message = format!("cannot cast type {} to {}", from.base_name(), to.base_name());
    SqlError::new(sqlstate::CANNOT_COERCE, message).at(position)
}

/// Casts a value. A literal is converted now, so that an error has its position.
pub(super) fn cast_to(
    value: Typed,
    to: &DataType,
    context: CastContext,
) -> Result<Typed, SqlError> {
    let Typed { expr, ty, position, collation, .. } = value;
    let explicit = context == CastContext::Explicit;
    if let Expr::Const(Datum::Null, _) = expr {
        return Ok(Typed::new(Expr::Const(Datum::Null, to.clone()), to.clone(), position)
            .collated(collation));
    }
    let literal = match &expr {
        Expr::Const(datum, _) => Some(datum.clone()),
        _ => None, // computed
    };
    let is_named = names_object(&expr);
    // An untyped literal is read as by an explicit cast, unless that could truncate it, as `varchar(3)` would.
    let cast_expr = Expr::Cast {
        expr: Box::new(expr),
        from: ty.clone(),
        to: to.clone(),
        explicit: explicit || ty == DataType::Unknown && !limits_length(to),
    };
    let zone = Zone::default();
    let surroundings = EvalContext::new(&zone);
    let folded = if is_named { cast_expr } else { const_fold(cast_expr, &surroundings) };
    // A cast that fails is not folded. Repeat it to report the error now, if it would fail in every session.
    if let (Expr::Cast { explicit, .. }, Some(datum)) = (&folded, &literal)
        && is_session_independent(to)
        && ty == DataType::Unknown
        && let Err(error) = cast(datum, &ty, to, *explicit, &surroundings)
    {
        return Err(located(error, datum, to, position, &surroundings));
    }
    Ok(Typed::new(folded, to.clone(), position).collated(collation))
}

/// Whether an expression contains a constant such as `'t'::regclass`. A dump needs its name, so only the optimizer folds it.
fn names_object(expr: &Expr) -> bool {
    let mut is_named = false;
    expr.walk(&mut |part| {
        is_named |= matches!(part, Expr::Const(_, ty) if ty.innermost().names_objects());
    });
    is_named
}

/// Whether a type has a maximum length that an implicit cast enforces.
fn limits_length(ty: &DataType) -> bool {
    match ty {
        DataType::Varchar(Some(_))
        | DataType::Char(Some(_))
        | DataType::Compound(CompoundType { length: Some(_), .. }) => true,
        DataType::Array(element) => limits_length(element),
        _ => false, // the fields of a row are always checked
    }
}

/// Whether the text form of a type means the same in every session.
fn is_session_independent(ty: &DataType) -> bool {
    if let Some(family) = ty.range_family() {
        return family.bound.is_string() || is_session_independent(&family.bound);
    }
    if let DataType::Compound(compound) = ty {
        return ty.is_geometric()
            || matches!(
                compound.oid,
                oid::MONEY | oid::INET | oid::CIDR | oid::MACADDR | oid::MACADDR8 | oid::PG_LSN
            );
    }
    matches!(
        ty,
        DataType::Bool
            | DataType::Int2
            | DataType::Int4
            | DataType::Int8
            | DataType::Float4
            | DataType::Float8
            | DataType::Numeric { .. }
            | DataType::Uuid
            | DataType::Bytea
            | DataType::Oid
            | DataType::Varchar(_)
            | DataType::Char(_)
            | DataType::Json
            | DataType::Enum(_)
    )
}
