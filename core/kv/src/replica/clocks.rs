//! The wall clocks of all members, as one node receives them, and the time on which a majority of them agrees.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::knob;
use shardforge_base::id::NodeId;
use shardforge_base::time::{Mono, Now, Wall};

/// Clocks agree if they differ by at most so many milliseconds. That includes the delay of their messages.
pub const AGREEMENT_MS: u64 = 3_000;
/// A clock from this time on, in the year 2527, is never confirmed. So timestamps cannot overflow.
pub(super) const CLOCK_MS_MAX: u64 = 1 << 44;

/// The result of a comparison of the clocks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum MajorityClock {
    /// A majority agrees, and has reached this time in milliseconds since the Unix epoch.
    Confirmed(u64),
    /// A majority has reported, but no majority agrees.
    Disputed,
    /// Too few members have reported recently.
    Missing,
}

impl MajorityClock {
    /// Returns the confirmed time, or `None` if there is none.
    pub fn confirmed_ms(self) -> Option<u64> {
        match self {
            Self::Confirmed(clock_ms) => Some(clock_ms),
            Self::Disputed | Self::Missing => None,
        }
    }
}

/// The last wall clock of each other member, with the time of its arrival.
#[derive(Debug, Default)]
pub struct PeerClocks(RefCell<BTreeMap<NodeId, Option<Now>>>);

impl PeerClocks {
    /// Replaces the set of the other members.
    pub fn set_peers(&self, peers: impl Iterator<Item = NodeId>) {
        let old = self.0.take();
        self.0.replace(peers.map(|peer| (peer, old.get(&peer).copied().flatten())).collect());
    }

    /// Records a clock that has arrived at `mono`. Does nothing if the node is no member.
    pub fn record(&self, peer: NodeId, wall: Wall, mono: Mono) {
        if let Some(reading) = self.0.borrow_mut().get_mut(&peer) {
            *reading = Some(Now { mono, wall });
        }
    }

    /// Compares the recent clocks, including that of this node.
    pub fn majority(&self, now: Now) -> MajorityClock {
        let peers = self.0.borrow();
        let members = peers.len() + 1;
        let needed = members / 2 + 1;
        let advanced = |reading: &Now| {
            let age = now.mono.since(reading.mono);
            (age < knob::oracle_wall_fresh())
                .then(|| reading.wall.unix_ms() + age.as_millis() as u64)
        };
        let mut clocks =
            Vec::from_iter(peers.values().flatten().chain([&now]).filter_map(advanced));
        clocks.sort_unstable();
        // Each window of a majority contains this clock.
        let Some(reached) = clocks.iter().rev().nth(needed - 1) else {
            return MajorityClock::Missing;
        };
        let agrees = |window: &[u64]| window[needed - 1] - window[0] <= AGREEMENT_MS;
        if *reached < CLOCK_MS_MAX && clocks.windows(needed).any(agrees) {
            return MajorityClock::Confirmed(*reached);
        }
        MajorityClock::Disputed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn majority(members: u32, seconds: &[i64]) -> MajorityClock {
        let clocks = PeerClocks::default();
        clocks.set_peers((2..=members).map(NodeId::machine));
        for (machine, second) in (2..).zip(&seconds[1..]) {
            clocks.record(NodeId::machine(machine), Wall(second * 1_000_000), Mono::ZERO);
        }
        clocks.majority(Now { mono: Mono::ZERO, wall: Wall(seconds[0] * 1_000_000) })
    }

    #[test]
    fn only_a_majority_of_all_members_confirms_a_time() {
        assert_eq!(majority(1, &[7]), MajorityClock::Confirmed(7_000));
        assert_eq!(majority(3, &[9_000, 7, 8]), MajorityClock::Confirmed(8_000));
        assert_eq!(majority(3, &[8, 7]), MajorityClock::Confirmed(7_000));
        assert_eq!(majority(3, &[9_000, 7]), MajorityClock::Disputed);
        assert_eq!(majority(4, &[9_000, 9_000, 7, 7]), MajorityClock::Disputed);
        assert_eq!(majority(5, &[9_000, 9_000]), MajorityClock::Missing);
        assert_eq!(majority(1, &[1 << 40]), MajorityClock::Disputed);
    }
}
