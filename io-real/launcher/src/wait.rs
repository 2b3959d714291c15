//! Waits for conditions and for programs. The limits end a test that hangs. They are too long to measure speed.

use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

const LIMIT: Duration = Duration::from_secs(180);
/// Time limit for a program, a statement, or work that grows with the data.
pub const LONG_LIMIT: Duration = Duration::from_secs(900);

/// Returns the time until a condition holds. Panics after three minutes.
#[track_caller]
pub fn until(condition: impl FnMut() -> bool) -> Duration {
    until_within(LIMIT, condition)
}

/// Returns the time until a condition holds. Panics after `limit`.
#[track_caller]
pub fn until_within(limit: Duration, mut condition: impl FnMut() -> bool) -> Duration {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < limit, "the condition does not hold after {limit:?}");
        // Many conditions start a process. The pause grows, so that they leave the processor to the nodes.
        let pause = began.elapsed() / 25;
        thread::sleep(pause.clamp(Duration::from_millis(10), Duration::from_millis(500)));
    }
    began.elapsed()
}

/// The result of a program.
#[derive(Debug)]
pub struct Finished {
    /// The exit code. `None` after a signal.
    pub code: Option<i32>,
    /// The standard output.
    pub stdout: String,
    /// The standard error.
    pub stderr: String,
}

impl Finished {
    /// Returns both outputs, without white space at the ends.
    pub fn text(&self) -> String {
        format!("{}{}", self.stdout, self.stderr).trim().to_owned()
    }

    /// Returns [`Self::text`]. Panics if the exit code differs.
    #[track_caller]
    pub fn exits(&self, code: i32) -> String {
        assert_eq!(self.code, Some(code), "{}", self.text());
        self.text()
    }
}

/// Runs a program to its end. Kills it and panics after [`LONG_LIMIT`].
pub trait Finish {
    /// Runs the program with a standard input.
    fn feed(&mut self, input: &str) -> Finished;

    /// Runs the program without input.
    #[track_caller]
    fn finish(&mut self) -> Finished {
        self.feed("")
    }
}

impl Finish for Command {
    #[track_caller]
    fn feed(&mut self, input: &str) -> Finished {
        self.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = self.spawn().unwrap_or_else(|error| panic!("{self:?}: {error}"));
        let pid = Pid::from_child(&child);
        let input = input.to_owned();
        let mut stdin = child.stdin.take().expect("the input is a pipe");
        let (sender, result) = mpsc::channel();
        thread::spawn(move || stdin.write_all(input.as_bytes()));
        thread::spawn(move || sender.send(child.wait_with_output()));
        let Ok(Ok(output)) = result.recv_timeout(LONG_LIMIT) else {
            let _ = kill_process(pid, Signal::KILL);
            panic!("{self:?} does not end");
        };
        let [stdout, stderr] = [output.stdout, output.stderr]
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        Finished { code: output.status.code(), stdout, stderr }
    }
}
