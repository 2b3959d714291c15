//! INSERT, UPDATE and DELETE.
//!
//! UPDATE and DELETE find and lock their rows, then write them. A statement never reads its own writes (module `find`).

use std::rc::Rc;

use super::conflict;
use super::find::{RowFinder, WideRow};
use super::operators::{build, collect};
use super::planned::Planned;
use super::run::{Run, row_bytes};
use super::write::TableWriter;
use crate::base::error::SqlError;
use crate::base::id::TableId;
use crate::base::limit;
use crate::replica::request::LockMode;
use crate::row::datum::Datum;
use crate::row::datum::Row;
use crate::row::eval::Expr;
use crate::sql::catalog::table_access::TableAccess;
use crate::sql::plan::{ChangeSource, DeletePlan, InsertPlan, PhysicalPlan, UpdatePlan};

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

fn access_of(
    planned: &Planned,
    table: &Rc<crate::sql::catalog::descriptor::TableDescriptor>,
) -> Rc<TableAccess> {
    match &planned.access {
        Some(access) => Rc::clone(access),
        None => Rc::new(TableAccess::new(Rc::clone(table))),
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
            writer.complete(&mut row).await?;
            writer.insert(&row).await?;
            changed.add(returning, &row, run).await?;
        }
        writer.finish().await?;
        return Ok(changed);
    }
    let mut source = build(&plan.source);
    if reads(&plan.source, plan.table.id) || !run.plan.ctes.is_empty() {
        // Read all rows first, so that the statement does not read rows that it inserts.
        let mut rows = collect(&mut source, run).await?;
        for row in &mut rows {
            writer.complete(row).await?;
            writer.insert(row).await?;
            changed.add(returning, row, run).await?;
        }
    } else {
        while let Some(mut rows) = source.next(run).await? {
            for row in &mut rows {
                writer.complete(row).await?;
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
        PhysicalPlan::Values { .. } | PhysicalPlan::ViewScan { .. } => false,
        PhysicalPlan::Work { .. } => false, // the recursive query around it reads the table
        PhysicalPlan::CteScan { .. } => true, // its plan is not visible here, so assume that it does
        PhysicalPlan::Scan(scan) => scan.table.id == table,
        PhysicalPlan::Filter { input, .. }
        | PhysicalPlan::Project { input, .. }
        | PhysicalPlan::Expand { input, .. }
        | PhysicalPlan::Aggregate { input, .. }
        | PhysicalPlan::Sort { input, .. }
        | PhysicalPlan::TopK { input, .. }
        | PhysicalPlan::Limit { input, .. }
        | PhysicalPlan::Lock { input, .. }
        | PhysicalPlan::Distinct { input, .. }
        | PhysicalPlan::Window { input, .. }
        | PhysicalPlan::Renew { input, .. } => reads(input, table),
        PhysicalPlan::Apply { input, subqueries } => {
            reads(input, table) || subqueries.iter().any(|query| reads(&query.plan, table))
        }
        PhysicalPlan::NestedLoop { left, right, .. }
        | PhysicalPlan::HashJoin { left, right, .. }
        | PhysicalPlan::Recursive { first: left, step: right, .. }
        | PhysicalPlan::SetOperation { left, right, .. } => {
            reads(left, table) || reads(right, table)
        }
        PhysicalPlan::Append { inputs } => inputs.iter().any(|input| reads(input, table)),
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
        let count = if keys.is_empty() { 1 } else { limit::KEYS_READ_MAX };
        let (mut batch, mut with_new_keys) = (Vec::new(), Vec::new());
        for (old, wide) in rows.by_ref().take(count) {
            let mut new = old.values.clone();
            for (ordinal, expr) in &plan.assignments {
                let value = run.values(std::slice::from_ref(expr), &wide).await?;
                new[*ordinal] = value.into_iter().next().unwrap_or(Datum::Null);
            }
            writer.complete(&mut new).await?;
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
    let columns: Vec<usize> =
        unique.flat_map(|index| &index.columns).map(|column| usize::from(column.column)).collect();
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
            writer.delete(&old).await?;
            changed.add(plan.returning.as_deref(), &wide, run).await?;
        }
        writer.finish().await?;
    }
    Ok(changed)
}
