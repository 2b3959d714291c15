//! A pool of threads for jobs that mostly wait. It grows with the jobs, and shrinks when it is idle.
//!
//! Waking a thread costs more than a short job. So the pool calls one thread at a time, and that thread calls the next one if
//! jobs are left. While the processors are busy, running threads take most jobs, and few threads compete with the cells.
//!
//! # Invariants
//!
//! * An open pool has at least one thread.
//! * While a job waits, a thread is called, or no further thread is possible.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};
use std::{io, mem};

/// The most jobs that run at the same time. With 1 ms for each, that allows 128,000 in a second.
pub(super) const THREADS_MAX: usize = 128;
/// A thread ends after so long without a job.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// The threads have the lowest priority, so that consensus and short statements do not wait for a processor.
const NICENESS: i32 = 19;

pub(super) type PoolJob = Box<dyn FnOnce() + Send>;

/// The threads and their queue.
pub(super) struct ElasticPool {
    name: &'static str,
    state: Mutex<PoolState>,
    thread_ended: Condvar,
}

#[derive(Default)]
struct PoolState {
    jobs: VecDeque<PoolJob>,
    /// The parked threads. The last one is called first, because the caches still hold its memory.
    idle: Vec<Thread>,
    thread_count: usize,
    /// A thread was woken or started, and has not yet looked at the queue.
    is_calling: bool,
    is_closed: bool,
}

impl ElasticPool {
    /// Starts the first thread.
    pub(super) fn start(name: &'static str) -> io::Result<Arc<Self>> {
        let state = PoolState { thread_count: 1, is_calling: true, ..PoolState::default() };
        let pool = Arc::new(Self { name, state: Mutex::new(state), thread_ended: Condvar::new() });
        pool.spawn()?;
        Ok(pool)
    }

    /// Queues jobs. A closed pool drops them.
    pub(super) fn run(self: &Arc<Self>, jobs: impl IntoIterator<Item = PoolJob>) {
        let mut state = self.lock();
        if !state.is_closed {
            state.jobs.extend(jobs);
            self.call_thread(state);
        }
    }

    /// Drops the waiting jobs, and waits for the running ones.
    pub(super) fn close(&self) {
        let mut state = self.lock();
        state.is_closed = true;
        state.idle.drain(..).for_each(|thread| thread.unpark());
        let waiting = mem::take(&mut state.jobs);
        drop(self.thread_ended.wait_while(state, |state| 0 < state.thread_count));
        drop(waiting);
    }

    fn lock(&self) -> MutexGuard<'_, PoolState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wakes or starts a thread if a job needs one. That happens outside of the lock, which the thread takes at once.
    fn call_thread(self: &Arc<Self>, mut state: MutexGuard<'_, PoolState>) {
        let is_full = state.idle.is_empty() && THREADS_MAX <= state.thread_count;
        if state.is_calling || state.jobs.is_empty() || is_full {
            return;
        }
        state.is_calling = true;
        let parked = state.idle.pop();
        state.thread_count += usize::from(parked.is_none());
        drop(state);
        if let Some(thread) = parked {
            thread.unpark();
        } else if self.spawn().is_err() {
            // The other threads take the jobs. One of them may have parked meanwhile.
            let mut state = self.lock();
            state.thread_count -= 1;
            let parked = state.idle.pop();
            state.is_calling = parked.inspect(Thread::unpark).is_some();
            self.thread_ended.notify_all();
        }
    }

    fn spawn(self: &Arc<Self>) -> io::Result<()> {
        let pool = Arc::clone(self);
        thread::Builder::new().name(self.name.into()).spawn(move || pool.serve()).map(drop)
    }

    /// The body of a thread.
    fn serve(self: Arc<Self>) {
        // On Linux this affects only the calling thread. A failure costs only latency.
        let _ = rustix::process::nice(NICENESS);
        let mut state = self.lock();
        let mut is_called = true;
        while is_called && !state.is_closed {
            state.is_calling = false;
            while let Some(job) = state.jobs.pop_front() {
                self.call_thread(state);
                // `close` waits for this thread, so it must outlast a panic.
                let _ = catch_unwind(AssertUnwindSafe(job));
                state = self.lock();
            }
            (state, is_called) = self.await_call(state);
        }
        state.thread_count -= 1;
        self.thread_ended.notify_all();
    }

    /// Parks this thread. Returns `false` if it should end instead.
    fn await_call<'a>(
        &'a self,
        mut state: MutexGuard<'a, PoolState>,
    ) -> (MutexGuard<'a, PoolState>, bool) {
        let id = thread::current().id();
        let began = Instant::now();
        state.idle.push(thread::current());
        while !state.is_closed {
            drop(state);
            thread::park_timeout(IDLE_MAX);
            state = self.lock();
            let Some(place) = state.idle.iter().rposition(|thread| thread.id() == id) else {
                return (state, true);
            };
            // Another parked thread stays.
            if IDLE_MAX <= began.elapsed() && 1 < state.idle.len() {
                state.idle.remove(place);
                break;
            }
        }
        (state, false)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Barrier, mpsc};

    use super::*;

    #[test]
    fn all_threads_can_wait_at_the_same_time() {
        let pool = ElasticPool::start("test").unwrap();
        // The first round starts the threads, and the later ones wake them.
        for _ in 0..3 {
            let gate = Arc::new(Barrier::new(THREADS_MAX + 1));
            let job = |gate: Arc<Barrier>| Box::new(move || _ = gate.wait()) as PoolJob;
            pool.run(std::iter::repeat_n(Arc::clone(&gate), THREADS_MAX).map(job));
            gate.wait();
            assert_eq!(pool.lock().thread_count, THREADS_MAX);
        }
        pool.close();
    }

    #[test]
    fn each_job_runs_once_until_the_pool_closes() {
        let pool = ElasticPool::start("test").unwrap();
        let (sender, numbers) = mpsc::channel();
        let job = |number: usize| {
            let sender = sender.clone();
            Box::new(move || sender.send(number).unwrap()) as PoolJob
        };
        for count in (0..2_000).map(|round| round % 5) {
            pool.run((0..count).map(job));
            assert_eq!(numbers.iter().take(count).sum::<usize>(), (0..count).sum::<usize>());
        }
        pool.close();
        pool.run([job(0)]);
        drop(sender);
        assert!(numbers.recv().is_err());
    }
}
