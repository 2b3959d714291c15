//! Counts the events of each cell, and gives them the processor times of `costs.toml`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use shardforge_core::base::id::{CellId, NodeId, STORAGE_CELL};
use shardforge_core::base::time::Mono;
use shardforge_core::node::cells::{default_cell_count, has_network_thread};
use shardforge_core::node::effect::Effect;
use shardforge_core::node::input::Input;
use shardforge_core::storage::port::StorageEffect;
use shardforge_io_sim::costs::{CostModel, PeerSocket};

/// Something that takes processor time.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Activity {
    Statement,
    /// A unit of `base::work`.
    Unit,
    /// A message from another cell.
    CellMessage,
    /// A message from or to another node.
    PeerMessage,
    /// A system call for frames or for the messages of cells.
    Transfer,
    LogAppend,
    StoreRead,
    WrittenKey,
}

type Prices = BTreeMap<Activity, u64>;

/// The content of `costs.toml`, which explains it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Costs {
    instruction_ps: u64,
    batch_us: u64,
    storage_instructions: Prices,
    session_instructions: Prices,
    shell_ns: Prices,
    background_ns: Prices,
}

/// The other end of a transfer.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
enum Channel {
    Socket(PeerSocket),
    FromCells,
    ToCell(CellId),
    FromNetworkThread,
    ToNetworkThread,
}

/// What a cell has done.
#[derive(Default, Serialize)]
pub(crate) struct Usage {
    pub(crate) counts: BTreeMap<Activity, u64>,
    pub(crate) busy_ns: BTreeMap<Activity, u64>,
    /// The time that it has caused in the threads of the log and the stores.
    pub(crate) background_ns: u64,
    /// The time that it has caused in the network thread.
    pub(crate) network_ns: u64,
}

/// The usage of all cells of a cluster.
pub(crate) type Usages = Rc<RefCell<BTreeMap<(NodeId, CellId), Usage>>>;

/// The cost model of one machine.
pub(crate) struct Meter {
    node: NodeId,
    cores: usize,
    costs: Rc<Costs>,
    usages: Usages,
    /// Until these times, further transfers share the last system call.
    batch_ends: BTreeMap<(CellId, Channel), Mono>,
    /// The end of the work of the network thread, if the machine has one.
    network_free_at: Option<Mono>,
}

impl Meter {
    pub(crate) fn new(node: NodeId, cores: usize, costs: Rc<Costs>, usages: Usages) -> Self {
        let network_free_at = has_network_thread(default_cell_count(cores)).then_some(Mono::ZERO);
        Self { node, cores, costs, usages, batch_ends: BTreeMap::new(), network_free_at }
    }

    fn charge(&self, cell: CellId, activity: Activity, count: usize) -> Duration {
        let costs = &self.costs;
        let total = |prices: &Prices| prices.get(&activity).map_or(0, |price| price * count as u64);
        let core = if cell == STORAGE_CELL {
            &costs.storage_instructions
        } else {
            &costs.session_instructions
        };
        let background = total(&costs.background_ns);
        let shared = if self.cores == 1 { background } else { 0 };
        let busy = total(core) * costs.instruction_ps / 1_000 + total(&costs.shell_ns) + shared;
        let mut usages = self.usages.borrow_mut();
        let usage = usages.entry((self.node, cell)).or_default();
        *usage.counts.entry(activity).or_default() += count as u64;
        *usage.busy_ns.entry(activity).or_default() += busy;
        usage.background_ns += background;
        Duration::from_nanos(busy)
    }

    /// Whether a transfer needs a system call of its own.
    fn begins_batch(&mut self, now: Mono, cell: CellId, channel: Channel) -> bool {
        let end = self.batch_ends.entry((cell, channel)).or_default();
        let is_over = *end <= now;
        if is_over {
            *end = now + Duration::from_micros(self.costs.batch_us);
        }
        is_over
    }

    fn transfer(&mut self, now: Mono, cell: CellId, channel: Channel) -> Duration {
        let count = self.begins_batch(now, cell, channel);
        self.charge(cell, Activity::Transfer, count.into())
    }

    /// Returns the channel on which the storage cell exchanges the frames of a link.
    fn channel_of(&self, socket: PeerSocket) -> Channel {
        match (self.network_free_at, socket) {
            (None, _) => Channel::Socket(socket),
            (Some(_), PeerSocket::From(_)) => Channel::FromNetworkThread,
            (Some(_), PeerSocket::To(_)) => Channel::ToNetworkThread,
        }
    }

    fn effect(&mut self, now: Mono, cell: CellId, effect: &Effect) -> Duration {
        match effect {
            Effect::SendPeerMessage { to, frame } => {
                self.transfer(now, cell, self.channel_of(PeerSocket::To(*to)))
                    + self.charge(cell, Activity::PeerMessage, frame.messages.len())
            }
            Effect::SendToCell(to, _) => self.transfer(now, cell, Channel::ToCell(*to)),
            Effect::AppendLog { .. } => self.charge(cell, Activity::LogAppend, 1),
            Effect::Storage(StorageEffect::Read(..)) => self.charge(cell, Activity::StoreRead, 1),
            Effect::Storage(StorageEffect::Write(_, batch)) => {
                self.charge(cell, Activity::WrittenKey, batch.ops.len())
            }
            _ => Duration::ZERO, // rare, or part of another activity
        }
    }
}

impl CostModel for Meter {
    fn input(&mut self, now: Mono, cell: CellId, input: &Input) -> Duration {
        match input {
            Input::ClientRequested { .. } => self.charge(cell, Activity::Statement, 1),
            Input::PeerMessageReceived(frame) => {
                self.transfer(now, cell, self.channel_of(PeerSocket::From(frame.from)))
                    + self.charge(cell, Activity::PeerMessage, frame.messages.len())
            }
            Input::CellMessagesReceived(batch) => {
                self.transfer(now, cell, Channel::FromCells)
                    + self.charge(cell, Activity::CellMessage, batch.count())
            }
            _ => Duration::ZERO, // rare, or part of the effect that it answers
        }
    }

    fn work(&mut self, now: Mono, cell: CellId, units: u64, effects: &[Effect]) -> Duration {
        let of_effects: Duration =
            effects.iter().map(|effect| self.effect(now, cell, effect)).sum();
        of_effects + self.charge(cell, Activity::Unit, units as usize)
    }

    fn transit(&mut self, now: Mono, socket: PeerSocket) -> Duration {
        let Some(free_at) = self.network_free_at else { return Duration::ZERO };
        let call_ns = self.costs.shell_ns.get(&Activity::Transfer).copied().unwrap_or(0);
        let calls = self.begins_batch(now, STORAGE_CELL, Channel::Socket(socket));
        let busy_ns = call_ns * u64::from(calls);
        self.usages.borrow_mut().entry((self.node, STORAGE_CELL)).or_default().network_ns +=
            busy_ns;
        let done_at = free_at.max(now) + Duration::from_nanos(busy_ns);
        self.network_free_at = Some(done_at);
        // The wake of the receiving thread takes as long as a system call.
        done_at.since(now) + Duration::from_nanos(call_ns)
    }
}
