//! The driver: shares a cell between the tasks of a thread, and waits for deadlines and for other threads.

use std::any::Any;
use std::cell::{Cell as Slot, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::auth::origin::ClientOrigin;
use shardforge_core::base::error::SqlError;
use shardforge_core::base::id::{SessionId, Token};
use shardforge_core::base::time::Mono;
use shardforge_core::node::admin::{CallEvent, OperatorCall, OperatorEvent, OperatorRequest};
use shardforge_core::node::effect::HaltReason;
use shardforge_core::node::input::Input;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

use super::busy_poll::{BusyPoll, LOOKS};
use super::cell::Cell;
use crate::api::Errand;
use crate::front::Connection;
use crate::machine::load::is_starved;
use crate::metrics::Metrics;
use crate::ports::{CoreNode, LogDisk, Stores};

/// The most answers of other threads handled in a row before the sockets are polled.
const COMPLETIONS_PER_TURN: usize = 64;

/// How often the node's thread is checked, and the delay after which a stalled thread is logged.
const WATCH_INTERVAL: Duration = Duration::from_millis(100);
const STALL_MIN: Duration = Duration::from_millis(500);

/// Access to the node for the tasks that serve its sockets.
pub trait NodeHandle {
    /// Passes an input to the node and performs its effects before it returns.
    fn give(&self, input: Input);
    /// Registers a new client connection.
    fn open_session(&self, connection: Rc<Connection>, origin: ClientOrigin) -> SessionId;
    /// Removes a closed client connection.
    fn close_session(&self, session: SessionId);
    /// Whether to read from a client. If not, check again a little later.
    fn wants_input(&self, session: SessionId) -> bool;
    /// Starts an operator's call and returns its events. They end without an answer if the node stops first.
    fn ask(&self, request: OperatorRequest) -> mpsc::UnboundedReceiver<OperatorEvent>;
    /// Whether the node accepts SQL. The receiver also signals changes.
    fn serving(&self) -> watch::Receiver<bool>;
    /// The node's metrics.
    fn metrics(&self) -> &Metrics;
}

/// Performs an operator's call and returns its answer. Passes progress reports to `on_progress`. Returns `None` if
/// the node stops first.
pub async fn call<C: OperatorCall>(
    node_handle: &dyn NodeHandle,
    call: C,
    mut on_progress: impl FnMut(C::Progress),
) -> Option<Result<C::Answer, SqlError>> {
    let mut events = node_handle.ask(call.into());
    loop {
        match C::unpack(events.recv().await?)? {
            CallEvent::Progress(progress) => on_progress(progress),
            CallEvent::Answer(answer) => return Some(answer),
        }
    }
}

/// A cell that several tasks share. See the module.
pub struct Driver<N, S, L> {
    cell: RefCell<Cell<N, S, L>>,
    metrics: Metrics,
    /// The deadline that [`Driver::run`] sleeps for. An earlier one must wake it.
    armed: Slot<Option<Mono>>,
    /// Wakes [`Driver::run`]: for an earlier deadline, a halt, or remaining answers.
    wake: Notify,
    /// Wakes [`Driver::hand_over`]: there are writes or replies to pass on.
    gathered: Notify,
    /// Whether clients or other nodes got messages since [`Driver::hand_over`] last checked.
    answered: Slot<bool>,
    next_session: Slot<u64>,
    next_token: Slot<u64>,
}

impl<N: CoreNode, S: Stores, L: LogDisk> Driver<N, S, L> {
    /// Creates a driver for a cell.
    pub fn new(cell: Cell<N, S, L>, metrics: Metrics) -> Self {
        Self {
            cell: RefCell::new(cell),
            metrics,
            armed: Slot::new(None),
            wake: Notify::new(),
            gathered: Notify::new(),
            answered: Slot::new(false),
            next_session: Slot::new(0),
            next_token: Slot::new(0),
        }
    }

    /// Boots the node and drives it until it halts. Returns the reason.
    pub async fn run(
        &self,
        boot: Input,
        completions: &mut mpsc::UnboundedReceiver<Input>,
    ) -> HaltReason {
        self.give(boot);
        loop {
            let halted = self.cell.borrow().halted().cloned();
            if let Some(reason) = halted {
                // Perform what was collected before the halt.
                self.finish();
                return reason;
            }
            if self.cell.borrow().has_answers() {
                tokio::task::yield_now().await;
                self.finish();
                continue;
            }
            if self.cell.borrow().has_background() {
                self.turn_in_background(completions).await;
                continue;
            }
            let deadline = self.cell.borrow().deadline();
            self.armed.set(deadline);
            tokio::select! {
                biased;
                completion = completions.recv() => self.take(completion, completions),
                () = self.wake.notified() => {}
                () = self.reach(deadline) => self.give_deadline(),
            }
        }
    }

    /// Passes on the writes and replies that turns collect. It runs as a separate task, after all sockets that were
    /// ready when the first of these turns began. Afterwards it polls the sockets for a moment if that pays.
    pub async fn hand_over(&self) {
        let mut busy_poll = BusyPoll::new();
        loop {
            self.gathered.notified().await;
            self.finish();
            if self.answered.take() && !is_starved() && busy_poll.worthwhile() {
                busy_poll.learn(self.poll_for_input().await);
            }
        }
    }

    /// Handles the messages of other cells that have arrived, and sends the replies.
    pub fn take_last_mail(&self) {
        self.run_on_cell(Cell::take_mail);
        self.finish();
    }

    /// Passes the messages of other cells to this one. Never returns.
    async fn receive_mail(self: Rc<Self>) {
        let mailboxes = self.cell.borrow().mailboxes();
        loop {
            mailboxes.arrival().await;
            self.run_on_cell(Cell::take_mail);
            // Steady messages must not keep the thread from its sockets and its replies.
            tokio::task::yield_now().await;
        }
    }

    /// Performs what the API port requests, until the port has ended.
    pub(crate) async fn run_errands(self: Rc<Self>, mut errands: mpsc::UnboundedReceiver<Errand>) {
        while let Some(errand) = errands.recv().await {
            match errand {
                // The log writes of calls that have arrived together share one sync.
                Errand::Call(token, request, events) => self.run_on_cell(|cell| {
                    cell.expect_events(token, events);
                    cell.turn(Input::ApiRequested(token, request));
                }),
                // This fails if the caller no longer waits.
                Errand::Operate(request, events) => _ = events.send(self.ask(request)),
                Errand::Give(input) => self.give(input),
            }
        }
    }

    fn finish(&self) {
        self.run_on_cell(|cell| {
            if cell.finish() {
                self.answered.set(true);
            }
        });
    }

    /// Lets the runtime poll the sockets several times. Returns whether there was an input.
    async fn poll_for_input(&self) -> bool {
        let turns = self.cell.borrow().turns();
        for _ in 0..LOOKS {
            tokio::task::yield_now().await;
            if self.cell.borrow().turns() != turns {
                return true;
            }
        }
        false
    }

    /// Polls sockets and other threads once, then gives long statements a time slice.
    async fn turn_in_background(&self, completions: &mut mpsc::UnboundedReceiver<Input>) {
        tokio::task::yield_now().await;
        if let Ok(completion) = completions.try_recv() {
            self.take(Some(completion), completions);
        }
        self.give(Input::BackgroundTurn);
    }

    fn take(&self, first: Option<Input>, more: &mut mpsc::UnboundedReceiver<Input>) {
        let Some(first) = first else { return };
        self.give(first);
        for _ in 1..COMPLETIONS_PER_TURN {
            let Ok(input) = more.try_recv() else { break };
            self.give(input);
        }
    }

    /// Sleeps until a deadline. Without one it never returns.
    async fn reach(&self, deadline: Option<Mono>) {
        match deadline {
            None => std::future::pending().await,
            Some(at) => {
                let left = at.since(self.cell.borrow().mono());
                tokio::time::sleep_until(Instant::now() + left).await;
            }
        }
    }

    fn give_deadline(&self) {
        let due = {
            let cell = self.cell.borrow();
            cell.deadline().is_some_and(|at| at <= cell.mono())
        };
        // The deadline may have changed during the sleep.
        if due {
            self.give(Input::DeadlineReached);
        }
    }

    /// Sends the remaining replies and closes all client connections.
    pub fn close_clients(&self) {
        self.run_on_cell(Cell::close_clients);
    }

    /// Flushes pending output, then closes clients, log and stores.
    pub fn close(&self) {
        self.run_on_cell(Cell::close);
    }

    /// Runs a function on the cell and wakes the tasks that have work afterwards. A panic halts the node, because its
    /// state may be inconsistent.
    fn run_on_cell(&self, run: impl FnOnce(&mut Cell<N, S, L>)) {
        let mut cell = self.cell.borrow_mut();
        let outcome = catch_unwind(AssertUnwindSafe(|| run(&mut cell)));
        if let Err(panic) = outcome {
            cell.halt(HaltReason::Invariant(panic_text(&*panic)));
        }
        let earlier = match (cell.deadline(), self.armed.get()) {
            (Some(next), Some(armed)) => next < armed,
            (Some(_), None) => true,
            (None, _) => false,
        };
        let goes_on = cell.has_answers() || cell.has_background();
        if earlier || goes_on || cell.halted().is_some() {
            self.wake.notify_one();
        }
        if cell.has_gathered() {
            self.gathered.notify_one();
        }
    }
}

impl<N: CoreNode + 'static, S: Stores + 'static, L: LogDisk + 'static> Driver<N, S, L> {
    /// Boots the cell, and runs it until it halts or `ended_elsewhere` completes.
    pub async fn drive(
        self: &Rc<Self>,
        boot: Input,
        mut completed: mpsc::UnboundedReceiver<Input>,
        ended_elsewhere: impl Future<Output = HaltReason>,
    ) -> HaltReason {
        let watch = tokio::task::spawn_local(watch_thread());
        let mail = tokio::task::spawn_local(Rc::clone(self).receive_mail());
        let gathering = Rc::clone(self);
        let gathering = tokio::task::spawn_local(async move { gathering.hand_over().await });

        // Run in a task of its own, so that wakes stay in the runtime's queue. Wakes of the future that is passed to
        // `block_on` go through epoll.
        let running = Rc::clone(self);
        let mut running =
            tokio::task::spawn_local(async move { running.run(boot, &mut completed).await });
        let reason = tokio::select! {
            ended = &mut running => ended.unwrap_or_else(|e| HaltReason::Invariant(e.to_string())),
            reason = ended_elsewhere => reason,
        };
        running.abort();
        watch.abort();
        mail.abort();
        gathering.abort();
        // Other tasks may still pass inputs until the runtime ends.
        self.cell.borrow_mut().halt(reason.clone());
        reason
    }
}

/// Logs a warning when the node's thread was stalled: the process was stopped, the machine was overloaded, or a store
/// blocked the thread.
async fn watch_thread() {
    loop {
        let due = Instant::now() + WATCH_INTERVAL;
        tokio::time::sleep_until(due).await;
        let late = Instant::now() - due;
        if STALL_MIN <= late {
            let thread = std::thread::current();
            tracing::warn!(
                ms = late.as_millis(),
                cell = thread.name(),
                "the node's thread was stalled"
            );
        }
    }
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("panic without a message").to_owned()
}

impl<N: CoreNode, S: Stores, L: LogDisk> NodeHandle for Driver<N, S, L> {
    fn give(&self, input: Input) {
        // Frames from peers usually arrive in groups, so their effects are collected.
        let is_peer_frame = matches!(input, Input::PeerMessageReceived(_));
        self.run_on_cell(|cell| {
            cell.turn(input);
            // With at most one client there is nothing to combine.
            if !is_peer_frame && cell.sessions().len() <= 1 && cell.finish() {
                self.answered.set(true);
                self.gathered.notify_one();
            }
        });
    }

    fn open_session(&self, connection: Rc<Connection>, origin: ClientOrigin) -> SessionId {
        let session = SessionId(self.next_session.get() + 1);
        self.next_session.set(session.0);
        self.cell.borrow_mut().sessions().insert(session, connection);
        self.give(Input::ClientConnected { session, origin });
        session
    }

    fn close_session(&self, session: SessionId) {
        self.cell.borrow_mut().sessions().remove(session);
        self.give(Input::ClientDisconnected { session });
    }

    fn wants_input(&self, session: SessionId) -> bool {
        self.cell.borrow().wants_input(session)
    }

    fn ask(&self, request: OperatorRequest) -> mpsc::UnboundedReceiver<OperatorEvent> {
        let token = Token(self.next_token.get() + 1);
        self.next_token.set(token.0);
        // A call has few events, so the queue needs no bound.
        let (sender, events) = mpsc::unbounded_channel();
        self.cell.borrow_mut().expect_answer(token, sender);
        self.give(Input::OperatorRequested { token, request });
        events
    }

    fn serving(&self) -> watch::Receiver<bool> {
        self.cell.borrow().serving()
    }

    fn metrics(&self) -> &Metrics {
        &self.metrics
    }
}
