//! Finds an object by its name and locks it.
//!
//! While a statement waits for the lock, another transaction may change, drop or rename the object. So the name is
//! looked up again under the lock. If it now refers to another descriptor, that one is locked.
//!
//! # Invariants
//!
//! * A new descriptor is made from the newest one. The commit fails if another transaction has changed the
//!   descriptor, even if the lock was lost ([`rows::Locked`]).
//!
//! # Source
//!
//! PostgreSQL's `RangeVarGetRelidExtended`, which looks a name up again after each wait.

use std::rc::Rc;

use crate::common::names;
use crate::security::authorizer;
use shardforge_base::auth::principal::Principal;
use shardforge_base::auth::privilege::{self, Rights};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::table_lock::TableLockMode;
use shardforge_execute::run::Pending;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::LockWait;
use shardforge_parser::ast::ObjectName;
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::cast::CastDescriptor;
use shardforge_planner::catalog::collation::CollationDescriptor;
use shardforge_planner::catalog::descriptor::{
    DatabaseDescriptor, SequenceDescriptor, TableDescriptor,
};
use shardforge_planner::catalog::objects::{ExtensionDescriptor, TypeDescriptor, ViewDescriptor};
use shardforge_planner::catalog::operator::OperatorDescriptor;
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_planner::catalog::system_table::Descriptor;
use shardforge_planner::catalog::text_search::{ConfigurationDescriptor, DictionaryDescriptor};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::rows::{self, Locked};
use shardforge_sql::store::table_access::TableAccess;

/// Maximum number of lookups while other transactions keep changing the object.
pub(crate) const BINDS_MAX: usize = 64;
/// The work of locking an object and looking it up again, in rows. A statement may name very many objects.
pub(crate) const LOOKUP_ROWS: usize = 250;

/// The error after [`BINDS_MAX`] lookups.
pub(crate) fn changed_too_often() -> SqlError {
    TxnError::Serialization("other transactions changed the object too often").into()
}

/// An object that a schema change can lock.
pub(crate) trait Lockable: Descriptor {
    /// Returns the object as a table, if it is one.
    fn table(&self) -> Option<&TableDescriptor> {
        None
    }

    /// Returns the object as a relation, if it is one.
    fn relation(self: Rc<Self>) -> Option<Relation> {
        None
    }
}

impl Lockable for TableDescriptor {
    fn table(&self) -> Option<&TableDescriptor> {
        Some(self)
    }

    fn relation(self: Rc<Self>) -> Option<Relation> {
        Some(Relation::Table(self))
    }
}

impl Lockable for SequenceDescriptor {
    fn relation(self: Rc<Self>) -> Option<Relation> {
        Some(Relation::Sequence(self))
    }
}

impl Lockable for ViewDescriptor {
    fn relation(self: Rc<Self>) -> Option<Relation> {
        Some(Relation::View(self))
    }
}

impl Lockable for TypeDescriptor {}
impl Lockable for RoutineDescriptor {}
impl Lockable for OperatorDescriptor {}
impl Lockable for CastDescriptor {}
impl Lockable for CollationDescriptor {}
impl Lockable for ConfigurationDescriptor {}
impl Lockable for DictionaryDescriptor {}
impl Lockable for DatabaseDescriptor {}
impl Lockable for ExtensionDescriptor {}
impl Lockable for Principal {}

/// Finds an object with `find` and locks it until the transaction ends. Waits until no other transaction uses the
/// object.
///
/// After the wait the catalog is read again, and `find` is called with it. Returns `None` if `find` does.
pub(crate) async fn bind<D: Lockable>(
    context: &ExecContext,
    find: impl Fn(&Catalog) -> Result<Option<Rc<D>>, SqlError>,
) -> Result<Option<Locked<D>>, SqlError> {
    bind_against(context, TableLockMode::AccessExclusive, find).await
}

/// As [`bind`], with another mode for the lock of a relation. With `None` it excludes only other changes of the descriptor.
pub(crate) async fn bind_against<D: Lockable>(
    context: &ExecContext,
    mode: impl Into<Option<TableLockMode>>,
    find: impl Fn(&Catalog) -> Result<Option<Rc<D>>, SqlError>,
) -> Result<Option<Locked<D>>, SqlError> {
    let find = |catalog: &Catalog| find(catalog).map(Vec::from_iter);
    Ok(bind_all(context, mode.into(), &find).await?.pop())
}

/// Finds objects in a catalog.
type Finder<'a, D> = &'a dyn Fn(&Catalog) -> Result<Vec<Rc<D>>, SqlError>;

/// As [`bind_against`], for any number of objects.
pub(crate) async fn bind_all<D: Lockable>(
    context: &ExecContext,
    mode: Option<TableLockMode>,
    find: Finder<'_, D>,
) -> Result<Vec<Locked<D>>, SqlError> {
    let open = &context.open;
    let wait = context.facts.wait;
    for _ in 0..BINDS_MAX {
        context.tick(LOOKUP_ROWS).await;
        let found = find(&*open.catalog().await?)?;
        if found.is_empty() {
            return Ok(Vec::new());
        }
        let lock_rows = async {
            let mut keys = Vec::with_capacity(found.len());
            for descriptor in &found {
                context.tick(if keys.is_empty() { 0 } else { LOOKUP_ROWS }).await;
                keys.push(descriptor.key());
            }
            Ok(rows::lock_all::<D>(&open.txn, &keys, wait).await?)
        };
        let relations = found.iter().cloned().filter_map(D::relation).collect();
        let locked = close(relations, mode, Box::pin(lock_rows), context).await?;
        open.renew_catalog(&context.services).await?;
        let now = find(&*open.catalog().await?)?;
        // Equal tables need no encoding. Others may differ only in the types that the catalog has completed.
        let is_same = |(held, now): (&Locked<D>, &Rc<D>)| {
            now.table().is_some() && held.value.table() == now.table()
                || held.value.encode() == now.encode()
        };
        // A table that has got new storage during the wait has another lock.
        let storage = |object: &Rc<D>| object.table().map(|table| table.id);
        let is_held = found.iter().map(storage).eq(now.iter().map(storage))
            && locked.len() == now.len()
            && locked.iter().zip(&now).all(is_same);
        if now.is_empty() || is_held {
            return Ok(locked
                .into_iter()
                .zip(now)
                .map(|(held, value)| Locked { value, ..held })
                .collect());
        }
    }
    Err(changed_too_often())
}

/// Begins a schema change, and locks relations in a mode. `then` runs after all these locks.
async fn close<T>(
    relations: Vec<Relation>,
    mode: Option<TableLockMode>,
    then: Pending<'_, T>,
    context: &ExecContext,
) -> Result<T, SqlError> {
    let open = &context.open;
    let wait = context.facts.wait;
    let mut tables = Vec::from_iter(relations.iter().filter_map(|relation| match relation {
        Relation::Table(table) => Some(&**table),
        Relation::Index(..) | Relation::Sequence(_) | Relation::View(_) => None,
    }));
    for table in &tables {
        let catalog = open.catalog().await?;
        if catalog
            .ancestors(table)
            .any(|ancestor| context.nesting.tables.borrow().contains(&ancestor.id))
        {
            let message =
                "cannot change a table that is being used by active queries in this session";
            return Err(SqlError::new(sqlstate::OBJECT_IN_USE, message));
        }
    }
    open.change_catalog()?;
    tables.retain(|table| !open.is_new(table.id));
    let Some(mode) = mode else { return then.await };

    // These locks protect no rows, so the timestamp stays.
    let mut ids = Vec::new();
    for relation in &relations {
        let is_later = |id| matches!(relation, Relation::Table(table) if table.id == id && TableLockMode::Share <= mode);
        let is_needed = |&id: &_| !open.is_new(id) && !open.is_new_sequence(id.0) && !is_later(id);
        ids.extend(relation.lock_ids().filter(is_needed));
    }
    for id in open.txn.lock_free_tables(&ids, mode).await? {
        open.txn.take_table_lock(*id, mode, wait).await?;
    }
    let mut batches = tables.chunks(shardforge_kv::knob::tables_at_once());
    let Some(last) = batches.next_back().filter(|_| TableLockMode::Share <= mode) else {
        return then.await;
    };
    for batch in batches {
        lock_batch(batch, mode, Box::pin(async { Ok(()) }), context).await?;
    }
    lock_batch(last, mode, then, context).await
}

/// Locks tables in a mode that excludes writers, and runs `then`.
async fn lock_batch<T>(
    tables: &[&TableDescriptor],
    mode: TableLockMode,
    then: Pending<'_, T>,
    context: &ExecContext,
) -> Result<T, SqlError> {
    let txn = &context.open.txn;
    let wait = context.facts.wait;
    context.tick(LOOKUP_ROWS * (tables.len() - 1)).await;
    let is_exclusive = mode == TableLockMode::AccessExclusive;
    let lock_objects = async {
        if is_exclusive {
            let oids = Vec::from_iter(tables.iter().map(|table| table.oid));
            txn.lock_objects(&oids, LockMode::NoKeyExclusive, wait).await?;
        }
        then.await
    };
    let ids = Vec::from_iter(tables.iter().map(|table| table.id));
    let result = txn.lock_tables_beside(&ids, mode, wait, lock_objects).await?;
    if is_exclusive {
        txn.follow_catalog().await?;
    }
    Ok(result)
}

/// Moves the transaction to the newest catalog. Call it after the lock of an object whose dependents matter: their creators have
/// only shared that lock, and have not changed the object.
pub(crate) async fn see_dependents(context: &ExecContext) -> Result<(), SqlError> {
    context.open.txn.follow_catalog().await?;
    context.open.renew_catalog(&context.services).await
}

/// Returns the table with this name and records that the transaction uses it until it ends. Waits while a schema
/// change has closed the table. The role needs one of `rights` for a part of the table. Its partitions are not locked.
pub async fn used_table(
    context: &ExecContext,
    name: &ObjectName,
    what: TableLockMode,
    rights: Rights,
    wait: LockWait,
) -> Result<Rc<TableDescriptor>, SqlError> {
    let find = |catalog: &Catalog| {
        let table = names::table(context, catalog, name)?;
        authorizer::authorize_schema(context, catalog, &table.schema, privilege::USAGE)?;
        context.authorize(catalog, Operation::AnyColumn(rights), table.oid)?;
        context.check_session(catalog, table.oid).map(|_| Some(table))
    };
    used(context, what, wait, 1, find).await?.ok_or_else(|| names::undefined(name))
}

/// As [`used_table`], for a table that the caller may read, and for its partitions. Returns `None` if it was dropped meanwhile.
pub async fn used_oid(
    context: &ExecContext,
    oid: u32,
    what: TableLockMode,
) -> Result<Option<Rc<TableDescriptor>>, SqlError> {
    let find = |catalog: &Catalog| Ok(catalog.table_by_oid(oid).cloned());
    used(context, what, context.facts.wait, usize::MAX, find).await
}

/// Locks the first `count` tables in the tree of a table and its partitions.
pub(crate) async fn used(
    context: &ExecContext,
    what: TableLockMode,
    wait: LockWait,
    count: usize,
    find: impl Fn(&Catalog) -> Result<Option<Rc<TableDescriptor>>, SqlError>,
) -> Result<Option<Rc<TableDescriptor>>, SqlError> {
    let open = &context.open;
    for _ in 0..BINDS_MAX {
        context.tick(1).await;
        let catalog = open.catalog().await?;
        let Some(table) = find(&catalog)? else { return Ok(None) };
        let parts = catalog.partition_tree(&table).take(count).cloned().map(Relation::Table);
        let uses = Vec::from_iter(parts.flat_map(|part| part.lock_ids()).map(|id| (id, what)));
        let Some(closed) = open.use_tables(&uses, false) else { return Ok(Some(table)) };
        open.await_tables(closed, &uses, wait, &context.services).await?;
    }
    Err(TxnError::Serialization("other transactions changed the table too often").into())
}

/// Makes the shards refuse writers with the table's current descriptor. If the transaction ends without a new
/// descriptor, the current one is published again under a higher version.
pub(crate) async fn fence(
    context: &ExecContext,
    locked: &Locked<TableDescriptor>,
) -> Result<(), SqlError> {
    fence_all(context, vec![locked]).await
}

/// As [`fence`], for any number of tables.
pub(crate) async fn fence_all(
    context: &ExecContext,
    mut all: Vec<&Locked<TableDescriptor>>,
) -> Result<(), SqlError> {
    // No other transaction can see a new table.
    all.retain(|locked| !context.open.is_new(locked.value.id));
    for some in all.chunks(shardforge_kv::knob::tables_at_once()) {
        some.iter().for_each(|locked| context.open.note_fence(locked));
        let rows = some.iter().map(|locked| TableAccess::new(Rc::clone(&locked.value)).rows());
        context.open.txn.fence_tables(&Vec::from_iter(rows)).await?;
    }
    Ok(())
}

/// Locks those tables with these OIDs that exist.
pub(crate) async fn tables(
    context: &ExecContext,
    oids: &[u32],
) -> Result<Vec<Locked<TableDescriptor>>, SqlError> {
    let find = |catalog: &Catalog| {
        Ok(Vec::from_iter(oids.iter().filter_map(|oid| catalog.table_by_oid(*oid).cloned())))
    };
    bind_all(context, Some(TableLockMode::AccessExclusive), &find).await
}

/// Locks and fences those tables with these OIDs that exist.
pub(crate) async fn fenced_tables(
    context: &ExecContext,
    oids: &[u32],
) -> Result<Vec<Locked<TableDescriptor>>, SqlError> {
    let all = tables(context, oids).await?;
    fence_all(context, all.iter().collect()).await?;
    Ok(all)
}

/// Locks the table with an OID, if it exists.
pub(crate) async fn table(
    context: &ExecContext,
    oid: u32,
) -> Result<Option<Locked<TableDescriptor>>, SqlError> {
    bind(context, |catalog: &Catalog| Ok(catalog.table_by_oid(oid).cloned())).await
}

/// Locks the table with a name.
pub(crate) async fn named_table(
    context: &ExecContext,
    name: &ObjectName,
) -> Result<Locked<TableDescriptor>, SqlError> {
    named_table_in(context, name, TableLockMode::AccessExclusive).await
}

/// As [`named_table`], in a mode.
pub(crate) async fn named_table_in(
    context: &ExecContext,
    name: &ObjectName,
    mode: TableLockMode,
) -> Result<Locked<TableDescriptor>, SqlError> {
    bind_against(context, mode, |catalog: &Catalog| names::table(context, catalog, name).map(Some))
        .await?
        .ok_or_else(|| names::undefined(name))
}

/// Locks the type with an OID, if it exists.
pub(crate) async fn user_type(
    context: &ExecContext,
    oid: u32,
) -> Result<Option<Locked<TypeDescriptor>>, SqlError> {
    bind(context, |catalog: &Catalog| {
        Ok(catalog.type_by_oid(oid).map(|user_type| Rc::clone(&user_type.descriptor)))
    })
    .await
}
