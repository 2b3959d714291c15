//! Limits the bytes per second of all snapshots that a node sends. The heartbeats share their connections.

use std::cell::Cell;
use std::time::Duration;

use shardforge_base::time::Mono;
use shardforge_kv::knob;
use shardforge_kv::step::StepHandle;

/// Transfers take turns so often. So a small snapshot does not wait for whole chunks of others, and a new rate applies at once.
const PARTS_PER_S: u64 = 20;

/// A token bucket.
pub(in super::super) struct Pace {
    step: StepHandle,
    pub(in super::super) bytes_per_s: Cell<u64>,
    /// When the bytes so far would have been sent at the full rate.
    due: Cell<Mono>,
}

impl Pace {
    pub(in super::super) fn new(step: StepHandle, bytes_per_s: u64) -> Self {
        Self { step, bytes_per_s: Cell::new(bytes_per_s), due: Cell::default() }
    }

    /// Returns when so many bytes may be sent.
    pub(super) async fn admit(&self, bytes: usize) {
        let mut left = bytes as u64;
        while 0 < left {
            let now = self.step.now().mono;
            let rate = self.bytes_per_s.get().max(1);
            let part = left.min(rate.div_ceil(PARTS_PER_S));
            self.due.set(self.due.get().max(now) + Duration::from_micros(1_000_000 * part / rate));
            if let Some(wait) = self.due.get().since(now).checked_sub(knob::snapshot_burst()) {
                self.step.sleep(wait).await;
            }
            left -= part;
        }
    }
}
