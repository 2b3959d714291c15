//! Begins the transactions of a node and renews their locks.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::time::Duration;

use futures_util::future::join_all;

use super::advisory::AdvisorySessions;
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
use crate::replica::request::{CloseBody, RequestBody, SettleBody, ShardResponse};
use shardforge_base::buggify::Faults;
use shardforge_base::id::{Incarnation, NodeId, SYSTEM_SHARD, ShardId, TxnId};
use shardforge_base::limit;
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
    /// Planted bugs, for tests of the tests.
    pub faults: Faults,
}

impl Default for TxnConfig {
    fn default() -> Self {
        Self {
            patience: knob::request_timeout(),
            commit_patience: knob::commit_timeout(),
            spill_bytes: limit::SPILL_BYTES,
            faults: Faults::default(),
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

/// Begins the transactions of one node.
pub struct TxnSource {
    pub(super) node: NodeId,
    incarnation: Cell<Incarnation>,
    next: Cell<u64>,
    me: Weak<Self>,
    live: RefCell<BTreeMap<TxnId, Renewal>>,
    keeping: Cell<bool>,
    pub(super) uses: TableUses,
    pub(super) advisory: AdvisorySessions,
    pub(super) read_times: ReadTimes,
    pub(super) stale: StaleReads,
    pub(super) commit_window: WriteWindow,
    /// For rows that are sent before their commit. They are never refused, because their transaction has done much work.
    pub(super) batch_window: WriteWindow,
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
    ) -> Rc<Self> {
        let incarnation = Cell::new(incarnation);
        Rc::new_cyclic(|me| Self {
            node,
            incarnation,
            next: Cell::new(1),
            me: me.clone(),
            live: RefCell::default(),
            keeping: Cell::new(false),
            lack_of_space: RefCell::default(),
            definitions: OnceCell::new(),
            inspector: OnceCell::new(),
            uses: TableUses::default(),
            advisory: AdvisorySessions::default(),
            read_times: ReadTimes::default(),
            stale: StaleReads::default(),
            commit_window: WriteWindow::new(router.clock().clone()),
            batch_window: WriteWindow::new(router.clock().clone()),
            router,
            oracle,
            config,
        })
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
        let number = self.next.replace(self.next.get() + 1);
        TxnId { node: self.node, incarnation: self.incarnation.get(), number }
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
        let shards = BTreeSet::from([SYSTEM_SHARD]);
        self.router.clock().spawn_detached(clean_up(Rc::clone(self), holder, shards));
    }

    /// Returns the kinds of state that a node without transactions does not have, and whether this one has each.
    pub fn leftovers(&self) -> [(&'static str, bool); 3] {
        [
            ("locks to renew", !self.live.borrow().is_empty()),
            ("snapshots", !self.read_times.is_empty()),
            ("uses of tables", !self.uses.is_empty()),
        ]
    }

    /// Returns the planted bugs.
    pub fn faults(&self) -> &Faults {
        &self.config.faults
    }

    /// Returns the number of transactions that have begun.
    pub fn begun(&self) -> u64 {
        self.next.get() - 1
    }

    /// Returns the number of large writes that wait for earlier ones.
    pub fn waiting_writes(&self) -> usize {
        self.commit_window.waiting() + self.batch_window.waiting()
    }

    /// Whether the timestamp oracle is known to be on another node.
    pub fn is_oracle_remote(&self) -> bool {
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
        let CloseBody { table, from, txn, slice_ms } = body;
        let clock = self.router.clock();
        let until =
            clock.now().mono + Duration::from_millis(u64::from(slice_ms)).min(knob::lock_slice());
        ShardResponse::Users(self.uses.close(clock, table, from, txn, until).await)
    }

    /// Returns the router that sends requests to the shards.
    pub fn router(&self) -> &Rc<Router> {
        &self.router
    }

    /// Records that a transaction may hold locks in a shard. These locks are renewed until it ends.
    pub(super) fn keep(&self, txn: TxnId, shard: ShardId) {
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
        self.live.borrow_mut().remove(&txn);
    }

    /// Renews the locks of open transactions until none is left. A node that has used advisory locks never stops.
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
            // The id of the next transaction shows the leader that each earlier holder has ended unless it is listed.
            if self.advisory.were_used() {
                let next = TxnId {
                    node: self.node,
                    incarnation: self.incarnation(),
                    number: self.next.get(),
                };
                shards.entry(SYSTEM_SHARD).or_default().push(next);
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
