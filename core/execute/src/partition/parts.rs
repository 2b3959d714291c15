//! Finds the partition that stores a row.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::key::Key;
use shardforge_kv::txn::error::TxnError;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::table_access::TableAccess;
use std::rc::Rc;

/// Returns the codec of a table. The catalog keeps it.
pub fn access_in(catalog: &Catalog, table: &Rc<TableDescriptor>) -> Rc<TableAccess> {
    let mut all = catalog.compiled.borrow_mut();
    let key = (0, table.oid);
    let known =
        all.get(&key).and_then(|compiled| Rc::clone(compiled).downcast::<TableAccess>().ok());
    known.filter(|cached_access| Rc::ptr_eq(&cached_access.descriptor, table)).unwrap_or_else(
        || {
            let access = Rc::new(TableAccess::new(Rc::clone(table)));
            all.insert(key, access.clone());
            access
        },
    )
}

/// Returns the catalog in which a running statement finds the partitions of a table of its plan.
///
/// # Errors
///
/// [`changed_in_use`] if the table has other columns there. A wait or a routine can renew the catalog, but the rows keep the columns
/// of the plan.
pub(crate) fn catalog_of_parts(
    planned: &TableDescriptor,
    context: &ExecContext,
) -> Result<Rc<Catalog>, SqlError> {
    let catalog = context.catalog()?;
    let has_other_columns = |newest: &Rc<TableDescriptor>| {
        let [old, new] =
            [planned, newest].map(|table| table.columns.iter().map(|column| column.id));
        newest.version != planned.version && old.ne(new)
    };
    match catalog.table_by_oid(planned.oid).is_some_and(has_other_columns) {
        true => Err(changed_in_use(context)),
        false => Ok(catalog),
    }
}

/// Returns the codec of the table that stores the row with a key. That is `access` itself, unless it has partitions.
#[inline]
pub(crate) fn holder(
    access: &Rc<TableAccess>,
    key: &Key,
    context: &ExecContext,
) -> Result<Rc<TableAccess>, SqlError> {
    if !access.descriptor.has_parts() {
        return Ok(Rc::clone(access));
    }
    let catalog = catalog_of_parts(&access.descriptor, context)?;
    let found = catalog.partition_tree(&access.descriptor).find(|partition| stores(partition, key));
    found.map(|partition| access_in(&catalog, partition)).ok_or_else(|| changed_in_use(context))
}

/// Whether a key belongs to this table. Each key begins with the id of its table.
pub(crate) fn stores(table: &TableDescriptor, key: &Key) -> bool {
    key.0.starts_with(&table.id.0.to_be_bytes())
}

/// The error for a partition that has ended or got other columns during a statement. Another transaction can cause that only if it has
/// missed this node's locks.
pub(crate) fn changed_in_use(context: &ExecContext) -> SqlError {
    if !context.open.has_changed_catalog() {
        return TxnError::Serialization("a partition has changed after its lock was lost").into();
    }
    SqlError::new(
        sqlstate::OBJECT_IN_USE,
        "a partition has changed while a query of this session used it",
    )
}
