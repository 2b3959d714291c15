//! Checks that the rows exist to which foreign keys refer.

use std::rc::Rc;

use super::link::ForeignLink;
use super::link::ReferencedKeys;
use shardforge_base::error::SqlError;
use shardforge_base::id::TableId;
use shardforge_base::routing::IndexRef;
use shardforge_kv::replica::request::{LockMode, TableUse};
use shardforge_kv::txn::error::TxnError;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::references::KeyValues;
use shardforge_value::datum::{Datum, Row};

/// Number of keys in one request.
const KEYS_ASKED: usize = 1_024;

/// Returns the first values without a referenced row. If `lock` is set, locks the referenced keys until the transaction
/// ends.
pub async fn find_missing<'a>(
    link: &ForeignLink,
    rows: &'a [Row],
    lock: bool,
    context: &ExecContext,
) -> Result<Option<&'a Row>, SqlError> {
    for rows in rows.chunks(KEYS_ASKED) {
        context.tick(rows.len()).await;
        let needs_row = |row: &Row| link.key.match_full || !row.iter().any(Datum::is_null);
        let keys = link.cast_rows(rows, context);
        let mut all = rows.iter().zip(exist(link, &keys, lock, context).await?);
        if let Some((row, _)) = all.find(|(row, exists)| !exists && needs_row(row)) {
            return Ok(Some(row));
        }
    }
    Ok(None)
}

/// Returns for each list of values whether the referenced row exists.
pub(super) async fn exist(
    link: &ForeignLink,
    rows: &[Row],
    lock: bool,
    context: &ExecContext,
) -> Result<Vec<bool>, SqlError> {
    let txn = &context.open.txn;
    let wait = context.facts.wait;
    let mut all = vec![false; rows.len()];
    for ReferencedKeys { index_ref, keys, rows } in link.parent_keys(rows, &*context.catalog()?)? {
        let exist = match lock && locks_parent(index_ref.table, context)? {
            true => txn.lock_referenced(unfenced(index_ref), &keys, wait).await?,
            false => txn
                .get_routed(index_ref, &keys, LockMode::None, wait)
                .await?
                .iter()
                .map(Option::is_some)
                .collect(),
        };
        rows.into_iter().zip(exist).for_each(|(at, exists)| all[at] = exists);
    }
    Ok(all)
}

/// Checks new values of a foreign key. A value for which there is no referring row any more needs no referenced one.
pub(super) async fn check_added(
    link: &ForeignLink,
    values: &KeyValues,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let mut rest = &values.rows[..];

    while let Some(missing) = find_missing(link, rest, true, context).await? {
        let has_null = missing.iter().any(Datum::is_null);
        let values = vec![(0, link.cast_rows(std::slice::from_ref(missing), context)[0].clone())];
        if has_null || !link.rows_with(values, true, context).await?.is_empty() {
            return Err(link.missing(missing, context));
        }
        let at = rest.iter().position(|row| std::ptr::eq(row, missing));
        rest = &rest[at.map_or(rest.len(), |at| at + 1)..];
    }
    Ok(())
}

/// Lets the lock of a referenced key pass the fences of its table. Those of a new index or foreign key are only for writers.
/// A change that moves the keys fences the referring tables instead.
fn unfenced(index_ref: IndexRef) -> IndexRef {
    IndexRef { version: u32::MAX, ..index_ref }
}

/// Whether referenced keys must be locked. No other transaction can change a table that this one has created.
fn locks_parent(parent: TableId, context: &ExecContext) -> Result<bool, SqlError> {
    if context.open.is_new(parent) {
        return Ok(false);
    }
    // A deferred check may meet a partition that its statement has not registered.
    match context.open.txn.use_table(parent, TableUse::Read) {
        true => Ok(true),
        false => Err(TxnError::WrongSchema.into()),
    }
}

/// Checks new values before the end of the statement if there are many of them.
pub async fn check_early(table: &TableDescriptor, context: &ExecContext) -> Result<(), SqlError> {
    let root = |oid| {
        context
            .catalog()
            .ok()
            .and_then(|catalog| Some(catalog.ancestors(catalog.table_by_oid(oid)?).last()?.oid))
    };
    let values = context
        .references
        .borrow_mut()
        .take_early(table, |referenced| root(referenced) == root(table.oid));
    if values.is_empty() {
        return Ok(());
    }
    let catalog = context.catalog()?;
    for (id, values) in values {
        let Some(link) = ForeignLink::find(&catalog, id)? else { continue };
        if context.open.constraint_modes().borrow().is_deferred(&link.key) {
            context.open.deferred().borrow_mut().added.entry(id).or_default().extend(values);
            continue;
        }

        if let Some(missing) = find_missing(&link, &values.rows, true, context).await? {
            return Err(link.missing(missing, context));
        }
    }
    Ok(())
}
