//! INSERT, UPDATE and DELETE.
//!
//! UPDATE and DELETE find and lock their rows, then write them. A statement never reads its own writes (module `find`).

use std::rc::Rc;

use super::columnar::spill::buffered;
use super::conflict;
use super::find::{RowFinder, WideRow};
use super::operators::{build, collect};
use super::planned::Planned;
use super::routine::trigger;
use super::run::{Run, row_bytes};
use super::write::{FLUSH_WRITES, TableWriter, submit};
use crate::base::error::SqlError;
use crate::base::id::TableId;
use crate::base::limit;
use crate::replica::request::LockMode;
use crate::row::datum::Datum;
use crate::row::datum::Row;
use crate::row::eval::Expr;
use crate::sql::catalog::table_access::TableAccess;
use crate::sql::parse::ast::TriggerKind;
use crate::sql::plan::{ChangeSource, DeletePlan, InsertPlan, PhysicalPlan, PlanRoot, UpdatePlan};
use crate::sql::statement::context::ExecContext;

/// The result of a statement that writes.
#[derive(Debug, Default)]
pub(super) struct Changed {
    pub(super) count: u64,
    /// The rows of RETURNING.
    pub(super) rows: Vec<Row>,
}

impl Changed {
    /// Counts a row and computes its RETURNING. `row` contains what the expressions read.
    pub(super) async fn add(
        &mut self,
        returning: Option<&[Expr]>,
        row: &[Datum],
        run: &Run,
    ) -> Result<(), SqlError> {
        self.count += 1;
        if let Some(exprs) = returning {
            let values = run.values(exprs, row).await?;
            run.context.charge(row_bytes(&values))?;
            self.rows.push(values);
        }
        Ok(())
    }
}

pub(super) fn access_of(
    planned: &Planned,
    table: &Rc<crate::sql::catalog::descriptor::TableDescriptor>,
) -> Rc<TableAccess> {
    match &planned.access {
        Some(access)
            if access.descriptor.id == table.id
                && access.descriptor.partition == table.partition =>
        {
            Rc::clone(access)
        }
        _ => Rc::new(TableAccess::new(Rc::clone(table))),
    }
}

pub(super) async fn insert(
    plan: &InsertPlan,
    planned: &Planned,
    run: &Run,
) -> Result<Changed, SqlError> {
    run.context.open.check_writable("INSERT")?;
    let access = access_of(planned, &plan.table);
    if let Some(conflict) = &plan.conflict {
        return Box::pin(conflict::insert(plan, conflict, access, run)).await;
    }
    let mut writer = TableWriter::new(&run.context, access);
    let mut changed = Changed::default();
    let returning = plan.returning.as_deref();
    if let PhysicalPlan::Values { rows, .. } = &plan.source {
        for exprs in rows {
            let mut row = run.values(exprs, &[]).await?;
            if !writer.complete(&mut row).await? {
                continue;
            }
            writer.insert(&row).await?;
            changed.add(returning, &row, run).await?;
        }
        writer.finish().await?;
        return Ok(changed);
    }
    let (mut source, mut writer) = (build(&plan.source), writer.for_many_rows());
    if reads(&plan.source, plan.table.id) || !run.plan.ctes.is_empty() {
        // The statement must not read its own rows.
        source = Box::pin(buffered(source, run)).await?;
    }
    while let Some(mut rows) = source.next(run).await? {
        for row in &mut rows {
            if writer.complete(row).await? {
                writer.insert(row).await?;
                changed.add(returning, row, run).await?;
            }
        }
    }
    writer.finish().await?;
    Ok(changed)
}

/// Whether a plan reads a table.
pub(super) fn reads(plan: &PhysicalPlan, table: TableId) -> bool {
    match plan {
        PhysicalPlan::CteScan { .. } => true, // its plan is not visible here, so assume that it does
        PhysicalPlan::Scan(scan) => scan.table.id == table,
        _ => plan.inputs().into_iter().any(|input| reads(input, table)),
    }
}

pub(super) async fn update(
    plan: &UpdatePlan,
    planned: &Planned,
    run: &Run,
) -> Result<Changed, SqlError> {
    run.context.open.check_writable("UPDATE")?;
    let access = access_of(planned, plan.source.table());
    let mut finder =
        RowFinder::new(&plan.source, &access, LockMode::NoKeyExclusive, &plan.assignments);
    let mut changed = Changed::default();
    while let Some(rows) = finder.next(run).await? {
        if !rows.is_empty() {
            update_rows(plan, &access, rows, &mut changed, run).await?;
        }
    }
    Ok(changed)
}

async fn update_rows(
    plan: &UpdatePlan,
    access: &Rc<TableAccess>,
    rows: Vec<WideRow>,
    changed: &mut Changed,
    run: &Run,
) -> Result<(), SqlError> {
    let mut writer = TableWriter::for_changes(&run.context, Rc::clone(access));
    let keys: Vec<usize> = key_columns(access, &plan.assignments);
    let mut rows = rows.into_iter().peekable();
    while rows.peek().is_some() {
        let count = if keys.is_empty() || run.context.nesting.allows_writes.get() {
            1
        } else {
            limit::KEYS_READ_MAX
        };
        let (mut batch, mut with_new_keys) = (Vec::new(), Vec::new());
        for (old, wide) in rows.by_ref().take(count) {
            let mut new = old.values.clone();
            for (ordinal, expr) in &plan.assignments {
                let value = run.values(std::slice::from_ref(expr), &wide).await?;
                new[*ordinal] = value.into_iter().next().unwrap_or(Datum::Null);
            }
            if !writer
                .complete_update(&old, &mut new, plan.assignments.iter().map(|(at, _)| *at))
                .await?
            {
                continue;
            }
            if keys.iter().any(|at| old.values[*at] != new[*at]) {
                with_new_keys.push(old.key.clone());
            }
            batch.push((old, new, wide));
        }
        if !with_new_keys.is_empty() {
            let how = (LockMode::Exclusive, run.context.facts.wait);
            access.lock(&run.context.open.txn, with_new_keys, how).await?;
        }
        for (old, new, mut wide) in batch {
            writer.update(&old, &new).await?;
            if let ChangeSource::Join(source) = &plan.source {
                wide.splice(source.first..source.first + new.len(), new);
                changed.add(plan.returning.as_deref(), &wide, run).await?;
            } else {
                changed.add(plan.returning.as_deref(), &new, run).await?;
            }
        }
    }
    writer.finish().await
}

/// Returns the assigned and computed columns that belong to a unique index. A change of their values needs a stronger
/// lock.
pub(super) fn key_columns(access: &TableAccess, assignments: &[(usize, Expr)]) -> Vec<usize> {
    let unique = access.descriptor.indexes.iter().filter(|index| index.unique || index.primary);
    let columns: Vec<usize> = unique.flat_map(|index| index.ordinals(&access.descriptor)).collect();
    if !access.descriptor.triggers.is_empty() {
        return columns; // a trigger can change any column
    }
    let computed = access.descriptor.columns.iter().enumerate();
    let computed = computed.filter(|(_, column)| column.is_computed()).map(|(at, _)| at);
    let assigned = assignments.iter().map(|(ordinal, _)| *ordinal).chain(computed);
    assigned.filter(|ordinal| columns.contains(ordinal)).collect()
}

pub(super) async fn delete(
    plan: &DeletePlan,
    planned: &Planned,
    run: &Run,
) -> Result<Changed, SqlError> {
    run.context.open.check_writable("DELETE")?;
    let access = access_of(planned, plan.source.table());
    let mut finder = RowFinder::new(&plan.source, &access, LockMode::Exclusive, &[]);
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
            changed.add(plan.returning.as_deref(), &wide, run).await?;
        }
        writer.finish().await?;
    }
    Ok(changed)
}

/// Runs a statement that changes rows, with its statement triggers. Returns the first words of its command tag.
pub(super) async fn change(
    root: &PlanRoot,
    planned: &Planned,
    run: &Run,
) -> Result<(&'static str, Changed), SqlError> {
    let table = root.target().filter(|table| !table.triggers.is_empty());
    if let Some(table) = table {
        trigger::fire_statement(table, TriggerKind::BEFORE, &root.events(), &run.context).await?;
        // No row has been read yet.
        run.context.nesting.has_nested_writes.set(false);
    }
    let done = match root {
        PlanRoot::Insert(plan) => ("INSERT 0", insert(plan, planned, run).await?),
        PlanRoot::Update(plan) => ("UPDATE", update(plan, planned, run).await?),
        PlanRoot::Delete(plan) => ("DELETE", delete(plan, planned, run).await?),
        PlanRoot::Merge(plan) => {
            ("MERGE", Box::pin(super::merge::merge(plan, planned, run)).await?)
        }
        PlanRoot::Query(plan) => {
            let rows = collect(&mut build(plan), run).await?;
            ("SELECT", Changed { count: rows.len() as u64, rows })
        }
    };
    if let Some(table) = table {
        trigger::fire_statement(table, 0, &root.events(), &run.context).await?;
    }
    Ok(done)
}

/// Runs a statement with changes in WITH. All its parts see the rows as they were before it.
pub(super) async fn change_all(
    planned: &Planned,
    run: &Run,
) -> Result<(&'static str, Changed), SqlError> {
    *run.context.nesting.held.borrow_mut() = Some(Vec::new());
    for (number, root) in &planned.plan.changes {
        run.set_work(*number, change(root, planned, run).await?.1.rows);
        if planned.is_sequential {
            submit_held(&run.context).await?;
            *run.context.nesting.held.borrow_mut() = Some(Vec::new());
        }
    }
    let done = change(&planned.plan.root, planned, run).await?;
    submit_held(&run.context).await.map(|()| done)
}

/// Passes the writes that a statement has held back to the transaction.
async fn submit_held(context: &ExecContext) -> Result<(), SqlError> {
    context.nesting.replaced.get().map(|keys| keys.take());
    let mut writes = context.nesting.held.take().unwrap_or_default().into_iter();
    while 0 < writes.len() {
        submit(writes.by_ref().take(FLUSH_WRITES).collect(), context).await?;
        context.tick(FLUSH_WRITES).await;
    }
    Ok(())
}
