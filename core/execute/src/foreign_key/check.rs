//! Checks that the rows exist to which foreign keys refer, and that no row refers to a removed key.

use std::borrow::Cow;
use std::rc::Rc;

use super::link::{ForeignLink, ReferencedKeys, find_key};
use crate::row_locks::left_partition;
use crate::run::row_bytes;
use crate::trigger::{EventPlace, RowStage};
use shardforge_base::error::SqlError;
use shardforge_base::id::IndexId;
use shardforge_base::routing::IndexRef;
use shardforge_base::table_lock::TableLockMode;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::ordered_locks::LockOutcome;
use shardforge_kv::txn::types::Isolation;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::foreign_key::ForeignKeyDescriptor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::objects::KeptMemory;
use shardforge_sql::context::references::{ChangeOrder, ForeignKeyId};
use shardforge_sql::context::routine_state::RoutineState;
use shardforge_value::datum::{Datum, Row};

/// Number of keys in one request.
const KEYS_ASKED: usize = 1_024;

/// Whether a check locks the referenced rows.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum ReferenceLock {
    None,
    /// A busy row and the later ones count as missing.
    IfFree,
    Waiting,
}

/// Returns the first values without a referenced row. If `lock` is set, locks the referenced keys until the transaction
/// ends.
pub async fn find_missing<'a>(
    link: &ForeignLink,
    rows: &'a [Row],
    lock: bool,
    context: &ExecContext,
) -> Result<Option<&'a Row>, SqlError> {
    let lock = if lock { ReferenceLock::Waiting } else { ReferenceLock::None };
    for rows in rows.chunks(KEYS_ASKED) {
        if let Some(at) =
            lack_rows(link, rows, lock, context).await?.iter().position(|lacks| *lacks)
        {
            return Ok(Some(&rows[at]));
        }
    }
    Ok(None)
}

/// Returns for each list of values of the referring columns whether it needs a row that does not exist. After the first such
/// list, a row that cannot be locked at once also counts as missing.
pub(super) async fn lack_rows(
    link: &ForeignLink,
    rows: &[Row],
    lock: ReferenceLock,
    context: &ExecContext,
) -> Result<Vec<bool>, SqlError> {
    let needs_row = |row: &Row| link.key.match_full || !row.iter().any(Datum::is_null);
    let mut all = Vec::with_capacity(rows.len());
    for rows in rows.chunks(KEYS_ASKED) {
        context.tick(rows.len()).await;
        let keys = link.cast_rows(rows, context);
        let mut found = exist(link, &keys, lock, context).await?;
        if lock == ReferenceLock::Waiting && found.contains(&false) {
            Box::pin(find_repartitioned(link, &keys, &mut found, context)).await?;
        }
        all.extend(rows.iter().zip(found).map(|(row, exists)| !exists && needs_row(row)));
    }
    Ok(all)
}

/// Returns for each list of values whether the referenced row exists.
async fn exist(
    link: &ForeignLink,
    rows: &[Row],
    lock: ReferenceLock,
    context: &ExecContext,
) -> Result<Vec<bool>, SqlError> {
    let txn = &context.open.txn;
    let wait = context.facts.wait;
    let may_wait = lock == ReferenceLock::Waiting;
    let mut all = vec![false; rows.len()];
    for referenced in link.parent_keys(rows, &*context.catalog()?)? {
        let ReferencedKeys { index_ref, ref keys, ref rows, .. } = referenced;
        // No other transaction can change a table that this one has created.
        let exist: Vec<bool> = match lock != ReferenceLock::None
            && !context.open.is_new(index_ref.table)
        {
            true if txn.has_referenced(keys) => vec![true; keys.len()],
            true => {
                if index_ref.index != IndexId(0)
                    && !Box::pin(lock_rows_of_entries(&referenced, may_wait, context)).await?
                {
                    continue;
                }
                let outcomes = txn.lock_referenced(unfenced(index_ref), keys, wait, may_wait).await;
                let outcomes = outcomes.map_err(|error| context.write_error(error))?;
                outcomes.iter().map(has_row).collect::<Result<_, _>>()?
            }
            false => txn
                .get_routed(index_ref, keys, LockMode::None, wait)
                .await?
                .iter()
                .map(Option::is_some)
                .collect(),
        };
        rows.iter().zip(exist).for_each(|(at, exists)| all[*at] = exists);
    }
    Ok(all)
}

/// Locks the referenced rows that the snapshot of REPEATABLE READ has in another partition than the present one, and marks them in `found`.
/// That happens if a row has left the default partition for one that was attached later.
async fn find_repartitioned(
    link: &ForeignLink,
    rows: &[Row],
    found: &mut [bool],
    context: &ExecContext,
) -> Result<(), SqlError> {
    if context.open.isolation != Isolation::RepeatableRead || !link.parent.descriptor.has_parts() {
        return Ok(());
    }
    let txn = &context.open.txn;
    let catalog = context.catalog()?;
    let snapshot = Rc::clone(&catalog).of_snapshot();
    let Some(earlier) = link.with_parent_in(&snapshot) else { return Ok(()) };
    for (row, is_found) in rows.chunks(1).zip(found).filter(|(_, is_found)| !**is_found) {
        let Some(old) = earlier.parent_keys(row, &snapshot)?.pop() else { continue };
        let Some(new) = link.parent_keys(row, &catalog)?.pop() else { continue };
        if old.holder.descriptor.oid == new.holder.descriptor.oid {
            continue;
        }
        let wait = context.facts.wait;
        let old_rows = txn.get_routed(unfenced(old.index_ref), &old.keys, LockMode::None, wait);
        if old_rows.await?.iter().any(Option::is_some) {
            let _view = txn.view_newest().await?;
            *is_found = exist(link, row, ReferenceLock::Waiting, context).await?[0];
        }
    }
    Ok(())
}

/// Locks the free rows of the new references of several foreign keys in one round trip. The checks then need no request for them.
/// It stops before a key that needs other steps first, so the locks keep their order.
pub(super) async fn lock_free_references(
    all: &[(&ForeignLink, &[Row])],
    context: &ExecContext,
) -> Result<(), SqlError> {
    let txn = &context.open.txn;
    let mut wanted = Vec::new();
    let mut table_count = 0;
    'links: for (link, rows) in all {
        if KEYS_ASKED < wanted.len() + rows.len() || link.parent.descriptor.has_parts() {
            break;
        }
        for referenced in link.parent_keys(&link.cast_rows(rows, context), &*context.catalog()?)? {
            let ReferencedKeys { index_ref, keys, .. } = referenced;
            if index_ref.index != IndexId(0)
                || txn.is_closed(index_ref.table, TableLockMode::RowShare)
            {
                break 'links;
            }
            if !context.open.is_new(index_ref.table) && !txn.has_referenced(&keys) {
                table_count += 1;
                wanted.extend(keys.into_iter().map(|key| (unfenced(index_ref), key)));
            }
        }
    }
    if table_count < 2 {
        return Ok(());
    }
    txn.lock_free_references(&wanted).await.map_err(|error| context.write_error(error))
}

/// Locks the rows of referenced entries of a unique index. Writers lock a row before its entries, and FOR UPDATE locks only the row.
/// Returns false if it may not wait, and a row is busy.
async fn lock_rows_of_entries(
    referenced: &ReferencedKeys,
    may_wait: bool,
    context: &ExecContext,
) -> Result<bool, SqlError> {
    let ReferencedKeys { index_ref, keys, holder, index, .. } = referenced;
    let txn = &context.open.txn;
    let wait = context.facts.wait;
    let entries = txn.get_routed(*index_ref, keys, LockMode::None, wait).await?;
    let index = &holder.descriptor.indexes[*index];
    let rows = entries.iter().flatten().map(|entry| holder.row_of_unique(index, entry));
    let rows = holder.routed(rows.collect())?;
    let outcomes = txn.lock_referenced(unfenced(holder.rows()), &rows, wait, may_wait).await;
    let outcomes = outcomes.map_err(|error| context.write_error(error))?;
    Ok(may_wait || !outcomes.contains(&LockOutcome::Outdated))
}

/// Whether a lock has found its referenced row. Fails with 40001 if that has moved to another partition.
fn has_row(outcome: &LockOutcome) -> Result<bool, SqlError> {
    match outcome {
        LockOutcome::Moved(key, _) if key.0.is_empty() => Err(left_partition()),
        _ => Ok(outcome.found().is_some()),
    }
}

/// Fails with 23503 if new values of a foreign key lack their referenced row, unless no referring row has them any more.
pub(super) async fn check_added(
    link: &ForeignLink,
    values: &Row,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let rows = std::slice::from_ref(values);
    if !lack_rows(link, rows, ReferenceLock::Waiting, context).await?[0] {
        return Ok(());
    }
    let key = link.cast_rows(rows, context)[0].clone();
    if Box::pin(link.has_moved_row(&key, context)).await? {
        return Err(left_partition());
    }
    let wanted = vec![(0, key)];
    if values.iter().any(Datum::is_null) || !link.rows_with(wanted, true, context).await?.is_empty()
    {
        return Err(link.missing(values, context));
    }
    Ok(())
}

/// Returns for each removed key whether a row refers to it. With `may_return`, a key that exists again counts as without one.
/// A `lock` waits for a transaction that is deleting the row.
pub(super) async fn have_references(
    link: &ForeignLink,
    keys: &[Row],
    may_return: bool,
    lock: LockMode,
    context: &Rc<ExecContext>,
) -> Result<Vec<bool>, SqlError> {
    let mut places = Vec::from_iter(0..keys.len());
    if may_return {
        let _view = context.open.txn.view_newest().await?;
        let found = exist(link, keys, ReferenceLock::None, context).await?;
        places.retain(|at| !found[*at]);
    }
    let gone = match places.len() == keys.len() {
        true => Cow::Borrowed(keys),
        false => places.iter().map(|at| keys[*at].clone()).collect(),
    };
    let memory_bytes = context.memory_bytes();
    let mut all = vec![false; keys.len()];
    for (at, _) in link.lock_referring(&gone, lock, context).await? {
        all[places[at]] = true;
    }
    context.release_to(memory_bytes);
    Ok(all)
}

/// Fails if a row refers to a removed key: with 23001 for RESTRICT, and otherwise with 23503 unless the key exists again.
pub(super) async fn check_removed(
    link: &ForeignLink,
    key: &Row,
    restricts: bool,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let keys = std::slice::from_ref(key);
    match have_references(link, keys, !restricts, LockMode::KeyShared, context).await?[0] {
        true => Err(link.still_referenced(key, restricts, context)),
        false => Ok(()),
    }
}

/// Passes checks of a statement to its transaction. `triggers` are the places of the deferred triggers that it has passed
/// with them. Fails as [`keep_checks`].
pub(super) fn defer(
    id: ForeignKeyId,
    key: &ForeignKeyDescriptor,
    stage: RowStage,
    checks: (Vec<ChangeOrder>, Vec<Row>),
    triggers: &[EventPlace],
    context: &ExecContext,
) -> Result<(), SqlError> {
    let is_added = stage == RowStage::AddedReference;
    let mut state = context.open.routines.borrow_mut();
    let table = (if is_added { id.0 } else { key.table }, key.oid, key.deferred);
    let tables = state.checked_tables.get_or_insert_default();
    if !tables.contains(&table) {
        Rc::make_mut(tables).insert(table);
    }
    let deferred = &mut *context.open.deferred().borrow_mut();
    let all = if is_added { &mut deferred.added } else { &mut deferred.removed };
    let of_key = all.entry(id).or_default();
    for (order, values) in checks.0.into_iter().zip(checks.1) {
        let later = triggers.len() - triggers.partition_point(|place| *place < (order, stage, 0));
        let cause = (state.events.len() - later) as u32;
        let row = deferred.order.row.saturating_add(order.row);
        // The values are kept as a row and as a key.
        let bytes = 2 * row_bytes(&values);
        if of_key.add(ChangeOrder { cause, row }, values) {
            keep_checks(&mut state, bytes, context)?;
        }
    }
    Ok(())
}

/// Counts the memory of new deferred checks until they have run for good. Fails with 53200 if the session keeps too much.
pub(super) fn keep_checks(
    state: &mut RoutineState,
    bytes: usize,
    context: &ExecContext,
) -> Result<(), SqlError> {
    state.check_memory.get_or_insert_with(|| KeptMemory::new(&context.facts.objects)).add(bytes)
}

/// Lets the lock of a referenced key pass the fences of its table. Those of a new index or foreign key are only for writers.
/// A change that moves the keys fences the referring tables instead.
fn unfenced(index_ref: IndexRef) -> IndexRef {
    IndexRef { version: u32::MAX, ..index_ref }
}

/// Checks new values before the end of the statement if there are many of them. Those without a referenced row remain queued
/// if a routine or an action can still change that.
///
/// # Errors
///
/// 23503 for the first of the others.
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
    let mut missing = Vec::new();
    for (id, values) in values {
        let Some((_, key)) = find_key(&catalog, id) else { continue };
        if context.open.constraint_modes().borrow().is_deferred(key) {
            defer(id, key, RowStage::AddedReference, values.into_sorted(), &[], context)?;
            continue;
        }
        while let Some(link) = ForeignLink::find(&*context.catalog()?, id)?
            && !link.lock_tables(None, context).await?
        {}
        let Some(link) = ForeignLink::find(&*context.catalog()?, id)?.map(Rc::new) else {
            continue;
        };
        let (orders, rows) = values.into_sorted();
        let lacks = lack_rows(&link, &rows, ReferenceLock::Waiting, context).await?;
        let checks = orders.into_iter().zip(rows).zip(lacks).filter(|(_, lacks)| *lacks);
        missing.extend(checks.map(|((order, row), _)| (order, Rc::clone(&link), row)));
    }
    let mut pending = context.references.borrow_mut();
    if !context.nesting.allows_writes.get()
        && pending.order.cause == 0
        && pending.replaced.is_empty()
        && let Some((_, link, row)) = missing.iter().min_by_key(|check| (check.0, check.1.key.oid))
    {
        return Err(link.missing(row, context));
    }
    pending.missing_count = missing.len();
    for (order, link, row) in missing {
        // A value that is checked again is charged again. The doubled delay keeps the sum below twice the memory.
        context.charge(row_bytes(&row))?;
        pending.added.entry(link.id()).or_default().add(order, row);
    }
    Ok(())
}
