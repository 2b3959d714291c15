//! Describes the key of a new partitioned table, and the bound of a new partition.

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::context::execution::ExecContext;
use crate::execute::evaluator::Evaluator;
use crate::execute::planned::PlanFacts;
use shardforge_base::error::SqlError;
use shardforge_base::error::sqlstate;
use shardforge_parser::ast::{Expr, IndexElement, PartitionBound, PartitionStrategy, RangeEnd};
use shardforge_planner::bind::StoredKind;
use shardforge_planner::bind::bind_written;
use shardforge_planner::bind::restricted;
use shardforge_planner::catalog::descriptor::IndexColumn;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::index::IndexOptions;
use shardforge_planner::catalog::objects::TypeRules;
use shardforge_planner::catalog::partition::Partitioning;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;

/// Maximum number of partitions of a table.
const PARTITIONS_MAX: usize = 4_096;

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message)
}

/// Describes PARTITION BY.
pub(super) fn key(
    table: &TableDescriptor,
    (strategy, keys): &(PartitionStrategy, Vec<IndexElement>),
    context: &ExecContext,
) -> Result<Box<Partitioning>, SqlError> {
    super::upgrade::check_version(context)?;
    if *strategy == PartitionStrategy::List && 1 < keys.len() {
        return Err(invalid("cannot use \"list\" partition strategy with more than one column"));
    }
    let mut options = IndexOptions::default();
    let columns =
        super::index::describe_keys(keys, &Rc::new(table.clone()), &mut options, context)?;
    let own = Partitioning::new(*strategy, columns, options);
    for ty in own.key.columns.iter().map(|key| own.key.key_type(table, key.column)) {
        if matches!(
            ty,
            DataType::Range(_)
                | DataType::Compound(_)
                | DataType::Row(_)
                | DataType::Array(_)
                | DataType::Jsonb
        ) {
            return Err(SqlError::unsupported(format!("a partition key of type {ty}")));
        }
    }
    if own.key.ordinals(table).any(|at| table.columns[at].is_computed()) {
        return Err(invalid("cannot use generated column in partition key"));
    }
    if own.key.options.stored().any(|text| text.columns().next().is_none()) {
        return Err(invalid("cannot use constant expression as partition key"));
    }
    Ok(Box::new(own))
}

/// Computes the bound of the partition `name`, and checks it against the other partitions.
pub(super) async fn bound(
    (table, own): (&TableDescriptor, &Partitioning),
    name: &str,
    written: &PartitionBound<Box<Expr>>,
    context: &ExecContext,
) -> Result<PartitionBound<Datum>, SqlError> {
    let wrong = |message: String| SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message);
    let facts = PlanFacts::of(context).await?;
    let value = async |expr: &Expr, key: &IndexColumn| {
        check_constant(expr)?;
        let (ty, name) = (own.key.key_type(table, key.column), own.key.key_name(table, key.column));
        let precision =
            table.columns.get(usize::from(key.column)).and_then(|column| column.rules.precision);
        let value = restricted(
            bind_written(expr, StoredKind::Default(ty, &name), &facts)?.0,
            ty,
            TypeRules { domain: None, precision },
        );
        Evaluator::of(context).value(&value, &[]).await.map(|value| value.without_padding())
    };
    let end = async |written: &[RangeEnd<Box<Expr>>], word: &str| {
        if written.len() != own.key.columns.len() {
            return Err(wrong(format!(
                "{word} must specify exactly one value per partitioning column"
            )));
        }
        let mut all = Vec::new();
        for (end, key) in written.iter().zip(&own.key.columns) {
            all.push(match end {
                RangeEnd::Min => RangeEnd::Min,
                RangeEnd::Value(expr) => RangeEnd::Value(value(expr, key).await?),
                RangeEnd::Max => RangeEnd::Max,
            });
        }
        check_end(&all).map(|()| all)
    };
    let bound = match (written, own.strategy) {
        (PartitionBound::Default, PartitionStrategy::List | PartitionStrategy::Range) => {
            PartitionBound::Default
        }
        (PartitionBound::Range(low, high), PartitionStrategy::Range) => {
            PartitionBound::Range(end(low, "FROM").await?, end(high, "TO").await?)
        }
        (PartitionBound::Hash(modulus, remainder), PartitionStrategy::Hash)
            if remainder < modulus =>
        {
            PartitionBound::Hash(*modulus, *remainder)
        }
        (PartitionBound::List(exprs), PartitionStrategy::List) => {
            let (mut all, mut seen) = (Vec::new(), BTreeSet::new());
            for expr in exprs {
                all.extend(
                    Some(value(expr, &own.key.columns[0]).await?)
                        .filter(|value| seen.insert(value.clone())),
                );
            }
            PartitionBound::List(all)
        }
        (_, strategy) => return Err(wrong(mismatch(written, strategy))),
    };
    check_free(own, (name, &bound), context).await.map(|()| bound)
}

fn check_constant(expr: &Expr) -> Result<(), SqlError> {
    let column = expr.column_references().first().and_then(|names| Some(names.first()?.position));
    let (message, position) = match (expr.subquery_position(), column) {
        (Some(position), _) => ("cannot use subquery in partition bound", position),
        (None, Some(position)) => {
            ("cannot use column reference in partition bound expression", position)
        }
        (None, None) => return Ok(()),
    };
    Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(position))
}

/// Returns why a table cannot have a bound.
fn mismatch(bound: &PartitionBound<Box<Expr>>, strategy: PartitionStrategy) -> String {
    match (bound, strategy) {
        (PartitionBound::Default, _) => {
            "a hash-partitioned table may not have a default partition".into()
        }
        (PartitionBound::Hash(0, _), PartitionStrategy::Hash) => {
            "modulus for hash partition must be an integer value greater than zero".into()
        }
        (PartitionBound::Hash(..), PartitionStrategy::Hash) => {
            "remainder for hash partition must be less than modulus".into()
        }
        _ => format!("invalid bound specification for a {} partition", strategy.word()),
    }
}

fn check_end(end: &[RangeEnd<Datum>]) -> Result<(), SqlError> {
    if end.contains(&RangeEnd::Value(Datum::Null)) {
        return Err(invalid("cannot specify NULL in range bound"));
    }
    if end.windows(2).any(|pair| !matches!(pair[0], RangeEnd::Value(_)) && pair[0] != pair[1]) {
        return Err(SqlError::new(
            sqlstate::DATATYPE_MISMATCH,
            "every bound following MINVALUE or MAXVALUE must be the same",
        ));
    }
    Ok(())
}

async fn check_free(
    own: &Partitioning,
    (name, bound): (&str, &PartitionBound<Datum>),
    context: &ExecContext,
) -> Result<(), SqlError> {
    if PARTITIONS_MAX <= own.parts.len() {
        return Err(SqlError::new(
            sqlstate::PROGRAM_LIMIT_EXCEEDED,
            format!("a table can have at most {PARTITIONS_MAX} partitions"),
        ));
    }
    let listed: BTreeSet<_> = match bound {
        PartitionBound::List(values) => values.iter().collect(),
        PartitionBound::Range(low, high) if high <= low => {
            return Err(invalid(format!("empty range bound specified for partition \"{name}\"")));
        }
        _ => BTreeSet::new(),
    };
    for other in &own.parts {
        context.tick(1).await;
        let overlaps = match (bound, &other.bound) {
            (_, PartitionBound::List(values)) => {
                context.tick(values.len()).await;
                values.iter().any(|value| listed.contains(value))
            }
            (PartitionBound::Range(a, b), PartitionBound::Range(c, d)) => a < d && c < b,
            (PartitionBound::Hash(a, _), PartitionBound::Hash(b, _))
                if a.max(b) % a.min(b) != 0 =>
            {
                return Err(invalid(
                    "every hash partition modulus must be a factor of the next larger modulus",
                ));
            }
            (PartitionBound::Hash(a, one), PartitionBound::Hash(b, other)) => {
                one % a.min(b) == other % a.min(b)
            }
            (one, other) => one == other,
        };
        if overlaps {
            let other = context
                .catalog()?
                .table_by_oid(other.oid)
                .map(|own| own.name.clone())
                .unwrap_or_default();
            let problem = if *bound == PartitionBound::Default {
                "conflicts with existing default"
            } else {
                "would overlap"
            };
            return Err(invalid(format!("partition \"{name}\" {problem} partition \"{other}\"")));
        }
    }
    Ok(())
}
