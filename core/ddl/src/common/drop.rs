//! Locks and removes objects together with those that depend on them.
//!
//! The rows of a dropped table remain in the store. No descriptor refers to them, and the table's id is never used
//! again.

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::common::comment_rows;
use crate::common::defined::{self, Removable};
use crate::common::depend::{self, Target};
use crate::common::lock::{self, BINDS_MAX, LOOKUP_ROWS};
use crate::common::object_locks::exclude_references;
use crate::schema;
use crate::security::grant;
use crate::table::change::TableChange;
use crate::table::{alter_view, columns, foreign_key, partition};
use crate::types::alter_composite::change_field;
use crate::types::alter_domain;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::table_lock::TableLockMode;
use shardforge_parser::ast::{AttributeChange, DomainChange, Name, ObjectName};
use shardforge_planner::catalog::address::{ObjectAddress, PartKind};
use shardforge_planner::catalog::descriptor::{SequenceDescriptor, TableDescriptor};
use shardforge_planner::catalog::objects::{SchemaDescriptor, TableLineage, ViewDescriptor};
use shardforge_planner::catalog::security::AccessControl;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_planner::catalog::system_table::{Descriptor, SystemTable, relation_key};
use shardforge_sql::context::current_row::check_no_cursor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_sql::store::rows::{self, Locked};

/// Drops objects together with those that depend on them.
pub(crate) async fn drop_objects(
    locate: &dyn Fn(&Catalog) -> Result<Located, SqlError>,
    cascade: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let database = context.facts.database.oid;
    let locate = |catalog: &Catalog| {
        let located = locate(catalog)?;
        depend::check_whole(context, catalog, &located.0).map(|()| located)
    };

    // Find the objects and lock them. Start again if the set of objects has changed meanwhile.
    for _ in 0..BINDS_MAX {
        let catalog = context.open.catalog().await?;
        let (roots, missing) = locate(&catalog)?;
        let targets = depend::targets(&catalog, database, &roots);
        // The named tables come first. A transaction that uses them may remove what depends on them.
        let refusal =
            if cascade { Ok(()) } else { depend::report(context, &catalog, &targets, false) };
        if (cascade || refusal.is_err()) && lock_named(&roots, &catalog, context).await? {
            continue;
        }
        if refusal.is_err() && lock_dependents(&roots, &targets, &catalog, context).await? {
            continue;
        }
        refusal?;
        // A table gets the lock of its OID after the wait for its users.
        let oids = targets.iter().filter_map(named_oid);
        let (tables, others): (Vec<_>, _) =
            oids.partition(|oid| catalog.table_by_oid(*oid).is_some());
        exclude_references(context, &others).await?;
        let locked = lock_targets(context, &catalog, &targets).await?;
        for table in tables.iter().filter_map(|oid| catalog.table_by_oid(*oid)) {
            check_no_cursor(context, table, "DROP TABLE")?;
        }
        exclude_references(context, &tables).await?;
        // Other transactions may have changed the catalog while this one waited for the locks.
        lock::see_dependents(context).await?;
        let now = context.open.catalog().await?;
        let is_current = Rc::ptr_eq(&catalog, &now) || {
            let (again, _) = locate(&now)?;
            again == roots && depend::targets(&now, database, &again) == targets
        };
        let (true, Some(locked)) = (is_current, locked) else { continue };
        // All objects are locked. Send the notices, and remove the objects.
        for notice in missing {
            context.notice(NoticeSeverity::Notice, SqlError::new(sqlstate::SUCCESS, notice));
        }
        if cascade {
            depend::report(context, &now, &targets, true)?;
        }
        comment_rows::remove(context, &now, &targets).await?;
        remove_all(context, &locked).await?;
        if !locked.is_empty() {
            context.open.catalog_changed();
        }
        return Ok(());
    }
    Err(lock::changed_too_often())
}

/// Locks the tables among `roots`, each after its partitioned table. Returns whether other objects depend on them afterwards.
async fn lock_named(
    roots: &[ObjectAddress],
    catalog: &Catalog,
    context: &ExecContext,
) -> Result<bool, SqlError> {
    for root in roots {
        let ObjectAddress::Relation(oid) = root else { continue };
        let Some(table) = catalog.table_by_oid(*oid) else { continue };
        for oid in table.bounding_table().into_iter().chain([table.oid]) {
            lock::table(context, oid).await?;
        }
    }
    have_other_targets(roots, catalog, context).await
}

/// Waits for the transactions that may remove the objects which prevent a DROP. Returns whether other objects depend on `roots` afterwards.
async fn lock_dependents(
    roots: &[ObjectAddress],
    targets: &[Target],
    catalog: &Catalog,
    context: &ExecContext,
) -> Result<bool, SqlError> {
    // For a constraint, a trigger or a default, PostgreSQL does not lock the table yet.
    let is_part = |target: &Target| {
        matches!(target.object, ObjectAddress::Part(..) | ObjectAddress::Default(..))
    };
    let objects = Vec::from_iter(targets.iter().filter(|target| !is_part(target)).cloned());
    lock_targets(context, catalog, &objects).await?;
    have_other_targets(roots, catalog, context).await
}

/// Returns whether the objects that depend on `roots` are no longer those in `catalog`.
async fn have_other_targets(
    roots: &[ObjectAddress],
    catalog: &Catalog,
    context: &ExecContext,
) -> Result<bool, SqlError> {
    let now = context.open.catalog().await?;
    let database = context.facts.database.oid;
    Ok(now.version() != catalog.version()
        && depend::targets(&now, database, roots) != depend::targets(catalog, database, roots))
}

/// Returns the OID by which definitions name a target, if they can.
fn named_oid(target: &Target) -> Option<u32> {
    let object = target.object;
    let is_named = object.is_defined()
        || matches!(object, ObjectAddress::Relation(_) | ObjectAddress::Type(_));
    is_named.then(|| object.oid())
}

/// Drops a view or routine and all that depends on it, if it still exists.
pub(crate) async fn cascade_to(context: &ExecContext, oid: u32) -> Result<(), SqlError> {
    let locate = |catalog: &Catalog| Ok((Vec::from_iter(catalog.address(oid)), Vec::new()));
    Box::pin(drop_objects(&locate, true, context)).await
}

/// Removes temporary objects and all that depend on them, without a message. No other session uses them.
pub(crate) async fn remove_temporary(
    context: &ExecContext,
    roots: &[ObjectAddress],
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let targets = depend::targets(&catalog, context.facts.database.oid, roots);
    comment_rows::remove(context, &catalog, &targets).await?;
    for oid in targets.iter().filter_map(named_oid) {
        let of = (context.facts.database.oid, oid, None);
        if catalog.security.access_controls.get(&of).is_some() {
            grant::edit(of, context, |access_control| {
                *access_control = AccessControl { of, ..AccessControl::default() };
                Ok(())
            })
            .await?;
        }
    }
    remove_all(context, &lock_targets(context, &catalog, &targets).await?.unwrap_or_default())
        .await?;
    context.open.catalog_changed();
    Ok(())
}

/// A locked object that is removed.
enum Held {
    /// The OID of a partition, and that of its table unless this is removed too.
    Partition(u32, Option<u32>),
    Table(Locked<TableDescriptor>),
    View(Locked<ViewDescriptor>),
    Sequence(Locked<SequenceDescriptor>),
    /// An object that has only the row of its descriptor.
    Row(Box<dyn Removable>),
    Schema(Rc<SchemaDescriptor>),
    /// A composite type and its field.
    Field((ObjectName, Name)),
    /// A domain and its constraint.
    DomainCheck((ObjectName, Name)),
    /// A column, a default or another part of a table.
    Part(ObjectAddress),
    /// A default or a trigger of a view.
    OfView(u32, ObjectAddress),
    /// A foreign key: its table, and its own number.
    ForeignKey(u32, u32),
}

/// Locks all objects. Returns `None` if one does not exist any more.
async fn lock_targets(
    context: &ExecContext,
    catalog: &Catalog,
    targets: &[Target],
) -> Result<Option<Vec<Held>>, SqlError> {
    let all = BTreeSet::from_iter(targets.iter().map(|target| target.object));
    let is_target = |oid| all.contains(&ObjectAddress::Relation(oid));
    let is_view = |oid| catalog.view_by_oid(oid).is_some();
    let field = |oid, at| depend::field_name(catalog, oid, at).map(Held::Field);
    let check = |oid, check_oid| depend::check_name(catalog, oid, check_oid).map(Held::DomainCheck);
    let database = context.facts.database.oid;
    let mut held = Vec::with_capacity(targets.len());
    for target in targets {
        let locked = match target.object {
            // Array types and row types have no descriptor of their own. The search finds none of the others.
            ObjectAddress::ArrayOf(_)
            | ObjectAddress::RowOf(_)
            | ObjectAddress::Rule(_)
            | ObjectAddress::Publication(_)
            | ObjectAddress::PublishedSchema(..)
            | ObjectAddress::BuiltIn { .. } => continue,
            ObjectAddress::Field(oid, at) => {
                lock::user_type(context, oid).await?.and(field(oid, at))
            }
            ObjectAddress::DomainCheck(oid, check_oid) => {
                lock::user_type(context, oid).await?.and(check(oid, check_oid))
            }
            ObjectAddress::Default(oid, _) | ObjectAddress::Part(oid, ..) if is_view(oid) => {
                Some(Held::OfView(oid, target.object))
            }
            // A part of a table that stays needs the lock of that table.
            ObjectAddress::Part(table, PartKind::ForeignKey, key) => {
                lock::table(context, table).await?.map(|_| Held::ForeignKey(table, key))
            }
            ObjectAddress::Column(table, _)
            | ObjectAddress::Default(table, _)
            | ObjectAddress::Part(table, ..) => {
                lock::table(context, table).await?.map(|_| Held::Part(target.object))
            }
            ObjectAddress::Routine(_)
            | ObjectAddress::Operator(_)
            | ObjectAddress::Cast(_)
            | ObjectAddress::Collation(_)
            | ObjectAddress::Configuration(_)
            | ObjectAddress::Dictionary(_) => {
                defined::lock_removable(target.object, context).await?.map(Held::Row)
            }
            ObjectAddress::Extension(oid) => {
                let find = |now: &Catalog| {
                    Ok(now.extensions(database).find(|extension| extension.oid == oid).cloned())
                };
                lock::bind(context, find).await?.map(|locked| Held::Row(Box::new(locked)))
            }
            ObjectAddress::Schema(oid) => {
                match catalog.schemas(database).find(|schema| schema.oid == oid) {
                    Some(schema) => schema::lock(context, &schema.name).await?.map(Held::Schema),
                    None => None,
                }
            }
            ObjectAddress::Type(oid) => {
                lock::user_type(context, oid).await?.map(|locked| Held::Row(Box::new(locked)))
            }
            ObjectAddress::Relation(oid) => match catalog.relation_by_oid(oid) {
                Some(Relation::Table(table)) if table.bounding_table().is_some() => {
                    let parent =
                        table.bounding_table().filter(|parent_oid| !is_target(*parent_oid));
                    lock_partition(table, parent, context).await?
                }
                found => lock_relation(found, oid, context).await?,
            },
        };
        let Some(locked) = locked else { return Ok(None) };
        held.push(locked);
    }
    Ok(Some(held))
}

/// Locks a relation that is no partition. Returns `None` if it does not exist any more.
async fn lock_relation(
    found: Option<&Relation>,
    oid: u32,
    context: &ExecContext,
) -> Result<Option<Held>, SqlError> {
    Ok(match found {
        Some(Relation::Table(_)) => lock::table(context, oid)
            .await?
            .filter(|now| now.value.bounding_table().is_none())
            .map(Held::Table),
        Some(Relation::View(_)) => {
            let find = |catalog: &Catalog| Ok(catalog.view_by_oid(oid).cloned());
            lock::bind(context, find).await?.map(Held::View)
        }
        Some(Relation::Sequence(_)) => {
            let find = |catalog: &Catalog| Ok(catalog.sequence_by_oid(oid).cloned());
            lock::bind(context, find).await?.map(Held::Sequence)
        }
        Some(Relation::Index(..)) | None => None,
    })
}

/// Locks a partition after its table, as all users of both do. `kept` is that table, unless it is removed too.
async fn lock_partition(
    part: &TableDescriptor,
    kept: Option<u32>,
    context: &ExecContext,
) -> Result<Option<Held>, SqlError> {
    if let Some(parent) = part.bounding_table() {
        lock::table(context, parent).await?;
    }
    if let Some(parent) = kept {
        partition::lock_default(parent, context).await?;
    }
    let now = lock::table(context, part.oid)
        .await?
        .filter(|now| now.value.bounding_table() == part.bounding_table());
    Ok(now.map(|_| Held::Partition(part.oid, kept)))
}

async fn remove_all(context: &ExecContext, all: &[Held]) -> Result<(), SqlError> {
    let tables = all
        .iter()
        .filter_map(|held| if let Held::Table(table) = held { Some(table) } else { None });
    lock::fence_all(context, tables.collect()).await?;
    let mut has_changed = false;
    for held in all {
        context.tick(LOOKUP_ROWS).await;
        // The loss of a field, a column or the constraint of a domain gives the tables that store its rows a new version.
        has_changed |= matches!(
            held,
            Held::Field(_) | Held::DomainCheck(_) | Held::Part(ObjectAddress::Column(..))
        );
        match held {
            Held::Table(table) if has_changed => {
                remove(context, &Held::Partition(table.value.oid, None)).await?
            }
            _ => remove(context, held).await?,
        }
    }
    Ok(())
}

async fn remove(context: &ExecContext, held: &Held) -> Result<(), SqlError> {
    match held {
        Held::Partition(oid, parent) => {
            context.open.catalog_changed();
            if let Some(parent) = parent {
                partition::remove(*parent, *oid, context).await?;
            }
            let table = partition::lock_again(*oid, context).await?;
            lock::fence(context, &table).await?;
            remove_tables(context, &[table]).await
        }
        Held::Table(table) => remove_tables(context, std::slice::from_ref(table)).await,
        Held::Sequence(sequence) => {
            remove_locked_sequences(context, std::slice::from_ref(sequence)).await
        }
        Held::View(view) => remove_locked_views(context, std::slice::from_ref(view)).await,
        Held::Row(locked) => locked.remove(context).await,
        Held::Field((ty, name)) => {
            context.open.catalog_changed();
            Box::pin(change_field(ty, name, &AttributeChange::Drop(true), context))
                .await
                .map(|_| ())
        }
        Held::DomainCheck((domain, name)) => {
            context.open.catalog_changed();
            let change = DomainChange::Drop(name.clone(), false);
            Box::pin(alter_domain::alter(domain, &change, context)).await
        }
        Held::Schema(schema) => schema::remove(context, schema).await,
        Held::ForeignKey(table, key) => foreign_key::remove(context, *table, *key).await,
        Held::OfView(oid, part) => Box::pin(alter_view::remove_part(*oid, *part, context)).await,
        Held::Part(part) => Box::pin(remove_part(context, *part)).await,
    }
}

/// Removes locked and fenced tables from the catalog.
pub(crate) async fn remove_tables(
    context: &ExecContext,
    all: &[Locked<TableDescriptor>],
) -> Result<(), SqlError> {
    let txn = &context.open.txn;
    let mut names = Vec::new();
    for locked in all {
        let table = &locked.value;
        Box::pin(crate::table::foreign_key::lock_referenced(table, &[], context)).await?;
        remove_lineage(table.oid, context).await?;
        rows::delete(txn, locked).await?;
        let indexes = table.indexes.iter().map(|index| &index.name);
        let all_names = indexes.chain([&table.name]);
        names.extend(all_names.map(|name| relation_key(table.database, &table.schema, name)));
        context.tick(LOOKUP_ROWS).await;
    }
    rows::remove_all(txn, SystemTable::RelationNames, &names, context.facts.wait).await?;
    Ok(())
}

/// Removes those of these views from the catalog that still exist.
pub(crate) async fn remove_views(context: &ExecContext, oids: &[u32]) -> Result<(), SqlError> {
    let find = |catalog: &Catalog| {
        Ok(Vec::from_iter(oids.iter().filter_map(|oid| catalog.view_by_oid(*oid).cloned())))
    };
    let all = lock::bind_all(context, Some(TableLockMode::AccessExclusive), &find).await?;
    remove_locked_views(context, &all).await
}

async fn remove_locked_views(
    context: &ExecContext,
    all: &[Locked<ViewDescriptor>],
) -> Result<(), SqlError> {
    let txn = &context.open.txn;
    let mut names = Vec::new();
    for locked in all {
        let view = &locked.value;
        rows::delete(txn, locked).await?;
        names.push(relation_key(view.database, &view.schema, &view.name));
    }
    rows::remove_all(txn, SystemTable::RelationNames, &names, context.facts.wait).await?;
    Ok(())
}

/// Removes those of these sequences from the catalog that still exist.
pub(crate) async fn remove_sequences(context: &ExecContext, oids: &[u32]) -> Result<(), SqlError> {
    let find = |catalog: &Catalog| {
        Ok(Vec::from_iter(oids.iter().filter_map(|oid| catalog.sequence_by_oid(*oid).cloned())))
    };
    let all = lock::bind_all(context, Some(TableLockMode::AccessExclusive), &find).await?;
    remove_locked_sequences(context, &all).await
}

async fn remove_locked_sequences(
    context: &ExecContext,
    all: &[Locked<SequenceDescriptor>],
) -> Result<(), SqlError> {
    let txn = &context.open.txn;
    let wait = context.facts.wait;
    let mut values = Vec::new();
    let mut names = Vec::new();
    for locked in all {
        let sequence = &locked.value;
        rows::delete(txn, locked).await?;
        values.push(SystemTable::SequenceValues.key(&sequence.oid.to_be_bytes()));
        names.push(relation_key(sequence.database, &sequence.schema, &sequence.name));
    }
    rows::remove_all(txn, SystemTable::SequenceValues, &values, wait).await?;
    rows::remove_all(txn, SystemTable::RelationNames, &names, wait).await?;
    all.iter().for_each(|locked| context.open.dropped_sequence(locked.value.oid));
    Ok(())
}

/// The named objects that exist, and the notices about the others.
pub(crate) type Located = (Vec<ObjectAddress>, Vec<String>);

async fn remove_part(context: &ExecContext, part: ObjectAddress) -> Result<(), SqlError> {
    context.open.catalog_changed();
    let Some(locked) = lock::table(context, part.whole_oid()).await? else { return Ok(()) };
    let mut change = TableChange::new(context, locked);
    match part {
        // It may have gone with the column of a parent.
        ObjectAddress::Column(_, id) if let Some(column) = change.new.column_by_id(id) => {
            let name = Name::new(&column.name, true, 0);
            columns::drop_column(&mut change, &name, true, true).await?
        }
        ObjectAddress::Default(_, id) => {
            if let Some(column) = change.new.columns.iter_mut().find(|column| column.id == id) {
                column.default = None;
            }
        }
        ObjectAddress::Part(.., oid) => {
            change.new.checks.retain(|check| check.oid != oid);
            change.new.triggers.retain(|trigger| trigger.oid != oid);
            change.new.tuning.statistics.retain(|statistics| statistics.oid != oid);
            if let Some(at) = change.new.indexes.iter().position(|index| index.oid == oid) {
                change.remove_index(at).await?;
            }
        }
        _ => {} // no part of a table
    }
    change.finish().await
}

/// Removes the sources of a table that is dropped, if it has any.
pub(crate) async fn remove_lineage(table: u32, context: &ExecContext) -> Result<(), SqlError> {
    if let Some(lineage) = context.open.catalog().await?.lineage.get(&table) {
        rows::remove(&context.open.txn, TableLineage::TABLE, lineage.key(), context.facts.wait)
            .await?;
    }
    Ok(())
}
