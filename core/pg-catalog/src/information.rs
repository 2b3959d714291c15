//! Views of the standard's `information_schema`.

use std::rc::Rc;

use crate::properties::view_is_updatable;
use crate::relations::{each_index, each_sequence, owner};
use crate::row_builder::RowBuilder;
use crate::rows::Source;
use crate::{definition, references};
use shardforge_base::auth::privilege;
use shardforge_parser::ast::TriggerKind;
use shardforge_planner::bind::updatable_columns;
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::descriptor::{
    ColumnDescriptor, Generated, SequenceDescriptor, TableDescriptor,
};
use shardforge_planner::catalog::objects::{SchemaDescriptor, TypeShape, ViewDescriptor};
use shardforge_sql::context::temporary::is_temporary;
use shardforge_value::datum::Datum;
use shardforge_value::datum::Row;
use shardforge_value::types::DataType;
use shardforge_value::types::compound::CompoundType;
use shardforge_value::types::precision::TimePrecision;

pub(crate) fn table_constraints(source: &Source<'_>) -> impl Iterator<Item = Row> {
    constraints(source).chain(references::table_constraints(source))
}

pub(crate) fn key_column_usage(source: &Source<'_>) -> impl Iterator<Item = Row> {
    key_columns(source).chain(references::key_columns(source))
}

pub(crate) fn constraint_column_usage(source: &Source<'_>) -> impl Iterator<Item = Row> {
    used_columns(source).chain(references::column_usage(source))
}

fn database<'a>(source: &'a Source<'_>) -> &'a str {
    &source.context.facts.database.name
}

pub(crate) fn tables(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let kind = |schema: &str, permanent: &'static str| {
        if is_temporary(schema) { "LOCAL TEMPORARY" } else { permanent }
    };
    let line = move |table: &Rc<TableDescriptor>| {
        let mut line = source.line();
        if let Some(known) = table.of_type.and_then(|oid| source.catalog.type_by_oid(oid)) {
            let definition = &known.descriptor.definition;
            line = line
                .text("user_defined_type_catalog", database(source))
                .text("user_defined_type_schema", &definition.schema)
                .text("user_defined_type_name", &definition.name);
        }
        line.text("table_catalog", database(source))
            .text("table_schema", &table.schema)
            .text("table_name", &table.name)
            .text("table_type", kind(&table.schema, "BASE TABLE"))
            .text("is_insertable_into", "YES")
            .text("is_typed", answer(table.of_type.is_some()))
            .done()
    };
    let view = move |view: &Rc<ViewDescriptor>| {
        source
            .line()
            .text("table_catalog", database(source))
            .text("table_schema", &view.schema)
            .text("table_name", &view.name)
            .text("table_type", kind(&view.schema, "VIEW"))
            .text("is_insertable_into", updatable(source, view))
            .text("is_typed", "NO")
            .done()
    };
    // The standard shows no temporary tables of other sessions.
    let is_shown = move |schema: &str| {
        !is_temporary(schema) || schema == source.context.facts.temporary.schema()
    };

    // Materialized views are not listed.
    let tables = source
        .tables()
        .filter(move |table| is_shown(&table.schema) && table.materialized.is_none());
    let views = source.views().filter(move |view| is_shown(&view.schema));
    tables.map(line).chain(views.map(view))
}

fn updatable(source: &Source<'_>, view: &Rc<ViewDescriptor>) -> &'static str {
    definition::charge_query(view);
    if view_is_updatable(source.context, &source.catalog, view) { "YES" } else { "NO" }
}

pub(crate) fn views(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |view: &Rc<ViewDescriptor>| {
        source
            .line()
            .text("table_catalog", database(source))
            .text("table_schema", &view.schema)
            .text("table_name", &view.name)
            .set(
                "view_definition",
                match source.permits(Operation::Own, view.oid) {
                    true => {
                        Datum::text(&definition::view(source.context, &source.catalog, view, false))
                    }
                    false => Datum::Null,
                },
            )
            .text(
                "check_option",
                &view.settings.option("check_option").unwrap_or("none").to_uppercase(),
            )
            .text("is_updatable", updatable(source, view))
            .text("is_insertable_into", updatable(source, view))
            .text("is_trigger_updatable", answer(view.settings.replaces(TriggerKind::UPDATE)))
            .text("is_trigger_deletable", answer(view.settings.replaces(TriggerKind::DELETE)))
            .text("is_trigger_insertable_into", answer(view.settings.replaces(TriggerKind::INSERT)))
            .done()
    };
    source.views().map(line)
}

pub(crate) fn columns(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let tables = source.tables().filter(|table| table.materialized.is_none());
    let of_tables = tables.flat_map(move |table| {
        table.columns.iter().map(move |column| {
            let text = definition::default(source.context, table, column, false);
            let at = usize::from(column.id);
            let line = column_row(source, &table.schema, &table.name, at, text, column);
            identity(source, table, column).into_iter().fold(line, with_identity).done()
        })
    });
    of_tables.chain(source.views().flat_map(move |view| view_columns(source, view)))
}

fn view_columns(source: &Source<'_>, view: &Rc<ViewDescriptor>) -> impl Iterator<Item = Row> {
    let mut table = view.as_table();
    let scope = super::scope(source.context, &source.catalog);
    let rules = super::types::view_rules(source, view);
    table.columns.iter_mut().zip(&*rules).for_each(|(column, rules)| column.rules = *rules);
    let table = Rc::new(table);
    definition::charge_query(view);
    let updatable = updatable_columns(view, None, &scope);
    (0..table.columns.len()).map(move |at| {
        let column = &table.columns[at];
        let text = definition::default(source.context, &table, column, false);
        let line = column_row(source, &view.schema, &view.name, at, text, column);
        line.text("is_updatable", answer(updatable.as_ref().is_some_and(|all| all[at]))).done()
    })
}

/// Returns the sequence of an identity column.
fn identity<'a>(
    source: &'a Source<'_>,
    table: &TableDescriptor,
    column: &ColumnDescriptor,
) -> Option<&'a SequenceDescriptor> {
    column.generated?;
    let sequence = source
        .catalog
        .sequences_of(table.oid)
        .find(|sequence| sequence.owned_by == Some((table.oid, column.id)))?;
    Some(sequence)
}

fn with_identity(line: RowBuilder, sequence: &SequenceDescriptor) -> RowBuilder {
    line.text("identity_start", &sequence.start.to_string())
        .text("identity_increment", &sequence.increment.to_string())
        .text("identity_minimum", &sequence.min.to_string())
        .text("identity_maximum", &sequence.max.to_string())
        .text("identity_cycle", answer(sequence.cycle))
}

/// Returns the precision of a type, its radix, and the scale.
fn number_limits(ty: &DataType) -> (Option<i32>, Option<i32>, Option<i32>) {
    match ty {
        DataType::Int2 => (Some(16), Some(2), Some(0)),
        DataType::Int4 => (Some(32), Some(2), Some(0)),
        DataType::Int8 => (Some(64), Some(2), Some(0)),
        DataType::Float4 => (Some(24), Some(2), None),
        DataType::Float8 => (Some(53), Some(2), None),
        DataType::Numeric { precision } => (
            precision.map(|(precision, _)| i32::from(precision)),
            Some(10),
            precision.map(|(_, scale)| i32::from(scale)),
        ),
        _ => (None, None, None), // not a number
    }
}

fn column_row(
    source: &Source<'_>,
    schema: &str,
    table: &str,
    at: usize,
    default: Option<String>,
    column: &ColumnDescriptor,
) -> RowBuilder {
    let is_identity = column.generated.is_some() && !column.is_computed();

    // The stored expression of a generated column is not a default. An identity column shows neither.
    let text = default.as_deref().map_or(Datum::Null, Datum::text);
    let (default, expression) = match (is_identity, column.is_computed()) {
        (true, _) => (Datum::Null, Datum::Null),
        (_, true) => (Datum::Null, text),
        (..) => (text, Datum::Null),
    };
    let number = |value: Option<i32>| value.map_or(Datum::Null, Datum::Int4);

    // A character takes up to 4 bytes. A string without a length has up to 1 GB.
    let length = match &column.ty {
        DataType::Varchar(Some(n))
        | DataType::Char(Some(n))
        | DataType::Compound(CompoundType { length: Some(n), .. }) => i32::try_from(*n).ok(),
        _ => None, // without a length
    };
    let (precision, radix, scale) = number_limits(&column.ty);
    let is_string = matches!(column.ty, DataType::Text | DataType::Varchar(_) | DataType::Char(_));
    let octets = is_string.then(|| length.map_or(1 << 30, |n| n.saturating_mul(4)));

    // NOT NULL on a domain applies to its columns too.
    let domain = column.rules.domain.and_then(|oid| {
        source
            .catalog
            .type_by_oid(oid)
            .filter(|user_type| user_type.descriptor.definition.oid == oid)
    });
    let is_required = domain
        .is_some_and(|user_type| matches!(&user_type.descriptor.shape, TypeShape::Domain(definition) if definition.not_null));

    let generation = match column.generated {
        Some(Generated::Always) => Datum::text("ALWAYS"),
        Some(Generated::ByDefault) => Datum::text("BY DEFAULT"),
        Some(Generated::Stored) | None => Datum::Null,
    };
    super::linguistic::with_collation(typed_line(source, column), source, column.tuning.collation)
        .text("table_catalog", database(source))
        .text("table_schema", schema)
        .text("table_name", table)
        .text("column_name", &column.name)
        .int4("ordinal_position", i32::try_from(at + 1).unwrap_or(i32::MAX))
        .set("column_default", default)
        .text("is_nullable", answer(column.nullable && !is_required))
        .text("is_self_referencing", "NO")
        .text("identity_cycle", "NO")
        .text("udt_catalog", database(source))
        .text("udt_name", &column.ty.typname())
        .set("character_maximum_length", number(length))
        .set("character_octet_length", number(octets))
        .set("numeric_precision", number(precision))
        .set("numeric_precision_radix", number(radix))
        .set("numeric_scale", number(scale))
        .set("interval_precision", Datum::Null)
        .set("maximum_cardinality", Datum::Null)
        .text("dtd_identifier", &(at + 1).to_string())
        .text("is_identity", if is_identity { "YES" } else { "NO" })
        .set("identity_generation", generation)
        .text("is_generated", if column.is_computed() { "ALWAYS" } else { "NEVER" })
        .set("generation_expression", expression)
        .text("is_updatable", "YES")
}

pub(crate) fn schemata(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |schema: Rc<SchemaDescriptor>| {
        source
            .line()
            .text("catalog_name", database(source))
            .text("schema_name", &schema.name)
            .text("schema_owner", &owner(source, schema.owner))
            .done()
    };
    let usable = Operation::Whole(privilege::USAGE | privilege::CREATE);
    source
        .catalog
        .schemas(source.database)
        .filter(move |schema| source.permits(usable, schema.oid))
        .map(line)
}

pub(crate) fn sequences(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |sequence: &SequenceDescriptor| {
        let bits = match sequence.ty {
            DataType::Int2 => 16,
            DataType::Int4 => 32,
            _ => 64, // bigint
        };
        source
            .line()
            .text("sequence_catalog", database(source))
            .text("sequence_schema", &sequence.schema)
            .text("sequence_name", &sequence.name)
            .text("data_type", &sequence.ty.base_name())
            .int4("numeric_precision", bits)
            .int4("numeric_precision_radix", 2)
            .int4("numeric_scale", 0)
            .text("start_value", &sequence.start.to_string())
            .text("minimum_value", &sequence.min.to_string())
            .text("maximum_value", &sequence.max.to_string())
            .text("increment", &sequence.increment.to_string())
            .text("cycle_option", if sequence.cycle { "YES" } else { "NO" })
            .done()
    };
    let generated =
        move |(table, column)| source.catalog.table_by_oid(table)?.column_by_id(column)?.generated;
    each_sequence(source)
        .filter(move |sequence| sequence.owned_by.and_then(generated).is_none())
        .map(line)
}

fn constraints(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |table: &TableDescriptor, name: &str, kind: &str| {
        source
            .line()
            .text("constraint_catalog", database(source))
            .text("constraint_schema", &table.schema)
            .text("constraint_name", name)
            .text("table_catalog", database(source))
            .text("table_schema", &table.schema)
            .text("table_name", &table.name)
            .text("constraint_type", kind)
            .text("is_deferrable", "NO")
            .text("initially_deferred", "NO")
            .text("enforced", "YES")
    };
    source.tables().flat_map(move |table| {
        let keys = table.indexes.iter().filter(|index| index.constraint && index.is_key());
        let keys = keys.map(move |index| {
            let kind = if index.is_declared_key() { "PRIMARY KEY" } else { "UNIQUE" };
            let options = &index.options;
            let distinct = if index.is_declared_key() {
                Datum::Null
            } else {
                Datum::text(answer(!options.nulls_equal))
            };
            line(table, &index.name, kind)
                .text("is_deferrable", answer(options.deferred.is_some()))
                .text("initially_deferred", answer(options.deferred == Some(true)))
                .set("nulls_distinct", distinct)
        });
        let checks = table.checks.iter().map(move |check| line(table, &check.name, "CHECK"));
        // As in PostgreSQL, each NOT NULL column appears as a CHECK constraint.
        let not_null = table.columns.iter().filter(|column| !column.nullable);
        let not_null =
            not_null.map(move |column| line(table, &not_null_name(source, table, column), "CHECK"));
        keys.chain(checks).chain(not_null).map(RowBuilder::done)
    })
}

/// Returns the name that the standard's views give to a NOT NULL constraint.
fn not_null_name(
    source: &Source<'_>,
    table: &TableDescriptor,
    column: &ColumnDescriptor,
) -> String {
    let schema = source.namespace(&table.schema);
    format!("{schema}_{}_{}_not_null", table.oid, column.id + 1)
}

/// Returns the columns of all constraints, except for NOT NULL.
fn used_columns(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |table: &TableDescriptor, column: &str, name: &str| {
        source
            .line()
            .text("table_catalog", database(source))
            .text("table_schema", &table.schema)
            .text("table_name", &table.name)
            .text("column_name", column)
            .text("constraint_catalog", database(source))
            .text("constraint_schema", &table.schema)
            .text("constraint_name", name)
            .done()
    };
    source.tables().flat_map(move |table| {
        table.checks.iter().flat_map(move |check| {
            let columns = check.columns.iter().filter_map(move |id| table.column_by_id(*id));
            columns.map(move |column| line(table, &column.name, &check.name))
        })
    })
}

fn key_columns(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let keys = each_index(source).filter(|(_, index)| index.constraint && index.is_key());
    keys.flat_map(move |(table, index)| {
        index.columns.iter().enumerate().map(move |(at, key)| {
            let column = &table.columns[usize::from(key.column)];
            source
                .line()
                .text("constraint_catalog", database(source))
                .text("constraint_schema", &table.schema)
                .text("constraint_name", &index.name)
                .text("table_catalog", database(source))
                .text("table_schema", &table.schema)
                .text("table_name", &table.name)
                .text("column_name", &column.name)
                .int4("ordinal_position", i32::try_from(at + 1).unwrap_or(i32::MAX))
                .set("position_in_unique_constraint", Datum::Null)
                .done()
        })
    })
}

/// Begins a row of `columns` with the kind, schema, domain and precision of a column's type.
fn typed_line(source: &Source<'_>, column: &ColumnDescriptor) -> RowBuilder {
    let ty = &column.ty;
    let scope = super::scope(source.context, &source.catalog);
    let defined = |oid: Option<u32>| {
        source.catalog.type_by_oid(oid?).map(|known| &known.descriptor.definition)
    };

    // Only the types of users and extensions have their own schema.
    let schema = defined(ty.user_oid())
        .map(|definition| definition.schema.as_str())
        .or(scope.extension_schema(ty.oid()));
    let kind = match ty {
        DataType::Array(_) => "ARRAY".into(),
        _ if schema.is_some() => "USER-DEFINED".into(),
        _ => ty.base_name(),
    };

    // Times and intervals have 6 fractional digits unless they declare a precision.
    let precision = source.catalog.precision_of(column.rules);
    let fields =
        precision.filter(|precision| *ty == DataType::Interval && precision.fields().is_some());
    let digits = match ty.category() {
        _ if *ty == DataType::Date => Datum::Int4(0),
        b'D' | b'T' => Datum::Int4(precision.and_then(TimePrecision::digits).unwrap_or(6).into()),
        _ => Datum::Null,
    };
    let line = source
        .line()
        .text("data_type", &kind)
        .text("udt_schema", schema.unwrap_or("pg_catalog"))
        .set(
            "interval_type",
            fields.map_or(Datum::Null, |precision| {
                Datum::text(precision.suffix().to_uppercase().trim())
            }),
        )
        .set("datetime_precision", digits);
    match defined(column.rules.domain).filter(|domain| Some(domain.oid) == column.rules.domain) {
        Some(domain) => line
            .text("domain_catalog", database(source))
            .text("domain_schema", &domain.schema)
            .text("domain_name", &domain.name),
        None => line,
    }
}

fn answer(truth: bool) -> &'static str {
    if truth { "YES" } else { "NO" }
}
