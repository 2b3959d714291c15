//! Writes rows to a part whose columns differ from those of the named table.
//!
//! Each step converts its rows, and then runs as if the statement had named the part.

use std::borrow::Cow;
use std::rc::Rc;

use super::TableWriter;
use crate::row_id::OldRow;
use crate::run::Pending;
use crate::stored_row::{decoded, lock_rows};
use crate::{constraints, partition};
use shardforge_base::auth::privilege::{self, Rights};
use shardforge_base::error::SqlError;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::{Found, Locking};
use shardforge_parser::ast::TriggerKind;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::datum::Datum;

impl TableWriter<'_> {
    /// Whether rows must be converted for their parts.
    #[inline]
    pub fn converts(&self) -> bool {
        self.routing.as_ref().is_some_and(|routing| routing.converts)
    }

    /// Returns the table that the statement names.
    pub(super) fn named(&self) -> &Rc<TableAccess> {
        self.routing.as_ref().map_or(&self.access, |routing| &routing.table)
    }

    /// Converts a row of the named table for the current part.
    pub(super) fn stored<'r>(&self, row: &'r [Datum]) -> Cow<'r, [Datum]> {
        if self.converts() {
            self.access.descriptor.row_from(&self.named().descriptor, row).into()
        } else {
            row.into()
        }
    }

    /// Does the same for a locked row. It is read again if the part has further columns.
    async fn stored_old(&self, old: &OldRow) -> Result<OldRow, SqlError> {
        let named = &self.named().descriptor;
        let values =
            if named.is_family() && named.columns.len() <= self.access.descriptor.columns.len() {
                let found = self.lock_again(old, LockMode::NoKeyExclusive).await?;
                decoded(&self.access, found, self.context.nesting.command.get(), self.context)
                    .await?
                    .values
            } else {
                self.stored(&old.values).into_owned()
            };
        Ok(OldRow { key: old.key.clone(), values, ..*old })
    }

    async fn lock_again(&self, old: &OldRow, lock: LockMode) -> Result<Found, SqlError> {
        let locking = Locking { mode: lock, wait: self.context.facts.wait };
        let command = self.context.nesting.command.get();
        let found = lock_rows(&self.access, vec![old.key.clone()], locking, command, self.context)
            .await?
            .pop()
            .flatten();
        found.ok_or_else(|| TxnError::Serialization("a row changed after its lock was lost").into())
    }

    /// Runs a step with the current part as the table.
    async fn in_part<T>(&mut self, step: impl AsyncFnOnce(&mut Self) -> T) -> T {
        let routing = self.routing.take();
        let result = step(self).await;
        self.routing = routing;
        result
    }

    pub(super) fn check_converted<'r>(
        &'r mut self,
        command: Rights,
        row: &'r [Datum],
    ) -> Pending<'r, ()> {
        Box::pin(async move {
            constraints::check_policies(self.named(), self.context, command, true, row).await?;
            let stored_row = self.stored(row);
            let checked = self.in_part(async |part| part.check(command, &stored_row).await).await;
            checked.map_err(|error| self.with_named_row(error, command, row))
        })
    }

    /// Replaces the row in the error of a constraint by that of the named table, whose policies apply.
    fn with_named_row(&self, error: SqlError, command: Rights, row: &[Datum]) -> SqlError {
        if !error.detail.as_ref().is_some_and(|text| text.starts_with("Failing row")) {
            return error;
        }
        let detail = self.context.catalog().ok().and_then(|catalog| {
            self.context.failing_row(
                catalog.table_by_oid(self.named().descriptor.oid)?,
                command,
                row,
            )
        });
        error.with(|fields| fields.detail = detail)
    }

    pub(super) fn insert_converted<'r>(&'r mut self, row: &'r [Datum]) -> Pending<'r, ()> {
        Box::pin(async move { self.insert_checked(&self.stored(row)).await })
    }

    pub(super) fn complete_converted<'r>(
        &'r mut self,
        old: &'r OldRow,
        row: &'r mut [Datum],
        assigned: Vec<(usize, bool)>,
    ) -> Pending<'r, bool> {
        Box::pin(async move {
            // Complete the update in the column layout of the part that stores the row.
            let named = Rc::clone(&self.named().descriptor);
            let table = Rc::clone(&self.access.descriptor);
            let old = self.stored_old(old).await?;
            let mut new = old.values.clone();
            table.assign_from(&mut new, &named, row);
            let assigned = Vec::from_iter(
                assigned
                    .into_iter()
                    .filter_map(|(at, is_given)| Some((named.ordinal_in(&table, at)?, is_given))),
            );
            if !self
                .in_part(async |part| {
                    part.complete_update(&old, &mut new, assigned.into_iter()).await
                })
                .await?
            {
                return Ok(false);
            }
            // Copy the result back. In a partitioned table, the row may now belong to another partition.
            named.assign_from(row, &table, &new);
            if !named.is_family() {
                return self.begin_move(&old, row).await;
            }
            // A change of a unique key needs the exclusive lock.
            let mut keys = table
                .indexes
                .iter()
                .filter(|index| index.unique)
                .flat_map(|index| index.ordinals(&table));
            if keys.any(|at| old.values[at] != new[at]) {
                self.lock_again(&old, LockMode::Exclusive).await?;
            }
            // Keep both rows for `update_converted`, because the named table may lack some columns of the part.
            if let Some(routing) = &mut self.routing {
                routing.changed = Some((old, new));
            }
            Ok(true)
        })
    }

    /// # Panics
    ///
    /// If the row of a family is not the last completed one.
    pub(super) fn update_converted<'r>(
        &'r mut self,
        old: &'r OldRow,
        row: &'r [Datum],
    ) -> Pending<'r, ()> {
        Box::pin(async move {
            let changed = self
                .routing
                .as_mut()
                .and_then(|routing| routing.changed.take())
                .filter(|change| change.0.key == old.key);
            assert_eq!(
                changed.is_some(),
                self.named().descriptor.is_family(),
                "a family is updated row by row"
            );
            self.enter_holder(old)?;
            let rows = [Some(&old.values[..]), Some(row)];
            // Use the rows that `complete_converted` has kept. Otherwise convert them, and enter the new row's partition.
            let (old, new) = match changed {
                Some(both) => both,
                None => {
                    let old = self.stored_old(old).await?;
                    self.enter_destination(row).await?;
                    (old, self.stored(row).into_owned())
                }
            };
            // The row moves if its old key is not in that partition.
            if !partition::stores(&self.access.descriptor, &old.key) {
                self.check_converted(privilege::UPDATE, row).await?;
                return self.move_row(&old, &new).await;
            }
            constraints::check_policies(self.named(), self.context, privilege::UPDATE, true, row)
                .await?;
            if self.access.descriptor.oid != self.named().descriptor.oid {
                self.capture(TriggerKind::UPDATE, rows)?;
            }
            let updated = self.in_part(async |part| part.update(&old, &new).await).await;
            updated.map_err(|error| self.with_named_row(error, privilege::UPDATE, row))
        })
    }

    pub(super) fn delete_converted<'r>(&'r mut self, old: &'r OldRow) -> Pending<'r, bool> {
        Box::pin(async move {
            let stored_old = self.stored_old(old).await?;
            let is_deleted = self.in_part(async |part| part.delete(&stored_old).await).await?;
            // The named table has kept its own rows.
            if is_deleted && self.access.descriptor.oid != self.named().descriptor.oid {
                self.capture(TriggerKind::DELETE, [Some(&old.values), None])?;
            }
            Ok(is_deleted)
        })
    }
}
