//! The productions of queries.

use std::collections::BTreeMap;

use super::state::{A, B, J, K, NAMES, NO_COLUMN, Number, R, Sentence, Tuple, V, Verb, X};
use super::terms::{COLUMNS, Drawing, Phrase, Production, list, names, one_of, project};

/// The queries without locks, with their weights.
pub(super) const ALL: &[(usize, Production)] =
    &[(4, filtered), (3, point), (4, ordered), (2, aggregated), (1, joined), (1, semi_joined)];

/// Returns the query for some columns of the rows with a condition.
pub(super) fn select(
    draw: &Drawing<'_>,
    columns: &'static [usize],
    filter: Phrase<bool>,
) -> Sentence {
    let (condition, holds) = filter;
    let (table, name) = draw.target();
    let sql = format!("SELECT {} FROM {name} WHERE {condition}", names(columns));
    Sentence::new(Verb::Read, sql, move |model| {
        model.fail_if(columns.contains(&X) && model.tables[table].rules.added.is_none(), NO_COLUMN);
        model.rows(table).filter(&holds).map(|row| project(&row, columns)).collect()
    })
}

fn filtered(draw: &mut Drawing<'_>) -> Sentence {
    let columns = one_of(draw.rng, &[COLUMNS, COLUMNS, &[K, V], &[K, A]]);
    let condition = draw.condition();
    select(draw, columns, condition)
}

fn point(draw: &mut Drawing<'_>) -> Sentence {
    let condition = draw.by_key();
    select(draw, COLUMNS, condition)
}

pub(super) fn added_column(draw: &mut Drawing<'_>) -> Sentence {
    let condition = draw.condition();
    select(draw, &[K, V, X], condition)
}

/// A query with a row lock. Below SERIALIZABLE, KEY SHARE would not keep its result valid.
pub(super) fn locking(draw: &mut Drawing<'_>) -> Sentence {
    let mut locking =
        if draw.is_keyed || draw.rng.chance(0.7) { filtered(draw) } else { ordered(draw) };
    let modes = ["KEY SHARE", "SHARE", "NO KEY UPDATE", "UPDATE", "UPDATE NOWAIT"];
    let mode = one_of(draw.rng, &modes[usize::from(draw.is_keyed)..]);
    (locking.verb, locking.sql) = (Verb::Lock, format!("{} FOR {mode}", locking.sql));
    locking
}

/// ORDER BY with LIMIT. If rows can have the same rank, it returns only the columns of the order.
fn ordered(draw: &mut Drawing<'_>) -> Sentence {
    let (table, name) = draw.target();
    let key = draw.table_design().key;
    let (condition, holds) = draw.condition();
    let order = one_of(draw.rng, &[key, key, &[A], &[B, A], &[R], &[A, K, J]]);
    let order = if order.is_empty() { &[K] } else { order };
    let is_total = !key.is_empty() && key.iter().all(|column| order.contains(column));
    let columns = if is_total { COLUMNS } else { order };
    let limit = one_of(draw.rng, &[1, 2, 5, 30]);
    let offset = one_of(draw.rng, &[0, 0, 0, 2]);
    let direction = one_of(draw.rng, &["ASC", "DESC"]);
    let sql = format!(
        "SELECT {} FROM {name} WHERE {condition} ORDER BY {} LIMIT {limit} OFFSET {offset}",
        names(columns),
        list(order.iter().map(|at| format!("{} {direction}", NAMES[*at])))
    );
    let mut query = Sentence::new(Verb::Read, sql.replace(" OFFSET 0", ""), move |model| {
        let mut rows = Vec::from_iter(model.rows(table).filter(&holds));
        let rank =
            |row: &Tuple| Vec::from_iter(order.iter().map(|at| row[*at].unwrap_or(i32::MAX)));
        rows.sort_by_cached_key(rank);
        if direction == "DESC" {
            rows.reverse();
        }
        rows.iter().skip(offset).take(limit).map(|row| project(row, columns)).collect()
    });
    query.is_ordered = true;
    query
}

fn aggregated(draw: &mut Drawing<'_>) -> Sentence {
    let (table, name) = draw.target();
    let (condition, holds) = draw.condition();
    let is_grouped = draw.rng.chance(0.4);
    let sql = format!(
        "SELECT count(*), sum(v % 1000), min(a), max(k) FROM {name} WHERE {condition}{}",
        if is_grouped { " GROUP BY b" } else { "" }
    );
    Sentence::new(Verb::Read, sql, move |model| {
        let mut groups = BTreeMap::from_iter((!is_grouped).then_some((None, Vec::new())));
        for row in model.rows(table).filter(&holds) {
            groups.entry(row[B].filter(|_| is_grouped)).or_default().push(row);
        }
        let aggregates = |rows: &Vec<Tuple>| {
            let values = |column: usize| rows.iter().filter_map(move |row| row[column]);
            let sum = values(V).map(|value| value % 1000).reduce(|sum, value| sum + value);
            vec![Some(rows.len() as i32), sum, values(A).min(), values(K).max()]
        };
        groups.values().map(aggregates).collect()
    })
}

/// The pairs of columns that joins compare.
const JOINED: [(usize, usize); 4] = [(R, K), (K, R), (K, K), (A, A)];

/// Compares as `=` does in SQL: NULL equals nothing.
fn are_equal(one: Number, other: Number) -> bool {
    one.is_some() && one == other
}

fn joined(draw: &mut Drawing<'_>) -> Sentence {
    let (table, name) = draw.target();
    let (other, other_name) = draw.any_table();
    let (condition, holds) = draw.condition();
    let (left, right) = one_of(draw.rng, &JOINED);
    let kind = one_of(draw.rng, &["INNER", "LEFT"]);
    let sql = format!(
        "SELECT s.k, s.v, o.v FROM (SELECT * FROM {name} WHERE {condition}) s {kind} JOIN {other_name} o ON s.{} = o.{}",
        NAMES[left], NAMES[right]
    );
    Sentence::new(Verb::Read, sql, move |model| {
        let pairs = |row: Tuple| {
            let partners = model.rows(other).filter(|partner| are_equal(row[left], partner[right]));
            let mut values = Vec::from_iter(partners.map(|partner| partner[V]));
            if values.is_empty() && kind == "LEFT" {
                values.push(None);
            }
            values.into_iter().map(move |value| vec![row[K], row[V], value])
        };
        model.rows(table).filter(&holds).flat_map(pairs).collect()
    })
}

fn semi_joined(draw: &mut Drawing<'_>) -> Sentence {
    let (table, name) = draw.target();
    let (other, other_name) = draw.any_table();
    let (condition, holds) = draw.condition();
    let (left, right) = one_of(draw.rng, &JOINED);
    let test = one_of(draw.rng, &["EXISTS", "NOT EXISTS"]);
    let sql = format!(
        "SELECT k, v FROM {name} s WHERE {condition} AND {test} (SELECT FROM {other_name} o WHERE s.{} = o.{})",
        NAMES[left], NAMES[right]
    );
    Sentence::new(Verb::Read, sql, move |model| {
        let exists =
            |row: &Tuple| model.rows(other).any(|partner| are_equal(row[left], partner[right]));
        let rows = model.rows(table).filter(|row| holds(row) && exists(row) == (test == "EXISTS"));
        rows.map(|row| vec![row[K], row[V]]).collect()
    })
}
