//! Fast path: reads single rows by their whole primary key, without operators.

use smallvec::SmallVec;

use crate::planned::Planned;
use crate::row_id::OldRow;
use crate::run::PlanState;
use shardforge_base::error::SqlError;
use shardforge_base::key::Key;
use shardforge_base::routing::{IndexRef, Route};
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::ahead::FirstRow;
use shardforge_kv::txn::types::Found;
use shardforge_planner::plan::{Access, ChangeSource, PhysicalPlan, Plan, PlanRoot, TableScan};
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

/// A query that reads one row by its whole primary key and returns columns without changes.
#[derive(Debug)]
pub struct RowQuery {
    key: Vec<Operand>,
    needed: Vec<bool>,
    /// The columns of the result, as ordinals of the table.
    columns: Vec<usize>,
}

#[derive(Debug)]
enum Operand {
    Param(usize),
    Const(Datum),
}

impl RowQuery {
    /// Returns the query if the plan has this form.
    pub fn of(plan: &Plan) -> Option<Self> {
        let PlanRoot::Query(root) = &plan.root else { return None };
        let (scan, exprs) = match root {
            PhysicalPlan::Project { input, exprs } => match &**input {
                PhysicalPlan::Scan(scan) => (scan, Some(exprs)),
                _ => return None, // not a scan
            },
            PhysicalPlan::Scan(scan) => (scan, None),
            _ => return None, // not a scan
        };
        let bare = scan.filter.is_none() && scan.limit.is_none();
        if !bare || !plan.ctes.is_empty() || !plan.fields.iter().all(|field| is_plain(&field.ty)) {
            return None;
        }
        let column = |expr: &Expr| match expr {
            Expr::Column(at) => Some(*at),
            _ => None, // must be evaluated
        };
        let columns = match exprs {
            Some(exprs) => exprs.iter().map(column).collect::<Option<_>>()?,
            None => (0..scan.table.columns.len()).collect(),
        };
        let key = key_of(scan)?.iter().map(operand).collect::<Option<_>>()?;
        Some(Self { key, needed: scan.needed.clone(), columns })
    }

    /// Returns the row's place, route and key. Returns `None` if a value is NULL or missing.
    pub fn locate(
        &self,
        access: &TableAccess,
        parameters: &[Datum],
    ) -> Option<(IndexRef, Route, Key)> {
        locate(&self.key, access, parameters)
    }

    /// Decodes a row. Returns its values, and which of them are in the result.
    pub fn values(
        &self,
        access: &TableAccess,
        row: &[u8],
    ) -> Result<(Vec<Datum>, &[usize]), SqlError> {
        Ok((access.decode_needed(row, &self.needed)?, &self.columns))
    }
}

fn operand(expr: &Expr) -> Option<Operand> {
    match expr {
        Expr::Param(number) => Some(Operand::Param(*number)),
        Expr::Const(value, _) => Some(Operand::Const(value.clone())),
        _ => None, // must be evaluated
    }
}

fn locate(
    key: &[Operand],
    access: &TableAccess,
    parameters: &[Datum],
) -> Option<(IndexRef, Route, Key)> {
    let value = |operand: &Operand| match operand {
        Operand::Param(number) => parameters.get(*number).cloned(),
        Operand::Const(value) => Some(value.clone()),
    };
    let values: SmallVec<Datum, 2> = key.iter().map(value).collect::<Option<_>>()?;
    if values.iter().any(Datum::is_null) {
        return None;
    }
    let (key, route) = access.point(&values);
    Some((access.rows(), route, key))
}

/// Returns the row that a statement reads before all others, and its lock. Returns `None` unless the statement has the
/// whole primary key of one row.
pub fn first_row(planned: &Planned, parameters: &[Datum]) -> Option<FirstRow> {
    let access = planned.access.as_ref()?;
    let (source, lock) = match &planned.plan.root {
        PlanRoot::Query(_) => {
            let place = planned.row_query.as_ref()?.locate(access, parameters)?;
            return Some(FirstRow { place, lock: LockMode::None, is_alone: true });
        }
        PlanRoot::Update(update) => (&update.source, LockMode::NoKeyExclusive),
        PlanRoot::Delete(delete) => (&delete.source, LockMode::Exclusive),
        PlanRoot::Insert(_) | PlanRoot::Merge(_) => return None,
    };
    let ChangeSource::Scan(source) = source else { return None };
    let key: Vec<Operand> = key_of(&source.scan)?.iter().map(operand).collect::<Option<_>>()?;
    let is_unconditional = source.scan.filter.is_none() && source.filter.is_none();
    let lock = if is_unconditional { lock } else { LockMode::None };
    let is_alone = planned.is_brief && !planned.reads_indirectly;
    Some(FirstRow { place: locate(&key, access, parameters)?, lock, is_alone })
}

/// Whether the text of a type's values depends neither on the catalog nor on the statement.
pub(crate) fn is_plain(ty: &DataType) -> bool {
    matches!(
        ty,
        DataType::Bool
            | DataType::Int2
            | DataType::Int4
            | DataType::Int8
            | DataType::Float4
            | DataType::Float8
            | DataType::Numeric { .. }
            | DataType::Text
            | DataType::Varchar(_)
            | DataType::Char(_)
            | DataType::Bytea
            | DataType::Date
            | DataType::Time
            | DataType::Timestamp
            | DataType::Timestamptz
            | DataType::Interval
            | DataType::Uuid
            | DataType::Json
            | DataType::Jsonb
    )
}

/// Returns the rows of a query that reads one key. Returns `None` for other plans.
pub(crate) async fn rows(
    plan: &PhysicalPlan,
    planned: &Planned,
    run: &PlanState,
) -> Result<Option<Vec<Row>>, SqlError> {
    let (scan, exprs) = match plan {
        PhysicalPlan::Project { input, exprs } => match &**input {
            PhysicalPlan::Scan(scan) => (scan, Some(exprs.as_slice())),
            _ => return Ok(None), // not a read of one key
        },
        PhysicalPlan::Scan(scan) => (scan, None),
        _ => return Ok(None), // not a read of one key
    };
    let Some(key) = key_of(scan) else {
        return Ok(None);
    };
    let Some(access) = planned.access.as_ref() else {
        return Ok(None);
    };
    let values = run.values(key, &[]).await?;
    let found = fetch(scan, access, run, &values, false).await?;
    let mut out = Vec::with_capacity(1);
    for row in found {
        out.push(match exprs {
            None => row.values,
            Some(exprs) => run.values(exprs, &row.values).await?,
        });
    }
    Ok(Some(out))
}

/// Returns the primary key that a scan reads, if it is exactly one and the scan has neither counters nor row ids.
pub(crate) fn key_of(scan: &TableScan) -> Option<&[Expr]> {
    match &scan.access {
        Access::Points { index, keys }
            if scan.table.indexes[*index].primary && scan.actual.is_none() && !scan.row_ids =>
        {
            match keys.as_slice() {
                [one] => Some(one),
                _ => None, // several
            }
        }
        _ => None, // another kind of access
    }
}

/// Reads the row whose primary key has these values. The result is empty if there is none, or if it fails the filter of the scan.
/// With `whole`, the columns that the scan does not need are decoded, too. Their large values stay references.
pub(crate) async fn fetch(
    scan: &TableScan,
    access: &TableAccess,
    run: &PlanState,
    values: &[Datum],
    whole: bool,
) -> Result<Vec<OldRow>, SqlError> {
    if values.iter().any(Datum::is_null) {
        return Ok(Vec::new());
    }
    let (key, route) = access.point(values);
    let found = run.context.open.txn.get_one(access.rows(), route, &key, run.command).await?;
    matching_row(scan, access, run, found, whole).await
}

/// Decodes the row of one key, as [`fetch`] returns it.
#[inline]
pub(crate) async fn matching_row(
    scan: &TableScan,
    access: &TableAccess,
    run: &PlanState,
    found: Option<Found>,
    whole: bool,
) -> Result<Vec<OldRow>, SqlError> {
    access.scans(&run.context.services.common.statistics, Some(0)).add(1, found.is_some().into());
    let Some(mut found) = found else { return Ok(Vec::new()) };
    super::large::restore_one(access, &mut found, (&scan.needed, run.command), &run.context)
        .await?;
    let values = if whole || scan.needed.iter().all(|needed| *needed) {
        access.decode_lazily(&found.row)?
    } else {
        access.decode_needed(&found.row, &scan.needed)?
    };
    run.context.nesting.held.note_batch(|| found.row.len() + super::run::row_bytes(&values));
    if !run.passes(scan.filter.as_ref(), &values).await? {
        return Ok(Vec::new());
    }
    Ok(vec![OldRow::of(found, values)])
}
