//! The readers: threads that wait for the disk in place of the storage cell and of the writing thread.
//!
//! A read first runs on its caller's thread, and ends at the first block that is not in memory. The caller then takes a
//! snapshot, and a reader repeats the read on it. Threads start when all others are busy, and end when they are idle.
//!
//! # Invariants
//!
//! * A read finds the state at the call of [`Readers::read`], however late it runs.
//! * Each read gets one answer, unless the pool is closed. Answers have no order.
//! * The queue needs no bound of its own: a task of the core waits for each read, and a read has at most [`PARTS_MAX`] jobs.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use std::{io, thread};

use shardforge_core::base::id::Token;
use shardforge_core::storage::port::{ReadReply, ReadRequest, StorageError, StorageEvent};
use shardforge_core::storage::provisional::FilteredRead;
use shardforge_core::storage::versioned::answer;
use tokio::runtime::{Builder, Handle, Runtime};

use super::environment::from_memory;
use super::store::RocksStore;
use crate::metrics::Durations;
use crate::workers::Report;

/// The most reads that wait for the disk at the same time. With 1 ms for each, that allows 128,000 in a second.
const THREADS_MAX: usize = 128;
/// The most threads that one request takes.
const PARTS_MAX: usize = 32;
const IDLE_MAX: Duration = Duration::from_secs(10);

type ReadResult = Result<ReadReply, StorageError>;

/// Owns the threads. They are the blocking threads of a runtime that has no other tasks.
pub(super) struct ReaderPool {
    runtime: Option<Runtime>,
    pub(super) handle: Readers,
}

/// Starts reads from any thread.
#[derive(Clone)]
pub(super) struct Readers {
    threads: Handle,
    report: Report,
    pub(super) times: Durations,
}

/// A read that has missed. The job that finishes its last part reports the answer.
struct LateRead {
    token: Token,
    began: Instant,
    store: RocksStore,
    parts: Vec<(ReadRequest, OnceLock<ReadResult>)>,
    readers: Readers,
}

impl ReaderPool {
    pub(super) fn start(report: Report) -> io::Result<Self> {
        let runtime = Builder::new_current_thread()
            .thread_name("reader")
            .max_blocking_threads(THREADS_MAX)
            .thread_keep_alive(IDLE_MAX)
            .build()?;
        let threads = runtime.handle().clone();
        let handle = Readers { threads, report, times: Durations::default() };
        Ok(Self { runtime: Some(runtime), handle })
    }

    /// Drops the waiting jobs, and waits for the running ones.
    pub(super) fn close(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // tokio refuses this wait on the thread of another runtime.
            thread::scope(|scope| drop(scope.spawn(move || drop(runtime))));
        }
    }

    /// Keeps all threads busy until the caller waits for the result.
    #[cfg(test)]
    pub(super) fn occupy(&self) -> Arc<std::sync::Barrier> {
        let gate = Arc::new(std::sync::Barrier::new(THREADS_MAX + 1));
        for gate in std::iter::repeat_n(Arc::clone(&gate), THREADS_MAX) {
            self.handle.threads.spawn_blocking(move || gate.wait());
        }
        gate
    }
}

impl Drop for ReaderPool {
    fn drop(&mut self) {
        self.close();
    }
}

impl Readers {
    /// Returns the answer to a read if it is in memory. Otherwise it is reported later.
    pub(super) fn read(
        &self,
        token: Token,
        store: &RocksStore,
        request: ReadRequest,
    ) -> Option<StorageEvent> {
        let reply = from_memory(|| answer(store, &request));
        if reply.is_none() {
            self.read_later(token, store, request);
        }
        reply.map(|reply| StorageEvent::Read(token, reply))
    }

    /// Lets the threads read the present state of a store.
    pub(super) fn read_later(&self, token: Token, store: &RocksStore, request: ReadRequest) {
        let began = Instant::now();
        let store = store.pinned();
        let readers = self.clone();
        self.threads.spawn_blocking(move || {
            let parts = divide(request).into_iter().map(|part| (part, OnceLock::new())).collect();
            LateRead { token, began, store, parts, readers }.run();
        });
    }

    /// Reports the size of a store. That needs a lock which RocksDB can hold while it uses the disk.
    pub(super) fn measure(&self, token: Token, store: RocksStore) {
        let report = Arc::clone(&self.report);
        self.threads.spawn_blocking(move || report(StorageEvent::Measured(token, store.bytes())));
    }
}

impl LateRead {
    /// Reads the parts that are in memory, and starts a job for each other one. This thread waits for the first part.
    fn run(self) {
        let read = Arc::new(self);
        for (at, (part, reply)) in read.parts.iter().enumerate().skip(1) {
            if let Some(found) = from_memory(|| read.answer(part)) {
                reply.get_or_init(|| found);
            } else {
                let shared = Arc::clone(&read);
                read.readers.threads.spawn_blocking(move || shared.finish_part(at));
            }
        }
        read.finish_part(0);
    }

    fn finish_part(self: Arc<Self>, at: usize) {
        let (part, reply) = &self.parts[at];
        reply.get_or_init(|| self.answer(part));
        let Some(Self { token, began, parts, readers, .. }) = Arc::into_inner(self) else { return };
        readers.times.0.observe(began.elapsed().as_secs_f64());
        let replies = parts.into_iter().map(|(_, reply)| reply.into_inner());
        // A part has no reply only if its job was dropped with the pool.
        let replies = replies.map(|reply| reply.unwrap_or(Err(StorageError::Missing)));
        (readers.report)(StorageEvent::Read(token, replies.collect::<Result<_, _>>().map(join)));
    }

    fn answer(&self, part: &ReadRequest) -> ReadResult {
        let reply = catch_unwind(AssertUnwindSafe(|| answer(&self.store, part)));
        // A store that broke meanwhile has returned no cursor. Its own error names the cause.
        self.store.check_whole()?;
        reply.unwrap_or_else(|_| Err(StorageError::Io("a reader panicked".into())))
    }
}

/// Divides a request into at least one part. The parts can be read at the same time.
fn divide(request: ReadRequest) -> Vec<ReadRequest> {
    match request {
        ReadRequest::VersionsAt { family, keys, at } if 1 < keys.len() => keys
            .chunks(keys.len().div_ceil(PARTS_MAX))
            .map(|keys| ReadRequest::VersionsAt { family, keys: keys.to_vec(), at })
            .collect(),
        ReadRequest::Filtered(read) => {
            let FilteredRead { request, reader, states } = *read;
            let filtered = |request| FilteredRead { request, reader, states: Arc::clone(&states) };
            let parts = divide(request).into_iter().map(filtered);
            parts.map(|part| ReadRequest::Filtered(Box::new(part))).collect()
        }
        whole => vec![whole], // each block of a scan depends on the one before it
    }
}

/// Joins the replies to the parts of [`divide`].
fn join(replies: Vec<ReadReply>) -> ReadReply {
    let mut versions = Vec::new();
    let mut inner = Vec::new();
    let mut all_skipped = BTreeSet::new();
    for reply in replies {
        match reply {
            ReadReply::Versions(part) => versions.extend(part),
            ReadReply::Filtered { reply, skipped } => {
                inner.push(*reply);
                all_skipped.extend(skipped);
            }
            whole => return whole, // its request was not divided
        }
    }
    match inner.is_empty() {
        true => ReadReply::Versions(versions),
        false => ReadReply::Filtered { reply: Box::new(join(inner)), skipped: all_skipped },
    }
}
