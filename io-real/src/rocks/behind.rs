//! Asynchronous writes: a thread applies batches in order. Reads wait only for the batches that may change their
//! result.
//!
//! This is safe because a committed write is already durable in the log and visible in the core's caches. Writing it
//! to RocksDB's memtables takes a tenth of a short transaction's time.
//!
//! # Invariants
//!
//! * Batches are applied completely and in the order of [`WriteBehind::write`]. A job begins after all batches before
//!   it.
//! * After a failure no batch is applied, no job begins, and reads fail. Damage affects only its own store.
//! * At most [`BYTES_MAX`] and one batch are waiting, or [`FULL_BYTES_MAX`] on a full disk.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use shardforge_core::base::id::ShardId;
use shardforge_core::storage::port::{
    Family, ReadRequest, StorageError, StorageEvent, WriteBatch, WriteOp,
};
use shardforge_core::storage::versioned::split_physical;

use super::store::{Report, RocksStore};
use super::worker::Job;

/// If more bytes are waiting, `write` blocks until all batches are applied.
const BYTES_MAX: usize = 16 << 20;
const FULL_BYTES_MAX: usize = 1 << 30;
/// Time between two attempts to write to a full disk.
const SPACE_PAUSE: Duration = Duration::from_millis(100);
/// Approximate size of an operation without its key and value.
const OP_BYTES: usize = 96;

enum Step {
    Apply(u64, RocksStore, Arc<WriteBatch>),
    Then(Job),
}

/// A batch that may not be applied yet.
struct Pending {
    number: u64,
    store: ShardId,
    batch: Arc<WriteBatch>,
    bytes: usize,
}

/// Progress of the thread.
#[derive(Default)]
struct Progress {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// Number of the last applied batch. The first one has number 1.
    applied: u64,
    failed: bool,
    /// The next batch waits for free space. Callers do not wait with it.
    is_full: bool,
    is_closing: bool,
}

/// Queues batches and jobs for the thread. See the module.
pub(super) struct WriteBehind {
    steps: Option<Sender<Step>>,
    thread: Option<JoinHandle<()>>,
    progress: Arc<Progress>,
    pending: VecDeque<Pending>,
    pending_bytes: usize,
    last: u64,
}

impl WriteBehind {
    /// Starts the thread. It passes jobs on to `jobs` and reports a failed write to `report`.
    ///
    /// # Errors
    ///
    /// If the thread cannot be created.
    pub(super) fn start(jobs: Sender<Job>, report: Report) -> io::Result<Self> {
        let (steps, inbox) = channel();
        let progress = Arc::new(Progress::default());
        let shared = Arc::clone(&progress);
        let run = move || run(&inbox, &shared, &jobs, &report);
        let thread = thread::Builder::new().name("apply".into()).spawn(run)?;
        Ok(Self {
            steps: Some(steps),
            thread: Some(thread),
            progress,
            pending: VecDeque::new(),
            pending_bytes: 0,
            last: 0,
        })
    }

    /// Queues a batch.
    pub(super) fn write(&mut self, store: &RocksStore, batch: WriteBatch) {
        // Drop batches that are already applied. Otherwise a shard that is never read keeps them all. Errors are
        // reported by the thread.
        let _ = self.wait_until(0);
        self.last += 1;
        let (number, bytes, batch) = (self.last, bytes_of(&batch), Arc::new(batch));
        self.pending_bytes += bytes;
        let kept = Arc::clone(&batch);
        self.pending.push_back(Pending { number, store: store.id(), batch: kept, bytes });
        self.send(Step::Apply(number, store.clone(), batch));
        if FULL_BYTES_MAX < self.pending_bytes {
            self.progress.note(|state| state.is_closing = true);
        }
        if BYTES_MAX < self.pending_bytes {
            let _ = self.wait_until(number);
        }
    }

    /// Queues a job. It begins when all earlier batches are applied.
    pub(super) fn then(&self, job: Job) {
        self.send(Step::Then(job));
    }

    /// Waits for all batches that may change the result of a read.
    ///
    /// # Errors
    ///
    /// If an earlier write failed.
    pub(super) fn wait_for(
        &mut self,
        store: ShardId,
        request: &ReadRequest,
    ) -> Result<(), StorageError> {
        self.wait_until(0)?;
        let concerns = |p: &&Pending| p.store == store && touches(&p.batch, request);
        match self.pending.iter().rev().find(concerns).map(|p| p.number) {
            Some(number) => self.wait_until(number),
            None => Ok(()),
        }
    }

    /// Waits for all batches.
    ///
    /// # Errors
    ///
    /// If a write failed.
    pub(super) fn wait_for_all(&mut self) -> Result<(), StorageError> {
        self.wait_until(self.last)
    }

    /// Finishes all queued work and ends the thread.
    pub(super) fn close(&mut self) {
        self.steps = None;
        self.progress.note(|state| state.is_closing = true);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }

    fn send(&self, step: Step) {
        if let Some(steps) = &self.steps {
            // This fails only after the thread has reported an error.
            let _ = steps.send(step);
        }
    }

    /// Waits until a batch is applied, then drops all applied batches.
    fn wait_until(&mut self, number: u64) -> Result<(), StorageError> {
        let mut state = self.progress.lock();
        while state.applied < number && !state.failed && !state.is_full {
            state = self.progress.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        if state.failed {
            return Err(StorageError::Io("an earlier write failed".into()));
        }
        let applied = state.applied;
        drop(state);
        while let Some(done) = self.pending.pop_front_if(|p| p.number <= applied) {
            self.pending_bytes -= done.bytes;
        }
        if applied < number { Err(StorageError::DiskFull) } else { Ok(()) }
    }
}

impl Drop for WriteBehind {
    fn drop(&mut self) {
        self.close();
    }
}

impl Progress {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.lock());
        self.changed.notify_one();
    }
}

fn run(inbox: &Receiver<Step>, progress: &Progress, jobs: &Sender<Job>, report: &Report) {
    while let Ok(step) = inbox.recv() {
        match step {
            Step::Apply(number, store, batch) => {
                // Report a panic as an error. Otherwise reads would wait for the thread forever.
                let written =
                    catch_unwind(AssertUnwindSafe(|| apply(&store, &batch, progress, report)));
                let panicked = |_| Err(StorageError::Io("the store panicked".into()));
                if let Err(error) = written.unwrap_or_else(panicked) {
                    progress.note(|state| state.failed = true);
                    return report(StorageEvent::WriteFailed(store.id(), error));
                }
                drop((store, batch));
                progress.note(|state| (state.applied, state.is_full) = (number, false));
            }
            // The worker ends after this thread, so sending cannot fail.
            Step::Then(job) => drop(jobs.send(job)),
        }
    }
}

fn bytes_of(batch: &WriteBatch) -> usize {
    let bytes = |op: &WriteOp| match op {
        WriteOp::Put(_, key, value) => key.len() + value.len(),
        WriteOp::Delete(_, key) => key.len(),
        WriteOp::DeleteRange(_, span) => span.start.0.len() + span.end.0.len(),
        WriteOp::PutPacked(_, pairs) => pairs.len(),
    };
    batch.ops.iter().map(|op| OP_BYTES + bytes(op)).sum()
}

/// Whether a batch may change the result of a read.
pub(super) fn touches(batch: &WriteBatch, request: &ReadRequest) -> bool {
    batch.ops.iter().any(|op| match op {
        WriteOp::Put(family, key, _) | WriteOp::Delete(family, key) => {
            asks_for(request, *family, key)
        }
        WriteOp::DeleteRange(family, _) | WriteOp::PutPacked(family, _) => {
            family_of(request) == *family
        }
    })
}

fn family_of(request: &ReadRequest) -> Family {
    match request {
        ReadRequest::Get { family, .. }
        | ReadRequest::Scan { family, .. }
        | ReadRequest::VersionsAt { family, .. }
        | ReadRequest::ScanVersions { family, .. }
        | ReadRequest::ChangedIn { family, .. } => *family,
        ReadRequest::Filtered(read) => family_of(&read.request),
        ReadRequest::Block { .. } => Family::Data,
    }
}

/// Whether a read may return the pair with this physical key.
fn asks_for(request: &ReadRequest, family: Family, physical: &[u8]) -> bool {
    // If the key has no timestamp, compare it as it is. The read itself reports the error.
    let logical = || split_physical(physical).map_or(physical, |(key, _)| key);
    family_of(request) == family
        && match request {
            ReadRequest::Filtered(read) => asks_for(&read.request, family, physical),
            ReadRequest::Get { key, .. } => key == physical,
            ReadRequest::Scan { span, .. } => span.contains(physical),
            ReadRequest::VersionsAt { keys, .. } => keys.iter().any(|key| key == logical()),
            ReadRequest::ScanVersions { span, .. }
            | ReadRequest::Block { span, .. }
            | ReadRequest::ChangedIn { span, .. } => span.contains(logical()),
        }
}

/// Writes a batch. RocksDB resumes by itself when a full disk has space again.
fn apply(
    store: &RocksStore,
    batch: &WriteBatch,
    progress: &Progress,
    report: &Report,
) -> Result<(), StorageError> {
    loop {
        match store.write(batch) {
            Err(StorageError::DiskFull) if !progress.lock().is_closing => {
                progress.note(|state| state.is_full = true);
                thread::sleep(SPACE_PAUSE);
            }
            Err(error @ StorageError::Damaged { .. }) => {
                if store.mark_broken(&error) {
                    report(StorageEvent::WriteFailed(store.id(), error));
                }
                return Ok(());
            }
            written => return written,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::TryRecvError;

    use shardforge_core::base::id::Token;

    use super::super::options::{RocksConfig, Shared};
    use super::*;
    use crate::disk::tests::TempDir;

    #[test]
    fn after_a_failure_nothing_is_read_or_begun() {
        let dir = TempDir::new("behind");
        let shared = Shared::new(RocksConfig::default());
        let open = |id| RocksStore::open(&shared, &dir.path().join(format!("{id}")), ShardId(id));
        let whole = open(1).unwrap();
        let broken = RocksStore::without_families(&dir.path().join("broken"), ShardId(2));
        let (jobs, worker) = channel();
        let (sender, reports) = channel();
        let report: Report = Arc::new(move |event| drop(sender.send(event)));
        let mut behind = WriteBehind::start(jobs, report).unwrap();
        let mut batch = WriteBatch::default();
        batch.put(Family::Lock, "key", "value");
        let question = ReadRequest::Get { family: Family::Lock, key: "key".into() };

        behind.write(&whole, batch.clone());
        behind.then(Job::Flush(Token(1), whole.clone()));
        assert!(matches!(worker.recv(), Ok(Job::Flush(Token(1), _))));
        behind.write(&whole, batch.clone());
        assert_eq!(behind.pending.len(), 1, "an applied batch was kept");
        assert_eq!(behind.wait_for(ShardId(1), &question), Ok(()));
        assert_eq!(
            whole.db().get_cf(whole.family(Family::Lock).unwrap(), "key").unwrap().unwrap(),
            b"value"
        );

        behind.write(&broken, batch.clone());
        behind.then(Job::Flush(Token(2), whole.clone()));
        assert!(behind.wait_for_all().is_err());
        assert!(
            behind.wait_for(ShardId(1), &question).is_err(),
            "it reads another store than the broken one"
        );
        behind.close();
        let failed = StorageEvent::WriteFailed(ShardId(2), StorageError::Missing);
        assert_eq!(reports.try_recv(), Ok(failed));
        assert!(matches!(worker.try_recv(), Err(TryRecvError::Disconnected)));
    }
}
