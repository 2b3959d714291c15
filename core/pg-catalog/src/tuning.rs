//! The settings of tables, columns and indexes in the system views.

use crate::definition::{as_key, over_table};
use crate::row_builder::RowBuilder;
use crate::rows::Source;
use crate::types::layout;
use shardforge_base::error::SqlError;
use shardforge_parser::ast::{Expr, column_name};
use shardforge_parser::parse_expression;
use shardforge_planner::bind::deparse::{identifier, quoted};
use shardforge_planner::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::snapshot::Relation;
use shardforge_planner::catalog::stored::StoredSql;
use shardforge_planner::catalog::tuning::ColumnTuning;
use shardforge_planner::catalog::tuning::{STATISTICS_KINDS, StatisticsObject};
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::datum::Datum;
use shardforge_value::datum::Row;
use shardforge_value::types::DataType;
use std::rc::Rc;

/// Returns parameters as an array, or NULL without any. Those of TOAST tables belong to no relation here.
fn listed(parameters: &[(String, String)]) -> Datum {
    let relation_parameters = parameters.iter().filter(|parameter| !parameter.0.contains('.'));
    let texts = Vec::from_iter(
        relation_parameters.map(|(name, value)| Datum::text(&format!("{name}={value}"))),
    );
    if texts.is_empty() { Datum::Null } else { Datum::array(DataType::Text, texts) }
}

/// Returns WITH in the definition of an index.
pub(crate) fn with_clause(index: &IndexDescriptor) -> String {
    let all = &index.options.tuning.parameters;
    if all.is_empty() { String::new() } else { format!(" WITH{}", enclosed(all)) }
}

/// Returns a space, and parameters in parentheses.
pub(crate) fn enclosed(all: &[(String, String)]) -> String {
    let shown = |(name, value): &(String, String)| {
        format!(
            "{name}={}",
            if identifier(value) == *value { value.clone() } else { quoted(value) }
        )
    };
    format!(" ({})", Vec::from_iter(all.iter().map(shown)).join(", "))
}

/// Returns COLLATE in the definition of the key at a position.
pub(crate) fn collate_clause(context: &ExecContext, index: &IndexDescriptor, at: usize) -> String {
    let oid = index.options.tuning.collations.get(&at);
    let name =
        oid.and_then(|oid| super::scope(context, &*context.catalog().ok()?).shown_collation(*oid));
    name.map_or(String::new(), |name| format!(" COLLATE {name}"))
}

/// Returns the settings of the key at a position, as a column of its index.
pub(crate) fn of_key(table: &TableDescriptor, index: &IndexDescriptor, at: usize) -> ColumnTuning {
    let key = index.declared_at(table, at);
    let index_tuning = &index.options.tuning;
    let column = table
        .columns
        .get(usize::from(key))
        .map(|column| column.tuning.inherited())
        .unwrap_or_default();
    let collation = index_tuning
        .collations
        .get(&at)
        .copied()
        .or(column.collation)
        .or(Some(layout(index.key_type(table, key)).2));
    let parameters = index.options.class_parameters.get(&at).cloned().unwrap_or_default();
    ColumnTuning {
        parameters,
        statistics: index_tuning.statistics.get(&at).copied(),
        collation,
        ..column
    }
}

fn kinds(statistics: &StatisticsObject) -> impl Iterator<Item = (&'static str, &'static str)> {
    STATISTICS_KINDS
        .into_iter()
        .zip(statistics.kinds)
        .filter_map(|(kind, is_on)| is_on.then_some(kind))
}

/// `pg_statistic_ext`
pub(crate) fn statistics(source: &Source<'_>) -> impl Iterator<Item = Row> {
    source.tables().flat_map(move |table| {
        table.tuning.statistics.iter().map(move |statistics| {
            let keys = statistics.columns.iter().map(|id| Datum::Int2(*id as i16 + 1));
            let letters = kinds(statistics)
                .map(|kind| kind.1)
                .chain(statistics.expressions.first().map(|_| "e"))
                .map(Datum::text);
            source
                .line()
                .oid("oid", statistics.oid)
                .oid("stxrelid", table.oid)
                .text("stxname", &statistics.name)
                .oid(
                    "stxnamespace",
                    source.namespace(&statistics.schema_in(table, &source.catalog)),
                )
                .oid("stxowner", statistics.owner.unwrap_or(table.owner))
                .int4("stxstattarget", statistics.target.unwrap_or(-1))
                .set("stxkeys", Datum::array(DataType::Int2, keys.collect()))
                .set("stxkind", Datum::array(DataType::InternalChar, letters.collect()))
                .done()
        })
    })
}

fn statistics_object<'a>(
    context: &ExecContext,
    catalog: &'a Catalog,
    oid: u32,
) -> Option<(&'a Rc<TableDescriptor>, &'a StatisticsObject)> {
    let mut tables = catalog.tables(context.facts.database.oid);
    tables.find_map(|table| {
        Some((table, table.tuning.statistics.iter().find(|statistics| statistics.oid == oid)?))
    })
}

/// `pg_statistics_obj_is_visible`
pub(crate) fn statistics_are_visible(context: &ExecContext, oid: u32) -> Result<Datum, SqlError> {
    let catalog = context.catalog()?;
    let Some((table, statistics)) = statistics_object(context, &catalog, oid) else {
        return Ok(Datum::Null);
    };
    let first = context
        .path(&catalog)
        .iter()
        .find_map(|schema| catalog.statistics_named(table.database, schema, &statistics.name));
    Ok(Datum::Bool(first.is_some_and(|first| first.1.oid == oid)))
}

/// `pg_get_statisticsobjdef_expressions`
pub(crate) fn statistics_expressions(context: &ExecContext, oid: u32) -> Result<Datum, SqlError> {
    let catalog = context.catalog()?;
    let found = statistics_object(context, &catalog, oid)
        .filter(|(_, statistics)| !statistics.expressions.is_empty());
    Ok(found.map_or(Datum::Null, |(table, statistics)| {
        let texts = statistics
            .expressions
            .iter()
            .map(|text| Datum::text(&over_table(context, table, text, false)));
        Datum::array(DataType::Text, texts.collect())
    }))
}

/// `pg_get_statisticsobjdef`, or only its columns.
pub(crate) fn statistics_text(
    context: &ExecContext,
    oid: u32,
    is_whole: bool,
) -> Result<Datum, SqlError> {
    let catalog = context.catalog()?;
    let Some((table, statistics)) = statistics_object(context, &catalog, oid) else {
        return Ok(Datum::Null);
    };
    let names =
        statistics.columns.iter().filter_map(|id| Some(identifier(&table.column_by_id(*id)?.name)));
    let expressions =
        statistics.expressions.iter().map(|text| as_key(over_table(context, table, text, true)));
    let columns = Vec::from_iter(names.chain(expressions)).join(", ");
    if !is_whole {
        return Ok(Datum::text(&columns));
    }
    let listed = if statistics.kinds == [true; 3] || statistics.kinds == [false; 3] {
        String::new()
    } else {
        format!(" ({})", Vec::from_iter(kinds(statistics).map(|kind| kind.0)).join(", "))
    };
    let from = super::names::relation_name(context, &catalog, &Relation::Table(table.clone()));
    let schema = identifier(&statistics.schema_in(table, &catalog));
    let name = identifier(&statistics.name);
    Ok(Datum::text(&format!("CREATE STATISTICS {schema}.{name}{listed} ON {columns} FROM {from}")))
}

impl RowBuilder {
    fn letter(self, column: &str, letter: Option<char>) -> Self {
        match letter {
            Some(letter) => self.text(column, &letter.to_string()),
            None => self,
        }
    }

    /// Adds the settings of a relation to its row in `pg_class`.
    pub(crate) fn tuned_relation(self, relation: &Relation) -> Self {
        let (line, is_unlogged) = match relation {
            Relation::Table(table) => {
                let line = self
                    .set("reloptions", listed(&table.tuning.parameters))
                    .oid("reloftype", table.of_type.unwrap_or(0));
                (
                    line.letter("relreplident", table.tuning.replica.map(|identity| identity.0)),
                    table.tuning.is_unlogged,
                )
            }
            Relation::Index(table, at) => (
                self.set("reloptions", listed(&table.indexes[*at].options.tuning.parameters)),
                table.tuning.is_unlogged,
            ),
            Relation::Sequence(sequence) => (self, sequence.is_unlogged),
            Relation::View(_) => (self, false),
        };
        line.letter("relpersistence", is_unlogged.then_some('u'))
    }

    /// Adds the settings of a column to its row in `pg_attribute`.
    pub(crate) fn tuned_column(self, tuning: &ColumnTuning) -> Self {
        self.set("attoptions", listed(&tuning.parameters))
            .int4("attstattarget", tuning.statistics.unwrap_or(-1))
            .letter("attstorage", tuning.storage)
            .letter("attcompression", tuning.compression)
            .collated(tuning.collation)
    }

    /// Sets `attcollation`, if a column has a collation of its own.
    pub(crate) fn collated(self, collation: Option<u32>) -> Self {
        match collation {
            Some(oid) => self.oid("attcollation", oid),
            None => self,
        }
    }
}

/// Returns the word for a key in the generated name of an index.
pub fn key_name(expr: &Expr) -> String {
    Some(column_name(expr)).filter(|name| name != "?column?").unwrap_or_else(|| "expr".to_owned())
}

/// Does the same for a stored key.
pub fn stored_key_name(stored: &StoredSql) -> String {
    parse_expression(&stored.text).map_or_else(|_| "expr".to_owned(), |expr| key_name(&expr))
}
