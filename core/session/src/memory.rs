//! Accounts for what a session keeps between its statements: prepared statements, portals, cursors and savepoints.
//!
//! The sizes are estimates. Each owner holds a `KeptMemory`, so its share ends when it is dropped.

use std::rc::Rc;

use crate::prepared::{PortalState, Prepared, Work};
use crate::session::Session;
use shardforge_base::error::SqlError;
use shardforge_execute::planned::Planned;
use shardforge_kv::knob;
use shardforge_sql::context::objects::{KeptMemory, TREE_BYTES_PER_BYTE};

impl Prepared {
    /// Returns the estimated memory of the text, the syntax tree and the plan.
    pub(crate) fn size_bytes(&self) -> usize {
        let planned = match &self.work {
            Work::Planned(slot) => slot.borrow().as_ref().map(|plan| plan.bytes),
            Work::Empty | Work::Utility => None,
        };
        // The literals are in the text and in the tree. The plan has counted its copies.
        2 * self.text.len() + planned.unwrap_or(TREE_BYTES_PER_BYTE * self.text.len())
    }

    /// Keeps a plan for the next execution, unless it is larger than the last one and the session has no memory left.
    /// A statement without a name may be in the plan cache, so its plan must not grow beyond the size of an entry.
    pub(crate) fn keep_plan(&self, plan: Rc<Planned>) {
        let Work::Planned(slot) = &self.work else { return };
        let mut slot = slot.borrow_mut();
        let grown = plan.bytes.saturating_sub(slot.as_ref().map_or(0, |old| old.bytes));
        let is_small = |plan: &Rc<Planned>| plan.bytes <= knob::plan_bytes_max();
        let fits = match self.memory.borrow_mut().as_mut() {
            Some(memory) => memory.add(grown).is_ok(),
            None => is_small(&plan) || !slot.as_ref().is_some_and(is_small),
        };
        if fits {
            *slot = Some(plan);
        }
    }
}

impl Session {
    /// Reserves memory of the session until the result is dropped.
    ///
    /// # Errors
    ///
    /// 53200 if the session keeps too much.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<KeptMemory, SqlError> {
        let mut memory = KeptMemory::new(&self.objects);
        memory.add(bytes).map(|()| memory)
    }

    /// Accounts for a named portal after it was created or has run. The unnamed one is part of the running statement,
    /// so a session without memory can still send DEALLOCATE or CLOSE.
    ///
    /// # Errors
    ///
    /// 53200 if the session keeps too much. The portal is closed then.
    pub(crate) fn account_portal(&mut self, name: &str) -> Result<(), SqlError> {
        if name.is_empty() {
            return Ok(());
        }
        let Some(portal) = self.portals.get_mut(name) else { return Ok(()) };
        let running = match &portal.state {
            PortalState::Running(cursor) => cursor.size_bytes(),
            PortalState::Declared(cursor) => cursor.enter()?.source_bytes(),
            PortalState::Fresh | PortalState::Done => 0,
        };
        let is_counted = portal.prepared.memory.borrow().is_some();
        let statement = if is_counted { 0 } else { portal.prepared.size_bytes() };
        let parameters: usize = portal.parameters.iter().map(|value| value.size_bytes()).sum();
        let memory = portal.memory.get_or_insert_with(|| KeptMemory::new(&self.objects));
        memory.remove(memory.bytes());
        let added = memory.add(name.len() + statement + parameters + running);
        if added.is_err() {
            self.portals.remove(name);
        }
        added
    }
}
