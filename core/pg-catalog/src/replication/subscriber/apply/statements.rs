//! Sends changes to the local session. Inserts into a table share statements, and an update replaces an earlier one of its row.
//!
//! # Invariants
//!
//! * The held changes of a table have one shape. They are sent before its next other change, and before the commit.
//! * All held changes are sent before one whose table can observe their order.
//!
//! # Source
//!
//! The options `compact` and `multiple-rows` of TiDB Data Migration.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::Applier;
use crate::replication::subscriber::mapping::{ChangeShape, Combination, Parameter, RowChange};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::knob;
use shardforge_sql::protocol::{ClientReply, ClientRequest};

/// A change with the parameters of its statement.
pub(super) struct PendingChange {
    pub(super) change: Rc<RowChange>,
    pub(super) values: Vec<Parameter>,
    pub(super) bytes: usize,
    /// One more than the number of updates that it has replaced.
    pub(super) count: u64,
}

/// The changes of one table that are not sent yet.
pub(super) struct HeldChanges {
    shape: ChangeShape,
    changes: Vec<PendingChange>,
    /// The position of the update of each key.
    positions: BTreeMap<Vec<Parameter>, usize>,
}

impl Applier<'_> {
    /// Sends or holds a change of a table that has a mapping.
    pub(super) async fn submit(
        &mut self,
        oid: u32,
        shape: ChangeShape,
        mut new: PendingChange,
    ) -> Result<(), SqlError> {
        // A change that cannot be combined is sent at once, after all held ones.
        let combination = self.mappings[&oid]
            .combination(&shape)
            .filter(|_| !self.is_repeated() && new.bytes < knob::apply_window_bytes());
        let Some(combination) = combination else {
            self.release_all().await?;
            return self.send(oid, &shape, &mut [new]).await;
        };

        // The held changes of a table all have one shape.
        if self.held.get(&oid).is_some_and(|held| held.shape != shape) {
            self.release(oid).await?;
        }
        (self.held_bytes, self.has_held) = (self.held_bytes + new.bytes, true);
        let HeldChanges { changes, positions, .. } = self.held.entry(oid).or_insert_with(|| {
            HeldChanges { shape, changes: Vec::new(), positions: BTreeMap::new() }
        });

        // Hold the change. An update replaces the held update of the same key.
        let at = match combination {
            Combination::LastOfKey(start) => {
                *positions.entry(new.values[start..].to_vec()).or_insert(changes.len())
            }
            Combination::Rows(_) => changes.len(),
        };
        if let Some(old) = changes.get_mut(at) {
            new.count += old.count;
            *old = new;
        } else {
            changes.push(new);
        }
        if knob::apply_held_bytes() <= self.held_bytes {
            self.release_all().await?;
        }
        Ok(())
    }

    /// Sends the held changes of all tables.
    pub(super) async fn release_all(&mut self) -> Result<(), SqlError> {
        while let Some(&oid) = self.held.keys().next() {
            self.release(oid).await?;
        }
        self.held_bytes = 0;
        Ok(())
    }

    async fn release(&mut self, oid: u32) -> Result<(), SqlError> {
        let Some(HeldChanges { shape, mut changes, .. }) = self.held.remove(&oid) else {
            return Ok(());
        };
        let rows = match self.mappings[&oid].combination(&shape) {
            Some(Combination::Rows(rows)) => rows,
            Some(Combination::LastOfKey(_)) | None => 1,
        };
        // Each further number of rows would need its own prepared statement.
        let mut groups = changes.chunks_exact_mut(rows);
        for group in &mut groups {
            self.send(oid, &shape, group).await?;
        }
        for single in groups.into_remainder().chunks_mut(1) {
            self.send(oid, &shape, single).await?;
        }
        Ok(())
    }

    /// Sends the statements for one change, or for several inserts. It takes their values.
    async fn send(
        &mut self,
        oid: u32,
        shape: &ChangeShape,
        changes: &mut [PendingChange],
    ) -> Result<(), SqlError> {
        // Limit the number of prepared statements by dropping all of them.
        if knob::apply_statements_max() <= self.prepared {
            self.flush().await?;
            self.local.query("DEALLOCATE ALL").await?;
            self.mappings.values_mut().for_each(|mapping| mapping.statements = Default::default());
            self.prepared = 0;
        }
        let mapping = self.mappings.get_mut(&oid).expect("the table has a mapping");
        let values = Vec::from_iter(changes.iter_mut().flat_map(|change| change.values.drain(..)));
        let first = &changes[0];
        let form = usize::from(1 < changes.len());
        self.local.act_as(mapping.table.owner, self.worker.subscription.runs_as_owner);

        // Prepare the statements on the first use of a shape.
        if !mapping.statements[form].contains_key(shape) {
            let texts =
                mapping.texts(shape, changes.len()).map_err(|error| first.change.located(error))?;
            self.worker.check_partitions(&self.catalog, &mapping.table)?;
            let names = mapping.statements[form].entry(shape.clone()).or_default();
            for sql in texts {
                self.prepared += 1;
                names.push(self.prepared.to_string());
                self.local.send(ClientRequest::Parse {
                    name: self.prepared.to_string(),
                    sql,
                    parameter_types: Vec::new(),
                });
            }
        }

        // Execute them without waiting for the results, until the window is full.
        let names = &mapping.statements[form][shape];
        for name in names {
            self.local.execute(name.clone(), &values);
            // Only one of two statements finds the row.
            self.sent.push_back((
                Rc::clone(&first.change),
                if names.len() == 1 { first.count } else { 0 },
            ));
        }
        self.sent_bytes += changes.iter().map(|change| change.bytes).sum::<usize>();
        if knob::apply_window_bytes() <= self.sent_bytes {
            self.flush().await?;
        }
        Ok(())
    }

    pub(super) async fn read_casts(&mut self, oid: u32) -> Result<(), SqlError> {
        let Some(table) = self
            .mappings
            .get(&oid)
            .filter(|mapping| mapping.casts.is_none())
            .map(|mapping| mapping.table.oid)
        else {
            return Ok(());
        };
        self.flush().await?;
        let query = format!(
            "SELECT attname, format_type(coalesce(nullif(typbasetype, 0), t.oid), greatest(atttypmod, typtypmod)) \
            FROM pg_attribute JOIN pg_type t ON t.oid = atttypid WHERE attrelid = {table} AND 0 <= greatest(atttypmod, typtypmod)"
        );
        let casts = self.local.rows(query).await?;
        self.mappings.entry(oid).and_modify(|mapping| mapping.casts = Some(casts));
        Ok(())
    }

    /// Checks the tag of the oldest statement without an answer.
    fn count_rows(&mut self, tag: &str) -> Result<(), SqlError> {
        match (self.sent.pop_front(), tag.split_once(' ')) {
            (Some((_, count)), Some((_, "0"))) => {
                self.worker.progress.borrow_mut().missing_rows += count
            }
            (Some((change, _)), Some(("UPDATE" | "DELETE", rows))) if rows != "1" => {
                let error = SqlError::new(
                    sqlstate::CARDINALITY_VIOLATION,
                    format!("{rows} rows here have the key of the publisher"),
                );
                return Err(change.located(
                    error.hint("Remove the further rows, and give both tables the same key."),
                ));
            }
            _ => {} // has written its rows
        }
        Ok(())
    }

    /// Waits for the answers to all sent statements.
    pub(super) async fn flush(&mut self) -> Result<(), SqlError> {
        self.local.send(ClientRequest::Sync);
        self.sent_bytes = 0;
        loop {
            // Slow statements must not let the publisher's timeout expire.
            if self.last.is_open || self.has_held {
                self.confirm();
            }
            let Ok(reply) = self
                .worker
                .services
                .clock
                .timeout(knob::subscription_report_every(), self.local.next())
                .await
            else {
                self.confirm();
                continue;
            };
            match reply {
                Ok(ClientReply::ReadyForQuery(_)) => return Ok(()),
                Ok(ClientReply::CommandComplete(tag)) => self.count_rows(&tag)?,
                Ok(_) => {}
                Err(error) => {
                    return Err(self
                        .sent
                        .front()
                        .iter()
                        .fold(error, |error, sent_change| sent_change.0.located(error)));
                }
            }
        }
    }
}
