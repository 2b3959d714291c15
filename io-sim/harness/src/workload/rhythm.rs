//! Common bursts: all clients of a run share a small number of transactions, and spend most of them around the faults.
//!
//! Each transaction takes a ticket. Tickets appear in bursts, and in some runs also at a low rate. Those that remain during
//! a failure cause a further burst at its end.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_io_sim::FaultPlan;

/// So many events of a plan get a burst, and so many bursts have a random time.
const AIMED_BURSTS: usize = 12;
const OTHER_BURSTS: usize = 3;
/// The probability of a run with five times the tickets.
const BUSY: f64 = 0.03;
/// The part of its ticket that a failed transaction returns.
const REFUND: f64 = 0.9;

/// The tickets of a run.
#[derive(Debug)]
pub struct Rhythm {
    start: Mono,
    /// The times of the bursts, in order.
    bursts: Vec<Mono>,
    per_burst: f64,
    per_second: f64,
    taken: Cell<f64>,
    rng: RefCell<Rng>,
}

impl Rhythm {
    /// Draws the bursts for a plan that begins at `start`, and whose faults end after `length`.
    pub fn draw(seed: u64, start: Mono, plan: &FaultPlan, length: Duration) -> Self {
        let mut rng = Rng::stream(seed, "rhythm");
        let mut events = Vec::from_iter(plan.events.iter().map(|(at, _)| *at));
        rng.shuffle(&mut events);
        let margin = Duration::from_millis(700);
        // The first bursts write the rows that the faults can damage.
        let mut times = vec![Duration::ZERO; 3];
        times.extend([length - margin, length + margin]);
        for at in events.into_iter().filter(|at| *at < length).take(AIMED_BURSTS) {
            let lead_us = 8_000 << rng.below(4);
            times.push(at.saturating_sub(Duration::from_micros(rng.below(lead_us))));
            // At this time a lease ends, or a new leader begins.
            times
                .extend(rng.chance(0.4).then(|| at + Duration::from_millis(rng.between(150, 900))));
        }
        times.extend((0..OTHER_BURSTS).map(|_| length.mul_f64(rng.unit())));
        times.sort_unstable();
        let tickets = rng.between(550, 650) * if rng.chance(BUSY) { 5 } else { 1 };
        Self {
            start,
            per_burst: tickets as f64 / times.len() as f64,
            per_second: [0.0, 1.0, 4.0][rng.below(3) as usize],
            bursts: times.into_iter().map(|time| start + time).collect(),
            taken: Cell::new(0.0),
            rng: RefCell::new(rng),
        }
    }

    /// Takes a ticket. If there is none, returns the time after which the client asks again.
    pub fn admit(&self, now: Mono) -> Option<Duration> {
        let begun = self.bursts.partition_point(|at| *at <= now);
        let steady = self.per_second * now.since(self.start).as_secs_f64();
        if self.taken.get() < self.per_burst * begun as f64 + steady {
            self.taken.set(self.taken.get() + 1.0);
            return None;
        }
        let mut rng = self.rng.borrow_mut();
        let next = self.bursts.get(begun).map_or(Duration::MAX, |at| at.since(now));
        Some(
            next.min(Duration::from_millis(rng.below(1_000)))
                + Duration::from_micros(rng.below(3_000)),
        )
    }

    /// Returns most of the ticket of a transaction that has failed.
    pub fn refund(&self) {
        self.taken.set(self.taken.get() - REFUND);
    }
}
