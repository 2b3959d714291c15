//! Exchanges wall clocks with the other members, and finds the problems of clocks for the monitor.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use super::effect::{Counted, Effect};
use super::message::PeerMessage;
use super::shared::Shared;
use shardforge_base::id::{NodeId, SYSTEM_SHARD};
use shardforge_base::time::{Mono, Now};
use shardforge_kv::recovery::error::Problem;
use shardforge_kv::replica::clocks::{AGREEMENT_MS, MajorityClock, PeerClocks};
use shardforge_kv::replica::periods::LARGE_STEP_MS;

/// The alarm lasts so long after a step of this node's clock.
const STEP_ALARM: Duration = Duration::from_mins(10);
/// A difference must be found so often in a row, because delayed messages have old clocks.
const DIFFERENCE_TICKS: u32 = 8;

/// The clocks as one node sees them.
#[derive(Default)]
pub(super) struct ClockWatch {
    pub(super) peers: Rc<PeerClocks>,
    last_tick: Cell<Option<Now>>,
    /// The time and the size of the last step, in milliseconds.
    last_step: Cell<Option<(Mono, i64)>>,
    differing_ticks: Cell<u32>,
    /// The last values of the two metrics.
    published: Cell<[i64; 2]>,
}

/// Sends the wall clock of this node to another one.
pub(super) fn send(shared: &Shared, to: NodeId) {
    shared.send(to, &PeerMessage::Clock(shared.step.now().wall));
}

/// Updates the metrics, and returns the present problems.
pub(super) fn examine(shared: &Shared) -> Vec<(Problem, String)> {
    let watch = &shared.recovery.clocks;
    let now = shared.step.now();

    // Measure the clock of this node and the timestamps against the clock of the majority.
    let majority = watch.peers.majority(now);
    let confirmed_ms = majority.confirmed_ms();
    let clock_offset_ms =
        confirmed_ms.map_or(0, |clock_ms| difference(now.wall.unix_ms(), clock_ms));
    let timestamp_offset_ms =
        confirmed_ms.and_then(|clock_ms| timestamp_offset_ms(shared, clock_ms)).unwrap_or(0);
    let [clock_s, timestamps_s] = [clock_offset_ms / 1_000, timestamp_offset_ms / 1_000];
    if watch.published.replace([clock_s, timestamps_s]) != [clock_s, timestamps_s] {
        shared.outbox.push(Effect::Count(Counted::ClockOffsets(clock_s, timestamps_s)));
    }

    // A deviation of the clock is a problem only if it lasts for several ticks.
    let mut problems = Vec::new();
    let differs =
        majority == MajorityClock::Disputed || AGREEMENT_MS < clock_offset_ms.unsigned_abs();
    watch.differing_ticks.update(|ticks| if differs { ticks.saturating_add(1) } else { 0 });
    if DIFFERENCE_TICKS <= watch.differing_ticks.get() {
        let context = match confirmed_ms {
            Some(_) => format!(
                "the clock of {} deviates by {clock_s:+} s from the majority: correct it",
                shared.me()
            ),
            None => "no majority of the clocks agrees on a valid time: correct them".to_owned(),
        };
        problems.push((Problem::WrongClock, context));
    }
    if let Some(step_ms) = watch.recent_step_ms(now) {
        let context = format!("the clock of {} has jumped by {:+} s", shared.me(), step_ms / 1_000);
        problems.push((Problem::ClockStep, context));
    }
    if LARGE_STEP_MS <= timestamp_offset_ms.unsigned_abs() {
        let context = format!(
            "timestamps deviate by {timestamps_s:+} s from the clocks: see \"After a wrong clock\" in the guide to backups"
        );
        problems.push((Problem::TimestampOffset, context));
    }
    problems
}

/// Returns how far timestamps are ahead of the clocks, or `None` without a replica of the system shard.
fn timestamp_offset_ms(shared: &Shared, clock_ms: u64) -> Option<i64> {
    let period = shared.host(SYSTEM_SHARD)?.replica.machine().clock_history().present()?;
    Some(difference(period.physical_at(clock_ms)?, clock_ms))
}

fn difference(later_ms: u64, earlier_ms: u64) -> i64 {
    later_ms.cast_signed() - earlier_ms.cast_signed()
}

impl ClockWatch {
    /// Compares the wall clock with the monotonic one. Returns the size of the last step, unless it is old.
    fn recent_step_ms(&self, now: Now) -> Option<i64> {
        let before = self.last_tick.replace(Some(now))?;
        let passed_ms = now.mono.since(before.mono).as_millis() as u64;
        let step_ms = difference(now.wall.unix_ms(), before.wall.unix_ms() + passed_ms);
        // The speeds of the two clocks can differ.
        if AGREEMENT_MS + passed_ms / 10 < step_ms.unsigned_abs() {
            self.last_step.set(Some((now.mono, step_ms)));
        }
        let (stepped, step_ms) = self.last_step.get()?;
        (now.mono.since(stepped) < STEP_ALARM).then_some(step_ms)
    }
}
