//! Begins the transactions of a cell and renews their locks.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::advisory::{AdvisorySessions, LeaderContacts};
use super::copies::TableCopies;
use super::error::TxnError;
use super::horizon::ReadTimes;
use super::inspector::Inspector;
use super::oracle::OracleClient;
use super::ports::TableDefinitions;
use super::router::{Repeat, Router, SendError};
use super::stale::StaleReads;
use super::transaction::{Transaction, clean_up};
use super::types::TxnOptions;
use super::uses::TableUses;
use super::window::WriteWindow;
use crate::knob;
use crate::replica::request::{CloseBody, RequestBody, SettleBody, ShardResponse, UnusedValues};
use crate::step::cells::CellLinks;
use shardforge_base::id::{Incarnation, NodeId, STORAGE_CELL, SYSTEM_SHARD, ShardId, TxnId};
use shardforge_base::limit;
use shardforge_base::sync::{SharedCounter, ShortLock};
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;

/// Settings of transactions.
#[derive(Clone, Debug)]
pub struct TxnConfig {
    /// How long a request for a read, a lock or a timestamp is repeated before it fails.
    pub patience: Duration,
    /// How long a commit waits for the next answer. If its outcome is still unknown then, it fails with [`TxnError::Unknown`].
    pub commit_patience: Duration,
    /// Size of a write buffer from which on its rows are spilled, in bytes.
    pub spill_bytes: usize,
}

impl Default for TxnConfig {
    fn default() -> Self {
        Self {
            patience: knob::request_timeout(),
            commit_patience: knob::commit_timeout(),
            spill_bytes: limit::SPILL_BYTES,
        }
    }
}

/// What a node reports to the shards about a running transaction.
#[derive(Default)]
struct Renewal {
    /// The shards in which it may hold locks.
    shards: BTreeSet<ShardId>,
    /// The shards and timestamps of its aborted attempts, each with the time from which its report is repeated.
    aborts: Vec<(ShardId, Timestamp, Mono)>,
}

/// What the transactions of all cells of a node share.
#[derive(Default)]
pub struct NodeTransactions {
    /// The number of the last transaction.
    begun: SharedCounter,
    /// The revocations of catalog leases that have arrived.
    pub(super) revocations: SharedCounter,
    /// The transactions with locks in the system shard. Its leader needs a complete list from each node.
    system_holders: ShortLock<BTreeSet<TxnId>>,
    pub(super) stale: ShortLock<StaleReads>,
    pub(super) contacts: LeaderContacts,
}

/// Begins the transactions of one cell.
pub struct TxnSource {
    pub(super) node: NodeId,
    incarnation: Cell<Incarnation>,
    /// The links to the other cells.
    pub cells: Rc<CellLinks>,
    pub(super) common: Arc<NodeTransactions>,
    me: Weak<Self>,
    live: RefCell<BTreeMap<TxnId, Renewal>>,
    keeping: Cell<bool>,
    pub(super) uses: TableUses,
    pub(super) copies: TableCopies,
    pub(super) advisory: AdvisorySessions,
    pub(super) read_times: ReadTimes,
    pub(super) lacks_majority: Cell<bool>,
    /// Until when commits request a timestamp for a second attempt beside the first one.
    pub(super) expects_pushes_until: Cell<Mono>,
    /// The number of waits for locks that the system shard has a report of.
    pub(super) reported_waits: Cell<u32>,
    /// One for each `WindowKind`. All cells use those of the storage cell.
    pub(super) windows: [WriteWindow; 2],
    pub(super) router: Rc<Router>,
    pub(super) oracle: Rc<OracleClient>,
    pub(super) config: TxnConfig,
    /// While this reason is set, rows of user tables can only be read and deleted.
    pub lack_of_space: RefCell<Option<String>>,
    /// Set by the layer of SQL.
    pub definitions: OnceCell<Rc<dyn TableDefinitions>>,
    /// Set only in a simulation.
    pub inspector: OnceCell<Rc<dyn Inspector>>,
}

impl TxnSource {
    /// Creates the source for one incarnation of a node.
    pub fn new(
        node: NodeId,
        incarnation: Incarnation,
        router: Rc<Router>,
        oracle: Rc<OracleClient>,
        config: TxnConfig,
        cells: Rc<CellLinks>,
        common: Arc<NodeTransactions>,
    ) -> Rc<Self> {
        let incarnation = Cell::new(incarnation);
        let source = Rc::new_cyclic(|me| Self {
            node,
            incarnation,
            cells,
            common,
            me: me.clone(),
            live: RefCell::default(),
            keeping: Cell::new(false),
            lack_of_space: RefCell::default(),
            definitions: OnceCell::new(),
            inspector: OnceCell::new(),
            uses: TableUses::default(),
            copies: TableCopies::default(),
            advisory: AdvisorySessions::default(),
            read_times: ReadTimes::default(),
            lacks_majority: Cell::new(false),
            expects_pushes_until: Cell::default(),
            reported_waits: Cell::new(0),
            windows: [(); 2].map(|()| WriteWindow::new(router.clock().clone())),
            router,
            oracle,
            config,
        });
        source.cells.register(&source);
        source
    }

    /// Sets the incarnation of new transactions. Needed if the cluster has declared this node dead although it is
    /// running.
    pub fn begin_life(&self, incarnation: Incarnation) {
        self.incarnation.set(incarnation);
    }

    /// Begins a transaction. Sends no request.
    pub fn begin(self: &Rc<Self>, options: TxnOptions) -> Transaction {
        Transaction::new(self.clone(), self.fresh_id(), options)
    }

    pub(super) fn fresh_id(&self) -> TxnId {
        self.id_with(self.common.begun.add(1) + 1)
    }

    fn id_with(&self, number: u64) -> TxnId {
        TxnId { node: self.node, incarnation: self.incarnation.get(), number }
    }

    /// Returns the id for a new holder of advisory locks. No report of another cell has a later id without this one.
    pub(super) fn fresh_holder(&self) -> TxnId {
        let mut holders = self.common.system_holders.lock();
        let id = self.fresh_id();
        holders.insert(id);
        id
    }

    pub(super) fn node(&self) -> NodeId {
        self.node
    }

    pub(super) fn incarnation(&self) -> Incarnation {
        self.incarnation.get()
    }

    /// Releases the advisory locks of a holder that is no longer used.
    pub(super) fn release_holder(self: &Rc<Self>, holder: TxnId) {
        self.forget(holder);
        self.release_locks(holder, BTreeSet::from([SYSTEM_SHARD]));
    }

    /// Starts to release the locks of a transaction that has ended. The storage cell does this, so that the locks of this node are free
    /// before the client's next statement arrives.
    pub(super) fn release_locks(self: &Rc<Self>, txn: TxnId, shards: BTreeSet<ShardId>) {
        if self.cells.is_storage() {
            self.router.clock().spawn_detached(clean_up(Rc::clone(self), txn, shards));
        } else {
            self.cells.send(STORAGE_CELL, move |storage_source: Rc<Self>| {
                storage_source.release_locks(txn, shards)
            });
        }
    }

    /// Returns the kinds of state that a node without transactions does not have, and whether this one has each.
    pub fn leftovers(&self) -> [(&'static str, bool); 3] {
        [
            ("locks to renew", !self.live.borrow().is_empty()),
            ("snapshots", !self.read_times.is_empty()),
            ("uses of tables", !self.uses.is_empty()),
        ]
    }

    /// Returns the number of transactions that have begun in all cells.
    pub fn begun(&self) -> u64 {
        self.common.begun.get()
    }

    /// Returns the number of large writes that wait for earlier ones.
    pub fn waiting_writes(&self) -> usize {
        self.windows.iter().map(WriteWindow::waiting).sum()
    }

    /// Whether the timestamp oracle is known to be in another cell or on another node.
    pub fn is_oracle_remote(&self) -> bool {
        !self.cells.is_storage() || self.is_oracle_on_peer()
    }

    /// Whether the timestamp oracle is known to be on another node.
    pub fn is_oracle_on_peer(&self) -> bool {
        self.router.cache().leader(SYSTEM_SHARD).is_some_and(|leader| leader != self.node)
    }

    /// Returns the size of a write buffer from which on its rows are spilled, in bytes.
    pub fn spill_bytes(&self) -> usize {
        self.config.spill_bytes
    }

    /// Returns the client of the timestamp oracle.
    pub fn oracle(&self) -> &Rc<OracleClient> {
        &self.oracle
    }

    /// Closes a table to this node's transactions, and waits for those that use it. Returns the ones that still use
    /// it at the end of the time slice.
    pub async fn close_table(self: Rc<Self>, body: CloseBody) -> ShardResponse {
        let CloseBody { table, mode, is_closing, txn, slice_ms } = body;
        let clock = self.router.clock();
        let until =
            clock.now().mono + Duration::from_millis(u64::from(slice_ms)).min(knob::lock_slice());
        let close = move |source: Rc<Self>| async move {
            if is_closing {
                source.uses.close(table, mode);
            }
            source.uses.await_users(source.router.clock(), table, mode, txn, until).await
        };
        // A stalled cell counts as a user, so that the caller gets an answer and can give up. No transaction has the number 0.
        let spare = (clock.now().mono + knob::attempt_timeout()).since(until) / 2;
        let users = clock.timeout_at(until + spare, self.cells.ask_all(close)).await;
        ShardResponse::Users(users.map_or_else(|_| vec![self.id_with(0)], |all| all.concat()))
    }

    /// Returns the router that sends requests to the shards.
    pub fn router(&self) -> &Rc<Router> {
        &self.router
    }

    /// Records that a transaction may hold locks in a shard. These locks are renewed until it ends.
    pub(super) fn keep(&self, txn: TxnId, shard: ShardId) {
        if shard == SYSTEM_SHARD {
            self.common.system_holders.lock().insert(txn);
        }
        self.live.borrow_mut().entry(txn).or_default().shards.insert(shard);
        if !self.keeping.replace(true)
            && let Some(me) = self.me.upgrade()
        {
            self.router.clock().spawn_detached(me.keep_locks());
        }
    }

    /// Repeats the report of an aborted attempt until its transaction ends, because no shard recovers a running one.
    /// An answer is not enough: a delayed part can be prepared after it.
    pub(super) fn repeat_abort(&self, txn: TxnId, shard: ShardId, at: Timestamp) {
        let from = self.router.clock().now().mono + knob::outcome_report_timeout();
        if let Some(renewal) = self.live.borrow_mut().get_mut(&txn) {
            renewal.aborts.push((shard, at, from));
        }
    }

    /// Records that a transaction has ended.
    pub(super) fn forget(&self, txn: TxnId) {
        let ended = self.live.borrow_mut().remove(&txn);
        if ended.is_some_and(|live_txn| live_txn.shards.contains(&SYSTEM_SHARD)) {
            self.common.system_holders.lock().remove(&txn);
        }
    }

    /// Renews the locks of open transactions until none is left. A cell that has used advisory locks never stops.
    async fn keep_locks(self: Rc<Self>) {
        loop {
            let until = self.router.clock().now().mono + knob::lock_renew_every();
            self.router.clock().sleep_until(until).await;
            let mut shards: BTreeMap<ShardId, Vec<TxnId>> = BTreeMap::new();
            let mut aborts = Vec::new();
            for (&txn, renewal) in &*self.live.borrow() {
                for shard in &renewal.shards {
                    shards.entry(*shard).or_default().push(txn);
                }
                for &(shard, at, _) in renewal.aborts.iter().filter(|(.., from)| *from <= until) {
                    aborts.push((
                        shard,
                        RequestBody::Settle(SettleBody { txn, at, committed: false }),
                    ));
                }
            }
            if self.advisory.were_used() || shards.contains_key(&SYSTEM_SHARD) {
                shards.insert(SYSTEM_SHARD, self.system_report());
            }
            if shards.is_empty() {
                self.keeping.set(false);
                return;
            }
            // A shard without a leader must not delay the others. After a failure, the next round repeats the report.
            let deadline = self.router.clock().now().mono + knob::lock_renew_every();
            let running =
                shards.into_iter().map(|(shard, txns)| (shard, RequestBody::Keep { txns }));
            let report = |(shard, body)| self.router.send(shard, body, Repeat::Freely, deadline);
            join_all(running.chain(aborts).map(report)).await;
        }
    }

    /// Returns the transactions of all cells that have locks in the system shard.
    fn system_report(&self) -> Vec<TxnId> {
        let holders = self.common.system_holders.lock();
        // The id of the next transaction shows the leader that each earlier holder has ended unless it is listed.
        let next = self.id_with(self.begun() + 1);
        let next = (self.advisory.were_used() || self.cells.has_others()).then_some(next);
        let mut txns = Vec::from_iter(holders.iter().copied().chain(next));
        // Another cell may have begun the next incarnation.
        txns.sort_unstable();
        txns
    }

    /// Renews the catalog lease for some time if the oracle is on another node, so that the next statement finds one.
    pub fn keep_catalog_lease(&self) {
        if self.is_oracle_on_peer() {
            self.oracle.keep_lease();
        }
    }

    /// Asks the other nodes to give up their blocks of a sequence. Returns the values of those that do so in time.
    pub async fn recall_values(&self, sequence: u32) -> Vec<UnusedValues> {
        let body = RequestBody::ReturnValues(sequence);
        let responses = self.router.ask_peers(body, knob::sequence_return_wait()).await;
        let returned = |response| match response {
            ShardResponse::Returned(unused) => unused,
            _ => None, // the node has no sessions yet
        };
        responses.into_iter().filter_map(returned).collect()
    }

    /// Ends the catalog leases of all cells, including those that are on their way.
    pub fn revoke_catalog_lease(&self) {
        self.common.revocations.add(1);
    }

    pub fn deadline(&self) -> Mono {
        self.router.clock().now().mono + self.config.patience
    }

    /// Sends a request that may be executed twice.
    pub async fn ask(&self, shard: ShardId, body: RequestBody) -> Result<ShardResponse, TxnError> {
        let deadline = self.deadline();
        match self.router.send(shard, body, Repeat::Freely, deadline).await {
            Ok(response) => Ok(response),
            Err(SendError::Refused(error)) => Err(TxnError::from_refusal(error)),
            Err(SendError::Unavailable | SendError::Lost) => {
                Err(TxnError::Unavailable(format!("{shard} has no leader that answers")))
            }
        }
    }

    /// Returns the newest catalog version of the cluster, or `None` if that needs a request.
    pub fn leased_catalog_version(&self) -> Option<u64> {
        self.oracle.leased_catalog_version()
    }
}
