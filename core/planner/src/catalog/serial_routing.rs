//! The hashes of a table whose primary key takes its values from a sequence. See `docs/decisions/1500-serial-keys.md`.
//!
//! Consecutive values form a *group* with one hash, so a page of rows is in one or two shards. The first groups of all tables are
//! *near*: they have the lowest hashes. So small tables share a shard, until their size or their load splits it.

use serde::{Deserialize, Serialize};

use shardforge_value::codec::hash16;
use shardforge_value::datum::Datum;

/// Near values have one part in so many of all hashes.
const NEAR_SHARE: u16 = 32;

/// How a table derives hashes from integers.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SerialRouting {
    /// The number of values in a group.
    pub group_size: std::num::NonZeroU16,
    /// The number of near groups. The first one begins with 0.
    pub near_groups: u16,
}

impl SerialRouting {
    /// Returns the number of the group of a value.
    pub fn group_of(self, value: i64) -> i64 {
        value.div_euclid(self.group_size.get().into())
    }

    /// Returns the lowest value of a group, or `None` if that is no `i64`.
    pub fn first_of(self, group: i64) -> Option<i64> {
        group.checked_mul(self.group_size.get().into())
    }

    /// Returns the hash of the rows of a group.
    pub fn group_hash(self, group: i64) -> u16 {
        self.placed(group, hash16(&[Datum::Int8(group)]))
    }

    /// Returns the hash of the row with this key.
    pub fn row_hash(self, key: &Datum) -> u16 {
        match integer(key) {
            Some(value) => self.group_hash(self.group_of(value)),
            None => hash16(std::slice::from_ref(key)),
        }
    }

    /// Returns the hash of the index entries that begin with a value. Each value has its own, because it may have any number of entries.
    pub fn entry_hash(self, first: &Datum) -> u16 {
        let hash = hash16(std::slice::from_ref(first));
        integer(first).map_or(hash, |value| self.placed(self.group_of(value), hash))
    }

    fn placed(self, group: i64, hash: u16) -> u16 {
        if (0..self.near_groups.into()).contains(&group) { hash / NEAR_SHARE } else { hash }
    }
}

fn integer(datum: &Datum) -> Option<i64> {
    datum.as_i64().filter(|_| matches!(datum, Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn only_the_first_groups_are_near_and_each_value_of_an_index_can_be_split_off() {
        let routing = SerialRouting { group_size: 64.try_into().unwrap(), near_groups: 1_024 };
        let rows = |ids: std::ops::Range<i64>| {
            BTreeSet::from_iter(ids.map(|id| routing.row_hash(&Datum::Int8(id))))
        };
        assert_eq!([rows(64..128).len(), rows(-64..0).len(), rows(63..65).len()], [1, 1, 2]);
        assert!(rows(0..65_536).last() < Some(&2_048));
        assert_eq!(
            BTreeSet::from_iter(rows(65_536..99_000).iter().map(|hash| hash >> 12)).len(),
            16
        );

        let entries = BTreeSet::from_iter((0..64).map(|id| routing.entry_hash(&Datum::Int4(id))));
        assert!(60 < entries.len() && entries.last() < Some(&2_048));
        assert_eq!(routing.row_hash(&Datum::Int2(70)), routing.row_hash(&Datum::Int8(70)));
    }
}
