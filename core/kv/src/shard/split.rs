//! Splits: their record, and the choice of the border between the two children.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::knob;
use shardforge_base::id::ShardId;
use shardforge_base::key::HashRange;

/// A shard and the two shards that replace it.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Split {
    /// The shard that is retired.
    pub parent: ShardId,
    /// The new shards with their hashes, the lower ones first.
    pub children: [(ShardId, HashRange); 2],
}

impl Split {
    /// Returns the hashes of the parent.
    pub fn hashes(&self) -> HashRange {
        HashRange { first: self.children[0].1.first, last: self.children[1].1.last }
    }

    /// Returns the ids of the children.
    pub fn ids(&self) -> [ShardId; 2] {
        self.children.map(|(id, _)| id)
    }
}

/// Returns the lowest hash of the upper half of some weights, which are in the order of their hashes. Returns `None` if one
/// hash has nearly all the weight.
pub fn even_border(weights: &[(u16, u64)]) -> Option<u16> {
    let total = weights.iter().map(|(_, weight)| weight).sum::<u64>();
    let mut below = 0;
    let borders = weights.chunk_by(|a, b| a.0 == b.0).map(|same| {
        let smaller = u64::min(below, total - below);
        below += same.iter().map(|(_, weight)| weight).sum::<u64>();
        (smaller, same[0].0)
    });
    let (smaller, border) = borders.max()?;
    (0 < smaller && total / knob::split_smaller_share() <= smaller).then_some(border)
}

/// The commits of a shard in a period.
#[derive(Debug, Default)]
pub struct CommitSample {
    /// Their number.
    pub count: u64,
    /// The lowest and the highest hash of some recent ones.
    written: VecDeque<(u16, u16)>,
}

impl CommitSample {
    /// Counts a commit that writes these hashes.
    pub fn add(&mut self, hashes: impl Iterator<Item = u16> + Clone) {
        self.count += 1;
        if self.count.is_multiple_of(knob::split_sample_every()) {
            self.written.truncate(knob::split_samples_max() - 1);
            hashes
                .clone()
                .min()
                .zip(hashes.max())
                .into_iter()
                .for_each(|ends| self.written.push_front(ends));
        }
    }

    /// Returns a border that halves the commits, unless too many would cross it.
    pub fn border(&self) -> Option<u16> {
        let mut weights: Vec<_> =
            self.written.iter().flat_map(|(low, high)| [(*low, 1), (*high, 1)]).collect();
        weights.sort_unstable();
        let border = even_border(&weights)?;
        let crossing = self.written.iter().filter(|(low, high)| *low < border && border <= *high);
        (crossing.count() * knob::split_crossing_share() <= self.written.len()).then_some(border)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_border_halves_the_weight_and_never_divides_a_hash() {
        assert_eq!(even_border(&[(1, 10), (5, 10), (9, 15), (700, 5)]), Some(9));
        assert_eq!(even_border(&[(1, 20), (5, 40), (5, 40)]), Some(5));
        assert_eq!(even_border(&[(1, 5), (5, 90), (6, 5)]), None);
        assert_eq!([even_border(&[(3, 1)]), even_border(&[])], [None; 2]);
    }

    #[test]
    fn a_load_is_not_split_if_many_commits_would_cross_the_border() {
        let border = |width: u16| {
            let mut sample = CommitSample::default();
            (0..4_000).for_each(|hash| sample.add([hash, hash + width].into_iter()));
            sample.border()
        };
        assert!(border(100).is_some_and(|border| (2_000..2_100).contains(&border)));
        assert_eq!(border(2_000), None);
    }
}
