//! A foreign key with both of its tables.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;

use crate::evaluator::Evaluator;
use crate::partition::access_in;
use crate::row_id::{LOOKS_MAX, OldRow, changed_too_often};
use crate::row_locks::{RowLocker, WantedRow};
use crate::run::{PlanState, row_bytes};
use crate::scan::Scanner;
use crate::scan_keys::key_value;
use crate::stored_row::decoded;
use crate::stored_row::lock_rows;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::routing::IndexRef;
use shardforge_base::table_lock::TableLockMode;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::keys::RoutedKey;
use shardforge_kv::txn::ordered_locks::{LockOutcome, LockScope};
use shardforge_kv::txn::types::{CommandNumber, Isolation, Locking, RowLockMode};
use shardforge_planner::catalog::descriptor::IndexColumn;
use shardforge_planner::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::foreign_key::{ForeignKeyDescriptor, KeyComparison};
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_planner::plan::TableScan;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::references::{ForeignKeyId, encoded};
use shardforge_sql::context::wire::text_of;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::collation::sort_key;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::cast;
use shardforge_value::types::DataType;
use shardforge_value::types::bounds::WorkBudget;
use shardforge_value::types::numeric::Numeric;

/// A foreign key with both of its tables.
pub struct ForeignLink {
    pub(super) key: ForeignKeyDescriptor,
    /// The referring table.
    pub(super) child: Rc<TableAccess>,
    /// The referenced table.
    pub(super) parent: Rc<TableAccess>,
    /// Ordinals of the referring columns.
    pub(super) child_columns: Vec<usize>,
    /// Ordinals of the referenced columns.
    pub(super) parent_columns: Vec<usize>,
    /// The position of the referenced index.
    index: usize,
}

/// Referenced keys in one table or partition.
pub(super) struct ReferencedKeys {
    pub(super) index_ref: IndexRef,
    pub(super) keys: Vec<RoutedKey>,
    /// For each key, the position of its values in the caller's list.
    pub(super) rows: Vec<usize>,
    /// The table or partition with the keys.
    pub(super) holder: Rc<TableAccess>,
    /// The position of their index.
    pub(super) index: usize,
}

/// Returns a foreign key with its table, or `None` if it does not exist any more.
pub(super) fn find_key(
    catalog: &Catalog,
    id: ForeignKeyId,
) -> Option<(&Rc<TableDescriptor>, &ForeignKeyDescriptor)> {
    let Some(Relation::Table(child)) = catalog.relation_by_oid(id.0) else { return None };
    Some((child, child.foreign_keys.iter().find(|key| key.oid == id.1)?))
}

/// Locks a table of a foreign key. Returns `false` if a wait has renewed the catalog.
async fn lock_table(
    table: &TableDescriptor,
    mode: TableLockMode,
    context: &ExecContext,
) -> Result<bool, SqlError> {
    let txn = &context.open.txn;
    if txn.is_unlocked() && txn.is_closed(table.id, mode) {
        // A duplicate key of the statement comes before this wait.
        Box::pin(txn.check_buffered_inserts()).await.map_err(|error| context.write_error(error))?;
    }
    context.open.lock_reached(table, mode, context.facts.wait, &context.services).await
}

/// Waits for the table to which a foreign key refers, for rows with null references. As in PostgreSQL, a free table gets no lock.
pub(super) async fn await_for_nulls(
    id: ForeignKeyId,
    context: &ExecContext,
) -> Result<(), SqlError> {
    loop {
        let catalog = context.open.catalog().await?;
        let table = find_key(&catalog, id).and_then(|(_, key)| catalog.table_by_oid(key.table));
        let is_closed = |table: &&Rc<TableDescriptor>| {
            context.open.txn.is_closed(table.id, TableLockMode::RowShare)
        };
        let Some(table) = table.filter(is_closed) else { return Ok(()) };
        // After a wait the transaction has the lock, so only new storage leads to a third attempt.
        if lock_table(table, TableLockMode::RowShare, context).await? {
            return Ok(());
        }
    }
}

fn ordinals(table: &TableDescriptor, ids: &[u16]) -> Option<Vec<usize>> {
    ids.iter().map(|id| table.columns.iter().position(|column| column.id == *id)).collect()
}

/// Whether a search with the descriptor `old` finds the rows that were written with `new`.
fn finds_rows(old: &TableDescriptor, new: &TableDescriptor) -> bool {
    let mut usable = old.indexes.iter().filter(|index| index.options.build.is_none());
    old.id == new.id
        && old.part_oids().eq(new.part_oids())
        && old.columns.iter().map(|column| column.id).eq(new.columns.iter().map(|column| column.id))
        && usable.all(|index| new.indexes.iter().any(|new_index| new_index.id == index.id))
}

/// Returns the value of type `ty` that equals one of the other table, or `None` if there is none.
fn equal_value(value: &Datum, ty: &DataType) -> Option<Datum> {
    use DataType::{Int2, Int4, Int8};
    let whole = match (value, ty) {
        (Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_), DataType::Numeric { .. }) => {
            return Some(Datum::Numeric(value.as_i64()?.into()));
        }
        (Datum::Int2(_) | Datum::Int4(_), DataType::Float8) => {
            return Some(Datum::Float8(value.as_i64()? as f64));
        }
        (Datum::Numeric(number), Int2 | Int4 | Int8) => number
            .to_integer("bigint")
            .ok()
            .filter(|whole: &i64| Datum::Numeric(Numeric::from(*whole)) == *value),
        (Datum::Float8(number), Int2 | Int4) => (number.fract() == 0.0).then_some(*number as i64),
        _ => return key_value(value, ty),
    };
    key_value(&Datum::Int8(whole?), ty)
}

/// Returns the sort key of a value if there is a rule, and otherwise the value.
fn folded(value: Datum, rule: Option<&String>) -> Result<Datum, SqlError> {
    match rule {
        Some(rule) => sort_key(&value, &Datum::text(rule), &WorkBudget::begin()),
        None => Ok(value),
    }
}

impl ForeignLink {
    /// Joins a foreign key with its tables.
    pub fn new(
        catalog: &Catalog,
        child: &Rc<TableDescriptor>,
        key: &ForeignKeyDescriptor,
        parent: &Rc<TableDescriptor>,
    ) -> Result<Self, SqlError> {
        let broken = || {
            let message = format!("foreign key \"{}\" refers to a key that is missing", key.name);
            SqlError::new(sqlstate::DATA_CORRUPTED, message)
        };
        let index = parent.indexes.iter().position(|index| index.oid == key.index);
        Ok(Self {
            key: key.clone(),
            child_columns: ordinals(child, &key.columns).ok_or_else(broken)?,
            parent_columns: ordinals(parent, &key.referenced).ok_or_else(broken)?,
            child: access_in(catalog, child),
            parent: access_in(catalog, parent),
            index: index.ok_or_else(broken)?,
        })
    }

    /// Returns a foreign key of the catalog, or `None` if it does not exist any more.
    pub(super) fn find(catalog: &Catalog, id: ForeignKeyId) -> Result<Option<Self>, SqlError> {
        let Some((child, key)) = find_key(catalog, id) else { return Ok(None) };
        match catalog.relation_by_oid(key.table) {
            Some(Relation::Table(parent)) => Self::new(catalog, child, key, parent).map(Some),
            _ => Ok(None), // dropped in this transaction
        }
    }

    /// Returns this link with the referenced table of an earlier catalog, if that has the referenced key.
    pub(super) fn with_parent_in(&self, catalog: &Catalog) -> Option<Self> {
        let parent = catalog.table_by_oid(self.key.table)?;
        Self::new(catalog, &self.child.descriptor, &self.key, parent).ok()
    }

    /// Returns both types at a position of the key and whether the cast must be exact, if the referring values need one.
    fn cast_at(&self, place: usize) -> Option<(&DataType, DataType, bool)> {
        let from = &self.child.descriptor.columns[self.child_columns[place]].ty;
        let to = &self.parent.descriptor.columns[self.parent_columns[place]].ty;
        match KeyComparison::of(from, to)? {
            KeyComparison::Alike | KeyComparison::Widened => None,
            comparison => {
                Some((from, KeyComparison::key_type(to), comparison == KeyComparison::ExactCast))
            }
        }
    }

    /// Applies the casts to values of the referring columns. A value that equals no key becomes null.
    pub(super) fn cast_rows<'r>(&self, rows: &'r [Row], context: &ExecContext) -> Cow<'r, [Row]> {
        let mut rows = Cow::Borrowed(rows);
        for place in 0..self.child_columns.len() {
            let Some((from, to, is_exact)) = self.cast_at(place) else { continue };
            let convert = |value: &Datum, from: &DataType, to: &DataType| {
                Evaluator::of(context).with(|context| cast(value, from, to, false, context)).ok()
            };
            for value in rows.to_mut().iter_mut().map(|row| &mut row[place]) {
                let new = convert(value, from, &to)
                    .filter(|new| !is_exact || convert(new, &to, from).as_ref() == Some(&*value));
                *value = new.unwrap_or_default();
            }
        }
        rows
    }

    /// Locks the referring table with its partitions in a mode, or with `None` the referenced one for checks. Returns `false` if a wait
    /// has renewed the catalog. The caller then finds the link again, and repeats the call.
    pub(super) async fn lock_tables(
        &self,
        referring: Option<TableLockMode>,
        context: &ExecContext,
    ) -> Result<bool, SqlError> {
        let table = if referring.is_some() { &self.child } else { &self.parent };
        let mode = referring.unwrap_or(TableLockMode::RowShare);
        let catalog = context.catalog()?;
        for part in catalog.partition_tree(&table.descriptor) {
            if !lock_table(part, mode, context).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn id(&self) -> ForeignKeyId {
        (self.child.descriptor.oid, self.key.oid)
    }

    /// Returns the referenced keys for values of the foreign key, by table or partition. Values that no row can have are left out.
    pub(super) fn parent_keys(
        &self,
        rows: &[Row],
        catalog: &Catalog,
    ) -> Result<Vec<ReferencedKeys>, SqlError> {
        let mut all: Vec<ReferencedKeys> = Vec::new();
        for (at, row) in rows.iter().enumerate() {
            let Some((holder, position, mut values)) = self.parent_key(row, catalog) else {
                continue;
            };
            let index = &holder.descriptor.indexes[position];
            if index.options.collation.version.is_some() {
                index.collate(&mut values)?;
            }
            let Some(key) = holder.unique_key(index, &values) else { continue };
            let index_ref = holder.index_ref(index.id);
            match all
                .binary_search_by_key(&index_ref.table, |referenced| referenced.index_ref.table)
            {
                Ok(place) => {
                    all[place].keys.push(key);
                    all[place].rows.push(at);
                }
                Err(place) => all.insert(
                    place,
                    ReferencedKeys {
                        index_ref,
                        keys: vec![key],
                        rows: vec![at],
                        holder,
                        index: position,
                    },
                ),
            }
        }
        Ok(all)
    }

    /// Whether the snapshot has an index entry for these values whose row has moved to another partition since.
    pub(super) async fn has_moved_row(
        &self,
        values: &[Datum],
        context: &ExecContext,
    ) -> Result<bool, SqlError> {
        let catalog = context.catalog()?;
        let Some((holder, at, _)) = self.parent_key(values, &catalog) else { return Ok(false) };
        let index = &holder.descriptor.indexes[at];
        if index.primary || holder.descriptor.parent.is_none() {
            return Ok(false);
        }
        let txn = &context.open.txn;
        let wait = context.facts.wait;
        for ReferencedKeys { index_ref, keys, .. } in
            self.parent_keys(&[values.into()], &catalog)?
        {
            let entries = txn.get_routed(index_ref, &keys, LockMode::None, wait).await?;
            let rows = entries.iter().flatten().map(|entry| holder.row_of_unique(index, entry));
            for key in holder.routed(rows.collect())? {
                let lock = RowLockMode { mode: LockMode::KeyShared, only_reads: true };
                let scope = LockScope { command: CommandNumber::NEWEST, since: None, wait };
                let outcome = txn.lock_one(holder.rows(), key, lock, scope).await?;
                if matches!(outcome, LockOutcome::Moved(key, _) if key.0.is_empty()) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns the table or partition that can have the referenced row, the position of its index, and the values for that index.
    fn parent_key(
        &self,
        values: &[Datum],
        catalog: &Catalog,
    ) -> Option<(Rc<TableAccess>, usize, Row)> {
        let value = |table: &TableDescriptor, key: &IndexColumn| {
            let ordinal = table.ordinal_in(&self.parent.descriptor, key.column.into())?;
            equal_value(
                &values[self.parent_columns.iter().position(|column| *column == ordinal)?],
                &self.parent.descriptor.columns[ordinal].ty,
            )
        };
        let key = |table: &TableDescriptor, index: &IndexDescriptor| {
            index.columns.iter().map(|key| value(table, key)).collect::<Option<Row>>()
        };
        let mut holder = Rc::clone(&self.parent);
        let mut at = self.index;
        // A unique key contains the partition key.
        while let Some(partitioning) = holder.descriptor.routing() {
            let part = catalog
                .table_by_oid(partitioning.find(&key(&holder.descriptor, &partitioning.key)?)?)?;
            (at, holder) =
                (part.index_copy(holder.descriptor.indexes[at].oid)?, access_in(catalog, part));
        }
        let values = key(&holder.descriptor, &holder.descriptor.indexes[at])?;
        Some((holder, at, values))
    }

    /// Returns the rule for the equality of the column at a position of the foreign key, unless bytes decide it.
    fn rule(&self, place: usize) -> Option<&String> {
        let index = &self.parent.descriptor.indexes[self.index];
        let mut all = index.options.collation.rules.iter();
        all.find(|(at, _)| usize::from(index.columns[**at].column) == self.parent_columns[place])
            .map(|collation_rule| collation_rule.1)
    }

    /// Returns a text that the values of referring rows share if they refer to the same row.
    fn compared(&self, values: &[Datum]) -> Result<Vec<u8>, SqlError> {
        if self.parent.descriptor.indexes[self.index].options.collation.rules.is_empty() {
            return Ok(encoded(values));
        }
        let keys =
            values.iter().enumerate().map(|(at, value)| folded(value.clone(), self.rule(at)));
        Ok(encoded(&keys.collect::<Result<Row, _>>()?))
    }

    /// Returns the values of the referenced columns in a row.
    pub(super) fn parent_values(&self, row: &[Datum]) -> Row {
        self.parent_columns.iter().map(|at| row[*at].clone()).collect()
    }

    /// Returns the values of the referring columns in a row.
    pub(super) fn child_values(&self, row: &[Datum]) -> Row {
        self.child_columns.iter().map(|at| row[*at].clone()).collect()
    }

    /// Converts values of referenced columns to those of the referring ones. Returns `None` if no row can contain them.
    /// A value stays as it is if the referring ones are cast.
    fn as_child(&self, values: &[Datum]) -> Option<Row> {
        let columns = &self.child.descriptor.columns;
        let pairs = values.iter().zip(&self.child_columns);
        pairs
            .enumerate()
            .map(|(place, (value, at))| match self.cast_at(place) {
                Some(_) => Some(value.clone()),
                None => equal_value(value, &columns[*at].ty),
            })
            .collect()
    }

    /// Finds and locks the newest rows that refer to removed keys, each with the position of its key and in that order. `keys` are
    /// values of the referenced columns. With a lock that permits no change, or with none, it returns one row for each key.
    pub(super) async fn lock_referring(
        &self,
        keys: &[Row],
        lock: LockMode,
        context: &Rc<ExecContext>,
    ) -> Result<Vec<(usize, OldRow)>, SqlError> {
        let txn = &context.open.txn;
        let memory_bytes = context.memory_bytes();
        // An action must not change a row that the snapshot lacks. SERIALIZABLE commits at a later timestamp instead.
        let changes = !matches!(lock, LockMode::None | LockMode::KeyShared);
        let snapshot = (context.open.isolation == Isolation::RepeatableRead && changes)
            .then(|| txn.read_timestamp());
        for _ in 0..LOOKS_MAX {
            // The view ends before triggers fire, because their reads must be validated.
            let view = txn.view_newest().await?;
            if view.catalog_version != txn.catalog_version() {
                Box::pin(self.check_storage(context)).await?;
            }
            let values = keys.iter().enumerate();
            let values = values.filter_map(|(at, key)| Some((at, self.as_child(key)?))).collect();
            let mut rows = self.rows_with(values, !changes, context).await?;
            if rows.is_empty()
                || lock == LockMode::None
                || self.lock_found(&mut rows, lock, context).await?
            {
                rows.sort_by_key(|(at, _)| *at);
                let newest = rows.iter().filter_map(|(_, row)| row.version).max();
                return match snapshot.zip(newest) {
                    Some((snapshot, newest)) if snapshot < newest => {
                        Err(TxnError::Serialization("a referring row is newer than the snapshot")
                            .into())
                    }
                    _ => Ok(rows),
                };
            }
            if context.open.isolation == Isolation::RepeatableRead {
                return Err(TxnError::Serialization(
                    "a referring row changed before it was locked",
                )
                .into());
            }
            context.release_to(memory_bytes);
        }
        Err(changed_too_often())
    }

    /// Fails with 40001 if the descriptors of the statement may miss the newest referring rows. No fence refuses a mere read.
    async fn check_storage(&self, context: &ExecContext) -> Result<(), SqlError> {
        let newest = context.services.catalog.refresh(&context.services.source).await?;
        let is_replaced = |old: &Rc<TableDescriptor>| {
            newest
                .table_by_oid(old.oid)
                .is_some_and(|new| old.version < new.version && !finds_rows(old, new))
        };
        match context.open.catalog().await?.partition_tree(&self.child.descriptor).any(is_replaced)
        {
            true => Err(TxnError::WrongSchema.into()),
            false => Ok(()),
        }
    }

    /// Locks referring rows and replaces them by their newest versions. Returns `false` if one has lost its reference
    /// or is missing. A missing row may still exist under another primary key.
    async fn lock_found(
        &self,
        rows: &mut [(usize, OldRow)],
        lock: LockMode,
        context: &Rc<ExecContext>,
    ) -> Result<bool, SqlError> {
        // As for FOR KEY SHARE, a change under an exclusive lock gives 40001.
        if lock == LockMode::KeyShared && context.open.isolation == Isolation::RepeatableRead {
            let lock = RowLockMode { mode: lock, only_reads: true };
            let wanted = rows.iter().map(|(_, row)| WantedRow::new(&self.child, row, lock));
            Box::pin(RowLocker::lock_all(wanted, &PlanState::bare(context))).await?;
        }
        let keys = rows.iter().map(|(_, row)| row.key.clone()).collect();
        let locking = Locking { mode: lock, wait: context.facts.wait };
        let newest = lock_rows(&self.child, keys, locking, CommandNumber::NEWEST, context).await?;
        for ((_, old), now) in rows.iter_mut().zip(newest) {
            let Some(now) = now else { return Ok(false) };
            if now.has_version(old.version) {
                continue;
            }
            let now = decoded(&self.child, now, CommandNumber::NEWEST, context).await?;
            if self.child_values(&now.values) != self.child_values(&old.values) {
                return Ok(false);
            }
            *old = now;
        }
        Ok(true)
    }

    /// Returns the referring rows that have these values after their casts, each with the first number of its values. With
    /// `only_one`, it returns one row for each number.
    pub(super) async fn rows_with(
        &self,
        values: Vec<(usize, Row)>,
        only_one: bool,
        context: &Rc<ExecContext>,
    ) -> Result<Vec<(usize, OldRow)>, SqlError> {
        if values.is_empty() {
            return Ok(Vec::new());
        }
        let mut wanted: BTreeMap<Vec<u8>, usize> = values
            .iter()
            .rev()
            .map(|(at, key)| Ok((self.compared(key)?, *at)))
            .collect::<Result<_, SqlError>>()?;
        let values: Vec<Row> = values.into_iter().map(|(_, key)| key).collect();
        let run = PlanState::bare(context);
        let mut scanner = self.scanner(&values, &run).await?.whole_rows();
        let mut found = Vec::new();
        while let Some(rows) = scanner.next(&run).await? {
            for row in rows {
                let row_values = [self.child_values(&row.values)];
                let compared = self.compared(&self.cast_rows(&row_values, context)[0])?;
                let at = match only_one {
                    true => wanted.remove(&compared),
                    false => wanted.get(&compared).copied(),
                };
                let Some(at) = at else { continue };
                context.charge(row_bytes(&row.values))?;
                found.push((at, row));
                if wanted.is_empty() {
                    return Ok(found);
                }
            }
        }
        Ok(found)
    }

    /// Returns a scan that reads at least the rows with these values. It uses an index that begins with referring columns.
    async fn scanner(&self, values: &[Row], run: &PlanState) -> Result<Scanner, SqlError> {
        let scan = TableScan::full(
            Rc::clone(&self.child.descriptor),
            vec![true; self.child.descriptor.columns.len()],
        );
        let place =
            |column: u16| self.child_columns.iter().position(|known| *known == usize::from(column));
        let indexes = self.child.descriptor.indexes.iter().enumerate().filter(|(_, index)| {
            index.options.has_all_rows() && !index.options.collation.is_stale()
        });
        let prefixes = indexes.map(|(at, index)| {
            // Values that the foreign key takes as equal must have the same entry.
            let places = index.columns.iter().enumerate().map_while(|(at, key)| {
                let index_rule = index.options.collation.rules.get(&at);
                place(key.column)
                    .filter(|place| self.cast_at(*place).is_none())
                    .filter(|place| self.rule(*place).is_none_or(|rule| Some(rule) == index_rule))
            });
            (at, places.collect::<Vec<usize>>())
        });
        let best = prefixes.max_by_key(|(_, places)| places.len());
        let Some((index, places)) = best.filter(|(_, places)| !places.is_empty()) else {
            return Scanner::new(&scan, &self.child, run).await;
        };
        let mut wanted = Vec::with_capacity(values.len());
        for key in values {
            let mut prefix: Row = places.iter().map(|at| key[*at].clone()).collect();
            self.child.descriptor.indexes[index].collate(&mut prefix)?;
            wanted.push(prefix);
        }
        Scanner::lookup(&scan, &self.child, run, index, wanted)
    }

    /// Returns the error 23503 for new values without a referenced row.
    pub fn missing(&self, values: &[Datum], context: &ExecContext) -> SqlError {
        let detail = match values.iter().any(Datum::is_null) {
            true => "MATCH FULL does not allow mixing of null and nonnull key values.".to_owned(),
            false => {
                let key = Self::shown(&self.child, &self.child_columns, values, context);
                let table = &self.parent.descriptor.name;
                format!("{key} is not present in table \"{table}\".")
            }
        };
        let table = &self.child.descriptor.name;
        let name = &self.key.name;
        let message = format!(
            "insert or update on table \"{table}\" violates foreign key constraint \"{name}\""
        );
        self.child
            .descriptor
            .violation(sqlstate::FOREIGN_KEY_VIOLATION, message)
            .detail(detail)
            .constraint(table, name)
    }

    /// Returns the error for a removed key with referring rows: 23001 for RESTRICT, and otherwise 23503.
    pub(super) fn still_referenced(
        &self,
        values: &[Datum],
        restricts: bool,
        context: &ExecContext,
    ) -> SqlError {
        let child = &self.child.descriptor.name;
        let parent = &self.parent.descriptor.name;
        let name = &self.key.name;
        let (state, rule, verb) = match restricts {
            true => (sqlstate::RESTRICT_VIOLATION, "RESTRICT setting of ", "is"),
            false => (sqlstate::FOREIGN_KEY_VIOLATION, "", "is still"),
        };
        let message = format!(
            "update or delete on table \"{parent}\" violates {rule}foreign key constraint \"{name}\" on \
             table \"{child}\""
        );
        let key = Self::shown(&self.parent, &self.parent_columns, values, context);
        self.child
            .descriptor
            .violation(state, message)
            .detail(format!("{key} {verb} referenced from table \"{child}\"."))
            .constraint(child, name)
    }

    /// Returns columns and values in the form `Key (a, b)=(1, 2)`, or only `Key` if the role may not read them.
    fn shown(
        table: &TableAccess,
        ordinals: &[usize],
        values: &[Datum],
        context: &ExecContext,
    ) -> String {
        if !context.may_show(&table.descriptor, ordinals) {
            return "Key".to_owned();
        }
        let columns = || ordinals.iter().map(|at| &table.descriptor.columns[*at]);
        let names: Vec<&str> = columns().map(|column| column.name.as_str()).collect();
        let texts = columns().zip(values).map(|(column, value)| text_of(value, &column.ty));
        format!("Key ({})=({})", names.join(", "), texts.collect::<Vec<_>>().join(", "))
    }
}
