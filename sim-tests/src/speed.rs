//! Measures how much faster than real time the simulator runs on one thread.
//!
//! Runs in which clients commit little are fast but not representative. Only seeds with enough acknowledged
//! transactions per simulated second count. The result is their median.

use std::time::Instant;

use crate::optional_workloads::Extras;
use crate::scenario::{Depth, Report, Run, run};

/// Seeds with fewer acknowledged transactions per simulated second are not counted.
pub const COMMITS_MIN: f64 = 200.0;
/// The number of seeds to try for each one that should count. It bounds the search if the cluster commits
/// little.
const TRIES: u64 = 20;

/// The speed of one run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Speed {
    /// The seed.
    pub seed: u64,
    /// Simulated seconds per real second, including all checkers.
    pub times: f64,
    /// Acknowledged transactions per simulated second.
    pub commits_s: f64,
    /// Inputs handled by nodes, per simulated second.
    pub inputs_s: f64,
}

impl Speed {
    fn of(seed: u64, report: &Report, real_s: f64) -> Self {
        let a_second = |count: f64| count / report.simulated_s;
        Self {
            seed,
            times: report.simulated_s / real_s,
            commits_s: a_second(report.committed as f64),
            inputs_s: a_second(report.inputs as f64),
        }
    }
}

/// Runs seeds without planted bugs, from `base` on, until `wanted` of them count. Returns the one with the
/// median speed. Returns `None` if a checker reports a violation or if too few seeds count.
pub fn measure(
    base: u64,
    wanted: u64,
    extras: &Extras,
    mut on_result: impl FnMut(&Speed),
) -> Option<Speed> {
    let mut counted = Vec::new();
    for seed in base..base + TRIES * wanted {
        let began = Instant::now();
        let extras = extras.clone();
        let report = run(&Run { extras, ..Run::of(seed, Depth::Everything) }).ok()?;
        let speed = Speed::of(seed, &report, began.elapsed().as_secs_f64());
        if speed.commits_s < COMMITS_MIN {
            continue;
        }
        on_result(&speed);
        counted.push(speed);
        if counted.len() as u64 == wanted {
            return Some(median(counted));
        }
    }
    None
}

/// Returns the run with the median speed; of an even number the slower of the two.
fn median(mut speeds: Vec<Speed>) -> Speed {
    speeds.sort_by(|a, b| a.times.total_cmp(&b.times));
    speeds[(speeds.len() - 1) / 2]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_figure_is_the_median_and_not_the_best() {
        let report = Report { simulated_s: 30.0, committed: 6_000, ..Report::default() };
        let speeds = [0.5, 3.0, 1.0, 2.0].map(|real_s| Speed::of(1, &report, real_s));
        let middle = median(speeds.to_vec());
        assert!((middle.times - 15.0).abs() < 1e-9, "{middle:?}");
        assert!((middle.commits_s - 200.0).abs() < 1e-9, "{middle:?}");
    }
}
