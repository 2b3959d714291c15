//! CREATE and DROP EXTENSION.
//!
//! The functions and types of the supported extensions are built in. The row of an extension makes them visible.

use super::names;
use crate::context::execution::ExecContext;
use crate::pg_catalog::EXTENSIONS;
use crate::protocol::NoticeSeverity;
use crate::store::rows;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::txn::error::TxnError;
use shardforge_parser::ast::{CreateExtension, ObjectName};
use shardforge_parser::{TextPart, respelled};
use shardforge_planner::catalog::lookup::extension_of;
use shardforge_planner::catalog::objects::ExtensionDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::stored::{HasStoredSql, StoredSql};
use shardforge_planner::catalog::system_table::Described;
use shardforge_value::functions::candidates;
use shardforge_value::types::DataType;
use std::collections::BTreeMap;

pub(super) async fn create(
    create: &CreateExtension,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let (name, database) = (&create.name.text, context.facts.database.oid);
    let catalog = context.open.catalog().await?;
    if name == "plpgsql" || catalog.extensions(database).any(|known| known.name == *name) {
        let message = format!("extension \"{name}\" already exists");
        if !create.if_not_exists {
            return Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, message));
        }
        let notice = SqlError::new(sqlstate::DUPLICATE_OBJECT, format!("{message}, skipping"));
        context.notice(NoticeSeverity::Notice, notice);
        return Ok(());
    }
    if !EXTENSIONS.iter().any(|(known, ..)| known == name) {
        let message = format!("extension \"{name}\" is not available");
        let error =
            SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(create.name.position);
        return Err(error.hint("The view pg_available_extensions lists the extensions."));
    }
    let schema = match &create.schema {
        Some(schema) => schema.text.clone(),
        None => names::schema_for_new(context, &catalog, &names::single(name))?,
    };
    names::hold_schema(context, &schema).await?;
    let oid = context.new_number().await?;
    let extension = ExtensionDescriptor { oid, database, name: name.clone(), schema };
    match rows::insert_described(&context.open.txn, &extension).await {
        Err(TxnError::Duplicate { .. }) => {
            let message = format!("extension \"{name}\" already exists");
            return Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, message));
        }
        other => other?,
    }
    context.open.catalog_changed();
    Ok(())
}

pub(super) async fn drop(
    name: &ObjectName,
    if_exists: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let mut extensions = catalog.extensions(context.facts.database.oid);
    let Some(extension) = extensions.find(|known| known.name == name.name().text) else {
        let message = format!("extension \"{name}\" does not exist");
        if !if_exists {
            return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message));
        }
        let notice = SqlError::new(sqlstate::SUCCESS, format!("{message}, skipping"));
        context.notice(NoticeSeverity::Notice, notice);
        return Ok(());
    };
    if let Some(object) = dependent(&catalog, extension) {
        let message = format!("cannot drop extension {name} because other objects depend on it");
        return Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
            .hint(format!("First remove its types and functions from {object}.")));
    }
    context.open.change_catalog()?;
    let (txn, wait) = (&context.open.txn, context.facts.wait);
    rows::remove(txn, ExtensionDescriptor::TABLE, extension.key(), wait).await?;
    context.open.catalog_changed();
    Ok(())
}

/// Returns the name of a table, view or routine whose definition names a type or function of an extension.
fn dependent<'a>(catalog: &'a Catalog, extension: &ExtensionDescriptor) -> Option<&'a String> {
    let is_own = |oid: u32| extension_of(oid) == Some(extension.name.as_str());
    let uses = |stored: &StoredSql| {
        let (resolved, mut is_found) = (&stored.resolved, false);
        respelled(&stored.text, &BTreeMap::new(), |part| {
            is_found |= match part {
                TextPart::Function(name)
                    if !resolved
                        .routines
                        .contains_key(&(name.position(), name.name().text.clone())) =>
                {
                    candidates(&name.name().text).first().is_some_and(|def| is_own(def.oid))
                }
                TextPart::Type(name) => {
                    DataType::from_sql_name(&name.name().text, &[]).is_ok_and(|ty| is_own(ty.oid()))
                }
                _ => false, // names nothing that is built in
            };
            None
        });
        is_found
    };
    let table = catalog.tables(extension.database).find(|own| {
        own.columns.iter().any(|column| is_own(column.ty.oid()))
            || own
                .indexes
                .iter()
                .filter_map(|index| index.options.vector_class())
                .any(|class| is_own(class.oid))
            || own
                .indexes
                .iter()
                .any(|index| index.options.method.as_ref() == Some(&extension.name))
            || (***own).clone().stored_mut().into_iter().any(|text| uses(text))
    });
    let view = catalog.views(extension.database).find(|own| uses(&own.query));
    let routine = catalog.routines(extension.database).find(|own| {
        is_own(own.returns.oid())
            || own.form.parts().any(is_own)
            || own.parameters.iter().any(|own| is_own(own.ty.oid()))
    });
    table.map(|own| &own.name).or(view.map(|own| &own.name)).or(routine.map(|own| &own.name))
}
