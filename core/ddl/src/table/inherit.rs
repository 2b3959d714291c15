//! Passes the changes of a table on to its partitions, or to the tables that inherit from it.
//!
//! Each new descriptor is compared with the old one. So all statements share this code, also those that change a table by CASCADE.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::common::definition_size::DefinitionSize;
use crate::common::{lock, names};
use crate::routine::{trigger, trigger_rules};
use crate::table::change::TableChange;
use crate::table::draft::Draft;
use crate::table::partition_rules::{self, index_in, is_same_index, objects};
use crate::table::{alter_column, check, columns, foreign_key, inheritance, rename};
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_base::table_lock::TableLockMode;
use shardforge_execute::planned::PlanFacts;
use shardforge_parser::ast::{ColumnChange, ColumnSetting, Name, TriggerKind};
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::descriptor::{CheckDescriptor, ColumnDescriptor, TableDescriptor};
use shardforge_planner::catalog::foreign_key::ForeignKeyDescriptor;
use shardforge_planner::catalog::index::{BuildPhase, IndexBuild};
use shardforge_planner::catalog::partition::ParentTable;
use shardforge_planner::catalog::routine::TriggerDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::stored::StoredSql;
use shardforge_sql::context::current_row::check_no_cursor;
use shardforge_sql::context::execution::ExecContext;

/// By the name of a column, its default before the first ALTER COLUMN of the statement.
type FirstDefaults = BTreeMap<String, Option<StoredSql>>;

/// What the descriptors do not show of a change.
#[derive(Clone, Default)]
pub(crate) struct Recursion {
    /// The statement alters the table by name, so its role must own the partitions.
    pub(crate) is_named: bool,
    /// ONLY: the partitions keep their defaults and triggers, and get no new indexes.
    pub(crate) only: bool,
    /// Objects that need a dropped part of a partition are dropped, too.
    pub(crate) cascade: bool,
    /// The changes of columns that each child repeats.
    pub(crate) altered: Vec<(String, ColumnChange)>,
    /// The row triggers that ENABLE or DISABLE names. Their copies follow, also if their own state stays.
    pub(crate) switched: Vec<String>,
    /// The existing rows of children get these values for new columns.
    first_defaults: FirstDefaults,
    /// The children that have repeated them. Several paths can lead to one.
    visited: Rc<RefCell<BTreeSet<u32>>>,
}

impl Recursion {
    /// Whether the descriptors show all that the children need.
    pub(crate) fn repeats_nothing(&self) -> bool {
        self.altered.is_empty() && self.switched.is_empty()
    }

    /// Records a change of a column, unless children do not inherit it.
    pub(crate) fn note(&mut self, column: &ColumnDescriptor, change: &ColumnChange) {
        self.first_defaults.entry(column.name.clone()).or_insert_with(|| column.default.clone());
        if !matches!(
            change,
            ColumnChange::AddIdentity { .. }
                | ColumnChange::SetIdentity { .. }
                | ColumnChange::DropIdentity { .. }
                | ColumnChange::Setting(
                    ColumnSetting::Set(_) | ColumnSetting::Reset(_) | ColumnSetting::Compression(_)
                )
        ) {
            self.altered.push((column.name.clone(), change.clone()));
        }
    }
}

/// Fails with 42P16 if a change with ONLY needs a change of the children.
fn check_only(old: &TableDescriptor, new: &TableDescriptor) -> Result<(), SqlError> {
    let fails = |what: &str| {
        Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, format!("{what} child tables too")))
    };
    if old.next_column() != new.next_column() {
        return fails("column must be added to");
    }
    for check in new.checks.iter().filter(|check| !check.no_inherit) {
        match old.checks.iter().find(|was| was.oid == check.oid) {
            None => return fails("constraint must be added to"),
            Some(was) if was.valid != check.valid => {
                return fails("constraint must be validated on");
            }
            Some(_) => {}
        }
    }
    let loses_column = new.columns.len() < old.columns.len();
    if new.routing().is_some() && (loses_column || new.checks.len() < old.checks.len()) {
        let what = if loses_column { "drop column" } else { "remove constraint" };
        return Err(needs_partitions(&format!(
            "cannot {what} from only the partitioned table when partitions exist"
        )));
    }
    Ok(())
}

/// Returns the error for a change that ONLY does not allow.
fn needs_partitions(message: &str) -> SqlError {
    SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message)
        .hint("Do not specify the ONLY keyword.")
}

/// With ONLY, a table can get NOT NULL if its partitions have it, and cannot lose it.
fn check_only_not_null(
    part: &TableDescriptor,
    at: usize,
    is_nullable: bool,
) -> Result<(), SqlError> {
    if is_nullable {
        return Err(needs_partitions(
            "cannot remove constraint from only the partitioned table when partitions exist",
        ));
    } else if part.columns[at].nullable {
        let detail = format!(
            "Column \"{}\" of relation \"{}\" is not already NOT NULL.",
            part.columns[at].name, part.name
        );
        return Err(needs_partitions("constraint must be added to child tables too").detail(detail));
    }
    Ok(())
}

/// Checks a descriptor that has replaced `old`, and changes the partitions of its table.
pub(crate) async fn replaced(
    old: &TableDescriptor,
    new: &TableDescriptor,
    how: &Recursion,
    context: &ExecContext,
) -> Result<(), SqlError> {
    if let Some(parent) = context.open.catalog().await?.parent_of(new) {
        partition_rules::check_partition(new, parent)?;
    }
    partition_rules::check_table(new)?;

    // Stop if the change does not concern any child. Only partitions get the indexes of their parent.
    let keeps_rest = (&old.columns, &old.checks, &old.triggers, &old.foreign_keys)
        == (&new.columns, &new.checks, &new.triggers, &new.foreign_keys)
        && how.repeats_nothing()
        && old.skips_references == new.skips_references;
    let children = context.open.catalog().await?.children(new);
    if children.is_empty() || keeps_rest && (old.indexes == new.indexes || new.routing().is_none())
    {
        return Ok(());
    } else if how.only {
        check_only(old, new)?;
    }
    if new.foreign_keys.iter().any(|key| key.table == new.oid && !old.foreign_keys.contains(key)) {
        foreign_key::raise_versions(new.oid, new.oid, context).await?;
    }
    // New indexes let readers continue. Other changes lock the children as they have locked the parent.
    let against = if keeps_rest && new.indexes.starts_with(&old.indexes) {
        TableLockMode::Share
    } else {
        let held = context.open.txn.table_modes(old.id).iter().last();
        held.filter(|mode| !mode.is_weak()).unwrap_or(TableLockMode::AccessExclusive)
    };
    let new = Rc::new(new.clone());
    let needed = needed_for_partitions(old, &new, how);
    // ALTER TABLE has checked its partitions. Other children are only concerned if they inherit the change.
    let checks_use = how.is_named
        && new.routing().is_none()
        && ((&old.columns, &old.checks) != (&new.columns, &new.checks) || !how.altered.is_empty());

    // Lock each child and repeat the change. `finish` passes it on to the children of that child.
    for oid in children {
        let find = |catalog: &Catalog| {
            needed.map_or(Ok(()), |operation| context.authorize(catalog, operation, oid))?;
            if how.is_named && context.check_session(catalog, oid).is_err() {
                let message = "cannot alter temporary tables of other sessions";
                return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
            }
            Ok(catalog.table_by_oid(oid).cloned())
        };
        let Some(locked) = lock::bind_against(context, against, find).await? else { continue };
        if checks_use {
            check_no_cursor(context, &locked.value, "ALTER TABLE")?;
        }
        let mut change = TableChange::new(context, locked);
        change.recursion = Recursion { only: false, ..how.clone() };
        // A table with several parents is reached several times, but its columns are altered only once.
        if !how.visited.borrow_mut().insert(oid) {
            change.recursion.altered.clear();
        }
        if new.routing().is_some() {
            follow_table(&mut change, old, &new, how).await?;
        } else if change.new.inheritance.parents.contains(&new.oid) {
            follow_parent(&mut change, old, &new, how).await?;
        }
        // Each child has parsed its copy of a new default.
        let mut size = DefinitionSize::default();
        change.new.columns.iter().try_for_each(|column| size.add_column(column))?;
        context.pause_if_spent().await;
        Box::pin(change.finish()).await?;
    }
    Ok(())
}

/// Applies the change of a partitioned table to a partition.
async fn follow_table(
    change: &mut TableChange<'_>,
    old: &TableDescriptor,
    new: &Rc<TableDescriptor>,
    how: &Recursion,
) -> Result<(), SqlError> {
    remove_copies(change, new).await?;
    follow_names(&mut change.new, old, new)?;
    let dropped = old.columns.iter().filter(|column| new.column_by_id(column.id).is_none());
    follow_columns(change, old, new, dropped.map(|column| column.name.clone()).collect(), how)
        .await?;
    let known = BTreeSet::from_iter(objects(old).map(|object| object.0));
    add_copies(change, new, |oid| {
        !known.contains(&oid)
            && !new.indexes.iter().any(|index| index.oid == oid && index.options.build.is_some())
    })
    .await?;
    let is_set = |trigger: &TriggerDescriptor| {
        !old.triggers.contains(trigger) || how.switched.contains(&trigger.name)
    };
    for wanted in new.triggers.iter().filter(|trigger| !how.only && is_set(trigger)) {
        let copy = copy_of(&change.new, wanted.oid);
        let Some(at) = change.new.triggers.iter().position(|trigger| Some(trigger.oid) == copy)
        else {
            continue;
        };
        let mut trigger = change.new.triggers.remove(at);
        match old
            .triggers
            .iter()
            .any(|old_trigger| old_trigger.oid == wanted.oid && old_trigger.name != wanted.name)
        {
            true => trigger.name.clone_from(&wanted.name),
            false => {
                (trigger.enabled, trigger.clauses.mode) = (wanted.enabled, wanted.clauses.mode)
            }
        }
        trigger::add(&mut change.new, trigger, false)?;
    }
    if !how.only && old.skips_references != new.skips_references {
        change.new.skips_references = new.skips_references;
    }
    Ok(())
}

/// Applies the change of a table to one that inherits from it. With ONLY, the child keeps what the parent loses.
async fn follow_parent(
    change: &mut TableChange<'_>,
    old: &TableDescriptor,
    new: &TableDescriptor,
    how: &Recursion,
) -> Result<(), SqlError> {
    follow_names(&mut change.new, old, new)?;
    // One statement can drop a column or constraint, and add another one with its name.
    let mut kept = new.clone();
    kept.columns.retain(|column| column.id < old.next_column());
    kept.checks.retain(|check| old.checks.iter().any(|was| was.oid == check.oid));
    let orphans =
        inheritance::take_orphans(&mut change.new, &kept, &*change.context.open.catalog().await?);
    // After DROP COLUMN with ONLY the column is the child's own, even if another parent has it, too.
    for lost in
        old.columns.iter().filter(|column| how.only && new.column_by_id(column.id).is_none())
    {
        let id = old.id_in(&change.new, lost.id);
        change.new.inheritance.columns.remove(&id);
    }
    let [columns, checks] = if how.only { Default::default() } else { orphans };
    change.new.checks.retain(|check| !checks.contains(&check.name));
    follow_columns(change, old, new, columns, how).await?;
    for wanted in new.checks.iter().filter(|check| !check.no_inherit && !old.checks.contains(check))
    {
        let count = change.new.checks.len();
        let oid =
            copy_check(change, new.check_in(&change.new, wanted), !kept.passes_check(&wanted.name))
                .await?;
        change.new.inheritance.checks.extend((count < change.new.checks.len()).then_some(oid));
    }
    Ok(())
}

/// Renames the columns and CHECK constraints of a child, unless another parent has done so.
fn follow_names(
    child: &mut TableDescriptor,
    old: &TableDescriptor,
    new: &TableDescriptor,
) -> Result<(), SqlError> {
    for (was, now) in old.columns.iter().zip(&new.columns) {
        if was.id == now.id && was.name != now.name && child.ordinal(&was.name).is_some() {
            rename::rename_column(child, &was.name, &now.name)?;
        }
    }
    for (was, now) in old.checks.iter().zip(&new.checks) {
        if was.oid == now.oid
            && was.name != now.name
            && !now.no_inherit
            && let Some(at) = child.checks.iter().position(|check| check.name == was.name)
        {
            check::check_unused(child, &now.name)?;
            child.checks[at].name.clone_from(&now.name);
        }
    }
    Ok(())
}

/// Returns the right for each partition that a change needs. Its routines would run as the partition's owner or writers.
fn needed_for_partitions(
    old: &TableDescriptor,
    new: &TableDescriptor,
    how: &Recursion,
) -> Option<Operation> {
    let known = BTreeSet::from_iter(objects(old).map(|object| object.0));
    let mut keys = new
        .indexes
        .iter()
        .filter(|index| !known.contains(&index.oid))
        .flat_map(|index| index.options.stored());
    let renames = new
        .columns
        .iter()
        .any(|column| old.column_by_id(column.id).is_some_and(|was| was.name != column.name));
    if how.is_named || renames || keys.any(|text| !text.resolved.objects.is_empty()) {
        return Some(Operation::Own);
    }
    let mut triggers = new.triggers.iter().filter(|trigger| !known.contains(&trigger.oid));
    triggers
        .any(|trigger| trigger.kind.has(TriggerKind::ROW))
        .then_some(Operation::Whole(privilege::TRIGGER))
}

fn copy_of(part: &TableDescriptor, oid: u32) -> Option<u32> {
    part.parent.as_ref()?.copies.get(&oid).copied()
}

/// Removes the copies of the objects that the table has lost.
async fn remove_copies(
    change: &mut TableChange<'_>,
    parent: &TableDescriptor,
) -> Result<(), SqlError> {
    let kept = BTreeSet::from_iter(objects(parent).map(|object| object.0));
    let lost: Vec<_> = change
        .new
        .parent
        .iter_mut()
        .flat_map(|link| link.copies.extract_if(.., |oid, _| !kept.contains(oid)))
        .map(|(_, copy_oid)| copy_oid)
        .collect();
    change.new.checks.retain(|check| !lost.contains(&check.oid));
    change.new.triggers.retain(|trigger| !lost.contains(&trigger.oid));
    change.new.foreign_keys.retain(|key| !lost.contains(&key.oid));
    while let Some(at) = change.new.indexes.iter().position(|index| lost.contains(&index.oid)) {
        columns::drop_key(change, at, change.recursion.cascade).await?;
    }
    Ok(())
}

async fn follow_columns(
    change: &mut TableChange<'_>,
    old: &TableDescriptor,
    new: &TableDescriptor,
    dropped: Vec<String>,
    how: &Recursion,
) -> Result<(), SqlError> {
    for name in dropped {
        // A computed column goes with the columns that it reads.
        if change.new.ordinal(&name).is_some() {
            columns::drop_column(change, &Name::new(&name, true, 0), false, how.cascade).await?;
        }
    }
    let is_old =
        |name: &str| new.ordinal(name).is_some_and(|at| new.columns[at].id < old.next_column());
    let altered = change.recursion.altered.clone();
    for (name, what) in altered.iter().filter(|alteration| is_old(&alteration.0)) {
        alter_column::alter(change, change.ordinal(name)?, what).await?;
    }
    add_columns(change, new, old.next_column(), &how.first_defaults).await?;
    for (name, what) in altered
        .iter()
        .filter(|alteration| !is_old(&alteration.0) && new.ordinal(&alteration.0).is_some())
    {
        alter_column::alter(change, change.ordinal(name)?, what).await?;
    }
    // A new primary key sets NOT NULL, too.
    for wanted in new.columns.iter().filter(|column| {
        old.column_by_id(column.id).is_some_and(|was| was.nullable != column.nullable)
    }) {
        let at = change.ordinal(&wanted.name)?;
        if how.only && new.routing().is_some() {
            check_only_not_null(&change.new, at, wanted.nullable)?;
        } else if !how.only && !wanted.nullable {
            alter_column::alter(change, at, &ColumnChange::NotNull).await?;
        }
    }
    Ok(())
}

/// Gives a child the columns of its parent from an id on. One that it has already must have the same type.
async fn add_columns(
    change: &mut TableChange<'_>,
    parent: &TableDescriptor,
    first_id: u16,
    defaults: &FirstDefaults,
) -> Result<(), SqlError> {
    let mut table = change.new.clone();
    let first = change.new.columns.len();
    for added in parent.columns.iter().filter(|column| first_id <= column.id) {
        let id = table.next_column();
        let name = &added.name;
        // An existing column of the same name is merged.
        if let Some(at) = table.ordinal(name) {
            partition_rules::check_type(&table.name, &table.columns[at], added)?;
            names::notice(
                change.context,
                format!("merging definition of column \"{name}\" for child \"{}\"", table.name),
            );
            continue;
        } else if table.parent.is_none() && added.generated.is_some() && !added.is_computed() {
            let message = "cannot recursively add identity column to table that has child tables";
            return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message));
        } else if limit::COLUMNS_MAX <= usize::from(id) {
            return Err(SqlError::new(
                sqlstate::TOO_MANY_COLUMNS,
                format!("tables can have at most {} columns", limit::COLUMNS_MAX),
            ));
        }
        // Copy the column. Its default must refer to the column ids of the child.
        let mut default = defaults
            .get(name)
            .filter(|_| added.generated.is_none())
            .unwrap_or(&added.default)
            .clone();
        default.iter_mut().for_each(|text| text.move_columns(|id| parent.id_in(&table, id)));
        table.columns.push(ColumnDescriptor { id, missing: None, default, ..added.clone() });
        table.inheritance.columns.extend(table.parent.is_none().then_some(id));
    }
    change
        .extend(Draft::extending(change.context, &*change.context.open.catalog().await?, table))
        .await?;

    // The identity of a column is not inherited.
    change.new.columns[first..].iter_mut().for_each(|column| *column = column.without_identity());
    Ok(())
}

/// Gives a partition the new objects of its table. An equal object that it has already becomes the copy.
pub(crate) async fn add_copies(
    change: &mut TableChange<'_>,
    parent: &Rc<TableDescriptor>,
    is_new: impl Fn(u32) -> bool,
) -> Result<(), SqlError> {
    let facts = PlanFacts::of(change.context).await?;
    let part = Rc::new(change.new.clone());
    let mut copies = change.new.parent.clone().unwrap_or_default().copies;
    let id = |id| parent.id_in(&part, id);

    // Match each new index with an equal one that is not a copy yet, or else create a copy.
    for wanted in parent.indexes.iter().filter(|index| is_new(index.oid)) {
        change.context.tick(part.indexes.len()).await;
        let same = part.indexes.iter().find(|index| {
            index.options.build.is_none()
                && !copies.values().any(|oid| *oid == index.oid)
                && is_same_index([(&part, index), (parent, wanted)], &facts)
        });
        copies.insert(
            wanted.oid,
            match same {
                Some(index) => index.oid,
                None => change.copy_index(&index_in(&part, parent, wanted)).await?,
            },
        );
    }

    // Copy the checks and foreign keys, with the column ids of the partition.
    for wanted in &parent.checks {
        let is_added = part.parent.is_some() && is_new(wanted.oid);
        copies.insert(
            wanted.oid,
            copy_check(change, parent.check_in(&part, wanted), is_added).await?,
        );
    }
    for wanted in &parent.foreign_keys {
        let key = ForeignKeyDescriptor {
            columns: wanted.columns.iter().copied().map(id).collect(),
            set_columns: wanted.set_columns.iter().copied().map(id).collect(),
            ..wanted.clone()
        };
        let is_same = |candidate: &&ForeignKeyDescriptor| {
            !copies.values().any(|oid| *oid == candidate.oid)
                && ForeignKeyDescriptor {
                    oid: candidate.oid,
                    name: candidate.name.clone(),
                    valid: candidate.valid,
                    ..key.clone()
                } == **candidate
        };
        let known = copies
            .get(&wanted.oid)
            .copied()
            .or_else(|| Some(part.foreign_keys.iter().find(is_same)?.oid));
        copies.insert(wanted.oid, copy_foreign_key(change, key, known).await?);
    }

    // Only row triggers are copied.
    for wanted in parent
        .triggers
        .iter()
        .filter(|trigger| trigger.kind.has(TriggerKind::ROW) && is_new(trigger.oid))
    {
        let mut trigger =
            TriggerDescriptor { oid: change.context.new_number().await?, ..wanted.clone() };
        trigger
            .columns
            .iter_mut()
            .chain(&mut trigger.uses)
            .for_each(|column_id| *column_id = id(*column_id));
        trigger.condition.iter_mut().for_each(|text| text.move_columns(id));
        copies.insert(wanted.oid, trigger.oid);
        trigger::add(&mut change.new, trigger, false)?;
    }
    trigger_rules::check_child(&change.new)?;

    // Link the partition to its table.
    let is_reordered =
        parent.columns.iter().zip(&part.columns).any(|(one, other)| one.name != other.name);
    change.new.parent = Some(ParentTable { oid: parent.oid, copies, is_reordered });
    Ok(())
}

/// Adds or validates the copy of a CHECK constraint, and returns its OID. One that `is_added` to the parent merges with an equal one.
async fn copy_check(
    change: &mut TableChange<'_>,
    wanted: CheckDescriptor,
    is_added: bool,
) -> Result<u32, SqlError> {
    let known = change.new.checks.iter().position(|check| check.name == wanted.name);
    let at = known.unwrap_or(change.new.checks.len());
    if known.is_none() {
        check::check_unused(&change.new, &wanted.name)?;
        let oid = change.context.new_number().await?;
        change.new.checks.push(CheckDescriptor { oid, valid: false, ..wanted.clone() });
    } else if is_added {
        check::merge(&change.new, &wanted, change.context).await?;
    }
    let check = &mut change.new.checks[at];
    if wanted.valid && !std::mem::replace(&mut check.valid, true) {
        change.checks.insert(check.oid);
    }
    Ok(check.oid)
}

/// The same for a foreign key.
async fn copy_foreign_key(
    change: &mut TableChange<'_>,
    wanted: ForeignKeyDescriptor,
    known: Option<u32>,
) -> Result<u32, SqlError> {
    let table = &mut change.new;
    let is_valid = wanted.valid;
    let at = table
        .foreign_keys
        .iter()
        .position(|key| Some(key.oid) == known)
        .unwrap_or(table.foreign_keys.len());
    if at == table.foreign_keys.len() {
        let is_taken = |name: &str| check::has_constraint(table, name);
        let name = if is_taken(&wanted.name) {
            let columns = Vec::from_iter(
                wanted.columns.iter().filter_map(|id| Some(&*table.column_by_id(*id)?.name)),
            );
            names::choose_unless(&table.name, &columns.join("_"), "fkey", is_taken)
        } else {
            wanted.name.clone()
        };
        table.foreign_keys.push(ForeignKeyDescriptor {
            oid: change.context.new_number().await?,
            name,
            valid: false,
            ..wanted
        });
    }
    let key = &mut table.foreign_keys[at];
    (key.deferrable, key.deferred) = (wanted.deferrable, wanted.deferred);
    change.validated.extend((is_valid && !key.valid).then(|| Name::new(&key.name, true, 0)));
    Ok(key.oid)
}

/// Makes the new indexes of a partitioned table invalid, for ONLY. They become valid when each partition has attached a copy.
pub(crate) fn await_copies(old: &TableDescriptor, new: &mut TableDescriptor) {
    if new.routing().is_some_and(|partitioning| !partitioning.parts.is_empty()) {
        for index in new
            .indexes
            .iter_mut()
            .filter(|index| old.indexes.iter().all(|old_index| old_index.oid != index.oid))
        {
            index.options.build = Some(IndexBuild {
                phase: BuildPhase::Failed,
                since: new.version,
                replaces: None,
                session: Default::default(),
                attempts: Default::default(),
            });
        }
    }
}
