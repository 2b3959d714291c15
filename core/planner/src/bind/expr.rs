//! Binds expressions: dispatches by kind, and resolves column names.

use super::binder::{Binder, Level, Typed};
use super::coerce::cannot_cast;
use super::constant;
use super::scope::{ColumnOrigin, Lookup};
use super::types::restricted;
use shardforge_base::border::PanicSite;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::{budget, limit};
use shardforge_parser::ast::{self, ExprKind, Name, TypeName};
use shardforge_value::expr::Expr;
use shardforge_value::types::record::check_nesting;
use shardforge_value::types::{CastContext, DataType};

impl Binder<'_> {
    /// Binds an expression.
    pub(super) fn expr(&mut self, expr: &ast::Expr) -> Result<Typed, SqlError> {
        PanicSite::Binder.pass();
        budget::cover_text(expr.position as usize);
        budget::build(size_of::<ast::Expr>() + size_of::<Expr>());
        let mut value = self.expr_level(expr)?;
        self.collate_row(&mut value);
        self.collate_name(&mut value);
        if value.rules.domain.is_some()
            && matches!(expr.kind, ExprKind::Cast { .. } | ExprKind::Function(_))
        {
            self.collate_domain(&mut value);
        }
        if self.trace.is_some() {
            self.trace_type(expr, &value);
        }
        check_nesting(&value.ty).map(|()| value)
    }

    /// Binds an expression. A value without a type becomes text.
    pub(super) fn value(&mut self, expr: &ast::Expr) -> Result<Typed, SqlError> {
        let typed = self.expr(expr)?;
        self.decided(typed)
    }

    /// Binds a condition. `what` is the name of its clause for error messages.
    pub(super) fn condition(&mut self, expr: &ast::Expr, what: &str) -> Result<Expr, SqlError> {
        let typed = self.expr(expr)?;
        Ok(self.boolean(typed, what)?.expr)
    }

    fn expr_level(&mut self, expr: &ast::Expr) -> Result<Typed, SqlError> {
        let position = expr.position;
        match &expr.kind {
            ExprKind::Literal(literal) => constant::literal(literal, position),
            ExprKind::Param(number) => self.parameter(*number, position),
            ExprKind::Column(names) => self.column_or_variable(names, position),
            ExprKind::Unary { op, operand } => self.unary(op, operand, position),
            ExprKind::Binary { op, left, right } => self.binary(op, left, right, position),
            ExprKind::And(items) => self.connective(items, position, "AND"),
            ExprKind::Or(items) => self.connective(items, position, "OR"),
            ExprKind::Not(operand) => {
                let operand = self.condition(operand, "NOT")?;
                Ok(boolean(Expr::Not(Box::new(operand)), position))
            }
            ExprKind::IsNull { .. }
            | ExprKind::IsBool { .. }
            | ExprKind::IsDistinct { .. }
            | ExprKind::InList { .. }
            | ExprKind::InQuery { .. }
            | ExprKind::Between { .. }
            | ExprKind::Like { .. }
            | ExprKind::AnyAll { .. }
            | ExprKind::AnyAllQuery { .. } => self.predicate(expr),
            ExprKind::Cast { operand, ty } => self.restricted_cast(operand, ty, position),
            ExprKind::Function(call) if super::hypothetical::is_hypothetical(call) => {
                self.hypothetical(call, position)
            }

            ExprKind::Function(call) => self.call(call, position),
            ExprKind::Form(form) => self.form(form.kind, &form.call, &form.clauses),
            ExprKind::Case { operand, branches, otherwise } => self
                .without_sets("CASE", |binder| {
                    binder.case(operand.as_deref(), branches, otherwise.as_deref(), position)
                }),
            ExprKind::Exists(_) | ExprKind::ScalarQuery(_) | ExprKind::ArrayQuery(_) => {
                self.subquery(expr)
            }
            ExprKind::Array(items) => self.array(items, position),
            ExprKind::Row(items) => self.row(items, position),
            ExprKind::Field { operand, field } => self.field_of(operand, field, position),
            ExprKind::Subscript { .. } | ExprKind::Slice { .. } => self.subscripts(expr),
            ExprKind::GroupingSets { .. } => {
                let message = "grouping sets are only allowed in GROUP BY";
                Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position))
            }
            ExprKind::Named { .. } => {
                Err(SqlError::unsupported("a named argument of this function").at(position))
            }
            ExprKind::Collate { operand, collation } => self.collate(operand, collation, position),
            ExprKind::Default => {
                let message = "DEFAULT is not allowed in this context";
                Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position))
            }
        }
    }

    fn connective(
        &mut self,
        items: &[ast::Expr],
        position: u32,
        what: &str,
    ) -> Result<Typed, SqlError> {
        let items =
            items.iter().map(|item| self.condition(item, what)).collect::<Result<Vec<_>, _>>()?;
        let expr = if what == "AND" { Expr::And(items) } else { Expr::Or(items) };
        Ok(boolean(expr, position))
    }

    /// Binds `$number`. In the body of an inlined routine it becomes the argument of the call.
    pub(super) fn parameter(&mut self, number: u32, position: u32) -> Result<Typed, SqlError> {
        let index = number as usize - 1;
        if let Some(value) = self.inlined.as_ref().and_then(|call| call.argument(number, position))
        {
            return Ok(value);
        }
        if limit::PARAMETERS_MAX <= index || self.inlined.is_some() {
            let message = format!("there is no parameter ${number}");
            return Err(SqlError::new(sqlstate::UNDEFINED_PARAMETER, message).at(position));
        }
        if self.parameters.len() <= index {
            self.parameters.resize(index + 1, None);
        }
        let ty = self.parameters[index].clone().unwrap_or(DataType::Unknown);
        let value = Typed::new(Expr::Param(index), ty, position);
        Ok(self.collate_variable(value.ruled(self.names.parameter_rules(index))))
    }

    /// Resolves a column name. Searches this level first, then the outer ones.
    pub(super) fn column(&mut self, names: &[Name], position: u32) -> Result<Typed, SqlError> {
        for depth in (0..self.levels.len()).rev() {
            let lookup = match names {
                [name] => self.levels[depth].scope.by_name(&name.text),
                [table, name] => self.levels[depth].scope.by_table(None, &table.text, &name.text),
                // The name can also have a schema, and a database before that.
                [schema, table, name] => {
                    let schema = self.present_schema(schema, table);
                    self.levels[depth].scope.by_table(schema, &table.text, &name.text)
                }
                [database, schema, table, name] => {
                    self.check_database(database, names)?;
                    self.levels[depth].scope.by_table(
                        self.present_schema(schema, table),
                        &table.text,
                        &name.text,
                    )
                }
                _ => {
                    let message = format!(
                        "improper qualified name (too many dotted names): {}",
                        ast::ObjectName { parts: names.to_vec() }
                    );
                    return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position));
                }
            };
            match lookup {
                Lookup::Column(column) => {
                    let index = column.index;
                    let ty = column.type_in_row().clone();
                    let cast = column.cast_from.is_some().then(|| Box::new(column.clone()));
                    let table_oid = column.table_oid;
                    let attnum = column.attnum;
                    let rules = column.rules;
                    // If a routine's stored body is bound to be shown, record the text that refers to this column now.
                    // A name with a schema (three or four parts) needs it, because the table may have left that schema.
                    // So does a name in a statement that changes a table, because that table may have new or renamed columns.
                    self.respell(names, || {
                        self.present_name(column, depth)
                            .filter(|_| 2 < names.len() || self.sees_target())
                    });
                    let collation = column.collation.clone();
                    // Require SELECT on the column, and let a new view depend on it.
                    self.note_column(table_oid, attnum);
                    // A new expression over a table, such as a CHECK, stores the column's number so that it survives a rename.
                    self.record_column(names, depth, Some(attnum));
                    let mut value = self.found(depth, index, ty, position);
                    // USING has given the column a type that differs from the one in the row.
                    if let Some(cast_column) = cast {
                        value = Typed::new(cast_column.value(value.expr), cast_column.ty, position);
                    }
                    // The value keeps the column's collation, and its domain or precision (`rules`).
                    return Ok(value.collated(collation).ruled(rules));
                }
                Lookup::Ambiguous => {
                    let name = names.last().map_or("", |name| name.text.as_str());
                    let message = format!("column reference \"{name}\" is ambiguous");
                    let state = sqlstate::AMBIGUOUS_COLUMN;
                    return Err(SqlError::new(state, message).at(position));
                }
                // The table is at this level, so the outer levels are not searched.
                Lookup::NoColumn => {
                    let system = self.system_column(depth, names, position)?;
                    return system.ok_or_else(|| self.no_column(names, position));
                }
                Lookup::Nothing => {
                    if let Some(value) = self.system_column(depth, names, position)? {
                        return Ok(value);
                    }
                }
            }
        }

        // No column has this name. It may be that of a table, which stands for its whole row.
        match self.whole_row(names, position) {
            Some(value) => Ok(value),
            None => Err(self.unknown_column(names, position)),
        }
    }

    /// Returns the schema in the name of a column. Returns `None` if the table of a resolved body has left that schema.
    fn present_schema<'n>(&self, schema: &'n Name, table: &Name) -> Option<&'n str> {
        let is_there = |level: &Level| level.scope.has_table(Some(&schema.text), &table.text);
        (!self.is_in_body() || self.levels.iter().any(is_there)).then_some(schema.text.as_str())
    }

    /// Returns the value of column `index` of level `depth`. A column of an outer level becomes a parameter.
    /// Records its first mention outside of an aggregate, for the position of the error "must appear in the GROUP BY clause".
    pub(super) fn found(
        &mut self,
        depth: usize,
        index: usize,
        ty: DataType,
        position: u32,
    ) -> Typed {
        let level = &mut self.levels[depth];
        if !level.in_aggregate && !level.named.iter().any(|(named, _)| *named == index) {
            level.named.push((index, position));
        }
        let expr = if depth + 1 == self.levels.len() {
            self.levels[depth].column(index)
        } else {
            self.capture(depth, index, &ty)
        };
        Typed::new(expr, ty, position)
    }

    /// Fails with 0A000 if a name begins with another database. That of a stored text was checked, and may have been renamed.
    pub(super) fn check_database(&self, database: &Name, names: &[Name]) -> Result<(), SqlError> {
        if self.resolver.is_stored() || database.text == self.names.database() {
            return Ok(());
        }
        let message = format!(
            "cross-database references are not implemented: {}",
            ast::ObjectName { parts: names.to_vec() }
        );
        Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(database.position))
    }

    /// Returns the error for a name that no level has. For `SELECT t.a FROM t AS x`, its hint proposes the alias.
    fn unknown_column(&self, names: &[Name], position: u32) -> SqlError {
        match names {
            [_] => self.no_column(names, position),
            [.., table, _] => {
                let message = format!("missing FROM-clause entry for table \"{table}\"");
                let is_it = |oid| {
                    self.names
                        .scope()
                        .and_then(|scope| scope.catalog.relation_by_oid(oid))
                        .is_some_and(|relation| relation.name() == table.text)
                };
                let mut columns = self.levels.iter().rev().flat_map(|level| &level.scope.columns);
                let aliased = columns.find(|column| {
                    column.origin != ColumnOrigin::Derived
                        && column.schema.is_none()
                        && is_it(column.table_oid)
                });
                let Some(alias) = aliased.and_then(|column| column.table.as_ref()) else {
                    return SqlError::new(sqlstate::UNDEFINED_TABLE, message).at(position);
                };
                let message =
                    format!("invalid reference to FROM-clause entry for table \"{table}\"");
                SqlError::new(sqlstate::UNDEFINED_TABLE, message)
                    .at(position)
                    .hint(format!("Perhaps you meant to reference the table alias \"{alias}\"."))
            }
            [] => SqlError::new(sqlstate::UNDEFINED_COLUMN, "a column without a name"),
        }
    }

    /// Binds `operand::ty` without the precision or domain of the type. Some `ARRAY[…]` operands are cast item by item.
    pub(super) fn cast(
        &mut self,
        operand: &ast::Expr,
        ty: &TypeName,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let to = self.data_type(ty)?;
        let value = match (&operand.kind, &to) {
            // `ARRAY[]::int[]` has the element type of the cast.
            (ExprKind::Array(items), DataType::Array(element))
                if items.is_empty()
                    || matches!(**element, DataType::Row(_))
                        && !matches!(items[0].kind, ExprKind::Array(_)) =>
            {
                let items = items
                    .iter()
                    .map(|item| {
                        let item = self.expr(item)?;
                        Ok(self.coerce(item, element)?.expr)
                    })
                    .collect::<Result<_, SqlError>>()?;
                let expr = super::special::flat_array((**element).clone(), items);
                return Ok(Typed::new(expr, to, position));
            }
            (ExprKind::Array(items), DataType::Int2Vector | DataType::OidVector)
                if !items.is_empty() =>
            {
                return self.vector(items, to, position);
            }
            // The strings get the element type, and are not text first.
            (ExprKind::Array(items), DataType::Array(element))
                if !element.is_string() && items.iter().any(is_string)
                    || self.is_cast_target(element)
                        && !matches!(items[0].kind, ExprKind::Array(_))
                    || to.is_nested() && !matches!(items[0].kind, ExprKind::Array(_)) =>
            {
                let mut cast = Vec::with_capacity(items.len());
                for item in items {
                    let item = self.expr(item)?;
                    let from = item.ty.clone();
                    let item = self.try_coerce(item, element, CastContext::Explicit)?;
                    cast.push(item.ok_or_else(|| cannot_cast(&from, element, position))?.expr);
                }
                let expr = super::special::flat_array((**element).clone(), cast);
                return Ok(Typed::new(expr, to, position));
            }
            (_, DataType::Interval) => {
                let value = self.expr(operand)?;
                self.with_interval_fields(value, &to, self.type_rules(ty))?
            }
            _ => self.expr(operand)?,
        };
        let from = value.ty.clone();
        // A dump has `name.*::record` for the row of a subquery. Its fields keep their names.
        if from == to || operand.is_all_fields() && to == DataType::Record && from.oid() == to.oid()
        {
            return Ok(value);
        }
        let at =
            if matches!(operand.kind, ExprKind::Literal(_)) { operand.position } else { position };

        // A parameter without a type takes the type of the cast.
        if from == DataType::Unknown && matches!(value.expr, Expr::Param(_)) {
            let cast = self.try_coerce(value, &to, CastContext::Explicit)?;
            return cast.ok_or_else(|| cannot_cast(&from, &to, position));
        }

        // Try a user-defined cast first. Without a built-in cast, a row may still convert to its parent's row type.
        if let Some(cast) = self.cast_for(&from, &to, CastContext::Explicit) {
            return self.defined_cast(cast, value, &to, CastContext::Explicit);
        }
        if !shardforge_value::types::can_cast(&from, &to, CastContext::Explicit)
            && !self.is_former_row(&value, &to)
        {
            return self.parent_row(&value, &to).ok_or_else(|| cannot_cast(&from, &to, position));
        }
        self.converted(Typed { position: at, ..value }, &to, CastContext::Explicit)
    }

    /// Binds a cast, and applies the precision or domain that it names.
    pub(super) fn restricted_cast(
        &mut self,
        operand: &ast::Expr,
        ty: &TypeName,
        position: u32,
    ) -> Result<Typed, SqlError> {
        self.cast(operand, ty, position).map(|value| self.restricted_by(value, ty))
    }

    /// Applies the precision or domain of a type to a value that was cast to it.
    pub(super) fn restricted_by(&self, value: Typed, ty: &TypeName) -> Typed {
        let rules = self.type_rules(ty);
        let expr = super::types::restricted_row(value.expr, &value.ty);
        Typed { expr: restricted(expr, &value.ty, rules), rules, ..value }
    }
}

impl Level {
    /// Returns PostgreSQL's error if the current clause may not contain an aggregate.
    pub(super) fn check_aggregate_place(&self, position: u32) -> Result<(), SqlError> {
        let message = if self.in_aggregate {
            "aggregate function calls cannot be nested".to_owned()
        } else {
            match self.clause.refuses_aggregates() {
                None => return Ok(()),
                Some(place) => format!("aggregate functions are not allowed in {place}"),
            }
        };
        Err(SqlError::new(sqlstate::GROUPING_ERROR, message).at(position))
    }
}

fn is_string(expr: &ast::Expr) -> bool {
    matches!(expr.kind, ExprKind::Literal(ast::Literal::String(_)))
}

/// Returns an expression as a value of type boolean.
pub(super) fn boolean(expr: Expr, position: u32) -> Typed {
    Typed::new(expr, DataType::Bool, position)
}
