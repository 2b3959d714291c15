//! Random queries with a naive interpreter: each query is made together with its rows, by nested loops over vectors.
//!
//! It shares no code with the server.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::rc::Rc;

use crate::naive_storage::{INDEXES, partitions};
use shardforge_core::base::rng::Rng;

/// Joins are not continued beyond so many rows.
const ROWS_MAX: usize = 400;

/// All values are numbers. A kind maps them to SQL values of the same order.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum Kind {
    Integer,
    Cents,
    Word,
    Float,
}

pub type Value = Option<i64>;
pub type Function<T> = Rc<dyn Fn(&[Value]) -> Option<T>>;
pub type Columns = [(String, Kind)];

impl Kind {
    pub fn show(self, value: i64) -> String {
        match self {
            Self::Integer | Self::Float => value.to_string(),
            Self::Cents => format!("{:.2}", value as f64 / 100.0),
            Self::Word => format!("w{:04}", value + 1_000),
        }
    }

    pub fn name(self) -> &'static str {
        ["bigint", "numeric", "text", "float8"][self as usize]
    }

    fn literal(self, value: Value) -> String {
        format!(
            "{}::{}",
            value.map_or("NULL".to_owned(), |value| format!("'{}'", self.show(value))),
            self.name()
        )
    }
}

/// A table, a FROM clause or a query.
#[derive(Clone)]
pub struct Relation {
    pub sql: String,
    pub columns: Vec<(String, Kind)>,
    pub rows: Vec<Vec<Value>>,
}

pub struct Generator {
    pub rng: Rng,
    tables: Vec<Relation>,
    aliases: usize,
}

fn any_of(truths: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    truths.max_by_key(|truth| truth.map_or(1, |truth| 2 * u8::from(truth))).unwrap_or(Some(false))
}

pub fn joined(parts: impl IntoIterator<Item = String>) -> String {
    parts.into_iter().collect::<Vec<_>>().join(", ")
}

fn pairs<'a>(
    row: &'a [Value],
    right: &'a Relation,
    on: &'a Function<bool>,
) -> impl Iterator<Item = Vec<Value>> {
    right.rows.iter().map(move |other| [row, other].concat()).filter(|pair| on(pair) == Some(true))
}

impl Generator {
    pub fn new(seed: u64) -> Self {
        Self { rng: Rng::stream(seed, "queries"), tables: Vec::new(), aliases: 0 }
    }

    pub fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        self.rng.pick(all).unwrap().clone()
    }

    fn value(&mut self, count: u64) -> Value {
        self.rng.chance(0.9).then(|| self.rng.below(count) as i64 - 2)
    }

    /// Returns the statements that create a further table.
    pub fn create_table(&mut self, has_indexes: bool) -> String {
        let name = format!("t{}", self.tables.len());
        let mut kinds = vec![Kind::Integer; 2];
        kinds.extend(
            (0..self.rng.between(1, 3))
                .map(|_| self.pick(&[Kind::Integer, Kind::Cents, Kind::Word, Kind::Float])),
        );
        let counts: Vec<u64> = kinds.iter().map(|_| self.pick(&[3, 12, 40])).collect();
        let columns: Vec<_> =
            kinds.iter().enumerate().map(|(at, kind)| (format!("c{at}"), *kind)).collect();
        let rows: Vec<Vec<Value>> = (0..self.pick(&[0, 1, 8, 20, 20, 45, 45, 90]))
            .map(|id| {
                [Some(id)]
                    .into_iter()
                    .chain(counts[1..].iter().map(|count| self.value(*count)))
                    .collect()
            })
            .collect();
        let key = if has_indexes && self.rng.chance(0.8) { "PRIMARY KEY" } else { "" };
        let mut sql = format!(
            "CREATE TABLE {name} (c0 int {key}, {}) {};",
            joined(columns[1..].iter().map(|(name, kind)| format!("{name} {}", kind.name()))),
            partitions(&mut self.rng, &name, !key.is_empty())
        );
        if !rows.is_empty() {
            sql += &format!(
                "INSERT INTO {name} VALUES {};",
                joined(rows.iter().map(|row| format!(
                    "({})",
                    joined(row.iter().zip(&kinds).map(|(value, kind)| kind.literal(*value)))
                )))
            );
        }
        for index in INDEXES {
            if has_indexes && self.rng.chance(0.5) {
                sql += &format!("CREATE INDEX ON {name} {index};");
            }
        }
        self.tables.push(Relation { sql: name, columns, rows });
        sql
    }

    /// Changes a table, and returns the statement.
    pub fn change(&mut self) -> String {
        let at = self.rng.below(self.tables.len() as u64) as usize;
        let id = Some(self.rng.below(45) as i64);
        let value = self.value(12);
        let deletes = self.rng.chance(0.3);
        let Relation { sql, rows, columns } = &mut self.tables[at];
        let key = Kind::Integer.literal(id);
        let new = Kind::Integer.literal(value);
        match rows.iter().position(|row| row[0] == id) {
            Some(at) if deletes => {
                rows.remove(at);
                format!("DELETE FROM {sql} WHERE c0 = {key}")
            }
            Some(at) => {
                rows[at][1] = value;
                format!("UPDATE {sql} SET c1 = {new} WHERE c0 = {key}")
            }
            None => {
                rows.push([vec![id, value], vec![None; columns.len() - 2]].concat());
                format!("INSERT INTO {sql} VALUES ({key}, {new})")
            }
        }
    }

    /// Returns a column from position `first` on, or a constant if none has the kind.
    pub fn column(
        &mut self,
        columns: &Columns,
        first: usize,
        kind: Kind,
    ) -> (String, Function<i64>) {
        let fitting: Vec<usize> =
            (first..columns.len()).filter(|at| columns[*at].1 == kind).collect();
        if let Some(&at) = self.rng.pick(&fitting) {
            return (columns[at].0.clone(), Rc::new(move |row| row[at]));
        }
        let value = self.value(20);
        (kind.literal(value), Rc::new(move |_| value))
    }

    fn scalar(&mut self, columns: &Columns, kind: Kind) -> (String, Function<i64>) {
        let (a, left) = self.column(columns, 0, kind);
        let (b, right) = self.column(columns, 0, kind);
        match (self.rng.below(14), kind) {
            (0, _) => (format!("coalesce({a}, {b})"), Rc::new(move |row| left(row).or(right(row)))),
            (1, _) => {
                let (when, test) = self.condition(columns, 0);
                (
                    format!("CASE WHEN {when} THEN {a} ELSE {b} END"),
                    Rc::new(
                        move |row| if test(row) == Some(true) { left(row) } else { right(row) },
                    ),
                )
            }
            (2, Kind::Integer | Kind::Cents | Kind::Float) => {
                (format!("({a} + {b})"), Rc::new(move |row| Some(left(row)? + right(row)?)))
            }
            (3, Kind::Integer | Kind::Cents) => {
                (format!("({a} * 3 - {b})"), Rc::new(move |row| Some(left(row)? * 3 - right(row)?)))
            }
            (4, Kind::Integer) => (
                format!("CASE WHEN {b} <> 0 THEN {a} / {b} END"),
                Rc::new(move |row| left(row)?.checked_div(right(row)?)),
            ),
            _ => (a, left),
        }
    }

    pub fn condition(&mut self, columns: &Columns, depth: u32) -> (String, Function<bool>) {
        if self.rng.chance(0.15) {
            return self.searched(columns);
        }
        let kind = self.pick(columns).1;
        let (a, left) = self.scalar(columns, kind);
        match self.rng.below(if depth == 0 { 6 } else { 10 }) {
            0 => (format!("({a} IS NOT NULL)"), Rc::new(move |row| Some(left(row).is_some()))),
            1 => {
                let (open, close) = self.pick(&[("IN (", ")"), ("= ANY (ARRAY[", "])")]);
                let list = [self.value(4), self.value(8), self.value(30)];
                (
                    format!("({a} {open}{}{close})", joined(list.map(|item| kind.literal(item)))),
                    Rc::new(move |row| {
                        any_of(list.iter().map(|item| Some(left(row)? == (*item)?)))
                    }),
                )
            }
            2 if kind == Kind::Word => {
                (format!("({a} LIKE '%10_1%')"), Rc::new(move |row| Some(left(row)? % 10 == 1)))
            }
            6 => {
                let (a, test) = self.condition(columns, depth - 1);
                (format!("(NOT {a})"), Rc::new(move |row| Some(!test(row)?)))
            }
            choice @ 7.. => {
                let [a, b, c] = [0; 3].map(|_| self.condition(columns, depth - 1));
                match choice {
                    7 => both(a, b),
                    8 => either(a, b),
                    _ => either(both(a.clone(), b), both(c, a)),
                }
            }
            choice => {
                let (b, right) = self.column(if choice == 3 { columns } else { &[] }, 0, kind);
                self.comparison(a, left, b, right)
            }
        }
    }

    fn comparison(
        &mut self,
        a: String,
        left: Function<i64>,
        b: String,
        right: Function<i64>,
    ) -> (String, Function<bool>) {
        let (sign, test) = self.pick(&[
            ("=", Ordering::is_eq as fn(Ordering) -> bool),
            ("<>", Ordering::is_ne),
            ("<", Ordering::is_lt),
            ("<=", Ordering::is_le),
            (">", Ordering::is_gt),
            (">=", Ordering::is_ge),
        ]);
        (format!("({a} {sign} {b})"), Rc::new(move |row| Some(test(left(row)?.cmp(&right(row)?)))))
    }

    /// Returns a condition between the first `width` columns and the others. It usually has an equality.
    fn link(&mut self, columns: &Columns, width: usize) -> (String, Function<bool>) {
        let kind = Some(self.pick(&columns[width..]).1)
            .filter(|kind| columns[..width].iter().any(|column| column.1 == *kind))
            .unwrap_or(Kind::Integer);
        let (a, left) = self.scalar(&columns[..width], kind);
        let (b, right) = self.column(columns, width, kind);
        let equal: (_, Function<bool>) =
            (format!("{a} = {b}"), Rc::new(move |row| Some(left(row)? == right(row)?)));
        match self.rng.below(12) {
            0 => self.condition(columns, 1),
            1 => both(equal, self.link(columns, width)),
            2 | 3 => both(equal, self.condition(columns, 1)),
            4 => {
                let (key, value) = self.column(columns, width, kind);
                let [(a, low), (b, high)] = [0; 2].map(|_| self.scalar(&columns[..width], kind));
                let above = value.clone();
                both(
                    (format!("{a} <= {key}"), Rc::new(move |row| Some(low(row)? <= above(row)?))),
                    (format!("{key} < {b}"), Rc::new(move |row| Some(value(row)? < high(row)?))),
                )
            }
            _ => equal,
        }
    }

    fn aliased(&mut self, source: Relation) -> Relation {
        self.aliases += 1;
        let alias = format!("r{}", self.aliases);
        Relation {
            sql: format!("{} {alias}", source.sql),
            columns: source
                .columns
                .iter()
                .map(|(name, kind)| (format!("{alias}.{name}"), *kind))
                .collect(),
            ..source
        }
    }

    fn source(&mut self, depth: u32) -> Relation {
        let query = (0 < depth && self.rng.chance(0.3))
            .then(|| self.query(depth - 1))
            .filter(|query| query.rows.len() < 100);
        let source = match query {
            Some(query) => Relation { sql: format!("({})", query.sql), ..query },
            None => self.rng.pick(&self.tables).unwrap().clone(),
        };
        self.aliased(source)
    }

    fn joins(&mut self, depth: u32) -> Relation {
        let mut left = self.source(depth);
        for _ in 0..self.pick(&[0, 0, 0, 1, 1, 1, 2, 2, 3, 5 * depth]) {
            let right =
                if 0 < depth && self.rng.chance(0.1) { self.joins(0) } else { self.source(depth) };
            let columns = [&left.columns[..], &right.columns].concat();
            let width = left.columns.len();
            let (on, test) = self.link(&columns, width);
            let kind =
                self.pick(&["INNER", "INNER", "INNER", "LEFT", "LEFT", "LEFT", "RIGHT", "FULL"]);
            let mut rows = Vec::new();
            for row in &left.rows {
                let before = rows.len();
                rows.extend(pairs(row, &right, &test));
                if rows.len() == before && matches!(kind, "LEFT" | "FULL") {
                    rows.push([row.clone(), vec![None; right.columns.len()]].concat());
                }
            }
            if ROWS_MAX < rows.len() {
                continue;
            }
            let unmatched = right.rows.iter().filter(|other| {
                matches!(kind, "RIGHT" | "FULL")
                    && !left.rows.iter().any(|row| test(&[&row[..], other].concat()) == Some(true))
            });
            rows.extend(unmatched.map(|other| [vec![None; width], other.clone()].concat()));
            left = Relation {
                sql: format!("{} {kind} JOIN {} ON {on}", left.sql, right.operand()),
                columns,
                rows,
            };
        }
        left
    }

    fn subquery(&mut self, outer: &Columns, depth: u32) -> (String, Function<bool>) {
        let inner = self.source(depth);
        let columns = [outer, &inner.columns].concat();
        let width = outer.len();
        let (on, test) = if self.rng.chance(0.75) {
            self.link(&columns, width)
        } else {
            ("true".to_owned(), Rc::new(|_: &[Value]| Some(true)) as Function<bool>)
        };
        let from = format!("FROM {} WHERE {on}", inner.sql);
        let negated = self.rng.chance(0.4);
        let not = if negated { "NOT" } else { "" };
        match self.rng.below(3) {
            0 => (
                format!("{not} EXISTS (SELECT 1 {from})"),
                Rc::new(move |row| Some(pairs(row, &inner, &test).next().is_some() != negated)),
            ),
            1 => {
                let kind = self.pick(&inner.columns).1;
                let (a, left) = self.scalar(outer, kind);
                let (b, right) = self.column(&columns, width, kind);
                (
                    format!("{a} {not} IN (SELECT {b} {from})"),
                    Rc::new(move |row| {
                        Some(
                            any_of(
                                pairs(row, &inner, &test)
                                    .map(|pair| Some(left(row)? == right(&pair)?)),
                            )? != negated,
                        )
                    }),
                )
            }
            _ => {
                let (sql, kind, summary) = self.aggregate(&inner.columns);
                let (a, left) = self.scalar(outer, kind);
                self.comparison(
                    a,
                    left,
                    format!("(SELECT {sql} {from})"),
                    Rc::new(move |row| {
                        summary(
                            &pairs(row, &inner, &test)
                                .map(|pair| pair[width..].to_vec())
                                .collect::<Vec<_>>(),
                        )
                    }),
                )
            }
        }
    }

    /// Returns a SELECT. Its columns have the given kinds, if there are any.
    fn select(&mut self, depth: u32, mut kinds: Vec<Kind>) -> Relation {
        let Relation { mut sql, columns, mut rows } = self.joins(depth);
        for word in ["WHERE", "AND", "AND"].into_iter().take(self.pick(&[0, 0, 1, 1, 1, 2, 3])) {
            let (condition, test) = if 0 < depth && self.rng.chance(0.5) {
                let subquery = self.subquery(&columns, depth - 1);
                let other = self.condition(&columns, 0);
                match self.rng.below(6) {
                    0 => either(subquery, other),
                    1 => only_if(other, subquery),
                    _ => subquery,
                }
            } else {
                self.condition(&columns, 2)
            };
            rows.retain(|row| test(row) == Some(true));
            sql += &format!(" {word} {condition}");
        }
        let is_grouped = kinds.is_empty() && self.rng.chance(0.35);
        if kinds.is_empty() {
            kinds = (0..self.rng.between(1, 3) - u64::from(is_grouped))
                .map(|_| self.pick(&columns).1)
                .collect();
        }
        let (mut items, values): (Vec<_>, Vec<_>) =
            kinds.iter().map(|kind| self.scalar(&columns, *kind)).unzip();
        let key = |row: &Vec<Value>| values.iter().map(|value| value(row)).collect::<Vec<_>>();
        if is_grouped {
            let mut groups = BTreeMap::<_, Vec<_>>::new();
            if items.is_empty() {
                groups.insert(Vec::new(), Vec::new());
            } else {
                sql += &format!(" GROUP BY {}", joined((1..=items.len()).map(|at| at.to_string())));
            }
            rows.into_iter().for_each(|row| groups.entry(key(&row)).or_default().push(row));
            rows = groups.keys().cloned().collect();
            for _ in 0..self.rng.between(1, 3) {
                let (item, kind, summary) = self.aggregate(&columns);
                items.push(item);
                kinds.push(kind);
                rows.iter_mut()
                    .zip(groups.values())
                    .for_each(|(row, group)| row.push(summary(group)));
            }
        } else {
            rows = rows.iter().map(key).collect();
        }
        let distinct = self.pick(&["", "", "", "", "DISTINCT"]);
        if !distinct.is_empty() {
            rows.sort();
            rows.dedup();
        }
        Relation {
            sql: format!(
                "SELECT {distinct} {} FROM {sql}",
                joined(items.iter().enumerate().map(|(at, item)| format!("{item} AS v{at}")))
            ),
            columns: kinds
                .into_iter()
                .enumerate()
                .map(|(at, kind)| (format!("v{at}"), kind))
                .collect(),
            rows,
        }
    }

    fn combined(&mut self, left: Relation) -> Relation {
        let right = self.select(0, left.columns.iter().map(|(_, kind)| *kind).collect());
        let operator = self.pick(&["UNION", "INTERSECT", "EXCEPT"]);
        let (all, most) = self.pick(&[("", 1), ("ALL", usize::MAX)]);
        let mut counts = BTreeMap::<_, [usize; 2]>::new();
        for (side, rows) in [left.rows, right.rows].into_iter().enumerate() {
            rows.into_iter().for_each(|row| counts.entry(row).or_default()[side] += 1);
        }
        let count = |[a, b]: [usize; 2]| match operator {
            "UNION" => a + b,
            "INTERSECT" => a.min(b),
            _ => a.min(most).saturating_sub(b),
        };
        Relation {
            sql: format!("({}) {operator} {all} ({})", left.sql, right.sql),
            rows: counts
                .into_iter()
                .flat_map(|(row, counts)| vec![row; count(counts).min(most)])
                .collect(),
            columns: left.columns,
        }
    }

    /// Returns a query. If it ends with a space, the order of its rows is defined.
    pub fn query(&mut self, depth: u32) -> Relation {
        let mut query = self.select(depth, Vec::new());
        match self.rng.below(16) {
            0 | 1 => query = self.combined(query),
            2 => query.sql = format!("WITH w AS ({}) SELECT * FROM w", query.sql),
            3 => {
                query.sql =
                    format!("WITH w AS ({}) SELECT * FROM w UNION ALL SELECT * FROM w", query.sql);
                query.rows.extend_from_within(..);
            }
            4..=6 => query = self.windowed(query),
            7 => query = self.grouping_sets(query),
            _ => {}
        }
        if self.rng.chance(0.4) {
            let ways: Vec<_> = query
                .columns
                .iter()
                .map(|_| {
                    self.pick(&[
                        ("", 1, i64::MAX),
                        ("", 1, i64::MAX),
                        ("DESC", -1, i64::MIN),
                        ("NULLS FIRST", 1, i64::MIN),
                        ("DESC NULLS LAST", -1, i64::MAX),
                    ])
                })
                .collect();
            query.rows.sort_by_cached_key(|row| {
                row.iter()
                    .zip(&ways)
                    .map(|(value, (_, sign, null))| value.map_or(*null, |value| sign * value))
                    .collect::<Vec<_>>()
            });
            query.sql += &format!(
                " ORDER BY {} ",
                joined((1..).zip(ways).map(|(at, (way, ..))| format!("{at} {way}")))
            );
            if self.rng.chance(0.5) {
                let limit = self.rng.below(30) as usize;
                let offset = self.pick(&[0, 0, 3]);
                query.sql += &format!("LIMIT {limit} OFFSET {offset} ");
                query.rows = query.rows.into_iter().skip(offset).take(limit).collect();
            }
        }
        query
    }
}

type Condition = (String, Function<bool>);

fn either(first: Condition, second: Condition) -> Condition {
    let (a, left) = first;
    let (b, right) = second;
    (format!("({a} OR {b})"), Rc::new(move |row| any_of([left(row), right(row)].into_iter())))
}

fn only_if(guard: Condition, guarded: Condition) -> Condition {
    let (a, test) = guard;
    let (b, value) = guarded;
    (format!("CASE WHEN {a} THEN {b} END"), Rc::new(move |row| test(row)?.then(|| value(row))?))
}

fn both(first: Condition, second: Condition) -> Condition {
    let (a, left) = first;
    let (b, right) = second;
    (
        format!("({a} AND {b})"),
        Rc::new(move |row| {
            Some(!any_of([left(row), right(row)].into_iter().map(|truth| Some(!truth?)))?)
        }),
    )
}

impl Relation {
    /// Returns the text for the right side of a join.
    fn operand(&self) -> String {
        let alias = |at: usize| self.columns[at].0.split('.').next();
        if alias(0) != alias(self.columns.len() - 1) {
            format!("({})", self.sql)
        } else {
            self.sql.clone()
        }
    }
}
