//! Binds FROM: converts tables, subqueries, functions and joins into a plan and a scope.

use super::binder::{Binder, Clause, rename};
use super::scope::{ColumnOrigin, Presence};
use super::scope::{Lookup, Scope, ScopeColumn};
use crate::bind::binder::Typed;
use crate::catalog::objects::TypeRules;
use crate::plan::{Field, JoinType, LogicalPlan, RowLock};
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{
    Join, JoinConstraint, JoinKind, LockingClause, Name, Query, SetBody, TableRef,
};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::types::DataType;

/// While the right side of a join is bound, columns from this number on belong to items of FROM outside of the join.
/// Each enclosing join adds this number again.
const OUTSIDE_BASE: usize = 1 << 20;

/// Adds a lock clause for all tables of a subquery. Needed if the outer query locks the subquery's rows.
pub(super) fn locking_all(query: &Query, lock: RowLock) -> Query {
    let RowLock { strength, wait } = lock;
    let mut query = query.clone();
    if !matches!(query.body, SetBody::Values(_)) {
        query.locking.push(LockingClause { strength, of: Vec::new(), wait });
    }
    query
}

/// Whether a subquery leaves the locks of [`locking_all`] to the outer query, which then locks only the rows that it returns.
pub(super) fn passes_locks(query: &Query) -> bool {
    query.locking.is_empty() && query.order_by.is_empty()
}

/// Removes the locks from the top of such a subquery, and adds them to its scope. Its result then also has the ids of the rows,
/// and the columns that a recheck may need. A subquery with another operator above its locks keeps them.
pub(super) fn lift_locks(mut plan: LogicalPlan, scope: &mut Scope) -> LogicalPlan {
    if let LogicalPlan::Project { input: top, exprs: trimmed } = &mut plan
        && trimmed.iter().enumerate().all(|(at, expr)| *expr == Expr::Column(at))
        && let LogicalPlan::Lock { input: select, tables } = &mut **top
        && let LogicalPlan::Project { input, exprs } = &mut **select
        && !exprs.iter().any(Expr::is_volatile)
    {
        exprs.extend((0..input.width()).map(Expr::Column));
        scope.locked.append(tables);
        return std::mem::replace(select, LogicalPlan::one_row());
    }
    plan
}

impl Binder<'_> {
    /// Binds the items of FROM. The scope of the level then contains their columns.
    /// `lock` returns the row lock, such as FOR UPDATE, that the query requests for the item with a name or alias.
    pub(super) fn bind_from_items(
        &mut self,
        items: &[TableRef],
        lock: &dyn Fn(&str) -> Option<RowLock>,
    ) -> Result<LogicalPlan, SqlError> {
        self.join_items(None, items, lock)
    }

    /// Joins more items to the right of a plan.
    pub(super) fn join_items(
        &mut self,
        mut plan: Option<LogicalPlan>,
        items: &[TableRef],
        lock: &dyn Fn(&str) -> Option<RowLock>,
    ) -> Result<LogicalPlan, SqlError> {
        for item in items {
            let before = std::mem::take(&mut self.level().scope);
            // Only LATERAL items can read the columns to their left.
            let (right, captures) = self.bind_from_item(item, lock, &before)?;
            let mut scope = before;
            let mut added = std::mem::take(&mut self.level().scope);
            budget::build(size_of_val(added.columns.as_slice()));
            check_duplicates(&scope, &added, item)?;
            plan = Some(match plan {
                None => right,
                Some(left) => {
                    shift(&mut added, left.width());
                    LogicalPlan::Join {
                        kind: JoinType::Inner,
                        left: Box::new(left),
                        right: Box::new(right),
                        on: None,
                        lateral: captures,
                    }
                }
            });
            scope.columns.append(&mut added.columns);
            scope.locked.append(&mut added.locked);
            self.level().scope = scope;
        }
        Ok(plan.unwrap_or_else(LogicalPlan::one_row))
    }

    /// Binds one item of FROM, and sets the scope of the level to its columns. `left` has the columns that LATERAL can read.
    /// Returns its plan, and the parameter slot and the value of each column of `left` that it reads.
    #[allow(clippy::type_complexity)]
    pub(super) fn bind_from_item(
        &mut self,
        item: &TableRef,
        lock: &dyn Fn(&str) -> Option<RowLock>,
        left: &Scope,
    ) -> Result<(LogicalPlan, Vec<(usize, Expr)>), SqlError> {
        match item {
            TableRef::Table { name, alias, only } => {
                let alias_name = alias.as_ref().map_or(&name.name().text, |a| &a.name.text);
                let lock = lock(alias_name);
                let mut plan = self.table(name, alias.as_ref(), lock)?;
                if !only {
                    self.scan_descendants(&mut plan, alias_name)?;
                }
                self.address_scan(&mut plan);
                // A partitioned table has no rows of its own, so ONLY gives it the condition FALSE.
                let filter = if *only {
                    super::target::scanned(&plan).and_then(|table| super::target::only(table, true))
                } else {
                    None
                };
                Ok((super::target::filtered(plan, filter), Vec::new()))
            }
            TableRef::Query { lateral, query, alias, position } => {
                let Some(alias) = alias else {
                    let message = "subquery in FROM must have an alias";
                    return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message)
                        .at(*position)
                        .hint("For example, FROM (SELECT ...) [AS] foo."));
                };
                // Only a LATERAL subquery can read the items to its left.
                self.level().scope = if *lateral { left.clone() } else { Scope::default() };
                let locked = lock(&alias.name.text).map(|lock| locking_all(query, lock));
                let lifts = locked.is_some() && !lateral && passes_locks(query);
                let query = locked.as_ref().unwrap_or(query);
                let (mut bound, captures) = self.nested(|binder| binder.query(query, None))?;
                rename(&mut bound.fields, &alias.columns, &alias.name.text)?;
                self.level().scope = derived(&alias.name.text, &bound.fields);
                if lifts {
                    bound.plan = lift_locks(bound.plan, &mut self.level().scope);
                }
                let captures = self.own_captures(captures, *lateral)?;
                Ok((bound.plan, captures))
            }
            TableRef::Function(function) => self.table_function(function, left),
            TableRef::Document(table) => self.document_table(table, left),
            TableRef::Join(join) => {
                let bound = self.join(join, lock, left)?;
                name_join(join, &mut self.level().scope).map(|()| bound)
            }
            TableRef::Stored(oid) => Ok((self.stored_query(*oid)?, Vec::new())),
        }
    }

    /// Returns the captured values that come from the item's left neighbours. Without LATERAL there cannot be
    /// any.
    pub(super) fn own_captures(
        &mut self,
        captures: Vec<(usize, Expr)>,
        lateral: bool,
    ) -> Result<Vec<(usize, Expr)>, SqlError> {
        let level_captures: Vec<_> =
            captures.into_iter().filter(|(_, value)| matches!(value, Expr::Column(_))).collect();
        if !level_captures.is_empty() && !lateral {
            return Err(SqlError::unsupported("reading an earlier FROM item without LATERAL"));
        }
        Ok(level_captures)
    }

    /// Binds a join. Also returns the values that it reads from the items of FROM to its left.
    #[allow(clippy::type_complexity)]
    fn join(
        &mut self,
        join: &Join,
        lock: &dyn Fn(&str) -> Option<RowLock>,
        outside: &Scope,
    ) -> Result<(LogicalPlan, Vec<(usize, Expr)>), SqlError> {
        let left_optional = matches!(join.kind, JoinKind::Right | JoinKind::Full);
        let (left, mut captures) = self.join_side(&join.left, lock, outside, left_optional)?;
        let left_scope = std::mem::take(&mut self.level().scope);
        // The right side can read the left side and the items outside of the join.
        budget::steps(outside.columns.len() + left_scope.columns.len());
        let mut visible = outside.clone();
        shift(&mut visible, OUTSIDE_BASE);
        visible.columns.extend(left_scope.columns.iter().cloned());
        let right_optional = matches!(join.kind, JoinKind::Left | JoinKind::Full);
        let (right, read) = self.join_side(&join.right, lock, &visible, right_optional)?;

        // Separate the values that the right side reads from outside the join from those of the left side.
        let mut lateral = Vec::new();
        for (slot, value) in read {
            match value {
                Expr::Column(at) if OUTSIDE_BASE <= at => {
                    captures.push((slot, Expr::Column(at - OUTSIDE_BASE)));
                }
                value => lateral.push((slot, value)),
            }
        }
        let mut right_scope = std::mem::take(&mut self.level().scope);
        check_duplicates(&left_scope, &right_scope, &join.right)?;
        shift(&mut right_scope, left.width());
        let kind = join_type(join.kind);
        check_locked(kind, &left_scope, &right_scope)?;
        if !lateral.is_empty() && !matches!(kind, JoinType::Inner | JoinType::Left) {
            return Err(SqlError::unsupported("LATERAL in a RIGHT or FULL JOIN"));
        }

        // USING and NATURAL merge the shared columns. Any other join keeps the columns of both sides.
        let shared = match &join.constraint {
            JoinConstraint::Using(columns) => Some(columns.clone()),
            JoinConstraint::Natural => Some(common_names(&left_scope, &right_scope)),
            JoinConstraint::On(_) | JoinConstraint::None => None,
        };
        let width = left.width() + right.width();
        let Some(shared) = shared else {
            let mut scope = left_scope;
            scope.columns.append(&mut right_scope.columns);
            scope.locked.append(&mut right_scope.locked);
            self.level().scope = scope;
            let on = match &join.constraint {
                JoinConstraint::On(on) => {
                    Some(self.within(Clause::JoinOn, |binder| binder.condition(on, "JOIN/ON"))?)
                }
                _ => None,
            };
            return Ok((self.join_on(kind, left, right, on, lateral)?, captures));
        };
        let merged = self.merge(&shared, &left_scope, &right_scope, kind, width)?;
        let on = match merged.conditions.len() {
            0 => None,
            _ => Some(Expr::And(merged.conditions)),
        };
        let left = Box::new(left);
        let right = Box::new(right);
        let plan = LogicalPlan::Join { kind, left, right, on, lateral };
        // A merged column of a FULL join is computed: COALESCE(left, right).
        let computed: Vec<Expr> = merged.computed;
        let plan = if computed.is_empty() {
            plan
        } else {
            let exprs = (0..width).map(Expr::Column).chain(computed).collect();
            LogicalPlan::Project { input: Box::new(plan), exprs }
        };
        self.level().scope = merged.scope;
        Ok((plan, captures))
    }

    /// Binds one side of a join. `optional` means that the join may return rows without a row of this side.
    #[allow(clippy::type_complexity)]
    fn join_side(
        &mut self,
        item: &TableRef,
        lock: &dyn Fn(&str) -> Option<RowLock>,
        visible: &Scope,
        optional: bool,
    ) -> Result<(LogicalPlan, Vec<(usize, Expr)>), SqlError> {
        budget::step();
        if !optional {
            return self.bind_from_item(item, lock, visible);
        }
        let (mut plan, captures) =
            self.without_recursion("an outer join", |b| b.bind_from_item(item, lock, visible))?;
        let mut scope = std::mem::take(&mut self.level().scope);
        let width = plan.width();
        // A table in `self.marked` gets a further column with TRUE. It distinguishes a missing row from a row of nulls.
        for column in scope.columns.iter_mut().filter(|column| column.presence == Presence::Always)
        {
            let is_marked = column.table.as_ref().is_some_and(|name| self.marked.contains(name));
            column.presence = if is_marked { Presence::Marked(width) } else { Presence::Optional };
        }
        if scope.columns.iter().any(|column| column.presence == Presence::Marked(width)) {
            let exprs = (0..width).map(Expr::Column).chain([Expr::constant(Datum::Bool(true))]);
            plan = LogicalPlan::Project { input: Box::new(plan), exprs: exprs.collect() };
        }
        self.level().scope = scope;
        Ok((plan, captures))
    }

    /// Returns the conditions and the scope of a join with USING or NATURAL on the columns `shared`.
    /// `width` is the number of columns of both sides. The merged columns that must be computed follow them.
    pub(super) fn merge(
        &mut self,
        shared: &[Name],
        left: &Scope,
        right: &Scope,
        kind: JoinType,
        width: usize,
    ) -> Result<Merged, SqlError> {
        let mut merged = Merged::default();
        let mut left_columns = left.columns.clone();
        let mut right_columns = right.columns.clone();
        let mut front = Vec::new();
        for name in shared {
            // Find the column on both sides, and join on their equality.
            let l = find_shared(left, name, "left")?;
            let r = find_shared(right, name, "right")?;
            self.note_column(l.table_oid, l.attnum);
            self.note_column(r.table_oid, r.attnum);
            let typed = |column: &ScopeColumn| {
                let value = column.value(Expr::Column(column.index));
                Typed::new(value, column.ty.clone(), name.position)
                    .collated(column.collation.clone())
            };
            let [one, other] = [&l, &r].map(|column| typed(column).ruled(column.rules));
            let test = self.compare("=", CompareOp::Eq, one, other, name.position)?;
            merged.conditions.push(test.expr);
            // The merged column has the common type. It reads one side where possible, and is computed otherwise.
            let (exprs, ty) = self.unify("JOIN/USING", vec![typed(&l), typed(&r)])?;
            let prefers_right = kind == JoinType::Inner
                && l.ty != ty
                && r.ty == ty
                && !(ty.is_string() && l.ty.is_string());
            let side = usize::from(kind == JoinType::Right || prefers_right);
            let side_column = [&l, &r][side];
            let collation = match kind {
                JoinType::Full => self.merged(&l.collation, &r.collation, 0)?,
                _ => side_column.collation.clone(),
            };
            let mut computed = |value| {
                merged.computed.push(value);
                (width + merged.computed.len() - 1, 0, 0, None)
            };
            let of_side = |cast_from| {
                (side_column.index, side_column.table_oid, side_column.attnum, cast_from)
            };
            let (index, table_oid, attnum, cast_from) = match exprs[side].clone() {
                _ if kind == JoinType::Full => computed(Expr::Coalesce(exprs)),
                _ if needs_no_cast(kind, &side_column.ty, &ty) => {
                    of_side(side_column.cast_from.clone())
                }
                // Each reference has the cast, so that GROUP BY the column of the side permits it.
                Expr::Cast { expr, from, .. } if *expr == Expr::Column(side_column.index) => {
                    of_side(Some(Box::new(from)))
                }
                value => computed(value),
            };
            front.push(ScopeColumn {
                table: None,
                name: name.text.clone(),
                ty,
                collation,
                table_oid,
                attnum,
                rules: TypeRules::common([l.rules, r.rules]),
                index,
                cast_from,
                merged: false,
                ..ScopeColumn::of_empty("")
            });
            left_columns.iter_mut().filter(|c| c.index == l.index).for_each(|c| c.merged = true);
            right_columns.iter_mut().filter(|c| c.index == r.index).for_each(|c| c.merged = true);
        }

        // The merged columns come first, before those of both sides.
        merged.scope.columns = front.into_iter().chain(left_columns).chain(right_columns).collect();
        merged.scope.locked = left.locked.iter().chain(&right.locked).cloned().collect();
        Ok(merged)
    }
}

/// Whether a value of one side of USING is also one of the common type.
fn needs_no_cast(kind: JoinType, side_type: &DataType, common: &DataType) -> bool {
    let is_padded = |ty: &DataType| matches!(ty, DataType::Char(_));
    side_type.oid() == common.oid()
        || side_type.is_string()
            && (kind != JoinType::Right || is_padded(side_type) == is_padded(common))
}

/// Applies the aliases of a join to its columns.
/// In `USING (a) AS s`, the alias names only the merged columns. In `(x JOIN y …) AS j`, it hides the names of both sides.
pub(super) fn name_join(join: &Join, scope: &mut Scope) -> Result<(), SqlError> {
    if let (Some(name), JoinConstraint::Using(shared)) = (&join.shared_alias, &join.constraint) {
        if scope.has_table(None, &name.text) {
            return Err(SqlError::new(
                sqlstate::DUPLICATE_ALIAS,
                format!("table name \"{name}\" specified more than once"),
            ));
        }
        scope
            .columns
            .iter_mut()
            .take(shared.len())
            .for_each(|column| column.table = Some(name.text.clone()));
    }
    let Some(alias) = &join.alias else { return Ok(()) };
    scope.columns.retain(|column| !column.merged);
    let mut fields = Vec::from_iter(scope.columns.iter().map(super::select::column_field));
    rename(&mut fields, &alias.columns, &alias.name.text)?;
    let mut columns = derived(&alias.name.text, &fields).columns;
    for (new, old) in columns.iter_mut().zip(&mut scope.columns) {
        (new.index, new.cast_from) = (old.index, old.cast_from.take());
    }
    scope.columns = columns;
    Ok(())
}

pub(super) fn join_type(kind: JoinKind) -> JoinType {
    match kind {
        JoinKind::Inner | JoinKind::Cross => JoinType::Inner,
        JoinKind::Left => JoinType::Left,
        JoinKind::Right => JoinType::Right,
        JoinKind::Full => JoinType::Full,
    }
}

/// Returns 0A000 if a join can have result rows without a row of a locked table.
fn check_locked(kind: JoinType, left: &Scope, right: &Scope) -> Result<(), SqlError> {
    let left = !left.locked.is_empty();
    let right = !right.locked.is_empty();
    let may_be_missing = match kind {
        JoinType::Left => right,
        JoinType::Right => left,
        JoinType::Full => left || right,
        JoinType::Inner | JoinType::Semi | JoinType::Anti => false,
    };
    if !may_be_missing {
        return Ok(());
    }
    let message = "FOR UPDATE cannot be applied to the nullable side of an outer join";
    Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message))
}

#[derive(Default)]
pub(super) struct Merged {
    conditions: Vec<Expr>,
    computed: Vec<Expr>,
    pub(super) scope: Scope,
}

pub(super) fn find_shared(scope: &Scope, name: &Name, side: &str) -> Result<ScopeColumn, SqlError> {
    match scope.by_name(&name.text) {
        Lookup::Column(column) => Ok(column.clone()),
        Lookup::Ambiguous => {
            let message =
                format!("common column name \"{name}\" appears more than once in {side} table");
            Err(SqlError::new(sqlstate::AMBIGUOUS_COLUMN, message).at(name.position))
        }
        Lookup::NoColumn | Lookup::Nothing => {
            let message = format!(
                "column \"{name}\" specified in USING clause does not exist in {side} table"
            );
            Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, message).at(name.position))
        }
    }
}

pub(super) fn common_names(left: &Scope, right: &Scope) -> Vec<Name> {
    let visible = |scope: &Scope, name: &str| {
        scope.columns.iter().any(|column| !column.merged && column.name == name)
    };
    left.columns
        .iter()
        .filter(|column| !column.merged && visible(right, &column.name))
        .map(|column| Name { text: column.name.clone(), position: 0 })
        .collect()
}

/// Adds `by` to the positions of all columns.
pub(super) fn shift(scope: &mut Scope, by: usize) {
    for column in &mut scope.columns {
        column.index += by;
        if let ColumnOrigin::Scan(Some(id)) = &mut column.origin {
            *id += by;
        }
        if let Presence::Marked(marker) = &mut column.presence {
            *marker += by;
        }
    }
    for table in &mut scope.locked {
        table.column += by;
    }
}

/// Returns the scope of a result with a name.
pub(super) fn derived(table: &str, fields: &[Field]) -> Scope {
    let columns = fields
        .iter()
        .enumerate()
        .map(|(index, field)| ScopeColumn {
            table: Some(table.to_owned()),
            schema: None,
            name: field.name.clone(),
            ty: field.ty.clone(),
            collation: super::collation::outside(&field.collation),
            table_oid: field.table_oid,
            attnum: field.column,
            rules: field.rules,
            index,
            primary: false,
            merged: false,
            is_whole: false,
            row_oid: 0,
            is_required: false,
            presence: Presence::Always,
            cast_from: None,
            origin: ColumnOrigin::Derived,
        })
        .chain(fields.is_empty().then(|| ScopeColumn::of_empty(table)))
        .collect();
    Scope { columns, locked: Vec::new() }
}

/// Fails with 42712 if `item`, whose columns are in `right`, has the name of a table in `left`.
pub(super) fn check_duplicates(
    left: &Scope,
    right: &Scope,
    item: &TableRef,
) -> Result<(), SqlError> {
    let mut checked = None;
    let duplicate = right.columns.iter().find_map(|column| {
        let table = column.table.as_deref()?;
        // Search only once for consecutive columns of one table.
        if checked.replace((table, &column.schema)) == Some((table, &column.schema)) {
            return None;
        }
        budget::search(left.columns.len());
        let same = |other: &&ScopeColumn| {
            other.table.as_deref() == Some(table)
                && (other.schema.is_none()
                    || column.schema.is_none()
                    || other.schema == column.schema)
        };
        left.columns.iter().find(same).map(|_| table.to_owned())
    });
    match duplicate {
        None => Ok(()),
        Some(table) => {
            let position = match item {
                TableRef::Table { alias: Some(alias), .. } => alias.name.position,
                TableRef::Table { name, alias: None, .. } => name.position(),
                TableRef::Query { position, .. } => *position,
                TableRef::Function(function) => function.position(),
                TableRef::Document(table) => table.alias.name.position,
                TableRef::Join(_) | TableRef::Stored(_) => 0,
            };
            let message = format!("table name \"{table}\" specified more than once");
            let error = SqlError::new(sqlstate::DUPLICATE_ALIAS, message);
            Err(if position == 0 { error } else { error.at(position) })
        }
    }
}
