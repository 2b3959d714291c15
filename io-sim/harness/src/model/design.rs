//! What a seed draws once for a realm: its tables, the use of its keys, and its part of the grammar.

use std::rc::Rc;

use shardforge_core::base::rng::Rng;

use super::state::{Interpreter, J, K, Tables, Uniqueness};
use super::terms::{Drawing, FIRST_KEY, Production, one_of};
use super::transactions::{self, Pattern};
use super::{changes, definitions, queries};

/// The properties of a table that no schema change alters.
#[derive(Debug)]
pub(super) struct TableDesign {
    pub(super) name: String,
    /// The columns of the primary key. Empty if there is none.
    pub(super) key: &'static [usize],
    /// The method of partitioning, and the bounds of the two partitions.
    pub(super) partitions: Option<(&'static str, [String; 2])>,
}

#[derive(Debug)]
pub(super) struct RealmDesign {
    pub(super) tables: Vec<TableDesign>,
    /// The type of `k` and `r`.
    pub(super) key_type: &'static str,
    /// The number of keys that are in use at one time.
    pub(super) width: i32,
    /// Whether writers move on to new keys and to other tables, so that rows stay as they were written.
    pub(super) is_archive: bool,
    /// Whether all statements run below SERIALIZABLE too. No serial order exists then, and constraints do not change.
    pub(super) is_weak: bool,
    pub(super) has_large_values: bool,
    pub(super) queries: Vec<Production>,
    pub(super) changes: Vec<Production>,
    pub(super) definitions: Vec<Production>,
    pub(super) patterns: Vec<Pattern>,
}

/// Returns the first item and a random part of the others. Each is repeated by a multiple of its weight.
fn subset<T: Copy>(rng: &mut Rng, weighted: &[(usize, T)]) -> Vec<T> {
    let mut all = Vec::new();
    for (weight, item) in weighted {
        let factor = one_of(rng, &[0, 0, 1, 1, 3]).max(usize::from(all.is_empty()));
        all.extend(std::iter::repeat_n(*item, weight * factor));
    }
    all
}

impl RealmDesign {
    /// Draws a design.
    pub(super) fn draw(rng: &mut Rng, name: &str, is_archive: bool) -> Self {
        let width = one_of(rng, &[4, 10, 10, 40]);
        let is_weak = !is_archive && rng.chance(0.2);
        let count = rng.between(1, 3);
        let table = |number| {
            let hash = [0, 1].map(|rest| format!("FOR VALUES WITH (MODULUS 2, REMAINDER {rest})"));
            let low = format!("FOR VALUES FROM (MINVALUE) TO ('{}')", FIRST_KEY + width / 2);
            let partitions = one_of(rng, &[("HASH", hash), ("RANGE", [low, "DEFAULT".into()])]);
            TableDesign {
                name: format!("{name}{number}"),
                key: one_of::<&[usize]>(rng, &[&[K], &[K], &[K], &[K], &[K, J], &[J, K], &[]]),
                partitions: rng.chance(0.15).then_some(partitions),
            }
        };
        let tables = (0..count).map(table).collect();
        let mut definitions = subset(rng, definitions::OF_STORAGE);
        if !is_weak {
            definitions.extend(subset(rng, definitions::OF_RULES));
        }
        Self {
            tables,
            key_type: one_of(rng, &["int", "bigint", "numeric", "text"]),
            width,
            is_archive,
            is_weak,
            has_large_values: rng.chance(0.2),
            queries: subset(rng, queries::ALL),
            changes: subset(rng, changes::ALL),
            definitions,
            patterns: subset(rng, transactions::ALL),
        }
    }

    /// Draws the statements that create and fill the tables. Also returns their result.
    pub(super) fn create(&self, rng: &mut Rng) -> (String, Tables) {
        let mut sql = String::new();
        let mut model = Interpreter::default();
        for (table, table_design) in self.tables.iter().enumerate() {
            sql += &definitions::create_table(table_design, self.key_type);
            model.tables.push(Rc::default());
            let key = Uniqueness { columns: table_design.key.to_vec(), below: None };
            model.rules(table).key = (!table_design.key.is_empty()).then_some(key);
        }
        for table in 0..self.tables.len() {
            for (probability, production) in definitions::AT_START {
                let sentence = production(&mut Drawing { table, ..Drawing::new(self, rng, 0) });
                let mut next = Interpreter::new(&model.tables);
                next.run(&sentence, true);
                if rng.chance(*probability) && next.errors.is_empty() {
                    (sql, model) = (format!("{sql}{}; ", sentence.sql), next);
                }
            }
        }
        (sql, model.tables)
    }

    /// Whether a foreign key may refer to a table.
    pub(super) fn may_be_parent(&self, table: usize) -> bool {
        self.tables[table].key == [K] && table + 1 < self.tables.len()
    }
}
