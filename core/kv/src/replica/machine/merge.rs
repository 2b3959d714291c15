//! The state of a machine about merges: the freeze of its shard, and the union of two frozen states.
//!
//! A shard with records of spilled transactions does not freeze. Their markers have the same key in all shards, so the
//! marker of one parent would count for the other one too.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use super::split::HASHES;
use super::{APPLIED, FENCE, Fence, MEMBERSHIP, Machine, THRESHOLD, keyed, prepared_key};
use crate::raft::{Membership, StoredMembership};
use crate::replica::command::Part;
use crate::shard::merge::Merge;
use crate::storage::log::LogPosition;
use crate::storage::port::{Family, WriteBatch};
use shardforge_base::codec::to_versioned;
use shardforge_base::format;
use shardforge_base::id::TableId;

pub(super) const FREEZE: &[u8] = b"freeze";

/// The pause of a shard for a merge. If the merge is decided, it is the end of the shard.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Freeze {
    /// The merge.
    pub merge: Merge,
    /// The log entry that has frozen the shard.
    pub at: LogPosition,
    /// The members of the group at that entry.
    pub members: Membership,
}

impl Freeze {
    /// Returns the first members of the child. Its log continues after their position, which is above both parents.
    pub fn first_members([low, high]: &[Rc<Self>; 2]) -> StoredMembership {
        let term = low.at.term.max(high.at.term);
        let index = low.at.index.max(high.at.index);
        StoredMembership {
            position: Some(LogPosition { term, index }),
            membership: low.members.clone(),
        }
    }
}

impl Machine {
    /// Returns the freeze of the shard, while it lasts.
    pub fn frozen(&self) -> Option<Rc<Freeze>> {
        self.state.borrow().freeze.clone()
    }

    /// Whether the shard has the record of a spilled or prepared transaction. It lasts as long as old row versions.
    pub fn has_spills(&self) -> bool {
        !self.spills().is_empty()
    }

    /// Whether the child of two shards could have the higher threshold of both. It must be below all intents.
    pub fn can_unite(parents: [&Self; 2]) -> bool {
        let threshold = parents[0].threshold().max(parents[1].threshold());
        parents
            .iter()
            .all(|parent| parent.state.borrow().intents.oldest().is_none_or(|at| threshold < at))
    }

    /// Returns the `Meta` family for the child of two frozen shards.
    pub fn union(parents: [&Self; 2], freezes: &[Rc<Freeze>; 2]) -> WriteBatch {
        let mut batch = WriteBatch::default();
        let first = Freeze::first_members(freezes);
        let [low, high] = parents.map(|parent| parent.state.borrow());
        let applied = first.position.unwrap_or_default();
        batch.put(Family::Meta, APPLIED, to_versioned(format::APPLIED_POSITION, &applied));
        batch.put(Family::Meta, MEMBERSHIP, first.to_bytes());
        batch.put(
            Family::Meta,
            HASHES,
            to_versioned(format::HASHES, &(freezes[0].merge.hashes(), false)),
        );
        let threshold = low.threshold.max(high.threshold);
        batch.put(Family::Meta, THRESHOLD, to_versioned(format::THRESHOLD, &threshold));
        let mut fences = BTreeMap::<TableId, Fence>::new();
        for (table, fence) in low.fences.iter().chain(&high.fences) {
            let highest = fences.entry(*table).or_insert(*fence);
            *highest = std::cmp::max_by_key(*highest, *fence, |fence| fence.version);
        }
        for (table, fence) in fences {
            batch.put(Family::Meta, keyed(FENCE, table.0), to_versioned(format::FENCE, &fence));
        }
        for (at, part) in low.intents.union(&high.intents) {
            batch.put(
                Family::Meta,
                prepared_key(at, part.piece),
                to_versioned(format::PREPARED, &*part),
            );
        }
        batch
    }

    /// Whether a command with these parts may change the state.
    pub(in crate::replica) fn accepts(&self, parts: &[Part]) -> bool {
        let state = self.state.borrow();
        let is_thaw = |part: &Part| matches!(part, Part::Thaw(_));
        state.retirement.is_none() && (state.freeze.is_none() || parts.iter().all(is_thaw))
    }

    pub(super) fn freeze(&self, merge: Merge, batch: &mut WriteBatch) {
        if !self.has_spills() {
            let applied = self.applied();
            let at = applied.position.unwrap_or_default();
            let freeze = Freeze { merge, at, members: applied.membership.membership };
            batch.put(Family::Meta, FREEZE, to_versioned(format::FREEZE, &freeze));
            self.state.borrow_mut().freeze = Some(Rc::new(freeze));
        }
    }

    pub(super) fn thaw(&self, merge: Merge, batch: &mut WriteBatch) {
        if self.state.borrow_mut().freeze.take_if(|freeze| freeze.merge == merge).is_some() {
            batch.delete(Family::Meta, FREEZE);
        }
    }
}
