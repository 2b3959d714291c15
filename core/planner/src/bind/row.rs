//! Binds composite values: `ROW(…)`, whole rows, their fields and comparisons.
//!
//! # Source
//!
//! PostgreSQL 15, `parse_expr.c`: `make_row_comparison_op`; `parse_func.c`: `ParseComplexProjection`.

use std::borrow::Cow;
use std::sync::Arc;

use super::binder::{Binder, BoundQuery, Typed};
use super::collation::{of_field, of_fields, outside};
use super::expr::boolean;
use super::operator::without_catalog;
use super::registry::{self, Choice};
use super::scope::ColumnOrigin;
use super::scope::Presence;
use super::scope::ScopeColumn;
use crate::catalog::authorize::Operation;
use crate::catalog::objects::TypeRules;
use crate::plan::{Field, LogicalPlan};
use shardforge_base::auth::privilege;
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{self, Name, SelectItem};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};

use shardforge_value::types::record::RowType;
use shardforge_value::types::{CastContext, DataType};

/// The steps for one column of a whole row. Its names and its type are copied.
const COLUMN_STEPS: usize = 16;
/// Begins a name that is the position of a field. No text can contain such a name.
const POSITIONAL: char = '\0';

/// Returns the type of a row with these field types. The fields have the names `f1`, `f2` and so on.
fn unnamed<'a>(types: impl Iterator<Item = &'a DataType>) -> Arc<RowType> {
    let fields = types.enumerate().map(|(at, ty)| (format!("f{}", at + 1), ty.clone()));
    Arc::new(RowType::new(fields.collect()))
}

impl Binder<'_> {
    /// Replaces each `value.*` in a list by the fields of the value.
    pub(super) fn with_fields<'e>(
        &mut self,
        items: &'e [ast::Expr],
    ) -> Result<Cow<'e, [ast::Expr]>, SqlError> {
        if !items.iter().any(ast::Expr::is_all_fields) {
            return Ok(Cow::Borrowed(items));
        }
        let mut all = Vec::new();
        for item in items {
            if !item.is_all_fields() || self.is_scalar_function(item) {
                all.push(item.clone());
                continue;
            }
            let mut names =
                Vec::from_iter(self.fields_of(item, false)?.into_iter().map(|field| field.0));
            // A repeated name would find the first field with that name.
            let mut seen = std::collections::BTreeSet::new();
            for (at, name) in names.iter_mut().enumerate() {
                if !seen.insert(name.clone()) {
                    *name = format!("{POSITIONAL}{at}");
                }
            }
            let field = |at: usize| ast::Expr {
                kind: ast::ExprKind::Field {
                    operand: Box::new(item.clone()),
                    field: Name::new(&names[at], true, 0),
                },
                position: item.position,
            };
            all.extend((0..names.len()).map(field));
        }
        Ok(Cow::Owned(all))
    }

    /// Whether `name.*` names a function in FROM that returns no rows of a composite type. Its value is its only field.
    fn is_scalar_function(&self, item: &ast::Expr) -> bool {
        let ast::ExprKind::Field { operand, .. } = &item.kind else { return false };
        let ast::ExprKind::Column(names) = &operand.kind else { return false };
        let mut columns =
            self.levels.iter().rev().flat_map(|level| level.scope.of_table(None, &names[0].text));
        names.len() == 1 && columns.next().is_some_and(|column| column.is_whole)
    }

    /// Binds a composite value, and returns its fields with their names. `is_item` means that they become columns of a result.
    pub(super) fn fields_of(
        &mut self,
        expr: &ast::Expr,
        is_item: bool,
    ) -> Result<Vec<(String, Typed)>, SqlError> {
        let value = self.owner_of_fields(expr)?;
        let DataType::Row(ty) = &value.ty else {
            let message = format!("type {} is not composite", value.ty);
            return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
        };
        let names = self.expanded_names(ty);
        self.respell_fields(expr, ty, &names, is_item);
        let fields = names.into_iter().zip(parts(&value));
        Ok(fields.filter_map(|(name, field)| Some((name?, field))).collect())
    }

    /// Returns the composite value whose fields an item of a select list stands for.
    pub(super) fn expanded(&mut self, item: &SelectItem) -> Option<ast::Expr> {
        match item {
            SelectItem::Expr { expr, .. } if expr.is_all_fields() => Some(expr.clone()),
            SelectItem::Star { table: Some(name), .. }
                if !self.level().scope.has_table(None, &name.name().text) =>
            {
                let is_outer =
                    self.levels.iter().any(|level| level.scope.has_table(None, &name.name().text));
                (is_outer || self.names.variable(&name.parts).is_some())
                    .then(|| ast::Expr::column(name.parts.clone()))
            }
            _ => None,
        }
    }

    /// Binds `ROW(…)`.
    pub(super) fn row(&mut self, items: &[ast::Expr], position: u32) -> Result<Typed, SqlError> {
        let mut values = Vec::new();
        for item in items {
            if item.is_all_fields() && !self.is_scalar_function(item) {
                values.extend(self.fields_of(item, false)?.into_iter().map(|(_, value)| value));
            } else {
                values.push(self.expr(item)?);
            }
        }
        let ty = unnamed(values.iter().map(|value| &value.ty));
        let collation = of_fields(values.iter().map(|value| value.collation.clone()));
        let items = values.into_iter().map(|value| value.expr).collect();
        let expr = Expr::Row { ty: Arc::clone(&ty), items, is_whole: false };
        Ok(Typed::new(expr, DataType::Row(ty), position).collated(collation))
    }

    /// Binds `(operand).field`.
    pub(super) fn field_of(
        &mut self,
        operand: &ast::Expr,
        field: &Name,
        position: u32,
    ) -> Result<Typed, SqlError> {
        if field.text.is_empty() {
            // `name.*` is the row of a table, also if columns have that name.
            return match (self.expr(operand), &operand.kind) {
                (value @ Ok(Typed { ty: DataType::Row(_), .. }), _) => value,
                (value, ast::ExprKind::Column(names)) => {
                    self.whole_row(names, position).map_or(value, Ok)
                }
                (value, _) => value,
            };
        }

        // The operand must be a row.
        let value = self.operand_of_field(operand)?;
        let DataType::Row(ty) = &value.ty else {
            let message = format!(
                "column notation .{field} applied to type {}, which is not a composite type",
                value.ty.base_name()
            );
            return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message).at(position));
        };

        // Find the field by its position or by its name.
        let numbered = field.text.strip_prefix(POSITIONAL).and_then(|at| at.parse::<usize>().ok());
        match numbered
            .or_else(|| self.field_position(ty, &field.text))
            .inspect(|at| self.trace_field(ty, *at))
        {
            Some(at) => {
                self.respell(std::slice::from_ref(field), || {
                    Some(super::deparse::identifier(&ty.fields[at].0))
                });
                Ok(part(&value, at, position))
            }
            None => {
                let message = match (&value.expr, &operand.kind) {
                    (Expr::Row { is_whole: true, .. }, ast::ExprKind::Column(names)) => {
                        let table = names.last().map_or("", |name| name.text.as_str());
                        format!("column {table}.{field} does not exist")
                    }
                    _ if ty.oid != 0 => {
                        format!("column \"{field}\" not found in data type {}", ty.name)
                    }
                    _ => format!("could not identify column \"{field}\" in record data type"),
                };
                Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, message).at(position))
            }
        }
    }

    /// Returns `value` if a row of FROM contains a row of a column's table, and otherwise NULL.
    /// An outer join can omit the table's row. Then a NOT NULL column or a marker column of level `depth` is null.
    pub(super) fn if_present(&mut self, depth: usize, column: &ScopeColumn, value: Expr) -> Expr {
        let Some(name) = &column.table else { return value };
        let scope = &self.levels[depth].scope;
        let required =
            scope.of_table(column.schema.as_deref(), name).find(|column| column.is_required);
        let (index, ty) = match (column.presence, required) {
            (Presence::Always, _) => return value,
            (_, Some(required_column)) => (required_column.index, required_column.ty.clone()),
            (Presence::Marked(marker), None) => (marker, DataType::Bool),
            // Request a marker column. The statement is then bound again.
            (Presence::Optional, None) => {
                self.marked.insert(name.clone());
                return value;
            }
        };
        let expr = Box::new(self.found(depth, index, ty, 0).expr);
        only_if(Expr::IsNull { expr, negated: true }, value)
    }

    /// Returns the whole row of the table or subquery with this name.
    /// Returns `None` if no level has such a table.
    pub(super) fn whole_row(&mut self, names: &[Name], position: u32) -> Option<Typed> {
        let (schema, name) = match names {
            [name] => (None, &name.text),
            [schema, name] => (Some(schema.text.as_str()), &name.text),
            _ => return None,
        };

        // Find the innermost level that has this table, and collect its columns.
        let depth = self.levels.iter().rposition(|level| level.scope.has_table(schema, name))?;
        let mut columns: Vec<_> =
            self.levels[depth].scope.entries_of(schema, name).cloned().collect();
        budget::steps(COLUMN_STEPS * columns.len());
        let first = columns.first()?.clone();
        columns.retain(|column| column.index < ScopeColumn::NOWHERE);
        // The name of a function in FROM refers to its value.
        if let Some(value) = columns.iter().find(|column| column.is_whole) {
            return Some(
                self.found(depth, value.index, value.ty.clone(), position)
                    .collated(value.collation.clone())
                    .ruled(value.rules),
            );
        }
        self.record_column(names, depth, None);

        // Use the named row type of the relation if it fits the columns, and an anonymous one otherwise.
        let named = self.names.scope().and_then(|scope| match first.row_oid {
            0 if let Some(view) = crate::catalog::system_views::by_oid(first.table_oid) => {
                Some(view.row_type())
            }
            0 => scope.catalog.row_type(first.table_oid),
            oid => scope.catalog.data_type(oid, -1),
        });
        let ty = match named {
            // The value follows later changes of the table, so a view depends on none of its columns.
            Some(DataType::Row(named))
                if !self.views.takes_fields
                    && (first.origin != ColumnOrigin::Derived || first.row_oid != 0)
                    && named.fields.len() == columns.len() =>
            {
                for column in columns.iter().filter(|column| column.row_oid == 0) {
                    self.require(
                        column.table_oid,
                        Operation::Column(privilege::SELECT, column.attnum),
                    );
                }
                named
            }
            named => {
                columns.retain(|column| !column.name.is_empty());
                columns.iter().for_each(|column| self.note_column(column.table_oid, column.attnum));
                let fields = Vec::from_iter(
                    columns.iter().map(|column| (column.name.clone(), column.ty.clone())),
                );
                match named {
                    Some(DataType::Row(named))
                        if self.with_former_names(&named).fields == fields
                            || named.fields == fields =>
                    {
                        named
                    }
                    _ => Arc::new(RowType::new(fields)),
                }
            }
        };

        // Build the row. It is null if an outer join has found no row of the table.
        let items = columns
            .iter()
            .map(|column| {
                column.value(
                    self.found(depth, column.index, column.type_in_row().clone(), position).expr,
                )
            })
            .collect();
        let row = Expr::Row { ty: Arc::clone(&ty), items, is_whole: true };
        let collation = of_fields(columns.iter().map(|column| column.collation.clone()));
        // A function in FROM can return a domain over a composite type. `row_oid` is then that of the domain.
        let domain = Some(first.row_oid).filter(|oid| ty.oid != 0 && ![0, ty.oid].contains(oid));
        let row = Typed::new(self.if_present(depth, &first, row), DataType::Row(ty), position);
        Some(row.collated(collation).ruled(TypeRules::of_domain(domain)))
    }

    /// Binds a value of which only fields are used. In a view, the row of a table then has the columns that it had at first.
    pub(super) fn owner_of_fields(&mut self, mut expr: &ast::Expr) -> Result<Typed, SqlError> {
        if let ast::ExprKind::Field { operand, .. } = &expr.kind
            && expr.is_all_fields()
        {
            expr = operand;
        }
        self.views.takes_fields = matches!(expr.kind, ast::ExprKind::Column(_));
        let value = self.expr(expr);
        self.views.takes_fields = false;
        value
    }

    /// Binds a comparison of two rows. It consists of comparisons of their fields, so that these can use an index.
    /// `op` is the symbol of `compare` as written, possibly with a schema.
    pub(super) fn compare_rows(
        &mut self,
        op: &str,
        compare: CompareOp,
        left: &Typed,
        right: &Typed,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let lefts = parts(left);
        let rights = parts(right);
        if lefts.len() != rights.len() {
            if [left, right]
                .iter()
                .any(|side| matches!(&side.ty, DataType::Row(row) if row.oid != 0))
            {
                let message = "cannot compare record types with different numbers of columns";
                return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message));
            }
            let message = "unequal number of entries in row expressions";
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position));
        }
        if lefts.is_empty() {
            let message = "cannot compare rows of zero length";
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(position));
        }
        let pairs = lefts.into_iter().zip(rights).collect::<Vec<_>>();

        // `(a, b) = (c, d)` is `a = c AND b = d`, and `(a, b) <> (c, d)` is `a <> c OR b <> d`.
        if matches!(compare, CompareOp::Eq | CompareOp::Ne) {
            let mut tests = Vec::with_capacity(pairs.len());
            for (left, right) in pairs {
                tests.push(self.compare_values(op, compare, left, right, position)?.expr);
            }
            let is_equal = compare == CompareOp::Eq;
            let expr = if is_equal { Expr::And(tests) } else { Expr::Or(tests) };
            return Ok(boolean(expr, position));
        }
        // `(a, b) < (c, d)` is `a < c OR (a = c AND b < d)`. Only the last fields may be equal.
        let strict = if matches!(compare, CompareOp::Lt | CompareOp::Le) {
            ("pg_catalog.<", CompareOp::Lt)
        } else {
            ("pg_catalog.>", CompareOp::Gt)
        };
        let symbol = |qualified| {
            if without_catalog(op) == op { without_catalog(qualified) } else { qualified }
        };
        let mut result: Option<Expr> = None;
        for (left, right) in pairs.into_iter().rev() {
            result = Some(match result {
                None => self.compare_values(op, compare, left, right, position)?.expr,
                Some(rest) => {
                    let l = left.clone();
                    let r = right.clone();
                    let before =
                        self.compare_values(symbol(strict.0), strict.1, l, r, position)?.expr;
                    let equal = self
                        .compare_values(
                            symbol("pg_catalog.="),
                            CompareOp::Eq,
                            left,
                            right,
                            position,
                        )?
                        .expr;
                    Expr::Or(vec![before, Expr::And(vec![equal, rest])])
                }
            });
        }
        Ok(boolean(result.unwrap_or(Expr::Const(Datum::Null, DataType::Bool)), position))
    }

    /// Binds IS DISTINCT FROM for two row constructors whose fields need casts. Returns `None` for other operands.
    pub(super) fn distinct_fields(
        &mut self,
        both: [&Typed; 2],
        negated: bool,
        position: u32,
    ) -> Option<Result<Typed, SqlError>> {
        let [DataType::Row(one), DataType::Row(other)] = both.map(|row| &row.ty) else {
            return None;
        };
        if !both.into_iter().all(is_constructor)
            || one.fields.len() != other.fields.len()
            || one.types().eq(other.types())
        {
            return None;
        }
        let tests = parts(both[0]).into_iter().zip(parts(both[1])).map(|(left, right)| {
            self.is_distinct([left, right], false, position).map(|test| test.expr)
        });
        Some(
            tests
                .collect::<Result<_, _>>()
                .map(Expr::Or)
                .map(|any| boolean(if negated { Expr::Not(Box::new(any)) } else { any }, position)),
        )
    }

    /// Binds `row IS [NOT] NULL`. It is true if all fields are null, or if none is.
    pub(super) fn row_is_null(&mut self, row: &Typed, negated: bool, position: u32) -> Typed {
        let test = |field: Typed| Expr::IsNull { expr: Box::new(field.expr), negated };
        let mut tested = parts(row);
        // Without fields, only the row itself shows that it is NULL.
        if negated && tested.is_empty() {
            tested.push(row.clone());
        }
        boolean(Expr::And(tested.into_iter().map(test).collect()), position)
    }

    /// Changes a query with several columns into one whose column contains rows, for a comparison with the row `left`.
    /// Returns `left` with fields of the same types.
    pub(super) fn row_of_query(
        &mut self,
        left: Typed,
        query: &mut BoundQuery,
        op: &str,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let mut lefts = Vec::new();
        let mut rights = Vec::new();
        let mut types = Vec::new();
        for (at, (value, field)) in parts(&left).into_iter().zip(&query.fields).enumerate() {
            let column = Typed::new(Expr::Column(at), field.ty.clone(), position)
                .collated(outside(&field.collation));
            if self.implies_operator(op, [&value, &column], position) {
                return Err(SqlError::unsupported(format!(
                    "a user-defined operator {op} between a row and a subquery"
                ))
                .at(position));
            }
            let (mut value, mut column) = self.comparable(op, value, column, position)?;
            self.collate_pair(op, [&mut value, &mut column])?;
            types.push(column.ty);
            lefts.push(value.expr);
            rights.push(column.expr);
        }
        let ty = unnamed(types.iter());
        let row = |items| Expr::Row { ty: Arc::clone(&ty), items, is_whole: false };
        let plan = std::mem::replace(&mut query.plan, LogicalPlan::one_row());
        query.plan = LogicalPlan::Project { input: Box::new(plan), exprs: vec![row(rights)] };
        let ty = DataType::Row(Arc::clone(&ty));
        query.fields = vec![Field {
            name: "row".to_owned(),
            ty: ty.clone(),
            collation: None,
            table_oid: 0,
            column: 0,
            rules: Default::default(),
        }];
        Ok(Typed::new(row(lefts), ty, left.position))
    }

    /// Binds `name[index]`, a character of a `name`. The first has index 0.
    pub(super) fn letter(
        &mut self,
        name: Typed,
        index: &ast::Expr,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let index = self.expr(index)?;
        let index = self.coerce(index, &DataType::Int4)?;
        let one =
            |n| Typed::new(Expr::Const(Datum::Int4(n), DataType::Int4), DataType::Int4, position);
        let index = self.binary_typed("+", index, one(1), position)?;
        let args = vec![self.coerce(name, &DataType::Text)?, index, one(1)];
        let types = [DataType::Text, DataType::Int4, DataType::Int4];
        let Choice::One(substr) = registry::choose_function("substr", &types) else {
            return Err(super::call::no_function("substr", &types, position));
        };
        let letter = self.call_candidate(&substr, args, position)?;
        super::coerce::cast_to(letter, &DataType::InternalChar, CastContext::Explicit)
    }
}

/// Returns `CASE WHEN condition THEN value END`.
pub(super) fn only_if(condition: Expr, value: Expr) -> Expr {
    Expr::Case { operand: None, branches: vec![(condition, value)], otherwise: None }
}

/// Whether a value is written as `ROW(…)` or `(a, b)`.
pub(super) fn is_constructor(value: &Typed) -> bool {
    matches!(value.expr, Expr::Row { is_whole: false, .. })
}

/// Returns a field of a row.
pub(super) fn part(row: &Typed, at: usize, position: u32) -> Typed {
    let ty = match &row.ty {
        DataType::Row(ty) => ty.fields.get(at).map_or(DataType::Unknown, |(_, ty)| ty.clone()),
        _ => DataType::Unknown, // the caller passes only rows
    };
    let expr = match &row.expr {
        Expr::Row { items, .. } if at < items.len() => items[at].clone(),
        record => Expr::Field { record: Box::new(record.clone()), at },
    };
    let rules = if let DataType::Row(row_type) = &row.ty {
        row_type.rules_at(at)
    } else {
        Default::default()
    };
    Typed::new(expr, ty, position).ruled(rules).collated(of_field(&row.collation, at))
}

/// Returns all fields of a row.
pub(super) fn parts(row: &Typed) -> Vec<Typed> {
    let count = match &row.ty {
        DataType::Row(ty) => ty.fields.len(),
        _ => 0, // the caller passes only rows
    };
    (0..count).map(|at| part(row, at, row.position)).collect()
}

pub(super) fn field_named(row: &Typed, name: &Name) -> Option<Typed> {
    let DataType::Row(ty) = &row.ty else { return None };
    Some(part(
        row,
        ty.fields.iter().position(|(field_name, _)| *field_name == name.text)?,
        row.position,
    ))
}
