//! Limits the memory that the allocator has counted for a statement. This covers the structures that no budget counts.
//!
//! The limit is checked where a statement pauses or waits, so it ends the statement as a timeout does. The account
//! is charged from the first check on. Most statements end before it, and their allocations then cost nothing more. What the
//! thread has allocated for the statement until then counts up to its end.
//!
//! While the node is short of memory, a statement can hold only a part of what is still free. So the largest one ends first.
//! A large statement repeats the check while it waits.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use super::server::ServerSettings;
use super::services::{LONG_TEXT_BYTES, Services};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::heap::{HeapAccount, HeapMeter, MemoryKind, RoleShare};
use shardforge_base::limit;
use shardforge_kv::step::{Sleep, StepHandle};

/// The pause between two checks of a large statement that waits.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The account of a session or of a request. Dropping it closes the account.
#[derive(Default)]
pub struct HeapLimit {
    meter: Option<Arc<dyn HeapMeter>>,
    account: HeapAccount,
    /// The lowest count since the first check of the statement.
    base_bytes: Cell<Option<usize>>,
    /// What the account lacks: a long text, and the growth of the thread's memory before the first check.
    early_bytes: Cell<isize>,
    thread_counter: Option<fn() -> isize>,
    /// The statement has exceeded the limit. Its rollback must not fail for the client's input.
    has_failed: Cell<bool>,
    share: RoleShare,
    clock: Option<StepHandle>,
    timer: Cell<Option<Pin<Box<Sleep>>>>,
    row_cache_bytes: usize,
    settings: Rc<RefCell<ServerSettings>>,
}

impl std::fmt::Debug for HeapLimit {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.account.fmt(formatter)
    }
}

impl HeapLimit {
    pub fn new(services: &Services) -> Self {
        let meter = services.config.heap.clone();
        Self {
            account: meter.as_ref().map(|meter| meter.open()).unwrap_or_default(),
            thread_counter: meter.as_ref().map(|meter| meter.thread_counter()),
            meter,
            base_bytes: Cell::new(None),
            early_bytes: Cell::new(0),
            has_failed: Cell::new(false),
            share: RoleShare::default(),
            clock: Some(services.clock.clone()),
            timer: Cell::new(None),
            row_cache_bytes: services.config.row_cache_bytes,
            settings: Rc::clone(&services.server),
        }
    }

    /// Lets the statements count towards the memory of a role.
    pub fn belong_to(&self, role: &str) {
        if let Some(meter) = &self.meter {
            meter.roles().enter(&self.share, role, MemoryKind::Transient);
        }
    }

    /// Whether the node is short of memory.
    pub fn is_short(&self) -> bool {
        self.meter.as_ref().is_some_and(|meter| meter.free().is_short())
    }

    /// Excludes the memory that earlier statements have left. It is within the quota of a session or of a cache.
    #[inline]
    pub fn restart(&self) {
        self.base_bytes.set(None);
        self.early_bytes.set(0);
        self.has_failed.set(false);
        self.share.resize(0);
    }

    /// Adds a text before it is parsed. If it is long, the count begins at once, so that it contains the syntax tree.
    #[inline]
    pub fn add_text(&self, text: &str) {
        if LONG_TEXT_BYTES <= text.len() {
            self.early_bytes.set(text.len().cast_signed());
            self.counted_bytes();
        }
    }

    /// Polls a part of the statement. Fails with 53200 if the part is not complete and the statement holds too much.
    ///
    /// `input_bytes` returns the memory of the client's messages that the session holds.
    #[inline(always)]
    pub fn poll<T>(
        &self,
        task: &mut Context<'_>,
        input_bytes: impl FnOnce() -> usize,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<Result<T, SqlError>>,
    ) -> Poll<Result<T, SqlError>> {
        let (account, counter) = match self.base_bytes.get() {
            Some(_) => (self.account, None),
            None => (HeapAccount::default(), self.thread_counter),
        };
        let before = counter.map_or(0, |counter| counter());
        let polled = account.charging(|| poll(task));
        if let Some(counter) = counter {
            self.add_early(counter().wrapping_sub(before));
        }
        if polled.is_pending() {
            self.check(task, input_bytes())?;
        }
        polled
    }

    /// The thread's counter misses what other tasks free. So the account takes over once the statement is large.
    #[inline]
    fn add_early(&self, bytes: isize) {
        self.early_bytes.update(|early| early.wrapping_add(bytes));
        if limit::STATEMENT_HEAP_MIN.cast_signed() < self.early_bytes.get() {
            self.share.resize(self.counted_bytes());
        }
    }

    /// Returns the memory of the statement. The first call begins to charge the account.
    fn counted_bytes(&self) -> usize {
        let bytes = self.meter.as_ref().map_or(0, |meter| meter.bytes(self.account));
        let base_bytes = self.base_bytes.get().map_or(bytes, |base| base.min(bytes));
        self.base_bytes.set(Some(base_bytes));
        (bytes - base_bytes).saturating_add(self.early_bytes.get().max(0).cast_unsigned())
    }

    fn check(&self, task: &mut Context<'_>, input_bytes: usize) -> Result<(), SqlError> {
        let input_bytes = if self.has_failed.get() { 0 } else { input_bytes };
        let held_bytes = self.counted_bytes().saturating_add(input_bytes);
        if held_bytes <= limit::STATEMENT_HEAP_MIN {
            self.share.resize(0);
            return Ok(());
        }
        let Some(detail) = self.excess(held_bytes) else {
            self.check_later(task);
            return Ok(());
        };
        // The rollback must not fail, too.
        self.restart();
        self.has_failed.set(true);
        Err(SqlError::new(sqlstate::OUT_OF_MEMORY, "out of memory for the statement")
            .detail(detail))
    }

    /// Returns why the statement cannot hold so much, or `None` if it can.
    fn excess(&self, held_bytes: usize) -> Option<String> {
        if self.bytes_max() < held_bytes {
            return Some(format!("A statement can hold at most {} bytes.", self.bytes_max()));
        }
        let free = self.meter.as_ref()?.free();
        (!free.allows(held_bytes, self.share.resize(held_bytes))).then(|| {
            format!("The statement holds {held_bytes} bytes, and the node has {} left.", free.bytes)
        })
    }

    /// Wakes the task for the next check.
    fn check_later(&self, task: &mut Context<'_>) {
        let Some(clock) = &self.clock else { return };
        let start = || Box::pin(clock.sleep(CHECK_EVERY));
        let mut timer = self.timer.take().unwrap_or_else(start);
        if timer.as_mut().poll(task).is_ready() {
            timer = start();
            let _ = timer.as_mut().poll(task);
        }
        self.timer.set(Some(timer));
    }

    /// Returns the limit. One statement can fill all caches, and their entries then count towards it.
    fn bytes_max(&self) -> usize {
        let analytic = self.settings.borrow().analytic;
        [analytic.total_bytes, analytic.cache_bytes, analytic.vector_bytes, self.row_cache_bytes]
            .into_iter()
            .fold(limit::STATEMENT_HEAP_MAX, usize::saturating_add)
    }
}

impl Drop for HeapLimit {
    fn drop(&mut self) {
        if let Some(meter) = &self.meter {
            meter.close(self.account);
        }
    }
}
