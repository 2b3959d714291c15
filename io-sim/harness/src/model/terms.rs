//! The parts of statements: values, conditions and assignments. Each has a text and a meaning.

use shardforge_core::base::rng::Rng;
pub(super) use shardforge_io_sim::parts::one_of;

use super::design::{RealmDesign, TableDesign};
use super::state::{A, B, BODY, J, K, NAMES, Number, R, Sentence, Tuple, V, with};

/// A rule of the grammar.
pub(super) type Production = fn(&mut Drawing<'_>) -> Sentence;
/// The text of a part of a statement, and its value for a row.
pub(super) type Phrase<T> = (String, Box<dyn Fn(&Tuple) -> T>);

/// All keys have six digits, so that they have the same order as numbers and as texts.
pub(super) const FIRST_KEY: i32 = 200_000;
/// The columns that always exist.
pub(super) const COLUMNS: &[usize] = &[K, J, A, B, R, V, BODY];
/// The modulus of the checksum in `v`.
const PRIME: i32 = 999_983;
/// An archive writes one table for so many transactions.
const TURN: i32 = 20;

pub(super) fn list(items: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(items).join(", ")
}

pub(super) fn names(columns: &[usize]) -> String {
    list(columns.iter().map(|at| NAMES[*at].to_owned()))
}

pub(super) fn project(row: &Tuple, columns: &[usize]) -> Vec<Number> {
    columns.iter().map(|at| row[*at]).collect()
}

/// Returns how often a body repeats its number.
fn repetitions(number: i32) -> usize {
    [1, 30, 1_000, 4_000][number as usize % 4]
}

/// Returns the number that a text of the server represents. A damaged text gives one that the model never has.
pub(super) fn decode(text: &str) -> i32 {
    let number = text.split(':').next().and_then(|first| first.parse().ok());
    let is_whole = |number: &i32| text == format!("{number}:").repeat(repetitions(*number));
    number.filter(|number| !text.contains(':') || is_whole(number)).unwrap_or(i32::MIN)
}

/// The state with which the statements of a transaction are drawn.
pub(super) struct Drawing<'a> {
    pub(super) design: &'a RealmDesign,
    pub(super) rng: &'a mut Rng,
    /// The number of earlier commits with writes in the realm.
    pub(super) age: i32,
    /// The table of the statement, and the first key that it may use.
    pub(super) table: usize,
    pub(super) low: i32,
    /// Whether the statement must name one row by its primary key.
    pub(super) is_keyed: bool,
}

impl<'a> Drawing<'a> {
    pub(super) fn new(design: &'a RealmDesign, rng: &'a mut Rng, age: i32) -> Self {
        Self { design, rng, age, table: 0, low: FIRST_KEY, is_keyed: false }
    }

    /// Draws a statement. In an archive, half of the reads return to the table and the keys of an earlier time.
    pub(super) fn sentence(&mut self, productions: &[Production], writes: bool) -> Sentence {
        self.table = self.any_table().0;
        if self.design.is_archive {
            let age = if writes || self.rng.chance(0.5) { self.age } else { self.below(self.age) };
            self.low = FIRST_KEY + age / 2;
            self.table = (age / TURN) as usize % self.design.tables.len();
        }
        one_of(self.rng, productions)(self)
    }

    /// Returns the number of keys that have been in use.
    pub(super) fn used_keys(&self) -> i32 {
        self.design.width + if self.design.is_archive { self.age / 2 } else { 0 }
    }

    pub(super) fn table_design(&self) -> &'a TableDesign {
        &self.design.tables[self.table]
    }

    /// Returns the position and the name of the statement's table.
    pub(super) fn target(&self) -> (usize, &'a str) {
        (self.table, &self.table_design().name)
    }

    pub(super) fn any_table(&mut self) -> (usize, &'a str) {
        let table = self.rng.below(self.design.tables.len() as u64) as usize;
        (table, &self.design.tables[table].name)
    }

    pub(super) fn below(&mut self, bound: i32) -> i32 {
        self.rng.below(bound as u64) as i32
    }

    /// Draws a value for a column. A body whose number is a multiple of 4 is short (`repetitions`).
    pub(super) fn number(&mut self, column: usize) -> i32 {
        match column {
            K | R => self.low + self.below(self.design.width),
            A => self.low + self.below(2 * self.design.width),
            J => self.below(2),
            B => self.below(8),
            BODY if self.design.has_large_values => self.below(10_000),
            BODY => 4 * self.below(2_500),
            _ => self.below(PRIME),
        }
    }

    pub(super) fn value(&mut self, column: usize) -> Number {
        let nulls = [0.0, 0.0, 0.1, 0.05, 0.4, 0.0, 0.2, 0.1][column];
        (!self.rng.chance(nulls)).then(|| self.number(column))
    }

    pub(super) fn literal(&self, column: usize, value: Number) -> String {
        match (column, value) {
            (_, None) => "NULL".to_owned(),
            (BODY, Some(number)) => format!("repeat('{number}:', {})", repetitions(number)),
            (K | R, Some(number)) if self.design.key_type == "text" => format!("'{number}'"),
            (_, Some(number)) => number.to_string(),
        }
    }

    pub(super) fn among(&self, column: usize, numbers: Vec<i32>) -> Phrase<bool> {
        let texts = list(numbers.iter().map(|number| self.literal(column, Some(*number))));
        let sql = match numbers.len() {
            1 => format!("{} = {texts}", NAMES[column]),
            _ => format!("{} IN ({texts})", NAMES[column]),
        };
        (sql, Box::new(move |row| row[column].is_some_and(|value| numbers.contains(&value))))
    }

    fn points(&mut self, column: usize, count: usize) -> Phrase<bool> {
        let numbers = (0..count).map(|_| self.number(column)).collect();
        self.among(column, numbers)
    }

    /// Returns the condition for `count` values from `low`, with open or closed bounds.
    pub(super) fn range(&mut self, column: usize, low: i32, count: i32) -> Phrase<bool> {
        let (above, from) = one_of(self.rng, &[(">=", low), (">", low - 1)]);
        let (below, to) = one_of(self.rng, &[("<", low + count), ("<=", low + count - 1)]);
        let [from, to] = [from, to].map(|bound| self.literal(column, Some(bound)));
        let sql = format!("{0} {above} {from} AND {0} {below} {to}", NAMES[column]);
        (sql, Box::new(move |row| (Some(low)..Some(low + count)).contains(&row[column])))
    }

    /// Draws the condition for one primary key.
    pub(super) fn by_key(&mut self) -> Phrase<bool> {
        let first = self.points(K, 1);
        if self.table_design().key.len() == 2 { both(first, self.points(J, 1)) } else { first }
    }

    /// Draws a condition. It has no negation, so NULL can count as false.
    pub(super) fn condition(&mut self) -> Phrase<bool> {
        let column = one_of(self.rng, &[K, K, K, A, A, B, R]);
        match if self.is_keyed { 0 } else { self.below(16) } {
            0..4 => self.by_key(),
            4..6 => self.points(column, 1),
            6..8 => self.points(column, 3),
            8..12 => {
                let low = self.number(column) - 1;
                let count = 1 + self.below(self.design.width);
                self.range(column, low, count)
            }
            12 => {
                (format!("{} IS NULL", NAMES[column]), Box::new(move |row| row[column].is_none()))
            }
            13 => both(self.condition(), self.points(B, 3)),
            14 => {
                let (left, one) = self.condition();
                let (right, other) = self.condition();
                (format!("({left} OR {right})"), Box::new(move |row| one(row) || other(row)))
            }
            _ => everything(),
        }
    }

    /// Draws the condition of a change. In an archive it spares the earlier keys.
    pub(super) fn victims(&mut self) -> Phrase<bool> {
        if self.is_keyed || self.rng.chance(0.4) {
            self.by_key()
        } else if self.design.is_archive {
            both(self.condition(), self.range(K, self.low, self.design.width))
        } else {
            self.condition()
        }
    }

    /// Draws the assignment that each update has.
    pub(super) fn stamp(&mut self) -> Phrase<Tuple> {
        let added = self.number(V);
        let sql = format!("v = ({}.v * 31 + {added}) % {PRIME}", self.table_design().name);
        (sql, Box::new(move |row| with(*row, V, row[V].map(|old| (old * 31 + added) % PRIME))))
    }

    /// Draws assignments that keep the primary key.
    pub(super) fn assignments(&mut self) -> Phrase<Tuple> {
        let (sql, stamp) = self.stamp();
        let column = one_of(self.rng, &[A, B, B, R, BODY, V]);
        let name = NAMES[column];
        let value = self.value(column);
        match column {
            V => (sql, stamp),
            A | B if self.rng.chance(0.4) => (
                format!("{sql}, {name} = {}.{name} + 1", self.table_design().name),
                Box::new(move |row| with(stamp(row), column, row[column].map(|old| old + 1))),
            ),
            _ => (
                format!("{sql}, {name} = {}", self.literal(column, value)),
                Box::new(move |row| with(stamp(row), column, value)),
            ),
        }
    }
}

pub(super) fn everything() -> Phrase<bool> {
    ("true".to_owned(), Box::new(|_| true))
}

fn both(first: Phrase<bool>, second: Phrase<bool>) -> Phrase<bool> {
    let (left, one) = first;
    let (right, other) = second;
    (format!("{left} AND {right}"), Box::new(move |row| one(row) && other(row)))
}
