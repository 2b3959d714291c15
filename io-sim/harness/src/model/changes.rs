//! The productions of statements that change or lock rows.

use super::queries::locking;
use super::state::{A, B, BODY, J, K, NO_COLUMN, R, V, X};
use super::state::{Edit, Interpreter, Returned, Sentence, Tuple, Verb, with};
use super::terms::{COLUMNS, Drawing, Phrase, Production, list, names, one_of, project};

/// All productions, with their weights.
pub(super) const ALL: &[(usize, Production)] = &[
    (4, upsert),
    (3, insert),
    (6, update),
    (3, delete),
    (2, locking),
    (2, change_keys),
    (2, update_from_count),
    (1, insert_missing),
    (1, copy_rows),
    (1, merge),
    (1, fill),
];
/// The productions that respect [`Drawing::is_keyed`].
pub(super) const KEYED: &[Production] =
    &[upsert, insert, update, update, delete, locking, change_keys];

/// Creates a statement that makes these edits, and returns these columns.
fn writing(
    table: usize,
    mut sql: String,
    columns: &'static [usize],
    edits: impl Fn(&mut Interpreter) -> Vec<Edit> + 'static,
) -> Sentence {
    if !columns.is_empty() {
        sql += &format!(" RETURNING {}", names(columns));
    }
    Sentence::new(Verb::Write, sql, move |model| {
        let edits = edits(model);
        model.write(table, &edits);
        let rows = edits.iter().filter_map(|(old, new)| new.or(*old));
        let rows = rows.filter(|_| !columns.is_empty()).map(|row| project(&row, columns));
        Returned { count: edits.len(), rows: rows.collect() }
    })
}

fn returning(draw: &mut Drawing<'_>) -> &'static [usize] {
    one_of(draw.rng, &[COLUMNS, &[K, V], &[]])
}

/// The rows of an INSERT.
struct NewRows {
    sql: String,
    rows: Vec<Tuple>,
    /// Whether `b` gets its default.
    has_default: bool,
}

impl NewRows {
    /// Draws VALUES with different keys.
    fn draw(draw: &mut Drawing<'_>, count_max: usize) -> Self {
        let count = if draw.is_keyed { 1 } else { one_of(draw.rng, &[1, 1, count_max]) };
        let mut rows: Vec<Tuple> = Vec::new();
        for _ in 0..count {
            let row: Tuple = std::array::from_fn(|column| draw.value(column));
            if rows.iter().all(|earlier_row| earlier_row[K] != row[K]) {
                rows.push(row);
            }
        }
        let has_default = draw.rng.chance(0.2);
        let columns = if has_default { &[K, J, A, R, V, BODY] } else { COLUMNS };
        let text = |row: &Tuple| list(columns.iter().map(|at| draw.literal(*at, row[*at])));
        let values = list(rows.iter().map(|row| format!("({})", text(row))));
        Self { sql: format!("({}) VALUES {values}", names(columns)), rows, has_default }
    }

    /// Returns rows with successive keys, which only a unique index can refuse.
    fn series(draw: &mut Drawing<'_>, low: i32, count: i32) -> Self {
        let stamp = draw.number(V);
        let high = low + count - 1;
        let row = |g| [Some(g), Some(g % 2), Some(g), Some(g % 5), None, Some(stamp), None, None];
        let sql = format!(
            "(k, j, a, b, v) SELECT g, g % 2, g, g % 5, {stamp} FROM generate_series({low}, {high}) g"
        );
        Self { sql, rows: (low..=high).map(row).collect(), has_default: false }
    }

    /// Returns the rows with their defaults.
    fn complete(&self, model: &Interpreter, table: usize) -> Vec<Tuple> {
        let rules = &model.tables[table].rules;
        let complete = |row: &Tuple| {
            let value = if self.has_default { rules.default } else { row[B] };
            with(with(*row, B, value), X, rules.added)
        };
        self.rows.iter().map(complete).collect()
    }

    /// Returns the INSERT. `skips` adds ON CONFLICT DO NOTHING.
    fn insert(self, draw: &Drawing<'_>, skips: bool, columns: &'static [usize]) -> Sentence {
        let (table, name) = draw.target();
        let clause = if skips { " ON CONFLICT DO NOTHING" } else { "" };
        writing(table, format!("INSERT INTO {name} {}{clause}", self.sql), columns, move |model| {
            let mut added: Vec<Tuple> = Vec::new();
            for row in self.complete(model, table) {
                model.check_values(table, &row);
                let rules = &model.tables[table].rules;
                let conflicts =
                    |existing_row| rules.keys().any(|key| key.conflicts(&existing_row, &row));
                if !skips || !model.rows(table).chain(added.iter().copied()).any(conflicts) {
                    added.push(row);
                }
            }
            // A transaction that writes no row may miss a new constraint. The added rows are checked again.
            model.risks.append(&mut model.errors);
            added.into_iter().map(|row| (None, Some(row))).collect()
        })
    }
}

pub(super) fn insert(draw: &mut Drawing<'_>) -> Sentence {
    let columns = returning(draw);
    NewRows::draw(draw, 3).insert(draw, false, columns)
}

fn insert_missing(draw: &mut Drawing<'_>) -> Sentence {
    let columns = returning(draw);
    NewRows::draw(draw, 4).insert(draw, true, columns)
}

/// Inserts `count` keys from `low`. `skips` leaves out those that exist.
pub(super) fn load(draw: &mut Drawing<'_>, low: i32, count: i32, skips: bool) -> Sentence {
    NewRows::series(draw, low, count).insert(draw, skips, &[])
}

/// Inserts the first keys that are in use.
pub(super) fn fill(draw: &mut Drawing<'_>) -> Sentence {
    let count = draw.design.width - draw.below(draw.design.width / 2);
    let skips = draw.rng.chance(0.6);
    load(draw, draw.low, count, skips)
}

/// Inserts many rows: among the keys that are in use, or just behind them.
pub(super) fn flood(draw: &mut Drawing<'_>) -> Sentence {
    let count = one_of(draw.rng, &[20, 20, 60, 300]);
    let skips = draw.rng.chance(0.4);
    load(draw, draw.low + if skips { 0 } else { draw.design.width + 8 }, count, skips)
}

fn upsert(draw: &mut Drawing<'_>) -> Sentence {
    let (table, name) = draw.target();
    let key = draw.table_design().key;
    if key.is_empty() {
        return insert(draw);
    }
    let new = NewRows::draw(draw, 3);
    let (set, assign) = draw.assignments();
    let sql =
        format!("INSERT INTO {name} {} ON CONFLICT ({}) DO UPDATE SET {set}", new.sql, names(key));
    writing(table, sql, returning(draw), move |model| {
        let rows = new.complete(model, table);
        let edit = |row: Tuple| {
            model.check_values(table, &row);
            let old = model
                .rows(table)
                .find(|stored_row| key.iter().all(|at| stored_row[*at] == row[*at]));
            (old, Some(old.as_ref().map_or(row, &assign)))
        };
        rows.into_iter().map(edit).collect()
    })
}

fn merge(draw: &mut Drawing<'_>) -> Sentence {
    let (table, name) = draw.target();
    let new = NewRows::draw(draw, 1);
    let (set, assign) = draw.assignments();
    let key = new.rows[0][K];
    let sql = format!(
        "MERGE INTO {name} USING (VALUES ({})) s (n) ON k = n WHEN MATCHED AND b < 3 THEN DELETE \
         WHEN MATCHED THEN UPDATE SET {set} WHEN NOT MATCHED THEN INSERT {}",
        draw.literal(K, key),
        new.sql
    );
    writing(table, sql, &[], move |model| {
        let edit = |row: Tuple| (Some(row), row[B].is_none_or(|b| 3 <= b).then(|| assign(&row)));
        let edits = Vec::from_iter(model.rows(table).filter(|row| row[K] == key).map(edit));
        if edits.is_empty() { vec![(None, Some(new.complete(model, table)[0]))] } else { edits }
    })
}

/// INSERT with a query, which may read the same table.
fn copy_rows(draw: &mut Drawing<'_>) -> Sentence {
    let (table, name) = draw.target();
    let (source, source_name) = draw.any_table();
    if draw.table_design().key.is_empty() {
        return delete(draw); // the table would grow exponentially
    }
    let (condition, holds) = draw.victims();
    let shift = draw.below(3);
    let sql = format!(
        "INSERT INTO {name} ({}) SELECT k::int + {shift}, j, NULL, b, r, v, body FROM {source_name} WHERE {condition}",
        names(COLUMNS)
    );
    writing(table, sql, returning(draw), move |model| {
        let added = model.tables[table].rules.added;
        let copy = |row| with(with(shifted(row, shift), A, None), X, added);
        model.rows(source).filter(&holds).map(|row| (None, Some(copy(row)))).collect()
    })
}

fn shifted(row: Tuple, shift: i32) -> Tuple {
    with(row, K, row[K].map(|key| key + shift))
}

/// Returns an UPDATE of the drawn table. Each phrase is a text of SQL with the function that evaluates it in the model.
pub(super) fn update_with(
    draw: &mut Drawing<'_>,
    assignments: Phrase<Tuple>,
    filter: Phrase<bool>,
) -> Sentence {
    let (set, assign) = assignments;
    let (condition, holds) = filter;
    let (table, name) = draw.target();
    let sql = format!("UPDATE {name} SET {set} WHERE {condition}");
    writing(table, sql, returning(draw), move |model| {
        model.rows(table).filter(&holds).map(|row| (Some(row), Some(assign(&row)))).collect()
    })
}

fn update(draw: &mut Drawing<'_>) -> Sentence {
    let assignments = draw.assignments();
    let condition = draw.victims();
    update_with(draw, assignments, condition)
}

/// Moves rows to other keys. In a referenced table the old and new keys are disjoint, because the result of a cascade
/// would otherwise depend on the order of the rows.
fn change_keys(draw: &mut Drawing<'_>) -> Sentence {
    let (set, stamp) = draw.stamp();
    let low = draw.number(K);
    let count = 1 + draw.below(3);
    let condition =
        if draw.is_keyed || count == 1 { draw.by_key() } else { draw.range(K, low, count) };
    let least = if draw.design.may_be_parent(draw.table) { count } else { 1 };
    let shift = (least + draw.below(3)) * one_of(draw.rng, &[-1, 1]);
    let assign = Box::new(move |row: &Tuple| shifted(stamp(row), shift));
    update_with(draw, (format!("{set}, k = k::int + {shift}"), assign), condition)
}

/// Writes a value that depends on other rows, so that a write skew remains visible.
fn update_from_count(draw: &mut Drawing<'_>) -> Sentence {
    let (table, name) = draw.target();
    let (source, source_name) = draw.any_table();
    let (counted, counts) = draw.condition();
    let (condition, holds) = draw.victims();
    let (set, stamp) = draw.stamp();
    let sql = format!(
        "UPDATE {name} SET {set}, b = (SELECT count(*) % 8 FROM {source_name} WHERE {counted}) WHERE {condition}"
    );
    writing(table, sql, &[K, B, V], move |model| {
        let value = Some(model.rows(source).filter(&counts).count() as i32 % 8);
        let edit = |row| (Some(row), Some(with(stamp(&row), B, value)));
        model.rows(table).filter(&holds).map(edit).collect()
    })
}

pub(super) fn update_added_column(draw: &mut Drawing<'_>) -> Sentence {
    let (table, name) = draw.target();
    let (condition, holds) = draw.victims();
    let sql = format!("UPDATE {name} SET x = x + 1 WHERE {condition}");
    writing(table, sql, &[K, V, X], move |model| {
        model.fail_if(model.tables[table].rules.added.is_none(), NO_COLUMN);
        let edit = |row: Tuple| (Some(row), Some(with(row, X, row[X].map(|old| old + 1))));
        model.rows(table).filter(&holds).map(edit).collect()
    })
}

fn delete(draw: &mut Drawing<'_>) -> Sentence {
    let (table, name) = draw.target();
    let (condition, holds) = draw.victims();
    let sql = format!("DELETE FROM {name} WHERE {condition}");
    writing(table, sql, returning(draw), move |model| {
        model.rows(table).filter(&holds).map(|row| (Some(row), None)).collect()
    })
}
