//! Checks exclusion constraints and deferrable unique keys.
//!
//! Their indexes accept all entries. A *group* consists of the entries that agree in the first keys with the operator `=`.
//! Only entries of one group can conflict. A transaction that has added an entry locks the key prefix of the group, and then
//! reads the group at a new timestamp. So the second one of two such transactions waits for the first, and sees its entry.
//! The lock is in the shard of the entry, and the commit fails if it was lost.
//!
//! If the last operator is `&&` and all others are `=`, the ranges of a group are disjoint and sorted. Only the neighbours of the
//! new entries are read then.

use crate::run::row_bytes;
use bytes::Bytes;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::key::{Key, Span};
use shardforge_base::limit;
use shardforge_base::routing::Route;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::Isolation;
use shardforge_kv::txn::types::{CommandNumber, ScanRequest};
use shardforge_planner::catalog::descriptor::IndexDescriptor;
use shardforge_planner::catalog::index::overlap_function;
use shardforge_sql::context::bulk_keys::shown_key;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::codec::hash16;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::{EvalContext, Expr, eval};
use shardforge_value::types::DataType;
use shardforge_value::types::compound::range::RangeValue;
use shardforge_value::types::datetime::Zone;
use std::collections::BTreeSet;

/// If so many keys beside a new entry contain no committed one, the whole side of its group is read.
const NEIGHBOURS_MAX: usize = 16;

/// The keys of an entry, and its reference to its row.
type KeysAndRow = (Row, Bytes);

/// Schedules the check of a new index entry, if it needs one.
pub(crate) fn note_entry(
    context: &ExecContext,
    index: &IndexDescriptor,
    key: &Key,
) -> Result<(), SqlError> {
    if !index.options.is_checked_later() {
        return Ok(());
    }
    context
        .references
        .borrow_mut()
        .keys_of(index.oid, context.facts.security())
        .insert(key.clone());
    context.charge(key.0.len() + 2 * size_of::<Key>())
}

/// The number of keys that define a group.
fn group_width(index: &IndexDescriptor) -> usize {
    index
        .options
        .operators
        .iter()
        .position(|operator| operator != "=")
        .unwrap_or(index.columns.len())
}

/// The keys of an entry. `None` if a null prevents all conflicts.
fn values(
    access: &TableAccess,
    index: &IndexDescriptor,
    key: &Key,
) -> Result<Option<Row>, SqlError> {
    let values = access.key_values(index, key).map_err(|error| {
        SqlError::new(sqlstate::DATA_CORRUPTED, format!("index entry: {error}"))
    })?;
    Ok((index.options.nulls_equal || !values.iter().any(Datum::is_null)).then_some(values))
}

/// Checks the entries that the transaction has added. Fails with 23P01 or 23505.
pub(crate) async fn check_new(
    access: &TableAccess,
    index: &IndexDescriptor,
    new: &BTreeSet<Key>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let txn = &context.open.txn;
    let prefix = access.prefix(index.id);
    let mut groups = BTreeSet::new();
    // A rewrite of the table has checked the entries with another prefix.
    for key in new.iter().filter(|key| key.0.starts_with(&prefix)) {
        context.tick(1).await;
        groups.extend(
            values(access, index, key)?.map(|values| values[..group_width(index)].to_vec()),
        );
    }
    for groups in Vec::from_iter(groups).chunks(limit::KEYS_READ_MAX) {
        lock_groups(access, index, groups, context).await?;
        let _view = txn.view_newest().await?;
        for group in groups {
            check_entries(access, index, group, Some(new), context).await?;
        }
    }
    Ok(())
}

/// Locks the key prefix of each group. A table whose storage this transaction has created has no other writers, and needs no locks.
async fn lock_groups(
    access: &TableAccess,
    index: &IndexDescriptor,
    groups: &[Row],
    context: &ExecContext,
) -> Result<(), SqlError> {
    if !context.open.is_new(access.descriptor.id) {
        let locks: Vec<_> = groups
            .iter()
            .map(|group| {
                (access.index_prefix(index, group).into(), hash16(&group[..group.len().min(1)]))
            })
            .collect();
        context
            .open
            .txn
            .lock_removed(access.index_ref(index.id), &locks, context.facts.wait)
            .await?;
    }
    Ok(())
}

/// Whether an entry conflicts with the keys of a new row, for ON CONFLICT. Their group stays locked.
///
/// # Errors
///
/// 40001 above READ COMMITTED, if the snapshot lacks that entry.
pub(crate) async fn is_excluded(
    access: &TableAccess,
    index: &IndexDescriptor,
    new: &Row,
    context: &ExecContext,
) -> Result<bool, SqlError> {
    let group = &new[..group_width(index)];
    lock_groups(access, index, &[group.to_vec()], context).await?;
    let Some(key) = newest_conflict(access, index, new, context).await? else { return Ok(false) };
    // The commit validates this read, unlike those at a new timestamp.
    let again = request(access, index, group, Span::point(key), context);
    if context.open.isolation != Isolation::ReadCommitted
        && context.open.txn.scan(again).await?.rows.is_empty()
    {
        return Err(TxnError::Serialization("a conflicting row is newer than the snapshot").into());
    }
    Ok(true)
}

/// Returns the key of an entry that conflicts with `new` at a new timestamp.
async fn newest_conflict(
    access: &TableAccess,
    index: &IndexDescriptor,
    new: &Row,
    context: &ExecContext,
) -> Result<Option<Key>, SqlError> {
    let _view = context.open.txn.view_newest().await?;
    let group = &new[..group_width(index)];
    let all = Span::prefix(access.index_prefix(index, group).into());
    let place: Key = access.index_prefix(index, new).into();
    // Scan backward and then forward from the place of the new entry. Of disjoint ranges, the nearest one on each side is enough.
    let rows_max = if is_disjoint(access, index) { 1 } else { limit::SCAN_ROWS_MAX };
    for (start, end, reverse) in [(all.start, place.clone(), true), (place, all.end, false)] {
        let mut left = (start < end).then_some(Span { start, end });
        while let Some(span) = left {
            let whole = request(access, index, group, span, context);
            let batch = context.open.txn.scan(ScanRequest { reverse, rows_max, ..whole }).await?;
            left = batch.resume.filter(|_| batch.rows.is_empty() || !is_disjoint(access, index));
            for found in batch.rows {
                context.tick(1).await;
                if let Some(old) = values(access, index, &found.key)?
                    && conflicts(index, new, &old)?
                {
                    return Ok(Some(found.key));
                }
            }
        }
    }
    Ok(None)
}

/// Whether the entries of a group are ranges in ascending order that may not overlap.
fn is_disjoint(access: &TableAccess, index: &IndexDescriptor) -> bool {
    !index.excludes_shapes(&access.descriptor)
        && matches!(index.options.operators.get(group_width(index)..), Some([last]) if last == "&&")
        && index.columns.iter().all(|key| !key.descending)
}

/// Returns a forward scan of a span of an index, without locks. `prefix` has the values of the first keys, which select the shards.
fn request(
    access: &TableAccess,
    index: &IndexDescriptor,
    prefix: &[Datum],
    span: Span,
    context: &ExecContext,
) -> ScanRequest {
    let index_ref = access.index_ref(index.id);
    let route = access.index_route(index, prefix);
    ScanRequest {
        index_ref,
        route,
        span,
        reverse: false,
        rows_max: limit::SCAN_ROWS_MAX,
        lock: LockMode::None,
        wait: context.facts.wait,
    }
}

/// Returns the part of a group that can conflict with its new entries.
async fn checked_span(
    access: &TableAccess,
    index: &IndexDescriptor,
    prefix: &[Datum],
    new: Option<&BTreeSet<Key>>,
    context: &ExecContext,
) -> Result<Span, SqlError> {
    let group = Span::prefix(access.index_prefix(index, prefix).into());
    let new =
        new.filter(|_| is_disjoint(access, index) && !context.open.is_new(access.descriptor.id));
    let mut keys = new.into_iter().flat_map(|all| all.range::<Key, _>(&group.start..&group.end));
    let Some((first, last)) = keys.clone().next().zip(keys.next_back()) else { return Ok(group) };
    // An entry of this transaction may still await its check.
    let neighbour = async |start: Key, end: Key, reverse| {
        let whole = request(access, index, prefix, Span { start, end }, context);
        let batch = context
            .open
            .txn
            .scan(ScanRequest { reverse, rows_max: NEIGHBOURS_MAX, ..whole })
            .await?;
        Ok::<_, SqlError>(
            batch.rows.into_iter().find(|found| !found.is_own()).map(|found| found.key),
        )
    };
    let before = neighbour(group.start.clone(), first.clone(), true).await?;
    let after = neighbour(last.successor(), group.end.clone(), false).await?;
    Ok(Span {
        start: before.unwrap_or(group.start),
        end: after.map_or(group.end, |key| key.successor()),
    })
}

/// Checks the entries whose keys begin with `prefix`. With `new`, two other entries are not compared.
pub async fn check_entries(
    access: &TableAccess,
    index: &IndexDescriptor,
    prefix: &[Datum],
    new: Option<&BTreeSet<Key>>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let width = group_width(index);
    let mut left = Some(checked_span(access, index, prefix, new, context).await?);
    // The entries of the current group, and their memory.
    let (mut added, mut others, mut bytes): (Vec<KeysAndRow>, Vec<KeysAndRow>, usize) =
        Default::default();
    while let Some(span) = left {
        let batch = context.open.txn.scan(request(access, index, prefix, span, context)).await?;
        left = batch.resume;
        for found in batch.rows {
            context.tick(1).await;
            let Some(key_values) = values(access, index, &found.key)? else { continue };
            // A new group begins if the leading keys differ, or if no earlier entry can overlap any more.
            let is_past = |(earlier, _): &KeysAndRow| {
                is_disjoint(access, index)
                    && matches!(conflicts(index, earlier, &key_values), Ok(false))
            };
            if added
                .first()
                .or(others.first())
                .is_some_and(|first| first.0[..width] != key_values[..width])
                || added.iter().chain(&others).all(is_past)
            {
                (added, others) = Default::default();
                context.release(std::mem::take(&mut bytes));
            }
            // Compare a new entry with all entries of its group, and an old entry only with the new ones.
            let is_new = new.is_none_or(|new| new.contains(&found.key));
            let size = row_bytes(&key_values) + found.row.len();
            let entry = (key_values, found.row);
            for other in added.iter().chain(others.iter().take_while(|_| is_new)) {
                context.tick(1).await;
                if conflicts(index, &entry.0, &other.0)? {
                    let both = if is_new { [&entry, other] } else { [other, &entry] };
                    return Err(Box::pin(violation(access, index, both, context)).await?);
                }
            }
            bytes += size;
            context.charge(size)?;
            if is_new { added.push(entry) } else { others.push(entry) }
        }
    }
    context.release(bytes);
    Ok(())
}

/// Whether all operators hold for two entries of a group.
fn conflicts(index: &IndexDescriptor, one: &Row, other: &Row) -> Result<bool, SqlError> {
    for (operator, pair) in index.options.operators.iter().zip(one.iter().zip(other)) {
        let holds = match (operator.as_str(), pair) {
            ("&&", (Datum::Compound(shape), _))
                if let Some(function) = overlap_function(shape.oid) =>
            {
                let call = Expr::Call {
                    function,
                    args: vec![Expr::Column(0), Expr::Column(1)],
                    ty: DataType::Bool,
                };
                eval(&call, &[pair.0.clone(), pair.1.clone()], &EvalContext::new(&Zone::utc()))?
                    == Datum::Bool(true)
            }
            ("&&" | "-|-", (Datum::Compound(a), Datum::Compound(b))) => {
                let a = RangeValue::of(a);
                let b = RangeValue::of(b);
                !a.is_empty()
                    && !b.is_empty()
                    && if operator == "&&" {
                        a.low < b.high && b.low < a.high
                    } else {
                        a.high == b.low || b.high == a.low
                    }
            }
            (_, (a, b)) => (a == b) == (operator == "="),
        };
        if !holds {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the keys of an entry as its row has them.
async fn written_keys(
    access: &TableAccess,
    index: &IndexDescriptor,
    written: &KeysAndRow,
    context: &ExecContext,
) -> Result<Row, SqlError> {
    let (keys, row) = written;
    if index.has_exact_keys(&access.descriptor) {
        return Ok(keys.clone());
    }
    let entries = request(access, index, &[], Span::point(access.row_key_of_entry(row)), context);
    let rows = ScanRequest { index_ref: access.rows(), route: Route::All, ..entries };
    let Some(mut found) = context.open.txn.scan(rows).await?.rows.pop() else {
        return Ok(keys.clone());
    };
    let wanted = access.key_columns();
    let needed = Vec::from_iter((0..access.decoder.width()).map(|at| wanted.contains(&at)));
    super::large::restore_one(access, &mut found, (&needed, CommandNumber::NEWEST), context)
        .await?;
    let row = access.decode_some(&found.row, &wanted)?;
    let written = super::constraints::written_keys(access, context, index, &row).await?;
    Ok(written.unwrap_or_else(|| keys.clone()))
}

/// Returns the error for two conflicting entries. Fails if their rows cannot be read.
async fn violation(
    access: &TableAccess,
    index: &IndexDescriptor,
    [new, old]: [&KeysAndRow; 2],
    context: &ExecContext,
) -> Result<SqlError, SqlError> {
    let table = &access.descriptor;
    let new = shown_key(table, index, &written_keys(access, index, new, context).await?);
    let old = shown_key(table, index, &written_keys(access, index, old, context).await?);
    let name = &index.name;
    let is_shown = context.may_show_key(table, index);
    let error = if index.is_key() {
        let message = format!("duplicate key value violates unique constraint \"{name}\"");
        let detail = is_shown.then(|| format!("Key {new} already exists."));
        table.violation(sqlstate::UNIQUE_VIOLATION, message).with(|fields| fields.detail = detail)
    } else {
        let message = format!("conflicting key value violates exclusion constraint \"{name}\"");
        table.violation(sqlstate::EXCLUSION_VIOLATION, message).detail(match is_shown {
            true => format!("Key {new} conflicts with existing key {old}."),
            false => "Key conflicts with existing key.".to_owned(),
        })
    };
    Ok(error.constraint(&table.name, name))
}
