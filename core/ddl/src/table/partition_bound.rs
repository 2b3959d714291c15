//! Describes the key of a new partitioned table, and the bound of a new partition.

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::common::default;
use crate::index::keys;
use crate::types::collation;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::evaluator::Evaluator;
use shardforge_execute::planned::PlanFacts;
use shardforge_parser::ast::{
    Expr, IndexElement, PartitionBound, PartitionStrategy, RangeEnd, WrittenBound,
};
use shardforge_planner::bind::{StoredKind, bind_written, restricted};
use shardforge_planner::catalog::descriptor::{IndexColumn, TableDescriptor};
use shardforge_planner::catalog::index::IndexOptions;
use shardforge_planner::catalog::objects::TypeRules;
use shardforge_planner::catalog::operator_class::OperatorClass;
use shardforge_planner::catalog::partition::Partitioning;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::bounds::InputSize;

/// Maximum number of partitions of a table.
const PARTITIONS_MAX: usize = 4_096;

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message)
}

/// Describes PARTITION BY.
pub(crate) fn key(
    table: &TableDescriptor,
    strategy: PartitionStrategy,
    keys: &[IndexElement],
    context: &ExecContext,
) -> Result<Box<Partitioning>, SqlError> {
    if strategy == PartitionStrategy::List && 1 < keys.len() {
        return Err(invalid("cannot use \"list\" partition strategy with more than one column"));
    }
    keys.iter().try_for_each(|key| check_columns(key, table))?;

    // The key is described like that of an index.
    let mut options = IndexOptions::default();
    let method = strategy.method();
    let with_hint = |error: SqlError| {
        match error.hint.as_deref() {
Some(keys::CLASS_HINT) => error.hint(format!("You must specify a {method} operator class or define a default {method} operator class for the data type.")),
_ => error,
}
    };
    let columns =
        keys::describe_keys(keys, method, false, &Rc::new(table.clone()), &mut options, context)
            .map_err(with_hint)?;
    let mut partitioning = Partitioning::new(strategy, columns, options);

    // Each key needs an operator class, and a type and a collation that the strategy supports.
    for (at, key) in keys.iter().enumerate() {
        let ty = &partitioning.key.key_type(table, partitioning.key.columns[at].column).clone();
        partitioning.key.options.classes[at] = class(key, method, ty)?;
        let is_hash = strategy == PartitionStrategy::Hash;
        partitioning.byte_keys.extend((is_hash && *ty == DataType::InternalChar).then_some(at));
        if is_hash && !ty.has_hash() {
            return Err(with_hint(keys::no_default_class(ty, method)));
        }
        if collation::has_locale_field(ty, &*context.catalog()?, context.facts.database.oid) {
            return Err(SqlError::unsupported("this collation in a partition key"));
        }
    }
    if partitioning.key.options.stored().any(|text| text.columns().next().is_none()) {
        return Err(invalid("cannot use constant expression as partition key"));
    }
    Ok(Box::new(partitioning))
}

/// Returns the operator class of a key, unless it is the default. Those for patterns have the order of bytes, as all keys do.
fn class(key: &IndexElement, method: &str, ty: &DataType) -> Result<Option<String>, SqlError> {
    let default = OperatorClass::default_of(method, ty).map(|class| class.name);
    match (
        key.class
            .as_ref()
            .map(|class_name| &*class_name.name().text)
            .filter(|class_name| Some(*class_name) != default),
        ty,
    ) {
        (None, _) => Ok(None),
        (
            Some(name @ ("text_pattern_ops" | "varchar_pattern_ops" | "varchar_ops")),
            DataType::Text | DataType::Varchar(_),
        )
        | (Some(name @ "bpchar_pattern_ops"), DataType::Char(_)) => Ok(Some(name.to_owned())),
        (Some(name), _) => Err(SqlError::unsupported(format!(
            "operator class \"{name}\" in a partition key of type {ty}"
        ))
        .hint("Use an expression as the key.")),
    }
}

/// Fails if a key is a missing column, or reads a computed one.
fn check_columns(key: &IndexElement, table: &TableDescriptor) -> Result<(), SqlError> {
    for name in key.value.expr.column_references().iter().filter_map(|names| names.last()) {
        let is_whole = table.ordinal(&name.text).is_none() && name.text == table.name;
        let mut read = table.columns.iter().filter(|column| is_whole || column.name == name.text);
        if let Some(column) = read.find(|column| column.is_computed()) {
            let error =
                invalid("cannot use generated column in partition key").at(key.value.position);
            return Err(error.detail(format!("Column \"{}\" is a generated column.", column.name)));
        } else if name.position == key.value.position && table.ordinal(&name.text).is_none() {
            let message = format!("column \"{name}\" named in partition key does not exist");
            return Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, message).at(name.position));
        }
    }
    Ok(())
}

/// Computes the bound of the partition `name`, and checks it against the other partitions.
pub(crate) async fn bound(
    table: &TableDescriptor,
    partitioning: &Partitioning,
    name: &str,
    written: &WrittenBound,
    context: &ExecContext,
) -> Result<PartitionBound<Datum>, SqlError> {
    let wrong = |message: String| SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message);
    let facts = PlanFacts::of(context).await?;

    // Evaluates one constant of the bound in the type of its key.
    let value = async |expr: &Expr, key: &IndexColumn| {
        check_constant(expr)?;
        let ty = partitioning.key.key_type(table, key.column);
        let name = partitioning.key.key_name(table, key.column);
        let precision =
            table.columns.get(usize::from(key.column)).and_then(|column| column.rules.precision);
        let value = match precision
            .map_or(Ok(None), |digits| default::interval(expr, ty, digits, context))?
        {
            Some(interval) => shardforge_value::expr::Expr::constant(interval),
            None => bind_written(expr, StoredKind::Default(ty, &name), &facts)?.0,
        };
        let value = restricted(value, ty, TypeRules { precision, ..TypeRules::default() });
        Evaluator::of(context).value(&value, &[]).await.map(|value| value.without_padding())
    };

    // Evaluates FROM or TO, which has one value for each key.
    let end = async |written: &[RangeEnd<Box<Expr>>], word: &str, places: &[u32]| {
        if written.len() != partitioning.key.columns.len() {
            return Err(wrong(format!(
                "{word} must specify exactly one value per partitioning column"
            )));
        }
        let mut all = Vec::new();
        for (end, key) in written.iter().zip(&partitioning.key.columns) {
            all.push(match end {
                RangeEnd::Min => RangeEnd::Min,
                RangeEnd::Value(expr) => RangeEnd::Value(value(expr, key).await?),
                RangeEnd::Max => RangeEnd::Max,
            });
        }
        check_end(&all, places).map(|()| all)
    };
    let mut bound = match &written.keys {
        PartitionBound::Default => PartitionBound::Default,
        PartitionBound::Range(low, high) => {
            let (first, second) = written.places.split_at(low.len());
            PartitionBound::Range(end(low, "FROM", first).await?, end(high, "TO", second).await?)
        }
        PartitionBound::Hash(modulus, remainder) => PartitionBound::Hash(*modulus, *remainder),
        PartitionBound::List(exprs) => {
            let mut all = Vec::new();
            let mut size = InputSize::default();
            for expr in exprs {
                all.push(size.counted(value(expr, &partitioning.key.columns[0]).await?)?);
            }
            PartitionBound::List(all)
        }
    };
    check_free(partitioning, name, &bound, written, context).await?;

    // Remove duplicates only after the check, whose error positions follow the written list.
    if let PartitionBound::List(all) = &mut bound {
        let mut seen = BTreeSet::new();
        all.retain(|value| seen.insert(value.clone()));
    }
    Ok(bound)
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

/// Fails with 42P16 if a table with this strategy cannot have a bound.
pub(crate) fn check_strategy(
    bound: &WrittenBound,
    strategy: PartitionStrategy,
) -> Result<(), SqlError> {
    use PartitionStrategy::{Hash, List, Range};
    let wrong = |message: &str| SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message);
    Err(match (&bound.keys, strategy) {
        (PartitionBound::Default, Hash) => {
            wrong("a hash-partitioned table may not have a default partition")
        }
        (PartitionBound::Hash(0, _), Hash) => {
            wrong("modulus for hash partition must be an integer value greater than zero")
        }
        (PartitionBound::Hash(modulus, remainder), Hash) if modulus <= remainder => {
            wrong("remainder for hash partition must be less than modulus")
        }
        (PartitionBound::Default, _)
        | (PartitionBound::Hash(..), Hash)
        | (PartitionBound::List(_), List)
        | (PartitionBound::Range(..), Range) => return Ok(()),
        _ => wrong(&format!("invalid bound specification for a {} partition", strategy.word()))
            .at(bound.position),
    })
}

fn check_end(end: &[RangeEnd<Datum>], places: &[u32]) -> Result<(), SqlError> {
    if end.contains(&RangeEnd::Value(Datum::Null)) {
        return Err(invalid("cannot specify NULL in range bound"));
    }
    if let Some(at) =
        end.windows(2).position(|pair| !matches!(pair[0], RangeEnd::Value(_)) && pair[0] != pair[1])
    {
        let word = end_text(&end[at]);
        let message = format!("every bound following {word} must also be {word}");
        return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message).at(places[at + 1]));
    }
    Ok(())
}

async fn check_free(
    partitioning: &Partitioning,
    name: &str,
    bound: &PartitionBound<Datum>,
    written: &WrittenBound,
    context: &ExecContext,
) -> Result<(), SqlError> {
    if PARTITIONS_MAX <= partitioning.parts.len() {
        return Err(SqlError::new(
            sqlstate::PROGRAM_LIMIT_EXCEEDED,
            format!("a table can have at most {PARTITIONS_MAX} partitions"),
        ));
    }

    // A range must not be empty, and a modulus must fit those of the other partitions.
    let listed: BTreeSet<_> = match bound {
        PartitionBound::List(values) => values.iter().collect(),
        PartitionBound::Range(low, high) if high <= low => {
            let [from, to] =
                [low, high].map(|end| Vec::from_iter(end.iter().map(end_text)).join(", "));
            let detail = format!(
                "Specified lower bound ({from}) is greater than or equal to upper bound ({to})."
            );
            let error = invalid(format!("empty range bound specified for partition \"{name}\""));
            return Err(error.detail(detail).at(written.places[first_difference(low, high)]));
        }
        PartitionBound::Hash(modulus, _) => {
            check_modulus(partitioning, *modulus, context).map(|()| BTreeSet::new())?
        }
        _ => BTreeSet::new(),
    };

    // The bound must not overlap that of another partition.
    for other in partitioning.bounded() {
        context.tick(1).await;
        let overlaps = match (bound, &other.bound) {
            (_, PartitionBound::List(values)) => {
                context.tick(values.len()).await;
                values.iter().any(|value| listed.contains(value))
            }
            (PartitionBound::Range(a, b), PartitionBound::Range(c, d)) => a < d && c < b,
            // The smaller modulus divides the larger one, so the remainders are compared under the smaller.
            (PartitionBound::Hash(a, one), PartitionBound::Hash(b, other)) => {
                one % a.min(b) == other % a.min(b)
            }
            (one, other) => one == other,
        };
        if overlaps {
            let position =
                overlapping(bound, &other.bound).map_or(written.position, |at| written.places[at]);
            let other = context
                .catalog()?
                .table_by_oid(other.oid)
                .map(|partition| partition.name.clone())
                .unwrap_or_default();
            let problem = if *bound == PartitionBound::Default {
                "conflicts with existing default"
            } else {
                "would overlap"
            };
            return Err(invalid(format!("partition \"{name}\" {problem} partition \"{other}\""))
                .at(position));
        }
    }
    Ok(())
}

/// Returns the number of the value by which a bound overlaps another one.
fn overlapping(new: &PartitionBound<Datum>, old: &PartitionBound<Datum>) -> Option<usize> {
    match (new, old) {
        (PartitionBound::List(new), PartitionBound::List(old)) => {
            let old = BTreeSet::from_iter(old);
            new.iter().position(|value| old.contains(value))
        }
        (PartitionBound::Range(low, high), PartitionBound::Range(start, _)) if low < start => {
            Some(low.len() + first_difference(high, start))
        }
        (PartitionBound::Range(low, _), PartitionBound::Range(start, _)) => {
            Some(first_difference(low, start))
        }
        _ => None,
    }
}

fn first_difference(one: &[RangeEnd<Datum>], other: &[RangeEnd<Datum>]) -> usize {
    one.iter().zip(other).position(|(one, other)| one != other).unwrap_or(0)
}

fn end_text(end: &RangeEnd<Datum>) -> String {
    match end {
        RangeEnd::Min => "MINVALUE".to_owned(),
        RangeEnd::Value(value) => {
            shardforge_pg_catalog::bound_literal(value, &value.natural_type())
        }
        RangeEnd::Max => "MAXVALUE".to_owned(),
    }
}

/// Compares a modulus with the next smaller and the next larger one.
fn check_modulus(
    partitioning: &Partitioning,
    new: u32,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let at = partitioning.parts.partition_point(|part| part.bound < PartitionBound::Hash(new, 0));
    for part in partitioning.parts.iter().skip(at.saturating_sub(1)).take(2) {
        if let PartitionBound::Hash(old, _) = part.bound
            && !old.max(new).is_multiple_of(old.min(new))
        {
            let catalog = context.catalog()?;
            let relation = if old < new { "divisible by" } else { "a factor of" };
            let name = catalog.table_by_oid(part.oid).map_or("", |table| &table.name);
            let detail = format!(
                "The new modulus {new} is not {relation} {old}, the modulus of existing partition \"{name}\"."
            );
            let message =
                "every hash partition modulus must be a factor of the next larger modulus";
            return Err(invalid(message).detail(detail));
        }
    }
    Ok(())
}
