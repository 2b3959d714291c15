//! State of a statement that runs other statements: in routines, in triggers, or in WITH.
//!
//! # Invariants
//!
//! * A routine changes rows only if all statements around it have `allows_writes`. Such a statement reads each table
//!   completely before it uses the rows, and passes each changed row to the transaction at once.
//! * A row is only replaced if it still has the values that were read. Otherwise its index entries would be wrong.

use super::authority::PlanAccess;
use crate::base::id::TableId;
use crate::base::key::Key;
use crate::row::datum::Row;
use crate::sql::catalog::descriptor::TableDescriptor;
use crate::txn::types::RowWrite;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;

use std::rc::Rc;

/// An AFTER trigger that fires at the end of the statement.
pub(crate) struct TriggerEvent {
    pub(crate) table: Rc<TableDescriptor>,
    /// The position among the table's triggers.
    pub(crate) trigger: usize,
    pub(crate) event: u8,
    /// The role that has changed the row. The trigger runs as this role.
    pub(crate) role: u32,
    pub(crate) old: Option<Row>,
    pub(crate) new: Option<Row>,
}

#[derive(Default)]
pub(crate) struct Nesting {
    /// The number of triggers around the statement.
    pub(crate) triggers: usize,
    /// The statement must not change anything.
    pub(crate) is_read_only: bool,
    pub(crate) allows_writes: Cell<bool>,
    /// A routine that the statement has called has changed rows.
    pub(crate) has_nested_writes: Cell<bool>,
    /// The tables of this statement and those around it. Their definitions must not change.
    pub(crate) tables: RefCell<Vec<TableId>>,
    pub(crate) events: RefCell<Vec<TriggerEvent>>,
    /// With a change in WITH: the writes, which are held back so that no part of the statement sees them.
    pub(crate) held: RefCell<Option<Vec<RowWrite>>>,
    /// The rows that those writes replace.
    pub(crate) replaced: OnceCell<Rc<RefCell<BTreeSet<Key>>>>,
    /// The same for the statements around this one.
    pub(crate) replaced_outside: Vec<Rc<RefCell<BTreeSet<Key>>>>,
    /// The statement runs with the privileges of an owner.
    pub(crate) has_fixed_role: bool,
    /// The role for which it does so, if the role has not called a routine of this owner. It receives the errors.
    pub(crate) caller: Option<u32>,
    /// For the condition of a policy: the role whose privileges its subqueries have.
    pub(crate) plan_role: Option<u32>,
    /// That of the plan, while it changes rows.
    pub(crate) access: RefCell<Option<Rc<PlanAccess>>>,
    /// The object numbers that the statement has drawn.
    pub(crate) new_numbers: RefCell<Vec<u32>>,
}

impl Nesting {
    pub(super) fn child(&self) -> Self {
        Self {
            has_fixed_role: self.has_fixed_role,
            caller: self.caller,
            plan_role: self.plan_role,
            triggers: self.triggers,
            is_read_only: self.is_read_only || !self.allows_writes.get(),
            tables: self.tables.clone(),
            replaced_outside: self
                .replaced_outside
                .iter()
                .chain(self.replaced.get())
                .cloned()
                .collect(),
            ..Self::default()
        }
    }

    pub(crate) fn holds_writes(&self) -> bool {
        self.held.borrow().is_some()
    }
}
