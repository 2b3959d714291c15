//! Makes the runs in other processes, and keeps the outcomes in a journal.
//!
//! A run that loops or overflows its stack ends only its process. A command that is started again reads the outcomes from the
//! journal, so it reaches the place of its interruption at once.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Seek, Write};
use std::num::NonZero;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Instant;

use shardforge_core::base::map::stable_hash;

use crate::Fallible;
use crate::case::{Case, Outcome};
use crate::worker::{ABORT, PROCESS, Worker};

/// The processor seconds after which a run counts as endless.
const RUN_SECONDS_MAX: u64 = 300;
/// Progress is printed after so many seeds.
const PROGRESS_EVERY: usize = 20;

/// Prints how many seeds have run.
pub(crate) struct Progress {
    began: Instant,
    done: AtomicUsize,
    seeds: usize,
}

impl Progress {
    pub(crate) fn of(seeds: usize) -> Self {
        Self { began: Instant::now(), done: AtomicUsize::new(0), seeds }
    }

    pub(crate) fn count(&self) {
        let done = self.done.fetch_add(1, Relaxed) + 1;
        if done.is_multiple_of(PROGRESS_EVERY) {
            eprintln!("{done} of {} seeds after {} s", self.seeds, self.began.elapsed().as_secs());
        }
    }
}

pub(crate) struct Runner {
    /// A copy of this program. A build may replace the original during a campaign.
    program: PathBuf,
    pub(crate) jobs: NonZero<usize>,
    /// Each line has the arguments of a run, a tab, and its outcome.
    journal: File,
    /// The offsets and lengths of the outcomes in the journal.
    known: Mutex<BTreeMap<String, (u64, usize)>>,
    /// At most one for each job.
    idle: Mutex<Vec<Worker>>,
}

impl Runner {
    /// Opens the journal of this build in `folder`.
    pub(crate) fn open(folder: &Path, jobs: NonZero<usize>) -> Fallible<Self> {
        let original = fs::read(std::env::current_exe()?)?;
        let build = folder.join(format!("build-{:016x}", stable_hash(&original)));
        fs::create_dir_all(&build).map_err(|error| format!("{}: {error}", folder.display()))?;
        let program = build.join("campaign");
        // The crash of a damaged copy would count as the failure of a run.
        if !fs::read(&program).is_ok_and(|copy| copy == original) {
            let copy = build.join(std::process::id().to_string());
            fs::write(&copy, original)?;
            fs::set_permissions(&copy, fs::Permissions::from_mode(0o755))?;
            fs::rename(copy, &program)?;
        }
        let journal =
            File::options().create(true).read(true).append(true).open(build.join("runs.tsv"))?;
        let mut known = BTreeMap::new();
        let mut offset = 0;
        for line in BufReader::new(&journal).split(b'\n') {
            let line = line?;
            if let Some((arguments, outcome)) = str::from_utf8(&line).unwrap_or("").split_once('\t')
            {
                known.insert(
                    arguments.to_owned(),
                    (offset + arguments.len() as u64 + 1, outcome.len()),
                );
            }
            offset += line.len() as u64 + 1;
        }
        if !known.is_empty() {
            eprintln!("the journal in {} has {} runs", build.display(), known.len());
        }
        Ok(Self { program, jobs, journal, known: Mutex::new(known), idle: Mutex::default() })
    }

    fn recorded(&self, arguments: &str) -> Option<Outcome> {
        let (offset, length) = *self.known.lock().ok()?.get(arguments)?;
        let mut bytes = vec![0; length];
        self.journal.read_exact_at(&mut bytes, offset).ok()?;
        serde_json::from_slice(&bytes).ok()
    }

    /// Returns the command that makes a run within so many processor seconds.
    pub(crate) fn replay(&self, case: &Case, seconds: u64) -> Command {
        let mut command = Command::new(&self.program);
        command.args(format!("replay {} --limit {seconds}", case.arguments()).split(' '));
        command.stderr(Stdio::null());
        command
    }

    pub(crate) fn run(&self, case: &Case) -> Fallible<Outcome> {
        self.run_within(case, RUN_SECONDS_MAX)
    }

    pub(crate) fn run_within(&self, case: &Case, seconds: u64) -> Fallible<Outcome> {
        let arguments = case.arguments();
        if let Some(outcome) = self.recorded(&arguments) {
            return Ok(outcome);
        }
        let idle = || self.idle.lock().map_err(|_| "a thread has panicked");
        let used = idle()?.pop();
        let first = used.map(|worker| worker.run(&arguments, seconds)).transpose()?;
        let start = || Worker::start(&self.program)?.run(&arguments, seconds);
        let (outcome, worker) = match first {
            // Earlier runs may have leaked the memory that this one lacks.
            Some((outcome, _)) if outcome.fails_with(ABORT) => {
                eprintln!("{arguments}: a used worker has aborted, so a new one repeats the run");
                start()?
            }
            Some(done) => done,
            None => start()?,
        };
        idle()?.extend(worker);
        // The arguments do not decide such an outcome. It also depends on the limit and on the machine.
        if outcome.fails_with(PROCESS) {
            return Ok(outcome);
        }
        // The line break comes first, so that a torn line does not damage the next one.
        let json = serde_json::to_string(&outcome)?;
        let mut journal = &self.journal;
        let mut known = self.known.lock().map_err(|_| "a thread has panicked")?;
        journal.write_all(format!("\n{arguments}\t{json}").as_bytes())?;
        known.insert(arguments, (journal.stream_position()? - json.len() as u64, json.len()));
        Ok(outcome)
    }

    /// Calls `work` for all items, on several threads. The results have the order of the items.
    pub(crate) fn each<T: Sync, R: Send>(
        &self,
        items: &[T],
        work: impl Fn(&T) -> Fallible<R> + Sync,
    ) -> Fallible<Vec<R>> {
        let next = AtomicUsize::new(0);
        let worker = || -> Fallible<Vec<(usize, R)>> {
            let positions = std::iter::repeat_with(|| next.fetch_add(1, Relaxed));
            let stop = |_: &_| next.store(items.len(), Relaxed);
            let own_positions = positions.take_while(|at| *at < items.len());
            own_positions.map(|at| Ok((at, work(&items[at]).inspect_err(stop)?))).collect()
        };
        std::thread::scope(|scope| {
            let mut results = BTreeMap::new();
            for thread in Vec::from_iter((0..self.jobs.get()).map(|_| scope.spawn(worker))) {
                results.extend(thread.join().map_err(|_| "a thread has panicked")??);
            }
            Ok(results.into_values().collect())
        })
    }
}
