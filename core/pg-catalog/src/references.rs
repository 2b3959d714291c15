//! Foreign keys in the system views, and their definitions as SQL text.

use std::rc::Rc;

use crate::names::relation_name;
use crate::relations::{each_index, vector};
use crate::rows::Source;
use shardforge_planner::bind::deparse::identifier;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::foreign_key::{ForeignKeyDescriptor, ReferentialAction};
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::types::DataType;

/// Returns the foreign keys of a database with their tables.
fn each_key<'a>(
    source: &'a Source<'_>,
) -> impl Iterator<Item = (&'a Rc<TableDescriptor>, &'a ForeignKeyDescriptor)> {
    let tables = source.tables();
    tables.flat_map(|table| table.foreign_keys.iter().map(move |key| (table, key)))
}

/// Returns the code of an action in `pg_constraint`.
fn code(action: ReferentialAction) -> &'static str {
    match action {
        ReferentialAction::NoAction => "a",
        ReferentialAction::Restrict => "r",
        ReferentialAction::Cascade => "c",
        ReferentialAction::SetNull => "n",
        ReferentialAction::SetDefault => "d",
    }
}

fn words(action: ReferentialAction) -> &'static str {
    match action {
        ReferentialAction::NoAction => "NO ACTION",
        ReferentialAction::Restrict => "RESTRICT",
        ReferentialAction::Cascade => "CASCADE",
        ReferentialAction::SetNull => "SET NULL",
        ReferentialAction::SetDefault => "SET DEFAULT",
    }
}

pub(crate) fn numbers(columns: &[u16]) -> Datum {
    let number = |id: &u16| Datum::Int2(i16::try_from(id + 1).unwrap_or(i16::MAX));
    vector(DataType::Int2, columns.iter().map(number))
}

/// Returns the rows of `pg_constraint` for foreign keys.
pub(crate) fn constraints(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |(table, key): (&Rc<TableDescriptor>, &ForeignKeyDescriptor)| {
        let line = source
            .line()
            .oid("oid", key.oid)
            .text("conname", &key.name)
            .oid("connamespace", source.namespace(&table.schema))
            .text("contype", "f")
            .bool("condeferrable", key.deferrable)
            .bool("condeferred", key.deferred)
            .bool("convalidated", key.valid)
            .oid("conrelid", table.oid)
            .oid("conindid", key.index)
            .oid("confrelid", key.table)
            .text("confupdtype", code(key.on_update))
            .text("confdeltype", code(key.on_delete))
            .text("confmatchtype", if key.match_full { "f" } else { "s" })
            .inherited(table, key.oid)
            .bool("connoinherit", true)
            .set("conkey", numbers(&key.columns))
            .set("confkey", numbers(&key.referenced));
        match key.set_columns.is_empty() {
            true => line.done(),
            false => line.set("confdelsetcols", numbers(&key.set_columns)).done(),
        }
    };
    each_key(source).map(line)
}

/// Returns the rows of `information_schema.table_constraints` for foreign keys.
pub(crate) fn table_constraints(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let word = |value: bool| if value { "YES" } else { "NO" };
    let line = move |(table, key): (&Rc<TableDescriptor>, &ForeignKeyDescriptor)| {
        named(source, table, &key.name)
            .text("table_catalog", database(source))
            .text("table_schema", &table.schema)
            .text("table_name", &table.name)
            .text("constraint_type", "FOREIGN KEY")
            .text("is_deferrable", word(key.deferrable))
            .text("initially_deferred", word(key.deferred))
            .text("enforced", "YES")
            .done()
    };
    each_key(source).map(line)
}

fn database<'a>(source: &'a Source<'_>) -> &'a str {
    &source.context.facts.database.name
}

fn named(
    source: &Source<'_>,
    table: &TableDescriptor,
    name: &str,
) -> super::row_builder::RowBuilder {
    source
        .line()
        .text("constraint_catalog", database(source))
        .text("constraint_schema", &table.schema)
        .text("constraint_name", name)
}

fn column_name(table: &TableDescriptor, id: u16) -> &str {
    table.column_by_id(id).map_or("", |column| column.name.as_str())
}

/// Returns the referenced table of a foreign key.
fn parent<'a>(catalog: &'a Catalog, key: &ForeignKeyDescriptor) -> Option<&'a Rc<TableDescriptor>> {
    match catalog.relation_by_oid(key.table) {
        Some(Relation::Table(parent)) => Some(parent),
        _ => None, // dropped
    }
}

/// Returns the rows of `information_schema.key_column_usage` for foreign keys.
pub(crate) fn key_columns(source: &Source<'_>) -> impl Iterator<Item = Row> {
    each_key_with_parent(source).flat_map(move |(table, key, parent)| {
        let index = parent.indexes.iter().find(|index| index.oid == key.index);
        key.columns.iter().zip(&key.referenced).enumerate().map(
            move |(at, (column, referenced))| {
                let is_it = |id: u16| parent.columns.get(usize::from(id)).map(|column| column.id);
                let place = index.and_then(|index| {
                    index.columns.iter().position(|key| is_it(key.column) == Some(*referenced))
                });
                let number = |at: usize| i32::try_from(at + 1).unwrap_or(i32::MAX);
                named(source, table, &key.name)
                    .text("table_catalog", database(source))
                    .text("table_schema", &table.schema)
                    .text("table_name", &table.name)
                    .text("column_name", column_name(table, *column))
                    .int4("ordinal_position", number(at))
                    .int4("position_in_unique_constraint", place.map_or(0, number))
                    .done()
            },
        )
    })
}

/// Returns the foreign keys of a database, each between its table and the referenced table.
fn each_key_with_parent<'a>(
    source: &'a Source<'_>,
) -> impl Iterator<Item = (&'a Rc<TableDescriptor>, &'a ForeignKeyDescriptor, &'a Rc<TableDescriptor>)>
{
    each_key(source)
        .filter_map(move |(table, key)| Some((table, key, parent(&source.catalog, key)?)))
}

/// Returns the rows of `information_schema.referential_constraints`.
pub(crate) fn referential(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |(table, key): (&Rc<TableDescriptor>, &ForeignKeyDescriptor)| {
        let parent = parent(&source.catalog, key)?;
        let index = parent.indexes.iter().find(|index| index.oid == key.index)?;
        let row = named(source, table, &key.name)
            .text("unique_constraint_catalog", database(source))
            .text("unique_constraint_schema", &parent.schema)
            .text("unique_constraint_name", &index.name)
            .text("match_option", if key.match_full { "FULL" } else { "NONE" })
            .text("update_rule", words(key.on_update))
            .text("delete_rule", words(key.on_delete))
            .done();
        Some(row)
    };
    each_key(source).filter(move |(table, _)| source.shows(table.oid, None)).filter_map(line)
}

/// Returns the rows of `information_schema.constraint_column_usage`: the columns of primary and unique keys, and those to
/// which foreign keys refer.
pub(crate) fn column_usage(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |owner: &TableDescriptor, name: &str, table: &TableDescriptor, column: &str| {
        named(source, owner, name)
            .text("table_catalog", database(source))
            .text("table_schema", &table.schema)
            .text("table_name", &table.name)
            .text("column_name", column)
            .done()
    };
    let keys = each_index(source).filter(|(_, index)| index.constraint && index.is_key());
    let of_keys = keys.flat_map(move |(table, index)| {
        index.columns.iter().map(move |key| {
            line(table, &index.name, table, &table.columns[usize::from(key.column)].name)
        })
    });
    let referenced = each_key_with_parent(source).flat_map(move |(table, key, parent)| {
        key.referenced
            .iter()
            .map(move |id| line(table, &key.name, parent, column_name(parent, *id)))
    });
    of_keys.chain(referenced)
}

/// Returns the definition of a foreign key by its number, as `pg_get_constraintdef` does. Returns `None` if there is no such
/// key.
pub(crate) fn definition(context: &ExecContext, catalog: &Catalog, oid: u32) -> Option<String> {
    let table = catalog.table_of_part(context.facts.database.oid, oid)?;
    let key = table.foreign_keys.iter().find(|key| key.oid == oid)?;
    let parent = parent(catalog, key)?;
    let names = |table: &TableDescriptor, ids: &[u16]| {
        let names: Vec<_> = ids.iter().map(|id| identifier(column_name(table, *id))).collect();
        names.join(", ")
    };
    let mut text = format!(
        "FOREIGN KEY ({}) REFERENCES {}({})",
        names(table, &key.columns),
        relation_name(context, catalog, &Relation::Table(Rc::clone(parent))),
        names(parent, &key.referenced),
    );

    // Append the clauses that differ from the defaults.
    if key.match_full {
        text.push_str(" MATCH FULL");
    }
    for (event, action) in [("UPDATE", key.on_update), ("DELETE", key.on_delete)] {
        if action != ReferentialAction::NoAction {
            text.push_str(&format!(" ON {event} {}", words(action)));
        }
    }
    if !key.set_columns.is_empty() {
        text.push_str(&format!(" ({})", names(table, &key.set_columns)));
    }
    for (is_set, words) in [
        (key.deferrable, " DEFERRABLE"),
        (key.deferred, " INITIALLY DEFERRED"),
        (!key.valid, " NOT VALID"),
    ] {
        if is_set {
            text.push_str(words);
        }
    }
    Some(text)
}
