//! Accounts for what a session keeps between its statements: prepared statements, portals, cursors and savepoints.
//!
//! The sizes are estimates. Each owner holds a `KeptMemory`, so its share ends when it is dropped.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Context;

use crate::prepared::{Portal, PortalState, Prepared, Work};
use crate::session::{End, Session};
use shardforge_base::error::SqlError;
use shardforge_base::limit;
use shardforge_execute::planned::Planned;
use shardforge_kv::knob;
use shardforge_sql::context::objects::{KeptMemory, TREE_BYTES_PER_BYTE};
use shardforge_sql::protocol::ClientRequest;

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

impl Portal {
    /// Returns the estimated memory of its parameters and operators, and of its statement unless that is counted itself.
    fn size_bytes(&self) -> Result<usize, SqlError> {
        let running = match &self.state {
            PortalState::Running(cursor) => cursor.size_bytes(),
            PortalState::Declared(cursor) => cursor.enter()?.source_bytes(),
            PortalState::Fresh | PortalState::Done => 0,
        };
        let is_counted = self.prepared.memory.borrow().is_some();
        let statement = if is_counted { 0 } else { self.prepared.size_bytes() };
        let parameters: usize = self.parameters.iter().map(|value| value.size_bytes()).sum();
        Ok(statement + parameters + running)
    }
}

/// Returns the entry without a name. It sorts first.
#[inline]
fn unnamed<T>(entries: &BTreeMap<String, T>) -> Option<&T> {
    entries.first_key_value().filter(|(name, _)| name.is_empty()).map(|(_, entry)| entry)
}

impl Session {
    /// Returns the estimated memory of the unnamed statement and of the unnamed portal. They have no quota.
    #[inline]
    pub(crate) fn unnamed_bytes(&self) -> usize {
        let portal = unnamed(&self.portals).and_then(|portal| portal.size_bytes().ok());
        portal.unwrap_or(0) + unnamed(&self.statements).map_or(0, |prepared| prepared.size_bytes())
    }

    /// Waits for a message while the session holds `bytes` outside of its quota. A shortage of memory ends the session.
    pub(crate) async fn next_message_holding(
        &mut self,
        bytes: usize,
    ) -> Result<ClientRequest, End> {
        // The estimate can be far too high, so it must not reach the limit of a statement.
        let bytes = bytes.min(limit::SESSION_MEMORY_MAX);
        let inbox = Rc::clone(&self.inbox);
        let mut next = pin!(self.next_message_in_time());
        let limited = |task: &mut Context<'_>| {
            inbox.heap.poll(task, || bytes, |task| next.as_mut().poll(task).map(Ok))
        };
        let result = poll_fn(limited).await;
        inbox.heap.restart();
        result.map_err(End::Fatal)?
    }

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
        let bytes = name.len() + portal.size_bytes()?;
        let memory = portal.memory.get_or_insert_with(|| KeptMemory::new(&self.objects));
        memory.remove(memory.bytes());
        let added = memory.add(bytes);
        if added.is_err() {
            self.portals.remove(name);
        }
        added
    }
}
