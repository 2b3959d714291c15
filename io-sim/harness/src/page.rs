//! Shows a run to people: as text, and as one HTML page that needs no other file.

use std::fmt;
use std::time::Duration;

use shardforge_io_sim::Fault;
use shardforge_io_sim::recording::Recording;

use crate::finding::Checker;
use crate::scenario;
use crate::scenario::{Report, Run};
use crate::setup::make;
use crate::shrink::shrink;

/// The result of a run. For a failure it is the run with the fewest faults that fails in the same way.
pub struct Shown {
    title: String,
    /// What a checker has found.
    pub failure: Option<String>,
    summary: Vec<String>,
    /// The faults that last for the whole run.
    conditions: Vec<String>,
    /// The command that repeats the run.
    pub replay: Option<String>,
    /// The faults, with their times after the start of the clients, which is shortly after that of the run.
    pub schedule: Vec<String>,
    recording: Recording,
}

/// Returns a line of the trace as the page shows it. Faults have a list of their own, and single calls are left out.
fn readable(at: u64, note: &str) -> Option<(u64, String)> {
    if note.starts_with("fault: ") || note.starts_with("caller ") {
        return None;
    }
    let text = match note.split_once(" halts: ") {
        Some((node, reason)) => {
            let quoted = reason.split_once("(\"").map(|(_, text)| text.trim_end_matches("\")"));
            format!("{node} stops: {}", quoted.unwrap_or("it is drained"))
        }
        None => note.replace("serving=true", "serves").replace("serving=false", "does not serve"),
    };
    Some((at, text))
}

impl Shown {
    /// Shows a run that has passed.
    pub fn of_report(run: &Run, report: Report) -> Self {
        let title = format!(
            "Seed {}. {}",
            run.seed,
            run.named.as_ref().map_or("Random faults.", |named| &named.title)
        );
        let plan = make(run).1;
        let line = |(at, fault): &(Duration, Fault)| {
            format!("{:6.3} s  {}", at.as_secs_f64(), fault.sentence())
        };
        let schedule = plan.events.iter().map(line).collect();
        let conditions = plan.conditions();
        let mut summary = report.summary;
        if 0 < report.committed {
            summary.push(format!(
                "{} checked transactions in {:.0} simulated s",
                report.committed, report.simulated_s
            ));
        }
        let recording = report.recording.unwrap_or_default();
        Self { title, failure: None, summary, conditions, replay: None, schedule, recording }
    }

    /// Shrinks and shows a run in which this checker has found something.
    pub fn of_failure(run: &Run, checker: Checker) -> Self {
        let run = Run { recording: true, ..shrink(run.clone(), checker, |_| true) };
        let finding = scenario::run(&run).expect_err("the same seed gives the same run");
        Self::of_finding(&run, *finding)
    }

    /// Shows a run that has failed.
    pub fn of_finding(run: &Run, finding: scenario::Finding) -> Self {
        let checker = finding.violation.checker;
        let at = finding.at.0 as f64 / 1e9;
        let dropped = run.skipped.len();
        let summary = vec![match make(run).1.events.len() {
            0 => format!("Found after {at:.3} s. It needs no scheduled fault."),
            _ if dropped == 0 => format!("Found after {at:.3} s."),
            _ => format!("Found after {at:.3} s. {dropped} other faults were not needed for it."),
        }];
        let what = &finding.violation.what;
        let failure = match checker {
            Checker::Answers if run.application.is_some() => what.clone(),
            Checker::Contract => format!("the scenario's contract is broken: {what}"),
            _ if let Some(bug) = shardforge_core::probe::planted_bug() => {
                format!("the checker {checker} has failed with the planted bug B{bug:02}: {what}")
            }
            _ => format!("the checker {checker} has found a defect of ShardForge: {what}"),
        };
        Self {
            failure: Some(failure),
            ..Self::of_report(
                run,
                Report { summary, recording: finding.recording, ..Report::default() },
            )
        }
    }

    /// The page.
    pub fn html(&self) -> String {
        let Self { title, failure, summary, conditions, replay, schedule, recording } = self;
        let data = serde_json::json!({
            "title": title, "failure": failure, "summary": summary, "schedule": schedule,
            "conditions": conditions, "replay": replay, "faults": recording.faults,
            "notes": recording.notes.iter().filter_map(|(at, note)| readable(*at, note)).collect::<Vec<_>>(), "frames": recording.frames, "nodes": recording.nodes, "statements": recording.statements,
        });
        include_str!("page.html").replace("RUN_AS_JSON", &data.to_string().replace('<', "\\u003c"))
    }
}

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.title)?;
        self.conditions.iter().try_for_each(|line| writeln!(f, "  all along {line}"))?;
        self.schedule.iter().try_for_each(|line| writeln!(f, "  {line}"))?;
        self.summary.iter().try_for_each(|line| writeln!(f, "{line}"))?;
        match &self.failure {
            Some(failure) => writeln!(f, "FAILED: {failure}")?,
            None => writeln!(f, "no anomaly")?,
        }
        self.replay.iter().try_for_each(|command| writeln!(f, "To replay it: {command}"))
    }
}
