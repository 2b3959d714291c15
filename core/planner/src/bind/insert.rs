//! Binds INSERT.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::assign_part::{check_not_default, part_type};
use super::binder::{Binder, Clause, Typed};
use super::default_call::bind_column_default;
use super::scope::ColumnOrigin;
use super::statement::BoundRoot;
use crate::catalog::descriptor::{ColumnDescriptor, Generated, TableDescriptor};
use crate::plan::{Field, LogicalPlan};
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{
    self, ConflictTarget, ExprKind, Insert, InsertSource, Name, Overriding, SetBody, TriggerKind,
};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

impl Binder<'_> {
    /// Binds an INSERT.
    pub(super) fn insert(&mut self, insert: &Insert) -> Result<(BoundRoot, Vec<Field>), SqlError> {
        // Resolve the target. A conflict target and RETURNING also read its rows.
        let names_key =
            insert.conflict.as_ref().is_some_and(|clause| clause.target != ConflictTarget::Any);
        let reads = names_key || !insert.returning.is_empty();
        let table = self.target_table(&insert.table, TriggerKind::INSERT, reads)?;
        let targets = target_columns(&table, self, insert)?;
        self.protect_change(&table, privilege::INSERT, reads)?;

        // Bind the source, which yields a value for every column of the table.
        let source = match &insert.source {
            InsertSource::Defaults => {
                let row = self.defaults_row(&table)?;
                LogicalPlan::Values { rows: vec![row], width: table.columns.len() }
            }
            InsertSource::Query(query) => match &query.body {
                SetBody::Values(rows)
                    if query.with.is_empty()
                        && query.order_by.is_empty()
                        && query.limit.is_none()
                        && query.offset.is_none() =>
                {
                    let rows = self.insert_values(&table, &targets, insert, rows)?;
                    self.constant_rows(rows, table.columns.len())
                }
                _ => self.insert_query(&table, &targets, insert, query)?,
            },
        };

        // Bind ON CONFLICT and RETURNING.
        let alias = insert.alias.as_ref();
        let conflict = match &insert.conflict {
            Some(clause) => Some(self.on_conflict(&table, alias, clause)?),
            None => None,
        };
        // With ON CONFLICT, the column after those of the table is true if the row existed.
        let existed = conflict.as_ref().map(|_| table.columns.len());
        self.level().scope = self.target_scope(&table, alias, 0);
        self.level().scope.set_origin(ColumnOrigin::Inserted(existed));
        let (returning, fields) =
            self.returning_items(&table, &insert.returning, table.columns.len() + 1)?;
        Ok((BoundRoot::Insert { table, source, conflict, returning }, fields))
    }

    /// Binds the rows of VALUES, and returns each with a value for every column of the table. `targets` is from `target_columns`.
    pub(super) fn insert_values(
        &mut self,
        table: &Rc<TableDescriptor>,
        targets: &[usize],
        insert: &Insert,
        rows: &[Vec<ast::Expr>],
    ) -> Result<Vec<Vec<Expr>>, SqlError> {
        let defaults = self.defaults_row(table)?;
        let width = rows.first().map_or(0, Vec::len);
        let mut out = Vec::with_capacity(rows.len());
        for row in rows {
            if row.len() != width {
                let message = "VALUES lists must all be the same length";
                let position = row.first().map_or(0, |value| value.position);
                return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position));
            }
            // Match the values of the row with the target columns.
            let row = self.with_fields(row)?;
            let position = row.get(targets.len()).map_or(0, |value| value.position);
            check_count(targets.len(), row.len(), insert, position)?;
            let ordinals = self.ordinals(table, &targets[..row.len()])?;
            // Start from the defaults, and replace those of the columns that have a value.
            let mut whole = defaults.clone();
            for (at, (value, ordinal)) in row.iter().zip(ordinals.iter()).enumerate() {
                self.require_column(table, *ordinal, Some(targets[at]), privilege::INSERT);
                if let Some((name, parts)) = part_at(insert, at) {
                    check_not_default(name, parts, value)?;
                    takes_value(&table.columns[*ordinal], None)?;
                    self.within(Clause::Values, |binder| {
                        let value = binder.expr(value)?;
                        binder.assign_part(
                            &mut whole[*ordinal],
                            &table.columns[*ordinal],
                            name,
                            parts,
                            value,
                        )
                    })?;
                    continue;
                }
                if value.kind == ExprKind::Default {
                    continue;
                }
                let column = &table.columns[*ordinal];
                let value = self.within(Clause::Values, |binder| binder.expr(value))?;
                let value = self.assign_column(value, column)?;
                if takes_value(column, insert.overriding)? {
                    whole[*ordinal] = value;
                }
            }
            out.push(whole);
        }
        Ok(out)
    }

    /// Binds `INSERT … SELECT`, and returns a plan with all columns of the table. `targets` is from `target_columns`.
    fn insert_query(
        &mut self,
        table: &Rc<TableDescriptor>,
        targets: &[usize],
        insert: &Insert,
        query: &ast::Query,
    ) -> Result<LogicalPlan, SqlError> {
        // Bind the query with the types of the target columns as hints.
        let mut types: Vec<DataType> = targets
            .iter()
            .map(|at| {
                self.target
                    .views
                    .first()
                    .map_or_else(
                        || &table.columns[*at].ty,
                        |target_view| &target_view.view.columns[*at].ty,
                    )
                    .clone()
            })
            .collect();
        for (at, ty) in types.iter_mut().enumerate() {
            if let Some((name, parts)) = part_at(insert, at) {
                *ty = part_type(ty, name, parts)?;
            }
        }
        // The fields of a column such as `INTERVAL DAY TO HOUR` decide how a literal for it is read, so the query needs them.
        if types.contains(&DataType::Interval) {
            let ordinals = targets.iter().map(|at| self.target.ordinal(*at, "insert into").ok());
            self.target.inserted = ordinals
                .map(|at| at.map(|at| table.columns[at].rules).unwrap_or_default())
                .collect();
        }
        let (bound, _) = self.nested(|binder| binder.query(query, Some(&types)))?;
        self.target.inserted.clear();
        check_count(targets.len(), bound.fields.len(), insert, 0)?;
        let ordinals = self.ordinals(table, &targets[..bound.fields.len()])?;

        // Project its output to whole rows of the table. The other columns get their defaults.
        let mut exprs = self.defaults_row(table)?;
        for (index, (field, ordinal)) in bound.fields.iter().zip(ordinals.iter()).enumerate() {
            let column = &table.columns[*ordinal];
            self.require_column(table, *ordinal, Some(targets[index]), privilege::INSERT);
            let value = Typed::new(Expr::Column(index), field.ty.clone(), 0);
            if let Some((name, parts)) = part_at(insert, index) {
                takes_value(column, None)?;
                self.within(Clause::Values, |binder| {
                    binder.assign_part(&mut exprs[*ordinal], column, name, parts, value)
                })?;
            } else if takes_value(column, insert.overriding)? {
                exprs[*ordinal] = self.assign_column(value, column)?;
            }
        }
        Ok(LogicalPlan::Project { input: Box::new(bound.plan), exprs })
    }

    /// Returns the table's ordinals for columns of the target. Fails if two columns of a view have the same one.
    fn ordinals<'t>(
        &self,
        table: &TableDescriptor,
        targets: &'t [usize],
    ) -> Result<Cow<'t, [usize]>, SqlError> {
        if self.target.views.is_empty() {
            return Ok(targets.into());
        }
        let all = targets
            .iter()
            .map(|at| self.target.ordinal(*at, "insert into"))
            .collect::<Result<Vec<_>, _>>()?;
        // One column of the view may be repeated, with subscripts or fields.
        let mut seen = BTreeMap::new();
        let Some((&at, _)) = all
            .iter()
            .zip(targets)
            .find(|(at, target)| *seen.entry(**at).or_insert(**target) != **target)
        else {
            return Ok(all.into());
        };
        let message = format!("multiple assignments to same column \"{}\"", table.columns[at].name);
        Err(SqlError::new(sqlstate::SYNTAX_ERROR, message))
    }

    /// Returns the default values of all columns.
    pub(super) fn defaults_row(&mut self, table: &TableDescriptor) -> Result<Vec<Expr>, SqlError> {
        // The default of the outermost view applies.
        let mut defaults = Vec::from_iter(
            table.columns.iter().map(|column| column.default.as_ref().map(Cow::Borrowed)),
        );
        for target_view in self.target.views.iter().rev() {
            for (at, value) in target_view.values.iter().enumerate() {
                if let Expr::Column(ordinal) = *value
                    && let Some(text) =
                        self.view_default(&target_view.view, at, &table.columns[ordinal])
                {
                    takes_value(&table.columns[ordinal], None)?;
                    defaults[ordinal] = Some(Cow::Owned(text));
                } else if target_view.below[at].is_none()
                    && target_view.view.settings.defaults.contains_key(&at)
                {
                    return Err(target_view.not_updatable(at, "insert into"));
                }
            }
        }
        table
            .columns
            .iter()
            .zip(defaults)
            .map(|(column, default)| match default {
                Some(text) if !column.is_computed() => {
                    bind_column_default(&text, table, column, self.names)
                }
                _ => Ok(Expr::Const(Datum::Null, column.ty.clone())), // no default, or computed later
            })
            .collect()
    }
}

/// Whether a column gets the value of the statement. Otherwise it gets its default.
///
/// # Errors
///
/// 428C9 if the statement must not have a value for the column.
fn takes_value(
    column: &ColumnDescriptor,
    overriding: Option<Overriding>,
) -> Result<bool, SqlError> {
    let name = &column.name;
    let message = format!("cannot insert a non-DEFAULT value into column \"{name}\"");
    match (column.generated, overriding) {
        (Some(Generated::Always | Generated::ByDefault), Some(Overriding::User)) => Ok(false),
        (None | Some(Generated::ByDefault), _)
        | (Some(Generated::Always), Some(Overriding::System)) => Ok(true),
        (Some(Generated::Always), None) => Err(SqlError::new(sqlstate::GENERATED_ALWAYS, message)
            .detail(format!("Column \"{name}\" is an identity column defined as GENERATED ALWAYS."))
            .hint("Use OVERRIDING SYSTEM VALUE to override.")),
        (Some(Generated::Stored), _) => Err(SqlError::new(sqlstate::GENERATED_ALWAYS, message)
            .detail(format!("Column \"{name}\" is a generated column."))),
    }
}

/// Returns the positions of the listed columns in the target table or view. Without a list, returns all positions.
/// Fails with 42701 for a repeated column, unless each mention assigns only a part, as in `(a[1], a[2])`.
pub(super) fn target_columns(
    table: &TableDescriptor,
    binder: &Binder<'_>,
    insert: &Insert,
) -> Result<Vec<usize>, SqlError> {
    let names = &insert.columns;
    let part = &binder.target;
    if names.is_empty() {
        return Ok((0..part
            .views
            .first()
            .map_or(table.columns.len(), |target_view| target_view.values.len()))
            .collect());
    }
    let mut targets: Vec<usize> = Vec::with_capacity(names.len());
    for name in names {
        let ordinal = part.position(table, name)?;
        binder.respell_assigned(name, ordinal);
        let first = targets.iter().position(|target| *target == ordinal);
        if first.is_some_and(|at| part_at(insert, at).and(part_at(insert, targets.len())).is_none())
        {
            let message = format!("column \"{name}\" specified more than once");
            return Err(SqlError::new(sqlstate::DUPLICATE_COLUMN, message).at(name.position));
        }
        targets.push(ordinal);
    }
    Ok(targets)
}

/// Returns a target of INSERT with its path, or `None` if it is a whole column.
fn part_at(insert: &Insert, at: usize) -> Option<(&Name, &[ast::ColumnPart])> {
    insert
        .columns
        .get(at)
        .zip(insert.parts.get(at).map(Vec::as_slice).filter(|parts| !parts.is_empty()))
}

/// Fails with 42601 if there are too many values, or too few for an explicit list of columns.
/// `position` is that of the first surplus value, or 0 for none.
fn check_count(
    targets: usize,
    values: usize,
    insert: &Insert,
    position: u32,
) -> Result<(), SqlError> {
    let message = if targets < values {
        "INSERT has more expressions than target columns"
    } else if values < targets && !insert.columns.is_empty() {
        "INSERT has more target columns than expressions"
    } else {
        return Ok(());
    };
    let error = SqlError::new(sqlstate::SYNTAX_ERROR, message);
    let at = match insert.columns.get(values) {
        Some(column) => column.position,
        None => position,
    };
    Err(if at == 0 { error } else { error.at(at) })
}
