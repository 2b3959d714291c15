//! Passes the changes of a partitioned table on to its partitions.
//!
//! Each new descriptor is compared with the old one. So all statements share this code, also those that change a table by CASCADE.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::rc::Rc;

use super::change::TableChange;
use super::create_table::Draft;
use super::names;
use super::partition_rules::{self, is_same_index, objects, same_check};
use super::{alter_column, alter_table, foreign_key, lock};
use crate::context::execution::ExecContext;
use crate::execute::planned::PlanFacts;
use shardforge_base::auth::privilege;
use shardforge_base::error::SqlError;
use shardforge_base::error::sqlstate;
use shardforge_base::limit;
use shardforge_kv::replica::request::TableUse;
use shardforge_parser::ast::ColumnChange;
use shardforge_parser::ast::Name;
use shardforge_parser::ast::TriggerKind;
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::descriptor::CheckDescriptor;
use shardforge_planner::catalog::descriptor::ColumnDescriptor;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::foreign_key::ForeignKeyDescriptor;
use shardforge_planner::catalog::index::BuildPhase;
use shardforge_planner::catalog::index::IndexBuild;
use shardforge_planner::catalog::partition::ParentTable;
use shardforge_planner::catalog::routine::TriggerDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;

/// What the descriptors do not show of a change.
#[derive(Clone, Default)]
pub(super) struct Recursion {
    /// The statement alters the table by name, so its role must own the partitions.
    pub(super) is_named: bool,
    /// ONLY: the partitions keep their defaults and triggers, and get no new indexes.
    pub(super) only: bool,
    /// Objects that need a dropped part of a partition are dropped, too.
    pub(super) cascade: bool,
    /// The columns that get a type, with its USING.
    pub(super) retyped: Vec<(String, ColumnChange)>,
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
pub(super) async fn replaced(
    old: &TableDescriptor,
    new: &TableDescriptor,
    how: &Recursion,
    context: &ExecContext,
) -> Result<(), SqlError> {
    if let Some(parent) = context.open.catalog().await?.parent_of(new) {
        partition_rules::check_partition(new, parent)?;
    }
    partition_rules::check_table(new)?;
    let keeps_rest = (&old.columns, &old.checks, &old.triggers, &old.foreign_keys)
        == (&new.columns, &new.checks, &new.triggers, &new.foreign_keys)
        && how.retyped.is_empty();
    let Some(own) = new
        .routing()
        .filter(|own| !(own.parts.is_empty() || keeps_rest && old.indexes == new.indexes))
    else {
        return Ok(());
    };
    let shape =
        |table: &TableDescriptor| (table.next_column(), table.columns.len(), table.checks.len());
    if how.only && (shape(old) != shape(new) || !how.retyped.is_empty()) {
        return Err(needs_partitions("this change must apply to the partitions too"));
    }
    if new.foreign_keys.iter().any(|key| key.table == new.oid && !old.foreign_keys.contains(key)) {
        foreign_key::raise_versions(new.oid, new.oid, context).await?;
    }
    // New indexes let readers continue.
    let (against, new) = (
        if keeps_rest && new.indexes.starts_with(&old.indexes) {
            TableUse::Write
        } else {
            TableUse::Read
        },
        Rc::new(new.clone()),
    );
    let needed = needed_for_partitions(old, &new, how);
    for part in &own.parts {
        let Some(locked) = lock::bind_against(context, against, |catalog: &Catalog| {
            needed.map_or(Ok(()), |own| context.authorize(catalog, own, part.oid))?;
            Ok(catalog.table_by_oid(part.oid).cloned())
        })
        .await?
        else {
            continue;
        };
        let mut change = TableChange::new(context, locked);
        change.recursion = Recursion { only: false, ..how.clone() };
        remove_copies(&mut change, &new).await?;
        follow_columns(&mut change, (old, &new), how).await?;
        let known = BTreeSet::from_iter(objects(old).map(|own| own.0));
        add_copies(&mut change, &new, |oid| {
            !known.contains(&oid)
                && !new.indexes.iter().any(|own| own.oid == oid && own.options.build.is_some())
        })
        .await?;
        for wanted in new.triggers.iter().filter(|own| !how.only && !old.triggers.contains(own)) {
            let copy = copy_of(&change.new, wanted.oid);
            change
                .new
                .triggers
                .iter_mut()
                .filter(|own| Some(own.oid) == copy)
                .for_each(|own| own.enabled = wanted.enabled);
        }
        Box::pin(change.finish()).await?;
    }
    Ok(())
}

/// Returns the right for each partition that a change needs. Its routines would run as the partition's owner or writers.
fn needed_for_partitions(
    old: &TableDescriptor,
    new: &TableDescriptor,
    how: &Recursion,
) -> Option<Operation> {
    let known = BTreeSet::from_iter(objects(old).map(|own| own.0));
    let mut keys = new
        .indexes
        .iter()
        .filter(|own| !known.contains(&own.oid))
        .flat_map(|own| own.options.stored());
    let renames = new
        .columns
        .iter()
        .any(|own| old.column_by_id(own.id).is_some_and(|was| was.name != own.name));
    if how.is_named || renames || keys.any(|text| !text.resolved.routines.is_empty()) {
        return Some(Operation::Own);
    }
    let mut triggers = new.triggers.iter().filter(|own| !known.contains(&own.oid));
    triggers
        .any(|own| own.kind.has(TriggerKind::ROW))
        .then_some(Operation::Whole(privilege::TRIGGER))
}

fn copy_of(part: &TableDescriptor, oid: u32) -> Option<u32> {
    part.parent.as_ref()?.copies.get(&oid).copied()
}

/// Returns the function from the id of a column in a table to its id in a partition.
fn column_ids(parent: &TableDescriptor, part: &TableDescriptor) -> impl Fn(u16) -> u16 + use<> {
    let ids = BTreeMap::from_iter(
        parent.columns.iter().zip(&part.columns).map(|(from, to)| (from.id, to.id)),
    );
    move |id| ids.get(&id).copied().unwrap_or(id)
}

/// Removes the copies of the objects that the table has lost.
async fn remove_copies(
    change: &mut TableChange<'_>,
    parent: &TableDescriptor,
) -> Result<(), SqlError> {
    let kept = BTreeSet::from_iter(objects(parent).map(|own| own.0));
    let lost: Vec<_> = change
        .new
        .parent
        .iter_mut()
        .flat_map(|link| link.copies.extract_if(.., |oid, _| !kept.contains(oid)))
        .map(|(_, own)| own)
        .collect();
    change.new.checks.retain(|own| !lost.contains(&own.oid));
    change.new.triggers.retain(|own| !lost.contains(&own.oid));
    change.new.foreign_keys.retain(|own| !lost.contains(&own.oid));
    while let Some(at) = change.new.indexes.iter().position(|own| lost.contains(&own.oid)) {
        alter_table::drop_key(change, at, change.recursion.cascade).await?;
    }
    Ok(())
}

async fn follow_columns(
    change: &mut TableChange<'_>,
    (old, new): (&TableDescriptor, &TableDescriptor),
    how: &Recursion,
) -> Result<(), SqlError> {
    for dropped in old.columns.iter().filter(|own| new.column_by_id(own.id).is_none()) {
        // A computed column goes with the columns that it reads.
        if change.new.ordinal(&dropped.name).is_some() {
            alter_table::drop_column(
                change,
                &Name::new(&dropped.name, true, 0),
                false,
                how.cascade,
            )
            .await?;
        }
    }
    for (name, retyped) in &how.retyped {
        alter_column::alter(change, change.ordinal(name)?, retyped).await?;
    }
    let (mut table, first) = (change.new.clone(), change.new.columns.len());
    for added in &new.columns[first..] {
        table.columns.push(ColumnDescriptor {
            id: table.next_column(),
            missing: None,
            ..added.clone()
        });
    }
    if limit::COLUMNS_MAX < usize::from(table.next_column()) {
        return Err(SqlError::new(
            sqlstate::TOO_MANY_COLUMNS,
            format!("tables can have at most {} columns", limit::COLUMNS_MAX),
        ));
    }
    let id = column_ids(new, &table);
    table.columns[first..]
        .iter_mut()
        .flat_map(|own| &mut own.default)
        .for_each(|text| text.move_columns(&id));
    change
        .extend(Draft::extending(change.context, &*change.context.open.catalog().await?, table))
        .await?;
    for (at, wanted) in new.columns.iter().map(ColumnDescriptor::without_identity).enumerate() {
        let own = &mut change.new.columns[at];
        let Some(before) = old.column_by_id(wanted.id).map(ColumnDescriptor::without_identity)
        else {
            *own = own.without_identity();
            continue;
        };
        own.name.clone_from(&wanted.name);
        if before.default != wanted.default
            && !wanted.is_computed()
            && (before.is_computed() || !how.only && own.generated.is_none())
        {
            (own.default, own.generated) = (wanted.default, None);
        }
        if before.nullable != wanted.nullable {
            if how.only {
                check_only_not_null(&change.new, at, wanted.nullable)?;
            }
            alter_column::alter(
                change,
                at,
                if wanted.nullable { &ColumnChange::Nullable } else { &ColumnChange::NotNull },
            )
            .await?;
        }
    }
    Ok(())
}

/// Gives a partition the new objects of its table. An equal object that it has already becomes the copy.
pub(super) async fn add_copies(
    change: &mut TableChange<'_>,
    parent: &Rc<TableDescriptor>,
    is_new: impl Fn(u32) -> bool,
) -> Result<(), SqlError> {
    let (facts, id) = (PlanFacts::of(change.context).await?, column_ids(parent, &change.new));
    let (part, mut copies) =
        (Rc::new(change.new.clone()), change.new.parent.clone().unwrap_or_default().copies);
    for wanted in parent.indexes.iter().filter(|own| is_new(own.oid)) {
        change.context.tick(part.indexes.len()).await;
        let same = part.indexes.iter().find(|own| {
            own.options.build.is_none()
                && !copies.values().any(|oid| *oid == own.oid)
                && is_same_index([(&part, own), (parent, wanted)], &facts)
        });
        copies.insert(
            wanted.oid,
            match same {
                Some(own) => own.oid,
                None => change.copy_index(wanted, &id).await?,
            },
        );
    }
    for wanted in &parent.checks {
        let known = copies
            .get(&wanted.oid)
            .copied()
            .or_else(|| same_check(&part, (parent, wanted), &facts));
        copies.insert(wanted.oid, copy_check(change, (wanted, known), &id).await?);
    }
    for wanted in &parent.foreign_keys {
        let key = ForeignKeyDescriptor {
            columns: wanted.columns.iter().copied().map(&id).collect(),
            set_columns: wanted.set_columns.iter().copied().map(&id).collect(),
            ..wanted.clone()
        };
        let is_same = |own: &&ForeignKeyDescriptor| {
            !copies.values().any(|oid| *oid == own.oid)
                && ForeignKeyDescriptor {
                    oid: own.oid,
                    name: own.name.clone(),
                    valid: own.valid,
                    ..key.clone()
                } == **own
        };
        let known = copies
            .get(&wanted.oid)
            .copied()
            .or_else(|| Some(part.foreign_keys.iter().find(is_same)?.oid));
        copies.insert(wanted.oid, copy_foreign_key(change, key, known).await?);
    }
    for wanted in
        parent.triggers.iter().filter(|own| own.kind.has(TriggerKind::ROW) && is_new(own.oid))
    {
        let mut own =
            TriggerDescriptor { oid: change.context.new_number().await?, ..wanted.clone() };
        own.columns.iter_mut().chain(&mut own.uses).for_each(|own| *own = id(*own));
        own.condition.iter_mut().for_each(|text| text.move_columns(&id));
        copies.insert(wanted.oid, own.oid);
        super::trigger::add(&mut change.new, own, false)?;
    }
    change.new.parent = Some(ParentTable { oid: parent.oid, copies, is_inline: false });
    Ok(())
}

/// Adds or updates the copy of a CHECK constraint, and returns its OID.
async fn copy_check(
    change: &mut TableChange<'_>,
    (wanted, known): (&CheckDescriptor, Option<u32>),
    id: impl Fn(u16) -> u16,
) -> Result<u32, SqlError> {
    let at = change
        .new
        .checks
        .iter()
        .position(|own| Some(own.oid) == known)
        .unwrap_or(change.new.checks.len());
    if change.new.checks.get(at).is_none_or(|own| own.name != wanted.name) {
        super::check::check_unused(&change.new, &wanted.name)?;
    }
    if at == change.new.checks.len() {
        let mut own = CheckDescriptor {
            oid: change.context.new_number().await?,
            valid: false,
            columns: wanted.columns.iter().copied().map(&id).collect(),
            ..wanted.clone()
        };
        own.expr.move_columns(id);
        change.new.checks.push(own);
    }
    let own = &mut change.new.checks[at];
    own.name.clone_from(&wanted.name);
    if wanted.valid && !std::mem::replace(&mut own.valid, true) {
        change.checks.insert(own.oid);
    }
    Ok(own.oid)
}

/// The same for a foreign key.
async fn copy_foreign_key(
    change: &mut TableChange<'_>,
    wanted: ForeignKeyDescriptor,
    known: Option<u32>,
) -> Result<u32, SqlError> {
    let (table, is_valid) = (&mut change.new, wanted.valid);
    let at = table
        .foreign_keys
        .iter()
        .position(|own| Some(own.oid) == known)
        .unwrap_or(table.foreign_keys.len());
    if at == table.foreign_keys.len() {
        let is_taken = |name: &str| super::check::has_constraint(table, name);
        let name = if is_taken(&wanted.name) {
            names::choose_unless((&table.name, "", "fkey"), is_taken)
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
    let own = &table.foreign_keys[at];
    change.validated.extend((is_valid && !own.valid).then(|| Name::new(&own.name, true, 0)));
    Ok(own.oid)
}

/// Makes the new indexes of a partitioned table invalid, for ONLY. They become valid when each partition has attached a copy.
pub(super) fn await_copies(old: &TableDescriptor, new: &mut TableDescriptor) {
    if new.routing().is_some_and(|own| !own.parts.is_empty()) {
        for index in new
            .indexes
            .iter_mut()
            .filter(|index| old.indexes.iter().all(|own| own.oid != index.oid))
        {
            index.options.build = Some(IndexBuild {
                phase: BuildPhase::Failed,
                since: new.version,
                replaces: None,
                session: Default::default(),
            });
        }
    }
}
