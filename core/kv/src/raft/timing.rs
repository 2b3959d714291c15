//! What a node has measured for the timeouts of all its groups.
//!
//! The lease and the election timeout follow the stepper's slow clock. The wait for a reply follows the delay of its peer.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use super::gate::COMMON_LEASE;
use super::window::TransferWindow;
use crate::knob;
use shardforge_base::id::NodeId;

/// The node writes these values, and its groups read them.
#[derive(Debug, Default)]
pub struct RaftTiming {
    /// The time for an append to each peer: a round trip, and a sync there.
    pub rounds: RefCell<BTreeMap<NodeId, Duration>>,
    /// The longest promise that the node's disk records. After a start, no group votes for so long.
    pub recorded_promise: Cell<Duration>,
    windows: RefCell<BTreeMap<NodeId, Weak<TransferWindow>>>,
}

impl RaftTiming {
    /// Returns the longest promise that this node keeps across a restart.
    pub fn promise_max(&self) -> Duration {
        self.recorded_promise.get().max(COMMON_LEASE)
    }

    /// Returns what to add to the timeout of a request to a peer.
    pub(super) fn allowance(&self, peer: NodeId) -> Duration {
        knob::reply_rounds() * self.rounds.borrow().get(&peer).copied().unwrap_or_default()
    }

    /// Returns the window that the running transfers to a peer share.
    pub(super) fn window(&self, peer: NodeId) -> Rc<TransferWindow> {
        let mut windows = self.windows.borrow_mut();
        let running = windows.get(&peer).and_then(Weak::upgrade);
        let window = running.unwrap_or_else(|| Rc::new(TransferWindow::new()));
        windows.insert(peer, Rc::downgrade(&window));
        window
    }
}
