//! Limits that differ from those of production, and between machines.

use shardforge_core::base::id::NodeId;
use shardforge_core::knob::Knobs;
use shardforge_core::node::CoreConfig;

/// Stores a value in a field of the configuration.
pub type ConfigSetter = fn(&mut CoreConfig, u32);

/// The limits of a machine.
#[derive(Clone, Debug)]
pub struct MachineLimits {
    /// The knobs of its node and of its stores.
    pub knobs: Knobs,
    /// Changes of its configuration, which apply at each start.
    pub settings: Vec<(ConfigSetter, u32)>,
}

impl MachineLimits {
    /// Returns those of a machine. The machines take the elements of `all` in turns. Returns `None` if there are none.
    pub(crate) fn of(all: &[Self], machine: NodeId) -> Option<&Self> {
        all.get((machine.machine_number() as usize).checked_sub(1)?.checked_rem(all.len())?)
    }
}
