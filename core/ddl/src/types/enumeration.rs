//! CREATE TYPE … AS ENUM, and ALTER TYPE.
//!
//! A new label can be used at once, also in the transaction that adds it. PostgreSQL allows this only after the commit.

use std::collections::BTreeSet;

use crate::common::{lock, names, temporary};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::txn::error::TxnError;
use shardforge_parser::ast::{CreateEnum, ObjectChange, ObjectName};
use shardforge_planner::catalog::objects::{TypeDescriptor, TypeShape};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::rows::{self, Locked};
use shardforge_value::types::enums::{EnumLabel, EnumType};

/// Maximum length of a label in bytes.
const LABEL_BYTES_MAX: usize = 63;

pub(crate) async fn create(create: &CreateEnum, context: &ExecContext) -> Result<(), SqlError> {
    // Choose the schema, and check that the name is free in it.
    let schema = temporary::schema_by_name(context, &create.name).await?;
    let catalog = context.open.catalog().await?;
    let name = &create.name.name().text;
    check_free(context, &catalog, &schema, name)?;
    let oid = context.new_number().await?;
    let array_oid = context.new_number().await?;
    let labels = Vec::with_capacity(create.labels.len());
    let name = name.clone();
    let mut definition = EnumType { oid, array_oid, schema, name, labels };

    // Add the labels in their order. A duplicate gets the error of PostgreSQL's unique index.
    let mut seen = BTreeSet::new();
    for label in &create.labels {
        check_label(label)?;
        if !seen.insert(label) {
            let message =
                "duplicate key value violates unique constraint \"pg_enum_typid_label_index\"";
            let detail = format!("Key (enumtypid, enumlabel)=({oid}, {label}) already exists.");
            return Err(SqlError::new(sqlstate::UNIQUE_VIOLATION, message).detail(detail));
        }
        add(context, &mut definition, usize::MAX, label).await?;
    }

    // Keep the schema from being dropped, and store the type.
    names::hold_schema(context, &definition.schema).await?;
    let database = context.facts.database.oid;
    let owner = context.facts.user.oid;
    insert(
        context,
        &TypeDescriptor {
            database,
            owner,
            definition,
            shape: TypeShape::Enum,
            field_rules: Vec::new(),
            gaps: Default::default(),
        },
    )
    .await
}

pub(crate) async fn insert(context: &ExecContext, ty: &TypeDescriptor) -> Result<(), SqlError> {
    match rows::insert_described(&context.open.txn, ty).await {
        Err(TxnError::Duplicate { .. }) => return Err(already_exists(&ty.definition.name)),
        other => other?,
    }
    context.open.catalog_changed();
    Ok(())
}

fn already_exists(name: &str) -> SqlError {
    SqlError::new(sqlstate::DUPLICATE_OBJECT, format!("type \"{name}\" already exists"))
}

/// Fails with 42710 if a type or a relation has this name. In PostgreSQL a relation is also a type.
pub(crate) fn check_free(
    context: &ExecContext,
    catalog: &Catalog,
    schema: &str,
    name: &str,
) -> Result<(), SqlError> {
    let database = context.facts.database.oid;
    let relation = catalog.relation(database, &[], Some(schema), name);
    let is_type = relation.is_some_and(|relation| relation.index().is_none());
    if is_type || names::check_no_type(context, catalog, schema, name).is_err() {
        return Err(already_exists(name));
    }
    Ok(())
}

fn check_label(label: &str) -> Result<(), SqlError> {
    if label.len() <= LABEL_BYTES_MAX {
        return Ok(());
    }
    Err(SqlError::new(sqlstate::INVALID_NAME, format!("invalid enum label \"{label}\""))
        .detail(format!("Labels must be {LABEL_BYTES_MAX} bytes or less.")))
}

/// Adds a label at a position, or at the end if there are fewer labels.
async fn add(
    context: &ExecContext,
    definition: &mut EnumType,
    at: usize,
    label: &str,
) -> Result<(), SqlError> {
    let at = at.min(definition.labels.len());
    let place = definition.place_at(at)?;
    let oid = context.new_number().await?;
    definition.labels.insert(at, EnumLabel { oid, place, text: label.into() });
    Ok(())
}

pub(crate) async fn alter(
    name: &ObjectName,
    change: &ObjectChange,
    context: &ExecContext,
) -> Result<(), SqlError> {
    // Lock the type, and change a copy of its descriptor.
    let find = |catalog: &Catalog| match names::find_type(context, catalog, name)? {
        Some(ty) => Ok(Some(ty)),
        None => {
            let message = format!("type \"{name}\" does not exist");
            Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message))
        }
    };
    let Some(locked) = lock::bind(context, find).await? else { return Ok(()) };
    let catalog = context.open.catalog().await?;
    let mut new = (*locked.value).clone();
    let labels = &mut new.definition.labels;
    let position = |label: &str| {
        let found = locked.value.definition.labels.iter().position(|l| l.text.as_str() == label);
        found.ok_or_else(|| {
            let message = format!("\"{label}\" is not an existing enum label");
            SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
        })
    };
    let exists = |label: &str| {
        let message = format!("enum label \"{label}\" already exists");
        SqlError::new(sqlstate::DUPLICATE_OBJECT, message)
    };
    match change {
        ObjectChange::AddLabel { .. } if new.shape != TypeShape::Enum => {
            let message = format!("{name} is not an enum");
            return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
        }
        ObjectChange::AddLabel { label, if_not_exists, neighbour } => {
            check_label(label)?;
            if position(label).is_ok() {
                return names::skip_or_fail(context, exists(label), *if_not_exists);
            }
            // The new label stands before or after its neighbour, or else at the end.
            let at = match neighbour {
                Some(place) => position(&place.label)? + usize::from(!place.is_before),
                None => usize::MAX,
            };
            add(context, &mut new.definition, at, label).await?;
        }
        ObjectChange::RenameLabel { from, to } => {
            let at = position(from)?;
            check_label(to)?;
            if position(to).is_ok() {
                return Err(exists(to));
            }
            labels[at].text = to.as_str().into();
        }
        ObjectChange::Owner(role) => new.owner = names::role(context, &catalog, role)?.oid,
        ObjectChange::Rename(to) => {
            check_free(context, &catalog, &new.definition.schema, &to.text)?;
            new.definition.name.clone_from(&to.text);
            return rename(context, &locked, &new).await;
        }
        ObjectChange::Schema(to) if to.text == new.definition.schema => return Ok(()),
        ObjectChange::Schema(to) => {
            names::hold_schema(context, &to.text).await?;
            check_free(context, &catalog, &to.text, &new.definition.name)?;
            new.definition.schema.clone_from(&to.text);
            return rename(context, &locked, &new).await;
        }
    }
    rows::replace(&context.open.txn, &locked, &new).await?;
    context.open.catalog_changed();
    Ok(())
}

/// Replaces the descriptor of a type by one with another name or schema.
async fn rename(
    context: &ExecContext,
    old: &Locked<TypeDescriptor>,
    new: &TypeDescriptor,
) -> Result<(), SqlError> {
    rows::delete(&context.open.txn, old).await?;
    insert(context, new).await
}
