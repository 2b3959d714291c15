//! Asynchronous writes: a thread applies batches in order. A read whose result a waiting batch may change begins on
//! that thread too, in its turn.
//!
//! This is safe because a committed write is already durable in the log and visible in the core's caches. Writing it
//! to RocksDB's memtables takes a tenth of a short transaction's time.
//!
//! # Invariants
//!
//! * Batches are applied completely and in the order of [`AsyncWriter::write`]. A job begins after all batches before
//!   it.
//! * After a failure no batch is applied, no job begins, and reads fail. Damage affects only its own store.
//! * No call waits for the thread. Above [`BYTES_MAX`] the node gets [`StorageEvent::Congested`], and applies no
//!   further entries. On a full disk it goes on, up to [`FULL_BYTES_MAX`].

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use shardforge_core::base::id::ShardId;
use shardforge_core::storage::port::{
    Family, ReadRequest, StorageError, StorageEvent, WriteBatch, WriteOp,
};
use shardforge_core::storage::versioned::split_physical;

use super::ingest;
use super::store::RocksStore;
use super::worker::Job;
use crate::workers::Report;
use shardforge_core::base::key::Span;

/// The stores are congested from when more bytes are waiting until half of them are applied.
const BYTES_MAX: usize = 16 << 20;
const FULL_BYTES_MAX: usize = 1 << 30;
/// Loads of this size or number are written together. They do not count as waiting.
const GATHERED_BYTES_MAX: usize = 24 << 20;
const GATHERED_MAX: usize = 1_024;
/// A smaller batch is written at once, because it is probably the whole load.
const LOAD_BYTES_MIN: usize = 256 << 10;
/// How long a load waits for its next batch.
const LOAD_PAUSE_MAX: Duration = Duration::from_millis(200);
/// Time between two attempts to write to a full disk.
const SPACE_PAUSE: Duration = Duration::from_millis(100);
/// Approximate size of an operation without its key and value.
const OP_BYTES: usize = 96;

enum Step {
    /// A batch with its size.
    Apply(RocksStore, Arc<WriteBatch>, usize),
    /// Gets an error if the batches before it cannot be applied.
    Read(Box<dyn FnOnce(Result<(), StorageError>) + Send>),
    Then(Job),
}

/// A batch that may not be applied yet.
struct Pending {
    number: u64,
    store: ShardId,
    batch: Arc<WriteBatch>,
}

/// Progress of the thread.
struct Progress {
    state: Mutex<State>,
    report: Report,
}

#[derive(Default)]
struct State {
    /// Number of the last applied batch. The first one has number 1.
    applied: u64,
    waiting_bytes: usize,
    is_congested: bool,
    failed: bool,
    /// The next batch waits for free space. Reads do not wait with it.
    is_full: bool,
    is_closing: bool,
}

/// Queues batches and jobs for the thread. See the module.
pub(super) struct AsyncWriter {
    steps: Option<Sender<Step>>,
    thread: Option<JoinHandle<()>>,
    progress: Arc<Progress>,
    pending: VecDeque<Pending>,
    last: u64,
}

impl AsyncWriter {
    /// Starts the thread. It passes jobs on to `jobs` and reports congestion and failed writes to `report`.
    ///
    /// # Errors
    ///
    /// If the thread cannot be created.
    pub(super) fn start(jobs: Sender<Job>, report: Report) -> io::Result<Self> {
        let (steps, inbox) = channel();
        let progress = Arc::new(Progress { state: Mutex::default(), report });
        let shared = Arc::clone(&progress);
        let run = move || run(&inbox, &shared, &jobs);
        let thread = thread::Builder::new().name("apply".into()).spawn(run)?;
        Ok(Self {
            steps: Some(steps),
            thread: Some(thread),
            progress,
            pending: VecDeque::new(),
            last: 0,
        })
    }

    /// Queues a batch.
    pub(super) fn write(&mut self, store: &RocksStore, batch: WriteBatch) {
        // Drop batches that are already applied. Otherwise a shard that is never read keeps them all. Errors are
        // reported by the thread.
        let _ = self.check();
        self.last += 1;
        let bytes = bytes_of(&batch);
        let batch = Arc::new(batch);
        let kept = Arc::clone(&batch);
        self.pending.push_back(Pending { number: self.last, store: store.id(), batch: kept });
        self.progress.note(|state| {
            state.waiting_bytes += bytes;
            state.is_closing |= FULL_BYTES_MAX < state.waiting_bytes;
        });
        self.send(Step::Apply(store.clone(), batch, bytes));
    }

    /// Queues a read. It runs after all earlier batches and before all later ones, or gets an error.
    pub(super) fn read(&self, read: impl FnOnce(Result<(), StorageError>) + Send + 'static) {
        self.send(Step::Read(Box::new(read)));
    }

    /// Queues a job. It begins when all earlier batches are applied.
    pub(super) fn then(&self, job: Job) {
        self.send(Step::Then(job));
    }

    /// Whether a waiting batch may change the result of a read.
    ///
    /// # Errors
    ///
    /// If an earlier write failed.
    pub(super) fn changes(
        &mut self,
        store: ShardId,
        request: &ReadRequest,
    ) -> Result<bool, StorageError> {
        self.check()?;
        Ok(self.pending.iter().any(|p| p.store == store && touches(&p.batch, request)))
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

    /// Drops all applied batches.
    ///
    /// # Errors
    ///
    /// If a write failed.
    pub(super) fn check(&mut self) -> Result<(), StorageError> {
        let State { applied, failed, .. } = *self.progress.lock();
        while self.pending.pop_front_if(|p| p.number <= applied).is_some() {}
        if failed { Err(StorageError::Io("an earlier write failed".into())) } else { Ok(()) }
    }
}

impl Drop for AsyncWriter {
    fn drop(&mut self) {
        self.close();
    }
}

impl Progress {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.lock();
        change(&mut state);
        let bytes_max = if state.is_congested { BYTES_MAX / 2 } else { BYTES_MAX };
        let is_congested = bytes_max < state.waiting_bytes && !state.is_full;
        // The lock keeps the reports of both threads in order.
        if std::mem::replace(&mut state.is_congested, is_congested) != is_congested {
            (self.report)(StorageEvent::Congested(is_congested));
        }
    }
}

fn run(inbox: &Receiver<Step>, progress: &Progress, jobs: &Sender<Job>) {
    // Steps that were received during a wait for free space.
    let mut received = VecDeque::new();
    while let Some(step) = received.pop_front().or_else(|| inbox.recv().ok()) {
        match step {
            Step::Apply(store, batch, bytes) => {
                let mut batches = vec![(store, batch)];
                if LOAD_BYTES_MIN <= bytes && batches[0].1.is_load() {
                    gather_loads(&mut batches, inbox, &mut received, progress);
                    let ingested = catch_unwind(AssertUnwindSafe(|| ingest::ingest(&mut batches)));
                    if let Err((store, error)) =
                        ingested.unwrap_or_else(|_| Err((batches[0].0.id(), panicked())))
                    {
                        return fail(progress, store, error);
                    }
                }
                let count = batches.len() as u64;
                for (store, batch) in batches {
                    let on_full = || refuse_reads(inbox, &mut received);
                    // Report a panic as an error. Otherwise reads would wait for the thread forever.
                    let written =
                        catch_unwind(AssertUnwindSafe(|| apply(&store, &batch, progress, on_full)));
                    if let Err(error) = written.unwrap_or_else(|_| Err(panicked())) {
                        return fail(progress, store.id(), error);
                    }
                }
                progress.note(|state| {
                    state.applied += count;
                    state.waiting_bytes -= bytes;
                    state.is_full = false;
                });
            }
            Step::Read(read) => {
                if catch_unwind(AssertUnwindSafe(|| read(Ok(())))).is_err() {
                    return fail(progress, ShardId::default(), panicked());
                }
            }
            // The worker ends after this thread, so sending cannot fail.
            Step::Then(job) => drop(jobs.send(job)),
        }
    }
}

/// Adds the loads that follow a first one, until another step comes or they are enough for table files.
fn gather_loads(
    batches: &mut Vec<(RocksStore, Arc<WriteBatch>)>,
    inbox: &Receiver<Step>,
    received: &mut VecDeque<Step>,
    progress: &Progress,
) {
    let mut gathered = 0;
    while gathered < GATHERED_BYTES_MAX
        && batches.len() < GATHERED_MAX
        && received.is_empty()
        && let Ok(step) = inbox.recv_timeout(LOAD_PAUSE_MAX)
    {
        match step {
            Step::Apply(store, batch, bytes) if batch.is_load() => {
                batches.push((store, batch));
                gathered += bytes;
                progress.note(|state| state.waiting_bytes -= bytes);
            }
            other => received.push_back(other),
        }
    }
}

fn panicked() -> StorageError {
    StorageError::Io("the store panicked".into())
}

/// Reports an error that stops the node.
fn fail(progress: &Progress, store: ShardId, error: StorageError) {
    progress.note(|state| state.failed = true);
    (progress.report)(StorageEvent::WriteFailed(store, error));
}

/// Ends the reads that wait behind a write to a full disk, and keeps the other steps in `received`.
fn refuse_reads(inbox: &Receiver<Step>, received: &mut VecDeque<Step>) {
    for step in inbox.try_iter() {
        match step {
            Step::Read(read) => read(Err(StorageError::DiskFull)),
            Step::Apply(..) | Step::Then(_) => received.push_back(step),
        }
    }
}

fn bytes_of(batch: &WriteBatch) -> usize {
    let bytes = |op: &WriteOp| match op {
        WriteOp::Put(_, key, value) => key.len() + value.len(),
        WriteOp::Delete(_, key) => key.len(),
        WriteOp::DeleteRange(_, span) => span.start.0.len() + span.end.0.len(),
        WriteOp::PutPacked(_, pairs) | WriteOp::Load(_, _, pairs) => pairs.len(),
    };
    batch.ops.iter().map(|op| OP_BYTES + bytes(op)).sum()
}

/// Whether a batch may change the result of a read.
pub(super) fn touches(batch: &WriteBatch, request: &ReadRequest) -> bool {
    batch.ops.iter().any(|op| match op {
        WriteOp::Put(family, key, _) | WriteOp::Delete(family, key) => {
            asks_for(request, *family, key)
        }
        WriteOp::Load(family, span, _) => family_of(request) == *family && reaches(request, span),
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
        | ReadRequest::History { family, .. }
        | ReadRequest::ChangedIn { family, .. } => *family,
        ReadRequest::Filtered(read) => family_of(&read.request),
        ReadRequest::Block { .. } => Family::Data,
    }
}

/// Whether a read may return a version of a key in a span.
fn reaches(request: &ReadRequest, keys: &Span) -> bool {
    match request {
        ReadRequest::Filtered(read) => reaches(&read.request, keys),
        ReadRequest::Get { .. } | ReadRequest::History { .. } | ReadRequest::Scan { .. } => true,
        ReadRequest::VersionsAt { keys: wanted, .. } => wanted.iter().any(|key| keys.contains(key)),
        ReadRequest::ScanVersions { span, .. }
        | ReadRequest::Block { span, .. }
        | ReadRequest::ChangedIn { span, .. } => span.start < keys.end && keys.start < span.end,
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
            ReadRequest::History { .. } => true,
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
    mut on_full: impl FnMut(),
) -> Result<(), StorageError> {
    loop {
        match store.write(batch) {
            Err(StorageError::DiskFull) if !progress.lock().is_closing => {
                progress.note(|state| state.is_full = true);
                on_full();
                thread::sleep(SPACE_PAUSE);
            }
            Err(error @ StorageError::Damaged { .. }) => {
                if store.mark_broken(&error) {
                    (progress.report)(StorageEvent::WriteFailed(store.id(), error));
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

    /// Queues a read that returns whether the batches before it were applied.
    fn reached(behind: &AsyncWriter) -> Receiver<Result<(), StorageError>> {
        let (sender, written) = channel();
        behind.read(move |result| drop(sender.send(result)));
        written
    }

    #[test]
    fn no_call_waits_for_a_stalled_store() {
        let dir = TempDir::new("stalled");
        let shared = Shared::new(RocksConfig::default());
        let store = RocksStore::open(&shared, &dir.path().join("1"), ShardId(1)).unwrap();
        let (sender, reports) = channel();
        let report: Report = Arc::new(move |event| drop(sender.send(event)));
        let mut behind = AsyncWriter::start(channel().0, report).unwrap();
        let (stall, end) = channel::<()>();
        behind.read(move |_| assert!(end.recv().is_err()));
        let mut batch = WriteBatch::default();
        batch.put(Family::Lock, "key", vec![0; BYTES_MAX / 2]);
        (0..3).for_each(|_| behind.write(&store, batch.clone()));
        assert_eq!(reports.try_recv(), Ok(StorageEvent::Congested(true)));
        let question = ReadRequest::Get { family: Family::Lock, key: "key".into() };
        assert_eq!(behind.changes(ShardId(1), &question), Ok(true));
        let read = reached(&behind);
        assert_eq!(read.try_recv(), Err(TryRecvError::Empty));
        drop(stall);
        assert_eq!(read.recv(), Ok(Ok(())));
        assert_eq!(reports.try_iter().collect::<Vec<_>>(), [StorageEvent::Congested(false)]);
    }

    #[test]
    fn after_a_failure_nothing_is_read_or_begun() {
        let dir = TempDir::new("behind");
        let shared = Shared::new(RocksConfig::default());
        let open = |id| RocksStore::open(&shared, &dir.path().join(format!("{id}")), ShardId(id));
        let whole = open(1).unwrap();
        let broken = RocksStore::without_families(&shared, &dir.path().join("broken"), ShardId(2));
        let (jobs, worker) = channel();
        let (sender, reports) = channel();
        let report: Report = Arc::new(move |event| drop(sender.send(event)));
        let mut behind = AsyncWriter::start(jobs, report).unwrap();
        let mut batch = WriteBatch::default();
        batch.put(Family::Lock, "key", "value");
        let question = ReadRequest::Get { family: Family::Lock, key: "key".into() };

        behind.write(&whole, batch.clone());
        behind.then(Job::Flush(Token(1), whole.clone()));
        assert!(matches!(worker.recv(), Ok(Job::Flush(Token(1), _))));
        behind.write(&whole, batch.clone());
        assert_eq!(behind.pending.len(), 1, "an applied batch was kept");
        assert_eq!(reached(&behind).recv(), Ok(Ok(())));
        assert_eq!(behind.changes(ShardId(1), &question), Ok(false));
        assert_eq!(
            whole.db().get_cf(whole.family(Family::Lock).unwrap(), "key").unwrap().unwrap(),
            b"value"
        );

        behind.write(&broken, batch.clone());
        behind.then(Job::Flush(Token(2), whole.clone()));
        assert!(reached(&behind).recv().is_err(), "a read ran after the failure");
        assert!(
            behind.changes(ShardId(1), &question).is_err(),
            "it reads another store than the broken one"
        );
        behind.close();
        let failed = StorageEvent::WriteFailed(ShardId(2), StorageError::Missing);
        assert_eq!(reports.try_recv(), Ok(failed));
        assert!(matches!(worker.try_recv(), Err(TryRecvError::Disconnected)));
    }
}
