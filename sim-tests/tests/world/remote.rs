//! A client that a test controls query by query.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::time::Mono;
use shardforge_io_sim::{ClientScript, Next, Outcome, Rows, World};

/// The next query of a [`Remote`] client, and the outcome of the last one.
#[derive(Default)]
struct Line {
    wanted: Option<String>,
    outcome: Option<Outcome>,
}

/// A client that runs the queries of a test one at a time.
#[derive(Clone, Default)]
pub(crate) struct Remote(Rc<RefCell<Line>>);

impl ClientScript for Remote {
    fn next(&mut self, _: Mono, outcome: Outcome) -> Next {
        let mut line = self.0.borrow_mut();
        if !matches!(outcome, Outcome::Connected | Outcome::Awake) {
            line.outcome = Some(outcome);
        }
        match line.wanted.take() {
            Some(sql) => Next::Query(sql),
            None => Next::Sleep(Duration::from_millis(1)),
        }
    }
}

impl Remote {
    /// Connects a client to the next node.
    pub(crate) fn of(world: &mut World) -> Self {
        let remote = Self::default();
        world.add_client(Box::new(remote.clone()));
        remote
    }

    pub(crate) fn send(&self, sql: &str) {
        *self.0.borrow_mut() = Line { wanted: Some(sql.to_owned()), outcome: None };
    }

    /// Sends a query and runs the world until its outcome is known.
    pub(crate) fn ask(&self, world: &mut World, sql: &str) -> Outcome {
        self.send(sql);
        self.outcome(world)
    }

    /// As [`Self::ask`], for a query that must succeed. Returns its rows.
    pub(crate) fn rows(&self, world: &mut World, sql: &str) -> Rows {
        match self.ask(world, sql) {
            Outcome::Done { rows, .. } => rows,
            failure => panic!("{sql}: {failure:?}"),
        }
    }

    /// Whether the last query is still running.
    pub(crate) fn is_waiting(&self) -> bool {
        self.0.borrow().outcome.is_none()
    }

    /// Runs the world until the outcome of the last query is known.
    pub(crate) fn outcome(&self, world: &mut World) -> Outcome {
        let until = world.now() + Duration::from_secs(30);
        loop {
            if let Some(outcome) = self.0.borrow_mut().outcome.take() {
                return outcome;
            }
            assert!(world.now() < until, "no answer in 30 s");
            world.run_for(Duration::from_millis(1));
        }
    }
}
