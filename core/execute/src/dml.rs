//! INSERT, UPDATE and DELETE.
//!
//! UPDATE and DELETE find and lock their rows, then write them. A statement reads as of its command, so it never finds its
//! own writes.

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::build::build;
use crate::constraints::{assigned_columns, restrict_for_triggers};
use crate::counted::{RunMeter, Stopwatch};
use crate::find::{RowFinder, WideRow};
use crate::operator::collect;
use crate::row_locks::{ChangeMode, make_exclusive};
use crate::run::{BATCH_BYTES_MAX, PlanState, row_bytes};
use crate::write::TableWriter;
use crate::{capture, conflict, trigger};
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_parser::ast::TriggerKind;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::plan::{
    ChangeSource, DeletePlan, InsertPlan, MergePlan, PhysicalPlan, PlanRoot, RowOutput, UpdatePlan,
};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::codec::RowStamp;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;

/// The result of a statement that writes.
#[derive(Debug, Default)]
pub(crate) struct Changed {
    pub(crate) count: u64,
    /// The rows of RETURNING.
    pub(crate) rows: Vec<Row>,
}

/// The values and the stamp of a row unless it was inserted, and its new stamp unless it was deleted.
type RowVersions<'a> = (Option<(&'a [Datum], RowStamp)>, Option<RowStamp>);

/// Returns a row with the columns of [`RowOutput::versions`] from `start` on.
fn with_versions(
    output: &RowOutput,
    row: &[Datum],
    start: usize,
    versions: RowVersions<'_>,
) -> Row {
    let (old, new) = versions;
    let width = output.table.columns.len();
    let mut out = row.to_vec();
    let bytes = |stamp: RowStamp| Datum::Bytea(stamp.0.to_be_bytes().to_vec().into());
    out.resize(start, Datum::Null);
    out.push(new.or(old.map(|old_version| old_version.1)).map_or(Datum::Null, bytes));
    for version in [old, new.map(|stamp| (&row[output.first..], stamp))] {
        match version {
            Some((values, stamp)) => {
                out.extend(values[..width].iter().cloned().chain([Datum::Bool(true), bytes(stamp)]))
            }
            None => out.resize(out.len() + width + 2, Datum::Null),
        }
    }
    out
}

impl Changed {
    /// Counts a row and computes its RETURNING. `row` contains what the expressions read.
    pub(crate) async fn add(
        &mut self,
        returning: Option<&RowOutput>,
        row: &[Datum],
        versions: RowVersions<'_>,
        run: &PlanState,
    ) -> Result<(), SqlError> {
        self.count += 1;
        let Some(output) = returning else { return Ok(()) };
        if !output.checks.is_empty() {
            Box::pin(check_views(output, row, run)).await?;
        }
        if let Some(exprs) = &output.values {
            let wide = output.versions.map(|start| with_versions(output, row, start, versions));
            let values = run.values(exprs, wide.as_deref().unwrap_or(row)).await?;
            run.context.charge(row_bytes(&values))?;
            self.rows.push(values);
        }
        Ok(())
    }
}

/// Returns the access to a table. `known` is the one that the plan keeps.
pub(crate) fn access_of(
    known: Option<&Rc<TableAccess>>,
    table: &Rc<shardforge_planner::catalog::descriptor::TableDescriptor>,
) -> Rc<TableAccess> {
    match known {
        Some(access) if access.descriptor.id == table.id => Rc::clone(access),
        _ => Rc::new(TableAccess::new(Rc::clone(table))),
    }
}

/// Runs an INSERT, without its statement triggers. `known` is the table access that the plan keeps, if it has one.
pub(crate) async fn insert(
    plan: &InsertPlan,
    known: Option<&Rc<TableAccess>>,
    run: &PlanState,
) -> Result<Changed, SqlError> {
    run.context.open.check_writable_in(&plan.table.schema, "INSERT")?;
    let access = access_of(known, &plan.table);
    if let Some(conflict) = &plan.conflict {
        return Box::pin(conflict::insert(plan, conflict, access, run)).await;
    }
    let mut writer = TableWriter::for_insert(&run.context, access);
    if !matches!(plan.source, PhysicalPlan::Values { .. }) {
        writer = writer.for_many_rows();
    }
    let mut changed = Changed::default();
    if let Err(error) = insert_rows(plan, &mut writer, &mut changed, run).await {
        return Err(if changed.count == 0 {
            error
        } else {
            Box::pin(writer.first_error(error)).await
        });
    }
    writer.finish().await?;
    Ok(changed)
}

/// Passes the rows of an INSERT to a writer, and adds them to `changed`.
async fn insert_rows(
    plan: &InsertPlan,
    writer: &mut TableWriter<'_>,
    changed: &mut Changed,
    run: &PlanState,
) -> Result<(), SqlError> {
    let returning = plan.returning.as_deref();

    // Rows of VALUES are evaluated and inserted directly, without an operator.
    if let PhysicalPlan::Values { rows, .. } = &plan.source {
        for exprs in rows {
            let mut row = run.values(exprs, &[]).await?;
            if !writer.complete(&mut row).await? {
                continue;
            }
            writer.insert(&row).await?;
            changed.add(returning, &row, (None, Some(writer.last_stamp)), run).await?;
        }
        return Ok(());
    }

    // Insert the rows of the query. `complete` returns false for a row that a trigger skips.
    let mut source = build(&plan.source);
    while let Some(mut rows) = source.next(run).await? {
        for row in &mut rows {
            if writer.complete(row).await? {
                writer.insert(row).await?;
                changed.add(returning, row, (None, Some(writer.last_stamp)), run).await?;
            }
        }
    }
    Ok(())
}

pub(crate) async fn update(
    plan: &UpdatePlan,
    known: Option<&Rc<TableAccess>>,
    run: &PlanState,
) -> Result<Changed, SqlError> {
    run.context.open.check_writable_in(&plan.source.table().schema, "UPDATE")?;
    let access = access_of(known, plan.source.table());
    let keys = key_columns(&access, &plan.assignments, &run.context);
    let mode = ChangeMode::of_update(&access.descriptor, &plan.assignments, &keys);
    let mut finder = RowFinder::new(&plan.source, &access, &mode);
    let mut changed = Changed::default();
    while let Some(rows) = finder.next(run).await? {
        if rows.is_empty() {
            continue;
        }
        let mut writer = TableWriter::for_changes(&run.context, Rc::clone(&access));
        if let Err(error) =
            update_rows(plan, &access, &keys, rows, &mut writer, &mut changed, run).await
        {
            return Err(Box::pin(writer.first_error(error)).await);
        }
        writer.finish().await?;
    }
    Ok(changed)
}

/// Updates locked rows and adds them to `changed`. Each comes with the wider row that the assignments read.
/// `keys` is the result of [`key_columns`].
async fn update_rows(
    plan: &UpdatePlan,
    access: &Rc<TableAccess>,
    keys: &[usize],
    rows: Vec<WideRow>,
    writer: &mut TableWriter<'_>,
    changed: &mut Changed,
    run: &PlanState,
) -> Result<(), SqlError> {
    let first = if let ChangeSource::Join(source) = &plan.source { source.first } else { 0 };
    let mut rows = rows.into_iter().peekable();
    while rows.peek().is_some() {
        // Work in batches only if a key may change, so that one request can lock many rows.
        let count =
            if keys.is_empty() || writer.goes_row_by_row() { 1 } else { limit::KEYS_READ_MAX };
        let mut batch = Vec::new();
        let mut with_new_keys = Vec::new();
        let mut bytes = 0;
        // Compute the new rows. `complete_update` returns false for a row that a trigger skips.
        for (old, wide) in rows.by_ref().take(count) {
            let mut new = old.values.clone();
            run.assign(&plan.assignments, &wide, &mut new).await?;
            if !writer
                .complete_update(&old, &mut new, assigned_columns(&plan.assignments, first))
                .await?
            {
                continue;
            }
            if keys.iter().any(|at| old.values[*at] != new[*at]) {
                with_new_keys.push(old.key.clone());
            }
            bytes += if 1 < count { row_bytes(&new) } else { 0 };
            batch.push((old, new, wide));
            if BATCH_BYTES_MAX < bytes {
                break;
            }
        }
        // A row whose key changes needs an exclusive lock.
        if !with_new_keys.is_empty() {
            Box::pin(make_exclusive(access, with_new_keys, run)).await?;
        }
        // Write the rows. In a join, RETURNING reads the joined row with the new values.
        for (old, new, mut wide) in batch {
            writer.update(&old, &new).await?;
            let versions = (Some((&old.values[..], old.stamp)), Some(writer.last_stamp));
            if let ChangeSource::Join(source) = &plan.source {
                wide.splice(source.first..source.first + new.len(), new);
                changed.add(plan.returning.as_deref(), &wide, versions, run).await?;
            } else {
                changed.add(plan.returning.as_deref(), &new, versions, run).await?;
            }
        }
    }
    Ok(())
}

/// Returns the assigned and computed columns to which a foreign key could refer, or that belong to a partition key. A change of their values needs a stronger
/// lock.
pub(crate) fn key_columns(
    access: &TableAccess,
    assignments: &[(usize, Expr)],
    context: &ExecContext,
) -> Vec<usize> {
    let mut columns = Vec::new();
    let add = |table: &Rc<TableDescriptor>, columns: &mut Vec<usize>| {
        columns.extend(table.referable_columns());
        columns.extend(table.routing().iter().flat_map(|routing| routing.key.ordinals(table)));
    };
    match access.descriptor.routing().and_then(|_| context.catalog().ok()) {
        Some(catalog) => {
            for part in catalog.partition_tree(&access.descriptor) {
                let mut part_columns = Vec::new();
                add(part, &mut part_columns);
                columns.extend(
                    part_columns
                        .into_iter()
                        .filter_map(|at| part.ordinal_in(&access.descriptor, at)),
                );
            }
            columns.sort_unstable();
            columns.dedup();
        }
        None => add(&access.descriptor, &mut columns),
    }
    if trigger::has_any(&access.descriptor, context) {
        return columns; // a trigger can change any column
    }
    let computed = access.descriptor.columns.iter().enumerate();
    let computed = computed.filter(|(_, column)| column.is_computed()).map(|(at, _)| at);
    let assigned = assignments.iter().map(|(ordinal, _)| *ordinal).chain(computed);
    assigned.filter(|ordinal| columns.contains(ordinal)).collect()
}

pub(crate) async fn delete(
    plan: &DeletePlan,
    known: Option<&Rc<TableAccess>>,
    run: &PlanState,
) -> Result<Changed, SqlError> {
    run.context.open.check_writable_in(&plan.source.table().schema, "DELETE")?;
    let access = access_of(known, plan.source.table());
    let mode = ChangeMode::DELETE;
    let mut finder = RowFinder::new(&plan.source, &access, &mode);
    let mut changed = Changed::default();
    while let Some(rows) = finder.next(run).await? {
        if rows.is_empty() {
            continue;
        }
        let mut writer = TableWriter::for_changes(&run.context, Rc::clone(&access));
        for (old, wide) in rows {
            if !writer.delete(&old).await? {
                continue;
            }
            changed
                .add(
                    plan.returning.as_deref(),
                    &wide,
                    (Some((&old.values[..], old.stamp)), None),
                    run,
                )
                .await?;
        }
        writer.finish().await?;
    }
    Ok(changed)
}

/// Runs a statement that changes rows, with its statement triggers. Returns the first words of its command tag.
pub(crate) async fn change(
    root: &PlanRoot,
    known: Option<&Rc<TableAccess>>,
    run: &PlanState,
) -> Result<(&'static str, Changed), SqlError> {
    // Start the clock for EXPLAIN ANALYZE.
    let mut counted = None;
    if let Some(actual) = run.plan.actual_of(root) {
        counted = Some(Box::new((actual, Box::pin(Stopwatch::start(actual, &run.context)).await)));
    }
    if capture::may_publish(&run.context) {
        capture::check_statement(root, &run.context)?;
    }

    // Run the statement between its BEFORE and AFTER statement triggers.
    let table = root.target().filter(|table| trigger::has_any(table, &run.context));
    if let Some(table) = table {
        trigger::fire_statement(table, TriggerKind::BEFORE, &root.events(), &run.context).await?;
    }
    let done = match root {
        // INSTEAD OF triggers replace the change of a view.
        _ if table.is_some_and(|table| {
            table.triggers.iter().any(|trigger| trigger.kind.has(TriggerKind::INSTEAD))
        }) =>
        {
            Box::pin(instead(root, run)).await?
        }
        PlanRoot::Insert(plan) => ("INSERT 0", insert(plan, known, run).await?),
        PlanRoot::Update(plan) => ("UPDATE", update(plan, known, run).await?),
        PlanRoot::Delete(plan) => ("DELETE", delete(plan, known, run).await?),
        PlanRoot::Merge(plan) => ("MERGE", Box::pin(super::merge::merge(plan, known, run)).await?),
        PlanRoot::Query(plan) => {
            let rows = collect(&mut build(plan), run).await?;
            ("SELECT", Changed { count: rows.len() as u64, rows })
        }
    };
    if let Some(table) = table {
        // The timing 0 means AFTER.
        trigger::fire_statement(table, 0, &root.events(), &run.context).await?;
    }
    if let Some((actual, watch)) = counted.map(|measurement| *measurement) {
        let cost = Box::pin(Stopwatch::stop(watch)).await;
        RunMeter::new(actual.clone(), 1).add(&cost, done.1.rows.len());
    }
    Ok(done)
}

/// Runs a statement with changes in WITH. All its parts read as of one command. A change runs when its rows are first read.
/// The others run at the end, the last one first, as in PostgreSQL.
pub(crate) async fn change_all(run: &PlanState) -> Result<(&'static str, Changed), SqlError> {
    // Writers record the keys of changed rows in this set, so that only one part of the statement changes each row.
    run.context.nesting.replaced.replace(Some(BTreeSet::new()));
    let done = change(&run.plan.root, None, run).await?;
    for (number, _) in run.plan.changes.iter().rev() {
        run.finish_change(*number).await?;
    }
    run.context.nesting.replaced.take();
    Ok(done)
}

/// Fails with 44000 if a view with CHECK OPTION does not show a new row.
async fn check_views(output: &RowOutput, row: &[Datum], run: &PlanState) -> Result<(), SqlError> {
    let row = &row[output.first..][..output.table.columns.len()];
    let Some(view) = hiding_view(&output.checks, row, run).await? else { return Ok(()) };
    let message = format!("new row violates check option for view \"{view}\"");
    let detail = run.context.failing_row(&output.table, privilege::SELECT, row);
    Err(SqlError::new(sqlstate::WITH_CHECK_OPTION_VIOLATION, message)
        .with(|fields| fields.detail = detail))
}

/// Returns the name of the first view whose condition is not true for a row of its table.
pub(crate) async fn hiding_view<'a>(
    views: &'a [(String, Expr)],
    row: &[Datum],
    run: &PlanState,
) -> Result<Option<&'a str>, SqlError> {
    for (view, condition) in views {
        if !run.passes(Some(condition), row).await? {
            return Ok(Some(view));
        }
    }
    Ok(None)
}

/// Passes each row that a statement would change in a view to its INSTEAD OF triggers.
async fn instead(root: &PlanRoot, run: &PlanState) -> Result<(&'static str, Changed), SqlError> {
    // The columns of the view begin at `first` in each row of the plan.
    let (verb, (view, plan, first), returning) = match root {
        PlanRoot::Insert(insert) => {
            ("INSERT 0", (&insert.table, &insert.source, 0), &insert.returning)
        }
        PlanRoot::Update(UpdatePlan { source: ChangeSource::Join(source), returning, .. }) => {
            ("UPDATE", (&source.table, &source.plan, source.first), returning)
        }
        PlanRoot::Delete(DeletePlan { source: ChangeSource::Join(source), returning }) => {
            ("DELETE", (&source.table, &source.plan, source.first), returning)
        }
        PlanRoot::Merge(MergePlan { source, returning, .. }) => {
            ("MERGE", (&source.table, &source.plan, source.first), returning)
        }
        _ => unreachable!("the binder makes no other change of a view"),
    };
    run.context.open.check_writable_in(&view.schema, verb.trim_end_matches(" 0"))?;
    let columns = first..first + view.columns.len();
    let mut changed = Changed::default();
    let access = TableAccess::new(Rc::clone(view));
    for mut wide in collect(&mut build(plan), run).await? {
        let Some((event, assignments)) = change_of(root, &wide, run).await? else { continue };
        let given = Vec::from_iter(
            assigned_columns(assignments, first)
                .filter_map(|(at, is_given)| is_given.then_some(at)),
        );
        // Compute the new row from the old one and the assignments.
        let old = &wide[columns.clone()];
        let mut new = old.to_vec();
        run.assign(assignments, &wide, &mut new).await?;
        let update = (event != TriggerKind::INSERT).then_some((old, &given[..]));
        restrict_for_triggers(&access, &run.context, &mut new, update).await?;
        // An INSERT has no old row, and a DELETE no new one. Only rows that the triggers accept are counted.
        let old = (event != TriggerKind::INSERT).then_some(old);
        let given = (event != TriggerKind::DELETE).then_some(&mut new[..]);
        if trigger::fire(view, event | TriggerKind::ROW, &[], old, given, &run.context).await? {
            // A view has no `xmin`.
            let old = Vec::from_iter(wide.splice(columns.clone(), new));
            let stamp = RowStamp::default();
            let old = (event != TriggerKind::INSERT).then_some((&old[..], stamp));
            let new = (event != TriggerKind::DELETE).then_some(stamp);
            changed.add(returning.as_deref(), &wide, (old, new), run).await?;
        }
    }
    Ok((verb, changed))
}

/// Returns the event and the assignments for a row of the plan that changes a view, or `None` if MERGE skips the row.
async fn change_of<'a>(
    root: &'a PlanRoot,
    wide: &[Datum],
    run: &PlanState,
) -> Result<Option<(u8, &'a [(usize, Expr)])>, SqlError> {
    let PlanRoot::Merge(merge) = root else { return Ok(root.events().first().copied()) };
    let is_matched = !wide[merge.source.first + merge.source.table.columns.len()].is_null();
    for action in merge.actions.iter().filter(|action| action.matched == is_matched) {
        if run.passes(action.condition.as_ref(), wide).await? {
            return Ok(action.event.map(|event| (event, &action.values[..])));
        }
    }
    Ok(None)
}
