//! Draws the limits of a run: knobs of the core, and fields of its configuration.
//!
//! Each limit has a random stream of its own. So a new limit, or one that a shrinker resets, changes no other draw.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use shardforge_core::base::limit;
use shardforge_core::base::rng::Rng;
use shardforge_core::knob::{KNOB_BOUNDS, KNOBS, Knob, Knobs, UNIFORM_KNOBS};
use shardforge_io_sim::limits::{ConfigSetter, MachineLimits};
use shardforge_io_sim::{Cluster, FaultPlan};

use crate::finding::Violation;
use crate::optional_workloads::Extra;
use crate::scenario::Run;

/// The values of one limit in a run. The fourth machine has that of the first one.
const VARIANTS: usize = 3;
/// A seed draws one of these shares of all limits.
const SHARES: [f64; 4] = [0.05, 0.15, 0.3, 0.6];
/// With megabytes of rows, sizes and counts are at least this part of those in production. Smaller batches take minutes.
const LARGE_DATA_DIVISOR: u32 = 16;
/// The times after which a shard gives up a coordinator. Those below the interval of its reports are faults.
const PATIENCES: [&str; 2] = ["lock_keep", "outcome_report_timeout"];
/// The size of the largest commit that creates a schema.
const SCHEMA_BYTES: u32 = 40_000;
/// The time for those parts of a commit that are sent together, without faults.
const COMMIT_WAVE_MS: u32 = 5;
/// A wait for space in the log that a commit with parts of 100 bytes survives.
const SHORT_POLL_MS: u32 = 20;
/// Unless these limits are low, the outcome of a commit rarely stays unknown, and a frozen shard rarely thaws. This share of
/// the seeds has that.
const IMPATIENT: [&str; 3] = ["commit_timeout", "commit_resolve_time_min", "merge_freeze_max"];
const IMPATIENT_SHARE: f64 = 0.25;
/// Unless this limit is low, a retirement is rarely proposed again. This share of the seeds has that.
const HASTY_SPLIT: [&str; 1] = ["split_retire_timeout"];
const HASTY_SPLIT_SHARE: f64 = 0.5;
/// Few runs write enough to reach this limit of snapshots and repairs. This share of the seeds has its lowest value.
const SHORT_LOG: &str = "log_transfer_bytes";
const SHORT_LOG_SHARE: f64 = 0.2;
/// With these values, a caller gives up a request that waits to share a log entry. This share of the seeds has them.
const HASTY: [(&str, u32); 2] = [("attempt_timeout", 200), ("entry_sharing_wait", 400)];
const HASTY_SHARE: f64 = 0.08;

const fn size(name: &'static str, production: usize, range: RangeInclusive<u32>) -> Knob {
    Knob { name, is_time: false, production: production as u32, range, rounds: 0 }
}

const fn time(name: &'static str, production: u32, range: RangeInclusive<u32>) -> Knob {
    Knob { name, is_time: true, production, range, rounds: 0 }
}

fn ms(value: u32) -> Duration {
    Duration::from_millis(value.into())
}

/// The fields of the configuration. Workloads draw those of placement, of spills and of analytic queries.
#[rustfmt::skip]
const SETTINGS: &[(Knob, ConfigSetter)] = &[
    (time("election_timeout_ms", 200, 150..=800), |to, n| to.election_timeout_ms = n.into()),
    (time("heartbeat_interval_ms", 50, 25..=50), |to, n| to.heartbeat_interval_ms = n.into()),
    (time("liveness_timeout", 1_000, 600..=3_000), |to, n| to.liveness_timeout = ms(n)),
    (size("row_cache_bytes", 256 << 20, 4_000..=1_000_000), |to, n| to.row_cache_bytes = n as usize),
    (size("segment_bytes", 1 << 20, 32_768..=500_000), |to, n| to.segment_bytes = n.next_multiple_of(4_096).into()),
    (size("log_flush_bytes", 32 << 20, 1_000..=200_000), |to, n| to.log_flush_bytes = n as usize),
    (size("log_keep_entries", 1_000, 0..=100), |to, n| to.log_keep_entries = n.into()),
    (size("log_keep_bytes", limit::LOG_KEEP_BYTES_MAX, 100..=100_000), |to, n| to.log_keep_bytes = n as usize),
    (size("log_memory_bytes", limit::LOG_MEMORY_BYTES_MAX, 4_000..=400_000), |to, n| to.log_memory_bytes = n as usize),
    (size("log_transfer_bytes", limit::LOG_TRANSFER_BYTES_MAX, 20_000..=1_000_000), |to, n| to.log_transfer_bytes = n as usize),
    (time("flush_every", 60_000, 200..=10_000), |to, n| to.tuning.flush_every = ms(n)),
    (time("versions_ttl", 600_000, 0..=10_000), |to, n| to.versions_ttl = ms(n)),
    (size("versions_min", 1_000, 1..=100), |to, n| to.versions_min = n.into()),
    (size("plans_max", 4_096, 1..=32), |to, n| to.tuning.sql.plans_max = n as usize),
    (time("staleness_max", 300_000, 500..=15_000), |to, n| to.tuning.sql.staleness_max = ms(n)),
    (size("vector_bytes", 64 << 20, 1_000..=100_000), |to, n| to.tuning.sql.analytic.vector_bytes = n as usize),
];

/// The limits that a run changes, each with its values on the first three machines. Times are in milliseconds.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct DrawnLimits(pub BTreeMap<&'static str, [u32; VARIANTS]>);

impl fmt::Display for DrawnLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let each = self.0.iter().map(|(name, [a, b, c])| match a == b && b == c {
            true => format!("{name}={a}"),
            false => format!("{name}={a}/{b}/{c}"),
        });
        f.write_str(&Vec::from_iter(each).join(" "))
    }
}

impl DrawnLimits {
    fn values(&self, name: &str) -> [u32; VARIANTS] {
        self.0.get(name).copied().unwrap_or_else(|| {
            let knob = KNOBS.iter().find(|knob| knob.name == name);
            [knob.unwrap_or_else(|| panic!("{name} is no knob")).production; VARIANTS]
        })
    }

    fn lowest(&self, name: &str) -> u32 {
        self.values(name).into_iter().fold(u32::MAX, u32::min)
    }

    /// Lowers the knobs that are above their bounds.
    fn bounded(mut self) -> Self {
        for (name, percent, other) in KNOB_BOUNDS {
            let values = self.values(name);
            let bound = self.lowest(other) * percent / 100;
            if values.iter().any(|value| bound < *value) {
                self.0.insert(name, values.map(|value| value.min(bound)));
            }
        }
        self
    }

    /// Returns the limits for the time before and after the faults. No shard gives up a running transaction with them.
    pub(crate) fn calm(mut self) -> Self {
        self.0.retain(|name, _| !PATIENCES.contains(name));
        // The commit of a schema has hundreds of small parts. Few at a time, they outlast a low timeout in each attempt.
        let wave_bytes = self.lowest("commit_piece_bytes") * self.lowest("commit_parts_at_once");
        let schema_ms = SCHEMA_BYTES / wave_bytes * COMMIT_WAVE_MS;
        self.0.entry("commit_timeout").and_modify(|all| *all = all.map(|ms| ms.max(schema_ms)));
        let longest = Self::default().lowest("lock_renew_every");
        self.0.entry("lock_renew_every").and_modify(|all| *all = all.map(|ms| ms.min(longest)));
        self
    }

    pub(crate) fn of_machines(&self) -> Vec<MachineLimits> {
        (0..VARIANTS).filter(|_| !self.0.is_empty()).map(|at| self.of_machine(at)).collect()
    }

    fn of_machine(&self, at: usize) -> MachineLimits {
        let value = |knob: &Knob| self.0.get(knob.name).map(|values| values[at]);
        MachineLimits {
            knobs: Knobs::from_fn(|knob| value(knob).unwrap_or(knob.production)),
            settings: SETTINGS
                .iter()
                .filter_map(|(knob, set)| Some((*set, value(knob)?)))
                .collect(),
        }
    }
}

/// Draws an end of the range, or a number within it. Each number of binary digits is equally likely.
fn draw_value(rng: &mut Rng, range: &RangeInclusive<u32>) -> u32 {
    let low = *range.start();
    let high = *range.end();
    match rng.below(8) {
        0..=2 => low,
        3 => high,
        _ => {
            let least = 1_u64 << rng.between(low.max(1).ilog2().into(), high.ilog2().into());
            rng.between(least.max(low.into()), (2 * least - 1).min(high.into())) as u32
        }
    }
}

/// Whether a seed can draw a limit with this name.
pub fn is_limit(name: &str) -> bool {
    KNOBS.iter().chain(SETTINGS.iter().map(|(knob, _)| knob)).any(|knob| knob.name == name)
}

/// Returns the limits that a run changes. One of [`Run::default_limits`] is among them only if a bound lowers it.
pub fn drawn_limits(run: &Run) -> DrawnLimits {
    let extras = run.extras.of(run.seed);
    let mut drawn = DrawnLimits::default();
    if !extras.contains(&Extra::Limits) || run.named.is_some() || run.application.is_some() {
        return drawn;
    }
    let has_large_data = extras.contains(&Extra::Large) || extras.contains(&Extra::Heavy);
    let share = SHARES[Rng::stream(run.seed, "share of limits").below(4) as usize];

    // Each limit has its own random stream, so that the draws do not depend on each other.
    for knob in KNOBS.iter().chain(SETTINGS.iter().map(|(knob, _)| knob)) {
        let mut rng = Rng::stream(run.seed, &format!("limit {}", knob.name));
        if !rng.chance(share) || run.default_limits.contains(knob.name) {
            continue;
        }
        let is_raised = has_large_data && !knob.is_time;
        let least = if is_raised { knob.production / LARGE_DATA_DIVISOR } else { 0 };
        let values = [(); VARIANTS].map(|()| draw_value(&mut rng, &knob.range).max(least));
        let is_uniform = rng.chance(0.5) || UNIFORM_KNOBS.contains(&knob.name);
        drawn.0.insert(knob.name, if is_uniform { [values[0]; VARIANTS] } else { values });
    }

    // In some runs, set whole groups of related limits to low values.
    for (stream, names, share) in [
        ("impatient commits", &IMPATIENT[..], IMPATIENT_SHARE),
        ("hasty splits", &HASTY_SPLIT[..], HASTY_SPLIT_SHARE),
    ] {
        let is_low = Rng::stream(run.seed, stream).chance(share);
        let chosen = KNOBS.iter().filter(|knob| {
            is_low && names.contains(&knob.name) && !run.default_limits.contains(knob.name)
        });
        drawn.0.extend(chosen.map(|knob| (knob.name, [*knob.range.start(); VARIANTS])));
    }
    if Rng::stream(run.seed, "short log").chance(SHORT_LOG_SHARE)
        && !has_large_data
        && !run.default_limits.contains(SHORT_LOG)
    {
        let chosen = SETTINGS.iter().filter(|(knob, _)| knob.name == SHORT_LOG);
        drawn.0.extend(chosen.map(|(knob, _)| (knob.name, [*knob.range.start(); VARIANTS])));
    }
    if Rng::stream(run.seed, "hasty callers").chance(HASTY_SHARE) {
        let chosen = HASTY.into_iter().filter(|limit| !run.default_limits.contains(limit.0));
        drawn.0.extend(chosen.map(|(name, value)| (name, [value; VARIANTS])));
    }
    // A small log takes few parts between two polls. With slow polls, no attempt of a commit ends in time.
    if ["commit_piece_bytes", "log_memory_bytes"].iter().all(|name| drawn.0.contains_key(name))
        && let Some(values) = drawn.0.get_mut("durable_poll_every")
    {
        *values = values.map(|ms| ms.min(SHORT_POLL_MS));
    }
    drawn.bounded()
}

/// Gives the machines of a run their limits.
pub(crate) fn apply(run: &Run, cluster: &mut Cluster, plan: &mut FaultPlan) {
    let drawn = drawn_limits(run).calm();
    if !drawn.0.is_empty() {
        cluster.limits = drawn.of_machines();
        // The time to install a chunk depends on its size.
        plan.store_times.install /=
            limit::SNAPSHOT_CHUNK_BYTES as u32 / drawn.lowest("snapshot_chunk_bytes");
    }
}

/// Adds the limits of a run to its violation, as a last line.
pub(crate) fn reported(run: &Run, mut violation: Violation) -> Violation {
    let drawn = drawn_limits(run);
    if !drawn.0.is_empty() {
        violation.what += &format!("\nlimits: {drawn}");
    }
    violation
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Depth;

    #[test]
    fn production_and_all_draws_keep_the_relations() {
        assert_eq!(DrawnLimits::default().bounded(), DrawnLimits::default());
        for seed in 0..300 {
            let drawn = drawn_limits(&Run::of(seed, Depth::Everything));
            assert_eq!(drawn.clone().bounded(), drawn);
            for name in UNIFORM_KNOBS {
                assert_eq!(drawn.values(name), [drawn.lowest(name); VARIANTS]);
            }
        }
    }

    #[test]
    fn the_relations_hold_at_any_delay() {
        let rounds =
            |name: &str| KNOBS.iter().find(|knob| knob.name == name).map(|knob| knob.rounds);
        for (name, percent, other) in KNOB_BOUNDS {
            assert!(
                rounds(name).map(|count| 100 * count) <= rounds(other).map(|count| percent * count),
                "{name}"
            );
        }
        assert!(UNIFORM_KNOBS.iter().all(|name| rounds(name) == Some(0)));
    }

    #[test]
    fn a_reset_changes_no_other_limit() {
        for seed in 0..50 {
            let mut run = Run::of(seed, Depth::Everything);
            let mut drawn = drawn_limits(&run);
            drawn.0.remove("lock_keep");
            run.default_limits.insert("lock_keep".to_owned());
            assert_eq!(drawn_limits(&run), drawn);
        }
    }
}
