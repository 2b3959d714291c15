//! Schema workload: builders create and drop indexes and tables while writers use the same tables.
//!
//! Each row has one writer, whose transactions do not overlap. So the history determines which rows a table may
//! contain and which it must contain (`checker/tables.rs`). Values of `b` are unique. Values of `c` repeat, so
//! that creating a unique index on `c` fails after some entries are written.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::rng::Rng;
use shardforge_io_sim::Rows;

use super::driver::Work;
use crate::history::{Clearing, History, Observation, Row, RowChange, Span, TxnOutcome};

/// The tables whose schema changes. Those with an even number are created with a primary key.
pub const TABLES: Range<u32> = 0..2;
/// The tables without a primary key whose schema does not change.
pub const HEAPS: Range<u32> = 11..12;
/// The tables whose indexes are built with CONCURRENTLY.
pub const ONLINE: Range<u32> = 30..32;
/// Indexes that a builder may create: the words before the index name, and the columns.
const INDEXES: [(&str, &str); 4] =
    [("INDEX", "b"), ("UNIQUE INDEX", "b"), (FAILING, "c"), ("INDEX", "c, b")];
const FAILING: &str = "UNIQUE INDEX";
/// Position of the unique index on `c` in [`INDEXES`].
const ON_C: usize = 2;
/// The number of distinct values of `c`.
const C_VALUES: u64 = 4;
/// A writer with more rows deletes one instead of inserting another.
const ROWS_MAX: usize = 12;
/// The longest pause between two schema changes of a builder. Each one makes all sessions reload the catalog.
const BUILDER_PAUSE: Duration = Duration::from_millis(900);

/// Returns the statement that creates a table if it does not exist.
pub fn create(table: u32) -> String {
    let key = if table.is_multiple_of(2) { " PRIMARY KEY" } else { "" };
    format!("CREATE TABLE IF NOT EXISTS small{table} (id bigint{key}, b bigint, c int)")
}

/// Returns two queries with the same result. The first may use an index on the column, the second cannot.
pub fn both_ways(table: u32, column: &str) -> [String; 2] {
    [column.to_owned(), format!("{column} + 0")].map(|condition| {
        format!("SELECT id, b, c FROM small{table} WHERE {condition} >= 0 ORDER BY id, b")
    })
}

/// Returns the common rows of the two results of [`both_ways`].
///
/// # Errors
///
/// A description of the differences.
pub fn compare(read: &[Rows; 2]) -> Result<BTreeMap<u64, Row>, String> {
    let [by_index, by_table] = read;
    let rows = by_id(by_index)?;
    let others = by_id(by_table)?;
    if rows == others {
        return Ok(rows);
    }
    let only = |these: &BTreeMap<u64, Row>, those: &BTreeMap<u64, Row>| {
        let differs = |(id, row): &(&u64, &Row)| those.get(id) != Some(row);
        these.iter().filter(differs).map(|(id, row)| (*id, *row)).collect::<Vec<_>>()
    };
    let index = only(&rows, &others);
    let table = only(&others, &rows);
    Err(format!("the index shows {index:?}, the table {table:?}"))
}

/// Returns the rows of a result by id.
///
/// # Errors
///
/// A row cannot be parsed, or an id occurs twice.
pub fn by_id(rows: &Rows) -> Result<BTreeMap<u64, Row>, String> {
    let mut found = BTreeMap::new();
    for row in rows {
        let number = |at: usize| row.get(at)?.as_ref()?.parse::<u64>().ok();
        let (Some(id), Some(b), Some(c)) = (number(0), number(1), number(2)) else {
            return Err(format!("{row:?} is no row of the table"));
        };
        if found.insert(id, Row { b, c }).is_some() {
            return Err(format!("row {id} occurs twice"));
        }
    }
    Ok(found)
}

/// Returns whether the error is a duplicate in the unique index on `c`. These are expected.
fn is_about_c(error: &SqlError) -> bool {
    let is_on_c = |name: &String| {
        TABLES.chain(ONLINE).any(|table| name.starts_with(&index_name(table, ON_C)))
    };
    error.state == sqlstate::UNIQUE_VIOLATION && error.constraint.as_ref().is_some_and(is_on_c)
}

/// Returns the names of all indexes that a builder may create on a table.
pub fn indexes(table: u32) -> impl Iterator<Item = String> {
    (0..INDEXES.len()).map(move |index| index_name(table, index))
}

fn pick(tables: &Range<u32>, rng: &mut Rng) -> u32 {
    tables.start + rng.below(tables.len() as u64) as u32
}

fn index_name(table: u32, index: usize) -> String {
    format!("small{table}_{index}")
}

/// The transaction of a writer.
#[derive(Clone, Debug)]
enum Task {
    Insert(u64, Row),
    /// Updates the row. The condition uses its `b` if the second value is true, otherwise its id.
    Update(u64, bool, Row),
    Delete(u64, bool),
    /// Reads the table twice, with and without an index on this column.
    Compare(&'static str),
}

/// A client that writes and reads rows.
#[derive(Debug)]
pub struct Writer {
    client: usize,
    tables: Range<u32>,
    count: u64,
    table: u32,
    task: Task,
    /// This client's rows, except those whose last change has an unknown outcome.
    known_rows: BTreeMap<(u32, u64), Row>,
    /// The number of rows that the statement changed, if known.
    hit: Option<u64>,
    /// Results of the two reads of `Compare`.
    read: Vec<Rows>,
}

impl Writer {
    /// Creates a client that writes to these tables.
    pub fn new(client: usize, tables: Range<u32>) -> Self {
        Self {
            client,
            tables,
            count: 0,
            table: 0,
            task: Task::Compare("b"),
            known_rows: BTreeMap::new(),
            hit: None,
            read: Vec::new(),
        }
    }

    fn number(&mut self) -> u64 {
        self.count += 1;
        (self.client as u64 + 1) * 1_000_000 + self.count
    }

    fn condition(&self, id: u64, by_value: bool) -> String {
        match self.known_rows.get(&(self.table, id)) {
            Some(row) if by_value => format!("b = {}", row.b),
            _ => format!("id = {id}"), // uses the primary key if there is one
        }
    }

    /// Records an update or delete that changed `hit` rows. If it found no row, it counts as a read of a
    /// missing row.
    fn changed(
        &mut self,
        history: &mut History,
        id: u64,
        row: Option<Row>,
        span: Span,
        fate: TxnOutcome,
    ) {
        let table = self.table;
        match (fate, self.hit) {
            (TxnOutcome::Aborted, _) => return,
            (TxnOutcome::Committed, Some(0)) => {
                self.known_rows.remove(&(table, id));
                let rows = BTreeMap::new();
                return history.tables.observations.push(Observation {
                    table,
                    span,
                    only: Some(id),
                    rows,
                });
            }
            (TxnOutcome::Unknown, Some(0)) => return,
            (TxnOutcome::Committed, Some(1)) | (TxnOutcome::Unknown, _) => {}
            (TxnOutcome::Committed, hit) => {
                let what = format!("{hit:?} rows of table {table} have id {id}");
                history.tables.disagreements.push(what);
            }
        }
        match row.filter(|_| fate == TxnOutcome::Committed) {
            Some(row) => self.known_rows.insert((table, id), row),
            None => self.known_rows.remove(&(table, id)),
        };
        history.tables.changes.push(RowChange { table, id, row, span, fate });
    }

    fn compared(&self, history: &mut History, column: &str, span: Span) {
        let table = self.table;
        let Ok(read) = <&[Rows; 2]>::try_from(self.read.as_slice()) else { return };
        match compare(read) {
            Ok(rows) => {
                history.tables.observations.push(Observation { table, span, only: None, rows })
            }
            Err(what) => {
                let what = format!("{span:?}, table {table} by column {column}: {what}");
                history.tables.disagreements.push(what);
            }
        }
    }
}

impl Work for Writer {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        self.table = pick(&self.tables, rng);
        self.hit = None;
        self.read.clear();
        let table_keys = self.known_rows.keys().filter(|(table, _)| *table == self.table);
        let own_ids: Vec<u64> = table_keys.map(|(_, id)| *id).collect();
        let choice = rng.unit();
        let by_value = rng.chance(0.5);
        let row = Row { b: self.number(), c: rng.below(C_VALUES) };
        self.task = match rng.pick(&own_ids) {
            _ if choice < 0.3 => Task::Compare(if by_value { "b" } else { "c" }),
            Some(id) if choice < 0.45 || ROWS_MAX < own_ids.len() => Task::Delete(*id, by_value),
            Some(id) if choice < 0.7 => Task::Update(*id, by_value, row),
            _ => Task::Insert(self.number(), row),
        };
        !matches!(self.task, Task::Compare(_)) && rng.chance(0.6)
    }

    fn statement(&mut self, step: usize, rows: &Rows, tag: &str) -> Option<String> {
        let table = self.table;
        match (&self.task, step) {
            (Task::Compare(column), _) => {
                if 0 < step {
                    self.read.push(rows.clone());
                }
                both_ways(table, column).get(step).cloned()
            }
            (Task::Insert(id, Row { b, c }), 0) => {
                Some(format!("INSERT INTO small{table} VALUES ({id}, {b}, {c})"))
            }
            (Task::Update(id, by_value, Row { b, c }), 0) => {
                let condition = self.condition(*id, *by_value);
                Some(format!("UPDATE small{table} SET b = {b}, c = {c} WHERE {condition}"))
            }
            (Task::Delete(id, by_value), 0) => {
                let condition = self.condition(*id, *by_value);
                Some(format!("DELETE FROM small{table} WHERE {condition}"))
            }
            (Task::Insert(..) | Task::Update(..) | Task::Delete(..), _) => {
                self.hit = tag.rsplit(' ').next().and_then(|count| count.parse().ok());
                None
            }
        }
    }

    fn end(&mut self, history: &mut History, span: Span, fate: TxnOutcome) {
        match self.task.clone() {
            Task::Insert(id, row) => {
                self.hit = Some(1);
                self.changed(history, id, Some(row), span, fate);
            }
            Task::Update(id, _, row) => self.changed(history, id, Some(row), span, fate),
            Task::Delete(id, _) => self.changed(history, id, None, span, fate),
            Task::Compare(column) if fate == TxnOutcome::Committed => {
                self.compared(history, column, span);
            }
            Task::Compare(_) => {}
        }
    }

    /// A table can be missing between DROP and CREATE, and a unique index on `c` rejects most rows.
    fn allows(&self, error: &SqlError) -> bool {
        error.state == sqlstate::UNDEFINED_TABLE || is_about_c(error)
    }
}

/// A client that changes the schema.
#[derive(Debug, Default)]
pub struct Builder {
    table: u32,
    statements: Vec<String>,
    /// Whether the transaction removes all rows of the table.
    clears: bool,
    /// Whether the transaction ends with ROLLBACK.
    gives_up: bool,
    /// A table that this client dropped and must create again.
    missing: Option<u32>,
}

impl Builder {
    /// Adds statements that create or drop an index.
    fn change_index(&mut self, rng: &mut Rng) {
        let table = self.table;
        let index = rng.below(INDEXES.len() as u64) as usize;
        let name = index_name(table, index);
        let (kind, columns) = INDEXES[index];
        if rng.chance(0.35) {
            self.statements.push(format!("DROP INDEX {name}"));
            return;
        }
        self.statements.push(format!("CREATE {kind} {name} ON small{table} ({columns})"));
        self.gives_up = rng.chance(0.3);
        // Drop the index if it could be created. It would reject most later rows.
        if index == ON_C && !self.gives_up {
            self.statements.push(format!("DROP INDEX {name}"));
        }
    }

    fn change_table(&mut self, rng: &mut Rng) {
        let table = self.table;
        let name = format!("small{table}");
        match rng.below(8) {
            0 => self.statements.push(format!("ALTER TABLE {name} ADD PRIMARY KEY (id)")),
            1 => {
                let constraint = format!("ADD CONSTRAINT {name}_u UNIQUE (b)");
                self.statements.push(format!("ALTER TABLE {name} {constraint}"));
            }
            2 => {
                self.clears = true;
                self.statements.push(format!("DROP TABLE {name}"));
                self.statements.push(create(table));
            }
            3 => {
                self.clears = true;
                self.missing = Some(table);
                self.statements.push(format!("DROP TABLE {name}"));
            }
            _ => {
                self.clears = true;
                self.statements.push(format!("TRUNCATE {name}"));
            }
        }
        self.gives_up = rng.chance(0.15);
        self.clears &= !self.gives_up;
    }
}

impl Work for Builder {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        self.statements.clear();
        (self.clears, self.gives_up) = (false, false);
        self.table = pick(&TABLES, rng);
        if let Some(table) = self.missing {
            self.table = table;
            self.statements.push(create(table));
        } else if rng.chance(0.6) {
            self.change_index(rng);
        } else {
            self.change_table(rng);
        }
        if self.statements.len() == 1 && !self.gives_up && rng.chance(0.6) {
            return true;
        }
        // Keeps the transaction open for a while, so that others wait for the table's lock.
        let pause_ms = rng.below(200);
        self.statements.push(format!("SELECT pg_sleep({})", pause_ms as f64 / 1_000.0));
        if self.gives_up {
            self.statements.push("ROLLBACK".to_owned());
        }
        false
    }

    fn statement(&mut self, step: usize, _: &Rows, _: &str) -> Option<String> {
        self.statements.get(step).cloned()
    }

    fn end(&mut self, history: &mut History, span: Span, fate: TxnOutcome) {
        let created = self.statements.first() == Some(&create(self.table));
        if created && fate == TxnOutcome::Committed {
            self.missing = None;
        }
        if self.clears && fate != TxnOutcome::Aborted {
            history.tables.clearings.push(Clearing { table: self.table, span, fate });
        }
    }

    /// Two builders may change the same table, so that one needs what the other has dropped or already created.
    /// If both create the same name at once, the duplicate is in the catalog, as in PostgreSQL.
    fn allows(&self, error: &SqlError) -> bool {
        let in_catalog = error.state == sqlstate::UNIQUE_VIOLATION
            && error.constraint.as_ref().is_none_or(|name| name.starts_with("pg_"));
        in_catalog
            || is_about_c(error)
            || [
                sqlstate::UNDEFINED_TABLE,
                sqlstate::UNDEFINED_OBJECT,
                sqlstate::DUPLICATE_TABLE,
                sqlstate::INVALID_TABLE_DEFINITION,
            ]
            .contains(&error.state)
    }

    fn pause_max(&self) -> Option<Duration> {
        Some(BUILDER_PAUSE)
    }
}

/// Returns each table that differs from one of its indexes.
pub const ONLINE_AUDIT: &str = "SELECT t FROM unnest('{small30, small31}'::regclass[]) t WHERE shardforge_check_table(t) <> '{}'";

/// A client that builds indexes with CONCURRENTLY, and compares them with their table.
#[derive(Debug, Default)]
pub struct OnlineBuilder {
    statement: String,
    differences: Rows,
}

impl Work for OnlineBuilder {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        let table = pick(&ONLINE, rng);
        let index = rng.below(INDEXES.len() as u64) as usize;
        let name = index_name(table, index);
        let (kind, columns) = INDEXES[index];
        self.statement = match rng.below(24) {
            20 => format!(
                "ALTER TABLE small{table} DROP CONSTRAINT IF EXISTS plus, ADD CONSTRAINT plus CHECK (0 <= c) NOT VALID"
            ),
            21.. => format!("ALTER TABLE small{table} VALIDATE CONSTRAINT plus"),
            0..6 => format!(
                "CREATE {kind} CONCURRENTLY IF NOT EXISTS {name} ON small{table} ({columns}){}",
                if index == 0 { " INCLUDE (id, c)" } else { "" }
            ),
            6..10 => format!("REINDEX INDEX CONCURRENTLY {name}"),
            10..13 => format!("DROP INDEX IF EXISTS {name}, {}", index_name(table, ON_C)),
            13 => format!("ALTER TABLE small{table} ALTER c TYPE int USING c + 0"),
            _ => ONLINE_AUDIT.to_owned(),
        };
        true
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        self.differences = if step == 0 { Rows::new() } else { rows.clone() };
        (step == 0).then(|| self.statement.clone())
    }

    fn end(&mut self, history: &mut History, span: Span, _: TxnOutcome) {
        history.tables.disagreements.extend(
            self.differences
                .drain(..)
                .map(|table| format!("{span:?}: an index differs from {table:?}")),
        );
    }

    /// The other builder may drop the index, or fail to build it.
    fn allows(&self, error: &SqlError) -> bool {
        Builder::default().allows(error)
            || error.state == sqlstate::UNDEFINED_OBJECT && self.statement.contains("VALIDATE")
            || error.state == sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE
                && !error.message.contains("does not match")
    }

    fn pause_max(&self) -> Option<Duration> {
        Some(BUILDER_PAUSE / 3)
    }
}
