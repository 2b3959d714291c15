//! Prepared statements and cursors of a session, for `pg_prepared_statements` and `pg_cursors`.

use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use super::audit::SessionAudit;
use super::current_row::CursorTracking;
use super::notices::NoticeQueue;
use futures_util::future::LocalBoxFuture;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::heap::{HeapMeter, MemoryKind, RoleShare};
use shardforge_base::limit;
use shardforge_base::time::Wall;
use shardforge_parser::ast::FetchDirection;
use shardforge_planner::plan::Field;
use shardforge_value::datum::Row;
use shardforge_value::types::DataType;

/// Memory of a syntax tree for each byte of its text, if no plan has measured it.
pub const TREE_BYTES_PER_BYTE: usize = 32;

/// A line of `pg_prepared_statements`. The statement owns it.
#[derive(Debug)]
pub struct PreparedLine {
    pub name: String,
    pub statement: Rc<str>,
    pub created: Wall,
    pub parameters: Vec<DataType>,
    /// Whether PREPARE has created it, and not the protocol.
    pub from_sql: bool,
}

/// A line of `pg_cursors`. The cursor owns it.
#[derive(Debug)]
pub struct CursorLine {
    pub name: String,
    pub statement: Rc<str>,
    pub is_holdable: bool,
    pub is_binary: bool,
    pub is_scrollable: bool,
    pub tracking: CursorTracking,
    /// The cursor, if it is a portal of the session.
    pub portal: OnceCell<Weak<dyn PortalCursor>>,
    /// Whether a routine has closed it. The session removes the portal after the statement.
    pub is_closed: Cell<bool>,
    pub created: Wall,
}

/// A line of `pg_cursors` for a named portal of the protocol. The portal owns it.
#[derive(Debug)]
pub struct PortalLine {
    pub name: String,
    pub statement: Rc<str>,
    pub created: Wall,
}

/// The access of routines to a cursor of the session.
pub trait PortalCursor {
    fn fields(&self) -> &[Field];

    /// Whether the cursor is computing rows.
    fn is_running(&self) -> bool;

    /// Moves the cursor. Returns the number of rows of this FETCH, and the first `keep` of them. Fails with 55000 if it is running.
    fn fetch(
        &self,
        direction: FetchDirection,
        keep: usize,
    ) -> LocalBoxFuture<'_, Result<(u64, Vec<Row>), SqlError>>;
}

/// The objects of a session. Lines disappear together with their owners.
#[derive(Debug, Default)]
pub struct SessionObjects {
    pub audit: Rc<SessionAudit>,
    pub notices: NoticeQueue,
    heap: Option<Arc<dyn HeapMeter>>,
    /// The OIDs of the indexes that the session builds after the commit of its statement.
    pub index_jobs: RefCell<Vec<u32>>,
    /// The OID of the partition whose detach the session completes after the commit of its statement.
    pub pending_detach: Cell<Option<u32>>,
    /// Whether the running statement is recorded in the descriptor of its table.
    pub has_table_job: Cell<bool>,
    /// Whether the statement that has failed had ended a transaction before. It must not be repeated.
    pub has_ended_transaction: Cell<bool>,
    /// How often routines have moved or closed a cursor of the session, or changed a replication slot. A statement that does so must not be repeated.
    pub cursor_uses: Cell<u64>,
    /// Whether a portal may belong to a cursor that a routine has closed.
    pub has_closed_cursors: Cell<bool>,
    /// The number of running blocks of routines that catch `query_canceled`.
    pub cancel_handlers: Cell<usize>,
    /// The error of a cancel request or a timeout, until the innermost of these blocks takes it.
    pub cancellation: RefCell<Option<SqlError>>,
    /// The number of cursors for which OPEN has chosen a name.
    pub unnamed_cursors: Cell<u64>,
    /// Its temporary replication slots by name. Dropping a value drops its slot.
    pub slots: RefCell<BTreeMap<String, Box<dyn Any>>>,
    prepared: RefCell<Vec<Weak<PreparedLine>>>,
    cursors: RefCell<Vec<Weak<CursorLine>>>,
    portals: RefCell<Vec<Weak<PortalLine>>>,
    /// Memory of all that the session keeps between statements, in bytes.
    kept_bytes: Cell<usize>,
    role_share: RoleShare,
}

fn add<T>(list: &RefCell<Vec<Weak<T>>>, line: T) -> Rc<T> {
    let mut list = list.borrow_mut();
    if list.len() == list.capacity() {
        list.retain(|line| 0 < line.strong_count());
    }
    let line = Rc::new(line);
    list.push(Rc::downgrade(&line));
    line
}

fn lines<T>(list: &RefCell<Vec<Weak<T>>>) -> Vec<Rc<T>> {
    list.borrow().iter().filter_map(Weak::upgrade).collect()
}

impl SessionObjects {
    /// Creates the empty lists of a session. `heap` reports whether its node is short of memory.
    pub fn new(heap: Option<Arc<dyn HeapMeter>>) -> Self {
        Self { heap, ..Self::default() }
    }

    /// Lets the kept memory count towards that of a role.
    pub fn belong_to(&self, role: &str) {
        if let Some(heap) = &self.heap {
            heap.roles().enter(&self.role_share, role, MemoryKind::Kept);
        }
    }

    /// Returns why the session cannot keep so much, or `None` if it can.
    fn excess(&self, bytes: usize, role_bytes: usize) -> Option<String> {
        const OBJECTS: &str =
            "The prepared statements, portals, cursors, savepoints and deferred checks";
        let session_max = limit::SESSION_MEMORY_MAX;
        if session_max < bytes {
            return Some(format!("{OBJECTS} of a session can use at most {session_max} bytes."));
        }
        let heap = self.heap.as_ref()?;
        let role_max = heap.kept_bytes_max();
        if role_max < role_bytes {
            return Some(format!(
                "{OBJECTS} of a role can use at most {role_max} bytes of a node."
            ));
        }
        (!heap.free().allows(bytes, role_bytes)).then(|| {
            format!("The session would keep {bytes} bytes, and the node is short of memory.")
        })
    }

    pub fn add_prepared(&self, line: PreparedLine) -> Rc<PreparedLine> {
        add(&self.prepared, line)
    }

    pub fn add_cursor(&self, line: CursorLine) -> Rc<CursorLine> {
        add(&self.cursors, line)
    }

    pub fn add_portal(&self, line: PortalLine) -> Rc<PortalLine> {
        add(&self.portals, line)
    }

    pub fn portals(&self) -> Vec<Rc<PortalLine>> {
        lines(&self.portals)
    }

    pub fn prepared(&self) -> Vec<Rc<PreparedLine>> {
        lines(&self.prepared)
    }

    pub fn cursors(&self) -> Vec<Rc<CursorLine>> {
        let mut all = lines(&self.cursors);
        all.retain(|line| !line.is_closed.get());
        all
    }

    /// Returns the cursor of the session with a name.
    pub fn portal(&self, name: &str) -> Option<(Rc<dyn PortalCursor>, Rc<CursorLine>)> {
        let mut named = self.cursors().into_iter().filter(|line| line.name == name);
        named.find_map(|line| Some((line.portal.get()?.upgrade()?, line)))
    }
}

/// Memory that a session keeps. It counts towards the maximum of the session until this value is dropped.
#[derive(Debug)]
pub struct KeptMemory {
    objects: Rc<SessionObjects>,
    bytes: usize,
}

impl KeptMemory {
    pub fn new(objects: &Rc<SessionObjects>) -> Self {
        Self { objects: Rc::clone(objects), bytes: 0 }
    }

    /// Returns the memory in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds to the memory.
    ///
    /// # Errors
    ///
    /// 53200 if the session keeps too much, for its quota, for that of its role or for the free memory of the node.
    pub fn add(&mut self, bytes: usize) -> Result<(), SqlError> {
        let total = self.objects.kept_bytes.get() + bytes;
        if limit::HELD_BYTES_MIN < total
            && let Some(detail) = self.objects.excess(total, self.objects.role_share.resize(total))
        {
            self.objects.role_share.resize(total - bytes);
            let error = SqlError::new(sqlstate::OUT_OF_MEMORY, "out of memory").detail(detail);
            return Err(error.hint("Use DEALLOCATE or CLOSE, or end other sessions."));
        }
        self.objects.kept_bytes.set(total);
        self.bytes += bytes;
        Ok(())
    }

    /// Subtracts from the memory.
    pub fn remove(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        self.objects.kept_bytes.set(self.objects.kept_bytes.get() - bytes);
        self.objects.role_share.resize(self.objects.kept_bytes.get());
        self.bytes -= bytes;
    }
}

impl Drop for KeptMemory {
    fn drop(&mut self) {
        self.remove(self.bytes);
    }
}

/// Returns the memory of a search path in bytes. Each plan can have a path of its own.
pub fn path_bytes(path: &[String]) -> usize {
    size_of_val(path) + path.iter().map(String::capacity).sum::<usize>()
}
