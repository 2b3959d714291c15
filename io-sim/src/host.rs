//! A simulated machine: a node's process, and the disk, stores and clocks that remain when it ends.

use std::collections::{BTreeMap, VecDeque};
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use shardforge_core::base::id::{NodeId, SessionId, ShardId, Token};
use shardforge_core::base::time::Mono;
use shardforge_core::knob;
use shardforge_core::node::admin::OperatorEvent;
use shardforge_core::node::effect::HaltReason;
use shardforge_core::node::input::{DiskImage, Input};
use shardforge_core::node::message::{PeerMessage, RelayedFrame};
use shardforge_core::node::{CoreConfig, Node, Seed};
use shardforge_core::raft::Ballot;
use shardforge_core::raft::message::{RaftMessage, RaftReply};
use shardforge_core::storage::memory::MemoryStores;
use shardforge_core::storage::port::StorageEvent;

use crate::cells::HostCells;
use crate::clock::SkewedClock;
use crate::costs::{CostModel, UniformCosts};
use crate::degradation::Degradations;
use crate::disk::Disk;
use crate::shadow::Shadow;

const GRANT_BYTES_MAX: usize = 104;
/// The version and the variant of [`PeerMessage::Relay`].
static RELAY_PREFIX: LazyLock<Bytes> = LazyLock::new(|| {
    let frame = RelayedFrame { number: 0, messages: Vec::new() };
    PeerMessage::Relay(NodeId::default(), frame).encode().slice(..2)
});

/// The cost of one input.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Turn {
    /// Work units that the node charged (`base::work`).
    pub units: u64,
    /// Bytes received with the input or sent with its effects, whichever is more. Only counted for long turns.
    pub bytes: usize,
}

/// A simulated machine.
pub struct Host {
    /// The id of the first node on this machine. It names the machine.
    pub id: NodeId,
    /// The id of the node that uses its disk now.
    pub member: NodeId,
    /// The logs of earlier nodes, when their disks were destroyed.
    pub destroyed: Vec<(NodeId, Shadow)>,
    /// Whether a node has halted because the cluster's version is too new for it.
    pub was_outdated: bool,
    /// How often the node has halted because it is no longer a member.
    pub exclusions: u32,
    /// The node, while its process runs.
    pub node: Option<Node>,
    /// Its session cells.
    pub cells: HostCells,
    /// The incarnation: the number of processes started so far. Events of earlier ones are dropped.
    pub life: u64,
    /// The last process that has started from an old copy of the disk.
    pub old_disk_life: Option<u64>,
    /// The log disk.
    pub disk: Disk,
    /// The key-value stores.
    pub stores: MemoryStores,
    /// The boot clock and the wall clock.
    pub clock: SkewedClock,
    /// Whether the node serves SQL.
    pub serving: bool,
    /// Why the node halted.
    pub halted: Option<HaltReason>,
    /// The simulated time of the last input.
    pub truth: Mono,
    /// The number of frames sent to other nodes, over all incarnations.
    pub frames_sent: u64,
    /// The messages in these frames, and their bytes.
    pub messages_sent: (u64, u64),
    /// Votes granted in this incarnation.
    pub granted: Vec<(ShardId, Ballot)>,
    /// Added to the time that the stores take to install the bytes of a full chunk of a snapshot, or a rest.
    pub install_time: Duration,
    /// How often that time was added.
    pub slow_installs: u64,
    /// For each store: its last installation, and the number of full chunks that were left when that time was added.
    install_progress: BTreeMap<ShardId, (Token, u64)>,
    /// Answers to operator requests.
    pub answers: BTreeMap<Token, OperatorEvent>,
    /// The configuration of its node.
    pub config: CoreConfig,
    /// The cost of the last input.
    pub last_turn: Turn,
    /// The highest cost of an input of a session cell since then. It counts for the next input of the node.
    pub(crate) longest_cell_turn: Turn,
    /// How many times slower than the fastest machine it computes. 0: computing takes no time.
    pub slowness: u64,
    /// The times that `slowness` multiplies.
    pub costs: Box<dyn CostModel>,
    /// When the node has finished the work of all inputs so far.
    pub(crate) free_at: Mono,
    /// The earliest time of a restart.
    pub(crate) down_until: Mono,
    pub(crate) paused_until: Option<Mono>,
    /// Inputs that arrived while the node was paused or busy.
    pub(crate) backlog: VecDeque<Input>,
    pub(crate) wake_at: Option<Mono>,
    /// Whether a background turn is scheduled.
    pub(crate) turn_planned: bool,
    pub(crate) sync_time: Duration,
    pub(crate) sync_fails: bool,
    pub(crate) sessions: BTreeMap<SessionId, usize>,
    /// Lasting faults.
    pub degradations: Degradations,
}

impl Host {
    pub(crate) fn new(id: NodeId, config: CoreConfig, clock: SkewedClock) -> Self {
        shardforge_core::probe::enable_invariants();
        Self {
            id,
            member: id,
            destroyed: Vec::new(),
            was_outdated: false,
            exclusions: 0,
            node: None,
            cells: HostCells::default(),
            life: 0,
            old_disk_life: None,
            disk: Disk::default(),
            stores: MemoryStores::default(),
            clock,
            serving: false,
            halted: None,
            truth: Mono::ZERO,
            frames_sent: 0,
            messages_sent: (0, 0),
            granted: Vec::new(),
            install_time: Duration::ZERO,
            install_progress: BTreeMap::new(),
            slow_installs: 0,
            answers: BTreeMap::new(),
            last_turn: Turn::default(),
            longest_cell_turn: Turn::default(),
            slowness: 0,
            costs: Box::new(UniformCosts),
            free_at: Mono::ZERO,
            down_until: Mono::ZERO,
            config,
            paused_until: None,
            backlog: VecDeque::new(),
            wake_at: None,
            turn_planned: false,
            sync_time: SYNC_TIME,
            degradations: Degradations::default(),
            sync_fails: false,
            sessions: BTreeMap::new(),
        }
    }

    /// Creates the node of a new process. Returns what the node finds on its disk.
    pub(crate) fn start(&mut self, truth: Mono, seed: u64) -> DiskImage {
        self.life += 1;
        self.halted = None;
        self.serving = false;
        self.granted.clear();
        self.disk.shadow.begin_process();
        let seed = Seed(seed.wrapping_add(self.life));
        let now = self.clock.now(truth);
        let config =
            CoreConfig { heap: Some(self.degradations.heap.clone()), ..self.config.clone() };
        self.node = Some(Node::new(self.id, config, seed, now));
        self.cells = HostCells::new(self.config.cells, seed, now);
        let mut image = self.disk.image();
        image.stores = self.stores.ids().collect();
        image
    }

    /// Records the votes that a frame grants.
    pub(crate) fn note_grants(&mut self, messages: &[Bytes]) {
        // Messages that grant a vote are short. Longer ones need not be decoded, unless they contain others.
        let may_grant =
            |bytes: &&Bytes| bytes.len() <= GRANT_BYTES_MAX || bytes.starts_with(&RELAY_PREFIX);
        for message in
            messages.iter().filter(may_grant).flat_map(|bytes| PeerMessage::decode(bytes))
        {
            match message {
                // A replica without a vote answers a pre-vote with term 0.
                PeerMessage::Raft(
                    shard,
                    RaftMessage::Reply {
                        reply: RaftReply::Voted { ballot, granted: true, .. },
                        ..
                    },
                ) if 0 < ballot.term => self.granted.push((shard, ballot)),
                PeerMessage::Relay(_, frame) => self.note_grants(&frame.messages),
                _ => {} // no vote of this node
            }
        }
    }

    /// Records why the node has halted.
    pub(crate) fn note_halt(&mut self, reason: HaltReason) {
        match &reason {
            // A node that was refused before it had a log may still join.
            HaltReason::Excluded(_) if self.disk.shadow().journal().is_empty() => {}
            HaltReason::Excluded(_) => self.exclusions += 1,
            HaltReason::DataDirectory(why) => self.was_outdated |= why.contains("has version"),
            HaltReason::Drained | HaltReason::Fenced(_) | HaltReason::Invariant(_) => {}
        }
        self.halted = Some(reason);
    }

    /// Returns the time that a step of an installation takes. Small chunks share the time of a full one.
    pub(crate) fn time_to_install(
        &mut self,
        store: ShardId,
        arrival: Token,
        event: &StorageEvent,
    ) -> Duration {
        let StorageEvent::Installed(_, left_bytes) = event else { return Duration::ZERO };
        let left_chunks =
            left_bytes.as_ref().map_or(0, |left| left / knob::snapshot_chunk_bytes() as u64);
        if self.install_progress.insert(store, (arrival, left_chunks))
            == Some((arrival, left_chunks))
        {
            return Duration::ZERO;
        }
        self.slow_installs += u64::from(!self.install_time.is_zero());
        self.install_time
    }

    /// Returns whether the process runs. It may be paused.
    pub fn is_up(&self) -> bool {
        self.node.is_some()
    }
}

/// The duration of a sync on a sound disk.
pub const SYNC_TIME: Duration = Duration::from_micros(500);

#[cfg(test)]
mod tests {
    use super::*;
    use shardforge_core::raft::message::RequestId;
    use shardforge_core::storage::log::LogPosition;

    #[test]
    fn a_granted_vote_is_noted_however_large_its_numbers() {
        let id = NodeId::machine(3);
        let clock = SkewedClock { offset_ns: 0, drift_ppm: 0, wall_offset_us: 0 };
        let mut host = Host::new(id, CoreConfig::default(), clock);
        let large = u64::MAX >> 1;
        let ballot = Ballot { term: large, node: id, committed: true };
        let message = |granted| {
            let last_log = Some(LogPosition { term: large, index: large });
            let reply = RaftReply::Voted { ballot, granted, last_log };
            let request = RequestId { incarnation: large, number: large };
            PeerMessage::Raft(
                ShardId(u32::MAX),
                RaftMessage::Reply { id: request, reply, promise_ms: u32::MAX },
            )
            .encode()
        };
        let frame = RelayedFrame { number: 1, messages: vec![message(true); 3] };
        host.note_grants(&[message(false), message(true), PeerMessage::Relay(id, frame).encode()]);
        assert_eq!(host.granted, [(ShardId(u32::MAX), ballot); 4]);
    }
}
