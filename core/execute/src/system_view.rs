//! Scans of system views. Their conditions and joins pass values of keys to them, so that few rows are computed.
//!
//! A join first reads the side that is cheaper. If that has few rows, the views of the other side get its keys.
//!
//! # Source
//!
//! Ives and Taylor, "Sideways Information Passing for Push-Style Query Processing" (2008).

use std::rc::Rc;

use crate::build::build;
use crate::operator::{BoxOperator, postponed, resumed};
use crate::run::{BATCH_BYTES_MAX, PlanState, bytes_of};
use crate::source::LargeObjectOp;
use shardforge_base::error::SqlError;
use shardforge_pg_catalog::large_objects;
use shardforge_pg_catalog::{self as pg_catalog, View, WantedValues};
use shardforge_planner::plan::{JoinType, PhysicalPlan};
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::types::DataType;

/// With more values of a key, the whole view is computed.
const VALUES_MAX: usize = 1_024;
/// A join searches so many levels of operators for a view.
const LEVELS_MAX: usize = 32;

/// The side of a condition that gives the values of a column.
enum Operand<'a> {
    List(&'a [Expr]),
    Array(&'a Expr),
    /// The only text that a pattern matches.
    Text(&'a str),
}

/// Returns the column that an expression reads, if the value stays the same.
fn plain_column(mut expr: &Expr) -> Option<usize> {
    use DataType::{Name, Oid, Regclass, Regproc, Regtype, Text};
    loop {
        expr = match expr {
            Expr::Column(at) => return Some(*at),
            Expr::Cast { expr, from: Name, to: Text, .. }
            | Expr::Cast {
                expr,
                from: Oid | Regclass | Regproc | Regtype,
                to: Oid | Regclass | Regproc | Regtype,
                ..
            } => expr,
            _ => return None,
        };
    }
}

/// Returns the word of a regular expression of the form `^word$` or `^(word)$`.
fn only_match(pattern: &str) -> Option<&str> {
    let inner = pattern.strip_prefix('^')?.strip_suffix('$')?;
    let word = inner.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')).unwrap_or(inner);
    word.chars().all(|character| character.is_alphanumeric() || character == '_').then_some(word)
}

/// Returns a column and its values, if a condition allows only those.
fn restriction(condition: &Expr) -> Option<(usize, Operand<'_>)> {
    let is_fixed = |value: &Expr| value.columns().is_empty() && !value.is_volatile();
    let (key, operand) = match condition {
        Expr::Compare { op: CompareOp::Eq, left, right } => {
            let (key, value) =
                [(left, right), (right, left)].into_iter().find(|(_, value)| is_fixed(value))?;
            (key, Operand::List(std::slice::from_ref(&**value)))
        }
        Expr::InList { expr, list, negated: false }
            if list.len() <= VALUES_MAX && list.iter().all(is_fixed) =>
        {
            (expr, Operand::List(list))
        }
        Expr::AnyAll { op: CompareOp::Eq, left, array, all: false } if is_fixed(array) => {
            (left, Operand::Array(array))
        }
        Expr::Regex { expr, pattern, negated: false, case_insensitive: false } => {
            let Expr::Const(pattern, _) = &**pattern else { return None };
            (expr, Operand::Text(only_match(pattern.as_str()?)?))
        }
        _ => return None,
    };
    Some((plain_column(key)?, operand))
}

fn restrictions(filter: Option<&Expr>) -> impl Iterator<Item = (usize, Operand<'_>)> {
    let parts = match filter {
        Some(Expr::And(parts)) => parts.as_slice(),
        Some(other) => std::slice::from_ref(other),
        None => &[],
    };
    parts.iter().filter_map(restriction)
}

/// Evaluates the values to which a condition restricts a column of a view. Only columns of type `oid` or `name` are used.
/// Returns `None` if the values cannot be computed. The filter then reports the error.
async fn wanted(
    view: &View,
    column: usize,
    operand: Operand<'_>,
    run: &PlanState,
) -> Option<WantedValues> {
    view.columns.get(column).filter(|(_, ty)| matches!(ty, DataType::Oid | DataType::Name))?;
    let values = match operand {
        Operand::List(list) => run.values(list, &[]).await.ok()?,
        Operand::Text(text) => vec![Datum::text(text)],
        Operand::Array(array) => match run.value(array).await.ok()? {
            Datum::Array(array) if array.items.len() <= VALUES_MAX => array.items.clone(),
            _ => return None,
        },
    };
    WantedValues::new(view, column, &values)
}

/// Creates the operator for [`PhysicalPlan::ViewScan`].
pub(crate) fn view_scan(plan: PhysicalPlan) -> BoxOperator {
    postponed(async move |run: &PlanState| {
        let PhysicalPlan::ViewScan { schema, name, filter, joined, .. } = &plan else {
            unreachable!("the plan is the scan of a view")
        };
        let mut all = Vec::new();
        if let Some(view) = pg_catalog::view(schema, name) {
            all.extend(
                joined
                    .iter()
                    .filter_map(|(column, values)| WantedValues::new(view, *column, values)),
            );
            for (column, operand) in restrictions(filter.as_ref()).take(view.columns.len()) {
                all.extend(wanted(view, column, operand, run).await);
            }
        }
        if let Some(scan) = large_objects::scan(name, &all, &run.context) {
            return Ok(Box::new(LargeObjectOp { scan, filter: filter.clone() }) as BoxOperator);
        }
        let mut rows = pg_catalog::rows(schema, name, &all, &run.context).await?;
        if let Some(filter) = filter {
            run.retain(filter, &mut rows).await?;
        }
        Ok(Box::new(Some(rows)) as BoxOperator)
    })
}

/// Returns the position of the input from which a column comes, the input, and the column there. Returns `None` if
/// rows of that input with one value in the column can affect rows of the result with another one.
fn origin(plan: &PhysicalPlan, column: usize) -> Option<(usize, &PhysicalPlan, usize)> {
    match plan {
        PhysicalPlan::Project { input, exprs } => {
            Some((0, input, plain_column(exprs.get(column)?)?))
        }
        PhysicalPlan::Filter { input, .. } | PhysicalPlan::Counted { input, .. } => {
            Some((0, input, column))
        }
        PhysicalPlan::Apply { input, .. }
        | PhysicalPlan::Expand { input, ordinality: false, .. } => {
            (column < input.width()).then_some((0, input, column))
        }
        PhysicalPlan::HashJoin { kind, left, right, .. }
        | PhysicalPlan::NestedLoop { kind, left, right, .. } => {
            match (column.checked_sub(left.width()), kind) {
                (_, JoinType::Right | JoinType::Full) => None,
                (None, _) => Some((0, left, column)),
                (Some(column), JoinType::Inner) => Some((1, right, column)),
                (Some(_), _) => None,
            }
        }
        _ => None,
    }
}

/// Returns the column of a plan that an expression reads, if it comes from a key of a view.
fn view_key(mut plan: &PhysicalPlan, key: &Expr) -> Option<usize> {
    let first = plain_column(key)?;
    let mut column = first;
    for _ in 0..LEVELS_MAX {
        if let PhysicalPlan::ViewScan { schema, name, .. } = plan {
            return pg_catalog::is_key(pg_catalog::view(schema, name)?, column).then_some(first);
        }
        (_, plan, column) = origin(plan, column)?;
    }
    None
}

/// Passes the values of a column to the view from which it comes.
fn narrow(mut plan: &mut PhysicalPlan, mut column: usize, values: Rc<[Datum]>) {
    while let Some((at, _, inner)) = origin(plan, column) {
        (plan, column) = (plan.inputs_mut().swap_remove(at), inner);
    }
    if let PhysicalPlan::ViewScan { joined, .. } = plan {
        joined.push((column, values));
    }
}

/// How many rows a plan has to compute.
#[derive(Clone, Copy, Eq, PartialEq, Ord, PartialOrd)]
enum Breadth {
    /// Those for some values of a key.
    Keyed,
    /// Those of a source that cannot get keys.
    Fixed,
    /// Those of a whole view, of which a condition leaves some.
    Filtered,
    Whole,
}

/// Returns the breadth of the narrowest source. Joins pass its keys to the others.
fn breadth(plan: &PhysicalPlan, levels: usize) -> Breadth {
    match plan {
        _ if levels == 0 => Breadth::Whole,
        PhysicalPlan::ViewScan { schema, name, filter, joined, width } => {
            let view = pg_catalog::view(schema, name);
            let is_key = |column| view.is_some_and(|view| pg_catalog::is_key(view, column));
            if !joined.is_empty()
                || restrictions(filter.as_ref()).any(|restriction| is_key(restriction.0))
            {
                Breadth::Keyed
            } else if (0..*width).any(is_key) {
                filter.as_ref().map_or(Breadth::Whole, |_| Breadth::Filtered)
            } else {
                Breadth::Fixed
            }
        }
        PhysicalPlan::HashJoin { kind: JoinType::Inner | JoinType::Semi, left, right, .. } => {
            breadth(left, levels - 1).min(breadth(right, levels - 1))
        }
        _ => plan.inputs().first().map_or(Breadth::Fixed, |input| breadth(input, levels - 1)),
    }
}

/// The way in which one side of a join passes keys to the views of the other one.
pub(crate) struct KeyPassing {
    /// The side that is read first. The left one is 0.
    first: usize,
    /// Columns of that side, each with the equal column of the other one.
    columns: Vec<(usize, usize)>,
}

impl KeyPassing {
    /// Returns `None` unless a side whose unmatched rows are dropped is joined by the key of a view.
    pub(crate) fn find(
        kind: JoinType,
        sides: [&PhysicalPlan; 2],
        keys: [&[Expr]; 2],
    ) -> Option<Self> {
        let firsts = match kind {
            JoinType::Inner | JoinType::Semi => 0..2,
            JoinType::Left | JoinType::Anti => 0..1,
            JoinType::Right => 1..2,
            JoinType::Full => return None,
        };
        let ways = firsts.map(|first: usize| {
            let pairs = keys[first].iter().zip(keys[1 - first]);
            let columns = pairs.filter_map(|(first_key, other)| {
                plain_column(first_key).zip(view_key(sides[1 - first], other))
            });
            Self { first, columns: columns.collect() }
        });
        ways.filter(|passing| !passing.columns.is_empty())
            .min_by_key(|passing| breadth(sides[passing.first], LEVELS_MAX))
    }

    /// Returns the operators of both sides.
    /// Reads ahead in the first side. Its keys are passed to the other side only if it ends within the limits of rows and bytes.
    pub(crate) async fn start(
        &self,
        sides: [&PhysicalPlan; 2],
        run: &PlanState,
    ) -> Result<[BoxOperator; 2], SqlError> {
        let mut first = build(sides[self.first]);
        let mut second = sides[1 - self.first].clone();
        let mut rows = Vec::<Row>::new();
        let mut bytes = 0;
        while rows.len() <= VALUES_MAX && bytes <= BATCH_BYTES_MAX {
            let Some(batch) = first.pull(run).await? else {
                for (first_column, other) in &self.columns {
                    narrow(
                        &mut second,
                        *other,
                        rows.iter().map(|row| row[*first_column].clone()).collect(),
                    );
                }
                break;
            };
            bytes += bytes_of(&batch);
            rows.extend(batch);
        }
        let mut both = [resumed(rows, first), build(&second)];
        both.rotate_left(self.first);
        Ok(both)
    }
}
