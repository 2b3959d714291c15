//! Clients that create tables and insert rows to fill the logs.

use shardforge_core::base::time::Mono;
use shardforge_io_sim::{ClientScript, Fault, FaultPlan, Next, Outcome, World};
use std::collections::VecDeque;
use std::time::Duration;

/// Creates tables, which fill the log of the system shard and do not change afterwards. Then inserts many small
/// rows into the first table, each in a transaction of its own.
struct Filler {
    step: u32,
    tables: u32,
    inserts: u32,
}

impl ClientScript for Filler {
    fn next(&mut self, _: Mono, outcome: Outcome) -> Next {
        match outcome {
            Outcome::Connected | Outcome::Awake => {}
            Outcome::Done { .. } => self.step += 1,
            Outcome::Failed { .. } | Outcome::Lost => panic!("step {}: {outcome:?}", self.step),
        }
        let step = self.step;
        let row = "x".repeat(200);
        if step < self.tables {
            Next::Query(format!("CREATE TABLE t{step} (id int PRIMARY KEY, v text)"))
        } else if step < self.tables + self.inserts {
            Next::Query(format!("INSERT INTO t0 VALUES ({step}, '{row}')"))
        } else {
            Next::Done
        }
    }
}

/// Creates tables and inserts rows into the first one. The cluster must run without faults.
///
/// # Panics
///
/// If that takes more than two simulated minutes, or a statement fails.
pub(crate) fn fill(world: &mut World, tables: u32, inserts: u32) {
    run(world, Filler { step: 0, tables, inserts });
}

/// Adds rows to a cluster that [`fill`] filled with one table and `before` rows.
///
/// # Panics
///
/// As [`fill`].
pub(crate) fn add(world: &mut World, before: u32, inserts: u32) {
    run(world, Filler { step: 1 + before, tables: 1, inserts: before + inserts });
}

/// Runs statements in order.
///
/// # Panics
///
/// As [`fill`].
pub(crate) fn execute(world: &mut World, statements: &[&str]) {
    let left = statements.iter().map(|sql| (*sql).to_owned()).collect();
    run(world, Statements { left });
}

/// Adds clients that insert rows into the first table until the end of the run and ignore errors.
pub(crate) fn keep_writing(world: &mut World, clients: u32, row_bytes: usize) {
    for client in 0..clients {
        let next = 1_000_000 * (client + 1);
        world.add_client(Box::new(Writer { next, row_bytes }));
    }
}

/// Injects a fault now.
pub(crate) fn inject(world: &mut World, fault: Fault) {
    let mut plan = FaultPlan::none();
    plan.events.push((Duration::ZERO, fault));
    world.schedule(&plan);
    world.run_for(Duration::from_millis(1));
}

struct Writer {
    next: u32,
    row_bytes: usize,
}

impl ClientScript for Writer {
    fn next(&mut self, _: Mono, _: Outcome) -> Next {
        self.next += 1;
        let Self { next, row_bytes } = self;
        Next::Query(format!("INSERT INTO t0 VALUES ({next}, repeat('x', {row_bytes}))"))
    }
}

/// A client that runs statements in order.
struct Statements {
    left: VecDeque<String>,
}

impl ClientScript for Statements {
    fn next(&mut self, _: Mono, outcome: Outcome) -> Next {
        let ran = matches!(outcome, Outcome::Connected | Outcome::Done { .. });
        assert!(ran, "{outcome:?}, {} statements are left", self.left.len());
        self.left.pop_front().map_or(Next::Done, Next::Query)
    }
}

fn run(world: &mut World, client: impl ClientScript + 'static) {
    world.add_client(Box::new(client));
    let until = world.now() + Duration::from_secs(120);
    while !world.clients_done() {
        assert!(world.now() < until, "the client has not ended");
        world.run_for(Duration::from_millis(100));
    }
}
