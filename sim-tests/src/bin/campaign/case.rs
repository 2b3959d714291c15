//! One run: its arguments, its outcome, and the command `replay`, which makes it in this process.

use std::collections::BTreeSet;
use std::path::PathBuf;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use shardforge_core::probe;
use shardforge_harness::finding::Checker;
use shardforge_harness::optional_workloads::Extras;
use shardforge_harness::page::Shown;
use shardforge_harness::scenario::{self, Depth, Run};
use shardforge_harness::shrink::shrink;

use crate::Fallible;
use crate::probes::ProbeSet;

/// The memory of a run of a campaign. A mutant can allocate without end.
const MEMORY_BYTES_MAX: u64 = 8 << 30;

/// All that decides a run.
#[derive(Clone, Debug, Default, PartialEq, clap::Parser)]
pub(crate) struct Case {
    /// It decides the cluster, the workloads, the limits and the faults.
    pub(crate) seed: u64,
    /// The workloads, such as `light,splits`. Without it the seed draws them.
    #[arg(long, value_parser = workload_names)]
    pub(crate) extras: Option<String>,
    /// Keeps the configuration and the faults of the seed, and draws other delays.
    #[arg(long)]
    pub(crate) variant: Option<u32>,
    /// The positions of faults to leave out.
    #[arg(long, value_delimiter = ',')]
    pub(crate) skip: Vec<usize>,
    /// Drawn limits that keep the values of production.
    #[arg(long, value_delimiter = ',', value_parser = limit_name)]
    pub(crate) reset: Vec<String>,
    /// Checkers that do not end the run.
    #[arg(long, value_delimiter = ',', value_parser = checker)]
    pub(crate) mute: Vec<Checker>,
    /// Planted bugs, such as B07.
    #[arg(long, value_delimiter = ',', value_parser = crate::planted::bug_number)]
    pub(crate) bug: Vec<u16>,
    /// The numbers of mutants in this build.
    #[arg(long, value_delimiter = ',')]
    pub(crate) mutant: Vec<u16>,
}

pub(crate) fn workload_names(text: &str) -> Result<String, &'static str> {
    Extras::parse(text)
        .map(|_| text.to_owned())
        .ok_or("docs/internals/simulation.md lists the workloads")
}

fn limit_name(name: &str) -> Result<String, &'static str> {
    shardforge_harness::limits::is_limit(name)
        .then(|| name.to_owned())
        .ok_or("no limit has this name")
}

fn checker(name: &str) -> Result<Checker, &'static str> {
    Checker::ALL
        .into_iter()
        .find(|checker| checker.to_string() == name)
        .ok_or("no checker has this name")
}

pub(crate) fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(",")
}

impl Case {
    /// Returns the arguments of `replay`, separated by blanks.
    pub(crate) fn arguments(&self) -> String {
        let flags = [
            ("extras", list(&self.extras)),
            ("variant", list(self.variant)),
            ("skip", list(&self.skip)),
            ("reset", list(&self.reset)),
            ("mute", list(&self.mute)),
            ("bug", list(&self.bug)),
            ("mutant", list(&self.mutant)),
        ];
        let given = flags.iter().filter(|(_, value)| !value.is_empty());
        given.fold(self.seed.to_string(), |text, (name, value)| format!("{text} --{name} {value}"))
    }

    /// Returns the command that repeats the run.
    pub(crate) fn command(&self) -> String {
        let build = if self.mutant.is_empty() { "" } else { " --probes" };
        format!("scripts/campaign.sh{build} replay {}", self.arguments())
    }

    fn to_run(&self) -> Run {
        Run {
            extras: self.extras.as_deref().and_then(Extras::parse).unwrap_or(Extras::Drawn),
            variant: self.variant.unwrap_or(0),
            skipped: self.skip.iter().copied().collect(),
            default_limits: self.reset.iter().cloned().collect(),
            muted: self.mute.iter().copied().collect(),
            ..Run::of(self.seed, Depth::Everything)
        }
    }

    fn shrunk_to(&self, run: &Run) -> Self {
        let extras = match &run.extras {
            Extras::None => self.extras.clone(),
            extras => Some(list(
                extras.of(run.seed).iter().map(|extra| format!("{extra:?}").to_lowercase()),
            )),
        };
        let reset = run.default_limits.iter().cloned().collect();
        Self { extras, reset, skip: run.skipped.iter().copied().collect(), ..self.clone() }
    }
}

/// The result of a run.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)] // a damaged name must not turn `failure` into `None`
pub(crate) struct Outcome {
    /// The checker and its message.
    pub(crate) failure: Option<String>,
    pub(crate) processor_s: f64,
    pub(crate) simulated_s: f64,
    pub(crate) committed: usize,
    /// Histories for which the search of the model has reached its limit.
    pub(crate) undecided: usize,
    pub(crate) trace_hash: u64,
    pub(crate) marks: BTreeSet<String>,
    pub(crate) probes: ProbeSet,
}

impl Outcome {
    pub(crate) fn fails_with(&self, start: &str) -> bool {
        self.failure.as_ref().is_some_and(|what| what.starts_with(start))
    }
}

/// Returns the checker and the first words of a failure, without those that contain a number.
pub(crate) fn cause(failure: &str) -> String {
    let line = failure.lines().next().unwrap_or_default();
    let words = line.split_whitespace().filter(|word| !word.contains(char::is_numeric));
    Vec::from_iter(words.take(8)).join(" ")
}

#[derive(clap::Parser)]
pub(crate) struct Replay {
    #[command(flatten)]
    case: Case,
    /// Reduces a failed run to the workloads, limits and faults that it needs.
    #[arg(long)]
    shrink: bool,
    /// Writes a page that shows the run.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Writes the trace.
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Ends the process after this much processor time, and limits its memory.
    #[arg(long, value_name = "SECONDS")]
    limit: Option<u64>,
    /// Prints the outcome as JSON.
    #[arg(long, conflicts_with_all = ["shrink", "html", "trace"])]
    json: bool,
}

/// Returns the processor time that this process has used.
fn used_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

fn limit_process(more_seconds: u64) -> Fallible<()> {
    let seconds = more_seconds.saturating_add(used_seconds().ceil() as u64);
    for (resource, most) in
        [(Resource::Cpu, seconds), (Resource::Data, MEMORY_BYTES_MAX), (Resource::Core, 0)]
    {
        let old = getrlimit(resource);
        setrlimit(
            resource,
            Rlimit { current: Some(old.maximum.unwrap_or(most).min(most)), ..old },
        )?;
    }
    Ok(())
}

impl Replay {
    fn outcome(&self) -> Outcome {
        let began = used_seconds();
        let mut outcome = match scenario::run(&self.case.to_run()) {
            Ok(report) => Outcome {
                simulated_s: report.simulated_s,
                committed: report.committed,
                trace_hash: report.trace.0,
                undecided: report.undecided,
                marks: report.marks.into_keys().map(str::to_owned).collect(),
                ..Outcome::default()
            },
            Err(finding) => {
                let text = finding.violation.to_string();
                let line =
                    text.chars().take_while(|character| *character != '\n').take(300).collect();
                Outcome { failure: Some(line), ..Outcome::default() }
            }
        };
        if self.case.mutant.is_empty() && self.case.bug.is_empty() {
            outcome.probes = probe::reached().collect();
        }
        Outcome { processor_s: used_seconds() - began, ..outcome }
    }

    pub(crate) fn run(self) -> Fallible<bool> {
        self.limit.map(limit_process).transpose()?;
        if !self.case.mutant.is_empty() {
            crate::probes::required()?;
            self.case.mutant.iter().copied().for_each(probe::mutate);
        }
        self.case.bug.iter().copied().map(probe::of_bug).for_each(probe::mutate);
        let mut run = self.case.to_run();
        if let Some(at) = run.skipped.last()
            && let faults = run.fault_count()
            && faults <= *at
        {
            return Err(format!("--skip {at}: the run has {faults} faults, numbered from 0").into());
        }
        if self.json {
            let outcome = self.outcome();
            println!("{}", serde_json::to_string(&outcome)?);
            return Ok(outcome.failure.is_none());
        }
        for path in self.trace.iter().chain(&self.html) {
            std::fs::write(path, "").map_err(|error| format!("{}: {error}", path.display()))?;
        }
        if self.shrink
            && let Err(finding) = scenario::run(&run)
        {
            let wanted = cause(&finding.violation.to_string());
            run = shrink(run, finding.violation.checker, |violation| {
                cause(&violation.to_string()) == wanted
            });
        }
        (run.record, run.recording) = (self.trace.is_some(), self.html.is_some());
        let result = scenario::run(&run);
        if let Some(path) = &self.trace {
            let lines =
                result.as_ref().map_or_else(|finding| &finding.lines, |report| &report.lines);
            std::fs::write(path, lines.join("\n"))?;
        }
        let mut shown = match result {
            Ok(report) => Shown::of_report(&run, report),
            Err(finding) => Shown::of_finding(&run, *finding),
        };
        shown.replay = Some(self.case.shrunk_to(&run).command());
        self.html.map(|path| std::fs::write(path, shown.html())).transpose()?;
        print!("{shown}");
        Ok(shown.failure.is_none())
    }
}
