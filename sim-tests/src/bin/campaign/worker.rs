//! A process that makes one run after another.
//!
//! A new process for each run would spend a sixth of its time in the kernel, which clears its memory. A worker reads the
//! arguments of `replay` from each line of its input, and writes a line with the outcome.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use clap::Parser;
use rustix::process::Signal;
use shardforge_core::probe;

use crate::case::{Outcome, Replay};
use crate::{Fallible, on_new_thread};

/// A worker ends after so many processor seconds, because runs leak memory.
const LIFE_SECONDS: f64 = 60.0;
/// Begins the failure of a run whose process has ended without an outcome.
pub(crate) const PROCESS: &str = "Process:";
/// Begins such a failure if a lack of memory can have caused it.
pub(crate) const ABORT: &str = "Process: ended with";

/// The command `worker`. Each run has a new thread, so it inherits no thread-local state.
pub(crate) fn serve() -> Fallible<bool> {
    for line in std::io::stdin().lines() {
        let replay = Replay::try_parse_from(line?.split(' '))?;
        probe::reset();
        on_new_thread(|| replay.run())?;
    }
    Ok(true)
}

pub(crate) struct Worker {
    child: Child,
    output: BufReader<ChildStdout>,
    left_s: f64,
}

impl Worker {
    pub(crate) fn start(program: &Path) -> Fallible<Self> {
        let mut command = Command::new(program);
        // Memory that a run returns to the kernel would only be cleared again.
        command.arg("worker").env("MIMALLOC_PURGE_DELAY", "-1").stderr(Stdio::null());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(child.stdout.take().ok_or("a worker has no output")?);
        Ok(Self { child, output, left_s: LIFE_SECONDS })
    }

    /// Makes a run within so many processor seconds. Also returns the worker if it can make another one.
    pub(crate) fn run(
        mut self,
        arguments: &str,
        seconds: u64,
    ) -> Fallible<(Outcome, Option<Self>)> {
        let mut line = String::new();
        let input = self.child.stdin.as_mut();
        writeln!(
            input.ok_or("a worker has no input")?,
            "replay {arguments} --limit {seconds} --json"
        )?;
        self.output.read_line(&mut line)?;
        if let Ok(outcome) = serde_json::from_str::<Outcome>(&line) {
            self.left_s -= outcome.processor_s;
            return Ok((outcome, (0.0 < self.left_s).then_some(self)));
        }
        if line.ends_with('\n') {
            self.child.kill()?;
            return Err(format!("the run {arguments} has printed {line}").into());
        }
        let status = self.child.wait()?;
        let (what, processor_s) = match status.signal().and_then(Signal::from_named_raw) {
            Some(Signal::XCPU) => {
                (format!("{PROCESS} no end within {seconds} processor seconds"), seconds as f64)
            }
            Some(Signal::INT | Signal::TERM | Signal::KILL | Signal::HUP) => {
                return Err(format!("the run {arguments} was stopped from outside").into());
            }
            Some(Signal::SEGV | Signal::BUS | Signal::ILL) => {
                (format!("{PROCESS} crashed with {status}"), 0.0)
            }
            _ => (format!("{ABORT} {status}"), 0.0),
        };
        Ok((Outcome { failure: Some(what), processor_s, ..Outcome::default() }, None))
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // This closes the input, which ends the process.
        let _ = self.child.wait();
    }
}
