//! Finds the row for WHERE CURRENT OF. The rows of a cursor end with the ids of the table rows from which they were made.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use super::execution::ExecContext;
use super::replacements::Replacements;
use crate::store::table_access::VERSION_BYTES;
use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_base::id::TableId;
use shardforge_base::key::Key;
use shardforge_base::table_lock::TableLockMode;
use shardforge_base::timestamp::Timestamp;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::plan::Field;
use shardforge_value::datum::{Datum, Row};

/// The connection between the rows of a cursor and those of tables.
#[derive(Debug, Default)]
pub struct CursorTracking {
    /// For each id, the OIDs of its table and of the descendants of that.
    tables: Vec<Vec<u32>>,
    /// All tables that the query reads.
    used: Vec<TableId>,
    pub(super) is_locking: bool,
    /// The number of the first change of a row after the cursor was opened.
    first_change: u64,
    /// The timestamp at which the cursor reads.
    snapshot: Timestamp,
    /// The ids in the current row of a cursor of the session.
    current: RefCell<Option<Row>>,
    /// Whether the transaction of the cursor has ended.
    pub is_held: Cell<bool>,
}

impl CursorTracking {
    /// Begins to record the changes of the tables whose ids are among the columns of a plan.
    pub fn begin(
        fields: &[Field],
        used: &[(TableId, TableLockMode)],
        context: &ExecContext,
    ) -> Result<Self, SqlError> {
        let catalog = context.catalog()?;
        let mut state = context.open.routines.borrow_mut();
        let mut tracking = Self { snapshot: context.open.txn.read_timestamp(), ..Self::default() };
        tracking.used.extend(used.iter().map(|(table, _)| *table));
        for field in fields.iter().filter(|field| field.is_row_id()) {
            let changes = state.replacements.get_or_insert_default();
            let tables = catalog
                .table_by_oid(field.table_oid)
                .map(|table| catalog.descendants(table, &context.facts.search_path()));
            tables.iter().flatten().for_each(|table| changes.watch(&table.id.0.to_be_bytes()));
            tracking.tables.push(tables.iter().flatten().map(|table| table.oid).collect());
            (tracking.first_change, tracking.is_locking) =
                (changes.next, field.column == Field::LOCKED_ROW_ID);
        }
        Ok(tracking)
    }

    /// Whether FETCH skips a row, because the cursor locks it and the transaction has changed it since the cursor was opened.
    pub fn skips(&self, row: &Row, changes: Option<&Replacements>) -> bool {
        let Some(changes) = changes.filter(|_| self.is_locking) else { return false };
        row[row.len() - self.tables.len()..].iter().any(|id| {
matches!(id, Datum::Bytea(id) if changes.has_changed(id[VERSION_BYTES..].to_vec().into(), self.first_change))
})
    }

    /// Sets the row on which the cursor is.
    pub fn set_current(&self, row: Option<&Row>) {
        self.current.replace(row.map(|row| row[row.len() - self.tables.len()..].to_vec()));
    }
}

/// The row on which a cursor is, as the cursor has read it.
pub struct CurrentRow {
    /// The id of the row.
    pub id: Datum,
    /// The timestamp of the cursor's snapshot, unless the cursor has locked the row.
    pub snapshot: Option<Timestamp>,
    first_change: u64,
}

impl CurrentRow {
    /// Returns `ctid` of the row after the transaction's own changes, or null if it has deleted the row.
    /// `key` is the key that the row had before these changes.
    pub fn address(&self, key: Key, table: u32, context: &ExecContext) -> Result<Datum, SqlError> {
        let key = context
            .open
            .routines
            .borrow_mut()
            .replacements
            .get_or_insert_default()
            .follow(key, self.first_change)?;
        key.map_or(Ok(Datum::Null), |key| {
            super::address::of_written(context, table, key, context.nesting.command.get())
        })
    }
}

/// Returns the row of a cursor in a table.
/// Fails with 34000 if the cursor does not exist, and with 24000 if it is on no row of the table.
pub fn find(context: &ExecContext, name: Option<&str>, table: u32) -> Result<CurrentRow, SqlError> {
    let name = name.unwrap_or_default();

    // Find the cursor among those of routines, or else among the portals of the session.
    let opened =
        context.open.routines.borrow_mut().cursors(context.facts.compartment).get(name).cloned();
    let line = match opened {
        Some(cursor) => {
            let rows = cursor.result.rows.borrow();
            let row = usize::try_from(cursor.position - 1).ok().and_then(|at| rows.get(at));
            cursor.result.line.tracking.set_current(row);
            Some(Rc::clone(&cursor.result.line))
        }
        None => context
            .facts
            .client_objects()
            .and_then(|objects| objects.portal(name))
            .map(|(_, line)| line),
    };
    let failure =
        |state, problem: &str| Err(SqlError::new(state, format!("cursor \"{name}\" {problem}")));
    let Some(line) = line else { return failure(sqlstate::INVALID_CURSOR_NAME, "does not exist") };
    let tracking = &line.tracking;
    let invalid = SqlState::new("24000");
    if tracking.is_held.get() {
        return failure(invalid, "is held from a previous transaction");
    }

    // The cursor must read the table exactly once, and be on a row.
    let places = Vec::from_iter(
        (0..tracking.tables.len()).filter(|at| tracking.tables[*at].contains(&table)),
    );
    let [at] = places[..] else {
        let problem = match (tracking.is_locking, places.is_empty()) {
            (false, _) => "is not a simply updatable scan of",
            (true, true) => "does not have a FOR UPDATE/SHARE reference to",
            (true, false) => "has multiple FOR UPDATE/SHARE references to",
        };
        let catalog = context.catalog()?;
        let table = catalog.table_by_oid(table).map_or("", |descriptor| &descriptor.name);
        return failure(invalid, &format!("{problem} table \"{table}\""));
    };
    let Some(ids) = tracking.current.borrow().clone() else {
        return failure(invalid, "is not positioned on a row");
    };

    let snapshot = (!tracking.is_locking).then_some(tracking.snapshot);
    Ok(CurrentRow { id: ids[at].clone(), snapshot, first_change: tracking.first_change })
}

/// Fails with 55006 if an open cursor of the transaction reads a table, or if deferred triggers or checks of foreign keys wait for its rows.
/// `verb` names the statement that would change it. The callers are those of PostgreSQL's `CheckTableNotInUse`.
pub fn check_no_cursor(
    context: &ExecContext,
    table: &TableDescriptor,
    verb: &str,
) -> Result<(), SqlError> {
    let mut lines = context.facts.objects.cursors();
    lines.retain(|line| line.portal.get().is_some() && !line.tracking.is_held.get());
    lines.extend(
        context.open.routines.borrow().all_cursors().map(|cursor| Rc::clone(&cursor.result.line)),
    );
    let state = context.open.routines.borrow();
    let reason = if lines.iter().any(|line| line.tracking.used.contains(&table.id)) {
        "is being used by active queries in this session"
    } else if state.checked_tables.iter().flat_map(|all| all.iter()).any(|key| key.0 == table.oid)
        || state.events.iter().any(|due| !due.has_fired && due.event.table.oid == table.oid)
    {
        "has pending trigger events"
    } else {
        return Ok(());
    };
    let message = format!("cannot {verb} \"{}\" because it {reason}", table.name);
    Err(SqlError::new(sqlstate::OBJECT_IN_USE, message))
}
