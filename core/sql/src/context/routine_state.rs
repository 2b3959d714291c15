//! What routines leave in their transaction: open cursors, open large objects and deferred triggers.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;

use super::execution::ExecContext;
use super::nesting::TriggerEvent;
use super::objects::{CursorLine, KeptMemory};
use super::replacements::Replacements;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;
use shardforge_kv::txn::advisory::Compartment;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::CommandNumber;
use shardforge_parser::ast::FetchDirection;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::types::record::RowType;

/// The memory of a cursor or descriptor in its map, in bytes.
const ENTRY_BYTES: usize = 128;

/// The most rows that a cursor requests before it counts their memory.
const READ_ROWS_MAX: usize = 1_024;

/// The query of a FOR loop or of OPEN, while it may have further rows. `reader` receives the changed settings of its routines.
pub trait OpenQuery {
    /// Returns the next rows: at least `count`, or fewer at the end. Fails with 55000 if the query is running or has failed.
    fn read<'a>(
        &'a self,
        count: usize,
        reader: &'a ExecContext,
    ) -> LocalBoxFuture<'a, Result<Vec<Row>, SqlError>>;

    /// Computes all remaining rows for later calls of `read`, unless the query is running or has failed.
    fn finish_reading<'a>(
        &'a self,
        reader: &'a ExecContext,
    ) -> LocalBoxFuture<'a, Result<(), SqlError>>;
}

/// The result of OPEN.
pub struct CursorRows {
    /// The result of [`RoutineState::next_serial`].
    pub serial: u64,
    pub ty: Arc<RowType>,
    /// The rows that were read so far.
    pub rows: RefCell<Vec<Row>>,
    pub rest: RefCell<Option<Rc<dyn OpenQuery>>>,
    pub line: Rc<CursorLine>,
    pub memory: RefCell<KeptMemory>,
}

impl CursorRows {
    /// Returns a row without the ids of table rows.
    pub fn values(&self, at: usize) -> Row {
        self.rows.borrow()[at][..self.ty.fields.len()].to_vec()
    }
}

/// A cursor that a routine has opened.
#[derive(Clone)]
pub struct RoutineCursor {
    pub result: Rc<CursorRows>,
    /// The number of the current row, from 1.
    pub position: i64,
    /// The number of earlier rows that it has skipped.
    pub skipped: i64,
}

impl RoutineCursor {
    /// Reads the rows of the query that a move needs.
    ///
    /// # Errors
    ///
    /// Those of the query, and 53200 if the rows exceed the memory of the session.
    pub async fn read_for(
        &self,
        direction: FetchDirection,
        reader: &ExecContext,
    ) -> Result<(), SqlError> {
        let CursorRows { rows, rest, line, memory, .. } = &*self.result;
        let from = self.position as usize;
        let mut missing =
            usize::try_from(self.target(direction, i64::MAX / 2) - self.position).unwrap_or(0);
        let mut seen = from;
        while let Some(query) = { rest.borrow().clone() } {
            // Count the rows that are there. A locking cursor skips some.
            {
                let state = reader.open.routines.borrow();
                let rows = rows.borrow();
                let counts = |row: &&Row| !line.tracking.skips(row, state.replacements.as_deref());
                missing -= rows.iter().skip(seen).filter(counts).take(missing).count();
                seen = rows.len();
            }
            if missing == 0 {
                break;
            }
            let count = missing.min(READ_ROWS_MAX);
            let new = query.read(count, reader).await?;
            if new.len() < count {
                rest.take();
            }
            let bytes =
                new.iter().flatten().map(Datum::size_bytes).sum::<usize>() + size_of_val(&new[..]);
            rows.borrow_mut().extend(new);
            memory.borrow_mut().add(bytes)?;
        }
        Ok(())
    }

    /// Returns the position after a move. Position 0 is before the first row, and `end` is after the last one.
    fn target(&self, direction: FetchDirection, end: i64) -> i64 {
        match direction {
            FetchDirection::Forward(count) | FetchDirection::Relative(count) => {
                self.position.saturating_add(count)
            }
            FetchDirection::Absolute(number @ ..0) => end + number,
            FetchDirection::Absolute(number) => number.saturating_add(self.skipped),
        }
        .clamp(0, end)
    }

    /// Moves the cursor, after [`Self::read_for`]. Returns the indexes of the rows that FETCH returns. Fails with 55000 if NO SCROLL forbids it.
    pub fn advance(
        &mut self,
        direction: FetchDirection,
        changes: Option<&Replacements>,
    ) -> Result<Vec<usize>, SqlError> {
        let from = self.position;
        let rows = self.result.rows.borrow();
        let end = rows.len() as i64 + 1;
        let to = self.target(direction, end);
        if !self.result.line.is_scrollable
            && (to < from || matches!(direction, FetchDirection::Absolute(..0)))
        {
            return Err(SqlError::new(
                sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "cursor can only scan forward",
            )
            .hint("Declare it with SCROLL option to enable backward scan."));
        }
        let line = &self.result.line;

        // A locking cursor skips the rows that the transaction has changed since it was opened.
        if line.tracking.is_locking && from < to {
            let count = (to - from) as usize;
            let rest = from as usize..rows.len();
            let mut found = Vec::from_iter(
                rest.filter(|at| !line.tracking.skips(&rows[*at], changes)).take(count),
            );
            self.position = found.get(count - 1).map_or(end, |at| *at as i64 + 1);
            self.skipped += self.position - to;
            work::charge(work::COMPARISON * (self.position - from).cast_unsigned());
            if !matches!(direction, FetchDirection::Forward(_)) {
                found.drain(..found.len().min(count - 1));
            }
            return Ok(found);
        }
        self.position = to;

        // Return the rows that the cursor has passed, in the direction of its move.
        let (low, high) = match direction {
            FetchDirection::Forward(1..) => (from + 1, to),
            FetchDirection::Forward(..=-1) => (to, from - 1),
            _ => (to, to), // one row
        };
        let start = low.max(1) as usize - 1;
        let end = high.clamp(0, end - 1) as usize;
        work::charge_bytes(size_of::<usize>() * end.saturating_sub(start));
        Ok((start..end).map(|at| if to < from { start + end - 1 - at } else { at }).collect())
    }
}

/// A large object that `lo_open` has opened.
pub struct OpenLargeObject {
    /// The result of [`RoutineState::next_serial`].
    pub serial: u64,
    pub oid: u32,
    /// That of the code that has opened it. No other one can use the descriptor.
    pub compartment: Compartment,
    /// The command as of which it is read. It is [`CommandNumber::NEWEST`] if the object may be written.
    pub command: CommandNumber,
    pub txn: Rc<Transaction>,
}

impl Drop for OpenLargeObject {
    fn drop(&mut self) {
        self.txn.end_command(self.command);
    }
}

/// The open large objects with their positions, by descriptor.
type LargeObjects = BTreeMap<i32, (Rc<OpenLargeObject>, u64)>;

/// The open cursors, by compartment and name. Marks share the map until it changes.
type Cursors = Option<Rc<BTreeMap<Compartment, BTreeMap<String, RoutineCursor>>>>;

/// The tables with deferred checks: the OID of a table, that of a foreign key, and whether the key is initially deferred.
/// Savepoints share the set until it changes.
type CheckedTables = Option<Rc<BTreeSet<(u32, u32, bool)>>>;

/// The event of a deferred trigger.
pub struct DeferredEvent {
    /// The event.
    pub event: Rc<TriggerEvent>,
    /// Whether the trigger has fired.
    pub has_fired: bool,
    /// Accounts for the memory of the event.
    pub memory: KeptMemory,
}

/// The state of one transaction.
#[derive(Default)]
pub struct RoutineState {
    cursors: Cursors,
    large_objects: Option<Rc<LargeObjects>>,
    /// How many cursors and large objects were opened.
    opened: u64,
    /// The queries of loops and cursors. Those that have ended remain until the list is full.
    queries: Vec<Weak<dyn OpenQuery>>,
    /// The deferred triggers.
    pub events: Vec<DeferredEvent>,
    /// The positions in `events` in the order of firing.
    pub fired: Vec<usize>,
    pub checked_tables: CheckedTables,
    /// The memory of the deferred checks of constraints.
    pub check_memory: Option<KeptMemory>,
    /// Whether a procedure has begun the transaction, and has run no query in it.
    pub is_fresh: bool,
    /// Set by the first use of `ctid` or of a cursor.
    pub replacements: Option<Box<Replacements>>,
}

/// The state at a savepoint. It has a fixed size, because a transaction can have very many.
#[derive(Clone, Debug, Default)]
pub struct RoutineSavepoint {
    opened: u64,
    events: usize,
    replacements: u64,
    fired: usize,
    checked_tables: CheckedTables,
}

/// The state before a statement.
#[derive(Clone, Default)]
pub struct RoutineMark {
    cursors: Cursors,
    large_objects: Option<Rc<LargeObjects>>,
    savepoint: RoutineSavepoint,
}

impl RoutineMark {
    /// Returns the memory that it keeps after the state has changed, in bytes.
    pub fn size_bytes(&self) -> usize {
        let cursors =
            self.cursors.as_ref().map_or(0, |all| all.values().map(BTreeMap::len).sum::<usize>());
        ENTRY_BYTES * (cursors + self.large_objects.as_ref().map_or(0, |all| all.len()))
    }
}

impl RoutineState {
    pub fn cursors(&mut self, compartment: Compartment) -> &mut BTreeMap<String, RoutineCursor> {
        Rc::make_mut(self.cursors.get_or_insert_default()).entry(compartment).or_default()
    }

    /// Returns a copy of the cursor with a name.
    pub fn cursor(&self, compartment: Compartment, name: &str) -> Option<RoutineCursor> {
        self.cursors.as_ref()?.get(&compartment)?.get(name).cloned()
    }

    /// Closes all cursors. Call this at the end of the transaction, because their queries refer to it.
    pub fn close_cursors(&mut self) {
        self.cursors = None;
    }

    /// Records a query for [`finish_queries`].
    pub fn add_query(&mut self, query: &Rc<dyn OpenQuery>) {
        if self.queries.len() == self.queries.capacity() {
            self.queries.retain(|query| 0 < query.strong_count());
        }
        self.queries.push(Rc::downgrade(query));
    }

    /// Whether [`finish_queries`] may have work.
    pub fn has_queries(&self) -> bool {
        !self.queries.is_empty()
    }

    /// Returns the cursors of all compartments.
    pub fn all_cursors(&self) -> impl Iterator<Item = &RoutineCursor> {
        self.cursors.iter().flat_map(|all| all.values()).flat_map(BTreeMap::values)
    }

    pub fn large_objects(&mut self) -> &mut LargeObjects {
        let all = Rc::make_mut(self.large_objects.get_or_insert_default());
        work::charge(all.len() as u64 / 16);
        all
    }

    /// Returns the number for a new cursor or descriptor. A rollback closes those with later numbers than its savepoint.
    pub fn next_serial(&mut self) -> u64 {
        self.opened += 1;
        self.opened
    }

    pub fn has_pending_triggers(&self) -> bool {
        self.fired.len() < self.events.len()
    }

    pub fn mark(&self) -> RoutineMark {
        RoutineMark {
            cursors: self.cursors.clone(),
            large_objects: self.large_objects.clone(),
            savepoint: self.savepoint(),
        }
    }

    pub fn savepoint(&self) -> RoutineSavepoint {
        RoutineSavepoint {
            opened: self.opened,
            events: self.events.len(),
            replacements: self.replacements.as_ref().map_or(0, |replacements| replacements.next),
            fired: self.fired.len(),
            checked_tables: self.checked_tables.clone(),
        }
    }

    /// Returns to a savepoint. As in PostgreSQL, this undoes OPEN, but neither FETCH nor CLOSE.
    pub fn roll_back(&mut self, mark: &RoutineSavepoint) {
        for at in self.fired.drain(mark.fired.min(self.fired.len())..) {
            self.events[at].has_fired = false;
        }
        self.events.truncate(mark.events);
        self.checked_tables.clone_from(&mark.checked_tables);
        self.replacements
            .iter_mut()
            .for_each(|replacements| replacements.roll_back(mark.replacements));
        if mark.opened < self.opened {
            self.large_objects().retain(|_, (object, _)| object.serial <= mark.opened);
            for cursors in self.cursors.iter_mut().flat_map(|all| Rc::make_mut(all).values_mut()) {
                cursors.retain(|_, cursor| cursor.result.serial <= mark.opened);
            }
        }
    }

    /// Undoes all that a statement has done, before it is repeated.
    pub fn rewind(&mut self, mark: RoutineMark) {
        self.roll_back(&mark.savepoint);
        self.cursors = mark.cursors;
        self.large_objects = mark.large_objects;
    }
}

/// Moves the cursor of a routine. Returns the moved cursor and the indexes of the rows of FETCH, or `None` if no cursor has the name.
///
/// # Errors
///
/// Those of [`RoutineCursor::read_for`] and [`RoutineCursor::advance`].
pub async fn move_named(
    name: &str,
    direction: FetchDirection,
    context: &ExecContext,
) -> Result<Option<(RoutineCursor, Vec<usize>)>, SqlError> {
    let compartment = context.facts.compartment;
    let found = context.open.routines.borrow().cursor(compartment, name);
    let Some(mut cursor) = found else { return Ok(None) };
    cursor.read_for(direction, context).await?;
    let mut state = context.open.routines.borrow_mut();
    let places = cursor.advance(direction, state.replacements.as_deref())?;

    // A routine of the query may have closed the cursor.
    let open = state.cursors(compartment).get_mut(name);
    if let Some(open) = open.filter(|open| Rc::ptr_eq(&open.result, &cursor.result)) {
        (open.position, open.skipped) = (cursor.position, cursor.skipped);
    }
    Ok(Some((cursor, places)))
}

/// Lets the queries of all loops and cursors of routines compute their remaining rows. A later change of the schema or the end
/// of the transaction cannot affect them then.
///
/// # Errors
///
/// Those of the queries.
pub async fn finish_queries(context: &ExecContext) -> Result<(), SqlError> {
    let queries = context.open.routines.borrow().queries.clone();
    for query in queries.iter().filter_map(Weak::upgrade) {
        query.finish_reading(context).await?;
    }
    Ok(())
}
