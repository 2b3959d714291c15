//! What routines leave in their transaction: open cursors, open large objects and deferred triggers.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use super::nesting::TriggerEvent;
use super::objects::{CursorLine, KeptMemory};
use super::replacements::Replacements;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;
use shardforge_kv::txn::advisory::Compartment;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::CommandNumber;
use shardforge_parser::ast::FetchDirection;
use shardforge_value::datum::Row;
use shardforge_value::types::record::RowType;

/// The memory of a cursor or descriptor in its map, in bytes.
const ENTRY_BYTES: usize = 128;

/// The result of OPEN.
pub struct CursorRows {
    /// The result of [`RoutineState::next_serial`].
    pub serial: u64,
    pub ty: Arc<RowType>,
    pub rows: Vec<Row>,
    pub line: Rc<CursorLine>,
    pub _memory: KeptMemory,
}

impl CursorRows {
    /// Returns a row without the ids of table rows.
    pub fn values(&self, at: usize) -> Row {
        self.rows[at][..self.ty.fields.len()].to_vec()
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
    /// Moves the cursor. Returns the indexes of the rows that FETCH returns. Fails with 55000 if NO SCROLL forbids it.
    pub fn advance(
        &mut self,
        direction: FetchDirection,
        changes: Option<&Replacements>,
    ) -> Result<Vec<usize>, SqlError> {
        // Compute the target. Position 0 is before the first row, and `end` is after the last one.
        let from = self.position;
        let end = self.result.rows.len() as i64 + 1;
        let to = match direction {
            FetchDirection::Forward(count) | FetchDirection::Relative(count) => {
                from.saturating_add(count)
            }
            FetchDirection::Absolute(number @ ..0) => end + number,
            FetchDirection::Absolute(number) => number.saturating_add(self.skipped),
        }
        .clamp(0, end);
        if !self.result.line.is_scrollable
            && (to < from || matches!(direction, FetchDirection::Absolute(..0)))
        {
            return Err(SqlError::new(
                sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "cursor can only scan forward",
            )
            .hint("Declare it with SCROLL option to enable backward scan."));
        }
        let CursorRows { rows, line, .. } = &*self.result;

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
    /// The deferred triggers.
    pub events: Vec<DeferredEvent>,
    /// The positions in `events` in the order of firing.
    pub fired: Vec<usize>,
    pub checked_tables: CheckedTables,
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

    /// Returns the cursors of all compartments.
    pub fn all_cursors(&self) -> impl Iterator<Item = &RoutineCursor> {
        self.cursors.iter().flat_map(|all| all.values()).flat_map(BTreeMap::values)
    }

    /// As [`RoutineCursor::advance`], and also returns the moved cursor. Returns `None` if none has the name.
    pub fn advance(
        &mut self,
        compartment: Compartment,
        name: &str,
        direction: FetchDirection,
    ) -> Result<Option<(RoutineCursor, Vec<usize>)>, SqlError> {
        let Some(cursor) = self
            .cursors
            .as_mut()
            .and_then(|all| Rc::make_mut(all).get_mut(&compartment)?.get_mut(name))
        else {
            return Ok(None);
        };
        let places = cursor.advance(direction, self.replacements.as_deref())?;
        Ok(Some((cursor.clone(), places)))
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
