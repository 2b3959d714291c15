//! CREATE and DROP EXTENSION.
//!
//! The functions of the supported extensions always exist, so an extension is only a name in the catalog.

use super::names;
use crate::context::execution::ExecContext;
use crate::pg_catalog::EXTENSIONS;
use crate::protocol::NoticeSeverity;
use crate::store::rows;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::txn::error::TxnError;
use shardforge_parser::ast::{CreateExtension, ObjectName};
use shardforge_planner::catalog::objects::ExtensionDescriptor;
use shardforge_planner::catalog::system_table::Described;
use shardforge_value::types::DataType;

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
    let is_own = |ty: &DataType| ty.element().as_ref().unwrap_or(ty).base_name() == extension.name;
    if let Some(table) = catalog
        .tables(extension.database)
        .find(|table| table.columns.iter().any(|column| is_own(&column.ty)))
    {
        let message = format!("cannot drop extension {name} because other objects depend on it");
        return Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
            .hint(format!("First drop the columns of table {} that have its type.", table.name)));
    }
    context.open.change_catalog()?;
    let (txn, wait) = (&context.open.txn, context.facts.wait);
    rows::remove(txn, ExtensionDescriptor::TABLE, extension.key(), wait).await?;
    context.open.catalog_changed();
    Ok(())
}
