//! CREATE and ALTER EXTENSION.
//!
//! The functions and types of the supported extensions are built in. The row of an extension makes them visible.

use crate::common::defined::{self, Definable};
use crate::common::{comment, comment_rows, depend, lock, names, object_locks};
use crate::routine::trigger;
use crate::security::authorizer;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::txn::error::TxnError;
use shardforge_parser::ast::{CommentTarget, CreateExtension, ExtensionChange, Name};
use shardforge_pg_catalog::EXTENSIONS;
use shardforge_planner::catalog::address::{ObjectAddress, class};
use shardforge_planner::catalog::descriptor::FIRST_USER_OID;
use shardforge_planner::catalog::objects::ExtensionDescriptor;
use shardforge_planner::catalog::operator::OperatorDescriptor;
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_sql::store::rows;

pub(crate) async fn create(
    create: &CreateExtension,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let name = &create.name.text;
    let database = context.facts.database.oid;
    let catalog = context.open.catalog().await?;

    // `plpgsql` is always installed.
    if name == "plpgsql" || catalog.extensions(database).any(|known| known.name == *name) {
        let message = format!("extension \"{name}\" already exists");
        if !create.if_not_exists {
            return Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, message));
        }
        let notice = SqlError::new(sqlstate::DUPLICATE_OBJECT, format!("{message}, skipping"));
        context.notice(NoticeSeverity::Notice, notice);
        return Ok(());
    }
    let Some((.., summary)) = EXTENSIONS.iter().find(|(known, ..)| known == name) else {
        let message = format!("extension \"{name}\" is not available");
        let error =
            SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(create.name.position);
        return Err(error.hint("The view pg_available_extensions lists the extensions."));
    };
    // PostgreSQL does not mark these two as trusted.
    if matches!(name.as_str(), "bloom" | "pg_stat_statements")
        && !context.authority(&catalog).is_superuser()
    {
        let error = context.denied(format!("permission denied to create extension \"{name}\""));
        return Err(error.hint("Must be superuser to create this extension."));
    }

    // The schema must have no routine with the signature of a function of the extension.
    let schema = match &create.schema {
        Some(schema) => schema.text.clone(),
        None => names::schema_for_new(context, &catalog, &names::single(name))?,
    };
    if let Some((_, error)) = enter_schema(name, &schema, context).await? {
        return Err(error);
    }

    // Store the extension with its summary as the comment. The key of the row detects a concurrent CREATE.
    let oid = context.new_number().await?;
    let name = name.clone();
    let (dependents, members) = Default::default();
    let extension = ExtensionDescriptor { oid, database, name, schema, dependents, members };
    let name = &extension.name;
    match rows::insert_described(&context.open.txn, &extension).await {
        Err(TxnError::Duplicate { .. }) => {
            return Err(names::taken_concurrently("pg_extension_name_index", "pg_extension", name));
        }
        other => other?,
    }
    comment_rows::set(class::EXTENSION, oid, 0, (*summary).to_owned(), context).await
}

/// Holds the new schema of an extension. Returns a routine or operator in it that repeats a member, and the error for that.
async fn enter_schema(
    extension: &str,
    schema: &str,
    context: &ExecContext,
) -> Result<Option<(ObjectAddress, SqlError)>, SqlError> {
    fn repeated<D: Definable>(
        catalog: &Catalog,
        database: u32,
        schema: &str,
        extension: &str,
    ) -> Option<(ObjectAddress, SqlError)> {
        let mut all = catalog.all_defined::<D>(database);
        let found = all
            .find(|object| object.summary().schema == schema && object.repeats_member(extension))?;
        Some((found.summary().address, found.already_exists()))
    }
    names::hold_schema(context, schema).await?;
    let catalog = context.open.catalog().await?;
    let database = context.facts.database.oid;
    let routine = repeated::<RoutineDescriptor>(&catalog, database, schema, extension);
    Ok(routine.or_else(|| repeated::<OperatorDescriptor>(&catalog, database, schema, extension)))
}

pub(crate) async fn alter(
    name: &Name,
    change: &ExtensionChange,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let before = context.open.catalog().await?;
    let database = context.facts.database.oid;

    // DEPENDS ON EXTENSION needs an object that the role owns.
    let object = if let ExtensionChange::Dependent(_, target, _) = change {
        Some(owned(target, &before, context)?)
    } else {
        None
    };

    // Lock the extension, and change a copy of its descriptor.
    let find = |catalog: &Catalog| {
        Ok(catalog.extensions(database).find(|extension| extension.name == name.text).cloned())
    };
    let Some(locked) = lock::bind(context, find).await? else {
        return Err(SqlError::new(
            sqlstate::UNDEFINED_OBJECT,
            format!("extension \"{name}\" does not exist"),
        ));
    };
    let catalog = context.open.catalog().await?;
    let mut new = (*locked.value).clone();
    let version = EXTENSIONS
        .iter()
        .find(|available| available.0 == name.text)
        .map_or("", |available| available.1);
    match change {
        // Each extension has only one version.
        ExtensionChange::Update(Some(to)) if to != version => {
            let message = format!(
                "extension \"{name}\" has no update path from version \"{version}\" to version \"{to}\""
            );
            return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
        }
        ExtensionChange::Update(_) => names::notice(
            context,
            format!("version \"{version}\" of extension \"{name}\" is already installed"),
        ),
        ExtensionChange::Schema(to) => {
            if !new.members.is_empty() {
                return Err(SqlError::unsupported(
                    "SET SCHEMA for an extension with added members",
                )
                .hint("Remove them with ALTER EXTENSION … DROP first."));
            }
            if let Some((repeated, _)) = enter_schema(&name.text, &to.text, context).await? {
                let shown = depend::describe(context, &catalog, repeated);
                let shown = shown.replacen(&format!("{to}."), "", 1);
                let message = format!("{shown} already exists in schema \"{to}\"");
                return Err(SqlError::new(sqlstate::DUPLICATE_FUNCTION, message));
            }
            new.schema.clone_from(&to.text);
        }
        ExtensionChange::Member(target, adds) => {
            Box::pin(change_member(&mut new, target, *adds, context)).await?
        }
        ExtensionChange::Dependent(.., depends) => {
            // Also drop the entries of objects that no longer exist.
            let existing = catalog.added_to(&new);
            new.dependents.retain(|oid| {
                Some(*oid) != object && existing.iter().any(|edge| edge.dependent.oid() == *oid)
            });
            new.dependents.extend(object.filter(|_| *depends));
        }
    }
    rows::replace(&context.open.txn, &locked, &new).await?;
    context.open.catalog_changed();
    Ok(())
}

/// Returns the object with an OID, if its kind can be a member of an extension.
fn member(catalog: &Catalog, database: u32, oid: u32) -> Option<ObjectAddress> {
    match catalog.address(oid) {
        _ if oid < FIRST_USER_OID => None,
        Some(ObjectAddress::Part(..)) => None,
        Some(ObjectAddress::Relation(_)) if catalog.schema_of(oid)?.starts_with("pg_temp_") => None,
        Some(address) => Some(address),
        None => catalog
            .schemas(database)
            .any(|schema| schema.oid == oid)
            .then_some(ObjectAddress::Schema(oid)),
    }
}

/// Excludes a DROP of an object, and its addition to another extension. Returns its OID and the number of its part.
async fn lock_member(
    target: &CommentTarget,
    context: &ExecContext,
) -> Result<(u32, u32), SqlError> {
    let mut locked = None;
    // After a wait, the name may belong to another object.
    for _ in 0..lock::BINDS_MAX {
        let (_, oid, part) = comment::locate(target, &*context.open.catalog().await?, context)?;
        if locked.replace(oid) == Some(oid) {
            return Ok((oid, part));
        }
        object_locks::exclude_references(context, &[oid]).await?;
        lock::see_dependents(context).await?;
    }
    Err(lock::changed_too_often())
}

/// Adds or removes a member. The role must own it.
async fn change_member(
    extension: &mut ExtensionDescriptor,
    target: &CommentTarget,
    adds: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let (oid, part) = lock_member(target, context).await?;

    // Only a whole object can be a member.
    let catalog = context.open.catalog().await?;
    let database = extension.database;
    let Some(object) = member(&catalog, database, oid).filter(|_| part == 0) else {
        let message = "cannot add an object of this type to an extension";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    };

    // An object belongs to at most one extension, and the schema of an extension cannot be its member.
    let holder = catalog.extensions(database).find(|candidate| candidate.members.contains(&oid));
    let shown = depend::describe(context, &catalog, object);
    let name = &extension.name;
    let is_home =
        catalog.schema(database, &extension.schema).is_some_and(|schema| schema.oid == oid);
    let message = match (adds, holder, extension.members.binary_search(&oid)) {
        (true, Some(holder), _) => {
            format!("{shown} is already a member of extension \"{}\"", holder.name)
        }
        (true, None, _) if is_home => {
            let schema = &extension.schema;
            format!(
                "cannot add schema \"{schema}\" to extension \"{name}\" because the schema contains the extension"
            )
        }
        (true, None, Ok(at) | Err(at)) => {
            extension.members.insert(at, oid);
            return Ok(());
        }
        (false, _, Ok(at)) => {
            extension.members.remove(at);
            return Ok(());
        }
        (false, _, Err(_)) => format!("{shown} is not a member of extension \"{name}\""),
    };
    Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
}

/// Returns the OID of the object in DEPENDS ON EXTENSION. The role must own it.
fn owned(
    object: &CommentTarget,
    catalog: &Catalog,
    context: &ExecContext,
) -> Result<u32, SqlError> {
    let relation =
        |name| names::find(context, catalog, name)?.ok_or_else(|| names::undefined(name));
    let oid = match object {
        CommentTarget::Routine(name) => defined::find(name, context, catalog)?.oid(),
        CommentTarget::Trigger(name, on) => {
            let table =
                catalog.table_or_view(relation(on)?.oid()).ok_or_else(|| names::undefined(on))?;
            table.triggers[trigger::find(table, name)?].oid
        }
        CommentTarget::Object(kind, name) => match (relation(name)?, names::word(*kind)) {
            (relation, _) if relation.index().is_some_and(|index| index.constraint) => {
                return Err(SqlError::unsupported(
                    "DEPENDS ON EXTENSION for the index of a constraint",
                ));
            }
            (relation, word) if names::kind_of(relation) == word => relation.oid(),
            (relation, word) => return Err(names::wrong_kind(word, relation)),
        },
        _ => return Err(SqlError::unsupported("DEPENDS ON EXTENSION for this object")), // not parsed
    };
    authorizer::authorize_comment(context, catalog, object, oid).map(|()| oid)
}
