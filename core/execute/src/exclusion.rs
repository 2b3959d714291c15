//! Checks exclusion constraints and deferrable unique keys.
//!
//! Their indexes accept all entries. A *group* consists of the entries that agree in the first keys with the operator `=`.
//! Only entries of one group can conflict. A transaction claims its new entries, waits for the conflicting ones that others
//! are writing, and then reads the newest entries of the group. If it finds a conflict there, it waits for a writer of that row.
//! See `docs/decisions/1340-claims-of-entries.md`.
//!
//! If the last operator is `&&` and all others are `=`, the ranges of a group are disjoint and sorted. Only the neighbours of the
//! new entries are read then.

use crate::row_id::changed_too_often;
use crate::run::row_bytes;
use bytes::Bytes;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::key::{Key, Span};
use shardforge_base::limit;
use shardforge_base::routing::Route;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::claim::{ClaimGroup, Neighbours};
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::{CommandNumber, Found, ScanBatch, ScanRequest};
use shardforge_kv::txn::types::{Isolation, LockWait};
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
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The entries that the first scan beside a new one asks for. Each further scan asks for twice as many.
const FIRST_NEIGHBOURS: usize = 2;

/// The keys of an entry, and its reference to its row.
type KeysAndRow = (Row, Bytes);

/// How often a check begins again after a wait.
pub(crate) const WAITS_MAX: usize = 10_000;

/// The new entries that are checked together.
struct CheckedEntries<'a> {
    /// The position of each new entry in the order of its statement.
    positions: BTreeMap<&'a Key, usize>,
    /// The positions to check. Later entries do not count yet.
    range: Range<usize>,
    /// The stored entries that have arrived with the claims of that range.
    neighbours: Neighbours,
}

/// What prevents a new entry.
enum Obstacle {
    /// An entry that another transaction is writing, and its hash.
    Claimed(Key, u16),
    /// An entry that is committed or of this transaction.
    Stored(KeysAndRow),
}

/// Schedules the check of a new index entry for the end of its statement or transaction.
pub(crate) fn note_entry(context: &ExecContext, index: &IndexDescriptor, key: Key) {
    context.references.borrow_mut().keys_of(index.oid, context.facts.security()).insert(key);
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

/// Returns the entries that can conflict, with their keys. A rewrite of the table has checked those with another prefix.
async fn decode_all<'k>(
    access: &TableAccess,
    index: &IndexDescriptor,
    keys: Vec<&'k Key>,
    context: &ExecContext,
) -> Result<Vec<(&'k Key, Row)>, SqlError> {
    let prefix = access.prefix(index.id);
    let mut entries = Vec::new();
    for key in keys.into_iter().filter(|key| key.0.starts_with(&prefix)) {
        context.tick(1).await;
        entries.extend(values(access, index, key)?.map(|values| (key, values)));
    }
    Ok(entries)
}

/// Checks the entries of a deferrable constraint or of a new table. Fails with 23P01 or 23505.
pub(crate) async fn check_new(
    access: &TableAccess,
    index: &IndexDescriptor,
    new: &BTreeSet<Key>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let violation =
        first_violation(access, index, new.iter().collect(), new.len(), context).await?;
    violation.map_or(Ok(()), |(_, error)| Err(error))
}

/// Claims entries whose check is deferred, so that later entries of other transactions wait for them.
pub(crate) async fn claim_deferred(
    access: &TableAccess,
    index: &IndexDescriptor,
    keys: Vec<&Key>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let entries = decode_all(access, index, keys, context).await?;
    claim(access, index, &entries, |key| context.open.txn.has_buffered(key), None, context)
        .await
        .map(drop)
}

/// Checks the first `count` of the new entries that the transaction has got, as if one after the other. Returns the first one
/// that conflicts, with its error 23P01 or 23505.
pub(crate) async fn first_violation<'k>(
    access: &TableAccess,
    index: &IndexDescriptor,
    mut keys: Vec<&'k Key>,
    count: usize,
    context: &ExecContext,
) -> Result<Option<(&'k Key, SqlError)>, SqlError> {
    let txn = &context.open.txn;
    let later_keys = keys.split_off(count);
    let entries = decode_all(access, index, keys, context).await?;
    let keys = entries.iter().map(|(key, _)| *key).chain(later_keys);
    let positions = keys.zip(0..).collect();
    let mut checked =
        CheckedEntries { positions, range: 0..entries.len(), neighbours: Neighbours::default() };
    let mut waits = 0;

    // Check all entries at once. If there is an obstacle, halve the range until it has one entry.
    while !checked.range.is_empty() {
        let Range { start, end } = checked.range;
        let some = &entries[start..end];
        let unclaimed = some.iter().filter(|(key, _)| txn.held_mode(key) == LockMode::None);
        let unclaimed = Vec::from_iter(unclaimed.map(|(key, _)| (Key::clone(key), LockMode::None)));
        let Some((obstacle, error)) =
            first_obstacle(access, index, some, &mut checked, context).await?
        else {
            checked.range = end..entries.len().min(end + 2 * some.len());
            waits = 0;
            continue;
        };
        if 1 < some.len() {
            // The later rows of the statement do not exist yet, unless the constraint is deferrable.
            if index.options.deferred.is_none() {
                txn.unlock(unclaimed).await;
            }
            checked.range.end = start + some.len() / 2;
            continue;
        }
        // A duplicate of a unique key comes first.
        txn.check_buffered_inserts().await.map_err(|error| context.write_error(error))?;
        let (remains, _) = remains_after_wait(access, index, &obstacle, context).await?;
        if let Some(error) = error.filter(|_| remains) {
            return Ok(Some((some[0].0, error)));
        }
        waits += 1;
        if WAITS_MAX < waits {
            return Err(changed_too_often());
        }
    }
    Ok(None)
}

/// Claims entries, and returns an obstacle of one of them. A stored one comes with its error.
async fn first_obstacle(
    access: &TableAccess,
    index: &IndexDescriptor,
    entries: &[(&Key, Row)],
    checked: &mut CheckedEntries<'_>,
    context: &ExecContext,
) -> Result<Option<(Obstacle, Option<SqlError>)>, SqlError> {
    let txn = &context.open.txn;
    // A spilled entry needs no claim, because other transactions find its provisional version.
    let needs_claim = |key: &Key| txn.has_buffered(key);
    checked.neighbours = Neighbours::default();
    let neighbours = Some(&mut checked.neighbours);
    let rival = claim(access, index, entries, needs_claim, neighbours, context).await?;
    if rival.is_some() && 1 < entries.len() {
        return Ok(rival.map(|rival| (rival, None))); // the check is repeated with fewer
    }

    // A stored entry is older than a claimed one, so it comes first.
    let groups =
        BTreeSet::from_iter(entries.iter().map(|(_, values)| &values[..group_width(index)]));
    for group in groups {
        if let Some([new, old]) =
            first_conflict(access, index, group, Some(checked), context).await?
        {
            // The error shows values of the row, which may be newer than the snapshot.
            let _view = txn.view_newest().await?;
            let error = Box::pin(violation(access, index, [&new, &old], context)).await?;
            return Ok(Some((Obstacle::Stored(old), Some(error))));
        }
    }

    // The row of a deferred check may be gone.
    let (Some(rival), [(key, values)]) = (rival, entries) else { return Ok(None) };
    let group = &values[..group_width(index)];
    let entry = request(access, index, group, Span::point(Key::clone(key)));
    let found = scan_group(group, entry, &checked.neighbours, context).await?;
    Ok(found.rows.iter().any(Found::is_own).then_some((rival, None)))
}

/// Claims the entries that `needs_claim` selects. Returns an entry of another transaction for which one of all must wait.
/// A table whose storage this transaction has created has no other writers, and needs no claims.
/// `neighbours` gets the stored entries with which the check of each group begins.
async fn claim(
    access: &TableAccess,
    index: &IndexDescriptor,
    entries: &[(&Key, Row)],
    needs_claim: impl Fn(&Key) -> bool,
    neighbours: Option<&mut Neighbours>,
    context: &ExecContext,
) -> Result<Option<Obstacle>, SqlError> {
    if context.open.is_new(access.descriptor.id) {
        return Ok(None);
    }
    let txn = &context.open.txn;
    let width = group_width(index);
    let mut by_group: BTreeMap<&[Datum], Vec<&(&Key, Row)>> = BTreeMap::new();
    for entry in entries {
        by_group.entry(&entry.1[..width]).or_default().push(entry);
    }
    let mut groups = Vec::from_iter(by_group.iter().map(|(group, entries)| {
        let span = Span::prefix(access.index_prefix(index, group).into());
        let keys = entries.iter().map(|(key, _)| *key);
        let first = keys.clone().min().filter(|_| is_disjoint(access, index));
        let first_read = neighbours.is_some().then(|| first.unwrap_or(&span.start).clone());
        let keys = keys.filter(|key| needs_claim(key)).cloned().collect();
        ClaimGroup { hash: group_hash(group), span, keys, first_read }
    }));
    let mut unused = Neighbours::default();
    let neighbours = neighbours.unwrap_or(&mut unused);
    let mut obstacle = None;
    while !groups.is_empty() {
        let is_unlocked = txn.is_unlocked();
        let wait = if is_unlocked { LockWait::No } else { context.facts.wait };
        let rivals = match txn
            .claim(access.index_ref(index.id), &mut groups, neighbours, wait)
            .await
        {
            // The duplicate key of an earlier row comes before this wait.
            Err(TxnError::LockTimeout) if is_unlocked => {
                txn.check_buffered_inserts().await.map_err(|error| context.write_error(error))?;
                continue;
            }
            rivals => rivals?,
        };
        for (rival, token) in rivals {
            let Some(other) = values(access, index, &rival)? else { continue };
            for (key, values) in by_group.get(&other[..width]).into_iter().flatten() {
                if obstacle.is_some() {
                    break;
                }
                context.tick(1).await;
                if conflicts(index, values, &other)? && txn.is_claimed_after(key, token) {
                    obstacle = Some(Obstacle::Claimed(rival.clone(), group_hash(&other[..width])));
                }
            }
        }
    }
    Ok(obstacle)
}

/// Returns the hash of the entries of a group.
fn group_hash(group: &[Datum]) -> u16 {
    hash16(&group[..group.len().min(1)])
}

/// Waits for the writer of an obstacle. Returns whether it is a stored entry that still exists, and the newest version of its row.
async fn remains_after_wait(
    access: &TableAccess,
    index: &IndexDescriptor,
    obstacle: &Obstacle,
    context: &ExecContext,
) -> Result<(bool, Option<Found>), SqlError> {
    let txn = &context.open.txn;
    let wait = context.facts.wait;
    match obstacle {
        Obstacle::Claimed(key, hash) => {
            txn.await_writer(access.index_ref(index.id), Route::Hash(*hash), key.clone(), wait)
                .await?;
            Ok((false, None))
        }
        Obstacle::Stored((values, row)) => {
            let (key, hash) = access.routed(vec![access.row_key_of_entry(row)])?.swap_remove(0);
            let newest = txn.await_writer(access.rows(), Route::Hash(hash), key, wait).await?;
            let entry =
                Span::prefix([&access.index_prefix(index, values), &row[..]].concat().into());
            let group = &values[..group_width(index)];
            let entry = request(access, index, group, entry);
            let found = scan_group(group, entry, &Neighbours::default(), context).await?;
            Ok((!found.rows.is_empty(), newest))
        }
    }
}

/// Returns whether an entry conflicts with the keys of a proposed row, for ON CONFLICT. Adds the claim that it takes to
/// `locks`. Returns `None` after a wait, for which it has given back all of `locks`.
///
/// # Errors
///
/// 40001 above READ COMMITTED, if the snapshot lacks that entry. At REPEATABLE READ also if its row has changed since.
pub(crate) async fn is_excluded(
    access: &TableAccess,
    index: &IndexDescriptor,
    new: Row,
    locks: &mut Vec<(Key, LockMode)>,
    context: &ExecContext,
) -> Result<Option<bool>, SqlError> {
    let txn = &context.open.txn;
    // The row has no key yet. So the claim has a key of its own, which begins as that of the entry.
    let suffix = format!("{} {}", txn.id(), txn.write_count());
    let key = Key::from([&access.index_prefix(index, &new), suffix.as_bytes()].concat());
    locks.push((key.clone(), txn.held_mode(&key)));
    let entries = [(&key, new)];
    let new = &entries[0].1;
    let mut neighbours = Neighbours::default();
    let obstacle =
        match claim(access, index, &entries, |_| true, Some(&mut neighbours), context).await? {
            None => newest_conflict(access, index, new, &neighbours, context).await?,
            rival => rival,
        };
    let Some(obstacle) = obstacle else { return Ok(Some(false)) };
    txn.unlock(std::mem::take(locks)).await;
    let (remains, newest) = remains_after_wait(access, index, &obstacle, context).await?;
    let (true, Obstacle::Stored((old, _))) = (remains, obstacle) else { return Ok(None) };
    let has_changed = context.open.isolation == Isolation::RepeatableRead
        && newest.is_some_and(|row| !row.is_own() && Some(txn.read_timestamp()) < row.version);
    // The commit validates this read, unlike those of the newest entries.
    let again = request(access, index, &old, Span::prefix(access.index_prefix(index, &old).into()));
    if has_changed
        || context.open.isolation != Isolation::ReadCommitted
            && txn.scan(again).await?.rows.is_empty()
    {
        return Err(TxnError::Serialization("a conflicting row is newer than the snapshot").into());
    }
    Ok(Some(true))
}

/// Returns one of the newest stored entries that conflicts with `new`.
async fn newest_conflict(
    access: &TableAccess,
    index: &IndexDescriptor,
    new: &Row,
    neighbours: &Neighbours,
    context: &ExecContext,
) -> Result<Option<Obstacle>, SqlError> {
    let group = &new[..group_width(index)];
    let all = Span::prefix(access.index_prefix(index, group).into());
    let place: Key = access.index_prefix(index, new).into();
    // Scan backward and then forward from the place of the new entry. Of disjoint ranges, the nearest one on each side is enough.
    let rows_max = if is_disjoint(access, index) { 1 } else { limit::SCAN_ROWS_MAX };
    for (start, end, reverse) in [(all.start, place.clone(), true), (place, all.end, false)] {
        let mut left = (start < end).then_some(Span { start, end });
        while let Some(span) = left {
            let whole = request(access, index, group, span);
            let nearest = ScanRequest { reverse, rows_max, ..whole };
            let batch = scan_group(group, nearest, neighbours, context).await?;
            left = batch.resume.filter(|_| batch.rows.is_empty() || !is_disjoint(access, index));
            for found in batch.rows {
                context.tick(1).await;
                if let Some(old) = values(access, index, &found.key)?
                    && conflicts(index, new, &old)?
                {
                    return Ok(Some(Obstacle::Stored((old, found.row))));
                }
            }
        }
    }
    Ok(None)
}

/// Scans a part of a group whose rivals are listed.
async fn scan_group(
    group: &[Datum],
    request: ScanRequest,
    neighbours: &Neighbours,
    context: &ExecContext,
) -> Result<ScanBatch, SqlError> {
    let route = Route::Hash(group_hash(group));
    Ok(context.open.txn.scan_claimed(ScanRequest { route, ..request }, neighbours).await?)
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
) -> ScanRequest {
    let index_ref = access.index_ref(index.id);
    let route = access.index_route(index, prefix);
    ScanRequest { index_ref, route, span, reverse: false, rows_max: limit::SCAN_ROWS_MAX }
}

/// Returns the rest of a group from the first entry that can conflict with its checked ones. If there is a second value, no entry
/// can conflict that follows the first committed one after this key.
async fn checked_span<'k>(
    access: &TableAccess,
    index: &IndexDescriptor,
    prefix: &[Datum],
    checked: Option<&CheckedEntries<'k>>,
    context: &ExecContext,
) -> Result<(Span, Option<&'k Key>), SqlError> {
    let group = Span::prefix(access.index_prefix(index, prefix).into());
    let is_narrow = is_disjoint(access, index) && !context.open.is_new(access.descriptor.id);
    let Some(checked) = checked.filter(|_| is_narrow) else { return Ok((group, None)) };
    let in_group = checked.positions.range::<Key, _>(&group.start..&group.end);
    let mut keys = in_group.filter(|(_, at)| checked.range.contains(at)).map(|(key, _)| *key);
    let Some((first, last)) = keys.clone().next().zip(keys.next_back()) else {
        return Ok((group, None));
    };
    let mut left = Some(Span { start: group.start.clone(), end: first.clone() });
    let mut rows_max = FIRST_NEIGHBOURS;
    while let Some(span) = left {
        let nearest =
            ScanRequest { reverse: true, rows_max, ..request(access, index, prefix, span) };
        let batch = scan_group(prefix, nearest, &checked.neighbours, context).await?;
        context.tick(1 + batch.rows.len()).await;
        // An entry of this transaction may still await its check.
        if let Some(before) = batch.rows.into_iter().find(|found| !found.is_own()) {
            return Ok((Span { start: before.key, end: group.end }, Some(last)));
        }
        left = batch.resume;
        rows_max = limit::SCAN_ROWS_MAX.min(2 * rows_max);
    }
    Ok((group, Some(last)))
}

/// Checks all entries of a new index. Fails with 23P01 or 23505.
pub async fn check_entries(
    access: &TableAccess,
    index: &IndexDescriptor,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let Some([new, old]) = first_conflict(access, index, &[], None, context).await? else {
        return Ok(());
    };
    Err(Box::pin(violation(access, index, [&new, &old], context)).await?)
}

/// Returns two conflicting entries whose keys begin with `prefix`. With `checked`, that is a group, and the first one is checked.
async fn first_conflict(
    access: &TableAccess,
    index: &IndexDescriptor,
    prefix: &[Datum],
    checked: Option<&CheckedEntries<'_>>,
    context: &ExecContext,
) -> Result<Option<[KeysAndRow; 2]>, SqlError> {
    let width = group_width(index);
    let (span, last) = checked_span(access, index, prefix, checked, context).await?;
    let mut left = Some(span);
    let mut rows_max = if last.is_some() { FIRST_NEIGHBOURS } else { limit::SCAN_ROWS_MAX };
    // The entries of the current group, and their memory.
    let (mut added, mut others, mut bytes): (Vec<KeysAndRow>, Vec<KeysAndRow>, usize) =
        Default::default();
    while let Some(span) = left {
        let request = ScanRequest { rows_max, ..request(access, index, prefix, span) };
        let mut batch = match checked {
            Some(checked) => scan_group(prefix, request, &checked.neighbours, context).await?,
            None => context.open.txn.scan(request).await?,
        };
        left = batch.resume;
        rows_max = limit::SCAN_ROWS_MAX.min(2 * rows_max);
        let is_end = |found: &Found| last.is_some_and(|last| *last < found.key) && !found.is_own();
        if let Some(end) = batch.rows.iter().position(is_end) {
            batch.rows.truncate(end + 1);
            left = None;
        }
        for found in batch.rows {
            context.tick(1).await;
            let is_new =
                match checked.map(|checked| (checked.positions.get(&found.key), &checked.range)) {
                    Some((Some(at), range)) if range.end <= *at => continue,
                    Some((at, range)) => at.is_some_and(|at| range.contains(at)),
                    None => true,
                };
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
            let size = row_bytes(&key_values) + found.row.len();
            let entry = (key_values, found.row);
            for other in added.iter().chain(others.iter().take_while(|_| is_new)) {
                context.tick(1).await;
                if conflicts(index, &entry.0, &other.0)? {
                    context.release(bytes);
                    return Ok(Some(if is_new {
                        [entry, other.clone()]
                    } else {
                        [other.clone(), entry]
                    }));
                }
            }
            bytes += size;
            context.charge(size)?;
            if is_new { added.push(entry) } else { others.push(entry) }
        }
    }
    context.release(bytes);
    Ok(None)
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
    let entries = request(access, index, &[], Span::point(access.row_key_of_entry(row)));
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
