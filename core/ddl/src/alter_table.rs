//! ALTER TABLE.

use std::rc::Rc;

use crate::change::{TableChange, owned_sequences};
use crate::create_table::Draft;
use crate::definition_size::DefinitionSize;
use crate::inheritance;
use crate::{alter_column, depend, drop, foreign_key, lock, names, sequence};
use crate::{parameters, storage_options, typed_table};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::TableSetting;
use shardforge_parser::ast::{
    AlterSequence, AlterTable, AlterTableAction, ColumnChange, ColumnDefinition, Name, ObjectKind,
    SequenceOptions, TableConstraint, TableConstraintKind,
};
use shardforge_planner::catalog::address::{ObjectAddress, PartKind};
use shardforge_planner::catalog::snapshot::{Catalog, Reference, Relation};
use shardforge_sql::context::current_row::check_no_cursor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::protocol::NoticeSeverity;

pub(crate) async fn alter_table(alter: &AlterTable, context: &ExecContext) -> Result<(), SqlError> {
    // ALTER TABLE also accepts sequences and indexes. Handle them first, and the attachment of partitions.
    if let [AlterTableAction::Owner(owner)] = alter.actions.as_slice()
        && let Some(Relation::Sequence(_)) =
            names::find(context, &*context.open.catalog().await?, &alter.name)?
    {
        let name = alter.name.clone();
        let options = SequenceOptions::default();
        let owner = Some(owner.clone());
        let alter = AlterSequence { name, if_exists: alter.if_exists, options, owner };
        return sequence::alter(&alter, context).await;
    }
    match (names::find(context, &*context.open.catalog().await?, &alter.name)?, &alter.actions[..])
    {
        (
            Some(Relation::Sequence(sequence)),
            [AlterTableAction::Setting(TableSetting::Unlogged(is_on))],
        ) => return sequence::set_unlogged(sequence.oid, *is_on, context).await,
        (Some(index @ Relation::Index(..)), _) if alter.kind != ObjectKind::Sequence => {
            return Box::pin(storage_options::alter_index(alter, index.oid(), context)).await;
        }
        (Some(relation), _)
            if matches!(alter.kind, ObjectKind::Index | ObjectKind::Sequence)
                && names::kind_of(relation) != drop::word(alter.kind) =>
        {
            let kind = if alter.kind == ObjectKind::Index { "an index" } else { "a sequence" };
            return Err(SqlError::new(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("\"{}\" is not {kind}", relation.name()),
            ));
        }
        (None, _) if alter.if_exists => {}
        (_, [action @ (AlterTableAction::Attach(..) | AlterTableAction::Detach { .. })]) => {
            return Box::pin(super::partition::alter(&alter.name, action, context)).await;
        }
        (Some(Relation::Table(table)), actions)
            if super::trigger::switches_nothing(actions, table, &*context.catalog()?) =>
        {
            return check_no_cursor(context, table, "ALTER TABLE");
        }
        _ => {} // a table
    }

    // SET SCHEMA and an online validation take their locks themselves.
    if let [AlterTableAction::Schema(to)] = alter.actions.as_slice() {
        return set_schema(alter, to, context).await;
    }
    if let [AlterTableAction::ValidateConstraint(name)] = alter.actions.as_slice()
        && Box::pin(super::validate::online(&alter.name, name, context)).await?
    {
        return Ok(());
    }

    // Lock the table, and apply all other actions as one change.
    let find = |catalog: &Catalog| match alter.if_exists {
        true => names::find_table(context, catalog, &alter.name),
        false => names::table(context, catalog, &alter.name).map(Some),
    };
    let Some(locked) = lock::bind(context, find).await? else {
        names::skipped(context, &alter.name);
        return Ok(());
    };
    check_no_cursor(context, &locked.value, "ALTER TABLE")?;
    let mut change = TableChange::new(context, locked);
    (change.recursion.only, change.recursion.is_named) = (alter.only, true);
    apply_all(change, alter).await
}

async fn apply_all(mut change: TableChange<'_>, alter: &AlterTable) -> Result<(), SqlError> {
    let context = change.context;
    let mut actions: Vec<&AlterTableAction> = alter.actions.iter().collect();
    actions.sort_by_key(|action| pass(action));
    for action in actions {
        // Each action copies and checks the whole descriptor.
        let new = &change.new;
        let parts =
            new.columns.len() + new.indexes.len() + new.checks.len() + new.foreign_keys.len();
        context.tick(parts).await;
        // PostgreSQL resolves the columns in a constraint without the text of the statement.
        let is_added = matches!(
            action,
            AlterTableAction::AddConstraint(_) | AlterTableAction::AddColumn { .. }
        );
        apply(&mut change, action).await.map_err(|error| match error.state {
            sqlstate::UNDEFINED_COLUMN if is_added => error.without_position(),
            _ => error,
        })?;
        let mut size = DefinitionSize::default();
        change.new.columns.iter().try_for_each(|column| size.add_column(column))?;
    }
    change.finish().await
}

/// Moves a table with the sequences of its columns, or a sequence, to another schema.
async fn set_schema(alter: &AlterTable, to: &Name, context: &ExecContext) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let Some(found) = names::find(context, &catalog, &alter.name)? else {
        if alter.if_exists {
            names::skipped(context, &alter.name);
            return Ok(());
        }
        return Err(names::undefined(&alter.name));
    };
    if found.schema() == to.text {
        return Ok(());
    }

    // An owned sequence moves only with its table. Temporary schemas allow no move.
    if matches!(found, Relation::Sequence(sequence) if sequence.owned_by.is_some()) {
        return Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "cannot move an owned sequence into another schema",
        ));
    } else if [found.schema(), &to.text]
        .into_iter()
        .any(shardforge_sql::context::temporary::is_temporary)
    {
        return Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "cannot move objects into or out of temporary schemas",
        ));
    }

    // Move the relation, and then the sequences that its columns own.
    names::hold_schema(context, &to.text).await?;
    names::set_schema(context, found.oid(), &to.text).await?;
    if let Relation::Table(table) = found {
        for column in &table.columns {
            for owned in owned_sequences(&catalog, table.oid, column.id) {
                names::set_schema(context, owned.oid, &to.text).await?;
            }
        }
    }
    context.open.catalog_changed();
    Ok(())
}

/// Returns the order in which PostgreSQL performs an action: it first drops, then changes types, then adds.
fn pass(action: &AlterTableAction) -> u8 {
    match action {
        AlterTableAction::DropColumn { .. } | AlterTableAction::DropConstraint { .. } => 0,
        AlterTableAction::AlterColumn { change, .. } => match change {
            ColumnChange::DropDefault
            | ColumnChange::Nullable
            | ColumnChange::DropIdentity { .. }
            | ColumnChange::DropExpression { .. } => 0,
            ColumnChange::Type { .. } => 1,
            ColumnChange::Setting(_) => 6,
            ColumnChange::Default(_)
            | ColumnChange::NotNull
            | ColumnChange::AddIdentity { .. }
            | ColumnChange::SetIdentity { .. } => 3,
        },
        AlterTableAction::AddColumn { .. } => 2,
        AlterTableAction::AddConstraint(constraint) => match constraint.kind {
            TableConstraintKind::PrimaryKey
            | TableConstraintKind::Unique
            | TableConstraintKind::Exclude(_) => 4,
            TableConstraintKind::Check(_) | TableConstraintKind::ForeignKey(_) => 5,
        },
        AlterTableAction::ValidateConstraint(_)
        | AlterTableAction::Inherit(..)
        | AlterTableAction::Setting(_)
        | AlterTableAction::AlterConstraint(..)
        | AlterTableAction::OfType(_)
        | AlterTableAction::RowSecurity(_)
        | AlterTableAction::Attach(..)
        | AlterTableAction::Detach { .. }
        | AlterTableAction::Owner(_)
        | AlterTableAction::Schema(_)
        | AlterTableAction::EnableTrigger(..)
        | AlterTableAction::ResetOptions(_)
        | AlterTableAction::Options(_) => 6,
    }
}

async fn apply(change: &mut TableChange<'_>, action: &AlterTableAction) -> Result<(), SqlError> {
    let context = change.context;

    // A typed table must stay consistent with its type, and a child with its parents.
    typed_table::check_action(&change.new, action)?;
    inheritance::check_action(
        &change.new,
        action,
        change.recursion.only,
        &*context.open.catalog().await?,
    )?;
    match action {
        _ if change.new.materialized.is_some() && !fits_materialized(action) => Err(SqlError::new(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("\"{}\" is not a table", change.new.name),
        )),
        AlterTableAction::EnableTrigger(choice, mode) => {
            super::trigger::enable(change, choice, *mode).await
        }
        AlterTableAction::AddConstraint(constraint) => add_constraint(change, constraint).await,
        AlterTableAction::AddColumn { column, if_not_exists } => {
            add_column(change, column, *if_not_exists).await
        }
        AlterTableAction::Inherit(parent, true) => {
            inheritance::add_parent(&mut change.new, parent, context).await
        }
        AlterTableAction::Inherit(parent, false) => {
            inheritance::remove_parent(&mut change.new, parent, context).await
        }
        AlterTableAction::DropColumn { name, if_exists, cascade } => {
            drop_column(change, name, *if_exists, *cascade).await
        }
        AlterTableAction::DropConstraint { name, if_exists, cascade } => {
            drop_constraint(change, name, *if_exists, *cascade).await
        }
        AlterTableAction::ValidateConstraint(name) => validate(change, name),
        AlterTableAction::RowSecurity(policy_change) => {
            super::policy::switch(&change.new, policy_change, context).await
        }
        // The table was created after the statement had begun.
        AlterTableAction::Attach(..) | AlterTableAction::Detach { .. } => {
            Err(names::undefined(&names::single(&change.new.name)))
        }
        AlterTableAction::AlterColumn { name, change: what } => {
            let ordinal = change.ordinal(&name.text)?;
            change.recursion.note(&change.new.columns[ordinal], what);
            alter_column::alter(change, ordinal, what).await
        }
        AlterTableAction::Owner(name) => set_owner(change, name).await,
        // The grammar of PostgreSQL does not allow it beside other actions.
        AlterTableAction::Schema(name) => {
            Err(SqlError::new(sqlstate::SYNTAX_ERROR, "syntax error at or near \"schema\"")
                .at(name.position))
        }
        AlterTableAction::Options(options)
            if storage_options::is_upgrade_test(options, context) =>
        {
            change.new.upgrade_test = true;
            Ok(())
        }
        AlterTableAction::Options(options) => {
            storage_options::set_parameters(&mut change.new, options)
        }
        AlterTableAction::ResetOptions(options) => {
            parameters::reset(&mut change.new.tuning.parameters, options)
        }
        AlterTableAction::Setting(setting) => {
            storage_options::set_table(&mut change.new, setting, context).await
        }
        AlterTableAction::OfType(name) => {
            typed_table::alter(&mut change.new, name.as_ref(), context).await
        }
        AlterTableAction::AlterConstraint(name, deferred) => {
            foreign_key::set_timing(&mut change.new, name, *deferred, context).await
        }
    }
}

/// Whether a materialized view can have an action.
fn fits_materialized(action: &AlterTableAction) -> bool {
    matches!(
        action,
        AlterTableAction::Owner(_)
            | AlterTableAction::Options(_)
            | AlterTableAction::ResetOptions(_)
            | AlterTableAction::Setting(TableSetting::Cluster(_))
            | AlterTableAction::AlterColumn { change: ColumnChange::Setting(_), .. }
    )
}

pub(crate) fn notice(context: &ExecContext, message: String) {
    context.notice(NoticeSeverity::Notice, SqlError::new(sqlstate::SUCCESS, message));
}

async fn add_constraint(
    change: &mut TableChange<'_>,
    constraint: &TableConstraint,
) -> Result<(), SqlError> {
    if let TableConstraintKind::ForeignKey(key) = &constraint.kind
        && change.new.routing().is_some()
        && change.recursion.only
    {
        let message = format!(
            "cannot use ONLY for foreign key on partitioned table \"{}\" referencing relation \"{}\"",
            change.new.name,
            key.table.name()
        );
        return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
    }
    if let Some(index) = &constraint.key.index {
        return super::adopt::adopt_index(change, constraint, index).await;
    }
    let catalog = change.context.open.catalog().await?;
    let mut draft = Draft::extending(change.context, &catalog, change.new.clone());
    draft.constraint(constraint)?;
    draft.bind_expressions().await?;
    change.extend(draft).await
}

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

async fn drop_constraint(
    change: &mut TableChange<'_>,
    name: &Name,
    if_exists: bool,
    cascade: bool,
) -> Result<(), SqlError> {
    let is_it = |held: &str| held == name.text;
    if let Some(at) = change.new.foreign_keys.iter().position(|key| is_it(&key.name)) {
        change.new.foreign_keys.remove(at);
        return Ok(());
    }
    if let Some(at) = change.new.checks.iter().position(|check| is_it(&check.name)) {
        change.new.checks.remove(at);
        return Ok(());
    }
    let mut indexes = change.new.indexes.iter();
    if let Some(at) = indexes.position(|index| index.constraint && is_it(&index.name)) {
        return drop_key(change, at, cascade).await;
    }
    let message =
        format!("constraint \"{name}\" of relation \"{}\" does not exist", change.new.name);
    if !if_exists {
        return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message));
    }
    notice(change.context, format!("{message}, skipping"));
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

fn validate(change: &mut TableChange<'_>, name: &Name) -> Result<(), SqlError> {
    let table = &mut change.new;
    if table.foreign_keys.iter().any(|key| key.name == name.text) {
        change.validated.push(name.clone());
        return Ok(());
    }
    if let Some(check) = table.checks.iter_mut().find(|check| check.name == name.text) {
        if !check.valid {
            check.valid = true;
            change.checks.insert(check.oid);
        }
        return Ok(());
    }
    let is_key = table.indexes.iter().any(|index| index.constraint && index.name == name.text);
    let (state, problem) = match is_key {
        true => (sqlstate::WRONG_OBJECT_TYPE, "is not a foreign key or check constraint"),
        false => (sqlstate::UNDEFINED_OBJECT, "does not exist"),
    };
    let message = format!("constraint \"{name}\" of relation \"{}\" {problem}", table.name);
    Err(SqlError::new(state, message))
}

/// Gives the table and the sequences of its columns another owner.
async fn set_owner(change: &mut TableChange<'_>, name: &Name) -> Result<(), SqlError> {
    let catalog = change.context.open.catalog().await?;
    change.new.owner = names::role(change.context, &catalog, name)?.oid;
    for column in &change.new.columns {
        for owned in owned_sequences(&catalog, change.new.oid, column.id) {
            let find = |catalog: &Catalog| Ok(catalog.sequence_by_oid(owned.oid).map(Rc::clone));
            let Some(locked) = lock::bind(change.context, find).await? else { continue };
            sequence::set_owner(&locked, change.new.owner, change.context).await?;
        }
    }
    Ok(())
}
