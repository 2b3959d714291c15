//! Faults of one store: its operations, or those of one kind, stall or return an error.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use shardforge_core::base::id::{NodeId, ShardId, Token};
use shardforge_core::storage::port::{StorageEffect, StorageError, StorageEvent};

use super::PartFault;
use crate::host::Host;
use crate::world::World;

/// The bytes of a snapshot that a failed read passes over.
const SKIPPED_BYTES: usize = 2_000;

/// A kind of request to a store.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StoreOperation {
    /// It is opened.
    Open,
    /// Rows are read.
    Read,
    /// A batch is written.
    Write,
    /// It is flushed.
    Flush,
    /// It is copied for a split.
    Copy,
    /// A chunk of a snapshot is read.
    Export,
    /// A chunk of a snapshot is staged.
    Stage,
    /// A chunk of a snapshot is installed.
    Install,
    /// Old versions are removed.
    Collect,
}

/// What happens to an operation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StoreHarm {
    /// Its reply arrives when the fault ends.
    Stall,
    /// As `Stall`, for one operation. The later ones overtake it.
    StallOne,
    /// It is refused: a read because the store is busy, the others because the disk is full.
    Refuse,
    /// It fails with an I/O error.
    Io,
    /// It meets a wrong checksum.
    Damage,
}

/// A fault of the first store with an operation that meets all its conditions. `None` is no condition.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct StoreFault {
    /// The machine.
    pub node: Option<NodeId>,
    /// The shard.
    pub shard: Option<ShardId>,
    /// The kind of the operations.
    pub operation: Option<StoreOperation>,
    /// What happens to them.
    pub harm: StoreHarm,
}

/// The stores that fail.
#[derive(Default)]
pub(crate) struct Failures {
    /// The only machine whose stores may fail.
    pub(super) victim: Option<NodeId>,
    /// Failed writes that their node has not received yet. Until then all operations of the store fail.
    pub(crate) unreported: BTreeMap<(NodeId, ShardId), StorageError>,
    /// The stores of open snapshots.
    snapshots: BTreeMap<(NodeId, Token), ShardId>,
}

impl StoreOperation {
    /// All kinds.
    pub const ALL: [Self; 9] = [
        Self::Open,
        Self::Read,
        Self::Write,
        Self::Flush,
        Self::Copy,
        Self::Export,
        Self::Stage,
        Self::Install,
        Self::Collect,
    ];

    fn failed(self, token: Token, store: ShardId, error: StorageError) -> StorageEvent {
        match self {
            Self::Open => StorageEvent::Opened(token, Err(error)),
            Self::Read => StorageEvent::Read(token, Err(error)),
            Self::Write => StorageEvent::WriteFailed(store, error),
            Self::Flush => StorageEvent::Flushed(token, Err(error)),
            Self::Copy => StorageEvent::Done(token, Err(error)),
            Self::Export => StorageEvent::SnapshotChunk(token, Err(error)),
            Self::Stage => StorageEvent::Staged(token, Err(error)),
            Self::Install => StorageEvent::Installed(token, Err(error)),
            Self::Collect => StorageEvent::Collected(token, Err(error)),
        }
    }
}

impl Failures {
    /// Returns the kind, the token and the store of an effect that can be harmed.
    fn classify(
        &mut self,
        id: NodeId,
        effect: &StorageEffect,
    ) -> Option<(StoreOperation, Token, ShardId)> {
        Some(match *effect {
            StorageEffect::Open(token, store) => (StoreOperation::Open, token, store),
            StorageEffect::Read(token, store, _) => (StoreOperation::Read, token, store),
            StorageEffect::Write(store, _) => (StoreOperation::Write, Token::default(), store),
            StorageEffect::Flush(token, store) => (StoreOperation::Flush, token, store),
            StorageEffect::Copy { token, from, .. } => (StoreOperation::Copy, token, from),
            StorageEffect::Stage { token, store, .. } => (StoreOperation::Stage, token, store),
            StorageEffect::Install { token, store, .. } => (StoreOperation::Install, token, store),
            StorageEffect::Collect { token, store, .. } => (StoreOperation::Collect, token, store),
            StorageEffect::ReadSnapshotChunk { token, snapshot, .. } => {
                (StoreOperation::Export, token, *self.snapshots.get(&(id, snapshot))?)
            }
            StorageEffect::OpenSnapshot(token, store) => {
                self.snapshots.insert((id, token), store);
                return None;
            }
            _ => return None, // the others do not read or write rows
        })
    }
}

impl World {
    /// Applies the active faults to an effect. Breaks with its reply if it fails. Otherwise returns the fault that stalls it, if any.
    pub(crate) fn harm_store(
        &mut self,
        id: NodeId,
        effect: &StorageEffect,
    ) -> ControlFlow<StorageEvent, Option<usize>> {
        // After a failed write, all operations of the store fail until the node has received that error.
        if let StorageEffect::OpenSnapshot(token, store) = *effect
            && let Some(error) = self.parts.stores.unreported.get(&(id, store))
        {
            return ControlFlow::Break(StorageEvent::SnapshotOpened(token, Err(error.clone())));
        }
        let Some((operation, token, store)) = self.parts.stores.classify(id, effect) else {
            return ControlFlow::Continue(None);
        };
        if let Some(error) = self.parts.stores.unreported.get(&(id, store)) {
            return ControlFlow::Break(operation.failed(token, store, error.clone()));
        }

        // The first operation that a fault hits binds the fault to this node and this store.
        let Some((at, fault)) = self.store_fault(id, store, operation) else {
            return ControlFlow::Continue(None);
        };
        self.parts.active[at].fault =
            PartFault::Store(StoreFault { node: Some(id), shard: Some(store), ..fault });
        self.begin_part(at);
        let error = match (fault.harm, operation) {
            (StoreHarm::Stall | StoreHarm::StallOne, _) => return ControlFlow::Continue(Some(at)),
            (StoreHarm::Refuse, StoreOperation::Read | StoreOperation::Export) => {
                StorageError::Stalled
            }
            (StoreHarm::Refuse, _) => StorageError::DiskFull,
            (StoreHarm::Io, _) => StorageError::Io("input/output error".to_owned()),
            (StoreHarm::Damage, _) => {
                StorageError::Damaged { store, what: "checksum mismatch".to_owned() }
            }
        };
        self.parts.stores.victim = Some(id);

        // A fault without a duration hits only once.
        if self.parts.active[at].lasts.is_zero() {
            self.parts.active.remove(at);
        }
        if operation == StoreOperation::Write {
            self.parts.stores.unreported.insert((id, store), error.clone());
        } else if let StorageEffect::ReadSnapshotChunk { snapshot, .. } = *effect
            && let Some(host) = self.hosts.get_mut(&id)
        {
            let bytes_max = SKIPPED_BYTES;
            host.stores.perform(StorageEffect::ReadSnapshotChunk { token, snapshot, bytes_max });
            // A reader that goes on gets the rest.
            self.parts.stores.snapshots.remove(&(id, snapshot));
        }
        ControlFlow::Break(operation.failed(token, store, error))
    }

    /// Returns the first active fault that affects an operation, with its position.
    fn store_fault(
        &self,
        id: NodeId,
        store: ShardId,
        operation: StoreOperation,
    ) -> Option<(usize, StoreFault)> {
        self.parts.active.iter().enumerate().find_map(|(at, active)| {
            let PartFault::Store(fault) = active.fault else { return None };
            let is_hit = fault.node.is_none_or(|node| node == id)
                && fault.shard.is_none_or(|shard| shard == store)
                && fault.operation.is_none_or(|faulty_operation| faulty_operation == operation)
                && match fault.harm {
                    StoreHarm::Stall => true,
                    StoreHarm::StallOne => active.until.is_none(),
                    StoreHarm::Damage if !self.may_damage_store(id) => false,
                    StoreHarm::Refuse | StoreHarm::Io | StoreHarm::Damage => {
                        self.may_fail(id, store, operation)
                    }
                };
            is_hit.then_some((at, fault))
        })
    }

    /// Whether an operation may fail: the other replicas of its shard are intact.
    fn may_fail(&self, id: NodeId, store: ShardId, operation: StoreOperation) -> bool {
        let is_intact = |host: &Host| {
            !host.stores.is_installing(store)
                && host.node.as_ref().is_none_or(|node| !node.is_damaged(store))
        };
        // The writer of a store without a replica relies on the failure of its flush, which comes after the report.
        let has_replica =
            self.hosts[&id].node.as_ref().is_some_and(|node| node.replica(store).is_some());
        self.parts.stores.victim.is_none_or(|victim| victim == id)
            && self.hosts.values().filter(|host| host.id != id).all(is_intact)
            && (operation != StoreOperation::Write || has_replica)
    }
}
