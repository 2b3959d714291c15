//! Faults that leave a node running: full disks, damaged stores, slow processors, changes of the configuration.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use shardforge_core::base::id::{NodeId, ShardId, Token};
use shardforge_core::base::limit;
use shardforge_core::base::rng::Rng;
use shardforge_core::node::config::Tuning;
use shardforge_core::node::effect::LogLevel;
use shardforge_core::node::input::Input;
use shardforge_core::recovery::health::{DiskSpace, Watermarks};
use shardforge_core::storage::compute::WorkerRequest;
use shardforge_core::storage::port::{Family, StorageEffect, StorageError, StorageEvent};

use crate::fault::{Fault, FaultClass, FaultPlan};
use crate::heap::DrawnHeap;
use crate::host::{Host, SYNC_TIME};
use crate::world::World;

const DISK_BYTES: u64 = 10 << 30;
/// The share of reads that meet the damaged block.
const BLOCK_READS: f64 = 0.1;

/// How a store is damaged. The damage lasts until the store is removed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum Damage {
    /// Some reads fail.
    Block,
    /// A compaction has met a damaged block: writes fail too, until the store is opened again.
    Compaction,
    /// The store works, but cannot be opened again.
    Manifest,
    /// The store has a row that the other replicas lack. All checksums of blocks are right.
    ExtraRow,
}

/// A new state of one machine.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum Degradation {
    /// The disk is used to this percentage. At 100 the log waits and flushes fail.
    Space(u8),
    /// A store is damaged.
    Store(ShardId, Damage),
    /// Each input takes this much longer.
    SlowNode(Duration),
    /// The configuration gets these watermarks. They are invalid if the first is higher.
    Reload(u8, u8),
    /// Whether the stores report that too many writes are waiting.
    Congested(bool),
    /// The node measures this load, in percent. It does not become slower.
    Load(u8),
    /// The counts of the memory of statements are drawn from this seed, and some are above the limit. `None` ends that.
    Heap(Option<u64>),
}

/// The lasting faults of a machine.
#[derive(Debug, Default)]
pub struct Degradations {
    pub(crate) used_percent: u8,
    pub(crate) input_time: Duration,
    pub(crate) heap: Arc<DrawnHeap>,
    /// The stores that are still damaged.
    pub damage: BTreeMap<ShardId, Damage>,
    /// Snapshots whose next chunk has the damaged block.
    unread: BTreeMap<Token, ShardId>,
    /// The node has found that its rows differ from those of its peers, and no fault explains it.
    pub has_diverged: bool,
}

impl FaultPlan {
    /// Draws the classes of this module. Only one node has damaged stores, so an intact copy remains.
    pub fn add_degradations(&mut self, seed: u64, nodes: &[NodeId], length: Duration) {
        let mut rng = Rng::stream(seed, "ailments");
        let victim = rng.pick(nodes).copied().unwrap_or_default();
        for class in
            [FaultClass::DiskFull, FaultClass::DamagedStore, FaultClass::Gray, FaultClass::Reload]
        {
            if !rng.chance(0.3) {
                continue;
            }
            self.classes.push(class);
            // A chosen class gets one to three periods, each with one event at its start and one at its end.
            for _ in 0..rng.between(1, 3) {
                let at = length * rng.below(1_000) as u32 / 1_000;
                let end = at + Duration::from_millis(rng.between(300, 4_000));
                let one = rng.pick(nodes).copied().unwrap_or_default();
                let mut period = |from, to| self.events.extend([(at, from), (end, to)]);
                match class {
                    FaultClass::DiskFull => {
                        for id in if rng.chance(0.4) { nodes.to_vec() } else { vec![one] } {
                            period(
                                Fault::Degrade(
                                    id,
                                    Degradation::Space([88, 95, 99, 100][rng.below(4) as usize]),
                                ),
                                Fault::Degrade(id, Degradation::Space(0)),
                            );
                        }
                    }
                    FaultClass::Gray if rng.chance(0.5) => period(
                        Fault::SlowDisk(one, Duration::from_millis(rng.between(60, 2_000))),
                        Fault::SlowDisk(one, SYNC_TIME),
                    ),
                    FaultClass::Gray => period(
                        Fault::Degrade(
                            one,
                            Degradation::SlowNode(Duration::from_millis(rng.between(1, 8))),
                        ),
                        Fault::Degrade(one, Degradation::SlowNode(Duration::ZERO)),
                    ),
                    FaultClass::Reload => period(
                        Fault::Degrade(one, Degradation::Reload(90, rng.between(80, 99) as u8)),
                        Fault::Degrade(one, Degradation::Reload(85, 92)),
                    ),
                    _ => {
                        let mut damage = || {
                            Fault::Degrade(
                                victim,
                                Degradation::Store(
                                    ShardId(rng.below(2) as u32),
                                    [
                                        Damage::Block,
                                        Damage::Compaction,
                                        Damage::Manifest,
                                        Damage::ExtraRow,
                                    ][rng.below(4) as usize],
                                ),
                            )
                        };
                        period(damage(), damage());
                    }
                }
            }
        }
    }
}

impl World {
    pub(crate) fn degrade(&mut self, id: NodeId, degradation: Degradation) {
        if let Some(input) = self.hosts.get_mut(&id).and_then(|host| host.degrade(degradation)) {
            self.input(id, input);
        }
    }
}

impl Host {
    /// Changes the state of the machine. Returns the input that reports the change to its node, if there is one.
    pub(crate) fn degrade(&mut self, degradation: Degradation) -> Option<Input> {
        match degradation {
            Degradation::Space(percent) => {
                self.degradations.used_percent = percent;
                let available = DISK_BYTES / 100 * u64::from(100_u8.saturating_sub(percent));
                Some(Input::SpaceMeasured(DiskSpace { total: DISK_BYTES, available }))
            }
            Degradation::SlowNode(time) => {
                self.degradations.input_time = time;
                None
            }
            Degradation::Load(percent) => Some(Input::LoadMeasured(percent)),
            Degradation::Heap(seed) => {
                self.degradations.heap.draw_from(seed);
                None
            }
            Degradation::Congested(is_congested) => {
                Some(Input::StorageCompleted(StorageEvent::Congested(is_congested)))
            }
            Degradation::Reload(low, full) => {
                let tuning =
                    Tuning { watermarks: Watermarks { low, full }, ..self.config.tuning.clone() };
                Some(Input::Reconfigured(Box::new(Ok(tuning))))
            }
            Degradation::Store(shard, damage) => {
                if self.stores.store(shard).is_ok() {
                    self.degradations.damage.entry(shard).or_insert(damage);
                }
                None
            }
        }
    }

    /// Returns whether the disk has no free byte. Then no sync of the log ends.
    pub(crate) fn is_full(&self) -> bool {
        100 <= self.degradations.used_percent
    }

    /// Records a line of the node's log that reports rows which differ from those of its peers.
    pub(crate) fn note_log(&mut self, level: LogLevel, message: &str) {
        if level == LogLevel::Warn && message.contains(" differ") {
            self.degradations.has_diverged |=
                !self.degradations.damage.values().any(|damage| *damage == Damage::ExtraRow);
        }
    }

    /// Performs an effect that a fault changes, and returns its answer. Returns nothing for all other effects.
    pub(crate) fn ailing_storage(
        &mut self,
        effect: &StorageEffect,
        rng: &mut Rng,
    ) -> Option<StorageEvent> {
        let is_full = self.is_full();
        let degradations = &mut self.degradations;
        let kind = |store: ShardId| degradations.damage.get(&store).copied();
        let damaged = |store| StorageError::Damaged { store, what: "checksum mismatch".to_owned() };
        Some(match *effect {
            // A full disk refuses the effects that need space.
            StorageEffect::Work(token, WorkerRequest::Append(..)) if is_full => {
                StorageEvent::Worked(token, Err(StorageError::DiskFull))
            }
            StorageEffect::Flush(token, _) if is_full => {
                StorageEvent::Flushed(token, Err(StorageError::DiskFull))
            }
            StorageEffect::Stage { token, .. } if is_full => {
                StorageEvent::Staged(token, Err(StorageError::DiskFull))
            }
            StorageEffect::Install { token, .. } if is_full => {
                StorageEvent::Installed(token, Err(StorageError::DiskFull))
            }
            // The kind of damage determines which operations of the store fail.
            StorageEffect::Write(store, _) if kind(store)? == Damage::Compaction => {
                StorageEvent::WriteFailed(store, damaged(store))
            }
            StorageEffect::Flush(token, store) if kind(store)? == Damage::Compaction => {
                StorageEvent::Flushed(token, Err(damaged(store)))
            }
            StorageEffect::Install { token, store, .. } if kind(store)? == Damage::Compaction => {
                StorageEvent::Installed(token, Err(damaged(store)))
            }
            StorageEffect::Collect { token, store, .. } if kind(store)? <= Damage::Compaction => {
                StorageEvent::Collected(token, Err(damaged(store)))
            }
            StorageEffect::Read(token, store, _)
                if kind(store)? == Damage::Compaction
                    || kind(store)? == Damage::Block && rng.chance(BLOCK_READS) =>
            {
                StorageEvent::Read(token, Err(damaged(store)))
            }
            StorageEffect::Verify { token, store, .. } if kind(store)? <= Damage::Manifest => {
                StorageEvent::Done(token, Err(damaged(store)))
            }
            StorageEffect::Open(token, store) if kind(store)? == Damage::Manifest => {
                StorageEvent::Opened(token, Err(damaged(store)))
            }
            // After the store is opened again, only the damaged block remains.
            StorageEffect::Open(_, store) if kind(store)? == Damage::Compaction => {
                degradations.damage.insert(store, Damage::Block);
                return None;
            }
            StorageEffect::Copy { token, .. } if is_full => {
                StorageEvent::Done(token, Err(StorageError::DiskFull))
            }
            StorageEffect::Copy { token, from, .. } if kind(from)? == Damage::Compaction => {
                StorageEvent::Done(token, Err(damaged(from)))
            }
            // A copy inherits a damaged block.
            StorageEffect::Copy { from, to, .. } if kind(from)? == Damage::Block => {
                degradations.damage.insert(to, Damage::Block);
                return None;
            }
            StorageEffect::Drop(_, store) => {
                degradations.damage.remove(&store);
                return None;
            }
            // The damage shows when the first chunk of the snapshot is read.
            StorageEffect::OpenSnapshot(token, store) => {
                degradations.unread.remove(&token);
                if kind(store)? != Damage::Manifest {
                    degradations.unread.insert(token, store);
                }
                return None;
            }
            StorageEffect::ReadSnapshotChunk { token, snapshot, bytes_max } => {
                let store = degradations.unread.remove(&snapshot)?;
                if kind(store)? == Damage::ExtraRow {
                    // Only scrubs see the row. A copy would pass it on to a majority.
                    let row =
                        (Family::Data, Bytes::from_static(&[0; 16]), Bytes::from_static(&[0; 4]));
                    return (bytes_max < limit::SNAPSHOT_CHUNK_BYTES)
                        .then(|| StorageEvent::SnapshotChunk(token, Ok(vec![row])));
                }
                self.stores.perform(StorageEffect::ReadSnapshotChunk {
                    token,
                    snapshot,
                    bytes_max: 200,
                });
                StorageEvent::SnapshotChunk(token, Err(damaged(store)))
            }
            _ => return None,
        })
    }
}
