//! What the sessions of a node are doing, for `pg_stat_activity`, `pg_locks` and messages about deadlocks.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

use serde::{Deserialize, Serialize};

use super::progress::OperationProgress;
use super::services::{ClientInfo, Services};
use super::transaction::OpenTransaction;
use crate::protocol::TransactionStatus;
use shardforge_base::auth::origin::TlsCipher;
use shardforge_base::error::WaitCycle;
use shardforge_base::id::{Incarnation, NodeId, SYSTEM_SHARD, ShardId, TableId, TxnId};
use shardforge_base::key::Key;
use shardforge_base::table_lock::{TableLockMode, TableLockModes};
use shardforge_base::time::Wall;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::advisory::AdvisoryLocks;
use shardforge_kv::txn::types::Isolation;
use shardforge_planner::catalog::system_table::SystemTable;

/// Length of the text of a statement that is kept, in bytes. PostgreSQL's `track_activity_query_size`.
const QUERY_BYTES: usize = 1_023;

/// The activity of one session.
pub struct Activity {
    pub advisory: Rc<AdvisoryLocks>,
    pub connected: Wall,
    /// The client's `host:port`.
    pub client: RefCell<String>,
    /// The `host:port` to which it has connected. Empty for a call of the API.
    pub server: RefCell<String>,
    /// The encryption of its connection.
    pub tls: RefCell<Option<TlsCipher>>,
    /// The status after the last statement. `None` while one runs.
    idle: Cell<Option<TransactionStatus>>,
    pub changed: Cell<Wall>,
    /// The text of the statement. It is whole only while the statement runs.
    pub query: RefCell<String>,
    pub query_start: Cell<Option<Wall>>,
    /// Since when its build of an index has waited for older transactions.
    pub build_waits_since: Cell<Option<Wall>>,
    /// Its long operation. Only a [`ProgressReport`](super::progress::ProgressReport) changes it.
    pub(super) progress: Cell<Option<OperationProgress>>,
    open: RefCell<Weak<OpenTransaction>>,
}

impl Activity {
    pub fn new(advisory: Rc<AdvisoryLocks>, now: Wall) -> Rc<Self> {
        Rc::new(Self {
            advisory,
            connected: now,
            client: RefCell::default(),
            server: RefCell::default(),
            tls: RefCell::default(),
            idle: Cell::new(Some(TransactionStatus::Idle)),
            changed: Cell::new(now),
            query: RefCell::default(),
            query_start: Cell::default(),
            build_waits_since: Cell::default(),
            progress: Cell::default(),
            open: RefCell::default(),
        })
    }

    /// Records the start of a statement.
    pub fn begin(&self, sql: &str, now: Wall) {
        let mut query = self.query.borrow_mut();
        query.clear();
        query.push_str(sql);
        self.query_start.set(Some(now));
        self.idle.set(None);
        self.changed.set(now);
    }

    /// Records that the session waits for the client.
    pub fn end(&self, status: TransactionStatus, now: Wall) {
        if self.idle.replace(Some(status)) != Some(status) {
            self.changed.set(now);
        }
        if 2 * QUERY_BYTES < self.query.borrow().capacity() {
            self.query.replace(self.shown_query());
        }
    }

    /// Returns the start of the last statement.
    pub fn shown_query(&self) -> String {
        let query = self.query.borrow();
        query[..query.floor_char_boundary(QUERY_BYTES)].to_owned()
    }

    /// Sets the open transaction.
    pub fn use_transaction(&self, open: &Rc<OpenTransaction>) {
        *self.open.borrow_mut() = Rc::downgrade(open);
    }

    /// Returns the open transaction, if there is one.
    pub fn transaction(&self) -> Option<Rc<OpenTransaction>> {
        self.open.borrow().upgrade()
    }

    /// Returns the state as in `pg_stat_activity`.
    pub fn state(&self) -> &'static str {
        match self.idle.get() {
            None => "active",
            Some(TransactionStatus::Idle) => "idle",
            Some(TransactionStatus::InTransaction) => "idle in transaction",
            Some(TransactionStatus::Failed) => "idle in transaction (aborted)",
        }
    }

    /// Whether the session waits for a lock.
    pub fn awaits_lock(&self) -> bool {
        self.advisory.is_waiting()
            || self.build_waits_since.get().is_some()
            || self.transaction().is_some_and(|open| open.txn.awaited_lock().is_some())
    }
}

/// The state of a session at one moment, in the form in which other nodes receive it.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct SessionView {
    pub process: u32,
    /// The role that has logged in.
    pub role: u32,
    pub database: String,
    pub application: String,
    pub tls: Option<TlsCipher>,
    pub connected: Wall,
    pub changed: Wall,
    /// Other nodes do not receive it.
    #[serde(skip)]
    pub client: String,
    pub state: String,
    pub query: String,
    pub query_start: Option<Wall>,
    pub awaits_lock: bool,
    pub progress: Option<OperationProgress>,
    pub open: Option<OpenView>,
    /// The advisory locks, and whether each is granted.
    pub advisory: Vec<(Key, LockMode, bool)>,
}

/// The open transaction of a [`SessionView`].
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct OpenView {
    pub number: u64,
    pub began: Wall,
    /// The tables that it has locked. The system table of descriptors is among them if it may still write with those of its snapshot.
    pub tables: Vec<(TableId, TableLockModes)>,
    /// The table lock that it waits for.
    pub awaited_table: Option<(TableId, TableLockMode)>,
    pub waits_since: Option<Wall>,
    /// Its id, and the shard that has its blockers. Other nodes derive both with [`SessionView::received_from`].
    #[serde(skip)]
    pub waiter: Option<(TxnId, ShardId)>,
}

impl SessionView {
    fn of(process: u32, client: &ClientInfo) -> Self {
        let activity = &client.activity;
        let descriptors = |open: &OpenTransaction| {
            let keeps = open.isolation != Isolation::ReadCommitted
                && open.has_begun()
                && !open.is_autocommit()
                && !open.read_only.get();
            keeps.then(|| (SystemTable::Tables.index_ref().table, TableLockModes::default()))
        };
        let open = activity.transaction().map(|open| OpenView {
            number: open.txn.id().number,
            began: open.began,
            tables: open.txn.table_uses().into_iter().chain(descriptors(&open)).collect(),
            awaited_table: open.txn.awaited_table(),
            waits_since: open
                .txn
                .awaited_lock()
                .map(|(since, _)| since)
                .or(activity.build_waits_since.get()),
            waiter: Some((
                open.txn.id(),
                open.txn.awaited_lock().map_or(SYSTEM_SHARD, |(_, shard)| shard),
            )),
        });
        Self {
            process,
            role: client.role,
            database: client.database.clone(),
            application: client.application.clone(),
            tls: activity.tls.borrow().clone(),
            connected: activity.connected,
            changed: activity.changed.get(),
            client: activity.client.borrow().clone(),
            state: activity.state().to_owned(),
            query: activity.shown_query(),
            query_start: activity.query_start.get(),
            awaits_lock: activity.awaits_lock(),
            progress: activity.progress.get(),
            open,
            advisory: activity.advisory.list(),
        }
    }

    /// Completes a session of another node. Its transaction reports longer waits to the system shard.
    pub fn received_from(&mut self, node: NodeId, incarnation: Incarnation) {
        if let Some(open) = &mut self.open {
            open.waiter = Some((TxnId { node, incarnation, number: open.number }, SYSTEM_SHARD));
        }
    }

    /// Returns an upper bound of the encoded size in bytes.
    pub fn bytes(&self) -> usize {
        let locks = self.advisory.len() + self.open.as_ref().map_or(0, |open| open.tables.len());
        let tls = self.tls.as_ref().map_or(0, |tls| 8 + tls.version.len() + tls.suite.len());
        250 + tls + self.application.len() + self.query.len() + 40 * locks
    }
}

/// An order to cancel the running statement of a session, or to end the session.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct InterruptOrder {
    /// The process number of the session.
    pub process: u32,
    /// What the session must have, because its number may have been used again.
    pub proof: InterruptionProof,
}

/// Why a session may be interrupted.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum InterruptionProof {
    /// A client has sent this secret in a cancel request.
    Secret(u32),
    /// A role may interrupt the session that began at this time. With `true` the session ends.
    Permitted(Wall, bool),
}

impl Services {
    /// Returns the sessions of this node.
    pub async fn own_sessions(&self) -> Vec<SessionView> {
        let of_cell = |services: Rc<Self>| async move {
            let clients = services.clients.borrow();
            Vec::from_iter(
                clients.iter().map(|(process, client)| SessionView::of(*process, client)),
            )
        };
        Box::pin(self.source.cells.ask_all(of_cell)).await.into_iter().flatten().collect()
    }

    /// Returns the sessions of all nodes that answer, in the order of their process numbers.
    pub async fn all_sessions(&self) -> Vec<SessionView> {
        let mut all = self.config.node_services.other_sessions().await;
        all.extend(self.own_sessions().await);
        all.sort_by_key(|session| session.process);
        all
    }

    /// Interrupts a session of any node.
    pub fn interrupt(&self, session: &SessionView, terminate: bool) {
        let proof = InterruptionProof::Permitted(session.connected, terminate);
        let order = InterruptOrder { process: session.process, proof };
        self.interrupt_here(order);
        self.config.node_services.interrupt_elsewhere(order);
    }

    /// Interrupts a session of this node. Does nothing if the proof is wrong.
    pub fn interrupt_here(&self, order: InterruptOrder) {
        let cell =
            self.common.sessions.lock().by_process.get(&order.process).map(|session| session.cell);
        let cells = &self.source.cells;
        if let Some(cell) = cell.filter(|cell| *cell != cells.me()) {
            return cells.send(cell, move |services: Rc<Self>| {
                services.clock.urgently(|| services.interrupt_here(order))
            });
        }
        let clients = self.clients.borrow();
        let Some(client) = clients.get(&order.process) else { return };
        match order.proof {
            InterruptionProof::Secret(secret) if client.secret == secret => {
                client.signal.interrupt(false)
            }
            InterruptionProof::Permitted(began, terminate)
                if client.activity.connected == began =>
            {
                client.signal.interrupt(terminate)
            }
            InterruptionProof::Secret(_) | InterruptionProof::Permitted(..) => {}
        }
    }

    /// Returns the ids under which the sessions of this cell have locks, each with its process and whether it is for advisory locks.
    async fn lock_holders(self: Rc<Self>) -> Vec<(TxnId, u32, bool)> {
        let mut all = Vec::new();
        for (process, ClientInfo { activity, .. }) in &*self.clients.borrow() {
            all.extend(activity.transaction().map(|open| (open.txn.id(), *process, false)));
            all.extend(activity.advisory.last_holder().map(|id| (id, *process, true)));
        }
        all
    }
}

/// Describes a deadlock with the processes of its sessions. Returns `None` if a session of another node is part of it.
pub async fn describe_deadlock(services: &Services, cycle: &WaitCycle) -> Option<String> {
    let holders = services.source.cells.ask_all(Services::lock_holders).await.concat();
    let process = |holder: TxnId| holders.iter().find(|(id, ..)| *id == holder);
    let mut lines = Vec::new();
    for wait in &cycle.0 {
        let (_, waiter, is_advisory) = process(wait.waiter)?;
        let (_, blocker, _) = process(wait.blocker)?;
        // A session with advisory locks and its transaction are two members of the cycle.
        if waiter != blocker {
            let lock = match is_advisory {
                true => "an advisory lock",
                false => "a row or table lock",
            };
            lines.push(format!("Process {waiter} waits for {lock}; blocked by process {blocker}."));
        }
    }
    (!lines.is_empty()).then(|| lines.join("\n"))
}
