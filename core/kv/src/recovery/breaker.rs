//! Circuit breaker for the calls to one node.
//!
//! A call that is not sent has a definite outcome, and its caller does not wait for a timeout.

use crate::knob;
use shardforge_base::time::Mono;

/// Closed while a node answers, open after several failures.
#[derive(Clone, Debug, Default)]
pub struct CircuitBreaker {
    failures: u32,
    next_probe: Mono,
}

impl CircuitBreaker {
    /// Closes the breaker.
    pub fn succeeded(&mut self) {
        self.failures = 0;
    }

    /// Counts a failure. Further failures of an open breaker do not delay its probe.
    pub fn failed(&mut self, now: Mono) {
        if !self.is_open() {
            self.failures += 1;
            self.next_probe = now + knob::breaker_probe_every();
        }
    }

    /// Whether calls are stopped.
    pub fn is_open(&self) -> bool {
        knob::breaker_failures_max() <= self.failures
    }

    /// Whether a call may be sent. If the breaker is open, that call is its probe.
    pub fn allows(&mut self, now: Mono) -> bool {
        if !self.is_open() {
            return true;
        }
        let is_due = self.next_probe <= now;
        if is_due {
            self.next_probe = now + knob::breaker_probe_every();
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_breaker_passes_one_probe_and_closes_with_an_answer() {
        let mut breaker = CircuitBreaker::default();
        let later = Mono::ZERO + knob::breaker_probe_every();
        for _ in 0..knob::breaker_failures_max() {
            assert!(breaker.allows(Mono::ZERO));
            breaker.failed(Mono::ZERO);
        }
        assert!(!breaker.allows(Mono::ZERO));
        breaker.failed(later);
        assert_eq!([breaker.allows(later), breaker.allows(later)], [true, false]);
        breaker.succeeded();
        assert!(breaker.allows(later));
    }
}
