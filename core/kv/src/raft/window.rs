//! Limits the bytes of snapshots that are on their way to a peer.
//!
//! Heartbeats and appends wait behind these bytes. So all transfers to a peer share one window, and no chunk is larger than it.
//! The window grows while chunks are acknowledged about as fast as the fastest one, and shrinks when they queue up.
//!
//! # Source
//!
//! The congestion window of LEDBAT, RFC 6817.

use std::cell::Cell;
use std::time::Duration;

use crate::knob;
use crate::step::Mutex;
use crate::step::channel::watch;

/// The congestion window of the transfers to one peer. It is dropped with the last of them.
pub(super) struct TransferWindow {
    bytes: Cell<usize>,
    /// The bytes that are sent and not acknowledged.
    in_flight: watch::Sender<usize>,
    /// The shortest time from a chunk to its acknowledgement.
    shortest: Cell<Option<Duration>>,
    /// Transfers take turns, so that small chunks do not starve a large one.
    turn: Mutex<()>,
}

/// Bytes of a window that a chunk occupies. They are freed when this is dropped.
pub(super) struct ChunkInFlight<'a> {
    window: &'a TransferWindow,
    bytes: usize,
}

impl TransferWindow {
    pub(super) fn new() -> Self {
        Self {
            bytes: Cell::new(knob::transfer_window_min()),
            in_flight: watch::channel(0).0,
            shortest: Cell::new(None),
            turn: Mutex::new(()),
        }
    }

    /// Returns the size for the next chunk.
    pub(super) fn chunk_bytes(&self) -> usize {
        self.bytes.get().min(knob::snapshot_chunk_bytes())
    }

    /// Returns the time after which an acknowledgement shows a queue.
    pub(super) fn expected_delay(&self) -> Duration {
        self.shortest.get().unwrap_or_default() * 3 / 2 + knob::transfer_queue_delay()
    }

    /// Waits until a chunk fits. Any chunk fits into an empty window.
    pub(super) async fn reserve(&self, bytes: usize) -> ChunkInFlight<'_> {
        let _turn = self.turn.lock().await;
        let fits = |in_flight: &usize| *in_flight == 0 || in_flight + bytes <= self.bytes.get();
        // This window holds the sender, so the channel stays open.
        let _ = self.in_flight.subscribe().wait_for(fits).await;
        self.change_in_flight(|in_flight| in_flight + bytes);
        ChunkInFlight { window: self, bytes }
    }

    fn change_in_flight(&self, change: impl FnOnce(usize) -> usize) {
        self.in_flight.send_if_modified(|in_flight| {
            *in_flight = change(*in_flight);
            true
        });
    }
}

impl ChunkInFlight<'_> {
    /// Adapts the window to the time that the chunk has taken.
    pub(super) fn acknowledged(self, delay: Duration) {
        let window = self.window;
        window.shortest.set(Some(window.shortest.get().map_or(delay, |known| known.min(delay))));
        let bytes = match delay <= window.expected_delay() {
            true => window.bytes.get() + self.bytes,
            false => window.bytes.get().saturating_sub(self.bytes / 2),
        };
        window.bytes.set(bytes.clamp(knob::transfer_window_min(), knob::transfer_window_max()));
    }
}

impl Drop for ChunkInFlight<'_> {
    fn drop(&mut self) {
        self.window.change_in_flight(|in_flight| in_flight - self.bytes);
    }
}
