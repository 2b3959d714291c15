//! A session whose statements a checker sends one by one.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::api::message::{ApiAnswer, ApiCall, ApiRequest, ApiStatement};
use shardforge_core::base::error::SqlError;
use shardforge_core::base::id::NodeId;
use shardforge_core::base::time::Mono;
use shardforge_io_sim::callers::{CallerScript, CallerStep, PlannedCall};
use shardforge_io_sim::{ClientScript, Next, Outcome, World};

use crate::retry::wait;

/// Longer than the wait for an outcome, because an abandoned call gives 40003.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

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

/// Sends the queries of a speaker to the API of a node.
struct Caller(Speaker, NodeId);

impl CallerScript for Caller {
    fn next(
        &mut self,
        now: Mono,
        _: &[NodeId],
        answer: Option<Result<ApiAnswer, SqlError>>,
    ) -> CallerStep {
        let outcome = match answer {
            None => Outcome::Awake,
            Some(Ok(_)) => Outcome::Done { rows: Vec::new(), tags: Vec::new() },
            Some(Err(error)) => Outcome::Failed { error, in_block: false },
        };
        match self.0.next(now, outcome) {
            Next::Query(query) => CallerStep::Call(Box::new(PlannedCall {
                node: self.1,
                request: ApiRequest {
                    origin: Default::default(),
                    credential: Default::default(),
                    call: ApiCall::Run(vec![ApiStatement::plain(query.as_str())]),
                    options: Default::default(),
                },
                timeout: CALL_TIMEOUT,
                reading: Duration::ZERO,
                pieces: Default::default(),
            })),
            Next::Sleep(time) => CallerStep::Sleep(time),
            Next::Reconnect | Next::Done => CallerStep::Done,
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

    /// Each query is a call of the API. Its outcome has no rows.
    pub(super) fn over_api(world: &mut World, node: NodeId) -> Self {
        let exchange = Rc::default();
        world.add_caller(Box::new(Caller(Speaker(Rc::clone(&exchange)), node)));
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
        // The leases of other cells are short, so the next statement must follow soon.
        let quick_polls = if 1 < world.hosts()[&self.node].config.cells { 20 } else { 0 };
        self.receive_after(quick_polls, world)
    }

    /// As [`Self::receive`], but returns within a millisecond of an early outcome.
    pub(super) fn receive_promptly(&self, world: &mut World) -> Option<Outcome> {
        self.receive_after(500, world)
    }

    fn receive_after(&self, quick_polls: usize, world: &mut World) -> Option<Outcome> {
        for _ in (0..quick_polls).take_while(|_| self.exchange.borrow().outcome.is_none()) {
            world.run_for(Duration::from_millis(1));
        }
        wait(world, |_| self.exchange.borrow().outcome.is_some());
        self.take()
    }
}

impl Drop for Dialogue {
    fn drop(&mut self) {
        self.exchange.borrow_mut().is_over = true;
    }
}
