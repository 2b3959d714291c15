//! Binds expressions over the columns of one table: CHECK constraints, computed columns, and the conversion of a column
//! to another type.

use std::rc::Rc;

use super::binder::{Binder, Clause, Typed};
use super::coerce::cast_to;
use super::names::{Names, Relation};
use super::table::relation_scope;
use crate::base::error::{SqlError, sqlstate};
use crate::row::datum::Datum;
use crate::row::eval::Expr;
use crate::row::types::{CastContext, DataType};
use crate::sql::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use crate::sql::catalog::index::BoundIndex;
use crate::sql::catalog::lookup::{CatalogScope, NUMBERED};
use crate::sql::error::INVALID_OBJECT_DEFINITION;
use crate::sql::parse::{NameUse, ast, parse_expression, replace_names};

/// Binds the condition of a CHECK constraint.
///
/// # Errors
///
/// Those of the expression, with its position.
pub(crate) fn bind_check(
    expr: &ast::Expr,
    table: &Rc<TableDescriptor>,
    names: &dyn Names,
) -> Result<Expr, SqlError> {
    bind_over(expr, table, names, Clause::Check, |binder| binder.condition(expr, "CHECK"))
}

/// Binds the expression of a computed column and casts it to the column's type.
///
/// # Errors
///
/// Those of the expression; 42P17 if the value can change although the row does not, or if it depends on another
/// computed column.
pub(crate) fn bind_computed(
    expr: &ast::Expr,
    table: &Rc<TableDescriptor>,
    column: usize,
    names: &dyn Names,
) -> Result<Expr, SqlError> {
    let target = &table.columns[column];
    let bound = bind_over(expr, table, names, Clause::Computed, |binder| {
        let value = binder.expr(expr)?;
        binder.assign(value, &target.ty, &target.name).map_err(|mut error| {
            error.message = error.message.replace(" but expression ", " but default expression ");
            error.position = None;
            error
        })
    })?;
    for reference in expr.column_references() {
        let Some(name) = reference.last() else { continue };
        let used = table.columns.iter().find(|column| column.name == name.text);
        if used.is_some_and(|used| used.is_computed()) {
            let message =
                format!("cannot use generated column \"{name}\" in column generation expression");
            return Err(SqlError::new(INVALID_OBJECT_DEFINITION, message)
                .at(reference[0].position)
                .detail("A generated column cannot reference another generated column."));
        }
    }
    if !bound.is_lasting() {
        let message = "generation expression is not immutable";
        return Err(SqlError::new(INVALID_OBJECT_DEFINITION, message));
    }
    Ok(bound)
}

/// Returns the expression that converts a column to another type, over a row with the old type. `using` is the
/// expression in `USING`.
///
/// # Errors
///
/// Those of the expression; 42804 if its value cannot be converted.
pub(crate) fn bind_conversion(
    table: &Rc<TableDescriptor>,
    column: usize,
    (to, using): (&DataType, Option<&ast::Expr>),
    names: &dyn Names,
) -> Result<Expr, SqlError> {
    let old = &table.columns[column];
    let (name, wanted) = (&old.name, to.base_name());
    if let Some(expr) = using {
        return bind_over(expr, table, names, Clause::Conversion, |binder| {
            let value = binder.expr(expr)?;
            let value = binder.try_coerce(value, to, CastContext::Assignment)?;
            value.map(|value| value.expr).ok_or_else(|| {
                let message = format!(
                    "result of USING clause for column \"{name}\" cannot be cast automatically to type {wanted}"
                );
                SqlError::new(sqlstate::DATATYPE_MISMATCH, message)
                    .hint("You might need to add an explicit cast.")
            })
        });
    }
    let value = Typed { expr: Expr::Column(column), ty: old.ty.clone(), position: 0 };
    if old.ty == *to {
        return Ok(value.expr);
    }
    if !crate::row::types::can_cast(&old.ty, to, CastContext::Assignment) {
        let message = format!("column \"{name}\" cannot be cast automatically to type {wanted}");
        let quoted = crate::row::functions::quote_ident(name);
        return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message)
            .hint(format!("You might need to specify \"USING {quoted}::{}\".", to.name())));
    }
    Ok(cast_to(value, to, CastContext::Assignment)?.expr)
}

/// Binds the default of a column, without the cast to the column's type. A literal without a type gets the column's.
///
/// # Errors
///
/// Those of the expression.
pub(crate) fn bind_new_default(
    expr: &ast::Expr,
    ty: &DataType,
    names: &dyn Names,
) -> Result<Expr, SqlError> {
    let mut binder = Binder::new(names, &[]);
    let (bound, _) = binder.nested(|binder| {
        let value = binder.within(Clause::Default, |binder| binder.expr(expr))?;
        match value.ty {
            DataType::Unknown => Ok(binder.coerce(value, ty)?.expr),
            _ => Ok(value.expr),
        }
    })?;
    Ok(bound)
}

fn bind_over(
    expr: &ast::Expr,
    table: &Rc<TableDescriptor>,
    names: &dyn Names,
    clause: Clause,
    bind: impl FnOnce(&mut Binder<'_>) -> Result<Expr, SqlError>,
) -> Result<Expr, SqlError> {
    let what = match clause {
        Clause::Check => "check constraint",
        Clause::Where => "index expression",
        Clause::Computed => "column generation expression",
        _ => "transform expression", // of a type change
    };
    if let Some(position) = expr.subquery_position() {
        let message = format!("cannot use subquery in {what}");
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(position));
    }
    let mut binder = Binder::new(names, &[]);
    let (bound, _) = binder.nested(|binder| {
        let relation = Relation::Table(Rc::clone(table));
        binder.level().scope = relation_scope(&relation, &table.name, true);
        binder.within(clause, bind)
    })?;
    if !binder.parameters.is_empty() {
        return Err(SqlError::new(sqlstate::UNDEFINED_PARAMETER, "there is no parameter $1"));
    }
    Ok(bound)
}

/// Binds a key of an index, or its predicate.
pub(crate) fn bind_key(
    expr: &ast::Expr,
    is_predicate: bool,
    table: &Rc<TableDescriptor>,
    names: &dyn Names,
) -> Result<(Expr, DataType), SqlError> {
    let mut ty = DataType::Bool;
    let bound = bind_over(expr, table, names, Clause::Where, |binder| {
        if is_predicate {
            return binder.condition(expr, "WHERE");
        }
        let value = binder.value(expr)?;
        ty = value.ty;
        Ok(value.expr)
    })?;
    Ok((bound, ty))
}

/// Returns the bound expressions and predicate of an index. They are kept in the descriptor.
pub(crate) fn bind_index<'a>(
    table: &Rc<TableDescriptor>,
    index: &'a IndexDescriptor,
    names: &dyn Names,
) -> Result<&'a BoundIndex, SqlError> {
    let options = &index.options;
    if let Some(bound) = options.bound.0.get() {
        return Ok(bound);
    }
    let bind = |text: &str, is_predicate| {
        Ok::<_, SqlError>(bind_key(&parse_expression(text)?, is_predicate, table, names)?.0)
    };
    let expressions =
        options.expressions.iter().map(|(text, _)| bind(text, false)).collect::<Result<_, _>>()?;
    let predicate = options.predicate.as_ref().map(|text| bind(text, true)).transpose()?;
    Ok(options.bound.0.get_or_init(|| BoundIndex { expressions, predicate }))
}

impl Binder<'_> {
    /// Prepares the partial and expression indexes of a table for the optimizer.
    pub(super) fn bind_indexes(&self, table: &Rc<TableDescriptor>) -> Result<(), SqlError> {
        for index in table
            .indexes
            .iter()
            .filter(|index| !index.options.is_plain() && index.options.has_entries())
        {
            bind_index(table, index, self.names)?;
        }
        Ok(())
    }
}

/// Replaces the names of user-defined functions and types in the text of an expression by their OIDs.
pub(crate) fn numbered(text: &str, bound: &Expr, names: &dyn Names) -> Result<String, SqlError> {
    let mut called = Vec::new();
    bound.walk(&mut |part| {
        if let Expr::Call { function, args, .. } = part
            && function.is_routine()
            && let Some(Expr::Const(Datum::Oid(oid), _)) = args.first()
        {
            called.push(*oid);
        }
    });
    replace_names(text, |what, name| {
        let scope = names.scope()?;
        let oid = match what {
            NameUse::Type if DataType::from_sql_name(&name.to_string(), &[]).is_err() => {
                scope.user_type(name)?.descriptor.definition.oid
            }
            NameUse::Function => {
                let mut routines = scope
                    .routines(name)
                    .into_iter()
                    .filter(|routine| called.contains(&routine.oid));
                match (routines.next()?, routines.next()) {
                    (one, None) => one.oid,
                    (first, Some(_)) => {
                        return Some(
                            CatalogScope { path: &[], ..scope }
                                .qualified(&first.schema, &first.name),
                        );
                    }
                }
            }
            NameUse::Type | NameUse::Other => return None,
        };
        Some(format!("\"{NUMBERED}{oid}\""))
    })
}

/// Binds the WHEN of a trigger over the old and the new row, to check it.
pub(crate) fn bind_trigger_condition(
    expr: &ast::Expr,
    table: &Rc<TableDescriptor>,
    names: &dyn Names,
) -> Result<Expr, SqlError> {
    bind_over(expr, table, names, Clause::Check, |binder| {
        let relation = Relation::Table(Rc::clone(table));
        binder.level().scope.columns =
            ["old", "new"].map(|name| relation_scope(&relation, name, false).columns).concat();
        binder.condition(expr, "WHEN")
    })
}
