//! The definitions of a database as SQL. The queries of `schema.sql` make the statements, and this module orders them.

use std::collections::BTreeMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use shardforge_core::api::message::{ApiResult, ApiStatement};
use shardforge_proto::api::result::fields;

use super::folder::NOTE;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'-');
const PREAMBLE: &str = "-- It has no rows, roles, owners, privileges or comments. Run it in an empty database.\n\
    -- It has the code of all roles that can create objects here. Do not run it with more privileges than they have.\n\n\
    SET search_path = pg_catalog;\nSET check_function_bodies = off;\n";

/// Returns the name of a database's file. It has at most 193 bytes, and cannot name another folder.
pub(super) fn file_name(database: &str) -> String {
    format!("{}.sql", utf8_percent_encode(database, ESCAPED))
}

pub(super) fn queries() -> Vec<ApiStatement> {
    include_str!("schema.sql").split_terminator(";\n").map(ApiStatement::plain).collect()
}

/// Returns the first three values of each row. A missing one is empty.
pub(super) fn rows(results: &[ApiResult]) -> impl Iterator<Item = [String; 3]> {
    results.iter().flat_map(|result| &result.rows).flat_map(fields).map(|mut row| {
        [(); 3].map(|()| String::from_utf8_lossy(row.next().flatten().unwrap_or_default()).into())
    })
}

/// Returns the content of the file, from the results of [`queries`].
pub(super) fn text(results: &[ApiResult]) -> String {
    let mut first = format!("-- {NOTE}\n{PREAMBLE}");
    let mut last = String::new();
    let mut objects = BTreeMap::<u32, String>::new();
    let mut uses = BTreeMap::<u32, Vec<u32>>::new();
    for [kind, oid, value] in rows(results) {
        let oid = oid.parse().unwrap_or_default();
        let place = match kind.as_str() {
            "first" => &mut first,
            "object" => objects.entry(oid).or_default(),
            "last" => &mut last,
            // `uses`
            _ => {
                uses.entry(oid).or_default().extend(value.parse::<u32>());
                continue;
            }
        };
        place.extend(["\n", value.trim_end(), ";\n"]);
    }
    // Depth first, without recursion. An object is written when it is met again after all that it uses.
    let mut pending: Vec<_> = objects.keys().rev().map(|oid| (*oid, None)).collect();
    while let Some((oid, statements)) = pending.pop() {
        first.extend::<Option<String>>(statements);
        if let Some(statements) = objects.remove(&oid) {
            pending.push((oid, Some(statements)));
            pending.extend(uses.get(&oid).into_iter().flatten().map(|used| (*used, None)));
        }
    }
    first + &last
}
