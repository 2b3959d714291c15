//! Partitions and indexes for the tables of the naive interpreter, and the conditions that inverted indexes answer.

use std::rc::Rc;

use shardforge_core::base::rng::Rng;

use crate::naive::{Columns, Function, Generator, Kind};

pub const INDEXES: [&str; 8] = [
    "(c1)",
    "(c2 DESC, c1)",
    "(c1, c2) WHERE c2 IS NOT NULL",
    "((c0 + c1))",
    "(c2) INCLUDE (c0, c1)",
    "USING gin ((ARRAY[c1::bigint]))",
    "USING gist (int8range(c1, c1 + 3))",
    "USING gin ((('[' || c1::text || ']')::jsonb))",
];

/// Returns the end of CREATE TABLE, often with partitions. The updates of a table without a key move its rows.
pub fn partitions(rng: &mut Rng, table: &str, has_key: bool) -> String {
    let key = if has_key { "c0" } else { "c1" };
    let (strategy, first, rest) = match rng.below(8) {
        0 => ("RANGE", "FROM (1) TO (9)", "DEFAULT"),
        1 => ("LIST", "IN (0, 2, 7, NULL)", "DEFAULT"),
        2 => ("HASH", "WITH (MODULUS 2, REMAINDER 0)", "FOR VALUES WITH (MODULUS 2, REMAINDER 1)"),
        _ => return String::new(),
    };
    format!(
        "PARTITION BY {strategy} ({key}); CREATE TABLE {table}_rest PARTITION OF {table} {rest};
         CREATE TABLE {table}_first PARTITION OF {table} FOR VALUES {first} PARTITION BY RANGE (c0);
         CREATE TABLE {table}_low PARTITION OF {table}_first FOR VALUES FROM (MINVALUE) TO (5);
         CREATE TABLE {table}_high PARTITION OF {table}_first FOR VALUES FROM (5) TO (MAXVALUE)"
    )
}

impl Generator {
    /// Returns a condition on one of the inverted expressions of [`INDEXES`].
    pub fn searched(&mut self, columns: &Columns) -> (String, Function<bool>) {
        let (a, value) = self.column(columns, 0, Kind::Integer);
        let n = self.rng.below(6) as i64;
        match self.rng.below(3) {
            0 => (
                format!("(ARRAY[{a}::bigint] && '{{{n}, -1}}')"),
                Rc::new(move |row| {
                    Some(value(row).is_some_and(|number| number == n || number == -1))
                }),
            ),
            1 => (
                format!("(int8range({a}, {a} + 3) @> {n}::bigint)"),
                Rc::new(move |row| Some(value(row).is_none_or(|low| (low..low + 3).contains(&n)))),
            ),
            _ => (
                format!("(('[' || {a}::text || ']')::jsonb @> '[{n}]')"),
                Rc::new(move |row| Some(value(row)? == n)),
            ),
        }
    }
}
