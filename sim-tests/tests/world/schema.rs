//! Tests of schema changes whose node fails.

use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_core::base::time::Mono;
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{ClientScript, Cluster, Fault, FaultPlan, Next, Outcome, World};

use crate::filler::fill;
use crate::remote::Remote;

fn inject(world: &mut World, fault: Fault) {
    let mut plan = FaultPlan::none();
    plan.events.push((Duration::ZERO, fault));
    world.schedule(&plan);
    world.run_for(Duration::from_micros(1));
}

/// A client that sends one statement after connecting and then ends.
struct Once(Option<&'static str>);

impl ClientScript for Once {
    fn next(&mut self, _: Mono, _: Outcome) -> Next {
        self.0.take().map_or(Next::Done, |sql| Next::Query(sql.to_owned()))
    }
}

/// Inserts a row. Retries if the client's own node has just failed.
fn insert(world: &mut World, writer: &Remote, step: u64) {
    for attempt in 0..3 {
        let sql = format!("INSERT INTO t0 VALUES ({}, 'x')", 1_000 * (attempt + 1) + step);
        match writer.ask(world, &sql) {
            Outcome::Done { .. } => return,
            Outcome::Lost => world.run_for(Duration::from_millis(100)),
            outcome => panic!("killed at step {step}: {outcome:?}"),
        }
    }
    panic!("killed at step {step}: the client finds no node");
}

/// Kills the node that runs CREATE INDEX at many different times. Each time, another client must soon be able
/// to write to the table.
#[test]
fn a_table_can_be_written_to_after_the_node_of_its_schema_change_has_failed() {
    const STEPS: u64 = 40;
    let mut world = World::new(1, &Cluster::of(3), &FaultPlan::none(), Trace::default());
    world.init();
    fill(&mut world, 1, 100);
    let writer = Remote::of(&mut world);
    world.run_for(Duration::from_millis(100));
    let mut unfinished = 0;
    for step in 0..STEPS {
        // Clients connect to the nodes in turn, and two are already connected.
        let node = NodeId::machine(u32::try_from((step + 2) % 3 + 1).unwrap());
        world.add_client(Box::new(Once(Some("CREATE INDEX i ON t0 (v)"))));
        world.run_for(Duration::from_micros(500 + 250 * step));
        // Half of the restarts come before other nodes notice the failure.
        let down = Duration::from_millis(if step % 2 == 0 { 10 } else { 3_000 });
        inject(&mut world, Fault::Kill(node, down));
        let began = world.now();
        insert(&mut world, &writer, step);
        let waited = world.now().since(began);
        assert!(waited < Duration::from_secs(5), "killed at step {step}: waited {waited:?}");
        world.run_for(Duration::from_secs(4));
        let dropped = writer.ask(&mut world, "DROP INDEX i");
        unfinished += u64::from(!matches!(dropped, Outcome::Done { .. }));
    }
    assert!((5..STEPS).contains(&unfinished), "{unfinished} of {STEPS} were not finished");
}
