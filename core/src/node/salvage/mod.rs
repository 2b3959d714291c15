//! Recovery from the loss of a majority. It runs on the surviving nodes while they are offline.
//!
//! 1. Each survivor lists its replicas ([`Inventory`]).
//! 2. Each computes the same [`SalvagePlan`] from all lists. The longest log of each shard becomes its only replica.
//! 3. Each changes its own data directory. Placement restores the replication factor after the start.
//!
//! # Invariants
//!
//! * The id of the new cluster depends on all lists. So neither a lost node nor a node with another plan is a member.
//! * A directory has the new id before any of its replicas changes.
//!
//! # Source
//!
//! `cockroach debug recover` and TiKV's `unsafe-recover`. Decision 0430 lists the differences.

mod apply;
mod inventory;
mod plan;

pub(super) use apply::apply;
pub use inventory::Inventory;
pub(super) use inventory::{Directory, take_inventory};
pub use plan::{Loss, SalvagePlan, ShardSalvage};
