//! The productions of schema changes and of maintenance.
//!
//! Clients draw them without the present schema. So most of them replace an object, whether or not it exists.

use super::design::TableDesign;
use super::state::{A, B, DANGLING, K, NO_COLUMN, Number, X};
use super::state::{Interpreter, ParentLink, Returned, Sentence, Uniqueness, Verb, with};
use super::terms::{Drawing, Production, names, one_of};
use super::{changes, queries};

/// The changes that keep all constraints, with their weights.
pub(super) const OF_STORAGE: &[(usize, Production)] =
    &[(2, index), (1, rewrite), (1, truncate), (1, reattach), (1, shard_key)];
/// The other changes.
pub(super) const OF_RULES: &[(usize, Production)] =
    &[(2, unique), (1, check), (1, not_null), (1, default), (2, link), (2, drop_rule), (4, column)];
/// What follows CREATE TABLE, with its probability.
pub(super) const AT_START: &[(f64, Production)] = &[
    (0.3, shard_key),
    (0.6, index),
    (0.4, unique),
    (0.3, check),
    (0.4, not_null),
    (0.5, default),
    (0.9, changes::fill),
    (0.6, link),
];

const NO_OBJECT: &str = "42704";
const INDEXES: [&str; 8] = [
    "(a)",
    "(a DESC)",
    "(b, a)",
    "(r)",
    "(b)",
    "(a) INCLUDE (v)",
    "(a) WHERE b < 4",
    "(r, v) WHERE r IS NOT NULL",
];

pub(super) fn create_table(table: &TableDesign, key_type: &str) -> String {
    let TableDesign { name, key, partitions } = table;
    let key =
        if key.is_empty() { String::new() } else { format!(", PRIMARY KEY ({})", names(key)) };
    let mut sql = format!(
        "CREATE TABLE {name} (k {key_type}, j int, a int, b int, r {key_type}, v int, body text{key})"
    );
    if let Some((method, bounds)) = partitions {
        sql += &format!(" PARTITION BY {method} (k)");
        for (number, bound) in bounds.iter().enumerate() {
            sql += &format!("; CREATE TABLE {name}_{number} PARTITION OF {name} {bound}");
        }
    }
    sql + "; "
}

/// Creates a schema change. `$` in its text stands for the name of the table. The server may run deferred checks first.
fn defining(
    draw: &Drawing<'_>,
    sql: &str,
    change: impl Fn(&mut Interpreter, usize) + 'static,
) -> Sentence {
    let (table, name) = draw.target();
    Sentence::new(Verb::Define, sql.replace('$', name), move |model| {
        if (0..model.tables.len()).any(|table| model.dangles(table)) {
            model.risks.push(DANGLING);
        }
        change(model, table);
        model.check_table(table);
        Returned::default()
    })
}

fn index(draw: &mut Drawing<'_>) -> Sentence {
    let number = draw.below(2);
    let keys = one_of(draw.rng, &INDEXES);
    let sql = format!("DROP INDEX IF EXISTS $_i{number}; CREATE INDEX $_i{number} ON $ {keys}");
    defining(draw, &sql, |_, _| {})
}

fn rewrite(draw: &mut Drawing<'_>) -> Sentence {
    let sql =
        format!("ALTER TABLE $ ALTER a TYPE {} USING a + 0", one_of(draw.rng, &["int", "bigint"]));
    defining(draw, &sql, |_, _| {})
}

/// Names a shard key, or removes it. Draws an index instead if the table has partitions, or its key has no suitable type.
fn shard_key(draw: &mut Drawing<'_>) -> Sentence {
    let TableDesign { key, partitions, .. } = draw.table_design();
    if partitions.is_some() || draw.design.key_type == "numeric" {
        return index(draw);
    }
    let action = match key.len() == 1 || draw.rng.chance(0.3) {
        true => one_of(draw.rng, &["SET (shard_key = k)", "RESET (shard_key)"]),
        false => one_of(draw.rng, &["SET (shard_key = k)", "SET (shard_key = j)"]),
    };
    defining(draw, &format!("ALTER TABLE $ {action}"), |_, _| {})
}

fn truncate(draw: &mut Drawing<'_>) -> Sentence {
    fn empty(model: &mut Interpreter, table: usize) {
        let edits = Vec::from_iter(model.rows(table).map(|row| (Some(row), None)));
        model.store(table, &edits);
        model.children(table).into_iter().for_each(|(child, _)| empty(model, child));
    }
    if draw.design.is_archive { index(draw) } else { defining(draw, "TRUNCATE $ CASCADE", empty) }
}

/// Detaches the first partition and attaches it again. Draws an index instead if the table has none or may be referenced.
fn reattach(draw: &mut Drawing<'_>) -> Sentence {
    match &draw.table_design().partitions {
        Some((_, [bound, _])) if !draw.design.may_be_parent(draw.table) => {
            let sql = "ALTER TABLE $ DETACH PARTITION $_0; ALTER TABLE $ ATTACH PARTITION $_0";
            defining(draw, &format!("{sql} {bound}"), |_, _| {})
        }
        _ => index(draw),
    }
}

/// Replaces the unique index, which may be partial. In a partitioned table it must contain the partition key `k`.
fn unique(draw: &mut Drawing<'_>) -> Sentence {
    let mut columns = one_of(draw.rng, &[vec![A], vec![A], vec![B, A]]);
    columns.extend(draw.table_design().partitions.as_ref().map(|_| K));
    let (below, condition) = one_of(draw.rng, &[(None, ""), (Some(4), " WHERE b < 4")]);
    let keys = names(&columns);
    let sql = format!("DROP INDEX IF EXISTS $_u; CREATE UNIQUE INDEX $_u ON $ ({keys}){condition}");
    let unique = Uniqueness { columns, below };
    defining(draw, &sql, move |model, table| model.rules(table).unique = Some(unique.clone()))
}

fn replace_constraint(name: &str, definition: &str) -> String {
    format!(
        "ALTER TABLE $ DROP CONSTRAINT IF EXISTS {name}; ALTER TABLE $ ADD CONSTRAINT {name} {definition}"
    )
}

fn check(draw: &mut Drawing<'_>) -> Sentence {
    let value = 5 + draw.below(4);
    let sql = replace_constraint("$_c", &format!("CHECK (b <> {value})"));
    defining(draw, &sql, move |model, table| model.rules(table).forbidden = Some(value))
}

fn not_null(draw: &mut Drawing<'_>) -> Sentence {
    let verb = one_of(draw.rng, &["SET", "DROP"]);
    let sql = format!("ALTER TABLE $ ALTER b {verb} NOT NULL");
    defining(draw, &sql, move |model, table| model.rules(table).is_required = verb == "SET")
}

fn default(draw: &mut Drawing<'_>) -> Sentence {
    let value = draw.value(B);
    let sql = format!("ALTER TABLE $ ALTER b SET DEFAULT {}", draw.literal(B, value));
    defining(draw, &sql, move |model, table| model.rules(table).default = value)
}

/// Replaces the foreign key from `r` to an earlier table. Draws an index instead if no table can be referenced.
fn link(draw: &mut Drawing<'_>) -> Sentence {
    let parents = Vec::from_iter((0..draw.table).filter(|table| draw.design.may_be_parent(*table)));
    let Some(parent) = draw.rng.pick(&parents).copied() else { return index(draw) };
    let actions = ["CASCADE", "CASCADE", "SET NULL", "NO ACTION", "RESTRICT"];
    let [on_delete, on_update] = [(); 2].map(|()| one_of(draw.rng, &actions));
    let link = ParentLink { parent, on_delete, on_update, is_deferred: draw.rng.chance(0.25) };
    let definition = format!(
        "FOREIGN KEY (r) REFERENCES {} ON DELETE {on_delete} ON UPDATE {on_update}{}",
        draw.design.tables[parent].name,
        if link.is_deferred { " DEFERRABLE INITIALLY DEFERRED" } else { "" }
    );
    defining(draw, &replace_constraint("$_f", &definition), move |model, table| {
        model.rules(table).link = Some(link);
        model.fail_if(model.dangles(table), DANGLING);
    })
}

/// Drops the unique index (`u`), the CHECK (`c`) or the foreign key (`f`). The statement must fail if that does not exist.
fn drop_rule(draw: &mut Drawing<'_>) -> Sentence {
    let suffix = one_of(draw.rng, &['u', 'c', 'f']);
    let verb = if suffix == 'u' { "DROP INDEX" } else { "ALTER TABLE $ DROP CONSTRAINT" };
    defining(draw, &format!("{verb} $_{suffix}"), move |model, table| {
        let rules = model.rules(table);
        let is_missing = match suffix {
            'u' => rules.unique.take().is_none(),
            'c' => rules.forbidden.take().is_none(),
            _ => rules.link.take().is_none(),
        };
        model.fail_if(is_missing, NO_OBJECT);
    })
}

/// Adds, drops, reads or writes the column `x`.
fn column(draw: &mut Drawing<'_>) -> Sentence {
    fn set(model: &mut Interpreter, table: usize, value: Number) {
        let edits = model.rows(table).map(|row| (Some(row), Some(with(row, X, value))));
        let edits = Vec::from_iter(edits);
        model.store(table, &edits);
        model.rules(table).added = value;
    }
    let value = draw.number(X);
    let add = format!("ALTER TABLE $ DROP IF EXISTS x; ALTER TABLE $ ADD x int DEFAULT {value}");
    match draw.below(8) {
        0..3 => defining(draw, &add, move |model, table| set(model, table, Some(value))),
        3 => defining(draw, "ALTER TABLE $ DROP x", |model, table| {
            model.fail_if(model.tables[table].rules.added.is_none(), NO_COLUMN);
            set(model, table, None);
        }),
        4..6 => changes::update_added_column(draw),
        _ => queries::added_column(draw),
    }
}

/// A statement that runs outside of a block and changes no result.
pub(super) fn maintenance(draw: &mut Drawing<'_>) -> Sentence {
    let keys = one_of(draw.rng, &INDEXES);
    let build = format!("CREATE INDEX CONCURRENTLY IF NOT EXISTS $_o ON $ {keys}");
    let all = ["VACUUM $", "ANALYZE $", "REINDEX TABLE $", "DROP INDEX IF EXISTS $_o", &build];
    let part = if draw.table_design().partitions.is_some() { "_1" } else { "" };
    let name = format!("{}{part}", draw.table_design().name);
    Sentence::plain(Verb::Maintain, one_of(draw.rng, &all).replace('$', &name))
}
