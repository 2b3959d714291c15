//! The border between a panic that ends one session and a panic that halts the node.
//!
//! [`catch`] surrounds the work of a session. Code that changes state which other sessions or nodes depend on runs in
//! [`critical`] or [`Critical`]: replicas, lock tables, storage requests and commits. A panic that unwinds through
//! such code is not caught. Raft and the other tasks of a node run outside of [`catch`].
//!
//! Neither side costs anything without a panic. See `docs/decisions/0320-statements-fail-alone.md`.

use std::cell::Cell;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

thread_local! {
    /// Whether the innermost marked code around the current panic is critical. `None` if none is marked.
    static IS_CRITICAL: Cell<Option<bool>> = const { Cell::new(None) };
}

/// Records its side when a panic unwinds through it. It is not dropped otherwise.
struct Side {
    is_critical: bool,
}

impl Side {
    #[inline(always)]
    fn run<T>(self, work: impl FnOnce() -> T) -> T {
        let output = work();
        std::mem::forget(self);
        output
    }
}

impl Drop for Side {
    fn drop(&mut self) {
        IS_CRITICAL.set(IS_CRITICAL.get().or(Some(self.is_critical)));
    }
}

/// Runs the work of a session. Returns `None` after a panic.
///
/// # Panics
///
/// If critical code has panicked.
#[inline]
pub fn catch<T>(work: impl FnOnce() -> T) -> Option<T> {
    IS_CRITICAL.set(None);
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(output) => Some(output),
        Err(panic) if IS_CRITICAL.take() == Some(true) => resume_unwind(panic),
        Err(_) => None,
    }
}

/// Runs code whose panic must halt the node.
#[inline(always)]
pub fn critical<T>(work: impl FnOnce() -> T) -> T {
    Side { is_critical: true }.run(work)
}

/// Runs a callback of a statement within critical code, which must change nothing afterwards.
#[inline(always)]
pub fn callback<T>(work: impl FnOnce() -> T) -> T {
    Side { is_critical: false }.run(work)
}

pin_project_lite::pin_project! {
    /// A future that is polled and dropped as [`critical`] code.
    pub struct Critical<F> {
        #[pin]
        future: Option<F>,
    }

    impl<F> PinnedDrop for Critical<F> {
        fn drop(this: Pin<&mut Self>) {
            critical(|| this.project().future.set(None));
        }
    }
}

impl<F: Future> Critical<F> {
    /// Wraps a future.
    #[inline(always)]
    pub fn new(future: F) -> Self {
        Self { future: Some(future) }
    }
}

impl<F: Future> Future for Critical<F> {
    type Output = F::Output;

    #[inline]
    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let future = self.project().future.as_pin_mut();
        critical(|| future.map_or(Poll::Pending, |future| future.poll(context)))
    }
}

/// A place at which a test can cause a panic.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PanicSite {
    /// A text is parsed.
    Parser,
    /// An expression is bound.
    Binder,
    /// A plan is optimized.
    Optimizer,
    /// A function is called.
    Function,
    /// A job begins on a worker.
    Worker,
    /// A stored row is decoded by a scan.
    Decoder,
    /// A value is encoded for the client.
    Encoder,
    /// A replica reads its cached rows.
    Replica,
    /// A row is locked.
    RowLock,
    /// The use of a table is recorded.
    TableLock,
    /// A request is passed to the storage.
    Storage,
    /// A transaction with writes commits.
    Commit,
    /// A log entry is proposed.
    Raft,
}

/// Whether a test of this process has planted a panic. A server reads only this flag.
static IS_ANY_PLANTED: AtomicBool = AtomicBool::new(false);

thread_local! {
    static PLANTED: Cell<Option<PanicSite>> = const { Cell::new(None) };
}

impl PanicSite {
    /// Makes this thread panic when it next passes the site.
    pub fn plant(self) {
        IS_ANY_PLANTED.store(true, Ordering::Relaxed);
        PLANTED.set(Some(self));
    }

    /// Marks the site.
    ///
    /// # Panics
    ///
    /// If a test has planted a panic here.
    #[inline(always)]
    pub fn pass(self) {
        if IS_ANY_PLANTED.load(Ordering::Relaxed) {
            self.panic_if_planted();
        }
    }

    #[cold]
    fn panic_if_planted(self) {
        if PLANTED.get() == Some(self) {
            PLANTED.set(None);
            panic!("planted in {self:?}");
        }
    }
}
