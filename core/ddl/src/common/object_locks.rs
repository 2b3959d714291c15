//! Keeps the objects that a new definition, a privilege or a comment refers to until its transaction ends.
//!
//! Each OID has a lock. A definition that names an object excludes only its DROP. One that reads a table also excludes
//! the changes that close the table. The commit fails if the locks were lost and the catalog has changed
//! (`docs/decisions/0470-locks-of-definitions.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::common::lock::{BINDS_MAX, LOOKUP_ROWS, changed_too_often, see_dependents, used};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::TableId;
use shardforge_base::key::{Key, Span};
use shardforge_base::table_lock::TableLockMode;
use shardforge_kv::replica::request::LockMode;
use shardforge_planner::catalog::address::ObjectAddress;
use shardforge_planner::catalog::descriptor::{FIRST_USER_OID, TableDescriptor};
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_planner::catalog::system_table::{Descriptor, SystemTable, schema_key};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::rows;

/// Keeps other transactions from dropping the roles that a statement has named, and the objects on which its definitions newly
/// depend. Fails with 42704 if one has done so. The statement has begun with the catalog `before`.
pub(crate) async fn named_objects(context: &ExecContext, before: &Catalog) -> Result<(), SqlError> {
    let our_catalog = context.open.catalog().await?;

    // A committed dependency needs no lock, because a DROP finds it. Only the newest catalog proves that it still exists.
    let mut edges = our_catalog.named_since(before);
    if edges.iter().any(|(database, edge)| before.has_dependency(*database, edge)) {
        let newest = context.services.catalog.refresh(&context.services.source).await?;
        edges.retain(|(database, edge)| !newest.has_dependency(*database, edge));
    }
    let referenced = edges.into_iter().filter_map(|(_, edge)| edge.referenced.oid());
    let oids = context.named_roles.take().into_iter().chain(referenced);
    let mut named = BTreeMap::new();
    for oid in BTreeSet::from_iter(oids.filter(|oid| FIRST_USER_OID <= *oid)) {
        context.tick(1).await;
        let earlier = describing_row(before, oid).or_else(|| describing_row(before.present(), oid));
        // No other transaction sees an object that the statement has created.
        let row = earlier.or_else(|| {
            describing_row(&our_catalog, oid).filter(|row| !is_written(context, row.key.clone()))
        });
        named.extend(row.map(|row| (row.oid, row)));
    }
    if named.is_empty() {
        return Ok(());
    }

    // Lock the objects, and check that they still exist.
    for oid in named.keys() {
        context.tick(LOOKUP_ROWS).await;
        context.open.txn.lock_object(*oid, LockMode::KeyShared, context.facts.wait).await?;
    }
    let newest = context.services.catalog.refresh(&context.services.source).await?;
    for DescribingRow { oid, word, key } in named.into_values() {
        if describing_row(&newest, oid).is_none() && !is_written(context, key) {
            let message = format!("{word} {oid} was concurrently dropped");
            return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message));
        }
    }
    Ok(())
}

/// Keeps other transactions from changing or dropping a table or a view that a new definition reads. Does nothing for other
/// objects. The catalog may be newer afterwards.
pub(crate) async fn relation(context: &ExecContext, oid: u32) -> Result<(), SqlError> {
    let open = &context.open;
    let services = &context.services;
    if let Some(view) = open.catalog().await?.view_by_oid(oid) {
        open.change_catalog()?;
        rows::share(&open.txn, SystemTable::Views, view.key(), context.facts.wait).await?;
        return open.renew_catalog(services).await;
    }
    // A definition names no partition, so these stay free.
    let find = |catalog: &Catalog| Ok(catalog.table_by_oid(oid).cloned());
    let table = used(context, TableLockMode::AccessShare, context.facts.wait, 1, find).await?;
    let Some(table) = table.filter(|table| !is_written(context, table.key())) else {
        return Ok(());
    };
    // A schema change does not wait for the uses at a node that is silent or has restarted.
    open.txn.lock_object(table.oid, LockMode::Shared, context.facts.wait).await?;
    let newest = services.catalog.refresh(&services.source).await?;
    let key = |table: &Rc<TableDescriptor>| table.declared_key().map(|key| key.oid);
    let is_same = |now: &Rc<TableDescriptor>| {
        (&now.schema, &now.columns, key(now)) == (&table.schema, &table.columns, key(&table))
    };
    if !newest.table_by_oid(table.oid).is_some_and(is_same) || open.catalog().await?.is_altered(oid)
    {
        see_dependents(context).await?;
    }
    Ok(())
}

/// Keeps other transactions from dropping the objects whose OIDs `find` returns, and locks the relations among them in a mode.
/// `find` is called again after the locks, so that it looks its names up in the newest catalog.
pub(crate) async fn hold(
    context: &ExecContext,
    mode: TableLockMode,
    find: &dyn Fn(&Catalog) -> Result<Vec<u32>, SqlError>,
) -> Result<(), SqlError> {
    let open = &context.open;
    let wait = context.facts.wait;
    let mut held = BTreeSet::new();
    for _ in 0..BINDS_MAX {
        // Find the locks that the transaction lacks.
        let catalog = open.catalog().await?;
        let all = find(&catalog)?.into_iter().flat_map(|oid| locks_of(oid, &catalog, context));
        let mut missing = Vec::from_iter(all);
        missing.retain(|lock| match lock {
            ObjectLock::Relation(id) => {
                !open.is_new(*id) && !open.txn.table_modes(*id).contains(mode)
            }
            ObjectLock::Schema(_) | ObjectLock::Oid(_) => held.insert(lock.clone()),
        });
        if missing.is_empty() {
            return Ok(());
        }
        drop(catalog);

        // Take them, and read what their former holders have committed.
        open.change_catalog()?;
        for lock in missing {
            context.tick(LOOKUP_ROWS).await;
            match lock {
                ObjectLock::Relation(id) if mode.is_weak() && open.txn.use_table(id, mode) => {}
                ObjectLock::Relation(id) => open.txn.take_table_lock(id, mode, wait).await?,
                ObjectLock::Schema(key) => {
                    rows::share(&open.txn, SystemTable::Schemas, key, wait).await?
                }
                ObjectLock::Oid(oid) => {
                    open.txn.lock_object(oid, LockMode::KeyShared, wait).await?
                }
            }
        }
        see_dependents(context).await?;
    }
    Err(changed_too_often())
}

/// A lock for which the DROP of an object waits.
#[derive(Clone, Eq, Ord, PartialEq, PartialOrd)]
enum ObjectLock {
    Relation(TableId),
    /// The row of a schema.
    Schema(Key),
    Oid(u32),
}

/// Returns the locks that keep an object. A part of a table, a role and a database have none here.
fn locks_of(oid: u32, catalog: &Catalog, context: &ExecContext) -> Vec<ObjectLock> {
    if let Some(relation) = catalog.relation_by_oid(oid) {
        return relation.lock_ids().map(ObjectLock::Relation).collect();
    }
    if let Some(address) = catalog.address(oid) {
        return Vec::from_iter((FIRST_USER_OID <= oid).then(|| ObjectLock::Oid(address.oid())));
    }
    let database = context.facts.database.oid;
    let schema = catalog.schemas(database).find(|schema| schema.oid == oid);
    Vec::from_iter(schema.map(|schema| ObjectLock::Schema(schema_key(database, &schema.name))))
}

fn is_written(context: &ExecContext, key: Key) -> bool {
    !context.open.txn.own_writes(&Span::point(key)).is_empty()
}

/// The row of the catalog that describes an object.
struct DescribingRow {
    /// The OID of the object. For an array type it is that of the elements.
    oid: u32,
    /// The word for its kind in messages.
    word: &'static str,
    key: Key,
}

fn describing_row(catalog: &Catalog, oid: u32) -> Option<DescribingRow> {
    if let Some(role) = catalog.security.roles.get(&oid) {
        return Some(DescribingRow { oid, word: "role", key: role.key() });
    }
    let address = catalog.address(oid)?;
    let (word, key) = match address {
        ObjectAddress::Type(_) | ObjectAddress::ArrayOf(_) => {
            ("type", catalog.type_by_oid(oid)?.descriptor.key())
        }
        _ if address.is_defined() => (catalog.summary(oid)?.word, catalog.row_of(address)?.1),
        _ => match catalog.relation_by_oid(oid)? {
            Relation::Table(table) | Relation::Index(table, _) => ("relation", table.key()),
            Relation::Sequence(sequence) => ("relation", sequence.key()),
            Relation::View(view) => ("relation", view.key()),
        },
    };
    Some(DescribingRow { oid: address.oid(), word, key })
}

/// Waits for the new definitions that name these objects, and keeps further ones waiting.
pub(crate) async fn exclude_references(
    context: &ExecContext,
    oids: &[u32],
) -> Result<(), SqlError> {
    for oid in oids {
        context.tick(LOOKUP_ROWS).await;
        context.open.txn.lock_object(*oid, LockMode::Exclusive, context.facts.wait).await?;
    }
    Ok(())
}
