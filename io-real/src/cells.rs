//! The threads of a node's session cells. Each has its own runtime, its own sockets and its own driver.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::id::{CellId, NodeId};
use shardforge_core::base::stack;
use shardforge_core::node::Seed;
use shardforge_core::node::cells::SessionCell;
use shardforge_core::node::effect::HaltReason;
use shardforge_core::node::input::{Input, PeerFrame};
use shardforge_core::storage::log::LogWrite;
use shardforge_core::storage::port::{StorageEffect, StorageEvent};
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::{mpsc, watch};

use crate::clock::{BootClock, Clock};
use crate::driver::{Cell, Driver, Mailboxes, PeerSender};
use crate::front::pgwire::{self, Arrival, CellEntrances};
use crate::metrics::Metrics;
use crate::ports::{Completions, LogDisk, Stores};

/// How long a node that ends waits for the last replies of its cells.
const END_WAIT: Duration = Duration::from_millis(200);

/// How a node divides its connections among threads.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct CellSettings {
    /// The number of cells, with the storage cell.
    pub count: usize,
    /// The number of connections that the storage cell keeps.
    pub direct_max: usize,
}

/// The running session cells. The default has none.
#[derive(Default)]
pub struct SessionThreads {
    pub(crate) mailboxes: Mailboxes,
    pub(crate) entrances: CellEntrances,
    /// Set by the first cell that ends. Each thread has a receiver until it has ended too.
    end: watch::Sender<Option<HaltReason>>,
}

impl SessionThreads {
    /// Starts the threads. `clock` must be that of the storage cell.
    ///
    /// # Errors
    ///
    /// If the system refuses a thread.
    pub fn start(
        settings: CellSettings,
        clock: BootClock,
        seed: Seed,
        metrics: &Metrics,
    ) -> io::Result<Self> {
        let CellSettings { count, direct_max } = settings;
        let mut all = Self { mailboxes: Mailboxes::new(count), ..Self::default() };
        all.entrances.direct_max = direct_max;

        // Cell 0 is the storage cell, which needs no thread here.
        for id in (1..count).map(CellId) {
            let (queue, arrivals) = mpsc::unbounded_channel();
            all.entrances.queues.push(queue);
            let mailboxes = all.mailboxes.of(id);
            let end = all.end.clone();
            let running = all.end.subscribe();
            let metrics = Metrics { busy: metrics.sessions_busy.clone(), ..metrics.clone() };
            let failed = end.clone();
            // Each cell is created on its own thread. It has no log, no stores and no peers.
            let work = move || {
                let core = SessionCell::new(id, count, seed, clock.now());
                let cell = Cell::new(
                    core,
                    Box::new(clock),
                    Absent,
                    Absent,
                    Box::new(Absent),
                    metrics.clone(),
                );
                let driver = Rc::new(Driver::new(cell.linked(mailboxes), metrics));
                let runtime =
                    Builder::new_current_thread().enable_all().build_local(LocalOptions::default());
                runtime.map(|runtime| runtime.block_on(run(driver, arrivals, &end)))
            };
            // An error or a panic of one cell halts the whole node.
            let serve = move || {
                let outcome = catch_unwind(AssertUnwindSafe(work));
                if let Err(error) = outcome.unwrap_or_else(|_| Err(io::Error::other("a panic"))) {
                    failed.send_replace(Some(HaltReason::Invariant(format!(
                        "{id} has failed: {error}"
                    ))));
                }
                drop(running);
            };
            std::thread::Builder::new()
                .name(id.to_string())
                .stack_size(stack::THREAD_BYTES)
                .spawn(serve)?;
        }
        Ok(all)
    }

    /// Waits until a cell has failed, or `other` completes. The node must halt then.
    pub(crate) async fn failure_or(&self, other: impl Future<Output = HaltReason>) -> HaltReason {
        tokio::select! {
            biased;
            reason = other => reason,
            reason = ended(&self.end) => reason,
        }
    }

    /// Ends the cells, which close their connections.
    pub(crate) async fn end(&self, reason: &HaltReason) {
        self.end.send_replace(Some(reason.clone()));
        // A thread that does not end in time ends with the process.
        let _ = tokio::time::timeout(END_WAIT, self.end.closed()).await;
    }
}

async fn ended(end: &watch::Sender<Option<HaltReason>>) -> HaltReason {
    let mut end = end.subscribe();
    let reason = end.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
    reason.expect("the caller has a sender")
}

async fn run(
    driver: Rc<Driver<SessionCell, Absent, Absent>>,
    arrivals: mpsc::UnboundedReceiver<Arrival>,
    end: &watch::Sender<Option<HaltReason>>,
) {
    tokio::task::spawn_local(pgwire::serve_arrivals(arrivals, driver.clone()));
    let last = async {
        let reason = ended(end).await;
        driver.take_last_mail();
        reason
    };
    let (_completions, completed) = Completions::channel();
    end.send_replace(Some(driver.drive(Input::DeadlineReached, completed, last).await));
    driver.close_clients();
    // Let the tasks send the last replies before the runtime ends.
    tokio::task::yield_now().await;
}

/// Takes the place of the stores, the log and the peers in a session cell.
struct Absent;

impl Stores for Absent {
    fn perform(&mut self, _: StorageEffect, _: &mut VecDeque<StorageEvent>) {
        unreachable!("a session cell has no stores");
    }
}

impl LogDisk for Absent {
    fn append(&mut self, _: u64, _: Vec<LogWrite>) {
        unreachable!("a session cell has no log");
    }

    fn retire(&mut self, _: Vec<u64>) {
        unreachable!("a session cell has no log");
    }
}

impl PeerSender for Absent {
    fn send(&mut self, _: NodeId, _: PeerFrame) {
        unreachable!("a session cell has no peers");
    }

    fn probe(&mut self, _: &str, _: PeerFrame) {
        unreachable!("a session cell has no peers");
    }

    fn peers_changed(&mut self, _: Vec<(NodeId, String)>) {
        unreachable!("a session cell has no peers");
    }
}
