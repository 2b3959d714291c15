//! Connects the shell's interfaces for a node, its stores, its log and its clock to a simulated machine.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::id::{NodeId, SessionId};
use shardforge_core::base::time::{Deadline, Now};
use shardforge_core::node::Node;
use shardforge_core::node::effect::Effect;
use shardforge_core::node::input::Input;
use shardforge_core::storage::log::LogWrite;
use shardforge_core::storage::port::{StorageEffect, StorageEvent};
use shardforge_io_real::clock::Clock;
use shardforge_io_real::metrics::Metrics;
use shardforge_io_real::ports::{Completions, CoreNode, LogDisk, Stores};
use shardforge_io_real::shell::Parts;
use shardforge_io_sim::clock::SkewedClock;
use shardforge_io_sim::machines::Machines;
use tokio::sync::Notify;

use crate::client::now;

/// The duration of a sync: one tick of turmoil.
const SYNC_TIME: Duration = Duration::from_millis(1);

/// One machine, as the shell of its running node uses it.
#[derive(Clone)]
pub(crate) struct Machine {
    machines: Rc<Machines>,
    id: NodeId,
    sync_begins: Rc<Notify>,
}

/// Starts a node on its machine, with a task that syncs its log.
pub(crate) fn start(
    machines: Rc<Machines>,
    id: NodeId,
    completions: Completions,
) -> Parts<Machine, Machine, Machine> {
    let boot = machines.start(id, now(), Box::new(move |input| completions.send(input)));
    let clock = Box::new(MachineClock(machines.host(id).clock.clone()));
    let machine = Machine { machines, id, sync_begins: Rc::default() };
    tokio::task::spawn_local(machine.clone().sync());
    let node = machine.clone();
    let stores = machine.clone();
    Parts { node, stores, log: machine, clock, boot, metrics: Metrics::default() }
}

impl Machine {
    async fn sync(self) {
        loop {
            self.sync_begins.notified().await;
            tokio::time::sleep(SYNC_TIME).await;
            if self.machines.end_sync(self.id) {
                self.sync_begins.notify_one();
            }
        }
    }

    /// Returns `None` after a crash. The shell's destructors run then, and must have no effect.
    fn with_node<T>(&self, read: impl FnOnce(&Node) -> T) -> Option<T> {
        self.machines.host(self.id).node.as_ref().map(read)
    }
}

impl CoreNode for Machine {
    fn handle(&mut self, _: Now, input: Input) -> impl Iterator<Item = Effect> {
        // The machine reads the same clock again. Simulated time stands still in between.
        self.machines.handle(self.id, now(), input).into_iter()
    }

    fn end_input(&self, clock: &dyn Clock, metrics: &Metrics) {
        self.with_node(|node| CoreNode::end_input(node, clock, metrics));
    }

    fn deadline(&self) -> Option<Deadline> {
        self.with_node(Node::deadline)?
    }

    fn has_background(&self) -> bool {
        self.with_node(Node::has_background) == Some(true)
    }

    fn wants_input(&self, session: SessionId) -> bool {
        self.with_node(|node| node.wants_input(session)) == Some(true)
    }
}

impl Stores for Machine {
    fn perform(&mut self, effect: StorageEffect, ready: &mut VecDeque<StorageEvent>) {
        ready.extend(self.machines.perform_storage(self.id, effect));
    }
}

impl LogDisk for Machine {
    fn append(&mut self, ticket: u64, writes: Vec<LogWrite>) {
        let mut host = self.machines.host(self.id);
        if host.is_up() && host.disk.append(ticket, writes) {
            self.sync_begins.notify_one();
        }
    }

    fn retire(&mut self, segments: Vec<u64>) {
        self.machines.host(self.id).disk.retire(segments);
    }
}

struct MachineClock(SkewedClock);

impl Clock for MachineClock {
    fn now(&self) -> Now {
        self.0.now(now())
    }
}
