//! Compares the state in memory with the state that a restart would load, for the simulator's checks.

use super::{Machine, Replicated};

impl Machine {
    /// Returns the lowest timestamp of a transaction that is prepared here, or may be unsettled in another shard.
    pub fn oldest_recorded(&self) -> Option<shardforge_base::timestamp::Timestamp> {
        self.state.borrow().intents.oldest()
    }

    /// Returns the name of a part of the replicated state in which two machines differ.
    pub fn difference(&self, other: &Self) -> Option<&'static str> {
        // The pattern names all fields, so the compiler reports a new one.
        let Replicated {
            applied,
            limit,
            clock_history,
            fences,
            dead,
            intents,
            spills,
            threshold,
            topology,
            retirement,
            freeze,
            inherited,
        } = &*self.state.borrow();
        let other = other.state.borrow();
        let parts = [
            ("applied state", *applied == other.applied),
            ("oracle's limit", *limit == other.limit),
            ("clock history", *clock_history == other.clock_history),
            ("fences", *fences == other.fences),
            ("dead nodes", *dead == other.dead),
            ("intents", intents.union(intents) == other.intents.union(&other.intents)),
            ("spilled transactions", spills.equals(&other.spills, *threshold)),
            ("threshold", *threshold == other.threshold),
            ("topology", *topology == other.topology),
            ("retirement", *retirement == other.retirement),
            ("freeze", *freeze == other.freeze),
            // The end of a trim is written without a new applied position.
            (
                "hashes",
                inherited.map(|our_inherited| our_inherited.0)
                    == other.inherited.map(|their_inherited| their_inherited.0),
            ),
        ];
        parts.into_iter().find(|(_, is_equal)| !is_equal).map(|(name, _)| name)
    }
}
