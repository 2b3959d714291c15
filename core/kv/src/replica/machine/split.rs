//! The state of a machine about splits: the retirement of its shard, and what the shard has inherited.
//!
//! A child begins with a copy of its parent's store, so it has all intents, spilled transactions and fences, and the
//! threshold. Those on keys of the other child cause only needless waits.

use std::rc::Rc;

use serde::{Deserialize, Serialize};

use super::{APPLIED, MEMBERSHIP, Machine};
use crate::raft::{Membership, StoredMembership};
use crate::shard::split::Split;
use crate::storage::log::LogPosition;
use crate::storage::port::{Family, WriteBatch};
use shardforge_base::codec::to_versioned;
use shardforge_base::format;
use shardforge_base::key::HashRange;

pub(super) const RETIREMENT: &[u8] = b"retirement";
pub(super) const HASHES: &[u8] = b"hashes";

/// The end of a shard.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Retirement {
    /// The children.
    pub split: Split,
    /// The log entry that has retired the shard. The logs of the children continue after it.
    pub at: LogPosition,
    /// The members of the group at that entry. They are the first members of the children.
    pub members: Membership,
}

impl Retirement {
    /// Returns the first members of a child.
    pub fn first_members(&self) -> StoredMembership {
        StoredMembership { position: Some(self.at), membership: self.members.clone() }
    }
}

/// The hashes of a shard, and whether its store may contain others. Each replica changes the second value by itself.
pub(super) type Inherited = (HashRange, bool);

impl Machine {
    /// Returns the retirement of the shard, once it is applied.
    pub fn retirement(&self) -> Option<Rc<Retirement>> {
        self.state.borrow().retirement.clone()
    }

    /// Calls `callback` when the retirement is applied. A snapshot with a retirement does not call it.
    pub fn on_retirement(&self, callback: Box<dyn Fn()>) {
        self.on_retirement.get_or_init(|| callback);
    }

    /// Returns the hashes of the shard if the store may contain others, or may have contained them before.
    pub fn inherited_hashes(&self) -> Option<HashRange> {
        self.state.borrow().inherited.map(|(hashes, _)| hashes)
    }

    /// Returns the hashes of the shard while the store may contain others.
    pub fn untrimmed_hashes(&self) -> Option<HashRange> {
        self.state.borrow().inherited.and_then(|(hashes, has_others)| has_others.then_some(hashes))
    }

    /// Records that the store contains only the shard's own hashes. Returns the batch to write.
    pub fn trimmed(&self) -> WriteBatch {
        let mut batch = WriteBatch::default();
        if let Some(inherited) = &mut self.state.borrow_mut().inherited {
            inherited.1 = false;
            batch.put(Family::Meta, HASHES, to_versioned(format::HASHES, inherited));
        }
        batch
    }

    /// Returns the batch that turns a copy of this retired shard's store into the store of the child with these hashes.
    pub fn bequest(&self, retirement: &Retirement, hashes: HashRange) -> WriteBatch {
        let mut batch = WriteBatch::default();
        batch.delete(Family::Meta, RETIREMENT);
        batch.put(Family::Meta, APPLIED, to_versioned(format::APPLIED_POSITION, &retirement.at));
        batch.put(Family::Meta, MEMBERSHIP, retirement.first_members().to_bytes());
        batch.put(Family::Meta, HASHES, to_versioned(format::HASHES, &(hashes, true)));
        batch
    }

    /// Undoes a retirement or a freeze, because no replica of a child is left. Returns the batch to write.
    pub fn revive(&self) -> WriteBatch {
        let mut batch = WriteBatch::default();
        let state = &mut *self.state.borrow_mut();
        (state.retirement, state.freeze) = (None, None);
        batch.delete(Family::Meta, RETIREMENT);
        batch.delete(Family::Meta, super::merge::FREEZE);
        batch
    }

    pub(super) fn retire(&self, split: Split, batch: &mut WriteBatch) {
        let applied = self.applied();
        let at = applied.position.unwrap_or_default();
        let members = applied.membership.membership;
        let retirement = Retirement { split, at, members };
        batch.put(Family::Meta, RETIREMENT, to_versioned(format::RETIREMENT, &retirement));
        self.state.borrow_mut().retirement = Some(Rc::new(retirement));
        self.on_retirement.get().into_iter().for_each(|callback| callback());
    }
}
