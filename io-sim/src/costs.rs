//! Decides how long a cell is busy with an input.

use std::time::Duration;

use shardforge_core::base::id::{CellId, NodeId};
use shardforge_core::base::time::Mono;
use shardforge_core::node::effect::Effect;
use shardforge_core::node::input::Input;

use crate::host::Host;

/// The time of one unit on the fastest machine.
const UNIT: Duration = Duration::from_nanos(100);
/// Fixed cost of an input in units, for system calls, decoding and task wake-ups.
const INPUT_UNITS: u32 = 30;

/// One direction of the connection to another machine.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum PeerSocket {
    /// For the frames that arrive.
    From(NodeId),
    /// For the frames that leave.
    To(NodeId),
}

/// The processor time of a machine's cells. Each method is called once for each event.
pub trait CostModel {
    /// Returns the time for receiving an input.
    fn input(&mut self, now: Mono, cell: CellId, input: &Input) -> Duration;

    /// Returns the time for units of `base::work`, and for the effects that they have produced.
    fn work(&mut self, now: Mono, cell: CellId, units: u64, effects: &[Effect]) -> Duration;

    /// Returns the time until a thread outside the cells has passed a frame on. It is zero without such a thread.
    fn transit(&mut self, _now: Mono, _socket: PeerSocket) -> Duration {
        Duration::ZERO
    }
}

/// The default, in which all inputs cost the same and effects nothing.
pub(crate) struct UniformCosts;

impl CostModel for UniformCosts {
    fn input(&mut self, _: Mono, _: CellId, _: &Input) -> Duration {
        UNIT * INPUT_UNITS
    }

    fn work(&mut self, _: Mono, _: CellId, units: u64, _: &[Effect]) -> Duration {
        UNIT * u32::try_from(units).unwrap_or(u32::MAX)
    }
}

impl Host {
    /// Adds work of the storage cell after what it already has to do. `time` is that of the fastest machine.
    pub(crate) fn work(&mut self, now: Mono, time: Duration) {
        self.free_at = self.free_at.max(now) + time * self.slowness as u32;
    }
}
