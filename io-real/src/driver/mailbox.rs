//! The queues between the threads of a node's cells.
//!
//! A queue needs no bound of its own. Nearly each message is a call or its answer, and a session has few calls at a time.

use std::sync::Arc;

use shardforge_core::base::id::CellId;
use shardforge_core::base::sync::ShortLock;
use shardforge_core::step::cells::CellBatch;
use tokio::sync::Notify;

#[derive(Default)]
struct Mailbox {
    messages: ShortLock<Option<CellBatch>>,
    arrived: Notify,
}

/// The queues of all cells, as one of them uses them. The default is that of a node with one cell.
#[derive(Clone, Default)]
pub struct Mailboxes {
    me: CellId,
    all: Arc<[Mailbox]>,
    /// The cells whose threads are not woken yet.
    unwoken: Vec<CellId>,
}

impl Mailboxes {
    /// Creates the queues of `count` cells, for the storage cell.
    pub fn new(count: usize) -> Self {
        let queues = if 1 < count { count } else { 0 };
        Self { all: (0..queues).map(|_| Mailbox::default()).collect(), ..Self::default() }
    }

    /// Returns the same queues for another cell.
    pub fn of(&self, me: CellId) -> Self {
        Self { me, ..self.clone() }
    }

    /// Queues messages. Their receiver may sleep until [`Self::wake_receivers`].
    pub(super) fn post(&mut self, to: CellId, batch: CellBatch) {
        match &mut *self.all[to.0].messages.lock() {
            Some(earlier) => earlier.append(&batch),
            empty => *empty = Some(batch),
        }
        if !self.unwoken.contains(&to) {
            self.unwoken.push(to);
        }
    }

    pub(super) fn wake_receivers(&mut self) {
        self.unwoken.drain(..).for_each(|cell| self.all[cell.0].arrived.notify_one());
    }

    /// Removes and returns all messages for this cell.
    #[inline]
    pub(super) fn take(&self) -> Option<CellBatch> {
        self.all.get(self.me.0)?.messages.replace(None)
    }

    /// Waits until messages may have arrived.
    pub(super) async fn arrival(&self) {
        match self.all.get(self.me.0) {
            Some(mailbox) => mailbox.arrived.notified().await,
            None => std::future::pending().await,
        }
    }
}
