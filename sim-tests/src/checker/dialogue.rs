//! A session whose statements a checker sends one by one.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_core::base::time::Mono;
use shardforge_io_sim::{ClientScript, Next, Outcome, World};

use crate::retry::wait;

#[derive(Default)]
struct Exchange {
    query: Option<String>,
    outcome: Option<Outcome>,
    is_over: bool,
}

struct Speaker(Rc<RefCell<Exchange>>);

impl ClientScript for Speaker {
    fn next(&mut self, _: Mono, outcome: Outcome) -> Next {
        let mut exchange = self.0.borrow_mut();
        if !matches!(outcome, Outcome::Connected | Outcome::Awake) {
            exchange.outcome = Some(outcome);
        }
        match exchange.query.take() {
            _ if exchange.is_over => Next::Done,
            Some(query) => Next::Query(query),
            None => Next::Sleep(Duration::from_millis(10)),
        }
    }
}

/// A session at one node. It ends when it is dropped.
pub(super) struct Dialogue {
    pub(super) node: NodeId,
    exchange: Rc<RefCell<Exchange>>,
}

impl Dialogue {
    pub(super) fn open(world: &mut World, node: NodeId) -> Self {
        let exchange = Rc::default();
        world.add_client_at(node, &[], Box::new(Speaker(Rc::clone(&exchange))));
        Self { node, exchange }
    }

    pub(super) fn send(&self, query: &str) {
        self.exchange.borrow_mut().query = Some(query.to_owned());
    }

    /// Returns the outcome of the last query, if it has arrived.
    pub(super) fn take(&self) -> Option<Outcome> {
        self.exchange.borrow_mut().outcome.take()
    }

    /// Runs the world until the last query has its outcome, or until the time is over.
    pub(super) fn receive(&self, world: &mut World) -> Option<Outcome> {
        wait(world, |_| self.exchange.borrow().outcome.is_some());
        self.take()
    }
}

impl Drop for Dialogue {
    fn drop(&mut self) {
        self.exchange.borrow_mut().is_over = true;
    }
}
