//! The durable content of a machine's log, decoded from the synced bytes.
//!
//! Checkers use it to decide whether an entry would survive a power failure. It depends neither on the node's
//! own view of what is durable nor on the node's recovery code.

use std::collections::{BTreeMap, BTreeSet};

use shardforge_core::base::id::ShardId;
use shardforge_core::base::map::stable_hash;
use shardforge_core::raft::Ballot;
use shardforge_core::storage::log::{LogEntry, LogPosition, LogRecord, batch_records};

/// A log entry that became durable.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Durable {
    /// The shard whose group wrote it.
    pub shard: ShardId,
    /// The entry's index.
    pub index: u64,
    /// The entry's term.
    pub term: u64,
    /// Hash of the kind and the payload.
    pub hash: u64,
}

#[derive(Clone, Debug, Default)]
struct Group {
    /// Terms by index.
    entries: BTreeMap<u64, u64>,
    purged: Option<u64>,
    vote: Option<Ballot>,
    /// `Some` if the running process has recorded damage: whether it has removed durable entries since.
    has_lost: Option<bool>,
    /// Whether the last record was `Suspect`. Recovery writes its truncation directly after that.
    follows_suspect: bool,
    /// Index and term of the durable entries that recovery has removed, until the replica votes again.
    lost: BTreeSet<(u64, u64)>,
}

/// The durable log of all groups of one machine.
#[derive(Clone, Debug, Default)]
pub struct Shadow {
    groups: BTreeMap<ShardId, Group>,
    /// The last state of each removed replica.
    removed: Vec<(ShardId, Group)>,
    journal: Vec<Durable>,
    purges: u64,
}

impl Group {
    fn holds(&self, index: u64, term: u64) -> bool {
        Some(index) <= self.purged || self.entries.get(&index) == Some(&term)
    }

    fn has_held(&self, index: u64, term: u64) -> bool {
        self.holds(index, term) || self.lost.contains(&(index, term))
    }
}

impl Shadow {
    /// Decodes synced bytes. Returns whether they consisted of whole batches.
    pub fn write(&mut self, bytes: &[u8]) -> bool {
        let (records, whole) = batch_records(bytes);
        for (shard, record) in records {
            self.record(shard, record);
        }
        whole
    }

    fn record(&mut self, shard: ShardId, record: LogRecord) {
        let group = self.groups.entry(shard).or_default();

        // A truncation directly after a `Suspect` record counts its entries as lost.
        let is_suspect = matches!(record, LogRecord::Suspect { .. });
        let follows_suspect = std::mem::replace(&mut group.follows_suspect, is_suspect);
        match record {
            LogRecord::Entry(LogEntry { position: LogPosition { term, index }, kind, payload }) => {
                group.entries.insert(index, term);
                let hash = stable_hash(&payload) ^ u64::from(kind.0);
                self.journal.push(Durable { shard, index, term, hash });
            }
            LogRecord::Truncate { from } => {
                let cut = group.entries.split_off(&from);
                group.has_lost = group.has_lost.map(|has_lost| has_lost || !cut.is_empty());
                if follows_suspect {
                    group.lost.extend(cut);
                }
            }
            LogRecord::Purge { up_to: LogPosition { index, .. } } => {
                // The log may repeat a purge record. Count only new purges.
                self.purges += u64::from(group.purged < Some(index));
                group.purged = group.purged.max(Some(index));
                group.entries = group.entries.split_off(&(index + 1));
            }
            LogRecord::Vote(bytes) => {
                if let Ok(ballot) = Ballot::from_bytes(&bytes)
                    && group.vote.is_none_or(|old| old.term <= ballot.term)
                {
                    group.vote = Some(ballot);
                }
            }
            LogRecord::GroupRemoved => self.removed.push((shard, std::mem::take(group))),
            LogRecord::Suspect { .. } => group.has_lost = group.has_lost.or(Some(false)),
            LogRecord::Trusted { .. } => {
                group.has_lost = None;
                group.lost.clear();
            }
            LogRecord::NodeMeta { .. } | LogRecord::Committed(_) => {}
        }
    }

    /// Returns whether the entry survives a power failure, either in the log or in a flushed state that covers
    /// it.
    pub fn holds(&self, shard: ShardId, index: u64, term: u64) -> bool {
        self.groups.get(&shard).is_some_and(|group| group.holds(index, term))
    }

    /// As [`Self::holds`], but removed replicas count too, and so do entries lost to damage while the replica does
    /// not vote. Their last acknowledgement may still be on its way.
    pub fn has_held(&self, shard: ShardId, index: u64, term: u64) -> bool {
        self.groups.get(&shard).is_some_and(|group| group.has_held(index, term))
            || self.removed.iter().any(|(of, group)| *of == shard && group.has_held(index, term))
    }

    /// Whether the recovery of the running process has removed entries that were durable. [`Self::holds`] lacks them.
    pub fn has_lost_entries(&self, shard: ShardId) -> bool {
        self.groups.get(&shard).is_some_and(|group| group.has_lost == Some(true))
    }

    /// Drops the losses of the last process.
    pub(crate) fn begin_process(&mut self) {
        self.groups.values_mut().for_each(|group| group.has_lost = None);
    }

    /// Returns the number of purges. It changes whenever [`Self::purged`] does.
    pub fn purges(&self) -> u64 {
        self.purges
    }

    /// Returns the last purged index of each group.
    pub fn purged(&self) -> impl Iterator<Item = (ShardId, u64)> {
        self.groups.iter().filter_map(|(shard, group)| Some((*shard, group.purged?)))
    }

    /// Returns the newest durable vote of a group.
    pub fn vote(&self, shard: ShardId) -> Option<Ballot> {
        self.groups.get(&shard)?.vote
    }

    /// Returns all entries that ever became durable, in that order.
    pub fn journal(&self) -> &[Durable] {
        &self.journal
    }
}

impl Shadow {
    /// Creates a shadow with the given entries, for the unit tests of checkers.
    pub fn of(entries: &[Durable]) -> Self {
        let mut shadow = Self::default();
        for entry in entries {
            let group = shadow.groups.entry(entry.shard).or_default();
            group.entries.insert(entry.index, entry.term);
            shadow.journal.push(*entry);
        }
        shadow
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use shardforge_core::base::id::NodeId;
    use shardforge_core::storage::log::EntryKind;

    use super::*;

    const S: ShardId = ShardId(1);

    fn entry(term: u64, index: u64) -> LogRecord {
        let position = LogPosition { term, index };
        let payload = Bytes::from_static(b"x");
        LogRecord::Entry(LogEntry { position, kind: EntryKind::COMMAND, payload })
    }

    #[test]
    fn it_follows_truncations_purges_and_votes() {
        let mut shadow = Shadow::default();
        for record in [entry(1, 1), entry(1, 2), entry(1, 3)] {
            shadow.record(S, record);
        }
        shadow.record(S, LogRecord::Truncate { from: 2 });
        assert!(shadow.holds(S, 1, 1) && !shadow.holds(S, 2, 1));
        shadow.record(S, entry(2, 2));
        assert!(shadow.holds(S, 2, 2) && !shadow.holds(S, 2, 1));
        shadow.record(S, LogRecord::Purge { up_to: LogPosition { term: 2, index: 2 } });
        assert!(shadow.holds(S, 1, 1) && !shadow.holds(S, 3, 2));
        let vote = |term| Ballot { term, node: NodeId::machine(1), committed: false };
        shadow.record(S, LogRecord::Vote(vote(3).to_bytes()));
        shadow.record(S, LogRecord::Vote(vote(2).to_bytes()));
        assert_eq!(shadow.vote(S), Some(vote(3)));
        assert_eq!(shadow.vote(ShardId(2)), None);
    }

    /// Seed 10002378: a paused leader reads an acknowledgement after the follower's log was damaged.
    #[test]
    fn an_entry_lost_to_damage_counts_until_the_replica_votes_again() {
        let mut shadow = Shadow::default();
        let suspect = LogRecord::Suspect { damaged: true, vote_lost: false, lost_to: None };
        let cut = |from| LogRecord::Truncate { from };
        for record in [entry(1, 1), entry(1, 2), suspect, cut(2), cut(1)] {
            shadow.record(S, record);
        }
        shadow.begin_process();
        assert!(shadow.has_held(S, 2, 1) && !shadow.holds(S, 2, 1));
        assert!(!shadow.has_held(S, 1, 1), "a leader has removed it");
        assert!(!shadow.has_held(S, 3, 1), "it was never durable");
        shadow.record(S, LogRecord::Trusted { last: None });
        assert!(!shadow.has_held(S, 2, 1));
    }
}
