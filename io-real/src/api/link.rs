//! The state of one connection of the API port.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tokio::time::Instant;

/// Unsent responses above which further calls are refused: of one connection, and of all.
const UNSENT_BYTES_MAX: [usize; 2] = [64 << 20, 1 << 30];

#[derive(Default)]
pub(super) struct LinkState {
    /// Whether a call has had valid credentials.
    pub(super) is_trusted: bool,
    /// The calls that the core has not answered.
    pub(super) calls: usize,
    /// Since when the client has taken none of the waiting responses.
    pub(super) stalled_since: Option<Instant>,
    unsent_bytes: usize,
}

pub(super) struct Link {
    state: Mutex<LinkState>,
    /// The unsent bytes of all connections.
    total: Arc<AtomicUsize>,
}

impl Link {
    pub(super) fn new(total: Arc<AtomicUsize>) -> Arc<Self> {
        Arc::new(Self { state: Mutex::default(), total })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, LinkState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the connection has not logged in, and is not about to.
    pub(super) fn is_stranger(&self) -> bool {
        let state = self.state();
        !state.is_trusted && state.calls == 0
    }

    /// Whether it must read responses before it starts further calls. A connection without unsent ones never must.
    pub(super) fn is_congested(&self) -> bool {
        let ([own_max, total_max], own) = (UNSENT_BYTES_MAX, self.state().unsent_bytes);
        own_max < own || (0 < own && total_max < self.total.load(Ordering::Relaxed))
    }

    /// Counts a part of a response until the HTTP library frees it.
    pub(super) fn counted(self: &Arc<Self>, bytes: Bytes) -> Bytes {
        let mut state = self.state();
        state.unsent_bytes += bytes.len();
        state.stalled_since.get_or_insert_with(Instant::now);
        self.total.fetch_add(bytes.len(), Ordering::Relaxed);
        drop(state);
        Bytes::from_owner(Unsent(bytes, Arc::clone(self)))
    }
}

struct Unsent(Bytes, Arc<Link>);

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        let mut state = self.1.state();
        state.unsent_bytes -= self.0.len();
        state.stalled_since = (0 < state.unsent_bytes).then(Instant::now);
        self.1.total.fetch_sub(self.0.len(), Ordering::Relaxed);
    }
}
