//! The settings of tables, columns and indexes in the system views.

use super::line::Line;
use super::types::layout;
use shardforge_planner::bind::deparse::{identifier, quoted};
use shardforge_planner::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::snapshot::Relation;
use shardforge_planner::catalog::tuning::{ColumnTuning, collation_name};
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;

/// Returns parameters as an array, or NULL without any. Those of TOAST tables belong to no relation here.
fn listed(parameters: &[(String, String)]) -> Datum {
    let own = parameters.iter().filter(|own| !own.0.contains('.'));
    let texts = Vec::from_iter(own.map(|(name, value)| Datum::text(&format!("{name}={value}"))));
    if texts.is_empty() { Datum::Null } else { Datum::array(DataType::Text, texts) }
}

/// Returns WITH in the definition of an index.
pub(super) fn with_clause(index: &IndexDescriptor) -> String {
    let shown = |(name, value): &(String, String)| {
        format!(
            "{name}={}",
            if identifier(value) == *value { value.clone() } else { quoted(value) }
        )
    };
    let all = Vec::from_iter(index.options.tuning.parameters.iter().map(shown));
    if all.is_empty() { String::new() } else { format!(" WITH ({})", all.join(", ")) }
}

/// Returns COLLATE in the definition of the key at a position.
pub(super) fn collate_clause(index: &IndexDescriptor, at: usize) -> String {
    let oid = index.options.tuning.collations.get(&at);
    oid.map_or(String::new(), |oid| format!(" COLLATE {}", identifier(collation_name(Some(*oid)))))
}

/// Returns the settings of the key at a position, as a column of its index.
pub(super) fn of_key(table: &TableDescriptor, index: &IndexDescriptor, at: usize) -> ColumnTuning {
    let (key, own) = (index.columns[at].column, &index.options.tuning);
    let column = table
        .columns
        .get(usize::from(key))
        .map(|column| column.tuning.inherited())
        .unwrap_or_default();
    let collation = own
        .collations
        .get(&at)
        .copied()
        .or(column.collation)
        .or(Some(layout(index.key_type(table, key)).2));
    ColumnTuning { statistics: own.statistics.get(&at).copied(), collation, ..column }
}

impl Line {
    fn letter(self, column: &str, letter: Option<char>) -> Self {
        match letter {
            Some(own) => self.text(column, &own.to_string()),
            None => self,
        }
    }

    /// Adds the settings of a relation to its row in `pg_class`.
    pub(super) fn tuned_relation(self, relation: &Relation) -> Self {
        let (line, is_unlogged) = match relation {
            Relation::Table(table) => {
                let line = self
                    .set("reloptions", listed(&table.tuning.parameters))
                    .oid("reloftype", table.of_type.unwrap_or(0));
                (
                    line.letter("relreplident", table.tuning.replica.map(|own| own.0)),
                    table.tuning.is_unlogged,
                )
            }
            Relation::Index(table, at) => (
                self.set("reloptions", listed(&table.indexes[*at].options.tuning.parameters)),
                table.tuning.is_unlogged,
            ),
            Relation::Sequence(own) => (self, own.is_unlogged),
            Relation::View(_) => (self, false),
        };
        line.letter("relpersistence", is_unlogged.then_some('u'))
    }

    /// Adds the settings of a column to its row in `pg_attribute`.
    pub(super) fn tuned_column(self, own: &ColumnTuning) -> Self {
        let line = self
            .set("attoptions", listed(&own.parameters))
            .int4("attstattarget", own.statistics.unwrap_or(-1))
            .letter("attstorage", own.storage)
            .letter("attcompression", own.compression);
        match own.collation {
            Some(oid) => line.oid("attcollation", oid),
            None => line,
        }
    }
}
