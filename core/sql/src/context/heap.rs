//! Limits the memory that the allocator has counted for a statement. This covers the structures that no budget counts.
//!
//! The limit is checked where a statement pauses or waits, so it ends the statement as a timeout does. The count
//! begins with the first check. Most statements end before it, and their allocations then cost nothing more.
//!
//! While the node is short of memory, a statement can hold only a part of what is still free. So the largest one ends first.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use super::server::ServerSettings;
use super::services::Services;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::heap::{HeapAccount, HeapMeter, may_hold};
use shardforge_base::limit;

/// The account of a session or of a request. Dropping it closes the account.
#[derive(Debug, Default)]
pub struct HeapLimit {
    meter: Option<Arc<dyn HeapMeter>>,
    account: HeapAccount,
    /// The lowest count since the first check of the statement.
    base_bytes: Cell<Option<usize>>,
    row_cache_bytes: usize,
    settings: Rc<RefCell<ServerSettings>>,
}

impl HeapLimit {
    pub fn new(services: &Services) -> Self {
        let meter = services.config.heap.clone();
        Self {
            account: meter.as_ref().map(|meter| meter.open()).unwrap_or_default(),
            meter,
            base_bytes: Cell::new(None),
            row_cache_bytes: services.config.row_cache_bytes,
            settings: Rc::clone(&services.server),
        }
    }

    /// Excludes the memory that earlier statements have left. It is within the quota of a session or of a cache.
    #[inline]
    pub fn begin_statement(&self) {
        self.base_bytes.set(None);
    }

    /// Polls a part of the statement. Fails with 53200 if the part is not complete and the statement holds too much.
    #[inline(always)]
    pub fn poll<T>(
        &self,
        poll: impl FnOnce() -> Poll<Result<T, SqlError>>,
    ) -> Poll<Result<T, SqlError>> {
        let account = self.base_bytes.get().map(|_| self.account).unwrap_or_default();
        let polled = account.charging(poll);
        if polled.is_pending() {
            self.check()?;
        }
        polled
    }

    fn check(&self) -> Result<(), SqlError> {
        let bytes = self.meter.as_ref().map_or(0, |meter| meter.bytes(self.account));
        let base_bytes = self.base_bytes.get().map_or(bytes, |base| base.min(bytes));
        self.base_bytes.set(Some(base_bytes));
        let held_bytes = bytes - base_bytes;
        if held_bytes <= limit::STATEMENT_HEAP_MIN {
            return Ok(());
        }
        let detail = match self.meter.as_ref().and_then(|meter| meter.scarce_bytes()) {
            _ if self.bytes_max() < held_bytes => {
                format!("A statement can hold at most {} bytes.", self.bytes_max())
            }
            Some(free_bytes) if !may_hold(held_bytes, || Some(free_bytes)) => {
                format!(
                    "The statement holds {held_bytes} bytes, and the node has {free_bytes} left."
                )
            }
            Some(_) | None => return Ok(()),
        };
        // The rollback must not fail, too.
        self.base_bytes.set(None);
        Err(SqlError::new(sqlstate::OUT_OF_MEMORY, "out of memory for the statement")
            .detail(detail))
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
