//! Simulation for the tests of `replica` and `txn`: tasks in random order, virtual time, a store in memory, and a
//! Raft group that delays and loses entries.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future;
use std::rc::{Rc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;

use super::machine::Machine;
use super::ports::{Consensus, StoreHandle};
use super::replica::Replica;
use crate::raft::{ApplyAnswer, ApplyEntry, ApplyPayload, ProposeError, ReadError};
use crate::step::channel::oneshot;
use crate::step::{Sleep, StepHandle, Stepper, TaskHandle};
use crate::storage::log::LogPosition;
use crate::storage::memory::MemoryStore;
use crate::storage::port::{ReadReply, ReadRequest, StorageError, WriteBatch};
use crate::storage::versioned::answer;
use shardforge_base::id::NodeId;
use shardforge_base::rng::Rng;
use shardforge_base::time::{Mono, Now, Wall};

/// The only node of the simulation.
pub(crate) const NODE: NodeId = NodeId::machine(1);

/// Runs tasks in random order, with virtual time.
pub(crate) struct Sim {
    stepper: RefCell<Option<Stepper>>,
    has_ended: Cell<bool>,
    step: StepHandle,
    pub(crate) rng: RefCell<Rng>,
}

/// The time at which a simulation starts.
const START: Mono = Mono(1_000_000_000);

fn time(mono: Mono) -> Now {
    Now { mono, wall: Wall(1_700_000_000_000_000 + (mono.0 / 1_000) as i64) }
}

impl Sim {
    pub(crate) fn new(seed: u64) -> Rc<Self> {
        let mut stepper = Stepper::new(Rng::new(seed));
        stepper.advance(time(START));
        let step = stepper.handle().clone();
        Rc::new(Self {
            stepper: RefCell::new(Some(stepper)),
            has_ended: Cell::new(false),
            step,
            rng: RefCell::new(Rng::new(seed)),
        })
    }

    pub(crate) fn clock(&self) -> StepHandle {
        self.step.clone()
    }

    /// Starts a task. Aborting it has the effect of a client's disconnection or of a crash of its node.
    pub(crate) fn start(&self, task: impl Future<Output = ()> + 'static) -> TaskHandle<()> {
        self.step.spawn(task)
    }

    pub(crate) fn below(&self, bound: u64) -> u64 {
        self.rng.borrow_mut().below(bound)
    }

    pub(crate) fn chance(&self, p: f64) -> bool {
        self.rng.borrow_mut().chance(p)
    }

    pub(crate) fn sleep(&self, duration: Duration) -> Sleep {
        self.step.sleep(duration)
    }

    /// Sleeps for a random time: often not at all, rarely long.
    pub(crate) fn lag(&self) -> Sleep {
        let micros = match self.below(10) {
            0..4 => 0,
            4..9 => self.below(500),
            _ => self.below(30_000),
        };
        self.sleep(Duration::from_micros(micros))
    }

    /// Polls a ready task, or advances the time to the next timer. Returns `false` if there is neither.
    fn step(&self) -> bool {
        let has_continued = self.poll_or_advance();
        if self.has_ended.get() {
            self.finish();
        }
        has_continued
    }

    fn poll_or_advance(&self) -> bool {
        let mut stepper = self.stepper.borrow_mut();
        let stepper = stepper.as_mut().expect("the simulation has ended");
        if stepper.poll_any(|count| self.below(count as u64) as usize) {
            return true;
        }
        let Some(at) = stepper.next_timer() else { return false };
        stepper.advance(time(at));
        true
    }

    /// Runs until `done` returns true.
    ///
    /// # Panics
    ///
    /// If no task can continue before that, or the run takes too many steps.
    pub(crate) fn run_until(&self, done: impl Fn() -> bool) {
        for _ in 0..2_000_000 {
            if done() {
                return;
            }
            assert!(self.step(), "no task can continue");
        }
        panic!("too many steps, stopped at {}", self.step.now().mono);
    }

    /// Runs a future to its end and returns its result.
    pub(crate) fn block_on<T: 'static>(&self, future: impl Future<Output = T> + 'static) -> T {
        let result = Rc::new(RefCell::new(None));
        let slot = Rc::clone(&result);
        self.start(async move {
            let value = future.await;
            *slot.borrow_mut() = Some(value);
        });
        self.run_until(|| result.borrow().is_some());
        let value = result.borrow_mut().take();
        value.unwrap()
    }

    /// Drops all tasks. Tasks and replicas refer to each other and would leak. If a task calls this, all tasks are
    /// dropped after its poll.
    pub(crate) fn finish(&self) {
        self.has_ended.set(true);
        let stepper = self.stepper.try_borrow_mut().map(|mut stepper| stepper.take());
        drop(stepper);
    }
}

/// A store that reads at once and returns the result after a delay.
pub(crate) struct SimStore {
    sim: Rc<Sim>,
    pub(crate) store: RefCell<MemoryStore>,
}

impl SimStore {
    pub(crate) fn new(sim: &Rc<Sim>) -> Rc<Self> {
        Rc::new(Self { sim: Rc::clone(sim), store: RefCell::default() })
    }
}

impl StoreHandle for SimStore {
    fn read(
        &self,
        request: ReadRequest,
    ) -> LocalBoxFuture<'static, Result<ReadReply, StorageError>> {
        let reply = answer(&*self.store.borrow(), &request);
        let lag = self.sim.lag();
        Box::pin(async move {
            lag.await;
            reply
        })
    }

    fn write(&self, batch: WriteBatch) {
        self.store.borrow_mut().write(&batch);
    }
}

struct InFlight {
    number: u64,
    term: u64,
    command: Bytes,
    sender: oneshot::Sender<Result<ApplyAnswer, ProposeError>>,
}

/// A Raft group with one replica. A change of leadership starts a new term with the same leader; entries in flight
/// may be lost. The group has a lease in some terms only.
pub(crate) struct SimGroup {
    me: Weak<Self>,
    sim: Rc<Sim>,
    machine: Rc<Machine>,
    store: Rc<SimStore>,
    term: Cell<u64>,
    serving: Cell<bool>,
    lease: Cell<bool>,
    index: Cell<u64>,
    next: Cell<u64>,
    log: RefCell<VecDeque<InFlight>>,
    replica: RefCell<Option<Weak<Replica>>>,
    /// The time that a new entry needs to commit, besides the drawn lag.
    pub(crate) delay: Cell<Duration>,
    /// Whether new proposals fail although the term goes on. A leader without a lease does that.
    pub(crate) refuses: Cell<bool>,
}

impl SimGroup {
    pub(crate) fn new(sim: &Rc<Sim>, machine: &Rc<Machine>, store: &Rc<SimStore>) -> Rc<Self> {
        let lease = sim.chance(0.5);
        Rc::new_cyclic(|me| Self {
            me: me.clone(),
            sim: Rc::clone(sim),
            machine: Rc::clone(machine),
            store: Rc::clone(store),
            term: Cell::new(1),
            serving: Cell::new(true),
            lease: Cell::new(lease),
            index: Cell::new(0),
            next: Cell::new(0),
            log: RefCell::default(),
            replica: RefCell::default(),
            delay: Cell::default(),
            refuses: Cell::default(),
        })
    }

    pub(crate) fn serve_with(&self, replica: &Rc<Replica>) {
        *self.replica.borrow_mut() = Some(Rc::downgrade(replica));
    }

    fn apply(&self, term: u64, payload: ApplyPayload) -> ApplyAnswer {
        let index = self.index.replace(self.index.get() + 1);
        let entry = ApplyEntry { position: LogPosition { term, index }, payload };
        let (batches, answers) = self.machine.apply(&[entry]);
        for batch in batches {
            self.store.write(batch);
        }
        answers[0]
    }

    /// Commits all entries up to a number, in order.
    fn commit(&self, number: u64) {
        while let Some(entry) = {
            let mut log = self.log.borrow_mut();
            if log.front().is_some_and(|entry| entry.number <= number) {
                log.pop_front()
            } else {
                None
            }
        } {
            let answer = self.apply(entry.term, ApplyPayload::Command(entry.command));
            let _ = entry.sender.send(Ok(answer));
        }
    }

    /// Starts a new term. The leader has not applied its no-op entry yet.
    pub(crate) fn elect(&self) {
        self.serving.set(false);
        self.term.set(self.term.get() + 1);
    }

    /// Ends the term. The first entries in flight are applied later, the others are lost. Their proposals fail,
    /// mostly with an unknown outcome.
    pub(crate) async fn change_leader(self: Rc<Self>) {
        if !self.serving.get() {
            return;
        }
        self.elect();
        let mut survivors: Vec<InFlight> = self.log.borrow_mut().drain(..).collect();
        let kept = self.sim.below(survivors.len() as u64 + 1) as usize;
        for lost in survivors.drain(kept..) {
            let error =
                if self.sim.chance(0.5) { ProposeError::Lost } else { ProposeError::Unknown };
            let _ = lost.sender.send(Err(error));
        }
        let mut commands = Vec::new();
        for survivor in survivors {
            commands.push((survivor.term, survivor.command));
            let _ = survivor.sender.send(Err(ProposeError::Unknown));
        }
        self.notify();
        self.sim.lag().await;
        for (term, command) in commands {
            self.apply(term, ApplyPayload::Command(command));
        }
        self.apply(self.term.get(), ApplyPayload::Blank);
        self.serving.set(true);
        self.lease.set(self.sim.chance(0.5));
        self.notify();
    }

    fn notify(&self) {
        let replica = self.replica.borrow().as_ref().and_then(Weak::upgrade);
        // Sometimes the replica is not notified. Then it finds the change with its next request.
        if let Some(replica) = replica
            && self.sim.chance(0.7)
        {
            replica.leadership_changed();
        }
    }
}

impl Consensus for SimGroup {
    fn propose(
        &self,
        term: u64,
        command: Bytes,
    ) -> LocalBoxFuture<'static, Result<ApplyAnswer, ProposeError>> {
        if !self.serving.get() || self.refuses.get() {
            return Box::pin(async { Err(ProposeError::NotLeader { hint: None }) });
        }
        if term != self.term.get() {
            return Box::pin(async { Err(ProposeError::TermChanged) });
        }
        let number = self.next.replace(self.next.get() + 1);
        let (sender, answer) = oneshot::channel();
        self.log.borrow_mut().push_back(InFlight { number, term, command, sender });
        let me = self.me.clone();
        let lag = self.sim.lag();
        let delay = Some(self.delay.get()).filter(|delay| !delay.is_zero());
        let delay = delay.map(|delay| self.sim.sleep(delay));
        self.sim.start(async move {
            lag.await;
            if let Some(delay) = delay {
                delay.await;
            }
            if let Some(me) = me.upgrade() {
                me.commit(number);
            }
        });
        Box::pin(async { answer.await.unwrap_or(Err(ProposeError::Unknown)) })
    }

    fn read_index(&self) -> LocalBoxFuture<'static, Result<(), ReadError>> {
        let term = self.term.get();
        let lag = self.sim.lag();
        let me = self.me.clone();
        Box::pin(async move {
            lag.await;
            match me.upgrade() {
                Some(me) if me.serving.get() && me.term.get() == term => Ok(()),
                _ => Err(ReadError::NotLeader { hint: None }),
            }
        })
    }

    fn lease_valid(&self, _: Mono) -> bool {
        self.serving.get() && self.lease.get()
    }

    fn term(&self) -> u64 {
        self.term.get()
    }

    fn leads(&self) -> bool {
        true
    }

    fn is_serving_leader(&self) -> bool {
        self.serving.get()
    }

    fn leader(&self) -> Option<NodeId> {
        Some(NODE)
    }
}
