//! Notification workload: clients notify within transactions that also write, and others listen on all nodes.
//!
//! Each notification contains the id of a row that its transaction inserts. So the table has the ids of all committed
//! transactions. All transactions also read and change a few common rows, so that some of them fail at their commit.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_core::replica::sequencer::Notification;
use shardforge_io_sim::{ClientScript, Next, Outcome, Rows};

use super::driver::Work;
use crate::history::{Call, History, Span, TxnOutcome};

/// Distance between the first ids of two clients.
const IDS: u64 = 1_000_000;
/// Probability that a listener connects to another node after a pause.
const MOVES: f64 = 0.05;

/// Returns the statements that create the tables.
pub fn schema() -> Vec<String> {
    vec![
        "CREATE TABLE IF NOT EXISTS calls (id bigint PRIMARY KEY)".to_owned(),
        "CREATE TABLE IF NOT EXISTS marks (id int PRIMARY KEY, n int)".to_owned(),
        "DELETE FROM marks".to_owned(),
        "INSERT INTO marks VALUES (0, 0), (1, 0), (2, 0), (3, 0)".to_owned(),
    ]
}

/// Returns the query for the ids of all committed transactions.
pub fn read_all() -> String {
    "SELECT id FROM calls ORDER BY id".to_owned()
}

/// A client that notifies.
#[derive(Debug)]
pub struct Caller {
    id: u64,
    single: bool,
    mark: u64,
}

impl Caller {
    /// Creates the workload of one client.
    pub fn new(client: usize) -> Self {
        Self { id: client as u64 * IDS, single: false, mark: 0 }
    }
}

impl Work for Caller {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        self.id += 1;
        self.single = rng.chance(0.3);
        self.mark = rng.below(4);
        self.single
    }

    fn statement(&mut self, step: usize, _: &Rows, _: &str) -> Option<String> {
        let Self { id, mark, .. } = self;
        Some(match (self.single, step) {
            (true, 0) => {
                format!("INSERT INTO calls VALUES ({id}) RETURNING pg_notify('calls', '{id}')")
            }
            (false, 0) => "SELECT sum(n) FROM marks".to_owned(),
            (false, 1) => format!("NOTIFY calls, '{id}'"),
            (false, 2) => format!("INSERT INTO calls VALUES ({id})"),
            (false, 3) => format!("UPDATE marks SET n = n + 1 WHERE id = {mark}"),
            _ => return None,
        })
    }

    fn end(&mut self, history: &mut History, span: Span, fate: TxnOutcome) {
        if fate != TxnOutcome::Aborted {
            history.calls.sent.insert(self.id, Call { span, fate });
        }
    }
}

/// A client that listens. It sends a query from time to time, to notice that its connection is lost.
pub struct Listener {
    rng: Rng,
    history: Rc<RefCell<History>>,
    stop: Rc<RefCell<bool>>,
    /// The present connection's place in the history.
    place: usize,
}

impl Listener {
    /// Creates a client with a random stream of its own.
    pub fn new(
        seed: u64,
        client: usize,
        history: Rc<RefCell<History>>,
        stop: Rc<RefCell<bool>>,
    ) -> Self {
        let rng = Rng::stream(seed, &format!("listener {client}"));
        Self { rng, history, stop, place: 0 }
    }
}

impl ClientScript for Listener {
    fn next(&mut self, _: Mono, outcome: Outcome) -> Next {
        match outcome {
            Outcome::Connected | Outcome::Lost => {
                let received = &mut self.history.borrow_mut().calls.received;
                self.place = received.len();
                received.push(Vec::new());
                Next::Query("LISTEN calls".to_owned())
            }
            _ if *self.stop.borrow() => Next::Done,
            Outcome::Failed { .. } => Next::Reconnect,
            Outcome::Done { .. } => {
                Next::Sleep(Duration::from_micros(self.rng.between(1_000, 1_500_000)))
            }
            Outcome::Awake if self.rng.chance(MOVES) => Next::Reconnect,
            Outcome::Awake => Next::Query("BEGIN; SELECT sum(n) FROM marks; COMMIT".to_owned()),
        }
    }

    fn notified(&mut self, notification: &Notification) {
        let id = notification.payload.parse().unwrap_or(0);
        self.history.borrow_mut().calls.received[self.place].push(id);
    }
}
