//! The command of a running statement, and the writes that it has not passed to its transaction yet.
//!
//! # Invariants
//!
//! * A command begins only when there are no unsent writes that it must find. A VOLATILE routine sends them first.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;

use super::execution::ExecContext;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::{CommandNumber, RowWrite};
use shardforge_value::codec::RowStamp;

/// While this value exists, a statement and its STABLE routines do not find later writes of their transaction.
pub struct RunningCommand {
    context: Rc<ExecContext>,
    earlier: CommandNumber,
}

impl RunningCommand {
    /// Begins a command that finds all writes so far.
    pub fn begin(context: &Rc<ExecContext>) -> Self {
        let earlier = context.nesting.command.replace(context.open.txn.begin_command());
        Self { context: Rc::clone(context), earlier }
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        self.context.open.txn.end_command(self.context.nesting.command.replace(self.earlier));
    }
}

/// Writes that are collected, so that one request locks many keys.
#[derive(Default)]
pub struct UnsentWrites {
    pub writes: RefCell<Vec<RowWrite>>,
    /// Their entries for the change log: the OID and the definition of a table, and a change of it.
    pub changes: RefCell<Vec<(u32, Bytes, Bytes)>>,
    /// The error of an attempt to send them. A routine may catch it, but the statement that has made the writes must fail.
    failure: RefCell<Option<SqlError>>,
}

impl ExecContext {
    /// Returns the stamp of the rows that the transaction inserts.
    pub fn first_stamp(&self) -> RowStamp {
        let known = &self.open.volatile.stamp;
        let stamp = known.get().unwrap_or_else(|| RowStamp::first(self.open.txn.id()));
        known.set(Some(stamp));
        stamp
    }

    /// Keeps the collected writes of a statement that has failed from all other statements.
    pub fn discard_writes(&self) {
        self.open.unsent.failure.take();
        self.open.unsent.changes.take();
        self.nesting.discarded.borrow_mut().extend(self.open.unsent.writes.take());
    }

    /// Returns the error of a statement that changes rows and has failed because of a value.
    ///
    /// Keys are checked in batches or by the commit. PostgreSQL checks them with their row, so a duplicate key among the
    /// rows so far comes before `error`.
    pub async fn first_error(&self, error: SqlError) -> SqlError {
        let txn = &self.open.txn;
        let writes = self.nesting.discarded.take();
        let is_of_value = matches!(error.state.as_str().get(..2), Some("22" | "23" | "44"));
        if !is_of_value || error.state == sqlstate::UNIQUE_VIOLATION {
            return error;
        }
        let checked = match txn.check_buffered_inserts().await {
            Ok(()) if !writes.is_empty() => txn.write(writes).await,
            checked => checked,
        };
        checked.map_or_else(|earlier| self.write_error(earlier), |()| error)
    }

    /// Passes the collected writes to the transaction.
    ///
    /// # Errors
    ///
    /// 23505 for a duplicate key, and the errors of locks. An error is repeated until the writes are discarded.
    pub async fn send_writes(&self) -> Result<(), SqlError> {
        let unsent = &self.open.unsent;
        if let Some(failure) = &*unsent.failure.borrow() {
            return Err(failure.clone());
        }
        let failed = |error| unsent.failure.borrow_mut().insert(self.write_error(error)).clone();
        let txn = &self.open.txn;
        let writes = unsent.writes.take();
        let changes = unsent.changes.take();
        if !writes.is_empty() {
            txn.write(writes).await.map_err(failed)?;
        }
        for (table, definition, change) in changes {
            txn.record_change(self.facts.database.oid, &[(table, &definition)], &change)
                .await
                .map_err(failed)?;
        }
        Ok(())
    }

    /// Converts the error of a write. It names the constraint of a duplicate key.
    pub fn write_error(&self, error: TxnError) -> SqlError {
        match error {
            TxnError::Duplicate { tag, key } => self.open.duplicate(tag, &key),
            other => other.into(),
        }
    }
}
