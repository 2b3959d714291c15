//! Opens the replicas of shards that a split or a merge creates.
//!
//! # Invariants
//!
//! * A replica of a child exists from the moment its vote is durable. Its store and the start of its log are durable before.

use std::rc::Rc;
use std::time::Duration;

use super::host::{self, ShardHost};
use super::shared::Shared;
use shardforge_base::id::{NodeId, ShardId};
use shardforge_kv::knob;
use shardforge_kv::raft::{Ballot, Membership, RecoveredLog, ReplicaRecord, StoredMembership};
use shardforge_kv::storage::log::LogRecord;

const POLL_EVERY: Duration = Duration::from_millis(50);

/// Opens a child whose store is durable. Its log continues after the position of `members`. Returns the replica and its term,
/// or `None` if the node halts.
pub(super) async fn open(
    shared: &Rc<Shared>,
    child: ShardId,
    mut members: StoredMembership,
) -> Option<(Rc<ShardHost>, u64)> {
    let at = members.position.unwrap_or_default();
    let vote = Ballot { term: at.term + 1, node: NodeId::default(), committed: false };
    // The size of a vote is limited.
    members.membership.members.values_mut().for_each(|member| member.address.clear());
    let record = ReplicaRecord { members: Some(members), ..ReplicaRecord::default() };
    // Without the purge, a damaged store would be rebuilt from the empty log. The vote file may be durable before the log.
    shared.persist(child, vec![LogRecord::GroupRemoved, LogRecord::Purge { up_to: at }]).await;
    shardforge_kv::mark!(ChildLogBegun, child);
    shared.persist(child, vec![LogRecord::Vote(record.with_vote(vote))]).await;
    shardforge_kv::mark!(ChildOpened, child);
    let log =
        RecoveredLog { vote: Some(vote), purged: Some(at), record, ..RecoveredLog::default() };
    let head_start =
        shared.step.stretched(Duration::from_millis(shared.config.election_timeout_ms))
            * knob::child_head_start();
    let opened = host::open(shared, child, log, Some(head_start)).await;
    Some((opened.map_err(|reason| shared.halt(reason)).ok()?, vote.term))
}

/// Whether a majority has all children soon. Also waits a while for the other members that are running.
pub(super) async fn await_majority(
    shared: &Shared,
    members: &Membership,
    children: &[ShardId],
) -> bool {
    let until = shared.step.now().mono + knob::child_minority_wait();
    loop {
        let (done, awaited): (Vec<NodeId>, Vec<NodeId>) =
            members.members.keys().partition(|node| has_all(shared, **node, children));
        let is_awaited =
            awaited.iter().any(|node| shared.recovery.health.borrow().peer(*node).is_some());
        let is_late = until <= shared.step.now().mono;
        let is_quorum = members.is_quorum(&done.into_iter().collect());
        if is_late || is_quorum && !is_awaited {
            return is_quorum;
        }
        shared.step.sleep(POLL_EVERY).await;
    }
}

fn has_all(shared: &Shared, node: NodeId, shards: &[ShardId]) -> bool {
    let health = shared.recovery.health.borrow();
    shards.iter().all(|shard| match node == shared.me() {
        true => shared.host(*shard).is_some(),
        false => health.peer(node).is_some_and(|report| report.replicas.contains_key(shard)),
    })
}
