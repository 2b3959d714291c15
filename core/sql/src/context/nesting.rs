//! State of a statement that runs other statements: in routines, in triggers, or in WITH.
//!
//! # Invariants
//!
//! * A statement and its STABLE routines read as of one command. Each statement of a VOLATILE routine has a new one.
//! * A routine changes rows only if all statements around it have `allows_writes`.
//! * A row is only replaced if it still has the values that were read. Otherwise its index entries would be wrong.

use super::authority::PlanAccess;
use super::held::HeldMemory;
use super::references::ChangeOrder;
use super::security::SecurityContext;
use shardforge_base::id::TableId;
use shardforge_base::key::Key;
use shardforge_kv::txn::types::{CommandNumber, RowWrite};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_value::datum::{Datum, Row};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;

use super::calls::CallPlace;
use super::routines::TransactionControl;
use std::rc::Rc;

/// An AFTER trigger that fires at the end of the statement.
#[derive(Clone)]
pub struct TriggerEvent {
    pub table: Rc<TableDescriptor>,
    /// The position among the table's triggers.
    pub trigger: usize,
    pub event: u8,
    /// That of the statement that has changed the row. The trigger runs with it.
    pub security: Rc<SecurityContext>,
    pub old: Option<Row>,
    pub new: Option<Row>,
    pub order: ChangeOrder,
    /// For a statement trigger or one with transition tables: its changes, and their `statement_count` when it was queued.
    pub changes: Option<(Rc<TableChanges>, u32)>,
}

/// The changes of one kind to one table, by a statement and by the actions of its foreign keys. They share their statement
/// triggers and transition tables. Changes after the first use of those tables get a new value.
#[derive(Default)]
pub struct TableChanges {
    /// The OID of the table, and the event.
    pub key: (u32, u8),
    /// Whether the BEFORE STATEMENT triggers have fired.
    pub has_begun: Cell<bool>,
    /// How often the AFTER STATEMENT triggers were queued. Only the last events fire.
    pub statement_count: Cell<u32>,
    /// The old and the new rows, until they become `tables`.
    pub rows: RefCell<[Vec<Datum>; 2]>,
    /// The old and the new transition table, as arrays of rows.
    pub tables: OnceCell<[Datum; 2]>,
}

#[derive(Default)]
pub struct Nesting {
    /// The innermost call of a routine around the statement.
    pub call: Option<Rc<CallPlace>>,
    /// Set for a CALL or DO whose code may end the transaction.
    pub control: Cell<Option<Rc<TransactionControl>>>,
    /// The number of triggers around the statement.
    pub triggers: usize,
    /// The statement must not change anything.
    pub is_read_only: bool,
    pub allows_writes: Cell<bool>,
    /// The command as of which the statement reads. With [`CommandNumber::NEWEST`] it has to begin one.
    pub command: Cell<CommandNumber>,
    /// The plan calls VOLATILE routines. So it writes each row before it computes the next one.
    pub goes_row_by_row: Cell<bool>,
    pub held: HeldMemory,
    /// A routine that the statement has called has changed rows.
    pub has_nested_writes: Cell<bool>,
    /// The tables of this statement and those around it. Their definitions must not change.
    pub tables: RefCell<Vec<TableId>>,
    pub events: RefCell<Vec<TriggerEvent>>,
    /// The changes of tables with triggers.
    pub changes: RefCell<Vec<Rc<TableChanges>>>,
    /// With a change in WITH: the rows that a part of the statement has replaced.
    pub replaced: RefCell<Option<BTreeSet<Key>>>,
    /// For the condition of a policy: the role whose privileges its subqueries have.
    pub plan_role: Option<u32>,
    /// That of the plan, while it changes rows.
    pub access: RefCell<Option<Rc<PlanAccess>>>,
    /// The object numbers that the statement has drawn.
    pub new_numbers: RefCell<Vec<u32>>,
    /// The writes that the statement had not passed to its transaction when it failed.
    pub discarded: RefCell<Vec<RowWrite>>,
}

impl Nesting {
    pub(super) fn child(&self) -> Self {
        Self {
            call: self.call.clone(),
            plan_role: self.plan_role,
            triggers: self.triggers,
            is_read_only: self.is_read_only || !self.allows_writes.get(),
            tables: self.tables.clone(),
            command: self.command.clone(),
            held: HeldMemory::nested(),
            ..Self::default()
        }
    }

    /// Whether the statement has changes in WITH.
    pub fn has_parts(&self) -> bool {
        self.replaced.borrow().is_some()
    }
}
