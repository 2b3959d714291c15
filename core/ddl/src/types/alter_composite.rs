//! ALTER TYPE for the fields of a composite type, and for its typed tables.

use crate::common::{comment_rows, depend, lock, names};
use crate::routine::routine_columns;
use crate::table::change::TableChange;
use crate::table::{alter_column, columns, rename};
use crate::types::alter_domain::{lock_type, replace};
use crate::types::fields;
use crate::types::row_type::{self, RowEffect, refused};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_parser::ast::{
    AttributeChange, ColumnChange, ColumnDefinition, ColumnSetting, Name, ObjectName,
};
use shardforge_planner::catalog::address::ObjectAddress;
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::objects::{TypeDescriptor, TypeRules, TypeShape, ViewUse};
use shardforge_sql::context::execution::ExecContext;

pub(crate) async fn alter(
    name: &ObjectName,
    changes: &[(Name, AttributeChange, bool)],
    context: &ExecContext,
) -> Result<(), SqlError> {
    for (field, change, cascade) in changes {
        let Some(oid) = change_field(name, field, change, context).await? else { continue };
        let catalog = context.open.catalog().await?;
        for table in
            catalog.tables(context.facts.database.oid).filter(|table| table.of_type == Some(oid))
        {
            if !cascade {
                let message = format!(
                    "cannot alter type \"{}\" because it is the type of a typed table",
                    name.name()
                );
                return Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .hint("Use ALTER ... CASCADE to alter the typed tables too."));
            }
            context.authorize(&catalog, Operation::Own, table.oid)?;
            context.check_session(&catalog, table.oid)?;
            Box::pin(change_column(table.oid, field, change, context)).await?;
        }
    }
    Ok(())
}

/// Changes the column of a typed table like its field.
async fn change_column(
    table: u32,
    name: &Name,
    what: &AttributeChange,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let Some(locked) = lock::table(context, table).await? else { return Ok(()) };
    let mut change = TableChange::new(context, locked);
    match what.clone() {
        AttributeChange::Add((ty, collation)) => {
            let settings = Vec::from_iter(collation.map(ColumnSetting::Collation));
            let column =
                ColumnDefinition { name: name.clone(), ty, constraints: Vec::new(), settings };
            columns::add_column(&mut change, &column, false).await?
        }
        AttributeChange::Drop(_) => columns::drop_column(&mut change, name, false, true).await?,
        AttributeChange::Rename(to) => {
            rename::rename_column(&mut change.new, &name.text, &to.text)?
        }
        AttributeChange::Retype((ty, collation)) => {
            let at = change.ordinal(&name.text)?;
            let what = ColumnChange::Type { ty, using: None, collation };
            change.recursion.note(&change.new.columns[at], &what);
            alter_column::alter(&mut change, at, &what).await?
        }
    }
    change.finish().await
}

/// Changes one field. Returns the OID of the type, unless the change is skipped.
pub(crate) async fn change_field(
    name: &ObjectName,
    field: &Name,
    change: &AttributeChange,
    context: &ExecContext,
) -> Result<Option<u32>, SqlError> {
    let locked = lock_type(name, context).await?;
    let oid = locked.value.definition.oid;
    let mut new = (*locked.value).clone();
    let TypeDescriptor { shape: TypeShape::Composite(fields), field_rules: rules, gaps, .. } =
        &mut new
    else {
        return Err(SqlError::new(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("{name} is not a composite type"),
        ));
    };
    rules.resize(fields.len(), TypeRules::default());
    let find = |field: &Name| fields.iter().position(|(field_name, _)| *field_name == field.text);
    let about = |field: &Name| format!("column \"{field}\" of relation \"{}\"", name.name());
    let exists =
        |field: &Name| SqlError::new(sqlstate::DUPLICATE_COLUMN, about(field) + " already exists");

    // Apply the change to the list of fields.
    match (change, find(field)) {
        (AttributeChange::Add(_), Some(_)) => return Err(exists(field)),
        (AttributeChange::Rename(to), Some(_)) if find(to).is_some() => return Err(exists(to)),
        (AttributeChange::Add(_), None) if limit::COLUMNS_MAX <= fields.len() + gaps.0.len() => {
            let message = format!("tables can have at most {} columns", limit::COLUMNS_MAX);
            return Err(SqlError::new(sqlstate::TOO_MANY_COLUMNS, message));
        }
        (AttributeChange::Add(ty), None) => {
            let (ty, field_rules) = fields::field_type(ty, context).await?;
            fields.push((field.text.clone(), ty));
            rules.push(field_rules);
        }
        (AttributeChange::Rename(to), Some(at)) => fields[at].0.clone_from(&to.text),
        (AttributeChange::Retype(ty), Some(at)) => {
            (fields[at].1, rules[at]) = fields::field_type(ty, context).await?
        }
        (AttributeChange::Drop(_), Some(at)) => {
            let (_, ty) = fields.remove(at);
            let _ = rules.remove(at);
            comment_rows::remove_field(context, oid, at).await?;
            if context.open.catalog().await?.is_stored_type(oid) {
                gaps.add(at, &ty);
            }
        }
        (_, None) => {
            let error = SqlError::new(sqlstate::UNDEFINED_COLUMN, about(field) + " does not exist");
            return names::skip_or_fail(context, error, *change == AttributeChange::Drop(true))
                .map(|()| None);
        }
    }

    // The new fields must not be too many, or contain the type itself.
    fields::check_count(fields)?;
    *rules = TypeRules::of_fields(rules.iter().copied());
    let catalog = context.open.catalog().await?;
    let type_name = &*name.name().text;
    fields.iter().try_for_each(|(_, ty)| row_type::check_acyclic(type_name, oid, ty, &catalog))?;
    let converts = matches!(change, AttributeChange::Retype(_));
    row_type::update_holders(
        type_name,
        oid,
        if converts { RowEffect::Values } else { RowEffect::Keys },
        context,
    )
    .await?;
    check_texts(oid, matches!(change, AttributeChange::Add(_)), context).await?;
    replace(&locked, &new, context).await?;
    row_type::check_sizes(oid, context).await.map(|()| Some(oid))
}

/// Fails with 0A000 if a stored text may depend on the fields of a type. Such a text has only their names.
async fn check_texts(oid: u32, is_added: bool, context: &ExecContext) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let database = context.facts.database.oid;

    // Refuse if the body of a routine reads the type.
    if let Some((_, user)) =
        routine_columns::users(ViewUse { oid, column: None }, context).await?.first()
    {
        return Err(refused(user));
    }

    // Refuse if a view reads a column that contains the type. A new field does not affect such a view.
    let has_type = |used: &ViewUse| {
        let column = used.column.and_then(|id| catalog.table_by_oid(used.oid)?.column_by_id(id));
        column.is_some_and(|column| row_type::contains(&column.ty, oid))
    };
    if let Some(view) =
        catalog.queries(database).find(|view| !is_added && view.uses.iter().any(has_type))
    {
        return Err(refused(&format!("view {}", view.name)));
    }

    // Collect the users of the type, and of each type that contains it.
    let roots = Vec::from_iter(
        row_type::types_with(&catalog, database, oid)
            .map(|user_type| ObjectAddress::Type(user_type.descriptor.definition.oid)),
    );
    let mut all =
        Vec::from_iter(roots.iter().flat_map(|root| depend::users(&catalog, database, *root)));
    // The users of a routine can have the type of its result.
    let routines = Vec::from_iter(all.iter().copied().filter(|object| object.is_defined()));
    all.extend(depend::targets(&catalog, database, &routines).iter().map(|target| target.object));

    // Fields, operators, casts, those types themselves and routines without a resolved body do not prevent the change.
    let user = all.into_iter().find(|user| match *user {
        ObjectAddress::Routine(routine_oid) => {
            catalog.routine(routine_oid).is_some_and(|routine| routine.resolved.is_some())
        }
        ObjectAddress::Field(..) | ObjectAddress::Operator(_) | ObjectAddress::Cast(_) => false,
        _ => !roots.contains(user),
    });
    user.map_or(Ok(()), |user| Err(refused(&depend::describe(context, &catalog, user))))
}
