//! Table of the run-time parameters, with the names, types and contexts of PostgreSQL 15. `scripts/catalogs.py` writes it.
//!
//! `settings.txt` has a line for each parameter. Its columns are separated by tabs:
//!
//! 1. the name
//! 2. the context, as in `pg_settings`
//! 3. flags: `reported` if clients are informed of changes, `hidden` if SHOW ALL omits it, `fixed` if only the default is supported,
//!    `tuning` if ALTER SYSTEM accepts it although SET does not
//! 4. the type
//! 5. the unit, the minimum and the maximum of a number, and the values of an enum
//! 9. the default
//! 10. the category and the description, or `-` if it has no effect
//!
//! A parameter of PostgreSQL that only affects speed or logs is accepted without effect. One that changes results is
//! `fixed` if it is not supported.

use std::cmp::Ordering;
use std::sync::LazyLock;

use shardforge_base::map::FixedMap;

/// How the value of a parameter is parsed and displayed.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Kind {
    /// `on` or `off`.
    Bool,
    /// A number with a unit and a range.
    Number { unit: Unit, range: (&'static str, &'static str), whole: bool },
    /// One of these values, in lower case.
    Enum(Vec<&'static str>),
    /// Any text.
    Text,
}

/// The unit of a number that is given without one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Unit {
    /// No unit.
    None,
    /// Milliseconds.
    Ms(u32),
    /// Bytes.
    Bytes(u32),
}

/// Whether a parameter can be changed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Access {
    /// Always, by any user.
    User,
    /// Always, by superusers.
    Superuser,
    /// Never. It describes the server.
    Internal,
    /// Only with a restart of the server.
    Restart,
    /// Only for the whole server.
    Reload,
    /// Only at the start of a session.
    Connection,
}

/// One parameter.
#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) default: &'static str,
    pub(super) access: Access,
    /// The name of its context.
    pub(super) context: &'static str,
    flags: &'static str,
    /// Whether changes are reported to clients with ParameterStatus.
    pub(super) report: bool,
    /// Whether SHOW ALL and `pg_settings` omit it.
    pub(super) hidden: bool,
    /// The name of the unit, such as `8kB`.
    pub(super) unit: &'static str,
    pub(super) category: &'static str,
    pub(super) about: &'static str,
}

impl Row {
    pub(super) fn has_flag(&self, flag: &str) -> bool {
        self.flags.contains(flag)
    }
}

/// The version that clients see: the PostgreSQL release whose behaviour is implemented.
pub const SERVER_VERSION: &str = "15.18 (ShardForge 0.1)";

/// All parameters, sorted by name without regard to case.
pub(super) static SETTINGS: LazyLock<Vec<Row>> =
    LazyLock::new(|| include_str!("settings.txt").lines().filter_map(row).collect());

fn row(line: &'static str) -> Option<Row> {
    let columns: Vec<&str> = line.split('\t').collect();
    let [name, context, flags, ty, unit, min, max, values, default, category, about] =
        columns.as_slice()
    else {
        return None;
    };
    let access = match *context {
        "user" => Access::User,
        "superuser" => Access::Superuser,
        "postmaster" => Access::Restart,
        "sighup" => Access::Reload,
        "backend" | "superuser-backend" => Access::Connection,
        _ => Access::Internal, // the strictest one
    };
    let whole = *ty == "integer";
    let kind = match *ty {
        "bool" => Kind::Bool,
        "integer" | "real" => Kind::Number { unit: unit_of(unit), range: (min, max), whole },
        "enum" => Kind::Enum(values.split(',').collect()),
        _ => Kind::Text,
    };
    Some(Row {
        name,
        kind,
        default: if *name == "server_version" { SERVER_VERSION } else { default },
        access,
        context,
        flags,
        report: flags.contains("reported"),
        hidden: flags.contains("hidden"),
        unit,
        category,
        about: if *about == "-" { "A parameter of PostgreSQL without effect." } else { about },
    })
}

fn unit_of(name: &str) -> Unit {
    match name {
        "ms" => Unit::Ms(1),
        "s" => Unit::Ms(1_000),
        "min" => Unit::Ms(60_000),
        "B" => Unit::Bytes(1),
        "kB" => Unit::Bytes(1 << 10),
        "8kB" => Unit::Bytes(8 << 10),
        "MB" => Unit::Bytes(1 << 20),
        _ => Unit::None,
    }
}

/// Returns the position of a parameter in [`SETTINGS`].
pub(super) fn find(name: &str) -> Option<usize> {
    static POSITIONS: LazyLock<FixedMap<&str, usize>> =
        LazyLock::new(|| SETTINGS.iter().enumerate().map(|(at, row)| (row.name, at)).collect());
    POSITIONS.get(name).copied().or_else(|| find_other_spelling(name))
}

fn find_other_spelling(name: &str) -> Option<usize> {
    let name = if name.eq_ignore_ascii_case("time zone") { "timezone" } else { name };
    SETTINGS.binary_search_by(|row| compare(row.name, name)).ok()
}

/// Compares names without regard to case.
fn compare(left: &str, right: &str) -> Ordering {
    let lower = |byte: u8| byte.to_ascii_lowercase();
    left.bytes().map(lower).cmp(right.bytes().map(lower))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_sorted_for_binary_search() {
        assert!(SETTINGS.is_sorted_by(|a, b| compare(a.name, b.name).is_lt()));
    }

    #[test]
    fn every_line_is_a_parameter_with_a_valid_default() {
        assert_eq!(SETTINGS.len(), include_str!("settings.txt").lines().count());
        for row in SETTINGS.iter() {
            match &row.kind {
                Kind::Bool => assert!(matches!(row.default, "on" | "off"), "{}", row.name),
                Kind::Number { range: (min, max), .. } => {
                    let [min, default, max] =
                        [min, row.default, max].map(|n| n.parse::<f64>().unwrap());
                    assert!((min..=max).contains(&default), "{}", row.name);
                }
                Kind::Enum(values) => assert!(values.contains(&row.default), "{}", row.name),
                Kind::Text => {}
            }
        }
    }
}
