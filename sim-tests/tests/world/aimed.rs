//! Tests of faults that are triggered by a step of a schema change.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::time::Mono;
use shardforge_core::mark::Mark;
use shardforge_io_sim::aimed::{AimedFault, FaultAction, FaultTarget, SCHEMA_STEPS};
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{ClientScript, Cluster, Fault, FaultPlan, Next, Outcome, World};

use crate::filler::fill;

/// A client that creates and drops an index, and tries to create a unique one that fails because of duplicates.
struct Builder {
    step: usize,
    answers: Rc<Cell<usize>>,
}

impl ClientScript for Builder {
    fn next(&mut self, _: Mono, outcome: Outcome) -> Next {
        if matches!(outcome, Outcome::Done { .. } | Outcome::Failed { .. }) {
            self.answers.set(self.answers.get() + 1);
        }
        self.step += 1;
        Next::Query(match self.step % 3 {
            0 => "CREATE UNIQUE INDEX failing ON t0 (v)".to_owned(),
            1 => "CREATE INDEX made ON t0 (v)".to_owned(),
            _ => "DROP INDEX made".to_owned(),
        })
    }
}

/// Returns how many nodes restarted after a schema change had reached the step.
fn restarted(mark: Mark, target: FaultTarget) -> usize {
    let mut world = World::new(1, &Cluster::of(3), &FaultPlan::none(), Trace::default());
    world.init();
    fill(&mut world, 1, 10);
    let delay = Duration::from_micros(100);
    let down = Duration::from_millis(50);
    let aimed = AimedFault { mark, skipped: 0, target, action: FaultAction::Kill, delay, down };
    let mut plan = FaultPlan::none();
    plan.events.push((Duration::ZERO, Fault::Aimed(aimed)));
    world.schedule(&plan);
    world.run_for(Duration::from_secs(1));
    assert!(world.hosts().values().all(|host| host.life == 1), "it struck without a schema change");
    let answers = Rc::new(Cell::new(0));
    world.add_client(Box::new(Builder { step: 0, answers: Rc::clone(&answers) }));
    world.run_for(Duration::from_secs(5));
    assert!(2 < answers.get(), "schema changes do not go on after {aimed:?}");
    world.hosts().values().filter(|host| 1 < host.life).count()
}

#[test]
fn a_strike_waits_for_its_step_and_hits_one_node() {
    for step in SCHEMA_STEPS {
        for target in [FaultTarget::Partner, FaultTarget::ShardLeader, FaultTarget::Oracle] {
            assert_eq!(restarted(step, target), 1, "{step:?} {target:?}");
        }
    }
}
