//! Random aggregates, grouping sets and window functions for the naive interpreter.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::naive::{Columns, Generator, Kind, Relation, Value, joined};

type Rows = [Vec<Value>];
pub type Summary = Rc<dyn Fn(&Rows) -> Value>;

/// Calls of aggregates. `#` stands for the argument, and `?` for FILTER. Windows allow the first four.
const AGGREGATES: [&str; 11] = [
    "count(#)?",
    "min(#)?",
    "max(#)?",
    "sum(#)?",
    "count(DISTINCT #)?",
    "sum(DISTINCT #)?",
    "max(DISTINCT #)?",
    "mode() WITHIN GROUP (ORDER BY #)?",
    "percentile_disc(0.25) WITHIN GROUP (ORDER BY #)?",
    "(array_agg(# ORDER BY # DESC NULLS LAST)?)[2]",
    "(array_agg(DISTINCT #)?)[2]",
];

/// Computes one of [`AGGREGATES`] for values other than NULL.
fn aggregated(call: &str, mut values: Vec<i64>) -> Value {
    values.sort_unstable();
    if call.contains("DISTINCT") {
        values.dedup();
    }
    match &call[..3] {
        "cou" => Some(values.len() as i64),
        "min" => values.first().copied(),
        "max" => values.pop(),
        "sum" => values.into_iter().reduce(|a, b| a + b),
        "mod" => Some(values.chunk_by(|a, b| a == b).rev().max_by_key(|same| same.len())?[0]),
        "per" => values.get(values.len().div_ceil(4).saturating_sub(1)).copied(),
        _ if call.contains("DESC") => values.into_iter().rev().nth(1),
        _ => values.get(1).copied(),
    }
}

/// The sort key of NULL: far after all values.
const NULL_KEY: i64 = 1 << 40;

/// The place of a row in its partition, in the unit of a frame.
#[derive(Clone, Copy)]
struct Place {
    row: i64,
    group: i64,
    /// The first sort key, negated if it descends.
    key: i64,
}

/// Whether the second row is in the frame of the first.
type Frame = Box<dyn Fn(Place, Place) -> bool>;
/// Computes a window function from the rows of a partition, their places, and the number of a row.
type WindowValue = Box<dyn Fn(&Rows, &[Place], usize) -> Value>;

impl Generator {
    pub fn aggregate(&mut self, columns: &Columns) -> (String, Kind, Summary) {
        let choices = self.pick(&[4, 4, 7, 11]);
        self.aggregate_among(columns, &AGGREGATES[..choices], "")
    }

    fn aggregate_among(
        &mut self,
        columns: &Columns,
        calls: &[&'static str],
        over: &str,
    ) -> (String, Kind, Summary) {
        let kind = self.pick(columns).1;
        let (arg, value) = self.column(columns, 0, kind);
        let call =
            Some(self.pick(calls)).filter(|call| kind != Kind::Word || !call.starts_with("sum"));
        let call = call.unwrap_or(AGGREGATES[0]);
        let filter = self.rng.chance(0.15).then(|| self.condition(columns, 0));
        let result = if call.starts_with("count") { Kind::Integer } else { kind };
        let clause =
            filter.as_ref().map_or(String::new(), |(sql, _)| format!(" FILTER (WHERE {sql})"));
        let sql = call.replace('#', &arg).replace('?', &clause);
        let summary = move |rows: &Rows| {
            let passes =
                |row: &&Vec<Value>| filter.as_ref().is_none_or(|(_, test)| test(row) == Some(true));
            aggregated(call, rows.iter().filter(passes).filter_map(|row| value(row)).collect())
        };
        (format!("({sql}{over})::{}", result.name()), result, Rc::new(summary))
    }

    /// Groups the rows of a query by random subsets of its columns.
    pub fn grouping_sets(&mut self, query: Relation) -> Relation {
        let Relation { sql, mut columns, rows: input } = query;
        let (item, kind, summary) = self.aggregate(&columns);
        let all = (1u64 << columns.len()) - 1;
        let some = self.rng.below(all + 1);
        let mut rows = Vec::new();
        let mut sets = Vec::new();
        for set in [some, all & !some, self.pick(&[0, all])] {
            let has = |at: &usize| set >> at & 1 == 1;
            sets.push(format!(
                "({})",
                joined((0..columns.len()).filter(has).map(|at| format!("v{at}")))
            ));
            let mut groups = BTreeMap::<Vec<Value>, Vec<_>>::new();
            groups.extend((set == 0).then(|| (vec![None; columns.len()], Vec::new())));
            for row in &input {
                let key = row.iter().enumerate().map(|(at, value)| value.filter(|_| has(&at)));
                groups.entry(key.collect()).or_default().push(row.clone());
            }
            rows.extend(groups.into_iter().map(|(key, rows)| [key, vec![summary(&rows)]].concat()));
        }
        let name = format!("v{}", columns.len());
        let sql = format!(
            "SELECT *, {item} AS {name} FROM ({sql}) w GROUP BY GROUPING SETS ({})",
            joined(sets)
        );
        columns.push((name, kind));
        Relation { sql, columns, rows }
    }

    fn frame(&mut self, units: &[&'static str]) -> (String, Frame) {
        let unit = self.pick(units);
        let mut ends =
            [[-1_000_000, -3, -1, 0, 2], [-2, 0, 1, 40, 1_000_000]].map(|all| self.pick(&all));
        ends.sort_unstable();
        let [start, end] = ends.map(|offset: i64| match offset {
            -1_000_000 => "UNBOUNDED PRECEDING".to_owned(),
            ..0 => format!("{} PRECEDING", -offset),
            0 => "CURRENT ROW".to_owned(),
            1_000_000 => "UNBOUNDED FOLLOWING".to_owned(),
            _ => format!("{offset} FOLLOWING"),
        });
        let excluded =
            self.pick(&["NO OTHERS", "NO OTHERS", "NO OTHERS", "CURRENT ROW", "GROUP", "TIES"]);
        let contains = move |current_row: Place, other: Place| {
            let distance = match unit {
                "ROWS" => other.row - current_row.row,
                "GROUPS" => other.group - current_row.group,
                _ => other.key - current_row.key,
            };
            let is_own = current_row.row == other.row;
            let is_peer = current_row.group == other.group;
            // NULL plus or minus an offset is NULL.
            let are_null = unit == "RANGE" && is_peer && current_row.key == NULL_KEY;
            (are_null || (ends[0]..=ends[1]).contains(&distance.clamp(-1_000_000, 1_000_000)))
                && match excluded {
                    "CURRENT ROW" => !is_own,
                    "GROUP" => !is_peer,
                    "TIES" => is_own || !is_peer,
                    _ => true,
                }
        };
        (format!("{unit} BETWEEN {start} AND {end} EXCLUDE {excluded}"), Box::new(contains))
    }

    /// Returns a call over the window `w`. With `is_total`, peers are equal in all columns.
    fn window_call(&mut self, columns: &Columns, is_total: bool) -> (String, Kind, WindowValue) {
        let has_number = columns.last().is_some_and(|(_, kind)| *kind == Kind::Integer);
        let (frame, contains) = self.frame(match (is_total, has_number) {
            (true, _) => &["ROWS", "GROUPS"],
            (false, true) => &["RANGE", "GROUPS"],
            (false, false) => &["GROUPS"],
        });
        let members = move |rows: &Rows, places: &[Place], at: usize| -> Vec<_> {
            let inside = rows.iter().zip(places).filter(|(_, other)| contains(places[at], **other));
            inside.map(|(row, _)| row.clone()).collect()
        };
        let first = columns[0].1;
        let (sql, kind, value): (_, _, WindowValue) =
            match self.rng.below(if is_total { 10 } else { 6 }) {
                0 => (
                    "rank()",
                    Kind::Integer,
                    Box::new(|_, places, at| {
                        Some(
                            1 + places.iter().filter(|other| other.group < places[at].group).count()
                                as i64,
                        )
                    }),
                ),
                1 => (
                    "dense_rank()",
                    Kind::Integer,
                    Box::new(|_, places, at| Some(1 + places[at].group)),
                ),
                6 => ("row_number()", Kind::Integer, Box::new(|_, _, at| Some(1 + at as i64))),
                7 => ("lag(v0, 2)", first, Box::new(|rows, _, at| rows[at.checked_sub(2)?][0])),
                8 => (
                    "last_value(v0)",
                    first,
                    Box::new(move |rows, places, at| members(rows, places, at).last()?[0]),
                ),
                9 => (
                    "nth_value(v0, 2)",
                    first,
                    Box::new(move |rows, places, at| members(rows, places, at).get(1)?[0]),
                ),
                _ => {
                    let over = format!(" OVER (w {frame})");
                    let (sql, kind, summary) =
                        self.aggregate_among(columns, &AGGREGATES[..4], &over);
                    return (
                        sql,
                        kind,
                        Box::new(move |rows, places, at| summary(&members(rows, places, at))),
                    );
                }
            };
        (format!("{sql} OVER (w {frame})"), kind, value)
    }

    /// Appends a window function to the rows of a query.
    pub fn windowed(&mut self, query: Relation) -> Relation {
        let Relation { sql, mut columns, mut rows } = query;
        let is_total = self.rng.chance(0.5);
        let is_divided = self.rng.chance(0.4);
        let (way, sign) = self.pick(&[("", 1), ("DESC NULLS LAST", -1)]);
        let sorted: Vec<_> =
            (0..columns.len()).rev().take(if is_total { usize::MAX } else { 1 }).collect();
        let keys = |row: &Vec<Value>| -> Vec<i64> {
            sorted.iter().map(|at| row[*at].map_or(NULL_KEY, |value| sign * value)).collect()
        };
        let (call, kind, value) = self.window_call(&columns, is_total);
        rows.sort_by_key(|row| (row[0].filter(|_| is_divided), keys(row)));
        let mut results = Vec::new();
        for partition in rows.chunk_by(|a, b| !is_divided || a[0] == b[0]) {
            let mut places = Vec::new();
            for (group, peers) in (0..).zip(partition.chunk_by(|a, b| keys(a) == keys(b))) {
                let first = places.len() as i64;
                let key = keys(&peers[0])[0];
                places.extend((first..).take(peers.len()).map(|row| Place { row, group, key }));
            }
            results.extend((0..partition.len()).map(|at| value(partition, &places, at)));
        }
        rows.iter_mut().zip(results).for_each(|(row, result)| row.push(result));
        let name = format!("v{}", columns.len());
        let sql = format!(
            "SELECT *, {call} AS {name} FROM ({sql}) s WINDOW w AS ({} ORDER BY {})",
            if is_divided { "PARTITION BY v0" } else { "" },
            joined(sorted.iter().map(|at| format!("v{at} {way}")))
        );
        columns.push((name, kind));
        Relation { sql, columns, rows }
    }
}
