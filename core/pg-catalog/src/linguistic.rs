//! Collations and the objects of text search in the system views.

use std::rc::Rc;
use std::sync::OnceLock;

use crate::functions::Outcome;
use crate::row_builder::RowBuilder;
use crate::rows::Source;
use shardforge_base::auth::principal::SUPERUSER_OID;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::ObjectName;
use shardforge_planner::bind::deparse::{object_name, quoted, split_name};
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::collation::{
    BUILT_IN_COLLATIONS, CollationDefinition, CollationDescriptor, DEFAULT_COLLATION,
};
use shardforge_planner::catalog::snapshot::PG_CATALOG;
use shardforge_planner::catalog::text_search::{
    ConfigurationDescriptor, DictionaryDescriptor, StoredMapping,
};
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::collation::COLLATOR_VERSION;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::search::configuration::{DEFAULT_PARSER, TextMapping, built_in_objects};
use shardforge_value::search::dictionary::{TEMPLATES, TextDictionary};
use shardforge_value::types::type_table::oid::REGCONFIG;

/// `pg_collation`
pub(crate) fn collations(source: &Source<'_>) -> impl Iterator<Item = Row> {
    // Tools join this table for the columns of each table.
    static BUILT_IN: OnceLock<Vec<Row>> = OnceLock::new();
    let line =
        move |oid: u32, [schema, name]: [&str; 2], owner: u32, definition: &CollationDefinition| {
            let is_portable = definition.is_icu || matches!(oid, DEFAULT_COLLATION | 950 | 951);
            let line = source
                .line()
                .oid("oid", oid)
                .text("collname", name)
                .oid("collnamespace", source.namespace(schema))
                .oid("collowner", owner)
                .bool("collisdeterministic", definition.is_deterministic)
                .int4("collencoding", if is_portable { -1 } else { super::cluster::UTF8 })
                .set(
                    "collversion",
                    definition.tag.as_ref().map_or(Datum::Null, |_| Datum::text(COLLATOR_VERSION)),
                );
            match &definition.locales {
                _ if oid == DEFAULT_COLLATION => line.text("collprovider", "d"),
                [locale, _] if definition.is_icu => {
                    line.text("collprovider", "i").text("colliculocale", locale)
                }
                [order, letters] => line
                    .text("collprovider", "c")
                    .text("collcollate", order)
                    .text("collctype", letters),
            }
            .done()
        };

    // The rows of the built-in collations are computed once. Those of users follow them.
    let built_in = BUILT_IN.get_or_init(|| {
        BUILT_IN_COLLATIONS
            .iter()
            .map(|(oid, (name, definition))| {
                line(*oid, [PG_CATALOG, name], SUPERUSER_OID, definition)
            })
            .collect()
    });
    let wanted =
        BUILT_IN_COLLATIONS.keys().zip(built_in).filter(move |(oid, _)| source.wants("oid", **oid));
    let of_users =
        source.catalog.all_defined::<CollationDescriptor>(source.database).map(move |collation| {
            line(
                collation.oid,
                [&collation.schema, &collation.name],
                collation.owner,
                &collation.definition,
            )
        });
    wanted.map(|(_, row)| row.clone()).chain(of_users)
}

/// Adds a collation to a row of `information_schema`, unless it is the default.
pub(crate) fn with_collation(
    line: RowBuilder,
    source: &Source<'_>,
    collation: Option<u32>,
) -> RowBuilder {
    let Some(oid) = collation else { return line };
    line.text("collation_catalog", &source.context.facts.database.name)
        .text(
            "collation_schema",
            source.catalog.summary(oid).map_or(PG_CATALOG, |collation| collation.schema),
        )
        .text("collation_name", source.catalog.collation_name(collation))
}

/// `pg_collation_is_visible`
pub(crate) fn collation_is_visible(context: &ExecContext, oid: u32) -> Outcome {
    Ok(has_no_schema(super::scope(context, &*context.catalog()?).shown_collation(oid)))
}

fn has_no_schema(shown: Option<String>) -> Datum {
    shown.map_or(Datum::Null, |name| Datum::Bool(split_name(&name).len() == 1))
}

/// Converts a string to a name. Fails with 42501 if the role may not use its schema.
pub(crate) fn parsed_name(context: &ExecContext, text: &str) -> Result<ObjectName, SqlError> {
    let parts = split_name(text);
    let catalog = context.catalog()?;
    match &parts[..] {
        [_] => {}
        [schema, _] => {
            let found = catalog
                .schema(context.facts.database.oid, schema)
                .ok_or_else(|| super::names::no_schema(schema))?;
            context.authorize(&catalog, Operation::Whole(privilege::USAGE), found.oid)?;
        }
        _ => return Err(SqlError::new(sqlstate::INVALID_NAME, "invalid name syntax")),
    }
    Ok(object_name(text))
}

/// `pg_ts_config_is_visible` and `pg_ts_dict_is_visible`
pub(crate) fn search_object_is_visible(context: &ExecContext, ty: u32, oid: u32) -> Outcome {
    Ok(has_no_schema(super::scope(context, &*context.catalog()?).shown_search_object(ty, oid)))
}

/// Returns the dictionaries of a configuration. The catalog keeps them.
pub(crate) fn mapping(context: &ExecContext, oid: u32) -> Result<Rc<TextMapping>, SqlError> {
    let catalog = context.catalog()?;
    let key = (oid, context.facts.database.oid);
    if let Some(known) =
        catalog.compiled.borrow().get(&key).and_then(|compiled| Rc::clone(compiled).downcast().ok())
    {
        return Ok(known);
    }
    let scope = super::scope(context, &catalog);
    let mut all = TextMapping::new();
    for (class, oids) in scope.mapping(oid)? {
        all.insert(
            class,
            oids.into_iter().map(|oid| scope.dictionary(oid)).collect::<Result<_, _>>()?,
        );
    }
    let all = Rc::new(all);
    catalog.compiled.borrow_mut().insert(key, all.clone());
    Ok(all)
}

/// Begins the row of an object of text search. Returns `None` if its extension is not installed.
fn named(source: &Source<'_>, prefix: &str, oid: u32, name: &str) -> Option<RowBuilder> {
    let scope = super::scope(source.context, &source.catalog);
    let of_user = source.catalog.summary(oid).map(|object| object.schema);
    let schema = of_user.or(scope.built_in_schema(oid))?;
    let row = source.line().oid("oid", oid).text(&format!("{prefix}name"), name);
    Some(row.oid(&format!("{prefix}namespace"), source.namespace(schema)))
}

/// `pg_ts_config`
pub(crate) fn configurations(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let row = move |oid: u32, name: &str, owner: u32| {
        let row = named(source, "cfg", oid, name)?;
        Some(row.oid("cfgowner", owner).oid("cfgparser", DEFAULT_PARSER).done())
    };
    let built_in =
        built_in_objects(REGCONFIG).map(move |(oid, name)| row(oid, &name, SUPERUSER_OID));
    let of_users = source.catalog.all_defined::<ConfigurationDescriptor>(source.database);
    let of_users = of_users.map(move |object| row(object.oid, &object.name, object.owner));
    built_in.chain(of_users).flatten()
}

/// `pg_ts_config_map`
pub(crate) fn mappings(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let scope = super::scope(source.context, &source.catalog);
    let built_in = built_in_objects(REGCONFIG)
        .map(move |(oid, _)| (oid, scope.mapping(oid).unwrap_or_default()));
    let of_users = source.catalog.all_defined::<ConfigurationDescriptor>(source.database);
    let of_users = of_users.map(|configuration| (configuration.oid, configuration.mapping.clone()));
    built_in.chain(of_users).flat_map(move |(oid, mapping): (u32, StoredMapping)| {
        mapping.into_iter().flat_map(move |(class, dictionaries)| {
            (1..).zip(dictionaries).map(move |(number, dictionary)| {
                let row = source.line().oid("mapcfg", oid).int4("maptokentype", class.into());
                row.int4("mapseqno", number).oid("mapdict", dictionary).done()
            })
        })
    })
}

/// `pg_ts_dict`
pub(crate) fn dictionaries(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let row = move |oid: u32,
                    name: &str,
                    owner: u32,
                    template: u32,
                    options: &[(String, String)]| {
        let options = options.iter().map(|(key, value)| format!("{key} = {}", quoted(value)));
        let text = Vec::from_iter(options).join(", ");
        let row = named(source, "dict", oid, name)?
            .oid("dictowner", owner)
            .oid("dicttemplate", template)
            .set("dictinitoption", if text.is_empty() { Datum::Null } else { Datum::text(&text) });
        Some(row.done())
    };
    let built_in = TextDictionary::built_in().map(move |object| {
        row(object.oid, &object.name(), SUPERUSER_OID, object.template, &object.options())
    });
    let of_users = source.catalog.all_defined::<DictionaryDescriptor>(source.database);
    let of_users = of_users.map(move |object| {
        row(object.oid, &object.name, object.owner, object.template, &object.options)
    });
    built_in.chain(of_users).flatten()
}

/// `pg_ts_parser`
pub(crate) fn parsers(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let functions =
        ["prsstart", "prstoken", "prsend", "prsheadline", "prslextype"].into_iter().zip(3717..);
    let row = named(source, "prs", DEFAULT_PARSER, "default");
    row.map(|row| functions.fold(row, |row, (column, oid)| row.oid(column, oid)).done()).into_iter()
}

/// `pg_ts_template`. PostgreSQL's functions of a template have the OIDs before its own.
pub(crate) fn templates(source: &Source<'_>) -> impl Iterator<Item = Row> {
    TEMPLATES.into_iter().filter_map(move |(oid, name)| {
        Some(
            named(source, "tmpl", oid, name)?
                .oid("tmplinit", oid - 2)
                .oid("tmpllexize", oid - 1)
                .done(),
        )
    })
}
