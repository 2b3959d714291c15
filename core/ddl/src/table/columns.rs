//! Adds a column to a table, and drops a column or a key with the objects that depend on it.

use crate::common::names::notice;
use crate::common::{depend, drop};
use crate::table::change::TableChange;
use crate::table::draft::Draft;
use crate::table::foreign_key;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{ColumnDefinition, Name};
use shardforge_planner::catalog::address::{ObjectAddress, PartKind};
use shardforge_planner::catalog::snapshot::Reference;
use shardforge_sql::protocol::NoticeSeverity;

pub(crate) async fn add_column(
    change: &mut TableChange<'_>,
    column: &ColumnDefinition,
    if_not_exists: bool,
) -> Result<(), SqlError> {
    if change.new.ordinal(&column.name.text).is_some() {
        let message = format!(
            "column \"{}\" of relation \"{}\" already exists",
            column.name, change.new.name
        );
        if !if_not_exists {
            return Err(SqlError::new(sqlstate::DUPLICATE_COLUMN, message));
        }
        let notice = SqlError::new(sqlstate::DUPLICATE_COLUMN, format!("{message}, skipping"));
        change.context.notice(NoticeSeverity::Notice, notice);
        return Ok(());
    }
    let catalog = change.context.open.catalog().await?;
    let mut draft = Draft::extending(change.context, &catalog, change.new.clone());
    draft.column(column).await?;
    draft.bind_expressions().await?;
    change.extend(draft).await
}

pub(crate) async fn drop_column(
    change: &mut TableChange<'_>,
    name: &Name,
    if_exists: bool,
    cascade: bool,
) -> Result<(), SqlError> {
    let table = change.new.name.clone();
    if if_exists && change.new.ordinal(&name.text).is_none() {
        let message = format!("column \"{name}\" of relation \"{table}\" does not exist, skipping");
        notice(change.context, message);
        return Ok(());
    }
    let ordinal = change.ordinal(&name.text)?;
    change.recursion.cascade |= cascade;
    let mut others = change.computed_from(ordinal).await?;
    let mut views = Vec::new();
    let mut routines = std::collections::BTreeMap::new();
    for at in others.iter().chain([&ordinal]) {
        views.extend(change.views_of(*at).await?);
        routines.extend(change.routines_of(*at).await?);
    }
    let column = |at: &usize| format!("column {} of table {table}", change.new.columns[*at].name);
    let mut names: Vec<String> = others.iter().map(column).collect();
    names.extend(views.iter().map(|view| format!("view {}", view.name)));
    names.extend(routines.values().cloned());
    let mut keys = Vec::new();
    for at in others.iter().chain([&ordinal]) {
        let references = change.references_to(Some(change.new.columns[*at].id), None).await?;
        // A foreign key that refers to several of the columns is removed once.
        let is_new = |key: &Reference| !keys.contains(key);
        keys.extend(references.into_iter().filter(is_new).collect::<Vec<_>>());
    }
    // A foreign key is a part of its own columns.
    keys.retain(|(table, at)| {
        table.oid != change.new.oid
            || !table.foreign_keys[*at].columns.contains(&change.new.columns[ordinal].id)
    });
    names.extend(keys.iter().map(foreign_key::shown));
    let triggers = change
        .new
        .triggers
        .iter()
        .filter(|trigger| trigger.uses.contains(&change.new.columns[ordinal].id));
    names.extend(triggers.map(|trigger| format!("trigger {} on table {table}", trigger.name)));
    report_dependents(change, name, &names, cascade)?;
    for oid in routines.into_keys().chain(views.iter().map(|view| view.oid)) {
        drop::cascade_to(change.context, oid).await?;
    }
    change.remove_references(&keys).await?;
    for at in others.iter().chain([&ordinal]) {
        change.remove_sequences(*at, cascade).await?;
    }
    // The last column first, so that the other ordinals remain valid.
    others.push(ordinal);
    others.sort_unstable();
    while let Some(ordinal) = others.pop() {
        change.remove_column(ordinal).await?;
    }
    Ok(())
}

/// Reports the objects that depend on a dropped column. Fails with 2BP01 unless `cascade` is set.
fn report_dependents(
    change: &TableChange<'_>,
    name: &Name,
    names: &[String],
    cascade: bool,
) -> Result<(), SqlError> {
    let table = &change.new.name;
    if !names.is_empty() && !cascade {
        let message = format!(
            "cannot drop column {name} of table {table} because other objects depend on it"
        );
        let detail =
            names.iter().map(|other| format!("{other} depends on column {name} of table {table}"));
        return Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
            .detail(detail.collect::<Vec<_>>().join("\n"))
            .hint("Use DROP ... CASCADE to drop the dependent objects too."));
    }
    let cascades = |other: &String| format!("drop cascades to {other}");
    match names {
        [] => {}
        [one] => notice(change.context, cascades(one)),
        many => {
            let message = format!("drop cascades to {} other objects", many.len());
            let detail: Vec<_> = many.iter().map(cascades).collect();
            let notice = SqlError::new(sqlstate::SUCCESS, message).detail(detail.join("\n"));
            change.context.notice(NoticeSeverity::Notice, notice);
        }
    }
    Ok(())
}

/// Removes the index at a position, and with `cascade` the foreign keys, views and routines that need it.
pub(crate) async fn drop_key(
    change: &mut TableChange<'_>,
    at: usize,
    cascade: bool,
) -> Result<(), SqlError> {
    change.recursion.cascade |= cascade;
    let name = change.new.indexes[at].name.clone();
    let oid = change.new.indexes[at].oid;
    let catalog = change.context.open.catalog().await?;
    let keys = change.references_to(None, Some(oid)).await?;
    let constraint = ObjectAddress::Part(change.new.oid, PartKind::Constraint, oid);
    let edges = catalog.dependents(change.new.database, constraint).into_iter();
    let users = edges
        .map(|edge| edge.dependent)
        .filter(|user| matches!(user, ObjectAddress::Rule(_) | ObjectAddress::Routine(_)));
    let users = Vec::from_iter(
        users.map(|user| (user.oid(), depend::describe(change.context, &catalog, user))),
    );
    let what = format!("constraint {name} on table {}", change.new.name);
    let of_keys = keys.iter().map(|key| (foreign_key::shown(key), format!("index {name}")));
    let of_users = users.iter().map(|(_, shown)| (shown.clone(), what.clone()));
    let dependents: Vec<_> = of_keys.chain(of_users).collect();
    if !dependents.is_empty() && !cascade {
        return Err(foreign_key::depended_on(&what, dependents));
    }
    for (dependent, _) in dependents {
        notice(change.context, format!("drop cascades to {dependent}"));
    }
    for (user, _) in users {
        drop::cascade_to(change.context, user).await?;
    }
    change.remove_references(&keys).await?;
    change.remove_index(at).await
}
