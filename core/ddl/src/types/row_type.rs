//! Keeps stored values readable while their row type changes. That is a composite type or the type of a table's rows.
//!
//! See `docs/decisions/1020-stored-rows.md`.

use std::borrow::Cow;

use crate::common::{lock, object_locks};
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use shardforge_planner::catalog::objects::TypeShape;
use shardforge_planner::catalog::snapshot::{Catalog, UserType};
use shardforge_planner::catalog::stored::{HasStoredSql, Resolutions, StoredSql};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::rows;
use shardforge_value::types::DataType;
use shardforge_value::types::record::check_nesting;

/// What a change of a row type affects. Each includes those before it.
#[derive(Clone, Copy, Eq, PartialEq, Ord, PartialOrd)]
pub(crate) enum RowEffect {
    /// The plans that have its names.
    Plans,
    /// The keys and the stored expressions that have its values.
    Keys,
    /// The stored values.
    Values,
}

/// Whether a type is or contains the row type with an OID.
pub(crate) fn contains(ty: &DataType, oid: u32) -> bool {
    ty.has_row(&|row| row.oid == oid)
}

/// Returns the types that are or contain a row type.
pub(crate) fn types_with(
    catalog: &Catalog,
    database: u32,
    oid: u32,
) -> impl Iterator<Item = &UserType> {
    catalog.types(database).filter(move |user_type| contains(&user_type.ty, oid))
}

/// Keeps a table as it is, for a new column, field or domain with the type of its rows.
pub(crate) async fn hold(oid: u32, context: &ExecContext) -> Result<(), SqlError> {
    let before = context.open.catalog().await?;
    let Some(table) = before.table_by_oid(oid) else {
        return Err(SqlError::unsupported("storing the row type of a view")
            .hint("Create a composite type with its columns."));
    };
    context.check_session(&before, oid)?;
    // Like a foreign key, the new column can prevent changes of the table.
    context.authorize(&before, Operation::Whole(privilege::REFERENCES), oid)?;
    check_nesting(&DataType::Row(table.row_type()))?;
    object_locks::relation(context, oid).await?;
    if context.open.catalog().await?.row_type(oid) != before.row_type(oid) {
        let message = format!("table \"{}\" was concurrently changed", table.name);
        return Err(SqlError::new(sqlstate::SERIALIZATION_FAILURE, message));
    }
    Ok(())
}

/// Fails with 42P16 if the type of a field contains the type to which the field belongs.
pub(crate) fn check_acyclic(
    name: &str,
    oid: u32,
    field: &DataType,
    catalog: &Catalog,
) -> Result<(), SqlError> {
    // The type may have changed while the statement has waited for its lock.
    if field
        .user_oid()
        .and_then(|type_oid| catalog.data_type(type_oid, -1))
        .is_some_and(|ty| contains(&ty, oid))
    {
        let message = format!("composite type {name} cannot be made a member of itself");
        return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message));
    }
    Ok(())
}

/// Fails with 54001 if a changed row type makes a type around it too large.
pub(crate) async fn check_sizes(oid: u32, context: &ExecContext) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let database = context.facts.database.oid;
    let columns =
        catalog.tables(database).flat_map(|table| &table.columns).map(|column| &column.ty);
    for ty in columns.chain(catalog.types(database).map(|user_type| &user_type.ty)) {
        context.tick(1).await;
        check_nesting(ty).or_else(|error| if contains(ty, oid) { Err(error) } else { Ok(()) })?;
    }
    Ok(())
}

/// Whether a definition has a literal that contains a row type. It is stored as the value of a column is.
fn has_literals(catalog: &Catalog, database: u32, oid: u32) -> bool {
    let has = |resolved: &Resolutions| {
        let mut types = resolved.literals.keys().filter_map(|key| catalog.data_type(key.1, key.2));
        types.any(|ty| contains(&ty, oid))
    };
    let any = |texts: Vec<&mut StoredSql>| texts.iter().any(|text| has(&text.resolved));
    catalog.queries(database).any(|view| has(&view.query.resolved))
        || catalog
            .types(database)
            .any(|user_type| any((*user_type.descriptor).clone().stored_mut()))
        || catalog.routines(database).any(|routine| {
            let defaults = routine.parameters.iter().flat_map(|parameter| &parameter.default);
            defaults
                .map(|default| &default.resolved)
                .chain(&routine.resolved)
                .any(|resolved| has(resolved))
        })
        || catalog.tables(database).any(|table| {
            any((**table).clone().stored_mut())
                || catalog
                    .security
                    .access_controls
                    .get(&(database, table.oid, None))
                    .is_some_and(|access_control| any(access_control.clone().stored_mut()))
        })
}

/// Prepares the objects that store the rows of a table for its new columns. Returns the descriptor to store.
pub(crate) async fn change_table<'t>(
    old: &TableDescriptor,
    new: &'t TableDescriptor,
    context: &ExecContext,
) -> Result<Cow<'t, TableDescriptor>, SqlError> {
    let catalog = context.open.catalog().await?;
    new.columns
        .iter()
        .try_for_each(|column| check_acyclic(&new.name, new.oid, &column.ty, &catalog))?;
    let drops = || old.columns.iter().any(|column| new.column_by_id(column.id).is_none());

    // A stored literal of the row type cannot follow a column to another type.
    let is_retyped = |column: &ColumnDescriptor| {
        old.column_by_id(column.id).is_some_and(|was| was.ty.oid() != column.ty.oid())
    };
    if new.columns.iter().any(is_retyped)
        && has_literals(&catalog, context.facts.database.oid, old.oid)
    {
        return Err(refused("a literal in a definition"));
    }

    // Nothing more is needed unless a stored value or literal depends on the changed columns.
    if old.columns == new.columns
        || !(catalog.is_stored_type(old.oid)
            || drops() && has_literals(&catalog, context.facts.database.oid, old.oid))
    {
        return Ok(Cow::Borrowed(new));
    }

    // Record the dropped columns as gaps, so that old values stay readable.
    let mut new = new.clone();
    for (at, column) in old.columns.iter().enumerate().rev() {
        if new.column_by_id(column.id).is_none() {
            new.gaps.add(at, &column.ty);
        }
    }

    // The strongest effect of any column decides which tables can keep their values.
    let form = |column: &ColumnDescriptor| {
        (column.ty.oid(), column.ty.typmod(), column.rules, column.tuning.collation)
    };
    let effects = new.columns.iter().map(|column| match old.column_by_id(column.id) {
        Some(was) if form(was) == form(column) => RowEffect::Plans,
        None if column.default.is_none() => RowEffect::Keys,
        _ => RowEffect::Values,
    });
    let effect = effects
        .fold(if new.gaps == old.gaps { RowEffect::Plans } else { RowEffect::Keys }, Ord::max);
    update_holders(&old.name, old.oid, effect, context).await.map(|()| Cow::Owned(new))
}

/// Gives the tables that store a row type a new version. Fails with 0A000 if one of them would have to be converted.
pub(crate) async fn update_holders(
    name: &str,
    oid: u32,
    effect: RowEffect,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let database = context.facts.database.oid;

    // A domain with a check or a default over the type allows only changes that affect plans alone.
    for descriptor in types_with(&catalog, database, oid).map(|user_type| &user_type.descriptor) {
        if let TypeShape::Domain(domain) = &descriptor.shape
            && RowEffect::Keys <= effect
            && (!domain.checks.is_empty() || domain.default.is_some())
        {
            return Err(refused(&format!("type {}", descriptor.definition.shown())));
        }
    }
    let (kind, what) = if catalog.table_by_oid(oid).is_some() {
        ("table", "its row type")
    } else {
        ("type", "it")
    };
    for table in catalog.tables(database) {
        context.tick(table.columns.len()).await;
        // An expression key that contains the type prevents any change.
        let keys = table
            .indexes
            .iter()
            .chain(table.partitioning.iter().map(|partitioning| &partitioning.key));
        if keys
            .flat_map(|index| &index.options.expressions)
            .any(|expression| contains(&expression.1, oid))
        {
            return Err(refused(&format!("a key of table {}", table.name)));
        } else if !table.columns.iter().any(|column| contains(&column.ty, oid)) {
            continue;
        }
        // Lock a table with such a column, and check that the column can keep its values.
        let Some(locked) = lock::table(context, table.oid).await? else { continue };
        let table = &*locked.value;
        for (at, column) in table
            .columns
            .iter()
            .enumerate()
            .filter(|numbered_column| contains(&numbered_column.1.ty, oid))
        {
            if effect == RowEffect::Values || effect == RowEffect::Keys && !is_plain(table, at) {
                let message = format!(
                    "cannot alter {kind} \"{name}\" because column \"{}.{}\" uses {what}",
                    table.name, column.name
                );
                return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
            }
        }
        rows::replace(
            &context.open.txn,
            &locked,
            &TableDescriptor { version: table.version + 1, ..table.clone() },
        )
        .await?;
        context.open.catalog_changed();
    }
    Ok(())
}

/// Returns the error for an object that prevents the change of a row type.
pub(crate) fn refused(user: &str) -> SqlError {
    SqlError::unsupported(format!("changing the fields of a type that {user} uses"))
}

/// Whether no key or expression depends on the fields of a column.
fn is_plain(table: &TableDescriptor, at: usize) -> bool {
    let column = &table.columns[at];
    let key = table.partitioning.iter().map(|partitioning| &partitioning.key);
    column.default.is_none()
        && !table
            .columns
            .iter()
            .flat_map(|table_column| &table_column.default)
            .any(|default| default.columns().any(|id| id == column.id))
        && !table.triggers.iter().any(|trigger| trigger.uses.contains(&column.id))
        && !table.checks.iter().any(|check| check.columns.contains(&column.id))
        && !table
            .indexes
            .iter()
            .chain(key)
            .any(|index| index.ordinals(table).any(|ordinal| ordinal == at))
}
