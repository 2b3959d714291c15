//! Worker threads for analytic queries, and their temporary files.
//!
//! The queue has no limit of its own: each operator of a statement has only a few jobs at a time. The threads have a
//! lower priority than the node's thread, so that short statements do not wait for a processor.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use shardforge_core::base::id::Token;
use shardforge_core::storage::compute::WorkerRequest;
use shardforge_core::storage::port::{StorageError, StorageEvent};

use crate::security::encryption::KeyRing;
use crate::upstream::Upstreams;

const NICENESS: i32 = 10;

/// Callback for answers from other threads.
pub(crate) type Report = Arc<dyn Fn(StorageEvent) + Send + Sync>;

/// Converts an error of the operating system.
pub(crate) fn explain_io(error: &io::Error) -> StorageError {
    match error.kind() {
        io::ErrorKind::StorageFull => StorageError::DiskFull,
        _ => StorageError::Io(error.to_string()),
    }
}

type QueuedJob = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct JobQueue {
    /// The jobs that wait. `None` ends a thread.
    jobs: Mutex<VecDeque<Option<QueuedJob>>>,
    arrived: Condvar,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A file without a name, so that a crash leaves nothing behind.
#[derive(Debug, Default)]
struct PieceFile {
    file: Option<File>,
    /// Where each piece ends.
    ends: Vec<u64>,
}

/// The directory of the temporary files, and a key that exists only in this process.
struct TemporarySpace {
    directory: PathBuf,
    key: KeyRing,
}

impl PieceFile {
    fn append(&mut self, space: &TemporarySpace, number: u64, piece: &[u8]) -> io::Result<Bytes> {
        let file = match &self.file {
            Some(file) => file,
            None => {
                let path = space.directory.join(format!("query_{number}"));
                let file = File::options()
                    .read(true)
                    .write(true)
                    .create(true)
                    .truncate(true)
                    .open(&path)?;
                fs::remove_file(path)?;
                self.file.insert(file)
            }
        };
        let start = self.ends.last().copied().unwrap_or(0);
        let sealed = space.key.seal(&format!("{number}/{}", self.ends.len()), piece)?;
        file.write_all_at(&sealed, start)?;
        self.ends.push(start + sealed.len() as u64);
        Ok(Bytes::new())
    }

    fn read(&self, space: &TemporarySpace, number: u64, piece: usize) -> io::Result<Bytes> {
        let (file, end) =
            self.file.as_ref().zip(self.ends.get(piece)).ok_or(io::ErrorKind::NotFound)?;
        let start = self.ends[..piece].last().copied().unwrap_or(0);
        let mut sealed = vec![0; (end - start) as usize];
        file.read_exact_at(&mut sealed, start)?;
        Ok(space
            .key
            .unseal(&format!("{number}/{piece}"), &sealed)
            .ok_or(io::ErrorKind::InvalidData)?
            .0
            .into())
    }
}

/// The worker threads of a node.
pub(crate) struct WorkerPool {
    queue: Arc<JobQueue>,
    threads: Vec<JoinHandle<()>>,
    report: Report,
    space: Arc<TemporarySpace>,
    files: BTreeMap<u64, Arc<Mutex<PieceFile>>>,
    upstreams: Upstreams,
}

fn serve(queue: &JobQueue) {
    let JobQueue { jobs, arrived } = queue;
    // On Linux this affects only the calling thread. A failure costs only latency.
    let _ = rustix::process::nice(NICENESS);
    loop {
        let next = arrived
            .wait_while(locked(jobs), |jobs| jobs.is_empty())
            .unwrap_or_else(PoisonError::into_inner)
            .pop_front();
        let Some(job) = next.flatten() else { return };
        job();
    }
}

/// Starts jobs on the worker threads.
pub(crate) struct JobStarter {
    queue: Arc<JobQueue>,
    report: Report,
}

impl JobStarter {
    /// Runs a job and reports its result.
    pub(crate) fn run<T>(
        self,
        job: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
        event: impl FnOnce(Result<T, StorageError>) -> StorageEvent + Send + 'static,
    ) {
        let report = self.report;
        let job = move || {
            report(event(
                catch_unwind(AssertUnwindSafe(job))
                    .unwrap_or_else(|_| Err(StorageError::Io("a worker panicked".into()))),
            ))
        };
        locked(&self.queue.jobs).push_back(Some(Box::new(job)));
        self.queue.arrived.notify_one();
    }
}

impl WorkerPool {
    pub(crate) fn start(count: usize, directory: PathBuf, report: Report) -> io::Result<Self> {
        let queue = Arc::<JobQueue>::default();
        let spawn = |queue: Arc<JobQueue>| {
            thread::Builder::new()
                .name("query".into())
                .stack_size(shardforge_core::base::stack::THREAD_BYTES)
                .spawn(move || serve(&queue))
        };
        let threads =
            std::iter::repeat_n(Arc::clone(&queue), count).map(spawn).collect::<io::Result<_>>()?;
        Ok(Self {
            queue,
            threads,
            report,
            space: Arc::new(TemporarySpace { directory, key: KeyRing::temporary() }),
            files: BTreeMap::new(),
            upstreams: Upstreams::default(),
        })
    }

    /// Returns a handle with which any thread can start jobs.
    pub(crate) fn starter(&self) -> JobStarter {
        JobStarter { queue: Arc::clone(&self.queue), report: Arc::clone(&self.report) }
    }

    pub(crate) fn perform(&mut self, token: Token, request: WorkerRequest) {
        let space = Arc::clone(&self.space);
        // The job owns a removed file, because closing a large one takes long.
        let file = match &request {
            WorkerRequest::Compute(_) => None,
            WorkerRequest::Upstream(number, call) => {
                let report = Arc::clone(&self.report);
                return self.upstreams.perform(*number, call.clone(), move |result| {
                    report(StorageEvent::Worked(token, result))
                });
            }
            WorkerRequest::Append(number, _) | WorkerRequest::Read(number, _) => {
                Some(Arc::clone(self.files.entry(*number).or_default()))
            }
            WorkerRequest::Remove(number) => self.files.remove(number),
        };

        // Run the request on a worker thread, which reports the result as a storage event.
        let job = move || match (request, file) {
            (WorkerRequest::Compute(job), _) => {
                job.run();
                Ok(Bytes::new())
            }
            (WorkerRequest::Append(number, piece), Some(file)) => {
                locked(&file).append(&space, number, &piece)
            }
            (WorkerRequest::Read(number, piece), Some(file)) => {
                locked(&file).read(&space, number, piece)
            }
            _ => Ok(Bytes::new()),
        };
        self.starter().run(
            move || job().map_err(|error| explain_io(&error)),
            move |result| StorageEvent::Worked(token, result),
        );
    }

    /// Drops the waiting jobs, and waits for the running ones.
    pub(crate) fn close(&mut self) {
        self.upstreams = Upstreams::default();
        *locked(&self.queue.jobs) = self.threads.iter().map(|_| None).collect();
        self.queue.arrived.notify_all();
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}
