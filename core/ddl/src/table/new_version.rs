//! Stores the next version of a table, and lets the objects that follow it do so.

use crate::common::comment_rows;
use crate::publication;
use crate::table::foreign_key;
use crate::table::inherit::{self, Recursion};
use crate::types::row_type;
use shardforge_base::error::SqlError;
use shardforge_base::id::IndexId;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::rows::{self, Locked};

/// Returns the id for an index on a table that is visible to other transactions. This is its oid, which is never used
/// again. A failed index build leaves entries in the store, and a later index must not find them.
pub(crate) fn added_id(table: &TableDescriptor, oid: u32) -> IndexId {
    let fresh = IndexId(oid);
    assert!(table.indexes.iter().all(|index| index.id != fresh), "an oid was used twice");
    fresh
}

/// Replaces the descriptor of a locked table. Its partitions follow.
pub(crate) async fn replace(
    context: &ExecContext,
    old: &Locked<TableDescriptor>,
    new: &TableDescriptor,
) -> Result<(), SqlError> {
    replace_with(context, old, new, &Recursion::default()).await
}

pub(crate) async fn replace_with(
    context: &ExecContext,
    old: &Locked<TableDescriptor>,
    new: &TableDescriptor,
    how: &Recursion,
) -> Result<(), SqlError> {
    publication::check_change(&old.value, new)?;
    Box::pin(foreign_key::lock_referenced(&old.value, &new.foreign_keys, context)).await?;
    let changed = Box::pin(row_type::change_table(&old.value, new, context)).await?;
    let new = &*changed;
    let has_child_tables = context.open.catalog().await?.child_tables(new.oid).next().is_some();
    Box::pin(comment_rows::remove_lost(context, &old.value, new)).await?;
    rows::replace(&context.open.txn, old, new).await?;
    context.open.catalog_changed();
    foreign_key::note_moved_keys(&old.value, new, context);
    if let std::borrow::Cow::Owned(_) = changed {
        row_type::check_sizes(new.oid, context).await?;
    }
    if has_child_tables || new.parent.is_some() || new.routing().is_some() {
        Box::pin(inherit::replaced(&old.value, new, how, context)).await?;
    }
    Ok(())
}
