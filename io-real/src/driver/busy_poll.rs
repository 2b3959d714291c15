//! Adaptive busy polling: whether to poll the sockets for a moment before the thread blocks.
//!
//! A client or another node often answers a message within microseconds, and waking a blocked thread takes longer
//! than that. On a virtual machine with idle cores it was half of a short statement's latency. Polling goes on only
//! while it finds new requests, as with KVM's `halt_poll_ns`. A node that waits for a processor does not poll,
//! because that would use the time of its requests.

/// Polls before the thread blocks. They take about as long as a wake.
pub(super) const LOOKS: u32 = 96;
/// Upper bound of the credit: this many unsuccessful attempts in a row stop the polling.
const CREDIT_MAX: u32 = 8;
/// Without credit, one occasion in this many is tried.
const SKIPS: u32 = 32;

/// Decides whether to poll, from the results of earlier attempts.
#[derive(Debug)]
pub(super) struct BusyPoll {
    credit: u32,
    skipped: u32,
}

impl BusyPoll {
    /// Starts with credit for one attempt.
    pub(super) const fn new() -> Self {
        Self { credit: 1, skipped: 0 }
    }

    /// Whether to poll this time.
    pub(super) fn worthwhile(&mut self) -> bool {
        if 0 < self.credit {
            return true;
        }
        self.skipped = (self.skipped + 1) % SKIPS;
        self.skipped == 0
    }

    /// Records the result of an attempt: whether a request arrived.
    pub(super) fn learn(&mut self, came: bool) {
        self.credit =
            if came { (self.credit + 1).min(CREDIT_MAX) } else { self.credit.saturating_sub(1) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_success_one_occasion_in_many_is_tried() {
        let mut busy_poll = BusyPoll::new();
        let mut looked = 0;
        for _ in 0..1_000 {
            if busy_poll.worthwhile() {
                looked += 1;
                busy_poll.learn(false);
            }
        }
        assert_eq!(looked, 1 + 999 / SKIPS);
        while !busy_poll.worthwhile() {}
        busy_poll.learn(true);
        assert!(busy_poll.worthwhile(), "a success gives credit for another attempt");
    }

    #[test]
    fn polling_stops_only_after_several_failures() {
        let mut busy_poll = BusyPoll::new();
        (0..100).for_each(|_| busy_poll.learn(true));
        for _ in 0..CREDIT_MAX {
            assert!(busy_poll.worthwhile());
            busy_poll.learn(false);
        }
        assert!(!busy_poll.worthwhile());
    }
}
