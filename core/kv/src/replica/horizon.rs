//! Threshold of a shard: the timestamp up to which old row versions may be removed.
//!
//! Each node reports a timestamp that its transactions, running and future, read above. The leader of the system shard
//! returns the lowest report. The leaders of the shards raise their thresholds to it, or to a lower one, so that versions
//! remain for some time.
//!
//! # Invariants
//!
//! * A threshold never falls. After it is applied, the shard refuses reads and writes at or below it. So a wrong report
//!   can cause an error, but no wrong result.
//! * A report holds for ever, because the oracle's timestamps rise.

use std::collections::BTreeMap;
use std::time::Duration;

use super::command::Part;
use super::error::ReplicaError;
use super::proposer::Tail;
use super::replica::Replica;
use super::request::{Horizon, HorizonBody, ShardResponse};
use super::row_cache::NewestVersion;
use crate::knob;
use crate::storage::provisional::{OWN_VERSION, commit_timestamp};
use shardforge_base::id::{IndexId, NodeId, TableId};
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;

/// How long old versions remain for readers, unless configured otherwise.
pub const VERSIONS_TTL: Duration = Duration::from_mins(10);

/// What a node's reports mean for the threshold.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Reported {
    /// Its transactions read above this timestamp.
    Above(Timestamp),
    /// It is declared dead. Its transactions do not count.
    Dead,
    /// It has not reported yet.
    Nothing,
}

/// The reports that a leader of the system shard has received.
#[derive(Debug, Default)]
pub(super) struct Reports {
    since: Option<Mono>,
    by_node: BTreeMap<NodeId, Timestamp>,
    /// The number of applied commits when the position of the backups was read, and that position.
    pub(super) kept: Option<(u64, Timestamp)>,
}

impl Reports {
    fn add(&mut self, node: NodeId, read_above: Timestamp, now: Mono) {
        self.since.get_or_insert(now);
        let known = self.by_node.entry(node).or_default();
        *known = read_above.max(*known);
    }

    /// Whether every running node has had the time to report to this leader.
    fn are_complete(&self, now: Mono) -> bool {
        self.since.is_some_and(|since| knob::node_silence_max() <= now.since(since))
    }
}

/// Returns the lowest report, or `None` if one is missing.
fn lowest(reports: impl Iterator<Item = Reported>) -> Option<Timestamp> {
    let mut lowest = Timestamp::MAX;
    for report in reports {
        match report {
            Reported::Above(at) => lowest = lowest.min(at),
            Reported::Dead => {}
            Reported::Nothing => return None,
        }
    }
    Some(lowest)
}

impl Replica {
    /// Checks that old versions which a read at `at` needs are still stored. A read from the store must be followed by
    /// this check.
    ///
    /// # Errors
    ///
    /// [`ReplicaError::TooOld`] if they may have been removed.
    pub(super) fn check_age(&self, at: Timestamp) -> Result<(), ReplicaError> {
        if at <= self.ports.machine.threshold() { Err(ReplicaError::TooOld) } else { Ok(()) }
    }

    /// Whether the newest version of a key is still the one that a transaction has seen. The transaction must have begun
    /// above the threshold. A tombstone at or below the threshold equals no version, because it may have been removed in
    /// the meantime.
    pub(super) fn is_seen(&self, newest: NewestVersion, seen: Option<Timestamp>) -> bool {
        if newest.at == seen || newest.at == Some(OWN_VERSION) {
            return true;
        }
        let committed = |at| commit_timestamp(self.ports.machine.spills().states(), at);
        let threshold = self.ports.machine.threshold();
        let is_old = |at: Option<Timestamp>| at.is_none_or(|at| at <= threshold);
        // If the transaction has seen a row at or below the threshold, only a version above it can have replaced the row.
        newest.at.map(committed) == seen.map(committed)
            || (!newest.live && is_old(newest.at) && is_old(seen))
    }

    /// Records a node's report and returns the resulting horizon. For the system shard.
    pub(super) async fn horizon(&self, body: &HorizonBody) -> Result<ShardResponse, ReplicaError> {
        self.only_system()?;
        let term = self.enter().await?;
        let before = self.reported_horizon(body)?.unused;
        // This comes second. Until the row is written, the report for its transaction keeps the versions.
        let kept = self.kept_history(term).await?.min(before);
        // A node that counted as dead may have returned meanwhile.
        let Horizon { granted, unused, expired } = self.reported_horizon(body)?;
        Ok(ShardResponse::Horizon(Horizon {
            granted,
            unused: unused.min(kept),
            expired: expired.min(kept),
        }))
    }

    fn reported_horizon(&self, body: &HorizonBody) -> Result<Horizon, ReplicaError> {
        let now = self.ports.clock.now();
        let nodes = self.gateways();
        let leader = &mut *self.leader.borrow_mut();
        let Some(oracle) = &mut leader.oracle else { return Err(ReplicaError::NotReady) };
        if nodes.contains(&body.node) {
            leader.reports.add(body.node, body.read_above, now.mono);
        }
        let reports = &leader.reports;
        let liveness = &leader.liveness;
        let of = |node: &NodeId| match (liveness.is_silent(*node), reports.by_node.get(node)) {
            (Some(true), _) => Reported::Dead,
            (_, Some(at)) => Reported::Above(*at),
            (None, None)
                if reports.are_complete(now.mono) && self.ports.machine.dead(*node).is_some() =>
            {
                Reported::Dead
            }
            (_, None) => Reported::Nothing,
        };
        let granted = oracle.last();
        let unused = lowest(nodes.iter().map(of)).unwrap_or_default().min(granted);
        let present = Timestamp::from_unix_ms(oracle.physical_ms(now));
        let kept_from =
            self.ports.machine.clock_history().expired_at(present, self.config.versions_ttl);
        Ok(Horizon { granted, unused, expired: unused.min(kept_from) })
    }

    /// Raises the threshold of a shard that this replica leads, if old versions can be removed then. Does nothing at a
    /// follower.
    pub async fn expire(&self, up_to: Timestamp) {
        let threshold = self.ports.machine.threshold();
        let is_useful = || {
            let spills = self.ports.machine.spills();
            let allowed = spills.allowed_threshold(up_to);
            self.ports.machine.dead_versions().wants(threshold, allowed) || spills.wants(allowed)
        };
        if self.is_serving() && is_useful() {
            // The next report leads to another attempt.
            let _ = self.raise_threshold(up_to, false).await;
        }
    }

    /// Removes all keys of a table or index that does not exist any more. The threshold must be above the end of every
    /// transaction that has used it.
    ///
    /// # Errors
    ///
    /// [`ReplicaError`] if this replica does not lead the shard.
    pub async fn remove_place(&self, table: TableId, index: IndexId) -> Result<(), ReplicaError> {
        let term = self.enter().await?;
        crate::mark!(PlaceRemoved, self.shard());
        self.propose(term, Part::RemovePlace { table, index }, Tail::default()).await
    }

    /// Raises the threshold. With `all`, all replicas clean all tables, and a prepared transaction may keep the threshold
    /// lower.
    pub(super) async fn raise_threshold(
        &self,
        up_to: Timestamp,
        all: bool,
    ) -> Result<(), ReplicaError> {
        let term = self.enter().await?;
        {
            // Commits evaluated from now on get a later timestamp. Those evaluated earlier precede the part in the log.
            let closed = &mut self.leader.borrow_mut().closed;
            *closed = up_to.max(*closed);
        }
        crate::mark!(ThresholdRaised, self.shard());
        self.propose(term, Part::RaiseThreshold { up_to, all }, Tail::default()).await?;
        if !all && self.ports.machine.threshold() < up_to {
            return Err(ReplicaError::Refused("a prepared transaction is older".to_owned()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_report_counts_and_a_dead_node_does_not() {
        let above = |at| Reported::Above(Timestamp(at));
        assert_eq!(lowest([above(5), above(3), Reported::Dead].into_iter()), Some(Timestamp(3)));
        assert_eq!(lowest([above(5), Reported::Nothing, above(3)].into_iter()), None);
    }

    #[test]
    fn reports_never_fall_and_are_complete_after_a_while() {
        let node = NodeId::machine(1);
        let mut reports = Reports::default();
        assert!(!reports.are_complete(Mono(u64::MAX)));
        reports.add(node, Timestamp(9), Mono(5));
        reports.add(node, Timestamp(0), Mono(6));
        assert_eq!(reports.by_node[&node], Timestamp(9));
        let silence = u64::try_from(knob::node_silence_max().as_nanos()).unwrap();
        assert!(
            reports.are_complete(Mono(5 + silence)) && !reports.are_complete(Mono(4 + silence))
        );
    }
}
