//! System views of tables, indexes and sequences, such as `pg_class`.

use std::rc::Rc;

use crate::fixed::BTREE;
use crate::partitions::bound_text;
use crate::row_builder::RowBuilder;
use crate::rows::{LazyRows, Source};
use crate::statistics::rows_and_pages;
use crate::{definition, index_methods, system};
use shardforge_base::auth::privilege;
use shardforge_base::error::SqlError;
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::descriptor::{
    ColumnDescriptor, Generated, IndexDescriptor, SequenceDescriptor, TableDescriptor,
};
use shardforge_planner::catalog::objects::ViewDescriptor;
use shardforge_planner::catalog::snapshot::{DATABASE_OWNER, Relation};
use shardforge_sql::context::temporary::is_temporary;
use shardforge_value::datum::Datum;
use shardforge_value::datum::Row;
use shardforge_value::types::DataType;

const HEAP: u32 = 2;

pub(crate) fn classes(source: &Source<'_>) -> impl Iterator<Item = Row> {
    // Set the columns that all relations share, then those of the relation's kind.
    let line = move |relation: &Relation| {
        let (rows, pages) = rows_and_pages(source.context, relation);
        let line = source
            .line()
            .oid("oid", relation.oid())
            .text("relname", relation.name())
            .oid("relnamespace", source.namespace(relation.schema()))
            .oid("relfilenode", if has_storage(relation) { relation.oid() } else { 0 })
            .text("relpersistence", if is_temporary(relation.schema()) { "t" } else { "p" })
            .text("relreplident", "d")
            .set("reltuples", Datum::Float4(rows as f32))
            .int4("relpages", pages as i32)
            .bool("relispopulated", true)
            .tuned_relation(relation);
        match relation {
            Relation::Table(table) => table_class(source, line, table),
            Relation::Index(table, at) => line
                .text("relkind", if table.routing().is_some() { "I" } else { "i" })
                .bool("relispartition", table.original_of(relation.oid()).is_some())
                .bool("relhassubclass", !table.partitions().is_empty())
                .text("relreplident", "n")
                .oid("relowner", table.owner)
                .oid(
                    "relam",
                    index_methods(&source.catalog, source.database)
                        .find(|(_, name)| {
                            Some(*name) == table.indexes[*at].options.method.as_deref()
                        })
                        .map_or(BTREE, |(oid, _)| oid),
                )
                .int2(
                    "relnatts",
                    table.indexes[*at].columns.len() + table.indexes[*at].options.include.len(),
                ),
            Relation::Sequence(sequence) => line
                .text("relkind", "S")
                .text("relreplident", "n")
                .oid("relowner", sequence.owner)
                .int2("relnatts", 3),
            Relation::View(view) => line
                .text("relkind", "v")
                .oid("reltype", view.oid)
                .text("relreplident", "n")
                .oid("relowner", view.owner)
                .bool("relhasrules", true)
                .bool("relhastriggers", !view.settings.triggers.is_empty())
                .set("reloptions", super::properties::view_options(view))
                .int2("relnatts", view.columns.len()),
        }
        .done()
    };

    // System views and composite types follow the relations of users.
    let user_rows = source.relations().map(line);
    user_rows.chain(system::classes(source)).chain(super::types::classes(source))
}

/// A column of a table, index or sequence, for `pg_attribute`.
pub(crate) struct Attribute<'a> {
    pub(crate) relation: u32,
    pub(crate) number: usize,
    pub(crate) name: &'a str,
    pub(crate) ty: &'a DataType,
    pub(crate) not_null: bool,
    pub(crate) has_default: bool,
    pub(crate) generated: Option<Generated>,
}

pub(crate) fn attribute(source: &Source<'_>, attribute: &Attribute<'_>) -> RowBuilder {
    let by_value = matches!(attribute.ty.len(), 1 | 2 | 4 | 8);
    let (align, storage, collation) = super::types::layout(attribute.ty);
    let (identity, computed) = match attribute.generated {
        None => ("", ""),
        Some(Generated::Always) => ("a", ""),
        Some(Generated::ByDefault) => ("d", ""),
        Some(Generated::Stored) => ("", "s"),
    };
    source
        .line()
        .oid("attrelid", attribute.relation)
        .text("attname", attribute.name)
        .oid("atttypid", attribute.ty.oid())
        .int2("attnum", attribute.number)
        .set("attlen", Datum::Int2(attribute.ty.len()))
        .int4("atttypmod", attribute.ty.typmod())
        .int4("attcacheoff", -1)
        .int4("attstattarget", -1)
        .bool("attbyval", by_value)
        .text("attalign", align)
        .text("attstorage", storage)
        .bool("attnotnull", attribute.not_null)
        .bool("atthasdef", attribute.has_default)
        .text("attidentity", identity)
        .text("attgenerated", computed)
        .bool("attislocal", true)
        .oid("attcollation", collation)
        .int4("attndims", i32::from(matches!(attribute.ty, DataType::Array(_))))
}

pub(crate) fn attributes(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let of_relations =
        source.relations().flat_map(move |relation| relation_attributes(source, relation));
    // The columns of system views and of composite types come first.
    system::attributes(source).chain(super::types::attributes(source)).chain(of_relations)
}

fn relation_attributes<'a>(source: &'a Source<'a>, relation: &'a Relation) -> LazyRows<'a> {
    match relation {
        Relation::Table(table) => Box::new(table_attributes(source, table)),
        Relation::Index(table, at) => {
            Box::new(index_attributes(source, table, &table.indexes[*at]).into_iter())
        }
        Relation::View(view) => Box::new(super::types::view_attributes(source, view)),
        Relation::Sequence(sequence) => {
            let columns = [
                ("last_value", DataType::Int8),
                ("log_cnt", DataType::Int8),
                ("is_called", DataType::Bool),
            ];
            Box::new(columns.into_iter().zip(1..).map(move |((name, ty), number)| {
                let described = Attribute {
                    relation: sequence.oid,
                    number,
                    name,
                    ty: &ty,
                    not_null: true,
                    has_default: false,
                    generated: None,
                };
                attribute(source, &described).done()
            }))
        }
    }
}

/// Returns the rows of `pg_attribute` for a table. The number of a column is its id plus one. Dropped columns keep their rows.
fn table_attributes(source: &Source<'_>, table: &TableDescriptor) -> impl Iterator<Item = Row> {
    let present = table.columns.iter().map(move |column| {
        let described = Attribute {
            relation: table.oid,
            number: usize::from(column.id) + 1,
            name: &column.name,
            ty: &column.ty,
            not_null: !column.nullable,
            has_default: has_stored_default(column) && !column.follows_domain(&source.catalog),
            generated: column.generated,
        };
        let (ty, modifier) = super::types::declared(&column.ty, column.rules);
        attribute(source, &described)
            .oid("atttypid", ty)
            .int4("atttypmod", modifier)
            .inherited_column(&source.catalog, table, column)
            .tuned_column(&column.tuning)
            .done()
    });
    let numbers = table.dropped.iter().map(|column| usize::from(column.id) + 1);
    present.chain(numbers.map(move |number| dropped(source, table.oid, number)))
}

/// Returns the rows of `pg_attribute` for the keys and the included columns of an index.
fn index_attributes(
    source: &Source<'_>,
    table: &TableDescriptor,
    index: &IndexDescriptor,
) -> Vec<Row> {
    let all = index.declared_expressions(table).map(super::tuning::stored_key_name);
    let all = Vec::from_iter(all);
    let mut words = all.iter().map(String::as_str);
    let keys = index.declared_keys(table).enumerate().map(|(at, key)| {
        let column = table.columns.get(usize::from(key));
        let name =
            column.map(|column| column.name.as_str()).or_else(|| words.next()).unwrap_or_default();
        (name, index.key_type(table, key), super::tuning::of_key(table, index, at))
    });
    let included = index.options.include.iter().filter_map(|id| table.column_by_id(*id));
    let all =
        keys.chain(included.map(|column| (&*column.name, &column.ty, column.tuning.inherited())));
    all.zip(1..)
        .map(|((name, ty, tuning), number)| {
            let relation = index.oid;
            let not_null = false;
            let has_default = false;
            let generated = None;
            let described =
                Attribute { relation, number, name, ty, not_null, has_default, generated };
            attribute(source, &described).tuned_column(&tuning).done()
        })
        .collect()
}

/// Whether `pg_attrdef` contains the default of a column. The sequence of an identity column is not a default.
pub(crate) fn has_stored_default(column: &ColumnDescriptor) -> bool {
    column.default.is_some() && (column.generated.is_none() || column.is_computed())
}

/// Returns an oid for the default of a column.
pub(crate) fn default_oid(table: &TableDescriptor, column: u16) -> u32 {
    let column = u32::from(column);
    0x8000_0000 | (table.oid.wrapping_mul(1_601).wrapping_add(column) & 0x7fff_ffff)
}

pub(crate) fn defaults(source: &Source<'_>) -> impl Iterator<Item = Row> {
    source.tables_and_views().flat_map(move |table| {
        table.columns.iter().filter(|column| has_stored_default(column)).filter_map(move |column| {
            let text = definition::default(source.context, table, column, false)?;
            let line = source
                .line()
                .oid("oid", default_oid(table, column.id))
                .oid("adrelid", table.oid)
                .int2("adnum", usize::from(column.id) + 1)
                .text("adbin", &text);
            Some(line.done())
        })
    })
}

pub(crate) fn each_index<'a>(
    source: &'a Source<'_>,
) -> impl Iterator<Item = (&'a Rc<TableDescriptor>, &'a IndexDescriptor)> {
    source.tables().flat_map(|table| table.indexes.iter().map(move |index| (table, index)))
}

pub(crate) fn vector(element: DataType, items: impl Iterator<Item = Datum>) -> Datum {
    Datum::array(element, items.collect())
}

/// Returns `attnum` of the column with this id.
fn attnum(id: u16) -> Datum {
    Datum::Int2(i16::try_from(id + 1).unwrap_or(i16::MAX))
}

/// Returns `attnum` of each key column.
fn key_numbers<'a>(
    table: &'a TableDescriptor,
    index: &'a IndexDescriptor,
) -> impl Iterator<Item = Datum> {
    index.declared_keys(table).map(|key| {
        table.columns.get(usize::from(key)).map_or(Datum::Int2(0), |column| attnum(column.id))
    })
}

pub(crate) fn indexes(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |(table, index): (&Rc<TableDescriptor>, &IndexDescriptor)| {
        // `indkey` has the key columns, then the included ones.
        let keys =
            key_numbers(table, index).chain(index.options.include.iter().map(|id| attnum(*id)));
        let shown = |text| definition::over_table(source.context, table, text, false);
        let expressions: Vec<_> = index.declared_expressions(table).map(shown).collect();
        // In `indoption`, bit 0 means DESC and bit 1 means NULLS FIRST.
        let options = index
            .columns
            .iter()
            .map(|key| Datum::Int2(i16::from(key.descending) | i16::from(key.nulls_first) << 1));
        let collation = |at| super::tuning::of_key(table, index, at).collation.unwrap_or(0);
        let collations = (0..index.columns.len()).map(collation).map(Datum::Oid);
        let method = index.options.method_name();
        let class = |at| super::operator_classes::of_key(source, method, table, index, at);
        let classes = (0..index.columns.len()).map(class).map(Datum::Oid);
        source
            .line()
            .oid("indexrelid", index.oid)
            .oid("indrelid", table.oid)
            .int2("indnatts", index.columns.len() + index.options.include.len())
            .int2("indnkeyatts", index.columns.len())
            .bool("indisunique", index.is_key())
            .bool("indisexclusion", !index.options.operators.is_empty())
            .bool("indisprimary", index.is_declared_key())
            .bool("indimmediate", index.options.deferred.is_none())
            .bool("indisvalid", index.options.build.is_none())
            .bool("indisready", index.options.takes_entries() || table.routing().is_some())
            .bool("indislive", true)
            .bool("indisclustered", table.tuning.clustered == Some(index.oid))
            .bool("indisreplident", table.tuning.replica == Some(('i', index.oid)))
            .bool("indnullsnotdistinct", index.options.nulls_equal)
            .set(
                "indexprs",
                if expressions.is_empty() {
                    Datum::Null
                } else {
                    Datum::text(&expressions.join(", "))
                },
            )
            .set(
                "indpred",
                index
                    .options
                    .predicate
                    .as_ref()
                    .map_or(Datum::Null, |text| Datum::text(&shown(text))),
            )
            .set("indkey", vector(DataType::Int2, keys))
            .set("indcollation", vector(DataType::Oid, collations))
            .set("indclass", vector(DataType::Oid, classes))
            .set("indoption", vector(DataType::Int2, options))
            .done()
    };
    let wanted = move |(table, index): &(&Rc<TableDescriptor>, &IndexDescriptor)| {
        source.wants("indrelid", table.oid) && source.wants("indexrelid", index.oid)
    };
    each_index(source).filter(wanted).map(line)
}

pub(crate) fn constraints(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |(table, index): (&Rc<TableDescriptor>, &IndexDescriptor)| {
        let keys = key_numbers(table, index);
        source
            .line()
            .oid("oid", index.oid)
            .text("conname", &index.name)
            .oid("connamespace", source.namespace(&table.schema))
            .text(
                "contype",
                if index.is_declared_key() {
                    "p"
                } else if index.is_key() {
                    "u"
                } else {
                    "x"
                },
            )
            .bool("condeferrable", index.options.deferred.is_some())
            .bool("condeferred", index.options.deferred == Some(true))
            .bool("convalidated", true)
            .oid("conrelid", table.oid)
            .oid("conindid", index.oid)
            .inherited(table, index.oid)
            .bool("connoinherit", table.original_of(index.oid).is_none())
            .set("conkey", vector(DataType::Int2, keys))
            .done()
    };
    let keys = each_index(source).filter(|(_, index)| index.constraint).map(line);
    keys.chain(checks(source))
}

fn checks(source: &Source<'_>) -> impl Iterator<Item = Row> {
    source.tables().flat_map(move |table| {
        table.checks.iter().map(move |check| {
            source
                .line()
                .oid("oid", check.oid)
                .text("conname", &check.name)
                .oid("connamespace", source.namespace(&table.schema))
                .text("contype", "c")
                .bool("convalidated", check.valid)
                .oid("conrelid", table.oid)
                .inherited_check(&source.catalog, table, check)
                .bool("connoinherit", check.no_inherit)
                .set("conkey", vector(DataType::Int2, check.columns.iter().map(|id| attnum(*id))))
                .set(
                    "conbin",
                    Datum::text(&definition::over_table(source.context, table, &check.expr, false)),
                )
                .done()
        })
    })
}

pub(crate) fn each_sequence<'a>(
    source: &'a Source<'_>,
) -> impl Iterator<Item = &'a SequenceDescriptor> {
    source.relations().filter_map(|relation| match relation {
        Relation::Sequence(sequence) => Some(&**sequence),
        Relation::Table(_) | Relation::Index(..) | Relation::View(_) => None,
    })
}

/// Returns the last value of a sequence. It is NULL before the first one, and if the role may not use the sequence.
async fn last_value(source: &Source<'_>, sequence: &SequenceDescriptor) -> Result<Datum, SqlError> {
    let services = &source.context.services;
    let rights = privilege::SELECT | privilege::USAGE;
    let authority = source.context.authority(&source.catalog);
    if authority.authorize(Operation::Whole(rights), sequence.oid).is_err() {
        return Ok(Datum::Null);
    }
    let (last, is_called) =
        services.common.numbers.state(&services.source, &source.context.open.txn, sequence).await?;
    Ok(if is_called { Datum::Int8(last) } else { Datum::Null })
}

pub(crate) async fn sequences(source: &Source<'_>) -> Result<Vec<Row>, SqlError> {
    // This serves `pg_sequence` and `pg_sequences`. Only the second one reads the last value.
    let plain = source.view.name == "pg_sequence";
    let line = |sequence: &SequenceDescriptor, last: Datum| {
        if plain {
            source
                .line()
                .oid("seqrelid", sequence.oid)
                .oid("seqtypid", sequence.ty.oid())
                .int8("seqstart", sequence.start)
                .int8("seqincrement", sequence.increment)
                .int8("seqmax", sequence.max)
                .int8("seqmin", sequence.min)
                .int8("seqcache", sequence.cache)
                .bool("seqcycle", sequence.cycle)
                .done()
        } else {
            source
                .line()
                .text("schemaname", &sequence.schema)
                .text("sequencename", &sequence.name)
                .text("sequenceowner", &owner(source, sequence.owner))
                .oid("data_type", sequence.ty.oid())
                .int8("start_value", sequence.start)
                .int8("min_value", sequence.min)
                .int8("max_value", sequence.max)
                .int8("increment_by", sequence.increment)
                .bool("cycle", sequence.cycle)
                .int8("cache_size", sequence.cache)
                .set("last_value", last)
                .done()
        }
    };
    let mut rows = Vec::new();
    for sequence in each_sequence(source) {
        let last = if plain { Datum::Null } else { last_value(source, sequence).await? };
        rows.push(line(sequence, last));
        source.context.tick(source.view.columns.len()).await;
    }
    Ok(rows)
}

/// Returns the name of a role.
pub(crate) fn owner(source: &Source<'_>, oid: u32) -> String {
    let found = source.catalog.principals().find(|principal| principal.oid == oid);
    match found {
        Some(principal) => principal.name.clone(),
        None if oid == DATABASE_OWNER => "pg_database_owner".to_owned(),
        None => format!("unknown (OID={oid})"),
    }
}

pub(crate) fn tables(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |table: &Rc<TableDescriptor>| {
        source
            .line()
            .text("schemaname", &table.schema)
            .text("tablename", &table.name)
            .text("tableowner", &owner(source, table.owner))
            .bool("hasindexes", !table.indexes.is_empty())
            .bool("hastriggers", has_triggers(source, table))
            .done()
    };
    source.tables().filter(|table| table.materialized.is_none()).map(line)
}

pub(crate) fn index_texts(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |(table, index): (&Rc<TableDescriptor>, &IndexDescriptor)| {
        source
            .line()
            .text("schemaname", &table.schema)
            .text("tablename", &table.name)
            .text("indexname", &index.name)
            .text("indexdef", &definition::index(source.context, table, index, true, false))
            .done()
    };
    each_index(source).map(line)
}

pub(crate) fn views(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |view: &Rc<ViewDescriptor>| {
        source
            .line()
            .text("schemaname", &view.schema)
            .text("viewname", &view.name)
            .text("viewowner", &owner(source, view.owner))
            .text("definition", &definition::view(source.context, &source.catalog, view, false))
            .done()
    };
    source.views().map(line)
}

/// The row of `pg_attribute` for a dropped column. pg_dump requires one for each number.
fn dropped(source: &Source<'_>, table: u32, number: usize) -> Row {
    source
        .line()
        .oid("attrelid", table)
        .text("attname", &format!("........pg.dropped.{number}........"))
        .int2("attnum", number)
        .bool("attisdropped", true)
        .bool("attislocal", true)
        .done()
}

/// `pg_matviews`
pub(crate) fn materialized_views(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |table: &Rc<TableDescriptor>| {
        let materialized = table.materialized.as_ref()?;
        Some(
            source
                .line()
                .text("schemaname", &table.schema)
                .text("matviewname", &table.name)
                .text("matviewowner", &owner(source, table.owner))
                .bool("hasindexes", !table.indexes.is_empty())
                .bool("ispopulated", materialized.is_populated)
                .text(
                    "definition",
                    &definition::view(source.context, &source.catalog, &materialized.view, false),
                )
                .done(),
        )
    };
    source.tables().filter_map(line)
}

fn table_class(source: &Source<'_>, line: RowBuilder, table: &TableDescriptor) -> RowBuilder {
    line.text(
        "relkind",
        if table.materialized.is_some() {
            "m"
        } else if table.partitioning.is_some() {
            "p"
        } else {
            "r"
        },
    )
    .bool("relispartition", table.bounding_table().is_some())
    .bool(
        "relhassubclass",
        !table.partitions().is_empty() || source.catalog.child_tables(table.oid).next().is_some(),
    )
    .set("relpartbound", bound_text(&source.catalog, table).unwrap_or(Datum::Null))
    .bool("relispopulated", table.materialized.as_ref().is_none_or(|view| view.is_populated))
    .oid("reltype", table.oid)
    .bool("relhastriggers", has_triggers(source, table))
    .bool("relhasrules", table.materialized.is_some())
    .oid("relowner", table.owner)
    .oid("relam", if table.partitioning.is_some() { 0 } else { HEAP })
    .int2("relnatts", usize::from(table.next_column()))
    .int2("relchecks", table.checks.len())
    .bool("relhasindex", !table.indexes.is_empty())
}

/// In PostgreSQL, foreign keys have triggers too.
fn has_triggers(source: &Source<'_>, table: &TableDescriptor) -> bool {
    !(table.triggers.is_empty()
        && table.foreign_keys.is_empty()
        && source.catalog.references_to(table.oid).is_empty())
}

fn has_storage(relation: &Relation) -> bool {
    !matches!(relation, Relation::View(_))
        && relation.base_table().is_none_or(|table| table.partitioning.is_none())
}
