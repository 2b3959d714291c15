//! Repeats acknowledged notifications if the leader of the system shard changes soon afterwards.
//!
//! Some nodes may not have received them from the former leader. The new leader waits for repeated notifications before
//! it releases any, and nodes skip those that they have. So repetitions are always safe.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use super::source::TxnSource;
use crate::knob;
use crate::replica::request::RequestBody;
use crate::replica::sequencer::NotificationBatch;
use shardforge_base::id::{NodeId, SYSTEM_SHARD};
use shardforge_base::time::Mono;

struct Published {
    at: Mono,
    leader: Option<NodeId>,
    batch: NotificationBatch,
}

/// The last notifications that a node has published.
pub(super) struct Republisher {
    source: Rc<TxnSource>,
    published: RefCell<VecDeque<Published>>,
    bytes: Cell<usize>,
    is_checking: Cell<bool>,
}

impl Republisher {
    pub(super) fn new(source: Rc<TxnSource>) -> Rc<Self> {
        let published = RefCell::default();
        let bytes = Cell::default();
        Rc::new(Self { source, published, bytes, is_checking: Cell::default() })
    }

    fn leader(&self) -> Option<NodeId> {
        self.source.router().cache().leader(SYSTEM_SHARD)
    }

    /// Keeps notifications that the leader has just acknowledged.
    pub(super) fn keep(self: &Rc<Self>, batch: NotificationBatch) {
        let clock = self.source.router().clock();
        self.bytes.set(self.bytes.get() + batch.bytes());
        let at = clock.now().mono;
        let leader = self.leader();
        self.published.borrow_mut().push_back(Published { at, leader, batch });
        self.drop_old(at);
        if !self.is_checking.replace(true) {
            clock.spawn_detached(Rc::clone(self).check());
        }
    }

    fn drop_old(&self, now: Mono) {
        let mut published = self.published.borrow_mut();
        while let Some(oldest) = published.front()
            && (knob::republish_kept() <= now.since(oldest.at)
                || knob::republish_kept_bytes_max() < self.bytes.get())
        {
            self.bytes.set(self.bytes.get() - oldest.batch.bytes());
            published.pop_front();
        }
    }

    /// Repeats the notifications at each new leader, until none are left.
    async fn check(self: Rc<Self>) {
        let clock = self.source.router().clock();
        loop {
            clock.sleep(knob::republish_check_every()).await;
            self.drop_old(clock.now().mono);
            let leader = self.leader();
            let mut published = self.published.borrow_mut();
            if published.is_empty() {
                self.is_checking.set(false);
                return;
            }
            let moved = published.iter_mut().filter(|old| leader.is_some() && old.leader != leader);
            for old in moved {
                crate::mark!(NotifyRepeated, SYSTEM_SHARD);
                old.leader = leader;
                let source = Rc::clone(&self.source);
                let body = RequestBody::PublishNotifications(old.batch.clone());
                clock.spawn_detached(async move {
                    // The listeners' nodes report what is lost.
                    let _ = source.ask(SYSTEM_SHARD, body).await;
                });
            }
        }
    }
}
