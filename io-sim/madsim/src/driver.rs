//! The task that runs a node: waits for an input, then performs the resulting effects.

use std::rc::Rc;
use std::time::Duration;

use madsim::task::spawn_local;
use madsim::time::{sleep, timeout};
use shardforge_core::base::id::NodeId;
use shardforge_core::node::Node;
use shardforge_core::node::effect::Effect;
use shardforge_core::node::input::Input;
use shardforge_core::storage::port::StorageEffect;

use crate::log;
use crate::process::Process;
use crate::world::World;

/// Runs a node until its process is killed.
///
/// # Panics
///
/// Panics if the node halts, because no fault in this simulation causes that.
pub(crate) async fn run(world: Rc<World>, id: NodeId) {
    let process = world.begin_process(id);
    spawn_local(log::write(Rc::clone(&world), Rc::clone(&process)));
    let receiver = Rc::clone(&process);
    let inlet = Box::new(move |input| receiver.inbox.put(input));
    let mut input = world.machines().start(id, world.now(), inlet);
    loop {
        for effect in world.machines().handle(id, world.now(), input) {
            perform(&world, &process, effect);
            world.perhaps_pause().await;
        }
        input = next_input(&world, &process).await;
    }
}

/// Returns the next input: an event, or `DeadlineReached` at the node's deadline.
async fn next_input(world: &World, process: &Process) -> Input {
    let deadline = {
        let host = world.machines().host(process.id);
        if host.node.as_ref().is_some_and(Node::has_background) {
            return process.inbox.take().unwrap_or(Input::BackgroundTurn);
        }
        host.node.as_ref().and_then(Node::deadline).map(|deadline| host.clock.truth_of(deadline.at))
    };
    let Some(deadline) = deadline else { return process.inbox.next().await };
    let left = deadline.since(world.now());
    if left.is_zero() {
        return process.inbox.take().unwrap_or(Input::DeadlineReached);
    }
    timeout(left, process.inbox.next()).await.unwrap_or(Input::DeadlineReached)
}

fn perform(world: &Rc<World>, process: &Rc<Process>, effect: Effect) {
    let id = process.id;
    match effect {
        Effect::SendToCell(..) => unreachable!("these nodes have one cell"),
        Effect::Count(_) | Effect::Audit(_) | Effect::Observed(_) => {}
        Effect::SendPeerMessage { to, frame } => world.wire().send_frame(world, id, to, frame),
        Effect::ProbePeer { address, frame } => {
            if let Some(to) = world.machines().at(&address) {
                world.wire().send_frame(world, id, to, frame);
            }
        }
        Effect::PeersChanged(_) => {} // addresses never change here
        Effect::AppendLog { ticket, writes } => process.log.put((ticket, writes)),
        Effect::RetireSegments(segments) => world.machines().host(id).disk.retire(segments),
        Effect::Storage(effect) => perform_storage(world, process, effect),
        Effect::AnswerClient { session, replies } => {
            if let Some(connection) = process.connections.borrow().get(&session) {
                world.wire().answer(world, connection, &replies);
            }
            process.inbox.put(Input::ClientDrained { session, unsent_bytes: 0 });
        }
        Effect::CloseClient { session } => {
            if let Some(connection) = process.connections.borrow_mut().remove(&session) {
                world.wire().close(world, &connection);
            }
        }
        Effect::AnswerOperator { event, .. } if !event.is_answer() => {}
        Effect::AnswerOperator { token, event } => {
            world.machines().host(id).answers.insert(token, event);
        }
        Effect::AnswerApi(..) => {} // no client of this world uses the API
        Effect::ServiceChanged(serving) => world.note(format_args!("{id} serving={serving}")),
        Effect::Log { level, message } => world.note(format_args!("{id} {level:?} {message}")),
        Effect::Halt(reason) => panic!("{id} halts: {reason:?}"),
    }
}

/// Performs a store operation, at once or after a delay. A flush takes effect at its end, so a kill cancels it.
fn perform_storage(world: &Rc<World>, process: &Rc<Process>, effect: StorageEffect) {
    let flush = matches!(effect, StorageEffect::Flush(..));
    let late = match &effect {
        StorageEffect::Flush(..)
        | StorageEffect::ReadSnapshotChunk { .. }
        | StorageEffect::Stage { .. }
        | StorageEffect::Install { .. } => true,
        StorageEffect::Read(..) => world.below(50) == 0,
        _ => false, // opens and writes complete at once
    };
    let (effect, event) = match flush {
        true => (Some(effect), None),
        false => (None, world.machines().perform_storage(process.id, effect)),
    };
    if !late {
        event.into_iter().for_each(|event| process.inbox.put(Input::StorageCompleted(event)));
        return;
    }
    let delay = Duration::from_micros(world.below(20_000));
    let world = Rc::clone(world);
    let process = Rc::clone(process);
    spawn_local(async move {
        sleep(delay).await;
        let flushed =
            effect.and_then(|effect| world.machines().perform_storage(process.id, effect));
        for event in event.into_iter().chain(flushed) {
            process.inbox.put(Input::StorageCompleted(event));
        }
    });
}
