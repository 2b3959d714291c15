//! ALTER TABLE.

use std::rc::Rc;

use crate::common::definition_size::DefinitionSize;
use crate::common::lock;
use crate::common::names::{self, notice};
use crate::index::adopt;
use crate::parameters;
use crate::routine::trigger;
use crate::security::policy;
use crate::table::change::{TableChange, owned_sequences};
use crate::table::columns::{add_column, drop_column, drop_key};
use crate::table::detach;
use crate::table::draft::Draft;
use crate::table::{
    alter_column, foreign_key, inheritance, partition, sequence, storage_options, typed_table,
    validate,
};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::table_lock::TableLockMode;
use shardforge_parser::ast::{
    AlterSequence, AlterTable, AlterTableAction, ColumnChange, ColumnSetting, Name, ObjectKind,
    ObjectName, SequenceOptions, TableConstraint, TableConstraintKind, TableSetting,
};
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::current_row::check_no_cursor;
use shardforge_sql::context::execution::ExecContext;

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
                && names::kind_of(relation) != names::word(alter.kind) =>
        {
            let kind = if alter.kind == ObjectKind::Index { "an index" } else { "a sequence" };
            return Err(SqlError::new(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("\"{}\" is not {kind}", relation.name()),
            ));
        }
        (None, _) if alter.if_exists => {}
        (_, [AlterTableAction::Attach(name, bound)]) => {
            return Box::pin(partition::attach_named([&alter.name, name], bound, context)).await;
        }
        (_, [AlterTableAction::Detach { name, concurrently, finalize }]) => {
            let names = [&alter.name, name];
            return match finalize {
                true => Box::pin(detach::finalize(names, context)).await,
                false => Box::pin(detach::detach(names, *concurrently, context)).await,
            };
        }
        (Some(Relation::Table(table)), actions)
            if trigger::switches_nothing(actions, table, &*context.catalog()?) =>
        {
            context
                .open
                .txn
                .take_table_lock(table.id, TableLockMode::ShareRowExclusive, context.facts.wait)
                .await?;
            return check_no_cursor(context, table, "ALTER TABLE");
        }
        _ => {} // a table
    }

    // SET SCHEMA and an online validation take their locks themselves.
    if let [AlterTableAction::Schema(to)] = alter.actions.as_slice() {
        return set_schema(alter, to, context).await;
    }
    if let [AlterTableAction::ValidateConstraint(name)] = alter.actions.as_slice()
        && Box::pin(validate::online(&alter.name, name, context)).await?
    {
        return Ok(());
    }

    // Lock the table, and apply all other actions as one change.
    let find = |catalog: &Catalog| match alter.if_exists {
        true => names::find_table(context, catalog, &alter.name),
        false => names::table(context, catalog, &alter.name).map(Some),
    };
    let mode = alter.actions.iter().map(lock_mode).max().unwrap_or(TableLockMode::AccessExclusive);
    let Some(locked) = lock::bind_against(context, mode, find).await? else {
        names::skipped(context, &alter.name);
        return Ok(());
    };
    detach::check_complete(&locked.value)?;
    let count = if alter.actions.iter().any(checks_partitions) { usize::MAX } else { 1 };
    for part in context.open.catalog().await?.partition_tree(&locked.value).take(count) {
        check_no_cursor(context, part, "ALTER TABLE")?;
    }
    let mut change = TableChange::new(context, locked);
    (change.recursion.only, change.recursion.is_named) = (alter.only, true);
    apply_all(change, alter).await
}

/// Whether the cursors and pending events of a partition prevent an action on the table above it.
fn checks_partitions(action: &AlterTableAction) -> bool {
    !matches!(
        action,
        AlterTableAction::EnableTrigger(..)
            | AlterTableAction::Owner(_)
            | AlterTableAction::RowSecurity(_)
            | AlterTableAction::Setting(_)
            | AlterTableAction::Options(_)
            | AlterTableAction::ResetOptions(_)
    )
}

/// Returns the mode in which an action locks its table.
fn lock_mode(action: &AlterTableAction) -> TableLockMode {
    match action {
        AlterTableAction::Options(options) | AlterTableAction::ResetOptions(options)
            if super::shard_key::is_among(options) =>
        {
            TableLockMode::AccessExclusive
        }
        AlterTableAction::Options(_)
        | AlterTableAction::ResetOptions(_)
        | AlterTableAction::Setting(TableSetting::Cluster(_))
        | AlterTableAction::AlterColumn {
            change:
                ColumnChange::Setting(
                    ColumnSetting::Statistics(_) | ColumnSetting::Set(_) | ColumnSetting::Reset(_),
                ),
            ..
        } => TableLockMode::ShareUpdateExclusive,
        // A validation that cannot run beside writers fences them.
        AlterTableAction::ValidateConstraint(_)
        | AlterTableAction::EnableTrigger(..)
        | AlterTableAction::AddConstraint(TableConstraint {
            kind: TableConstraintKind::ForeignKey(_),
            ..
        }) => TableLockMode::ShareRowExclusive,
        _ => TableLockMode::AccessExclusive, // readers could notice the change
    }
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
    lock_table_or_sequence(&alter.name, context).await?;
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

/// Locks the table or sequence that has a name after all waits, if there is one.
async fn lock_table_or_sequence(name: &ObjectName, context: &ExecContext) -> Result<(), SqlError> {
    let table = |catalog: &Catalog| match names::find(context, catalog, name)? {
        Some(Relation::Table(table)) => Ok(Some(Rc::clone(table))),
        _ => Ok(None), // another kind
    };
    let sequence = |catalog: &Catalog| match names::find(context, catalog, name)? {
        Some(Relation::Sequence(sequence)) => Ok(Some(Rc::clone(sequence))),
        _ => Ok(None), // another kind
    };
    lock::bind(context, table).await?;
    lock::bind(context, sequence).await.map(drop)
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
            trigger::enable(change, choice, *mode).await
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
            policy::switch(&change.new, policy_change, context).await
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
        return adopt::adopt_index(change, constraint, index).await;
    }
    let catalog = change.context.open.catalog().await?;
    let mut draft = Draft::extending(change.context, &catalog, change.new.clone());
    draft.constraint(constraint)?;
    draft.bind_expressions().await?;
    change.extend(draft).await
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
