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

use super::{names, permit};
use crate::context::execution::ExecContext;
use crate::store::rows::{self, Locked};
use crate::store::table_access::TableAccess;
use shardforge_base::auth::principal::Principal;
use shardforge_base::auth::privilege::{self, Rights};
use shardforge_base::bug;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::replica::request::TableUse;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::LockWait;
use shardforge_parser::ast::ObjectName;
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::descriptor::{
    DatabaseDescriptor, SequenceDescriptor, TableDescriptor,
};
use shardforge_planner::catalog::objects::{TypeDescriptor, ViewDescriptor};
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::system_table::Described;

/// Maximum number of lookups while other transactions keep changing the object.
pub(super) const BINDS_MAX: usize = 64;
/// The work of locking an object and looking it up again, in rows. A statement may name very many objects.
pub(super) const LOOKUP_ROWS: usize = 250;

/// An object that a schema change can lock.
pub(super) trait Lockable: Described {
    /// Returns the table to lock against its users, if the object is one.
    fn table(&self) -> Option<&TableDescriptor> {
        None
    }
}

impl Lockable for TableDescriptor {
    fn table(&self) -> Option<&TableDescriptor> {
        Some(self)
    }
}

impl Lockable for SequenceDescriptor {}
impl Lockable for TypeDescriptor {}
impl Lockable for ViewDescriptor {}
impl Lockable for RoutineDescriptor {}
impl Lockable for DatabaseDescriptor {}
impl Lockable for Principal {}

/// Finds an object with `find` and locks it until the transaction ends. Waits until no other transaction uses the
/// object.
///
/// After the wait the catalog is read again, and `find` is called with it. Returns `None` if `find` does.
pub(super) async fn bind<D: Lockable>(
    context: &ExecContext,
    find: impl Fn(&Catalog) -> Result<Option<Rc<D>>, SqlError>,
) -> Result<Option<Locked<D>>, SqlError> {
    bind_against(context, TableUse::Read, find).await
}

/// As [`bind`], but does not wait for transactions that use the table only in a weaker way than `from`. With `None`
/// it excludes only other schema changes.
pub(super) async fn bind_against<D: Lockable>(
    context: &ExecContext,
    from: impl Into<Option<TableUse>>,
    find: impl Fn(&Catalog) -> Result<Option<Rc<D>>, SqlError>,
) -> Result<Option<Locked<D>>, SqlError> {
    let (open, wait, from) = (&context.open, context.facts.wait, from.into());
    for _ in 0..BINDS_MAX {
        context.tick(LOOKUP_ROWS).await;
        let Some(found) = find(&*open.catalog().await?)? else { return Ok(None) };
        found.table().map_or(Ok(()), TableDescriptor::check_stored)?;
        let catalog = open.catalog().await?;
        if found.table().is_some_and(|table| {
            catalog.ancestors(table).any(|own| context.nesting.tables.borrow().contains(&own.id))
        }) {
            let message =
                "cannot change a table that is being used by active queries in this session";
            return Err(SqlError::new(sqlstate::OBJECT_IN_USE, message));
        }
        drop(catalog);
        found
            .table()
            .map_or(Ok(()), |table| crate::execute::trigger::check_no_events(table, context))?;
        open.change_catalog()?;
        if let Some((table, from)) = found.table().filter(|table| !open.is_new(table.id)).zip(from)
        {
            open.txn.lock_table(table.id, from, wait).await?;
            if from == TableUse::Read {
                open.txn.lock_object(table.oid, LockMode::NoKeyExclusive, wait).await?;
                open.txn.follow_catalog().await?;
            }
        }
        let locked = rows::lock::<D>(&open.txn, found.key(), wait).await?;
        // B62: changes by another transaction before the lock was granted are overwritten.
        let now = bug!(context.services.config.faults, 62, Some(found), {
            open.renew_catalog(&context.services).await?;
            find(&*open.catalog().await?)?
        });
        let Some(now) = now else { return Ok(None) };
        if let Some(locked) = locked
            && bug!(context.services.config.faults, 62, true, locked.value.encode() == now.encode())
        {
            return Ok(Some(Locked { value: now, ..locked }));
        }
    }
    Err(TxnError::Serialization("other transactions changed the object too often").into())
}

/// Moves the transaction to the newest catalog. Call it after the lock of an object whose dependents matter: their creators have
/// only shared that lock, and have not changed the object.
pub(super) async fn see_dependents(context: &ExecContext) -> Result<(), SqlError> {
    context.open.txn.follow_catalog().await?;
    context.open.renew_catalog(&context.services).await
}

/// Returns the table with this name and records that the transaction uses it until it ends. Waits while a schema
/// change has closed the table. The role needs one of `rights` for a part of the table.
pub(crate) async fn used_table(
    context: &ExecContext,
    name: &ObjectName,
    (what, rights): (TableUse, Rights),
    wait: LockWait,
) -> Result<Rc<TableDescriptor>, SqlError> {
    let find = |catalog: &Catalog| {
        let table = names::table(context, catalog, name)?;
        permit::authorize_schema(context, catalog, &table.schema, privilege::USAGE)?;
        context.authorize(catalog, Operation::AnyColumn(rights), table.oid)?;
        context.check_session(catalog, table.oid).map(|_| Some(table))
    };
    used(context, (what, wait), find).await?.ok_or_else(|| names::undefined(name))
}

/// As [`used_table`], for a table that the caller may read. Returns `None` if it was dropped meanwhile.
pub(crate) async fn used_oid(
    context: &ExecContext,
    oid: u32,
) -> Result<Option<Rc<TableDescriptor>>, SqlError> {
    let find = |catalog: &Catalog| Ok(catalog.table_by_oid(oid).cloned());
    used(context, (TableUse::Read, context.facts.wait), find).await
}

pub(super) async fn used(
    context: &ExecContext,
    (what, wait): (TableUse, LockWait),
    find: impl Fn(&Catalog) -> Result<Option<Rc<TableDescriptor>>, SqlError>,
) -> Result<Option<Rc<TableDescriptor>>, SqlError> {
    let open = &context.open;
    for _ in 0..BINDS_MAX {
        context.tick(1).await;
        let catalog = open.catalog().await?;
        let Some(table) = find(&catalog)? else { return Ok(None) };
        if what == TableUse::Write {
            table.check_stored()?;
        }
        let closed = catalog
            .partition_tree(&table)
            .map(|own| own.id)
            .find(|id| !open.txn.use_table(*id, what));
        // A closed timestamp precedes the schema change, and the wait would need a majority.
        let Some(closed) = closed.filter(|_| !open.txn.is_stale()) else { return Ok(Some(table)) };
        open.txn.await_table(closed, wait).await?;
        open.renew_catalog(&context.services).await?;
    }
    Err(TxnError::Serialization("other transactions changed the table too often").into())
}

/// Makes the shards refuse writers with the table's current descriptor. If the transaction ends without a new
/// descriptor, the current one is published again under a higher version.
pub(super) async fn fence(
    context: &ExecContext,
    locked: &Locked<TableDescriptor>,
) -> Result<(), SqlError> {
    let table = &locked.value;
    if context.open.is_new(table.id) {
        return Ok(()); // no other transaction can see it
    }
    context.open.note_fence(locked);
    let index_ref = TableAccess::new(Rc::clone(table)).rows();
    Ok(context.open.txn.fence_table(index_ref).await?)
}

/// Locks the table with an OID, if it exists.
pub(super) async fn table(
    context: &ExecContext,
    oid: u32,
) -> Result<Option<Locked<TableDescriptor>>, SqlError> {
    bind(context, |catalog: &Catalog| Ok(catalog.table_by_oid(oid).cloned())).await
}

/// Locks the table with a name.
pub(super) async fn named_table(
    context: &ExecContext,
    name: &ObjectName,
) -> Result<Locked<TableDescriptor>, SqlError> {
    bind(context, |catalog: &Catalog| names::table(context, catalog, name).map(Some))
        .await?
        .ok_or_else(|| names::undefined(name))
}
