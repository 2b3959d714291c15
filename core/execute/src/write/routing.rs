//! Writes the rows of a partitioned table. For each row the writer turns to the partition that stores it.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::{TableWriter, tags_of};
use crate::evaluator::Evaluator;
use crate::row_id::OldRow;
use crate::{constraints, partition};
use shardforge_base::auth::privilege;
use shardforge_base::error::SqlError;
use shardforge_base::error::sqlstate;
use shardforge_base::table_lock::TableLockMode;
use shardforge_kv::txn::types::WriteKind;
use shardforge_parser::ast::TriggerKind;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::datum::Datum;

/// The partitioned table of a writer.
pub(super) struct Routing {
    pub(super) table: Rc<TableAccess>,
    /// Whether a partition has triggers, checks that call routines, or keys that are checked later.
    pub(super) runs_routines: bool,
    /// Whether a part has other columns than the table, or another order.
    pub(super) converts: bool,
    /// For a family, the old and the new row of the current update, with all columns of their table.
    pub(super) changed: Option<(OldRow, Vec<Datum>)>,
    /// Whether a change may take a row to another partition.
    allows_moves: bool,
    /// The events whose transition tables get the old and the new form of a moved row.
    move_events: [Option<u8>; 2],
    /// The tags of the partitions so far, by OID.
    tags: BTreeMap<u32, Vec<u32>>,
}

impl Routing {
    pub(super) fn new(table: &Rc<TableAccess>, context: &ExecContext) -> Box<Self> {
        let runs_routines = context.catalog().is_ok_and(|catalog| {
            catalog.partition_tree(&table.descriptor).any(|partition| {
                !partition.triggers.is_empty()
                    || partition.checks.iter().any(|check| !check.expr.resolved.objects.is_empty())
                    || partition.indexes.iter().any(|index| index.options.is_checked_later())
            })
        });
        Box::new(Self {
            table: Rc::clone(table),
            runs_routines,
            allows_moves: true,
            move_events: [Some(TriggerKind::UPDATE); 2],
            changed: None,
            converts: table.descriptor.is_family()
                || context.catalog().is_ok_and(|catalog| {
                    catalog
                        .partition_tree(&table.descriptor)
                        .any(|partition| partition.is_reordered())
                }),
            tags: BTreeMap::new(),
        })
    }

    /// Locks a partition that a row has reached, and the tables between it and the named one. Returns `false` if a wait has renewed
    /// the catalog. The transaction then holds one more lock, so repeated calls end.
    async fn lock(&mut self, part: &TableAccess, context: &ExecContext) -> Result<bool, SqlError> {
        let catalog = context.catalog()?;
        let below = catalog
            .ancestors(&part.descriptor)
            .take_while(|table| table.oid != self.table.descriptor.oid);
        for table in Vec::from_iter(below).into_iter().rev() {
            let mode = TableLockMode::RowExclusive;
            if !context
                .open
                .lock_reached(table, mode, context.facts.wait, &context.services)
                .await?
            {
                self.runs_routines |= Self::new(&self.table, context).runs_routines;
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl TableWriter<'_> {
    /// Makes a change of a row's partition an error, for ON CONFLICT.
    pub fn refuse_moves(&mut self) {
        self.routing.iter_mut().for_each(|routing| routing.allows_moves = false);
    }

    /// Sets the events whose transition tables get the old and the new form of a moved row.
    pub fn capture_moves_as(&mut self, events: [Option<u8>; 2]) {
        self.routing.iter_mut().for_each(|routing| routing.move_events = events);
    }

    /// Keeps a row for a transition table. It leaves the current partition if `side` is 0, and enters it if `side` is 1.
    fn capture_moved(&self, side: usize, row: &[Datum]) -> Result<(), SqlError> {
        let named = &self.named().descriptor;
        let event = self.routing.as_ref().and_then(|routing| routing.move_events[side]);
        let Some(event) = event.filter(|_| !named.triggers.is_empty()) else { return Ok(()) };
        let row = named.row_from(&self.access.descriptor, row);
        self.capture(event, [0, 1].map(|at| (at == side).then_some(&row[..])))
    }

    fn enter(&mut self, part: Rc<TableAccess>) {
        let Some(routing) = self.routing.as_mut().filter(|_| !Rc::ptr_eq(&part, &self.access))
        else {
            return;
        };
        self.context.open.end_bulk_load(part.descriptor.id);
        self.tags.clone_from(
            routing.tags.entry(part.descriptor.oid).or_insert_with(|| tags_of(&part, self.context)),
        );
        self.refers = !part.descriptor.foreign_keys.is_empty()
            && !self.context.is_replica(part.descriptor.owner)
            && !part.descriptor.skips_references;
        self.access = part;
    }

    /// Turns to the partition of a stored row.
    #[inline]
    pub(super) fn enter_holder(&mut self, old: &OldRow) -> Result<(), SqlError> {
        if let Some(routing) = self.routing.as_ref().filter(|_| {
            self.access.descriptor.is_family()
                || !partition::stores(&self.access.descriptor, &old.key)
        }) {
            self.enter(partition::holder(&routing.table, &old.key, self.context)?);
        }
        Ok(())
    }

    /// As [`Routing::lock`]. The errors of the earlier rows come before a wait.
    async fn lock_partition(&mut self, part: &TableAccess) -> Result<bool, SqlError> {
        if self.context.open.txn.is_closed(part.descriptor.id, TableLockMode::RowExclusive) {
            self.check_keys().await?;
        }
        match &mut self.routing {
            Some(routing) => routing.lock(part, self.context).await,
            None => Ok(true),
        }
    }

    /// Turns to the partition that must store a row.
    pub async fn enter_destination(&mut self, row: &[Datum]) -> Result<(), SqlError> {
        while let Some(routing) = &self.routing {
            let part = partition::destination(&routing.table, row, self.context).await?;
            let is_locked =
                Rc::ptr_eq(&part, &self.access) || routing.tags.contains_key(&part.descriptor.oid);
            if is_locked || Box::pin(self.lock_partition(&part)).await? {
                self.enter(part);
                break;
            }
        }
        Ok(())
    }

    /// Returns the table or partition of the last row.
    pub fn current(&self) -> &Rc<TableAccess> {
        &self.access
    }

    /// Rounds the times of a row, because that can decide its partition.
    async fn round_times(&self, row: &mut [Datum]) -> Result<(), SqlError> {
        let named = self.named();
        let all = constraints::rules(named, self.context)?.restricted.iter();
        for (at, expr) in
            all.filter(|(at, _)| named.descriptor.columns[*at].rules.precision.is_some())
        {
            row[*at] = Evaluator::of(self.context).value(expr, row).await?;
        }
        Ok(())
    }

    /// As [`Self::complete`].
    pub(super) async fn complete_routed(&mut self, row: &mut [Datum]) -> Result<bool, SqlError> {
        self.round_times(row).await?;
        if let Some(routing) =
            self.routing.as_ref().filter(|routing| routing.table.descriptor.parent.is_some())
        {
            partition::check_within(
                &routing.table.descriptor,
                privilege::INSERT,
                row,
                self.context,
            )
            .await?;
        }
        self.enter_destination(row).await?;
        if !self.converts() {
            return self.complete_entered(row).await;
        }
        let mut stored_row = self.stored(row).into_owned();
        let is_kept = self.complete_entered(&mut stored_row).await?;
        self.named().descriptor.assign_from(row, &self.access.descriptor, &stored_row);
        Ok(is_kept)
    }

    /// Completes a new row of the current partition.
    pub(super) async fn complete_entered(&mut self, row: &mut [Datum]) -> Result<bool, SqlError> {
        let given = (!self.access.descriptor.triggers.is_empty()).then(|| row.to_vec());
        if !self.fire(TriggerKind::BEFORE | TriggerKind::INSERT, None, Some(row)).await? {
            return Ok(false);
        }
        let is_changed = given.is_some_and(|given| given != *row);
        constraints::compute(&self.access, self.context, row, None).await?;
        let table = &self.access.descriptor;
        if is_changed
            && let Err(error) =
                partition::check_bound(&self.access, privilege::INSERT, row, self.context).await
        {
            let is_inherited = table.triggers.iter().any(|trigger| {
                trigger.kind.has(TriggerKind::BEFORE) && table.original_of(trigger.oid).is_some()
            });
            return Err(if is_inherited && error.state == sqlstate::CHECK_VIOLATION {
                SqlError::unsupported(
                    "moving row to another partition during a BEFORE FOR EACH ROW trigger",
                )
            } else {
                error
            });
        }
        Ok(true)
    }

    /// If a change takes a row to another partition, deletes it and fires the BEFORE triggers of an insertion. Returns
    /// false if triggers have kept the row where it is, or have only let it leave. `old` has the columns of its partition.
    pub(super) async fn begin_move(
        &mut self,
        old: &OldRow,
        row: &mut [Datum],
    ) -> Result<bool, SqlError> {
        self.round_times(row).await?;
        if partition::is_within(&self.access.descriptor, &self.stored(row), self.context).await? {
            return Ok(true);
        }
        if self.routing.as_ref().is_some_and(|routing| !routing.allows_moves) {
            return Err(partition::moved_by_conflict());
        }
        if !self.fire(TriggerKind::BEFORE | TriggerKind::DELETE, Some(&old.values), None).await? {
            return Ok(false);
        }
        self.remove(old, WriteKind::Move(Default::default())).await?;
        self.capture_moved(0, &old.values)?;
        let arrives = self.complete_routed(row).await?;
        if !arrives {
            self.enter_holder(old)?;
            self.note_replaced(old, None)?;
            self.context.references.borrow_mut().next_row();
        }
        Ok(arrives)
    }

    /// Inserts a row that has left its partition into the current one.
    pub(super) async fn move_row(&mut self, old: &OldRow, new: &[Datum]) -> Result<(), SqlError> {
        let destination = Rc::clone(&self.access);
        self.capture_moved(1, new)?;
        let first = self.first_stamp;
        self.first_stamp = old.stamp.updated(first);
        let inserted = self.insert_checked(new).await;
        self.first_stamp = first;
        inserted?;

        // The actions of foreign keys come after the triggers of both partitions.
        self.enter_holder(old)?;
        self.note_replaced(old, Some((&destination.descriptor, new)))?;
        self.context.references.borrow_mut().next_row();
        self.enter(destination);
        Ok(())
    }
}

/// Returns the error for a row that leaves a referenced table below `root`. Its foreign keys would treat the row as deleted.
pub(super) fn referenced_above(table: &str, root: &str) -> SqlError {
    let message = "cannot move tuple across partitions when a non-root ancestor of the source partition is directly referenced in a foreign key";
    let detail = format!(
        "A foreign key points to ancestor \"{table}\" but not the root ancestor \"{root}\"."
    );
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
        .detail(detail)
        .hint(format!("Consider defining the foreign key on table \"{root}\"."))
}
