//! Shows a run to people: as text, and as one HTML page that needs no other file.

use std::fmt;

use shardforge_io_sim::film::Film;

use crate::finding::Oracle;
use crate::scenario;
use crate::scenario::{Report, Run, make};

/// Most runs that the search for a smaller schedule makes.
const RUNS_MAX: usize = 60;

/// The result of a run. For a failure it is the run with the fewest faults that fails in the same way.
pub struct Shown {
    title: String,
    /// What a checker has found.
    pub failure: Option<String>,
    summary: Vec<String>,
    /// The faults, with their times after the start of the clients.
    pub schedule: Vec<String>,
    film: Film,
}

/// Leaves out ever smaller groups of faults, as long as the same checker fails (delta debugging).
fn shrink(mut run: Run, oracle: Oracle) -> Run {
    let count = make(&run).1.events.len();
    let (mut size, mut runs) = (count, 0);
    // A contract fails without its faults too.
    while 0 < size && oracle != Oracle::Contract {
        let kept: Vec<usize> = (0..count).filter(|at| !run.skipped.contains(at)).collect();
        for group in kept.chunks(size).take(RUNS_MAX - runs) {
            let mut smaller = run.clone();
            smaller.skipped.extend(group);
            runs += 1;
            if scenario::run(&smaller).is_err_and(|finding| finding.violation.oracle == oracle) {
                run = smaller;
            }
        }
        size /= 2;
    }
    run
}

impl Shown {
    /// Shows a run that has passed.
    pub fn of_report(run: &Run, report: Report) -> Self {
        let title = format!(
            "Seed {}. {}",
            run.seed,
            run.named.as_ref().map_or("Random faults.", |named| &named.title)
        );
        let schedule = make(run)
            .1
            .events
            .iter()
            .map(|(at, fault)| format!("{:6.3} s  {fault}", at.as_secs_f64()))
            .collect();
        let mut summary = report.summary;
        if 0 < report.committed {
            summary.push(format!(
                "{} checked transactions in {:.0} simulated s",
                report.committed, report.simulated_s
            ));
        }
        Self { title, failure: None, summary, schedule, film: report.film.unwrap_or_default() }
    }

    /// Shrinks and shows a run in which this checker has found something.
    pub fn of_failure(run: &Run, oracle: Oracle) -> Self {
        let run = Run { film: true, ..shrink(run.clone(), oracle) };
        let finding = scenario::run(&run).expect_err("the same seed gives the same run");
        let summary = vec![format!(
            "found at {}; {} faults were not needed for it",
            finding.at,
            run.skipped.len()
        )];
        Self {
            failure: Some(finding.violation.to_string()),
            ..Self::of_report(&run, Report { summary, film: finding.film, ..Report::default() })
        }
    }

    /// The page.
    pub fn html(&self) -> String {
        let Self { title, failure, summary, schedule, film } = self;
        let data = serde_json::json!({
            "title": title, "failure": failure, "summary": summary, "schedule": schedule,
            "notes": film.notes, "frames": film.frames, "nodes": film.nodes, "statements": film.statements,
        });
        include_str!("page.html").replace("RUN_AS_JSON", &data.to_string().replace('<', "\\u003c"))
    }
}

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.title)?;
        self.schedule.iter().try_for_each(|line| writeln!(f, "  {line}"))?;
        self.summary.iter().try_for_each(|line| writeln!(f, "{line}"))?;
        match &self.failure {
            Some(failure) => writeln!(f, "FAILED: {failure}"),
            None => writeln!(f, "no anomaly"),
        }
    }
}
