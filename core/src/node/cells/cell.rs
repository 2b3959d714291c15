//! The type [`SessionCell`].

use std::rc::Rc;

use super::proxy::NodeProxy;
use crate::node::config::Seed;
use crate::node::effect::Effect;
use crate::node::input::Input;
use crate::node::sessions::Sessions;
use shardforge_base::id::{CellId, SessionId};
use shardforge_base::rng::Rng;
use shardforge_base::time::{Deadline, Mono, Now};
use shardforge_kv::knob;
use shardforge_kv::step::Stepper;
use shardforge_kv::step::cells::CellLinks;
use shardforge_kv::txn::inspector::Inspector;
use shardforge_sql::context::telemetry::Timed;

/// Runs some sessions of a node. A shell drives it like a [`Node`](crate::node::Node), with the same clock, and ends it with the node.
///
/// Its inputs are those of clients, of timers and of other cells. Its effects are replies, counts and messages to other cells.
pub struct SessionCell {
    proxy: Rc<NodeProxy>,
    stepper: Stepper,
    sessions: Sessions,
    /// Whether tasks are ready to run that the last step did not reach.
    more: bool,
}

impl SessionCell {
    /// Creates a cell of a node with `count` cells. It refuses clients until the storage cell has started it.
    pub fn new(id: CellId, count: usize, seed: Seed, now: Now) -> Self {
        let mut stepper = Stepper::new(Rng::stream(seed.0, &id.to_string()));
        stepper.advance(now);
        let step = stepper.handle().clone();
        let proxy = NodeProxy::new(CellLinks::new(id, count, step.clone()), step.clone());
        let sessions = Sessions::new(proxy.outbox.clone(), step, Rc::clone(&proxy.instance));
        Self { proxy, stepper, sessions, more: false }
    }

    /// Processes one input. The shell performs all returned effects, in order, before it passes the next input.
    ///
    /// # Panics
    ///
    /// If only the storage cell can handle the input.
    pub fn handle(&mut self, now: Now, input: Input) -> impl Iterator<Item = Effect> {
        self.end_input(|| Mono::ZERO, |_, _| ());
        self.stepper.advance(now);
        let in_background = matches!(input, Input::BackgroundTurn);
        match input {
            Input::DeadlineReached | Input::BackgroundTurn => {}
            Input::CellMessagesReceived(batch) => {
                self.stepper.enter(|| self.proxy.cells.receive(&batch))
            }
            of_client => self.sessions.handle(of_client),
        }
        let outcome = match in_background {
            true => self.stepper.run_background(now, knob::step_polls_max()),
            false => self.stepper.run_until_stalled(now, knob::step_polls_max()),
        };
        self.more = outcome.more;
        self.proxy.outbox.flush_cells(&self.proxy.cells);
        self.proxy.outbox.flush_replies();
        std::iter::from_fn(|| self.proxy.outbox.pop())
    }

    /// See [`Node::end_input`](crate::node::Node::end_input).
    pub fn end_input(&self, now: impl FnOnce() -> Mono, observe: impl FnMut(Timed, f64)) {
        self.sessions.end_input(now, observe);
    }

    /// Returns when to pass [`Input::DeadlineReached`] if no other input arrives before.
    pub fn deadline(&self) -> Option<Deadline> {
        self.stepper.next_timer().map(|at| Deadline { at, reason: "timer" })
    }

    /// Whether the shell must pass [`Input::BackgroundTurn`] as soon as no other input waits.
    pub fn has_background(&self) -> bool {
        self.more || self.stepper.has_background()
    }

    /// Returns the number of tasks that wait for the cell's thread.
    pub fn held_count(&self) -> usize {
        self.proxy.step.held_count()
    }

    /// Whether the shell should read more from a client.
    pub fn wants_input(&self, session: SessionId) -> bool {
        self.sessions.wants_input(session)
    }

    /// Passes the steps of this cell to an inspector. Call it before the node opens its shards.
    pub fn set_inspector(&self, inspector: Rc<dyn Inspector>) {
        self.proxy.outbox.inspector.get_or_init(|| inspector);
    }

    /// Returns the kinds of state that a cell without clients does not have, and whether this one has each.
    pub fn leftovers(&self) -> Vec<(&'static str, bool)> {
        let source = self.proxy.source.borrow();
        // The tasks that renew advisory locks and follow the catalog never end.
        let tasks = ("tasks of a session cell", 2 < self.proxy.step.task_count());
        let calls = ("calls of a session cell", 0 < self.proxy.cells.call_count());
        source.iter().flat_map(|source| source.leftovers()).chain([tasks, calls]).collect()
    }
}
