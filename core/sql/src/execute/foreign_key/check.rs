//! Checks that the rows exist to which foreign keys refer.

use std::rc::Rc;

use super::link::ForeignLink;
use crate::context::execution::ExecContext;
use crate::context::references::KeyValues;
use shardforge_base::error::SqlError;
use shardforge_kv::replica::request::{LockMode, TableUse};
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::keys::RoutedKey;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_value::datum::{Datum, Row};

/// Number of keys in one request.
const KEYS_ASKED: usize = 1_024;

/// Returns the first values without a referenced row. If `lock` is set, locks the referenced keys until the transaction
/// ends.
pub(crate) async fn find_missing<'a>(
    link: &ForeignLink,
    rows: &'a [Row],
    lock: bool,
    context: &ExecContext,
) -> Result<Option<&'a Row>, SqlError> {
    let (txn, wait) = (&context.open.txn, context.facts.wait);
    for rows in rows.chunks(KEYS_ASKED) {
        context.tick(rows.len()).await;
        let mut keys: Vec<RoutedKey> = Vec::with_capacity(rows.len());
        let mut asked = Vec::with_capacity(rows.len());
        for row in rows {
            if row.iter().any(Datum::is_null) {
                match link.key.match_full {
                    true => return Ok(Some(row)),
                    false => continue,
                }
            }
            match link.parent_key(row)? {
                Some(key) => keys.push(key),
                None => return Ok(Some(row)),
            }
            asked.push(row);
        }
        let exist = match lock {
            true => txn.lock_referenced(link.index_ref(), &keys, wait).await?,
            false => {
                let found = txn.get_routed(link.index_ref(), &keys, LockMode::None, wait).await?;
                found.into_iter().map(|found| found.is_some()).collect()
            }
        };
        if let Some((row, _)) = asked.into_iter().zip(exist).find(|(_, exists)| !exists) {
            return Ok(Some(row));
        }
    }
    Ok(None)
}

/// Checks new values of a foreign key. A value for which there is no referring row any more needs no referenced one.
pub(super) async fn check_added(
    link: &ForeignLink,
    values: &KeyValues,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let mut rest = &values.rows[..];
    let lock = locks_parent(link, context)?;
    while let Some(missing) = find_missing(link, rest, lock, context).await? {
        let has_null = missing.iter().any(Datum::is_null);
        let values = vec![(0, missing.clone())];
        if has_null || !link.rows_with(values, true, context).await?.is_empty() {
            return Err(link.missing(missing, context));
        }
        let at = rest.iter().position(|row| std::ptr::eq(row, missing));
        rest = &rest[at.map_or(rest.len(), |at| at + 1)..];
    }
    Ok(())
}

/// Whether referenced keys must be locked. No other transaction can change a table that this one has created.
fn locks_parent(link: &ForeignLink, context: &ExecContext) -> Result<bool, SqlError> {
    let parent = link.parent.descriptor.id;
    if context.open.is_new(parent) {
        return Ok(false);
    }
    // The plan has registered the table already, unless the statement is COPY.
    match context.open.txn.use_table(parent, TableUse::Read) {
        true => Ok(true),
        false => Err(TxnError::WrongSchema.into()),
    }
}

/// Checks new values before the end of the statement if there are many of them.
pub(crate) async fn check_early(
    table: &TableDescriptor,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let values = context.references.borrow_mut().take_early(table);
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
        let lock = locks_parent(&link, context)?;
        if let Some(missing) = find_missing(&link, &values.rows, lock, context).await? {
            return Err(link.missing(missing, context));
        }
    }
    Ok(())
}
