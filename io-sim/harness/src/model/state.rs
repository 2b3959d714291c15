//! The model: tables as sorted lists of rows, their constraints, and statements as functions of them.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

/// A value of any type is represented by a number.
pub(super) type Number = Option<i32>;
pub(super) type Tuple = [Number; 8];
/// A row before and after a statement.
pub(super) type Edit = (Option<Tuple>, Option<Tuple>);
pub(super) type Tables = Vec<Rc<ModelTable>>;

/// The columns of each table.
pub(super) const NAMES: [&str; 8] = ["k", "j", "a", "b", "r", "v", "body", "x"];
/// The two columns of keys.
pub(super) const K: usize = 0;
pub(super) const J: usize = 1;
/// A column with many values, and one with few.
pub(super) const A: usize = 2;
pub(super) const B: usize = 3;
/// May refer to `k` of an earlier table.
pub(super) const R: usize = 4;
/// A checksum of the updates of the row, which depends on their order.
pub(super) const V: usize = 5;
/// A text that may be large.
pub(super) const BODY: usize = 6;
/// A column that is added and dropped.
pub(super) const X: usize = 7;

pub(super) const RESTRICTED: &str = "23001";
pub(super) const NULL_VALUE: &str = "23502";
pub(super) const DANGLING: &str = "23503";
pub(super) const DUPLICATE: &str = "23505";
pub(super) const FAILED_CHECK: &str = "23514";
pub(super) const NO_COLUMN: &str = "42703";

/// A primary key or a unique index.
#[derive(Clone, Debug, Hash)]
pub(super) struct Uniqueness {
    pub(super) columns: Vec<usize>,
    /// A partial index has the rows whose `b` is below this value.
    pub(super) below: Number,
}

impl Uniqueness {
    pub(super) fn conflicts(&self, one: &Tuple, other: &Tuple) -> bool {
        let covers = |row: &Tuple| self.below.is_none() || row[B].is_some() && row[B] < self.below;
        self.columns.iter().all(|at| one[*at].is_some() && one[*at] == other[*at])
            && covers(one)
            && covers(other)
    }
}

/// A foreign key. The actions have their names of SQL.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct ParentLink {
    pub(super) parent: usize,
    pub(super) on_delete: &'static str,
    pub(super) on_update: &'static str,
    pub(super) is_deferred: bool,
}

/// The part of a table's definition on which results depend.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct TableRules {
    pub(super) key: Option<Uniqueness>,
    pub(super) unique: Option<Uniqueness>,
    pub(super) link: Option<ParentLink>,
    /// NOT NULL of `b`, the value that its CHECK refuses, and its default.
    pub(super) is_required: bool,
    pub(super) forbidden: Number,
    pub(super) default: Number,
    /// The default of `x`. `None`: the column does not exist.
    pub(super) added: Number,
}

impl TableRules {
    pub(super) fn keys(&self) -> impl Iterator<Item = &Uniqueness> {
        self.key.iter().chain(&self.unique)
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct ModelTable {
    pub(super) rules: TableRules,
    rows: Vec<Tuple>,
    /// The sum of the hashes of the rows.
    sum: u64,
}

impl Hash for ModelTable {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (&self.rules, self.sum).hash(hasher);
    }
}

/// Returns a hash that is the same in each process.
pub(super) fn digest(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The number in the tag of a statement, and its rows.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Returned {
    pub(super) count: usize,
    pub(super) rows: Vec<Vec<Number>>,
}

impl FromIterator<Vec<Number>> for Returned {
    fn from_iter<I: IntoIterator<Item = Vec<Number>>>(rows: I) -> Self {
        let rows = Vec::from_iter(rows);
        Self { count: rows.len(), rows }
    }
}

/// What a statement does.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Verb {
    Read,
    Lock,
    Write,
    Define,
    /// Maintenance that changes no result.
    Maintain,
    Begin,
    Savepoint,
    Release,
    RollBackTo,
    Commit,
    RollBack,
}

/// A statement: its text for the server, and its meaning for the model.
#[derive(Clone)]
pub(super) struct Sentence {
    pub(super) verb: Verb,
    pub(super) sql: String,
    /// Whether the order of its rows is defined.
    pub(super) is_ordered: bool,
    meaning: Rc<dyn Fn(&mut Interpreter) -> Returned>,
}

impl std::fmt::Debug for Sentence {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.sql)
    }
}

impl Sentence {
    pub(super) fn new(
        verb: Verb,
        sql: String,
        meaning: impl Fn(&mut Interpreter) -> Returned + 'static,
    ) -> Self {
        Self { verb, sql, is_ordered: false, meaning: Rc::new(meaning) }
    }

    /// Creates a statement whose verb is its whole meaning.
    pub(super) fn plain(verb: Verb, sql: impl Into<String>) -> Self {
        Self::new(verb, sql.into(), |_| Returned::default())
    }
}

/// A transaction of the model. A statement continues after an error, because the server may report any of its errors.
#[derive(Default)]
pub(super) struct Interpreter {
    pub(super) tables: Tables,
    savepoints: Vec<Tables>,
    /// The SQLSTATEs of the last statement. It must fail if there is one.
    pub(super) errors: Vec<&'static str>,
    /// Further SQLSTATEs that it may have, for example with another order of its rows.
    pub(super) risks: Vec<&'static str>,
}

impl Interpreter {
    pub(super) fn new(tables: &Tables) -> Self {
        Self { tables: tables.clone(), ..Self::default() }
    }

    /// Runs a statement. `is_single` means that it is outside of a block.
    pub(super) fn run(&mut self, sentence: &Sentence, is_single: bool) -> Returned {
        (self.errors, self.risks) = Default::default();
        let mut returned = (sentence.meaning)(self);
        match sentence.verb {
            Verb::Savepoint => self.savepoints.push(self.tables.clone()),
            Verb::Release => drop(self.savepoints.pop()),
            Verb::RollBackTo => self.tables = self.savepoints[self.savepoints.len() - 1].clone(),
            Verb::Write => self.check_links(is_single),
            Verb::Commit => self.check_links(true),
            _ => {}
        }
        if !sentence.is_ordered {
            returned.rows.sort_unstable();
        }
        returned
    }

    pub(super) fn rows(&self, table: usize) -> impl Iterator<Item = Tuple> {
        self.tables[table].rows.iter().copied()
    }

    pub(super) fn rules(&mut self, table: usize) -> &mut TableRules {
        &mut Rc::make_mut(&mut self.tables[table]).rules
    }

    pub(super) fn fail_if(&mut self, is_wrong: bool, state: &'static str) {
        if is_wrong && !self.errors.contains(&state) {
            self.errors.push(state);
        }
    }

    /// Replaces rows, without checks and actions.
    pub(super) fn store(&mut self, table: usize, edits: &[Edit]) {
        for (old, new) in edits {
            let ModelTable { rows, sum, .. } = Rc::make_mut(&mut self.tables[table]);
            if let Some(old) = old {
                rows.remove(rows.partition_point(|row| row < old));
                *sum = sum.wrapping_sub(digest(old));
            }
            if let Some(new) = new {
                rows.insert(rows.partition_point(|row| row < new), *new);
                *sum = sum.wrapping_add(digest(new));
            }
        }
    }

    /// Replaces rows, checks the new ones, and performs the actions of foreign keys.
    pub(super) fn write(&mut self, table: usize, edits: &[Edit]) {
        let before = Rc::clone(&self.tables[table]);
        self.store(table, edits);
        for (old, new) in edits {
            let Some(new) = new else { continue };
            self.check_values(table, new);
            let is_new = |key: &&Uniqueness| old.is_none_or(|old| !key.conflicts(&old, new));
            for key in before.rules.keys().filter(is_new) {
                self.check_key(table, key, new);
                // The server may write this row before the statement has moved the row that had the key.
                if before.rows.iter().any(|row| key.conflicts(row, new)) {
                    self.risks.push(DUPLICATE);
                }
            }
        }
        for (child, link) in self.children(table) {
            self.follow(child, link, edits);
        }
    }

    /// Returns the tables that refer to this one.
    pub(super) fn children(&self, table: usize) -> Vec<(usize, ParentLink)> {
        let links = (0..).zip(&self.tables).filter_map(|(at, child)| Some((at, child.rules.link?)));
        links.filter(|(_, link)| link.parent == table).collect()
    }

    /// Applies ON UPDATE and ON DELETE of `link` to the table `child`, for the edits of its parent. `check_links` checks NO ACTION.
    fn follow(&mut self, child: usize, link: ParentLink, of_parent: &[Edit]) {
        let mut edits = Vec::new();
        let mut is_restricted = false;
        for (old, new) in of_parent {
            let [old, new] = [old, new].map(|row| row.and_then(|row| row[K]));
            if old.is_none() || old == new {
                continue;
            }
            for row in self.rows(child).filter(|row| row[R] == old) {
                match if new.is_some() { link.on_update } else { link.on_delete } {
                    "CASCADE" => edits.push((Some(row), new.map(|_| with(row, R, new)))),
                    "SET NULL" => edits.push((Some(row), Some(with(row, R, None)))),
                    action => is_restricted |= action == "RESTRICT",
                }
            }
        }
        self.fail_if(is_restricted, RESTRICTED);
        self.write(child, &edits);
    }

    pub(super) fn check_values(&mut self, table: usize, row: &Tuple) {
        let TableRules { is_required, forbidden, .. } = self.tables[table].rules;
        self.fail_if(is_required && row[B].is_none(), NULL_VALUE);
        self.fail_if(forbidden.is_some() && row[B] == forbidden, FAILED_CHECK);
    }

    fn check_key(&mut self, table: usize, key: &Uniqueness, row: &Tuple) {
        let count = self.tables[table]
            .rows
            .iter()
            .filter(|stored_row| key.conflicts(stored_row, row))
            .count();
        self.fail_if(1 < count, DUPLICATE);
    }

    /// Checks all constraints of a table except its foreign key.
    pub(super) fn check_table(&mut self, table: usize) {
        let stored_table = Rc::clone(&self.tables[table]);
        for row in &stored_table.rows {
            self.check_values(table, row);
            stored_table.rules.keys().for_each(|key| self.check_key(table, key, row));
        }
    }

    /// Whether a row of the table refers to a missing one.
    pub(super) fn dangles(&self, table: usize) -> bool {
        self.tables[table].rules.link.is_some_and(|link| {
            let parents = &self.tables[link.parent].rows;
            let is_missing = |key| parents.binary_search_by_key(&Some(key), |row| row[K]).is_err();
            self.rows(table).filter_map(|row| row[R]).any(is_missing)
        })
    }

    /// Records an error if a foreign key refers to a missing row. Deferred foreign keys are checked only with `is_commit`.
    pub(super) fn check_links(&mut self, is_commit: bool) {
        for table in 0..self.tables.len() {
            let is_deferred = self.tables[table].rules.link.is_some_and(|link| link.is_deferred);
            self.fail_if((is_commit || !is_deferred) && self.dangles(table), DANGLING);
        }
    }
}

/// Returns a row with another value in one column.
pub(super) fn with(mut row: Tuple, column: usize, value: Number) -> Tuple {
    row[column] = value;
    row
}
