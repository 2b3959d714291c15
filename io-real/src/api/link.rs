//! The state of one connection of the API port.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use shardforge_core::base::error::{SqlError, sqlstate};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::strangers::Visit;

/// Unsent responses of a connection above which its further calls are refused.
const OWN_BYTES_MAX: usize = 64 << 20;
/// A client makes progress whenever it takes so much of a response.
const PIECE_BYTES: usize = 128 << 10;
/// Simultaneous streams of reflection or health on one connection. They need no login, and each holds buffers.
const OPEN_STREAMS_MAX: usize = 4;

/// The responses of all connections that their clients have not taken yet.
pub(super) struct Backlog {
    bytes: AtomicUsize,
    bytes_max: usize,
    /// Notified while they exceed `bytes_max`.
    pub(super) overflow: Notify,
}

impl Backlog {
    pub(super) fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes: AtomicUsize::new(0), bytes_max, overflow: Notify::new() })
    }
}

#[derive(Default)]
pub(super) struct LinkState {
    /// The calls that the core has not answered.
    pub(super) calls: usize,
    /// Since when the client has taken none of the waiting responses.
    pub(super) stalled_since: Option<Instant>,
    pub(super) unsent_bytes: usize,
}

pub(super) struct Link {
    /// Ends when a call has had valid credentials.
    pub(super) visit: Arc<Visit>,
    state: Mutex<LinkState>,
    backlog: Arc<Backlog>,
    open_streams: Arc<Semaphore>,
}

impl Link {
    pub(super) fn new(backlog: Arc<Backlog>, visit: Arc<Visit>) -> Arc<Self> {
        let open_streams = Arc::new(Semaphore::new(OPEN_STREAMS_MAX));
        Arc::new(Self { visit, state: Mutex::default(), backlog, open_streams })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, LinkState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the connection has not logged in, and is not about to.
    pub(super) fn is_stranger(&self) -> bool {
        !self.visit.is_over() && self.state().calls == 0
    }

    /// Counts memory of a connection without a login until the result is dropped. Returns `None` after the login.
    pub(super) fn charge(&self, bytes: impl FnOnce() -> usize) -> Option<Charge> {
        let bytes = (!self.visit.is_over()).then(bytes)?;
        self.visit.charge(bytes);
        Some(Charge(Arc::clone(&self.visit), bytes))
    }

    /// Whether it must read responses before it starts further calls.
    pub(super) fn is_congested(&self) -> bool {
        OWN_BYTES_MAX < self.state().unsent_bytes
    }

    /// Returns a key by which connections are ended, the highest first. Those without a login precede all others. Then
    /// the unsent bytes count, multiplied by the milliseconds for which the client has taken none of them.
    pub(super) fn burden(&self) -> (bool, u128) {
        let state = self.state();
        let waited_ms = state.stalled_since.map_or(0, |since| since.elapsed().as_millis());
        (
            !self.visit.is_over() && 0 < state.unsent_bytes,
            state.unsent_bytes as u128 * (waited_ms + 1),
        )
    }

    /// Counts a stream that needs no login until the result is dropped. Fails with 53300 if there are too many.
    pub(super) fn begin_open_stream(&self) -> Result<OwnedSemaphorePermit, SqlError> {
        let message = "too many streams of reflection or health on this connection";
        let permit = Arc::clone(&self.open_streams).try_acquire_owned();
        permit.map_err(|_| SqlError::new(sqlstate::TOO_MANY_CONNECTIONS, message))
    }

    /// Counts a part of a response until the HTTP library frees all of it. Returns it in pieces, which show the client's progress.
    pub(super) fn pieces(self: &Arc<Self>, bytes: Bytes) -> Vec<Bytes> {
        let whole = self.counted(bytes);
        if whole.len() <= PIECE_BYTES {
            return vec![whole];
        }
        let piece = |part| Bytes::from_owner(Piece(whole.slice_ref(part), Arc::clone(self)));
        whole.chunks(PIECE_BYTES).map(piece).collect()
    }

    fn counted(self: &Arc<Self>, bytes: Bytes) -> Bytes {
        let mut state = self.state();
        state.unsent_bytes += bytes.len();
        state.stalled_since.get_or_insert_with(Instant::now);
        drop(state);
        self.visit.charge(bytes.len());
        let earlier = self.backlog.bytes.fetch_add(bytes.len(), Ordering::Relaxed);
        if self.backlog.bytes_max < earlier + bytes.len() {
            self.backlog.overflow.notify_one();
        }
        Bytes::from_owner(Unsent(bytes, Arc::clone(self)))
    }
}

/// Bytes that count for a connection without a login.
pub(super) struct Charge(Arc<Visit>, usize);

impl Drop for Charge {
    fn drop(&mut self) {
        self.0.refund(self.1);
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
        self.1.visit.refund(self.0.len());
        let mut state = self.1.state();
        state.unsent_bytes -= self.0.len();
        state.stalled_since = (0 < state.unsent_bytes).then(Instant::now);
        self.1.backlog.bytes.fetch_sub(self.0.len(), Ordering::Relaxed);
    }
}

/// A slice of an [`Unsent`], which it keeps in memory.
struct Piece(Bytes, Arc<Link>);

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        self.1.state().stalled_since = Some(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::strangers::{Port, Strangers};

    fn waiting(bytes: usize, is_trusted: bool) -> (Arc<Link>, Vec<Bytes>) {
        let link = Link::new(Backlog::new(usize::MAX), Strangers::default().enter(Port::Api, ""));
        let pieces = link.pieces(vec![0; bytes].into());
        if is_trusted {
            link.visit.end();
        }
        link.state().stalled_since = Some(Instant::now() - Duration::from_secs(60));
        (link, pieces)
    }

    #[test]
    fn a_steady_reader_is_disconnected_last() {
        let [(steady, mut pieces), stalled, stranger] =
            [waiting(8 << 20, true), waiting(4 << 20, true), waiting(1, false)];
        pieces.remove(0);
        assert!(steady.burden() < stalled.0.burden() && stalled.0.burden() < stranger.0.burden());
        assert_eq!(steady.state().unsent_bytes, 8 << 20);
        drop(pieces);
        assert_eq!(
            (steady.burden(), steady.backlog.bytes.load(Ordering::Relaxed)),
            ((false, 0), 0)
        );
        assert!(steady.state().stalled_since.is_none());
    }
}
