//! Periodic tasks of a node: introduce itself to other nodes, send heartbeats, flush stores.

use std::rc::Rc;

use super::cells::publish;
use super::effect::LogLevel;
use super::gc::Collector;
use super::message::PeerMessage;
use super::shared::Shared;
use super::{budgets, delays, fences, join, leaders, monitor, moves, topology};
use super::{closing, merge, oversize, quiet, split, undersize};
use shardforge_kv::knob;
use shardforge_pg_catalog::replication::subscriber::worker::check_subscriptions;

/// Starts the tasks. They run until the node halts.
pub(super) fn start(shared: &Rc<Shared>) {
    shared.step.spawn_detached(send_hellos(Rc::clone(shared)));
    shared.step.spawn_detached(send_heartbeats(Rc::clone(shared)));
    shared.step.spawn_detached(budgets::enforce(Rc::clone(shared)));
    shared.step.spawn_detached(topology::maintain(Rc::clone(shared)));
    shared.step.spawn_detached(closing::run(Rc::clone(shared)));
    shared.step.spawn_detached(oversize::watch(Rc::clone(shared)));
    shared.step.spawn_detached(undersize::watch(Rc::clone(shared)));
    shared.step.spawn_detached(quiet::run(Rc::clone(shared)));
}

/// Sends `Hello` to all addresses and nodes that have not answered with their own in this incarnation. A node without a
/// cluster greets the members of one until it is admitted. A node that receives nothing from the members greets all, because it may have
/// been removed.
async fn send_hellos(shared: Rc<Shared>) {
    loop {
        let addresses = shared.membership.borrow().unknown_addresses();
        let hello =
            PeerMessage::Hello(shared.membership.borrow().hello(true, shared.serving.get()));
        let silent = shared.membership.borrow().to_greet(shared.step.now().mono);
        addresses.iter().for_each(|address| shared.probe(address, &hello));
        silent.into_iter().for_each(|node| shared.send(node, &hello));
        join::apply(&shared);
        shared.step.sleep(knob::hello_every()).await;
    }
}

/// Sends heartbeats for this incarnation to the system shard's leader and to all other nodes. Also completes schema
/// changes that a stopped node has left (see `fences`), and removes old row versions (see `collect`).
async fn send_heartbeats(shared: Rc<Shared>) {
    let publisher = fences::Publisher::default();
    let collector = Collector::default();
    loop {
        let formed = shared.membership.borrow().cluster.is_some();
        if formed {
            topology::follow_system_shard(&shared);
            delays::adapt(&shared);
            monitor::tick(&shared);
            monitor::send_report(&shared);
            shared.calls.beat(&shared);
            publisher.check(&shared);
            log_notifications(&shared);
            publish::overview(&shared);
            collector.check(&shared);
            split::check(&shared);
            merge::check(&shared);
            moves::check(&shared);
            leaders::check(&shared);
            shared
                .instance
                .borrow()
                .iter()
                .for_each(|instance| check_subscriptions(&instance.services));
        }
        shared.step.sleep(knob::health_every()).await;
    }
}

/// Logs notifications that this node's listeners may have missed.
fn log_notifications(shared: &Shared) {
    let Some(instance) = shared.instance.borrow().clone() else { return };
    for report in instance.services.notifier.take_reports() {
        shared.log(LogLevel::Warn, report);
    }
}
