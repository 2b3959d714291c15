//! Tracks which segments contain live entries of which groups, to find segments that can be removed.
//!
//! # Invariants
//!
//! * [`Usage::first_needed`] is never above a segment with a live entry.
//! * The range of a segment contains all live entries of the group in it. It may also contain indexes that were
//!   truncated and written again later.

use std::collections::BTreeMap;

use super::entry::LogPosition;
use super::record::LogRecord;
use shardforge_base::id::ShardId;

/// The live entries of one group in one segment: lowest and highest index, and the size of all entries written
/// there.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Range {
    first: u64,
    last: u64,
    bytes: u64,
}

/// One group's use of the log.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupUse {
    pub(super) purged: Option<LogPosition>,
    pub(super) suspect: Option<LogRecord>,
    ranges: BTreeMap<u64, Range>,
}

/// The use of all segments by all groups.
#[derive(Clone, Debug, Default)]
pub(super) struct Usage {
    pub(super) groups: BTreeMap<ShardId, GroupUse>,
}

impl Usage {
    /// Updates the usage for a record that was written to `segment`.
    pub(super) fn note(&mut self, segment: u64, group: ShardId, record: &LogRecord) {
        match record {
            LogRecord::NodeMeta { .. } | LogRecord::Committed(_) => {}
            LogRecord::GroupRemoved => {
                self.groups.remove(&group);
            }
            LogRecord::Entry(entry) => {
                let bytes = record.payload_bytes() as u64;
                self.group(group).entry(segment, entry.position.index, bytes);
            }
            LogRecord::Truncate { from } => self.group(group).cut(|r| {
                r.last = r.last.min(from.saturating_sub(1));
            }),
            LogRecord::Purge { up_to } => {
                let group = self.group(group);
                if group.purged.is_none_or(|have| have.index <= up_to.index) {
                    group.purged = Some(*up_to);
                }
                group.cut(|r| r.first = r.first.max(up_to.index.saturating_add(1)));
            }
            // This only creates the state of the group. A vote keeps no segment, because each checkpoint repeats it.
            LogRecord::Vote(_) => {
                self.group(group);
            }
            LogRecord::Suspect { .. } => self.group(group).suspect = Some(record.clone()),
            LogRecord::Trusted { .. } => self.group(group).suspect = None,
        }
    }

    fn group(&mut self, group: ShardId) -> &mut GroupUse {
        self.groups.entry(group).or_default()
    }

    /// The oldest segment with a live entry, or `active` if there is none.
    pub(super) fn first_needed(&self, active: u64) -> u64 {
        let oldest = |g: &GroupUse| g.ranges.keys().next().copied();
        self.groups.values().filter_map(oldest).min().unwrap_or(active).min(active)
    }

    /// The groups with live entries in `segment`, each with first index, last index and bytes.
    pub(super) fn holders(&self, segment: u64) -> Vec<(ShardId, u64, u64, u64)> {
        let held = |(id, group): (&ShardId, &GroupUse)| {
            group.ranges.get(&segment).map(|r| (*id, r.first, r.last, r.bytes))
        };
        self.groups.iter().filter_map(held).collect()
    }

    /// Removes the entries from `first` to `last` from the ranges of segments below `before`, because they were
    /// written again.
    pub(super) fn forget(&mut self, group: ShardId, first: u64, last: u64, before: u64) {
        let Some(group) = self.groups.get_mut(&group) else { return };
        group.ranges.retain(|segment, r| {
            if *segment < before && first <= r.first && r.first <= last {
                r.first = last.saturating_add(1);
            }
            r.first <= r.last
        });
    }
}

impl GroupUse {
    fn entry(&mut self, segment: u64, index: u64, bytes: u64) {
        let range =
            self.ranges.entry(segment).or_insert(Range { first: index, last: index, bytes: 0 });
        range.first = range.first.min(index);
        range.last = range.last.max(index);
        range.bytes += bytes;
    }

    fn cut(&mut self, shorten: impl Fn(&mut Range)) {
        self.ranges.retain(|_, range| {
            shorten(range);
            range.first <= range.last
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const G: ShardId = ShardId(1);

    fn entry(index: u64) -> LogRecord {
        LogRecord::entry(1, index, b"x")
    }

    #[test]
    fn a_segment_is_needed_until_its_entries_are_purged_or_cut() {
        let mut usage = Usage::default();
        usage.note(1, G, &entry(1));
        usage.note(2, G, &entry(2));
        usage.note(3, G, &entry(3));
        assert_eq!(usage.first_needed(3), 1);
        usage.note(3, G, &LogRecord::Purge { up_to: LogPosition { term: 1, index: 1 } });
        assert_eq!(usage.first_needed(3), 2);
        usage.note(3, G, &LogRecord::Truncate { from: 2 });
        assert_eq!(usage.first_needed(3), 3);
    }

    #[test]
    fn a_rewritten_straggler_frees_its_segment() {
        let mut usage = Usage::default();
        usage.note(1, G, &entry(1));
        usage.note(1, G, &entry(2));
        usage.note(4, G, &entry(1));
        usage.forget(G, 1, 1, 4);
        assert_eq!(usage.first_needed(4), 1, "entry 2 is still in segment 1");
        usage.note(4, G, &entry(2));
        usage.forget(G, 2, 2, 4);
        assert_eq!(usage.first_needed(4), 4, "both were written again");
    }
}
