//! Admission: decides which tasks of clients run while a node has more work than time.
//!
//! The time between two background turns is a *round*. Tasks of clients may compute [`knob::round_units`] in a round.
//! Further ones are held, so the shell polls its sockets and the tasks of consensus run in between. Running transactions
//! continue before new ones start. New ones share the node by their cost, so a cheap one does not wait for all others.
//!
//! # Source
//!
//! Fair queueing (Demers et al., SIGCOMM 1989), ordered by start times because a cost is only known afterwards. CockroachDB's
//! admission control also prefers running transactions.

use super::fair_queue::{FairQueue, TaskOwner};
use super::task::TaskId;
use crate::knob;

/// The cost of a poll that no loop charges, such as that of decoding a message, in units.
const POLL_UNITS: u64 = 50;

/// The order in which an overloaded node runs its tasks.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum TaskClass {
    /// Consensus and the node's own duties. Such a task is never held.
    #[default]
    System,
    /// The task works for a transaction that has begun.
    Running,
    /// The task would begin a transaction. It is `Running` from its next poll on.
    Starting,
}

/// What a task has got of its node.
#[derive(Default)]
pub(super) struct FairShare {
    /// The virtual time of its last start that had to wait.
    start: u64,
    /// Its work since its last transaction began.
    pub(super) cost_units: u64,
    /// The work of its last poll.
    pub(super) poll_units: u64,
}

/// The held tasks, and the work of the present round.
#[derive(Default)]
pub(super) struct HeldTasks {
    used_units: u64,
    running: FairQueue,
    /// They are due at their virtual time. Each task has the cost of its last transaction.
    starting: FairQueue<(TaskId, u64)>,
    /// The units that each waiting session would have got if all ran at the same time.
    virtual_time: u64,
    /// The rounds in a row in which new transactions have waited for running ones. A long round counts as several.
    rounds_of_running: u64,
}

impl HeldTasks {
    /// Returns the number of held tasks.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.running.len() + self.starting.len()
    }

    /// Whether a task of a client may run at once.
    #[inline]
    pub(super) fn is_open(&self) -> bool {
        self.used_units < knob::round_units() && self.len() == 0
    }

    /// Adds one poll of a client's task to the round. Returns its cost.
    #[inline]
    pub(super) fn charge(&mut self, units: u64) -> u64 {
        self.used_units += units + POLL_UNITS;
        units + POLL_UNITS
    }

    pub(super) fn hold(
        &mut self,
        owner: TaskOwner,
        id: TaskId,
        class: TaskClass,
        share: &mut FairShare,
    ) {
        if class == TaskClass::Starting {
            crate::mark!(StartHeld);
            let cost = share.cost_units.min(knob::start_cost_max());
            share.start = self.virtual_time.max(share.start.min(self.virtual_time) + cost);
            self.starting.insert(owner, share.start, (id, cost));
        } else {
            self.running.push(owner, id, share.poll_units);
        }
    }

    pub(super) fn begin_round(&mut self) {
        let rounds = (std::mem::take(&mut self.used_units) / knob::round_units()).max(1);
        self.rounds_of_running = match self.starting.is_empty() || self.prefers_starts() {
            true => 0,
            false => self.rounds_of_running + rounds,
        };
    }

    /// Whether the present round belongs to new transactions.
    fn prefers_starts(&self) -> bool {
        u64::from(knob::start_rounds_max()) <= self.rounds_of_running
    }

    /// Removes the next task. Returns `None` if none is held or the round is used up.
    #[inline]
    pub(super) fn next(&mut self) -> Option<TaskId> {
        if self.len() == 0 || knob::round_units() <= self.used_units {
            return None;
        }
        if !self.running.is_empty() && (self.starting.is_empty() || !self.prefers_starts()) {
            return self.running.pop();
        }
        let (id, cost) = self.starting.pop()?;
        self.virtual_time += cost.div_ceil(self.starting.len() as u64 + 1);
        Some(id)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;

    use super::*;
    use crate::step::Stepper;
    use crate::step::channel::mpsc;
    use shardforge_base::rng::Rng;
    use shardforge_base::time::Now;
    use shardforge_base::work;

    /// Tasks that record their names when they are woken.
    struct Bench {
        stepper: Stepper,
        names: Rc<RefCell<String>>,
    }

    impl Bench {
        fn new() -> Self {
            Self { stepper: Stepper::new(Rng::new(1)), names: Rc::default() }
        }

        /// Starts a task that computes `units` at each wake. Returns the function that wakes it. Capitals have another owner.
        fn task(&mut self, name: char, class: TaskClass, units: u64) -> impl Fn() + use<> {
            let (sender, mut wakes) = mpsc::channel(1);
            let step = self.stepper.handle().clone();
            let names = Rc::clone(&self.names);
            self.stepper.spawn(async move {
                step.set_owner(name.is_uppercase().into());
                step.set_class(class);
                while wakes.recv().await.is_some() {
                    names.borrow_mut().push(name);
                    work::charge(units);
                    step.set_class(class);
                }
            });
            self.turn();
            // A task that has not run since its last wake needs no second one.
            move || _ = sender.try_send(())
        }

        fn turn(&mut self) -> String {
            self.stepper.run_until_stalled(Now::default(), 1_000);
            self.names.take()
        }

        fn round(&mut self) -> String {
            self.stepper.run_background(Now::default(), 1_000);
            self.names.take()
        }
    }

    #[test]
    fn consensus_runs_first_and_then_running_transactions() {
        let mut bench = Bench::new();
        let units = knob::round_units();
        let wakes = [
            bench.task('a', TaskClass::Starting, units),
            bench.task('b', TaskClass::Starting, units),
            bench.task('r', TaskClass::Running, units),
            bench.task('s', TaskClass::System, 1),
        ];
        wakes.iter().for_each(|wake| wake());
        assert_eq!(bench.turn(), "as");
        assert_eq!(bench.turn(), "", "only a background turn begins a round");
        assert!(bench.stepper.has_background());
        assert_eq!([bench.round(), bench.round()], ["r", "b"]);
        assert!(!bench.stepper.has_background());
    }

    #[test]
    fn a_session_with_cheap_transactions_overtakes_the_others() {
        let mut bench = Bench::new();
        let units = knob::round_units();
        let costs = [('a', units), ('b', units), ('c', units), ('x', 1)];
        let wakes = costs.map(|(name, units)| bench.task(name, TaskClass::Starting, units));
        // The first task finds the round open. The costs of the others are known from the second time on.
        for order in ["abcx", "axbc"] {
            wakes.iter().for_each(|wake| wake());
            assert_eq!(String::from_iter((0..4).map(|_| bench.round())), order);
        }
    }

    #[test]
    fn owners_take_turns_however_many_tasks_they_have() {
        for class in [TaskClass::Starting, TaskClass::Running] {
            let mut bench = Bench::new();
            let names = ['a', 'b', 'c', 'd', 'X', 'Y'];
            let wakes = names.map(|name| bench.task(name, class, knob::round_units()));
            wakes.iter().for_each(|wake| wake());
            assert_eq!(bench.turn(), "a");
            assert_eq!(String::from_iter((0..5).map(|_| bench.round())), "XbYcd");
        }
    }

    #[test]
    fn long_polls_count_as_many_rounds() {
        let mut bench = Bench::new();
        let units = knob::round_units() * u64::from(knob::start_rounds_max());
        let long = ['a', 'b', 'c'].map(|name| bench.task(name, TaskClass::Running, units));
        let new = bench.task('n', TaskClass::Starting, 1);
        long.iter().for_each(|wake| wake());
        new();
        assert_eq!([bench.turn(), bench.turn(), bench.round()], ["a", "", "nb"]);
    }

    #[test]
    fn short_polls_of_running_transactions_overtake_long_ones() {
        let mut bench = Bench::new();
        let units = 4 * knob::round_units();
        let costs = [('a', units), ('b', units), ('c', units), ('x', 1)];
        let wakes = costs.map(|(name, units)| bench.task(name, TaskClass::Running, units));
        for order in ["abcx", "axbc"] {
            wakes.iter().for_each(|wake| wake());
            let first = bench.turn() + &bench.turn();
            assert_eq!(first + &String::from_iter((0..4).map(|_| bench.round())), order);
        }
    }

    #[test]
    fn background_tasks_get_equal_time_whatever_the_length_of_their_polls() {
        let mut bench = Bench::new();
        for (name, slices) in [('l', 4), ('s', 1)] {
            let step = bench.stepper.handle().clone();
            let names = Rc::clone(&bench.names);
            bench.stepper.spawn(async move {
                for _ in 0..20 {
                    names.borrow_mut().push(name);
                    work::charge(slices * work::SLICE_UNITS);
                    step.pause().await;
                }
            });
        }
        let order = String::from_iter((0..20).map(|_| bench.round()));
        assert!(order.contains("lsssslssssl"), "{order}");
    }

    #[test]
    fn running_transactions_do_not_starve_new_ones() {
        let mut bench = Bench::new();
        let units = knob::round_units();
        let busy = ['a', 'b'].map(|name| bench.task(name, TaskClass::Running, units));
        let new = ['m', 'n'].map(|name| bench.task(name, TaskClass::Starting, 1));
        busy.iter().for_each(|wake| wake());
        new.iter().for_each(|wake| wake());
        let has_started = |_: &u32| {
            busy.iter().for_each(|wake| wake());
            bench.round().contains("mn")
        };
        assert_eq!((0..100).find(has_started), Some(knob::start_rounds_max()));
    }
}
