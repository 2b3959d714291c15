//! Questions to all other nodes, whose answers count only if they arrive soon.

use std::cell::RefCell;
use std::collections::BTreeMap;

use super::message::PeerMessage;
use super::shared::Shared;
use shardforge_base::id::NodeId;
use shardforge_kv::knob;
use shardforge_kv::step::channel::oneshot;

/// The questions of one kind that are not answered yet.
#[derive(Default)]
pub(super) struct Questions<T> {
    waiting: RefCell<BTreeMap<u64, oneshot::Sender<T>>>,
}

impl<T> Questions<T> {
    /// Sends a question with a number to nodes. Returns the answers that arrive in time.
    pub(super) async fn ask(
        &self,
        shared: &Shared,
        peers: &[NodeId],
        question: fn(u64) -> PeerMessage,
    ) -> Vec<T> {
        // A caller may have been cancelled.
        self.waiting.borrow_mut().retain(|_, sender| !sender.is_closed());
        let mut receivers = Vec::new();
        for node in peers {
            let id = shared.calls.number(shared);
            let (sender, receiver) = oneshot::channel();
            self.waiting.borrow_mut().insert(id, sender);
            shared.send(*node, &question(id));
            receivers.push(receiver);
        }
        let until = shared.step.now().mono + knob::broadcast_wait();
        let mut answers = Vec::new();
        for receiver in receivers {
            answers.extend(shared.step.timeout_at(until, receiver).await.ok().and_then(Result::ok));
        }
        answers
    }

    /// Takes the answer of another node. Answers after the timeout are dropped.
    pub(super) fn answered(&self, id: u64, answer: T) {
        if let Some(waiter) = self.waiting.borrow_mut().remove(&id) {
            // This fails if the question has timed out.
            let _ = waiter.send(answer);
        }
    }
}
