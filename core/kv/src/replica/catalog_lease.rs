//! Catalog leases: the oracle's promise to call a node before the catalog version or the lease epoch changes.
//!
//! That call is a *revocation*. The oracle waits for its answer, or for the end of the lease. So a node with a lease needs no request to
//! confirm its plans, its privileges and its copies of tables. See `docs/decisions/1440-catalog-leases.md`.
//!
//! # Invariants
//!
//! * No lease is valid when the oracle begins a lease epoch, or when a schema change sends its commit. The node of that change ends its
//!   own lease when it gets the hold.
//! * A new leader assumes that each node has just got a lease from its predecessor.

use std::collections::BTreeMap;
use std::rc::Rc;

use futures_util::future::join_all;

use super::error::ReplicaError;
use super::replica::Replica;
use crate::knob;
use shardforge_base::id::NodeId;
use shardforge_base::time::Mono;

/// The leases that the leader of the system shard may have to revoke.
#[derive(Default)]
pub(super) struct CatalogLeases {
    /// When the lease of each node has certainly ended.
    ends: BTreeMap<NodeId, Mono>,
    /// Each [`LeasePause`] is a clone of this.
    pauses: Rc<()>,
}

/// The oracle gives no lease while this value exists.
pub(super) type LeasePause = Rc<()>;

impl CatalogLeases {
    /// Records a lease that began before `now`. A third of its time is the margin for clocks of different rates.
    pub(super) fn record(&mut self, node: NodeId, now: Mono) {
        self.ends.insert(node, now + knob::catalog_lease() * 4 / 3);
    }

    /// Whether no node but `exempt` has a lease.
    pub(super) fn are_over_but(&self, exempt: NodeId, now: Mono) -> bool {
        self.ends.iter().all(|(node, end)| *node == exempt || *end <= now)
    }

    /// Records a new lease, unless leases are paused. Returns whether the node gets it.
    pub(super) fn give(&mut self, node: NodeId, now: Mono) -> bool {
        let is_paused = 1 < Rc::strong_count(&self.pauses);
        if !is_paused {
            self.record(node, now);
        }
        !is_paused
    }
}

impl Replica {
    /// Ends all leases but that of `exempt`, which stays on record. Only a node that does not answer causes a longer wait than one round trip.
    ///
    /// # Errors
    ///
    /// [`ReplicaError::NotLeader`] or [`ReplicaError::NotReady`] if the term has ended.
    pub(super) async fn revoke_catalog_leases(
        &self,
        term: u64,
        exempt: Option<NodeId>,
    ) -> Result<LeasePause, ReplicaError> {
        let clock = &self.ports.clock;
        let (pause, ends) = {
            let leases = &mut self.leader.borrow_mut().catalog_leases;
            leases.ends.retain(|_, end| clock.now().mono < *end);
            (Rc::clone(&leases.pauses), leases.ends.clone())
        };
        let revoke = async |(node, end): (NodeId, Mono)| {
            let is_revoked = clock.timeout_at(end, self.ports.cluster.revoke_lease_of(node)).await;
            if !is_revoked.unwrap_or(false) {
                crate::mark!(CatalogLeaseOutwaited, self.shard());
                clock.sleep_until(end).await;
            }
        };
        join_all(ends.into_iter().filter(|(node, _)| Some(*node) != exempt).map(revoke)).await;
        self.still(term)?;
        self.leader.borrow_mut().catalog_leases.ends.retain(|node, _| Some(*node) == exempt);
        Ok(pause)
    }
}
