//! Interface through which the simulator follows the steps of a node. A server has no inspector.
//!
//! Not here: the checks. They are in `sim-tests`, so they share no code with the steps that they check.

use super::error::TxnError;
use super::transaction::Transaction;
use super::types::Isolation;
use crate::raft::{ApplyAnswer, ApplyEntry, RaftMessage};
use crate::replica::machine::Machine;
use crate::replica::replica::Replica;
use crate::replica::request::{RequestBody, ShardResponse};
use crate::shard::placement::{NodeReports, Policy};
use crate::shard::topology::Topology;
use shardforge_base::id::{NodeId, ShardId, TxnId};
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;

/// The state that a request finds when it arrives. Its response must not be older.
#[derive(Clone, Copy, Debug)]
pub struct RequestArrival {
    /// The applied index of the replica.
    pub applied: u64,
    /// The newest timestamp that any node has granted.
    pub granted: Timestamp,
}

/// The end of a commit at its coordinator.
#[derive(Debug)]
pub struct CommitReport<'a> {
    /// The transaction.
    pub txn: TxnId,
    /// The result for the session.
    pub result: &'a Result<Timestamp, TxnError>,
    /// The number of keys in the write buffer, and the record of the changes.
    pub writes: usize,
    /// The reads that must be valid at the commit, each with the timestamp at which it was made.
    pub reads: Vec<(ShardId, &'a Span, Timestamp)>,
}

/// Receives the steps of one process of a node. No method may change the node.
pub trait Inspector {
    /// A request has arrived at a replica.
    fn arrived(&self, replica: &Replica) -> RequestArrival;
    /// A replica has answered a request without an error.
    fn served(
        &self,
        replica: &Replica,
        arrival: RequestArrival,
        request: &RequestBody,
        response: &ShardResponse,
    );
    /// A replica has applied entries. The machine of a detached store has not changed.
    fn applied(&self, machine: &Machine, entries: &[ApplyEntry], answers: &[ApplyAnswer]);
    /// A replica has recorded that no entry after `index` writes at or below a timestamp.
    fn closed(&self, replica: &Replica, at: Timestamp, index: u64);
    /// A replica has loaded its state from its store: at its start, or after a snapshot.
    fn loaded(&self, shard: ShardId);
    /// The node has handled the report of a failed write to a store.
    fn write_failed(&self, shard: ShardId);
    /// Placement has changed the first topology to the second one. They may be equal.
    fn placed(&self, topologies: [&Topology; 2], reports: &NodeReports, policy: &Policy);
    /// This node sends a request to a peer. The answer will contain only this number.
    fn asked(&self, node: NodeId, number: u64);
    /// A Raft group sends a message.
    fn sent(&self, shard: ShardId, message: &RaftMessage);
    /// A transaction that is not stale has got its first timestamp.
    fn began(&self, txn: TxnId, at: Timestamp);
    /// A transaction has ended.
    fn ended(&self, txn: TxnId);
    /// A commit returns its result.
    fn reported(&self, report: &CommitReport<'_>);
    /// The node begins to use a block of numbers. The row of `counter` must have changed from `first` to `end` for it.
    fn reserved(&self, counter: &Key, first: i64, end: i64);
}

impl Transaction {
    /// Passes the result of the commit to the inspector.
    #[cold]
    pub(super) fn report_to(
        &self,
        inspector: &dyn Inspector,
        result: &Result<Timestamp, TxnError>,
    ) {
        let state = self.state.borrow();
        let is_validated = self.options.isolation == Isolation::Serializable;
        let reads = state.reads.as_made().filter(|_| is_validated).collect();
        let has_record = state.journal.is_some() && !state.commit_shards.is_empty();
        let writes = state.buffer.tables().count() + usize::from(has_record);
        inspector.reported(&CommitReport { txn: self.id, result, writes, reads });
    }
}
