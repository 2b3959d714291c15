//! Computed columns and constraints of the rows that a statement writes.

use crate::evaluator::Evaluator;
use crate::planned::PlanFacts;
use crate::run::RowMemory;
use shardforge_base::auth::privilege::Rights;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::key::Key;
use shardforge_parser::ast::TriggerKind;
use shardforge_planner::bind::restricted_row;
use shardforge_planner::bind::{StoredKind, bind_index, bind_stored, restricted};
use shardforge_planner::catalog::descriptor::{CheckDescriptor, IndexColumn, IndexDescriptor};
use shardforge_planner::catalog::index::FIRST_EXPRESSION;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::table_access::{IndexEntry, RowRules, TableAccess};
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;
use shardforge_value::expr::is_identical;
use shardforge_value::functions::FunctionId;
use shardforge_value::inverted::Term;
use smallvec::SmallVec;
use std::collections::BTreeSet;

/// Returns the bound expressions of a table's computed columns and CHECK constraints. They are bound once.
pub fn rules<'a>(access: &'a TableAccess, context: &ExecContext) -> Result<&'a RowRules, SqlError> {
    if let Some(rules) = access.rules.get() {
        return Ok(rules);
    }
    let table = &access.descriptor;
    let mut rules = RowRules::default();
    for (at, column) in table.columns.iter().enumerate() {
        let value =
            restricted(restricted_row(Expr::Column(at), &column.ty), &column.ty, column.rules);
        if value != Expr::Column(at) && !column.is_computed() {
            rules.restricted.push((at, value));
        }
    }
    if !table.checks.is_empty() || table.columns.iter().any(|column| column.is_computed()) {
        let facts = PlanFacts::held(context)?;
        for (at, column) in table.columns.iter().enumerate() {
            if let (true, Some(text)) = (column.is_computed(), &column.default) {
                let (bound, _) = bind_stored(text, StoredKind::Computed(table, at), &facts)?;
                rules.computed.push((at, restricted(bound, &column.ty, column.rules)));
            }
        }
        for check in &table.checks {
            rules.checks.push(bind_stored(&check.expr, StoredKind::Check(table), &facts)?.0);
        }
        rules.check_order = check_order(&table.checks);
    }
    Ok(access.rules.get_or_init(|| rules))
}

/// Returns the positions of CHECK constraints in the order of their names. PostgreSQL evaluates them in this order.
pub fn check_order(checks: &[CheckDescriptor]) -> SmallVec<usize, 2> {
    let mut order = SmallVec::from_iter(0..checks.len());
    order.sort_unstable_by_key(|at: &usize| &checks[*at].name);
    order
}

/// Returns the ordinal of each assigned column, and whether it gets another expression than the column itself. The old row begins
/// at position `first` of the row that the expressions read.
pub(crate) fn assigned_columns(
    assignments: &[(usize, Expr)],
    first: usize,
) -> impl Iterator<Item = (usize, bool)> + Clone {
    assignments.iter().map(move |(at, value)| {
        (*at, !matches!(value, Expr::Column(column) if *column == first + at))
    })
}

/// Returns the ordinals of the columns that count as set for triggers: the assigned ones, and those computed from them. A
/// BEFORE trigger may change any column, so all computed ones count then.
pub fn updated_columns(
    access: &TableAccess,
    context: &ExecContext,
    assigned: impl Iterator<Item = usize>,
) -> Result<Vec<usize>, SqlError> {
    let mut updated: Vec<usize> = assigned.collect();
    let before_row = TriggerKind::BEFORE | TriggerKind::ROW | TriggerKind::UPDATE;
    let has_before =
        access.descriptor.triggers.iter().any(|trigger| trigger.kind.0 & before_row == before_row);
    for (at, expr) in &rules(access, context)?.computed {
        if has_before || expr.columns().iter().any(|column| updated.contains(column)) {
            updated.push(*at);
        }
    }
    Ok(updated)
}

/// Whether a CHECK constraint of a table calls a routine that may read tables.
pub(crate) fn checks_read_tables(access: &TableAccess, context: &ExecContext) -> bool {
    // An error is reported when the first row is checked.
    !access.descriptor.checks.is_empty()
        && rules(access, context).is_ok_and(|rules| rules.checks.iter().any(may_read_tables))
}

/// Whether an expression calls a STABLE or VOLATILE routine.
pub(crate) fn may_read_tables(expr: &Expr) -> bool {
    let mut found = false;
    expr.walk(&mut |part| {
        // The first of these ids is that of IMMUTABLE routines.
        found |= matches!(part, Expr::Call { function, .. } if FunctionId::ROUTINES[1..].contains(function));
    });
    found
}

/// Sets the computed columns of a row, and checks its domains. `update` has the old row and the assigned columns. A value that an
/// UPDATE leaves alone is not checked, because its domain may have a constraint that is NOT VALID.
pub async fn compute(
    access: &TableAccess,
    context: &ExecContext,
    row: &mut [Datum],
    update: Option<(&[Datum], &[usize])>,
) -> Result<(), SqlError> {
    let rules = rules(access, context)?;
    let mut memory = RowMemory::default();
    for (at, expr) in rules.restricted.iter().chain(&rules.computed) {
        if !access.descriptor.columns[*at].is_computed() && is_untouched(*at, row, update) {
            continue;
        }
        let value = Evaluator::of(context).value(expr, row).await?;
        memory.add(std::slice::from_ref(&value))?;
        row[*at] = value;
    }
    Ok(())
}

/// Whether an UPDATE neither assigns nor changes the column `at`. `update` has the old row and the assigned columns, or `None` for INSERT.
fn is_untouched(at: usize, row: &[Datum], update: Option<(&[Datum], &[usize])>) -> bool {
    update
        .is_some_and(|(old, assigned)| !assigned.contains(&at) && is_identical(&old[at], &row[at]))
}

/// Checks the domains of a row and rounds its times, if a BEFORE or INSTEAD OF trigger will see it. `update` is as for [`compute`].
pub(crate) async fn restrict_for_triggers(
    access: &TableAccess,
    context: &ExecContext,
    row: &mut [Datum],
    update: Option<(&[Datum], &[usize])>,
) -> Result<(), SqlError> {
    if access
        .descriptor
        .triggers
        .iter()
        .any(|trigger| trigger.kind.has(TriggerKind::BEFORE | TriggerKind::INSTEAD))
    {
        for (at, expr) in &rules(access, context)?.restricted {
            if !is_untouched(*at, row, update) {
                row[*at] = Evaluator::of(context).value(expr, row).await?;
            }
        }
    }
    Ok(())
}

/// Fails with 23502 if a NOT NULL column is NULL, and with 23514 if a CHECK constraint is violated.
pub(crate) async fn check(
    access: &TableAccess,
    context: &ExecContext,
    command: Rights,
    row: &[Datum],
) -> Result<(), SqlError> {
    let table = &access.descriptor;
    let with_row = |error: SqlError| {
        error.with(|fields| fields.detail = context.failing_row(table, command, row))
    };
    let mut columns = table.columns.iter().zip(row);
    if let Some((column, _)) = columns.find(|(column, value)| !column.nullable && value.is_null()) {
        let message = format!(
            "null value in column \"{}\" of relation \"{}\" violates not-null constraint",
            column.name, table.name
        );
        return Err(with_row(table.violation(sqlstate::NOT_NULL_VIOLATION, message))
            .column(&table.name, &column.name));
    }

    if table.checks.is_empty() {
        return Ok(());
    }
    for &at in &rules(access, context)?.check_order {
        if !passes(access, context, at, row).await? {
            let name = &table.checks[at].name;
            let message = format!(
                "new row for relation \"{}\" violates check constraint \"{name}\"",
                table.name
            );
            return Err(with_row(table.violation(sqlstate::CHECK_VIOLATION, message))
                .constraint(&table.name, name));
        }
    }
    Ok(())
}

/// Whether a row satisfies the CHECK constraint at this position. NULL counts as true.
pub async fn passes(
    access: &TableAccess,
    context: &ExecContext,
    at: usize,
    row: &[Datum],
) -> Result<bool, SqlError> {
    let condition = &rules(access, context)?.checks[at];
    let value = Evaluator::of(context).value(condition, row).await?;
    Ok(value != Datum::Bool(false))
}

/// Returns the values of the keys of an index for a row, or `None` if the row has no entry.
pub(crate) async fn keys(
    access: &TableAccess,
    context: &ExecContext,
    index: &IndexDescriptor,
    row: &[Datum],
) -> Result<Option<Row>, SqlError> {
    index.check_collation()?;
    let Some(mut values) = written_keys(access, context, index, row).await? else {
        return Ok(None);
    };
    index.collate(&mut values)?;
    Ok(Some(values))
}

/// Returns the keys of a row in an index without expressions.
pub(crate) fn plain_keys(index: &IndexDescriptor, row: &[Datum]) -> Row {
    index.columns.iter().map(|key| row[usize::from(key.column)].clone()).collect()
}

/// As [`keys`], with strings in place of their sort keys.
pub(crate) async fn written_keys(
    access: &TableAccess,
    context: &ExecContext,
    index: &IndexDescriptor,
    row: &[Datum],
) -> Result<Option<Row>, SqlError> {
    if index.options.stored().next().is_none() && index.options.collation.rules.is_empty() {
        return Ok(Some(plain_keys(index, row)));
    }

    let bound = bind_index(&access.descriptor, index, &PlanFacts::held(context)?)?;
    let evaluator = Evaluator::of(context);
    if let Some(predicate) = &bound.predicate
        && evaluator.value(predicate, row).await? != Datum::Bool(true)
    {
        return Ok(None);
    }
    let computed = evaluator.values(bound.expressions.iter(), row).await?;
    let value = |key: &IndexColumn| match key.column.checked_sub(FIRST_EXPRESSION) {
        Some(at) => computed[usize::from(at)].clone(),
        None => row[usize::from(key.column)].clone(),
    };
    Ok(Some(index.columns.iter().map(value).collect()))
}

/// As [`entry`], for an entry that will be written. Records the values that the error for a duplicate shows.
pub(crate) async fn new_entry(
    access: &TableAccess,
    context: &ExecContext,
    index: &IndexDescriptor,
    row: &[Datum],
    key: &Key,
) -> Result<Option<IndexEntry>, SqlError> {
    if !index.unique || index.has_exact_keys(&access.descriptor) {
        return entry(access, context, index, row, key).await;
    }
    index.check_collation()?;
    let Some(written) = Box::pin(written_keys(access, context, index, row)).await? else {
        return Ok(None);
    };
    let mut values = written.clone();
    index.collate(&mut values)?;
    let entry = access.entry_of(index, values.iter(), row, key)?;
    context.open.bulk_keys().borrow_mut().written.add(&entry.key, written);
    Ok(Some(entry))
}

/// Returns the entry of an index for a row with its key, if it has one.
pub async fn entry(
    access: &TableAccess,
    context: &ExecContext,
    index: &IndexDescriptor,
    row: &[Datum],
    key: &Key,
) -> Result<Option<IndexEntry>, SqlError> {
    if index.options.is_plain() {
        return access.index_entry(index, row, key).map(Some);
    }
    let has_entries = index.options.has_entries();
    if !has_entries && !index.options.is_approximate() {
        return Ok(None);
    }
    // A search in a vector index computes the key later, and must not fail then.
    let values = Box::pin(keys(access, context, index, row)).await?.filter(|_| has_entries);
    values.map(|values| access.entry_of(index, values.iter(), row, key)).transpose()
}

/// Returns the terms of a row in an index, each after the position of its key. Only an inverted index has any.
pub async fn terms(
    access: &TableAccess,
    context: &ExecContext,
    index: &IndexDescriptor,
    row: &[Datum],
) -> Result<BTreeSet<(usize, Term)>, SqlError> {
    let values =
        if index.options.is_inverted { keys(access, context, index, row).await? } else { None };
    let mut all = Vec::new();
    for (at, (value, key)) in values.iter().flatten().zip(&index.columns).enumerate() {
        context.pause_if_spent().await;
        let kind = index.options.term_kind(at, index.key_type(&access.descriptor, key.column));
        all.extend(kind.into_iter().flat_map(|kind| kind.terms(value)).map(|term| (at, term)));
    }
    Ok(all.into_iter().collect())
}

/// Fails with 42501 if the policies of the running plan do not permit a new or an old row.
pub(crate) async fn check_policies(
    access: &TableAccess,
    context: &ExecContext,
    command: Rights,
    is_new: bool,
    row: &[Datum],
) -> Result<(), SqlError> {
    let Some(needs) =
        context.nesting.access.borrow().as_ref().filter(|needs| needs.has_policies).cloned()
    else {
        return Ok(());
    };
    let table = &access.descriptor;
    for check in needs
        .checks
        .iter()
        .filter(|check| (check.table, check.command, check.is_new) == (table.oid, command, is_new))
    {
        if Evaluator::of(context).value(&check.condition, row).await? != Datum::Bool(true) {
            let which = if is_new { "" } else { " (USING expression)" };
            let row = if check.is_matched { "target" } else { "new" };
            let name = check.policy.as_ref().map(|name| format!(" \"{name}\"")).unwrap_or_default();
            return Err(context.denied(format!(
                "{row} row violates row-level security policy{name}{which} for table \"{}\"",
                table.name
            )));
        }
    }
    Ok(())
}
