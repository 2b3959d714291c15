//! Checks the names and values of storage parameters.

use ParameterValues::{Boolean, Integer, OrAuto, Real};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::StorageOption;
use shardforge_planner::catalog::tuning::{SHARD_KEY, StorageParameters};
use shardforge_value::codec::text::parse_bool;

#[derive(Clone, Copy)]
enum ParameterValues {
    Boolean,
    /// A boolean or `auto`.
    OrAuto,
    Integer(i32, i32),
    Real(f64, f64),
}

/// The name of each parameter, the kinds of objects that have it, and its values.
const PARAMETERS: &[(&str, &str, ParameterValues)] = &[
    ("autosummarize", "brin", Boolean),
    ("autovacuum_analyze_scale_factor", "heap", Real(0.0, 100.0)),
    ("autovacuum_analyze_threshold", "heap", Integer(0, i32::MAX)),
    ("autovacuum_enabled", "heap toast", Boolean),
    ("autovacuum_freeze_max_age", "heap toast", Integer(100_000, 2_000_000_000)),
    ("autovacuum_freeze_min_age", "heap toast", Integer(0, 1_000_000_000)),
    ("autovacuum_freeze_table_age", "heap toast", Integer(0, 2_000_000_000)),
    ("autovacuum_multixact_freeze_max_age", "heap toast", Integer(10_000, 2_000_000_000)),
    ("autovacuum_multixact_freeze_min_age", "heap toast", Integer(0, 1_000_000_000)),
    ("autovacuum_multixact_freeze_table_age", "heap toast", Integer(0, 2_000_000_000)),
    ("autovacuum_vacuum_cost_delay", "heap toast", Real(0.0, 100.0)),
    ("autovacuum_vacuum_cost_limit", "heap toast", Integer(1, 10_000)),
    ("autovacuum_vacuum_insert_scale_factor", "heap toast", Real(0.0, 100.0)),
    ("autovacuum_vacuum_insert_threshold", "heap toast", Integer(-1, i32::MAX)),
    ("autovacuum_vacuum_scale_factor", "heap toast", Real(0.0, 100.0)),
    ("autovacuum_vacuum_threshold", "heap toast", Integer(0, i32::MAX)),
    ("buffering", "gist", OrAuto),
    ("col1", "bloom", Integer(1, 4_095)),
    ("deduplicate_items", "btree", Boolean),
    ("ef_construction", "hnsw", Integer(4, 1_000)),
    ("false_positive_rate", "bloom_ops", Real(0.0001, 0.25)),
    ("fastupdate", "gin", Boolean),
    ("fillfactor", "heap btree hash gist spgist", Integer(10, 100)),
    ("gin_pending_list_limit", "gin", Integer(64, i32::MAX)),
    ("length", "bloom", Integer(1, 4_096)),
    ("lists", "ivfflat", Integer(1, 32_768)),
    ("log_autovacuum_min_duration", "heap toast", Integer(-1, i32::MAX)),
    ("m", "hnsw", Integer(2, 100)),
    ("n_distinct", "column", Real(-1.0, f64::MAX)),
    ("n_distinct_inherited", "column", Real(-1.0, f64::MAX)),
    ("n_distinct_per_range", "bloom_ops", Real(-1.0, 2_147_483_647.0)),
    ("pages_per_range", "brin", Integer(1, 131_072)),
    ("parallel_workers", "heap", Integer(0, 1_024)),
    ("siglen", "signature_ops", Integer(1, 2_024)),
    ("toast_tuple_target", "heap", Integer(128, 8_160)),
    ("user_catalog_table", "heap", Boolean),
    ("vacuum_cleanup_index_scale_factor", "btree", Real(0.0, 1e10)),
    ("vacuum_index_cleanup", "heap toast", OrAuto),
    ("vacuum_truncate", "heap toast", Boolean),
    ("values_per_range", "multi_ops", Integer(8, 256)),
];

/// Returns the error 22023.
pub(crate) fn invalid(message: String) -> SqlError {
    SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
}

/// Sets parameters of an object. `kind` is its access method, `partitioned` or `column`.
pub(crate) fn set(
    all: &mut StorageParameters,
    kind: &str,
    options: &[StorageOption],
) -> Result<(), SqlError> {
    all.retain(|parameter| options.iter().all(|new| new.name.text != parameter.0));
    for option in options {
        let name = option.name.text.as_str();
        let value = option.value.as_deref().unwrap_or("true");
        match name {
            "sharding" if value == "hash" => continue,
            "oids" if matches!(parse_bool(value), Ok(false)) => continue,
            "sharding" => {
                return Err(SqlError::unsupported(format!(
                    "storage parameter \"{name}\" other than its default"
                ))
                .at(option.name.position));
            }
            "oids" => {
                return Err(SqlError::new(
                    sqlstate::FEATURE_NOT_SUPPORTED,
                    "tables declared WITH OIDS are not supported",
                ));
            }
            _ if all.iter().any(|parameter| parameter.0 == name) => {
                return Err(invalid(format!("parameter \"{name}\" specified more than once")));
            }
            SHARD_KEY if kind == "heap" => {} // checked when the table is complete
            SHARD_KEY if kind == "partitioned" => {
                return Err(invalid("a partitioned table cannot have a shard key".to_owned())
                    .hint("Set the parameter shard_key of its partitions."));
            }
            _ => check(kind, name, value)?,
        }
        all.push((name.to_owned(), value.to_owned()));
    }
    Ok(())
}

/// Sets the parameters of an operator class.
pub(crate) fn set_of_class(
    all: &mut StorageParameters,
    class: &str,
    options: &[StorageOption],
) -> Result<(), SqlError> {
    let kind = ["bloom_ops", "multi_ops"].into_iter().find(|suffix| class.ends_with(suffix));
    let kind =
        kind.or((class.starts_with("gist_") || class == "tsvector_ops").then_some("signature_ops"));
    set(
        all,
        kind.ok_or_else(|| invalid(format!("operator class {class} has no options")))?,
        options,
    )
}

/// Removes parameters.
pub(crate) fn reset(
    all: &mut StorageParameters,
    options: &[StorageOption],
) -> Result<(), SqlError> {
    if options.iter().any(|option| option.value.is_some()) {
        return Err(SqlError::new(
            sqlstate::SYNTAX_ERROR,
            "RESET must not include values for parameters",
        ));
    }
    all.retain(|parameter| options.iter().all(|old| old.name.text != parameter.0));
    Ok(())
}

fn check(kind: &str, name: &str, value: &str) -> Result<(), SqlError> {
    // The only namespace is `toast`, for tables.
    let (kind, name) = match name.split_once('.') {
        Some(("toast", name)) if kind == "heap" => ("toast", name),
        Some((space, _)) => {
            return Err(invalid(format!("unrecognized parameter namespace \"{space}\"")));
        }
        None => (kind, name),
    };
    // Each key of a Bloom index has a parameter.
    let is_of_key = kind == "bloom" && (1..=32).any(|key| name == format!("col{key}"));
    let listed = if is_of_key { "col1" } else { name };
    let known = PARAMETERS.iter().find(|parameter| {
        parameter.0 == listed && parameter.1.split(' ').any(|listed_kind| listed_kind == kind)
    });
    let (.., values) =
        known.ok_or_else(|| invalid(format!("unrecognized parameter \"{name}\"")))?;

    // Parse the value. A number must also be within the bounds of the parameter.
    let malformed =
        |ty: &str| invalid(format!("invalid value for {ty} option \"{name}\": {value}"));
    let number = |ty: &str| value.trim().parse::<f64>().map_err(|_| malformed(ty));
    let (number, min, max, digits) = match *values {
        Boolean | OrAuto if parse_bool(value).is_ok() => return Ok(()),
        OrAuto if value.eq_ignore_ascii_case("auto") => return Ok(()),
        Boolean => return Err(malformed("boolean")),
        OrAuto => {
            return Err(malformed("enum").detail("Valid values are \"on\", \"off\", and \"auto\"."));
        }
        Integer(min, max) => (number("integer")?.round(), f64::from(min), f64::from(max), 0_usize),
        Real(min, max) => (number("floating point")?, min, max, 6),
    };
    if (min..=max).contains(&number) {
        return Ok(());
    }
    Err(invalid(format!("value {value} out of bounds for option \"{name}\""))
        .detail(format!("Valid values are between \"{min:.digits$}\" and \"{max:.digits$}\".")))
}
