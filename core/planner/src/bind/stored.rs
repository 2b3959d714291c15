//! Binds the expressions that the catalog stores, and the conversion of a column to another type.

use std::rc::Rc;

use super::binder::{Binder, Clause, Typed};
use super::from::shift;
use super::names::{Names, Relation};
use super::resolution::{Definer, NameResolver};
use super::scope::Scope;
use super::table::relation_scope;
use crate::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use crate::catalog::index::BoundIndex;
use crate::catalog::stored::StoredSql;
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::{ast, parse_expression};
use shardforge_value::expr::Expr;
use shardforge_value::types::record::TypeRules;
use shardforge_value::types::{CastContext, DataType};

/// The purpose of a stored expression.
#[derive(Clone, Copy)]
pub enum StoredKind<'a> {
    /// The default of a column or parameter with this type and name. The value is cast to the type.
    Default(&'a DataType, &'a str),
    /// A default without the cast. Only a literal without a type gets this type.
    Value(&'a DataType),
    /// The condition of a CHECK constraint.
    Check(&'a Rc<TableDescriptor>),
    /// The expression of the computed column with this ordinal.
    Computed(&'a Rc<TableDescriptor>, usize),
    /// A key of an index.
    Key(&'a Rc<TableDescriptor>),
    /// The condition of a partial index.
    Predicate(&'a Rc<TableDescriptor>),
    /// The WHEN of a trigger, over the old row followed by the new one.
    Trigger(&'a Rc<TableDescriptor>),
}

impl<'a> StoredKind<'a> {
    /// Returns the columns that the expression can read.
    pub(super) fn scope(self) -> Scope {
        let relation = |table| Relation::Table(Rc::clone(table));
        match self {
            Self::Default(..) | Self::Value(_) => Scope::default(),
            Self::Check(table)
            | Self::Computed(table, _)
            | Self::Key(table)
            | Self::Predicate(table) => relation_scope(&relation(table), &table.name, true),
            Self::Trigger(table) => {
                let [mut old, mut new] =
                    ["old", "new"].map(|row| relation_scope(&relation(table), row, false));
                shift(&mut new, table.columns.len());
                old.columns.append(&mut new.columns);
                old
            }
        }
    }

    pub fn of_index(table: &'a Rc<TableDescriptor>, is_predicate: bool) -> Self {
        if is_predicate { Self::Predicate(table) } else { Self::Key(table) }
    }
}

/// A bound expression and its type.
type Bound = (Expr, DataType);

/// Resolves a new expression. Returns it in the form that the catalog stores, and bound.
///
/// # Errors
///
/// Those of the expression, with positions in `text`. 42P17 if a computed column can change although the row does not,
/// or depends on another computed column.
pub fn define(
    text: &str,
    kind: StoredKind<'_>,
    definer: Definer<'_>,
) -> Result<(StoredSql, Bound), SqlError> {
    let mut stored = StoredSql::from(text);
    define_into(&mut stored, kind, definer).map(|bound| (stored, bound))
}

/// As [`define`], for a text whose routines may be resolved already. After an error the text has the resolutions up to it.
pub fn define_into(
    stored: &mut StoredSql,
    kind: StoredKind<'_>,
    definer: Definer<'_>,
) -> Result<Bound, SqlError> {
    let expr = parse_expression(&stored.text)?;
    let mut binder = Binder::new(definer.names, &[]);
    binder.resolver =
        NameResolver::New { resolved: stored.resolved.clone(), definer, has_table: true };
    let bound = binder.of_kind(&expr, kind);
    binder.resolver.finish(stored);
    bound
}

/// Binds a stored expression. The result does not depend on the session.
///
/// # Errors
///
/// Those of the expression, without a position.
pub fn bind_stored(
    stored: &StoredSql,
    kind: StoredKind<'_>,
    names: &dyn Names,
) -> Result<Bound, SqlError> {
    // A statement can use one text many times, and a long literal is a single token.
    budget::build(stored.size_bytes());
    let mut binder = Binder::new(names, &[]);
    binder.resolver = NameResolver::of(stored);
    let bound = parse_expression(&stored.text).and_then(|expr| binder.of_kind(&expr, kind));
    bound.map_err(SqlError::without_position)
}

/// Binds the default of a column or parameter, and casts it to its type.
///
/// # Errors
///
/// Those of the expression; 42804 if the default cannot be cast to the type.
pub fn bind_default(
    stored: &StoredSql,
    ty: &DataType,
    column: &str,
    names: &dyn Names,
) -> Result<Expr, SqlError> {
    bind_stored(stored, StoredKind::Default(ty, column), names).map(|(bound, _)| bound)
}

/// Binds an expression of a statement as if it were of this kind.
pub fn bind_written(
    expr: &ast::Expr,
    kind: StoredKind<'_>,
    names: &dyn Names,
) -> Result<Bound, SqlError> {
    Binder::new(names, &[]).of_kind(expr, kind)
}

impl Binder<'_> {
    /// Binds an expression with the columns, the restrictions and the result type that its purpose implies.
    pub(super) fn of_kind(
        &mut self,
        expr: &ast::Expr,
        kind: StoredKind<'_>,
    ) -> Result<Bound, SqlError> {
        let condition =
            |binder: &mut Self, what| Ok((binder.condition(expr, what)?, DataType::Bool));
        match kind {
            StoredKind::Default(ty, name) => self.over(expr, None, Clause::Default, |binder| {
                let value = binder.expr(expr)?;
                // The text of a statement is no default, but the bound of a partition.
                let is_default = binder.resolver.resolved().is_some();
                let source = if is_default { "default expression" } else { "expression" };
                Ok((binder.assign_from(source, value, ty, name)?, ty.clone()))
            }),
            StoredKind::Value(ty) => self.over(expr, None, Clause::Default, |binder| {
                let mut value = binder.expr(expr)?;
                if value.ty == DataType::Unknown {
                    value = binder.coerce(value, &ty.without_modifier())?;
                }
                Ok((value.expr, value.ty))
            }),
            StoredKind::Check(table) => {
                self.over(expr, Some(table), Clause::Check, |binder| condition(binder, "CHECK"))
            }
            StoredKind::Computed(table, column) => self.computed(expr, table, column),
            StoredKind::Key(table) => self.over(expr, Some(table), Clause::Where, |binder| {
                binder.value(expr).map(|value| (value.expr, value.ty))
            }),
            StoredKind::Predicate(table) => {
                self.over(expr, Some(table), Clause::Where, |binder| condition(binder, "WHERE"))
            }
            StoredKind::Trigger(_) => self.over(expr, None, Clause::Check, |binder| {
                binder.level().scope = kind.scope();
                condition(binder, "WHEN")
            }),
        }
    }

    /// Binds the expression of a computed column and casts it to the column's type.
    fn computed(
        &mut self,
        expr: &ast::Expr,
        table: &Rc<TableDescriptor>,
        column: usize,
    ) -> Result<Bound, SqlError> {
        let target = &table.columns[column];
        let bound = self.over(expr, Some(table), Clause::Computed, |binder| {
            let value = binder.expr(expr)?;
            binder
                .assign_from("default expression", value, &target.ty, &target.name)
                .map_err(SqlError::without_position)
        })?;
        if !self.resolver.is_stored() {
            check_computed(expr, &bound, table)?;
        }
        Ok((bound, target.ty.clone()))
    }

    /// Runs `bind` in a level that has the columns of a table, or none.
    /// `expr` is the expression that `bind` binds. Fails if it has a subquery or a parameter. `Clause::Where` stands for an index.
    pub(super) fn over<T>(
        &mut self,
        expr: &ast::Expr,
        table: Option<&Rc<TableDescriptor>>,
        clause: Clause,
        bind: impl FnOnce(&mut Self) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let what = match clause {
            Clause::Default => "DEFAULT expression",
            Clause::Check => "check constraint",
            Clause::Where => "index expression",
            Clause::Computed => "column generation expression",
            _ => "transform expression", // of a type change
        };
        if let Some(position) = expr.subquery_position() {
            let message = format!("cannot use subquery in {what}");
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(position));
        }
        let (bound, _) = self.nested(|binder| {
            if let Some(table) = table {
                let relation = Relation::Table(Rc::clone(table));
                binder.level().scope = relation_scope(&relation, &table.name, true);
            }
            binder.within(clause, bind)
        })?;
        if !self.parameters.is_empty() {
            return Err(SqlError::new(sqlstate::UNDEFINED_PARAMETER, "there is no parameter $1"));
        }
        Ok(bound)
    }
}

/// Fails with 42P17 if a generation expression reads the whole row or a generated column, or is not immutable.
fn check_computed(expr: &ast::Expr, bound: &Expr, table: &TableDescriptor) -> Result<(), SqlError> {
    for reference in expr.column_references() {
        let Some(name) = reference.last() else { continue };
        let used = table.columns.iter().find(|column| column.name == name.text);
        if used.is_none() && name.text == table.name {
            let message = "cannot use whole-row variable in column generation expression";
            return Err(SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message)
                .at(reference[0].position)
                .detail("This would cause the generated column to depend on its own value."));
        } else if used.is_some_and(|used| used.is_computed()) {
            let message =
                format!("cannot use generated column \"{name}\" in column generation expression");
            return Err(SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message)
                .at(reference[0].position)
                .detail("A generated column cannot reference another generated column."));
        }
    }
    if !bound.is_lasting() {
        let message = "generation expression is not immutable";
        return Err(SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message));
    }
    Ok(())
}

/// Returns the expression that converts a column to another type, over a row with the old type. `using` is the
/// expression in `USING`.
///
/// # Errors
///
/// Those of the expression; 42804 if its value cannot be converted.
pub fn bind_conversion(
    table: &Rc<TableDescriptor>,
    column: usize,
    to: &DataType,
    rules: TypeRules,
    using: Option<&ast::Expr>,
    names: &dyn Names,
) -> Result<Expr, SqlError> {
    let old = &table.columns[column];
    let name = &old.name;
    let wanted = to.base_name();
    if let Some(expr) = using {
        return Binder::new(names, &[]).over(expr, Some(table), Clause::Conversion, |binder| {
            let value = binder.expr(expr)?;
            let value = binder.with_interval_fields(value, to, rules)?;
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
    let value = Typed::new(Expr::Column(column), old.ty.clone(), 0);
    if old.ty == *to {
        return Ok(value.expr);
    }
    let convert = |binder: &mut Binder<'_>| binder.try_coerce(value, to, CastContext::Assignment);
    let (converted, _) = Binder::new(names, &[]).nested(convert)?;
    converted.map(|value| value.expr).ok_or_else(|| {
        let message = format!("column \"{name}\" cannot be cast automatically to type {wanted}");
        let quoted = shardforge_base::identifier::quote_ident(name);
        SqlError::new(sqlstate::DATATYPE_MISMATCH, message)
            .hint(format!("You might need to specify \"USING {quoted}::{}\".", to.name()))
    })
}

/// Returns the bound expressions and predicate of an index. They are kept in the descriptor.
pub fn bind_index<'a>(
    table: &Rc<TableDescriptor>,
    index: &'a IndexDescriptor,
    names: &dyn Names,
) -> Result<&'a BoundIndex, SqlError> {
    let options = &index.options;
    if let Some(bound) = options.bound.0.get() {
        return Ok(bound);
    }
    let bind = |stored, is_predicate| {
        let kind = StoredKind::of_index(table, is_predicate);
        bind_stored(stored, kind, names).map(|(expr, _)| expr)
    };
    let expressions: Vec<_> =
        options.expressions.iter().map(|(text, _)| bind(text, false)).collect::<Result<_, _>>()?;
    let predicate = options.predicate.as_ref().map(|text| bind(text, true)).transpose()?;
    let normalized = (
        expressions.iter().map(Expr::normalized).collect(),
        predicate.as_ref().map(Expr::normalized),
    );
    Ok(options.bound.0.get_or_init(|| BoundIndex { expressions, predicate, normalized }))
}

impl Binder<'_> {
    /// Prepares the partial and expression indexes of a table for the optimizer.
    pub(super) fn bind_indexes(&self, table: &Rc<TableDescriptor>) -> Result<(), SqlError> {
        for index in table
            .indexes
            .iter()
            .chain(table.partitioning.iter().map(|partitioning| &partitioning.key))
            .filter(|index| {
                !index.options.is_plain() && index.options.has_entries()
                    || index.options.is_inverted
                    || index.options.is_approximate()
            })
        {
            bind_index(table, index, self.names)?;
        }
        for part in table.partitions() {
            if let Some(Relation::Table(part)) = self.names.relation_by_oid(part.oid) {
                shardforge_base::budget::step();
                self.bind_indexes(&part)?;
            }
        }
        Ok(())
    }
}
