//! Keeps the objects that a new definition refers to until its transaction ends.
//!
//! Each OID has a lock. A definition that names an object excludes only its DROP. One that reads a table also excludes
//! the changes that close the table. The commit fails if the locks were lost and the catalog has changed
//! (`docs/decisions/0470-locks-of-definitions.md`).

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::lock::{LOOKUP_ROWS, see_dependents, used_oid};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::key::{Key, Span};
use shardforge_kv::replica::request::LockMode;
use shardforge_planner::catalog::descriptor::{FIRST_USER_OID, TableDescriptor};
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_planner::catalog::standard_domains::is_standard_domain;
use shardforge_planner::catalog::stored::StoredSql;
use shardforge_planner::catalog::system_table::{Descriptor, SystemTable};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::rows;

/// Records the objects in a new definition for [`named_objects`], and the domains of `information_schema`.
pub(crate) fn name_all(context: &ExecContext, text: &StoredSql) {
    let mut all = context.named_objects.borrow_mut();
    all.extend(text.uses());
    all.extend(
        text.resolved
            .types
            .values()
            .map(|resolved_type| resolved_type.0)
            .filter(|oid| is_standard_domain(*oid)),
    );
}

/// Keeps other transactions from dropping the objects that a statement has named. Fails with 42704 if one has done so.
/// The statement has begun with the catalog `before`.
pub(crate) async fn named_objects(context: &ExecContext, before: &Catalog) -> Result<(), SqlError> {
    let named: BTreeSet<u32> =
        context.named_objects.take().into_iter().filter(|oid| FIRST_USER_OID <= *oid).collect();
    if named.is_empty() {
        return Ok(());
    }
    let txn = &context.open.txn;
    let services = &context.services;
    for oid in &named {
        context.tick(LOOKUP_ROWS).await;
        txn.lock_object(*oid, LockMode::KeyShared, context.facts.wait).await?;
    }
    let our_catalog = context.open.catalog().await?;
    let newest = services.catalog.refresh(&services.source).await?;
    for oid in named.into_iter().filter(|oid| descriptor(&newest, *oid).is_none()) {
        let known = [&*our_catalog, before, before.present()]
            .into_iter()
            .find_map(|catalog| descriptor(catalog, oid));
        if let Some((kind, key)) = known
            && !is_written(context, key)
        {
            let message = format!("{kind} {oid} was concurrently dropped");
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
    let table = used_oid(context, oid).await?;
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

fn is_written(context: &ExecContext, key: Key) -> bool {
    !context.open.txn.own_writes(&Span::point(key)).is_empty()
}

/// Returns the kind of an object, and the key of the row that describes it.
fn descriptor(catalog: &Catalog, oid: u32) -> Option<(&'static str, Key)> {
    if let Some(relation) = catalog.relation_by_oid(oid) {
        let key = match relation {
            Relation::Table(table) | Relation::Index(table, _) => table.key(),
            Relation::Sequence(sequence) => sequence.key(),
            Relation::View(view) => view.key(),
        };
        return Some(("relation", key));
    }
    let role = catalog.security.roles.get(&oid).map(|role| ("role", role.key()));
    role.or_else(|| catalog.routine(oid).map(|routine| ("function", routine.key())))
        .or_else(|| catalog.type_by_oid(oid).map(|ty| ("type", ty.descriptor.key())))
}
