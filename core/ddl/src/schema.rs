//! CREATE, ALTER and DROP SCHEMA.

use std::rc::Rc;

use crate::common::{defined, lock, names};
use shardforge_base::auth::principal::SUPERUSER_OID;
use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_parser::ast::{CreateSchema, Name, ObjectChange, ObjectStatement, Statement};
use shardforge_planner::catalog::defined::SummaryChange;
use shardforge_planner::catalog::objects::{SchemaDescriptor, TypeDescriptor};
use shardforge_planner::catalog::snapshot::{Catalog, INFORMATION_SCHEMA, PG_CATALOG, Relation};
use shardforge_planner::catalog::system_table::{Descriptor, SystemTable, schema_key};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_sql::store::rows;

const INVALID_SCHEMA_DEFINITION: SqlState = SqlState::new("42P15");

pub(crate) async fn create(create: &CreateSchema, context: &ExecContext) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let owner = match &create.owner {
        Some(role) => names::role(context, &catalog, role)?,
        None => Rc::clone(&context.facts.user),
    };
    let name = create.name.as_ref().map_or(&owner.name, |name| &name.text);
    check_name(name)?;
    let is_visible = catalog.schema(context.facts.database.oid, name).is_some();
    if is_visible || lock(context, name).await?.is_some() {
        let exists = already_exists(name);
        if !create.if_not_exists {
            return Err(exists);
        }
        let notice = SqlError::new(exists.state, format!("{}, skipping", exists.message));
        context.notice(NoticeSeverity::Notice, notice);
        return Ok(());
    }
    let schema = SchemaDescriptor {
        oid: context.new_number().await?,
        database: context.facts.database.oid,
        name: name.clone(),
        owner: owner.oid,
        exists: true,
    };
    write(context, &schema).await
}

/// Returns the context for a statement within CREATE SCHEMA. It has the owner of the schema as its role, and searches the schema first.
pub(crate) async fn context_of(
    create: &CreateSchema,
    element: &Statement,
    context: &ExecContext,
) -> Result<ExecContext, SqlError> {
    let catalog = context.open.catalog().await?;
    let mut inner = context.child(Rc::from([]));
    if let Some(role) = &create.owner {
        let owner = names::role(context, &catalog, role)?.oid;
        inner.derive(|security| security.with_owner(&catalog, owner));
    }
    let schema = create.name.as_ref().map_or(&inner.facts.user.name, |name| &name.text).clone();
    let name = match element {
        Statement::CreateTable(create_table) => Some(&create_table.name),
        Statement::CreateView(create_view) => Some(&create_view.name),
        Statement::CreateSequence(create_sequence) => Some(&create_sequence.name),
        Statement::CreateIndex(create_index) if !create_index.concurrently => {
            Some(&create_index.table)
        }
        Statement::Object(object_statement) => match &**object_statement {
            ObjectStatement::CreateTrigger(create_trigger) => Some(&create_trigger.table),
            _ => None, // GRANT
        },
        other => {
            return Err(SqlError::unsupported(format!(
                "{} within CREATE SCHEMA",
                other.properties().tag
            )));
        }
    };
    if let Some(given) = name.and_then(|name| name.schema()).filter(|given| given.text != schema) {
        let message = format!(
            "CREATE specifies a schema ({given}) different from the one being created ({schema})"
        );
        return Err(SqlError::new(INVALID_SCHEMA_DEFINITION, message));
    }
    // The table of an index or a trigger must be an element, too.
    if let (Statement::CreateIndex(_) | Statement::Object(_), Some(table)) =
        (element, name.map(|object_name| &object_name.name().text))
        && catalog.relation(context.facts.database.oid, &[], Some(&schema), table).is_none()
    {
        return Err(SqlError::new(
            sqlstate::UNDEFINED_TABLE,
            format!("relation \"{schema}.{table}\" does not exist"),
        ));
    }
    inner.derive(|security| security.with_first_schema(&schema));
    Ok(inner)
}

/// Creates the schema for the temporary objects of a session.
pub(crate) async fn create_temporary(context: &ExecContext, name: &str) -> Result<(), SqlError> {
    let oid = context.new_number().await?;
    let database = context.facts.database.oid;
    let name = name.to_owned();
    let owner = SUPERUSER_OID;
    context.open.change_catalog()?;
    write(context, &SchemaDescriptor { oid, database, name, owner, exists: true }).await
}

fn already_exists(name: &str) -> SqlError {
    SqlError::new(sqlstate::DUPLICATE_SCHEMA, format!("schema \"{name}\" already exists"))
}

fn check_name(name: &str) -> Result<(), SqlError> {
    if !name.starts_with("pg_") {
        return Ok(());
    }
    let message = format!("unacceptable schema name \"{name}\"");
    Err(SqlError::new(sqlstate::RESERVED_NAME, message)
        .detail("The prefix \"pg_\" is reserved for system schemas."))
}

/// Locks the name of a schema until the transaction ends. Returns the schema, if it exists.
pub(crate) async fn lock(
    context: &ExecContext,
    name: &str,
) -> Result<Option<Rc<SchemaDescriptor>>, SqlError> {
    let open = &context.open;
    let database = context.facts.database.oid;
    open.change_catalog()?;
    let key = schema_key(database, name);
    rows::get(&open.txn, SystemTable::Schemas, key, Some(context.facts.wait)).await?;
    // Sessions that create objects in the schema only share its row, and do not change it.
    open.txn.renew_timestamp().await?;
    open.renew_catalog(&context.services).await?;
    Ok(open.catalog().await?.schema(database, name))
}

/// Writes the descriptor of a schema whose name is locked.
async fn write(context: &ExecContext, schema: &SchemaDescriptor) -> Result<(), SqlError> {
    let txn = &context.open.txn;
    let wait = context.facts.wait;
    rows::put(txn, SystemTable::Schemas, schema.key(), schema.encode(), wait).await?;
    context.open.catalog_changed();
    Ok(())
}

/// Removes a schema whose name is locked. Its objects must have been removed.
pub(crate) async fn remove(
    context: &ExecContext,
    schema: &SchemaDescriptor,
) -> Result<(), SqlError> {
    if schema.name == shardforge_planner::catalog::snapshot::PUBLIC {
        // Without a row, `public` would exist.
        return write(context, &SchemaDescriptor { exists: false, ..schema.clone() }).await;
    }
    let txn = &context.open.txn;
    let wait = context.facts.wait;
    rows::remove(txn, SystemTable::Schemas, schema.key(), wait).await?;
    Ok(())
}

/// Fails with 2BP01 for a schema of the system.
pub(crate) fn check_removable(schema: &SchemaDescriptor) -> Result<(), SqlError> {
    if !matches!(schema.name.as_str(), PG_CATALOG | INFORMATION_SCHEMA) {
        return Ok(());
    }
    let name = &schema.name;
    let message =
        format!("cannot drop schema {name} because it is required by the database system");
    Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message))
}

pub(crate) async fn alter(
    name: &Name,
    change: &ObjectChange,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let Some(schema) = lock(context, &name.text).await? else {
        return Err(names::no_schema(&name.text));
    };
    let catalog = context.open.catalog().await?;
    match change {
        ObjectChange::Owner(role) => {
            let owner = names::role(context, &catalog, role)?.oid;
            write(context, &SchemaDescriptor { owner, ..(*schema).clone() }).await
        }
        ObjectChange::Rename(new) => {
            if lock(context, &new.text).await?.is_some() {
                return Err(already_exists(&new.text));
            }
            check_name(&new.text)?;
            check_removable(&schema)?;
            move_objects(context, &schema, &new.text).await?;
            remove(context, &schema).await?;
            let name = new.text.clone();
            write(context, &SchemaDescriptor { name, ..(*schema).clone() }).await
        }
        _ => Err(SqlError::unsupported("this change of a schema")), // not parsed
    }
}

/// Gives all objects of a schema another one.
async fn move_objects(
    context: &ExecContext,
    schema: &SchemaDescriptor,
    to: &str,
) -> Result<(), SqlError> {
    let database = schema.database;
    let from = schema.name.as_str();
    let catalog = context.open.catalog().await?;

    // Move the relations. Indexes move with their tables.
    for relation in catalog.relations(database).filter(|relation| relation.schema() == from) {
        let oid = relation.oid();
        if !matches!(relation, Relation::Index(..)) {
            names::set_schema(context, oid, to).await?;
        }
    }

    // Move the routines, the similar objects and the extensions.
    for object in catalog.summaries(database).filter(|object| object.schema == from) {
        defined::change(object.address, SummaryChange::Schema(to), context).await?;
    }
    for extension in catalog.extensions(database).filter(|extension| extension.schema == from) {
        let find = |catalog: &Catalog| {
            Ok(catalog
                .extensions(database)
                .find(|candidate| candidate.oid == extension.oid && candidate.schema == from)
                .cloned())
        };
        if let Some(locked) = lock::bind(context, find).await? {
            let mut new = (*locked.value).clone();
            to.clone_into(&mut new.schema);
            rows::replace(&context.open.txn, &locked, &new).await?;
        }
    }

    // Move the types. Each gets a new row in the catalog.
    for known in catalog.types(database) {
        let definition = &known.descriptor.definition;
        if definition.schema == from {
            let oid = definition.oid;
            let find = |catalog: &Catalog| {
                Ok(catalog.type_by_oid(oid).map(|known| Rc::clone(&known.descriptor)))
            };
            if let Some(locked) = lock::bind(context, find).await? {
                let mut new: TypeDescriptor = (*locked.value).clone();
                new.definition.schema = to.to_owned();
                rows::delete(&context.open.txn, &locked).await?;
                rows::insert_described(&context.open.txn, &new).await?;
            }
        }
    }
    context.open.catalog_changed();
    Ok(())
}
