//! The state of the system shard's machine about the cluster: its topology, its time, and the nodes that were declared dead.

use std::cell::Ref;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;

use super::{CLOCK_HISTORY, DEAD, Machine, ORACLE_LIMIT, OnVerdict, TOPOLOGY, keyed};
use crate::replica::periods::{ClockHistory, ClockPeriod};
use crate::shard::topology::Topology;
use crate::storage::port::{Family, WriteBatch};
use shardforge_base::codec::to_versioned;
use shardforge_base::format;
use shardforge_base::id::{Incarnation, NodeId};
use shardforge_base::timestamp::Timestamp;

impl Machine {
    /// Returns the topology, or `None` if it is still that of `init`.
    pub fn topology(&self) -> Option<Rc<Topology>> {
        self.state.borrow().topology.clone()
    }

    /// Calls `callback` from now on with each applied decision that an incarnation of a node is dead.
    pub fn on_verdict(&self, callback: OnVerdict) {
        *self.on_verdict.borrow_mut() = Some(callback);
    }

    /// Returns the last incarnation of a node that was declared dead.
    pub fn dead(&self, node: NodeId) -> Option<Incarnation> {
        self.state.borrow().dead.get(&node).copied()
    }

    /// Returns the last dead incarnation of all nodes that have one.
    pub fn verdicts(&self) -> BTreeMap<NodeId, Incarnation> {
        self.state.borrow().dead.clone()
    }

    /// Returns the periods of the oracle.
    pub fn clock_history(&self) -> Ref<'_, ClockHistory> {
        Ref::map(self.state.borrow(), |state| &state.clock_history)
    }

    pub(super) fn begin_period(&self, period: ClockPeriod, batch: &mut WriteBatch) {
        let history = &mut self.state.borrow_mut().clock_history;
        history.push(period);
        batch.put(Family::Meta, CLOCK_HISTORY, to_versioned(format::CLOCK_HISTORY, &*history));
    }

    pub(super) fn raise_limit(&self, limit: Timestamp, batch: &mut WriteBatch) {
        let mut state = self.state.borrow_mut();
        state.limit = state.limit.max(limit);
        batch.put(Family::Meta, ORACLE_LIMIT, to_versioned(format::ORACLE_LIMIT, &state.limit));
    }

    pub(super) fn declare_dead(&self, node: NodeId, dead: Incarnation, batch: &mut WriteBatch) {
        self.state.borrow_mut().dead.insert(node, dead);
        batch.put(Family::Meta, keyed(DEAD, node.0), to_versioned(format::DEAD_NODE, &dead));
        self.report_verdict(node, dead);
    }

    /// Reports the decisions that a snapshot has brought.
    pub(super) fn report_verdicts_since(&self, known: &BTreeMap<NodeId, Incarnation>) {
        let new = self.verdicts().into_iter().filter(|(node, dead)| known.get(node) < Some(dead));
        new.for_each(|(node, dead)| self.report_verdict(node, dead));
    }

    fn report_verdict(&self, node: NodeId, dead: Incarnation) {
        let callback = self.on_verdict.borrow().clone();
        if let Some(callback) = callback {
            callback(node, dead);
        }
    }

    pub(super) fn replace_topology(&self, record: Bytes, batch: &mut WriteBatch) {
        let next = match Topology::decode(&record) {
            Ok(next) => next,
            Err(error) => panic!("{} cannot apply a topology: {error}", self.shard),
        };
        let stored = &mut self.state.borrow_mut().topology;
        if next.revision == stored.as_ref().map_or(0, |stored| stored.revision) + 1 {
            *stored = Some(Rc::new(next));
            batch.put(Family::Meta, TOPOLOGY, record);
        }
    }
}
