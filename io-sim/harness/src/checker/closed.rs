//! Checks that the rows at a closed timestamp cannot change.

use std::collections::BTreeMap;

use shardforge_core::base::id::ShardId;
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::node::Node;
use shardforge_core::replica::replica::Replica;

use crate::finding::{Checker, Reporter};

/// Checker of closed timestamps.
#[derive(Debug, Default)]
pub struct ClosedChecker {
    /// The newest term of each shard, and the newest timestamp that a replica of it or of a parent has taken for closed.
    shards: BTreeMap<ShardId, (u64, Timestamp)>,
}

impl ClosedChecker {
    /// Checks a replica of `node` that is in `term`.
    pub fn check(&mut self, reporter: &Reporter, node: &Node, replica: &Replica, term: u64) {
        let id = node.id();
        let shard = replica.shard();
        let readable = replica.readable();
        let intent = replica.machine().oldest_prepared();
        let is_decided = intent.is_none_or(|at| *readable.end() < at);
        reporter.expect(is_decided, Checker::ClosedTimestamps, || {
            format!("{id} reads {shard} at {readable:?}, and has an intent at {intent:?}")
        });
        let inherited = match self.shards.get(&shard) {
            Some((newest, _)) if term <= *newest => Timestamp::ZERO,
            _ => self.closed_in_parents(node, shard),
        };
        let (newest, closed) = self.shards.entry(shard).or_default();
        *newest = term.max(*newest);
        *closed = replica.closed_timestamp().unwrap_or_default().max(inherited).max(*closed);
        // A deposed leader cannot commit.
        if let Some(floor) = replica.commit_floor().filter(|_| term == *newest) {
            reporter.expect(*closed < floor, Checker::ClosedTimestamps, || {
                format!("{id} accepts commits in {shard} from {floor:?}, and {closed:?} is closed")
            });
        }
    }

    fn closed_in_parents(&self, node: &Node, shard: ShardId) -> Timestamp {
        let history = node.topology().history();
        let births =
            history.iter().filter(|change| change.children().iter().any(|(id, _)| *id == shard));
        let parents = births.flat_map(|birth| birth.parents());
        parents.filter_map(|(id, _)| Some(self.shards.get(&id)?.1)).max().unwrap_or_default()
    }
}
