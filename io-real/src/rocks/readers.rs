//! The readers: threads that wait for the disk in place of the storage cell and of the writing thread.
//!
//! A read first runs on its caller's thread, and ends at the first block that is not in memory. The caller then takes a
//! snapshot, and a reader repeats the read on it.
//!
//! # Invariants
//!
//! * A read finds the state at the call of [`Readers::read`], however late it runs.
//! * Each read gets one answer, unless the pool is closed. Answers have no order.
//! * The queue needs no bound of its own: a task of the core waits for each read, and a read has at most [`PARTS_MAX`] jobs.

use std::collections::BTreeSet;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use shardforge_core::base::id::Token;
use shardforge_core::storage::port::{ReadReply, ReadRequest, StorageError, StorageEvent};
use shardforge_core::storage::provisional::FilteredRead;
use shardforge_core::storage::versioned::answer;

use super::environment::from_memory;
use super::pool::{ElasticPool, PoolJob};
use super::store::RocksStore;
use crate::metrics::Durations;
use crate::workers::Report;

/// The most threads that one request takes.
const PARTS_MAX: usize = 32;
/// If more of the last 32 attempts have missed, only one read of keys in [`ATTEMPT_EVERY`] is attempted.
const MISSES_MAX: u32 = 24;
const ATTEMPT_EVERY: u32 = 8;

type ReadResult = Result<ReadReply, StorageError>;

/// Owns the threads.
pub(super) struct ReaderPool {
    pub(super) handle: Readers,
}

/// Starts reads from any thread.
#[derive(Clone)]
pub(super) struct Readers {
    threads: Arc<ElasticPool>,
    report: Report,
    forecast: Arc<MissForecast>,
    pub(super) times: Durations,
}

/// Predicts whether a read of keys needs the disk. An attempt that misses costs its caller as much as a read.
#[derive(Default)]
struct MissForecast {
    /// One bit for each of the last attempts. It is set for a miss.
    misses: AtomicU32,
    requests: AtomicU32,
}

impl MissForecast {
    /// Whether the next read should go to the readers at once. Some reads are still attempted, to notice a change.
    fn skips_attempt(&self) -> bool {
        MISSES_MAX < self.misses.load(Relaxed).count_ones()
            && !self.requests.fetch_add(1, Relaxed).is_multiple_of(ATTEMPT_EVERY)
    }

    /// Records an attempt. Of two at the same time one may be lost.
    fn record(&self, has_missed: bool) {
        self.misses.store(self.misses.load(Relaxed) << 1 | u32::from(has_missed), Relaxed);
    }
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
        let threads = ElasticPool::start("reader")?;
        let forecast = Arc::default();
        Ok(Self { handle: Readers { threads, report, forecast, times: Durations::default() } })
    }

    /// Drops the waiting jobs, and waits for the running ones.
    pub(super) fn close(&mut self) {
        self.handle.threads.close();
    }

    /// Keeps all threads busy until the caller waits for the result.
    #[cfg(test)]
    pub(super) fn occupy(&self) -> Arc<std::sync::Barrier> {
        use super::pool::THREADS_MAX;
        let gate = Arc::new(std::sync::Barrier::new(THREADS_MAX + 1));
        for gate in std::iter::repeat_n(Arc::clone(&gate), THREADS_MAX) {
            self.handle.threads.run([Box::new(move || _ = gate.wait()) as PoolJob]);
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
        let is_point = matches!(request, ReadRequest::VersionsAt { .. });
        let is_hopeless = is_point && self.forecast.skips_attempt();
        let reply = if is_hopeless { None } else { from_memory(|| answer(store, &request)) };
        if is_point && !is_hopeless {
            self.forecast.record(reply.is_none());
        }
        if reply.is_none() {
            self.read_later(token, store, request);
        }
        reply.map(|reply| StorageEvent::Read(token, reply))
    }

    /// Lets the threads read the present state of a store.
    pub(super) fn read_later(&self, token: Token, store: &RocksStore, request: ReadRequest) {
        let read = Arc::new(LateRead {
            token,
            began: Instant::now(),
            store: store.pinned(),
            parts: divide(request).into_iter().map(|part| (part, OnceLock::new())).collect(),
            readers: self.clone(),
        });
        // The jobs own all handles, so one of them is the last owner.
        let count = read.parts.len();
        let handles = std::iter::repeat_n(read, count).enumerate();
        let jobs = handles.map(|(at, read)| Box::new(move || read.finish_part(at)) as PoolJob);
        self.threads.run(jobs);
    }

    /// Reports the size of a store. That needs a lock which RocksDB can hold while it uses the disk.
    pub(super) fn measure(&self, token: Token, store: RocksStore) {
        let report = Arc::clone(&self.report);
        let job = move || report(StorageEvent::Measured(token, store.bytes()));
        self.threads.run([Box::new(job) as PoolJob]);
    }
}

impl LateRead {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_are_skipped_only_while_most_of_them_miss() {
        let forecast = MissForecast::default();
        let attempts = |has_missed| {
            let attempted = (0..800).filter(|_| !forecast.skips_attempt());
            attempted.inspect(|_| forecast.record(has_missed)).count()
        };
        assert_eq!(attempts(false), 800);
        attempts(true);
        assert_eq!(attempts(true), 800 / ATTEMPT_EVERY as usize);
        attempts(false);
        assert_eq!(attempts(false), 800);
    }
}
