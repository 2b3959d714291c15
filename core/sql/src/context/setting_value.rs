//! Parses and displays the values of run-time parameters. Values are stored in PostgreSQL's canonical form.
//!
//! # Source
//!
//! PostgreSQL 15, `guc.c`, including its error messages; `encnames.c`; `check_datestyle`.

use super::search_path;
use super::setting_table::{Access, Kind, Row, Unit};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_value::codec::encoding::Encoding;
use shardforge_value::codec::style::{DateFormat, DateOrder, IntervalFormat, TextStyle};
use shardforge_value::types::datetime::Zone;

fn invalid(message: String) -> SqlError {
    SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
}

pub(super) fn cannot_change(row: &Row) -> SqlError {
    let tail = match row.access {
        Access::Restart => "changed without restarting the server",
        Access::Reload => "changed now",
        Access::Connection => "set after connection start",
        _ => "changed", // never
    };
    let message = format!("parameter \"{}\" cannot be {tail}", row.name);
    SqlError::new(sqlstate::CANT_CHANGE_RUNTIME_PARAM, message)
}

/// Whether SET refuses the parameter.
pub(super) fn is_constant(row: &Row) -> bool {
    !matches!(row.access, Access::User | Access::Superuser)
}

pub(super) fn canonical_change(row: &Row, current: &str, value: &str) -> Result<String, SqlError> {
    if is_constant(row) {
        return Err(cannot_change(row));
    }
    let canonical = canonical(row, current, value)?;
    // These locales have the same formats.
    let is_c_locale =
        row.name.starts_with("lc_") && matches!(&*canonical, "C" | "POSIX" | "C.UTF-8" | "C.utf8");
    if row.has_flag("fixed") && canonical != current && !is_c_locale {
        let what = format!("parameter \"{}\" other than \"{current}\"", row.name);
        return Err(SqlError::unsupported(what));
    }
    Ok(canonical)
}

pub(super) fn canonical(row: &Row, current: &str, value: &str) -> Result<String, SqlError> {
    match &row.kind {
        Kind::Bool => match parse_bool(value) {
            Some(true) => Ok("on".to_owned()),
            Some(false) => Ok("off".to_owned()),
            None => Err(invalid(format!("parameter \"{}\" requires a Boolean value", row.name))),
        },
        Kind::Enum(choices) => {
            let lower = value.to_ascii_lowercase();
            if choices.contains(&lower.as_str()) {
                return Ok(lower);
            }
            // PostgreSQL accepts Boolean values for enums with `on` and `off`.
            if choices.contains(&"on")
                && let Some(on) = parse_bool(value)
            {
                return Ok(if on { "on" } else { "off" }.to_owned());
            }
            let hint = format!("Available values: {}.", choices.join(", "));
            Err(invalid_value(&row.name.to_ascii_lowercase(), value).hint(hint))
        }
        Kind::Number { unit, range: (min, max), whole } => {
            // Convert the number to the unit of the parameter, round it, and check its range.
            let number = parse_number(row.name, value, *unit)?;
            let number = if *whole { number.round_ties_even() } else { number };
            let bound = |text: &str| text.parse::<f64>().unwrap_or_default();
            if !(bound(min)..=bound(max)).contains(&number) {
                let unit = if row.unit.is_empty() { "" } else { &format!(" {}", row.unit) };
                return Err(invalid(format!(
                    "{number}{unit} is outside the valid range for parameter \"{}\" ({min} .. {max})",
                    row.name
                )));
            }
            Ok(number.to_string())
        }
        Kind::Text => canonical_text(row.name, current, value),
    }
}

fn canonical_text(name: &str, current: &str, value: &str) -> Result<String, SqlError> {
    match name {
        "client_encoding" => canonical_encoding(value),
        "restrict_nonsystem_relation_kind" => {
            let is_kind = |word: &String| matches!(word.as_str(), "view" | "foreign-table");
            let kinds = search_path::parse(value).filter(|words| words.iter().all(is_kind));
            kinds.map(|words| words.join(", ")).ok_or_else(|| invalid_value(name, value))
        }
        "DateStyle" => canonical_date_style(current, value),
        "TimeZone" => canonical_time_zone(value),
        "search_path" if search_path::parse(value).is_none() => {
            Err(invalid_value(name, value).detail("List syntax is invalid."))
        }
        _ => Ok(value.to_owned()),
    }
}

/// Returns PostgreSQL's spelling of an encoding. Texts of clients with `SQL_ASCII` must be UTF-8, too.
fn canonical_encoding(value: &str) -> Result<String, SqlError> {
    // Some old clients compare the value with the one that they have sent.
    if value == "UNICODE" {
        return Ok(value.to_owned());
    }
    let found = Encoding::named(value).ok_or_else(|| invalid_value("client_encoding", value))?;
    Ok(found.supported()?.name().to_owned())
}

/// Changes the parts of `DateStyle` that the value names.
fn canonical_date_style(current: &str, value: &str) -> Result<String, SqlError> {
    let mut format: Option<&str> = None;
    let mut order: Option<&str> = None;
    let mut implied = None;
    let mut conflicts = false;
    let mut is_default = false;
    let words = if value.trim().is_empty() { None } else { Some(value.split(',')) };

    // Each word sets the format or the order of the fields. Two different values for one of them conflict.
    for word in words.into_iter().flatten() {
        let word = word.trim();
        let upper = word.to_ascii_uppercase();
        let (slot, name) = match upper.as_str() {
            "ISO" => (&mut format, "ISO"),
            "SQL" => (&mut format, "SQL"),
            "GERMAN" => {
                implied = Some("DMY");
                (&mut format, "German")
            }
            "YMD" => (&mut order, "YMD"),
            "MDY" | "US" => (&mut order, "MDY"),
            "DMY" => (&mut order, "DMY"),
            "DEFAULT" => {
                is_default = true;
                continue;
            }
            _ if upper.starts_with("POSTGRES") => (&mut format, "Postgres"),
            _ if upper.starts_with("EURO") => (&mut order, "DMY"),
            _ if upper.starts_with("NONEURO") => (&mut order, "MDY"),
            _ => {
                let detail = format!("Unrecognized key word: \"{word}\".");
                return Err(invalid_value("DateStyle", value).detail(detail));
            }
        };
        conflicts |= slot.is_some_and(|known| known != name);
        *slot = Some(name);
    }
    if conflicts {
        let detail = "Conflicting \"datestyle\" specifications.";
        return Err(invalid_value("DateStyle", value).detail(detail));
    }

    // A part that the value does not name stays as it is. German implies DMY unless an order is given.
    let current = if is_default { "ISO, MDY" } else { current };
    let (old_format, old_order) = current.split_once(", ").unwrap_or(("ISO", "MDY"));
    let order = order.or(implied).unwrap_or(old_order);
    Ok(format!("{}, {order}", format.unwrap_or(old_format)))
}

/// Returns the styles for the canonical values of `DateStyle`, `IntervalStyle`, `bytea_output` and
/// `extra_float_digits`.
pub(super) fn style_of(date: &str, interval: &str, bytea: &str, digits: &str) -> TextStyle {
    let (format, order) = date.split_once(", ").unwrap_or_default();
    TextStyle {
        date: match format {
            "SQL" => DateFormat::Sql,
            "Postgres" => DateFormat::Postgres,
            "German" => DateFormat::German,
            _ => DateFormat::Iso,
        },
        order: match order {
            "DMY" => DateOrder::Dmy,
            "YMD" => DateOrder::Ymd,
            _ => DateOrder::Mdy,
        },
        interval: match interval {
            "postgres_verbose" => IntervalFormat::Verbose,
            "sql_standard" => IntervalFormat::SqlStandard,
            "iso_8601" => IntervalFormat::Iso8601,
            _ => IntervalFormat::Postgres,
        },
        bytea_hex: bytea != "escape",
        extra_float_digits: digits.parse().unwrap_or(1),
        ..TextStyle::default()
    }
}

fn canonical_time_zone(value: &str) -> Result<String, SqlError> {
    let zone = Zone::of_setting(value)?;
    // An offset with seconds is accepted as a number or an interval, but not as a name.
    if zone.offset_at(0) % 60 != 0 && zone.name().eq_ignore_ascii_case(value) {
        let message = format!("time zone \"{value}\" appears to use leap seconds");
        return Err(invalid(message).detail("PostgreSQL does not support leap seconds."));
    }
    Ok(zone.name().to_owned())
}

fn invalid_value(name: &str, value: &str) -> SqlError {
    invalid(format!("invalid value for parameter \"{name}\": \"{value}\""))
}

/// Parses PostgreSQL's Boolean values: unique prefixes of `true`, `false`, `yes` and `no`, and `on`, `off`, `1` and
/// `0`.
fn parse_bool(value: &str) -> Option<bool> {
    let lower = value.trim().to_ascii_lowercase();
    let is_prefix = |word: &str, least: usize| least <= lower.len() && word.starts_with(&lower);
    if is_prefix("true", 1) || is_prefix("yes", 1) || lower == "on" || lower == "1" {
        Some(true)
    } else if is_prefix("false", 1) || is_prefix("no", 1) || is_prefix("off", 2) || lower == "0" {
        Some(false)
    } else {
        None
    }
}

/// Units of time in milliseconds, and of memory in bytes. The largest comes first.
const TIMES: &[(f64, &str)] =
    &[(8.64e7, "d"), (3.6e6, "h"), (6e4, "min"), (1e3, "s"), (1.0, "ms"), (0.001, "us")];
const SIZES: &[(f64, &str)] = &[
    (1_099_511_627_776.0, "TB"),
    (1_073_741_824.0, "GB"),
    (1_048_576.0, "MB"),
    (1_024.0, "kB"),
    (1.0, "B"),
];

fn parse_number(name: &str, value: &str, unit: Unit) -> Result<f64, SqlError> {
    let trimmed = value.trim();
    let digits = |c: char| c.is_ascii_digit() || matches!(c, '.' | '-' | '+');
    let end = trimmed.find(|c| !digits(c)).unwrap_or(trimmed.len());
    // An exponent belongs to the number.
    let end = match trimmed[end..].strip_prefix(['e', 'E']) {
        Some(rest) if rest.starts_with(digits) => {
            end + 1 + rest.find(|c| !digits(c)).unwrap_or(rest.len())
        }
        _ => end, // no exponent
    };
    let (number, suffix) = trimmed.split_at(end);
    let Ok(number) = number.parse::<f64>() else {
        return Err(invalid_value(name, value));
    };
    let suffix = suffix.trim();
    let (units, base, hint) = match unit {
        _ if suffix.is_empty() => return Ok(number),
        Unit::None => return Err(invalid_value(name, value)),
        Unit::Ms(base) => (TIMES, base, "\"us\", \"ms\", \"s\", \"min\", \"h\", and \"d\""),
        Unit::Bytes(base) => (SIZES, base, "\"B\", \"kB\", \"MB\", \"GB\", and \"TB\""),
    };
    match units.iter().find(|(_, unit)| *unit == suffix) {
        Some((factor, _)) => Ok(number * factor / f64::from(base)),
        None => {
            let hint = format!("Valid units for this parameter are {hint}.");
            Err(invalid_value(name, value).hint(hint))
        }
    }
}

/// Returns a value as SHOW displays it: with the largest unit that needs no fraction.
pub(super) fn displayed(row: &Row, value: &str) -> String {
    let Kind::Number { unit, .. } = row.kind else {
        return value.to_owned();
    };
    let (units, base) = match unit {
        Unit::None if row.name.ends_with("_mode") || row.name.ends_with("_permissions") => {
            return format!("{:04o}", value.parse().unwrap_or(0));
        }
        Unit::None => return value.to_owned(),
        Unit::Ms(base) => (TIMES, base),
        Unit::Bytes(base) => (SIZES, base),
    };
    let total = value.parse::<f64>().unwrap_or(0.0) * f64::from(base);
    if total <= 0.0 {
        return value.to_owned();
    }
    let is_whole = |count: f64| (count.round() / count - 1.0).abs() < 1e-12;
    let fitting = units.iter().find(|(size, _)| is_whole(total / size));
    fitting.map_or_else(
        || value.to_owned(),
        |(size, name)| format!("{}{name}", (total / size).round()),
    )
}

/// Fails with 42602 unless all parts of the name of a custom parameter are plain identifiers.
pub(super) fn check_custom_name(name: &str) -> Result<(), SqlError> {
    let is_letter = |c: char| c.is_ascii_alphabetic() || c == '_' || !c.is_ascii();
    let is_plain = |part: &str| {
        part.starts_with(is_letter)
            && part.chars().all(|c| is_letter(c) || c.is_ascii_digit() || c == '$')
    };
    if name.split('.').all(is_plain) {
        return Ok(());
    }
    let message = format!("invalid configuration parameter name \"{name}\"");
    Err(SqlError::new(sqlstate::INVALID_NAME, message)
        .detail("Custom parameter names must be two or more simple identifiers separated by dots."))
}
