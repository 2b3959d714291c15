//! Resolution of aggregate functions by name and argument types.

use super::pairs::PairStatistic;
use super::{AggregateCall, AggregateKind};
use crate::types::DataType;
use crate::types::dimensions::stacked_type;

/// The names of all aggregate functions, in ascending order.
pub const AGGREGATES: &[&str] = &[
    "any_value",
    "array_agg",
    "avg",
    "bit_and",
    "bit_or",
    "bit_xor",
    "bool_and",
    "bool_or",
    "corr",
    "count",
    "covar_pop",
    "covar_samp",
    "every",
    "json_agg",
    "json_object_agg",
    "jsonb_agg",
    "jsonb_object_agg",
    "max",
    "min",
    "mode",
    "percentile_cont",
    "percentile_disc",
    "regr_avgx",
    "regr_avgy",
    "regr_count",
    "regr_intercept",
    "regr_r2",
    "regr_slope",
    "regr_sxx",
    "regr_sxy",
    "regr_syy",
    "stddev",
    "stddev_pop",
    "stddev_samp",
    "string_agg",
    "sum",
    "var_pop",
    "var_samp",
    "variance",
];

/// Whether an aggregate function with this name exists.
pub fn is_aggregate(name: &str) -> bool {
    AGGREGATES.binary_search(&name).is_ok()
}

/// Whether an aggregate reads its rows in the order of WITHIN GROUP.
pub fn is_ordered_set(name: &str) -> bool {
    matches!(name, "mode" | "percentile_cont" | "percentile_disc")
}

/// Returns the aggregate for a name and the types of its arguments. `count(*)` has no arguments. The value of WITHIN
/// GROUP precedes the arguments. Values for JSON are already JSON. Returns `None` if there is no such aggregate for
/// these types.
pub fn resolve(name: &str, args: &[DataType]) -> Option<AggregateCall> {
    use AggregateKind as Kind;
    let call = |kind, args: Vec<DataType>, returns| Some(AggregateCall { kind, args, returns });
    let first = match args {
        [] => {
            return if name == "count" {
                call(Kind::CountStar, Vec::new(), DataType::Int8)
            } else {
                None
            };
        }
        [first] => first.clone(),
        [value, separator] if name == "string_agg" => {
            if *value == DataType::Bytea {
                return None;
            }
            let text = |ty: &DataType| ty.is_string() || *ty == DataType::Unknown;
            let types = vec![DataType::Text, DataType::Text];
            return if text(value) && text(separator) {
                call(Kind::StringAgg, types, DataType::Text)
            } else {
                None
            };
        }
        [first, second] => return resolve_pair(name, first, second),
        _ => return None, // no aggregate has more arguments
    };
    let same = |kind, returns| call(kind, vec![first.clone()], returns);
    match name {
        "count" => same(Kind::Count, DataType::Int8),
        // The least value is as good as any other, and does not depend on the order of the rows.
        "any_value" => call(Kind::Min, vec![plain(&first)], plain(&first)),
        "array_agg" => {
            let element = match &first {
                DataType::Unknown | DataType::Char(_) => plain(&first),
                other => other.without_modifier(),
            };
            call(Kind::ArrayAgg, vec![element.clone()], stacked_type(&element))
        }
        "min" | "max" => {
            let kind = if name == "min" { Kind::Min } else { Kind::Max };
            let ordered = !matches!(
                first,
                DataType::Bool | DataType::Uuid | DataType::Json | DataType::Bytea
            );
            let ty = plain(&first);
            if ordered { call(kind, vec![ty.clone()], ty) } else { None }
        }
        "bool_and" | "every" | "bool_or" if matches!(first, DataType::Bool | DataType::Unknown) => {
            let kind = if name == "bool_or" { Kind::BoolOr } else { Kind::BoolAnd };
            call(kind, vec![DataType::Bool], DataType::Bool)
        }
        "bit_and" if is_integer(&first) => same(Kind::BitAnd, first.clone()),
        "bit_or" if is_integer(&first) => same(Kind::BitOr, first.clone()),
        "bit_xor" if is_integer(&first) => same(Kind::BitXor, first.clone()),
        "json_agg" => same(Kind::JsonAgg { binary: false, lines: false }, DataType::Json),
        "jsonb_agg" => same(Kind::JsonAgg { binary: true, lines: false }, DataType::Jsonb),
        "mode" => {
            let ty = plain(&first);
            call(Kind::Mode, vec![ty.clone()], ty)
        }
        "sum" | "avg" => resolve_sum(name == "sum", &first),
        _ => resolve_spread(name, &first),
    }
}

fn resolve_pair(name: &str, first: &DataType, second: &DataType) -> Option<AggregateCall> {
    use AggregateKind as Kind;
    let binary = name == "jsonb_object_agg";
    if binary || name == "json_object_agg" {
        let (args, returns) = (vec![DataType::Text, second.clone()], second.clone());
        return Some(AggregateCall { kind: Kind::JsonObjectAgg { binary }, args, returns });
    }
    if name == "percentile_cont" || name == "percentile_disc" {
        let interpolate = name == "percentile_cont";
        let value = match first {
            _ if !interpolate => plain(first),
            DataType::Interval => DataType::Interval,
            _ if is_number(first) => DataType::Float8,
            _ => return None, // cannot be interpolated
        };
        let (fraction, returns) = match second {
            DataType::Array(element) if is_number(element) && value.element().is_none() => {
                (DataType::array_of(DataType::Float8), DataType::array_of(value.clone()))
            }
            _ if is_number(second) || *second == DataType::Unknown => {
                (DataType::Float8, value.clone())
            }
            _ => return None, // no fraction, or an array of arrays
        };
        let (kind, args) = (Kind::Percentile { interpolate }, vec![value, fraction]);
        return Some(AggregateCall { kind, args, returns });
    }
    let statistic = PairStatistic::by_name(name)?;
    let fits = |ty: &DataType| is_number(ty) || *ty == DataType::Unknown;
    if !fits(first) || !fits(second) {
        return None;
    }
    let count = statistic == PairStatistic::Count;
    let returns = if count { DataType::Int8 } else { DataType::Float8 };
    let args = vec![DataType::Float8, DataType::Float8];
    Some(AggregateCall { kind: Kind::Pairs(statistic), args, returns })
}

fn is_number(ty: &DataType) -> bool {
    is_integer(ty) || matches!(ty, DataType::Numeric { .. } | DataType::Float4 | DataType::Float8)
}

pub(super) fn is_integer(ty: &DataType) -> bool {
    matches!(ty, DataType::Int2 | DataType::Int4 | DataType::Int8)
}

/// Returns a type without its modifier. Strings become text.
fn plain(ty: &DataType) -> DataType {
    match ty {
        DataType::Varchar(_) | DataType::Unknown | DataType::Name => DataType::Text,
        DataType::Char(_) => ty.clone(), // the length restores the blanks
        _ => ty.without_modifier(),
    }
}

fn resolve_sum(sum: bool, first: &DataType) -> Option<AggregateCall> {
    use AggregateKind as Kind;
    let (kind, returns) = match (first, sum) {
        (DataType::Int2 | DataType::Int4, true) => (Kind::SumInt, DataType::Int8),
        (DataType::Int8, true) => (Kind::SumBigint, DataType::NUMERIC),
        (DataType::Numeric { .. }, true) => (Kind::SumNumeric, DataType::NUMERIC),
        (DataType::Float4, true) => (Kind::SumFloat4, DataType::Float4),
        (DataType::Float8, true) => (Kind::SumFloat8, DataType::Float8),
        (DataType::Interval, true) => (Kind::SumInterval, DataType::Interval),
        (DataType::Interval, false) => (Kind::AvgInterval, DataType::Interval),
        (DataType::Int2 | DataType::Int4 | DataType::Int8 | DataType::Numeric { .. }, false) => {
            (Kind::AvgNumeric, DataType::NUMERIC)
        }
        (DataType::Float4 | DataType::Float8, false) => (Kind::AvgFloat, DataType::Float8),
        _ => return None, // cannot be added
    };
    Some(AggregateCall { kind, args: vec![first.without_modifier()], returns })
}

fn resolve_spread(name: &str, first: &DataType) -> Option<AggregateCall> {
    let (population, root) = match name {
        "variance" | "var_samp" => (false, false),
        "var_pop" => (true, false),
        "stddev" | "stddev_samp" => (false, true),
        "stddev_pop" => (true, true),
        _ => return None, // not an aggregate
    };
    let (kind, returns) = match first {
        DataType::Float4 | DataType::Float8 => {
            (AggregateKind::SpreadFloat { population, root }, DataType::Float8)
        }
        _ if is_integer(first) || matches!(first, DataType::Numeric { .. }) => {
            (AggregateKind::SpreadNumeric { population, root }, DataType::NUMERIC)
        }
        _ => return None, // not a number
    };
    Some(AggregateCall { kind, args: vec![first.without_modifier()], returns })
}
