//! The notices that a session has not sent yet. All contexts of its statements share one queue.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};

use super::execution::ExecContext;
use crate::protocol::NoticeSeverity;
use shardforge_base::budget;
use shardforge_base::error::SqlError;

/// Maximum number of unsent notices.
const NOTICES_MAX: usize = 1_000;
/// Size of their texts above which large ones are dropped, in bytes.
const NOTICE_BYTES_MAX: usize = 16 << 20;
/// Size at which a routine waits until they are sent, in bytes.
const BURST_BYTES: usize = 64 << 10;

/// The unsent notices of a session, in their order.
#[derive(Debug, Default)]
pub struct NoticeQueue {
    notices: RefCell<Vec<(NoticeSeverity, SqlError)>>,
    bytes: Cell<usize>,
    /// Whether the session polls the statement now, and will empty the queue if the statement waits.
    pub is_served: Cell<bool>,
    /// The routine that waits in [`Self::space`].
    waiter: RefCell<Option<Waker>>,
}

impl NoticeQueue {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.notices.borrow().is_empty()
    }

    /// Waits until the session has taken the notices, if there are many.
    pub async fn space(&self) {
        poll_fn(|task| {
            let is_burst =
                NOTICES_MAX / 2 <= self.notices.borrow().len() || BURST_BYTES <= self.bytes.get();
            if !is_burst || !self.is_served.get() {
                return Poll::Ready(());
            }
            self.waiter.replace(Some(task.waker().clone()));
            Poll::Pending
        })
        .await;
    }

    /// Removes and returns all notices.
    pub fn take(&self) -> Vec<(NoticeSeverity, SqlError)> {
        self.bytes.set(0);
        self.waiter.take().into_iter().for_each(Waker::wake);
        self.notices.take()
    }
}

impl ExecContext {
    /// Adds a notice. The session sends it when the statement pauses, waits or ends. A full queue drops it.
    pub fn notice(&self, severity: NoticeSeverity, notice: SqlError) {
        let queue = &self.facts.objects.notices;
        if NOTICES_MAX <= queue.notices.borrow().len() {
            return;
        }
        let notice = match &self.nesting.call {
            Some(call) if !notice.is_traced => {
                // The session has not adopted the settings of a running routine.
                let level = self.settings().show("client_min_messages").unwrap_or_default();
                if severity < NoticeSeverity::lowest_sent(&level) {
                    return;
                }
                call.traced(notice)
            }
            _ => notice, // has its context
        };
        let notice = notice.shortened();
        let is_small = notice.size_bytes() <= NOTICE_BYTES_MAX / NOTICES_MAX;
        let bytes = queue.bytes.get() + notice.size_bytes();
        if (is_small || bytes <= NOTICE_BYTES_MAX)
            && budget::check_memory(self.memory_bytes().saturating_add(bytes)).is_ok()
        {
            queue.bytes.set(bytes);
            queue.notices.borrow_mut().push((severity, notice));
        }
    }
}
