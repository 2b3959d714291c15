//! Collations in the system views.

use std::sync::OnceLock;

use super::functions::Outcome;
use super::line::Line;
use super::rows::Source;
use crate::context::execution::ExecContext;
use shardforge_base::auth::principal::SUPERUSER_OID;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{Name, ObjectName};
use shardforge_planner::bind::deparse::split_name;
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::collation::{
    BUILT_IN_COLLATIONS, CollationDefinition, DEFAULT_COLLATION,
};
use shardforge_planner::catalog::routine_form::RoutineForm;
use shardforge_planner::catalog::snapshot::PG_CATALOG;
use shardforge_value::collation::COLLATOR_VERSION;
use shardforge_value::datum::{Datum, Row};

/// `pg_collation`
pub(super) fn collations(source: &Source<'_>) -> Vec<Row> {
    // Tools join this table for the columns of each table.
    static BUILT_IN: OnceLock<Vec<Row>> = OnceLock::new();
    let line = |oid: u32, [schema, name]: [&str; 2], owner: u32, own: &CollationDefinition| {
        let is_portable = own.is_icu || matches!(oid, DEFAULT_COLLATION | 950 | 951);
        let line = source
            .line()
            .oid("oid", oid)
            .text("collname", name)
            .oid("collnamespace", source.namespace(schema))
            .oid("collowner", owner)
            .bool("collisdeterministic", own.is_deterministic)
            .int4("collencoding", if is_portable { -1 } else { super::cluster::UTF8 })
            .set(
                "collversion",
                own.tag.as_ref().map_or(Datum::Null, |_| Datum::text(COLLATOR_VERSION)),
            );
        match &own.locales {
            _ if oid == DEFAULT_COLLATION => line.text("collprovider", "d"),
            [locale, _] if own.is_icu => {
                line.text("collprovider", "i").text("colliculocale", locale)
            }
            [order, letters] => {
                line.text("collprovider", "c").text("collcollate", order).text("collctype", letters)
            }
        }
        .done()
    };
    let built_in = BUILT_IN.get_or_init(|| {
        BUILT_IN_COLLATIONS
            .iter()
            .map(|(oid, (name, own))| line(*oid, [PG_CATALOG, name], SUPERUSER_OID, own))
            .collect()
    });
    let wanted =
        BUILT_IN_COLLATIONS.keys().zip(built_in).filter(|(oid, _)| source.wants("oid", **oid));
    let of_users = source.catalog.routines(source.database).filter_map(|own| match &own.form {
        RoutineForm::Collation(definition) => {
            Some(line(own.oid, [&own.schema, &own.name], own.owner, definition))
        }
        _ => None,
    });
    wanted.map(|(_, row)| row.clone()).chain(of_users).collect()
}

/// Adds a collation to a row of `information_schema`, unless it is the default.
pub(super) fn with_collation(line: Line, source: &Source<'_>, collation: Option<u32>) -> Line {
    let Some(oid) = collation else { return line };
    line.text("collation_catalog", &source.context.facts.database.name)
        .text("collation_schema", source.catalog.routine(oid).map_or(PG_CATALOG, |own| &own.schema))
        .text("collation_name", source.catalog.collation_name(collation))
}

/// `pg_collation_is_visible`
pub(super) fn collation_is_visible(context: &ExecContext, oid: u32) -> Outcome {
    Ok(has_no_schema(super::scope(context, &*context.catalog()?).shown_collation(oid)))
}

fn has_no_schema(shown: Option<String>) -> Datum {
    shown.map_or(Datum::Null, |name| Datum::Bool(split_name(&name).len() == 1))
}

/// Converts a string to a name. Fails with 42501 if the role may not use its schema.
pub(super) fn parsed_name(context: &ExecContext, text: &str) -> Result<ObjectName, SqlError> {
    let (parts, catalog) = (split_name(text), context.catalog()?);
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
    Ok(ObjectName { parts: parts.iter().map(|part| Name::new(part, true, 0)).collect() })
}
