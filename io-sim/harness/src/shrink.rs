//! Reduces a failed run to the parts that its failure needs (delta debugging).

use crate::finding::{Checker, Violation};
use crate::limits::drawn_limits;
use crate::optional_workloads::Extras;
use crate::scenario::{self, Run};
use crate::setup::make;

/// Most runs for one kind of part.
const RUNS_MAX: usize = 60;

/// Leaves out ever smaller groups of `parts`, as long as the run still fails.
fn reduce<R: Clone, T>(
    run: &mut R,
    mut parts: Vec<T>,
    remove: impl Fn(&mut R, &T),
    fails: impl Fn(&R) -> bool,
) {
    let mut size = parts.len();
    let mut at = 0;
    for _ in 0..RUNS_MAX {
        if parts.len() <= at {
            (size, at) = (size.min(2 * parts.len()) / 2, 0);
        }
        if size == 0 {
            return;
        }
        let mut smaller = run.clone();
        let group = at..parts.len().min(at + size);
        parts[group.clone()].iter().for_each(|part| remove(&mut smaller, part));
        if fails(&smaller) {
            *run = smaller;
            parts.drain(group);
        } else {
            at += size;
        }
    }
}

/// Returns a run with fewer workloads, drawn limits and faults, in which the same checker fails and `is_same` holds.
pub fn shrink(mut run: Run, checker: Checker, is_same: impl Fn(&Violation) -> bool) -> Run {
    // A contract fails without its faults too.
    if checker == Checker::Contract {
        return run;
    }
    let fails = |run: &Run| {
        // A command line cannot name an empty list of workloads.
        run.extras != Extras::These([].into())
            && scenario::run(run).is_err_and(|finding| {
                finding.violation.checker == checker && is_same(&finding.violation)
            })
    };
    // The workloads decide which faults exist, so they come first.
    let extras = Vec::from_iter(run.extras.of(run.seed));
    let without = |run: &mut Run, extra: &_| {
        run.extras = Extras::These(&run.extras.of(run.seed) - &[*extra].into());
    };
    reduce(&mut run, extras, without, fails);
    let limits = drawn_limits(&run).0.into_keys().map(str::to_owned).collect();
    reduce(&mut run, limits, |run, name| run.default_limits.extend([name.clone()]), fails);
    let faults =
        (0..).filter(|at| !run.skipped.contains(at)).take(make(&run).1.events.len()).collect();
    reduce(&mut run, faults, |run, at| run.skipped.extend([*at]), fails);
    run
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_needed_parts_remain() {
        let mut run = Vec::from_iter(0..37);
        let fails = |run: &Vec<u32>| run.contains(&3) && run.contains(&36);
        reduce(
            &mut run,
            Vec::from_iter(0..37),
            |run, part| run.retain(|kept_part| kept_part != part),
            fails,
        );
        assert_eq!(run, [3, 36]);
    }
}
