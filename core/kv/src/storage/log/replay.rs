//! Replay: applies the records of a log in order, to recover the state of every group.
//!
//! Unreadable records may have replaced earlier entries. So an entry from before them is joined to a later one only if both
//! have the same term, which proves that one leader wrote both. Otherwise the log of the group ends before the later one.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::entry::{LogEntry, LogPosition};
use super::format::{Body, FoundRecord};
use super::record::{KIND_ENTRY, KIND_META, KIND_VOTE, LogRecord, NODE, RecordFields};
use super::usage::Usage;
use super::votes::{States, VoteCopy};
use shardforge_base::id::ShardId;

/// Whether a group's recovered state is complete.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Trust {
    /// All durable data is there.
    #[default]
    Whole,
    /// Entries that may have been durable were removed with a torn tail. The group must not vote until it has
    /// recovered them (see `raft::survey`). Then append [`LogRecord::Trusted`].
    Torn {
        /// The highest lost index, if it is known.
        lost_to: Option<u64>,
        /// Whether the vote may be older than the last one given.
        vote_lost: bool,
    },
    /// Durable entries are lost. The group must not vote until it has recovered them from its peers. Then
    /// append [`LogRecord::Trusted`].
    Damaged {
        /// The highest lost index, if it is known.
        lost_to: Option<u64>,
        /// Whether both copies of the vote are damaged. The node must then be replaced under a new id.
        vote_lost: bool,
    },
}

/// Recovered state of a group.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct RecoveredGroup {
    /// The newest vote.
    pub vote: Option<Bytes>,
    /// Position of the last purged entry.
    pub purged: Option<LogPosition>,
    /// The entries after `purged`, or from index 0, without gaps.
    pub entries: Vec<LogEntry>,
    /// Whether this state is complete.
    pub trust: Trust,
    /// The last entry that was recorded as committed.
    pub committed: Option<LogPosition>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Suspicion {
    damaged: bool,
    vote_lost: bool,
    lost_to: Option<u64>,
}

#[derive(Debug, Default)]
struct Group {
    /// The entries by index, each with the value of `holes` when it was first read.
    entries: BTreeMap<u64, (LogEntry, u64)>,
    /// How often unreadable records were found.
    holes: u64,
    /// Whether a recovery has reported damage after the last hole.
    is_recovered: bool,
    /// The indexes from which the log was written again after such a recovery, with the value of `holes`. Raft has compared
    /// the entries before them with those of the leader. The index after the entry of a valid `Trusted` record counts too.
    matched: BTreeSet<(u64, u64)>,
    /// Indexes of entries with a broken payload that were not written again.
    lost: BTreeSet<u64>,
    purged: Option<LogPosition>,
    committed: Option<LogPosition>,
    suspicion: Option<Suspicion>,
    /// The entry of a `Trusted` record, if the replay has not reached it and has found no damage since. Its segment may have
    /// been deleted. A later record then purges or repeats it.
    unconfirmed: Option<LogPosition>,
    /// Whether a `Trusted` record follows all damage so far. Later copies of entries are then those of a complete log.
    has_valid_copies: bool,
    /// Whether a vote of this group may have been in a broken record.
    vote_in_doubt: bool,
}

/// The copies of the vote file.
pub(super) struct Copies {
    /// The newest undamaged copy.
    pub(super) best: Option<VoteCopy>,
    /// Number of broken copies.
    pub(super) broken: usize,
}

/// State of a replay.
#[derive(Debug, Default)]
pub(super) struct Replay {
    groups: BTreeMap<ShardId, Group>,
    removed: BTreeMap<ShardId, u64>,
    pub(super) states: States,
    pub(super) usage: Usage,
    pub(super) damage_found: bool,
    /// The incarnation of the log in which unreadable records were found. They may belong to any group that
    /// appears before the next incarnation. The checkpoint of the next one lists the groups that may lack data.
    blind_in: Option<u64>,
    life: u64,
    /// Whether the unreadable records may include a vote.
    blind_to_votes: bool,
}

impl Replay {
    /// Applies the records of a batch, which may be broken.
    /// `incarnation` is that of the log that has written it. `has_votes` is as in `blind_damage`.
    pub(super) fn apply(&mut self, segment: u64, incarnation: u64, body: Body, has_votes: bool) {
        self.life = incarnation;
        for found in body.records {
            match found {
                FoundRecord::Record(group, record, number) => {
                    self.record(segment, group, record, number);
                }
                FoundRecord::Spoiled(group, fields) => self.spoiled(group, fields, has_votes),
                FoundRecord::Illegible => self.blind_damage(incarnation, has_votes),
            }
        }
    }

    /// Handles the loss of durable records whose groups are unknown. All groups found so far may lack data, and
    /// those that first appear in the same incarnation of the log too.
    ///
    /// `has_votes`: the records may include a vote that the good copy of the vote file lacks.
    pub(super) fn blind_damage(&mut self, life: u64, has_votes: bool) {
        self.blind_to_votes |= has_votes;
        self.damage_found = true;
        self.blind_in = Some(life);
        for group in self.groups.values_mut() {
            group.suspect(true, None);
            group.vote_in_doubt |= has_votes;
            group.holes += 1;
            group.is_recovered = false;
        }
    }

    /// Adds the groups that have a vote in a copy of the vote file.
    pub(super) fn meet(&mut self, copy: &VoteCopy) {
        for (id, _, _) in copy.states.votes() {
            self.group(id);
        }
    }

    /// Handles the removal of batches above the mark. `groups` contains the affected groups with their highest
    /// lost index, or is `None` if they are unknown.
    pub(super) fn torn(&mut self, groups: Option<&BTreeMap<ShardId, Option<u64>>>) {
        for (id, group) in &mut self.groups {
            match groups {
                None => group.suspect(false, None),
                Some(groups) => {
                    if let Some(lost_to) = groups.get(id) {
                        group.suspect(false, *lost_to);
                    }
                }
            }
        }
        for (id, lost_to) in groups.into_iter().flatten() {
            if *id != NODE {
                self.groups.entry(*id).or_default().suspect(false, *lost_to);
            }
        }
    }

    /// Returns the state of a group, which is created if necessary.
    /// A new group counts as damaged if this incarnation has unreadable records, because they may have been its first ones.
    fn group(&mut self, id: ShardId) -> &mut Group {
        let blind = self.blind_in == Some(self.life);
        self.groups.entry(id).or_insert_with(|| {
            let mut group = Group::default();
            if blind {
                group.suspect(true, None);
                group.vote_in_doubt = self.blind_to_votes;
            }
            group
        })
    }

    /// The highest number of a removal.
    pub(super) fn number_max(&self) -> u64 {
        self.removed.values().copied().max().unwrap_or(0)
    }

    /// Applies one undamaged record from `segment` to the group `id`.
    /// `number` orders votes, node records and removals against the vote file: the higher one is newer. It is 0 for other records.
    fn record(&mut self, segment: u64, id: ShardId, record: LogRecord, number: u64) {
        self.usage.note(segment, id, &record);
        if let LogRecord::NodeMeta { key, bytes } = record {
            self.states.offer((NODE, key), number, bytes);
            return;
        }
        if record == LogRecord::GroupRemoved {
            self.groups.remove(&id);
            self.removed.insert(id, number);
            self.states.remove(id, number);
            return;
        }
        // Whether a `Trusted` record is valid only if the replayed entries end at its position.
        // Without unreadable records, entries are missing only if their segment was deleted after a later purge.
        let checks_end = self.blind_in.is_some();
        let group = self.group(id);
        match record {
            LogRecord::Entry(entry)
                if group.purged.is_some_and(|purged| entry.position.index <= purged.index) => {}
            LogRecord::Entry(entry) => {
                let index = entry.position.index;
                group.remove_replaced(entry.position);
                group.confirm_if(|last| last == entry.position);
                group.lost.remove(&index);
                // A hole is a place in the log with unreadable records. `contiguous` compares the counts to find one between entries.
                // An entry that is written again keeps its count, because a mere copy does not show that it is still valid.
                // A copy after a `Trusted` record shows that, so a new term may follow it.
                let holes = group.entries.get(&index).map_or(group.holes, |(_, holes)| *holes);
                if group.has_valid_copies && holes < group.holes {
                    group.matched.insert((index.saturating_add(1), group.holes));
                }
                group.entries.insert(index, (entry, holes));
            }
            LogRecord::Truncate { from } => {
                group.entries.split_off(&from);
                group.lost.split_off(&from);
                // After a recovery from damage, Raft continues the log at `from`. `contiguous` must accept a new term there.
                group.matched.extend(group.is_recovered.then_some((from, group.holes)));
            }
            LogRecord::Purge { up_to } => {
                group.purge(up_to);
                group.confirm_if(|last| last.index <= up_to.index);
            }
            LogRecord::Committed(at) => group.committed = Some(at),
            LogRecord::Vote(bytes) => {
                group.vote_in_doubt = false;
                self.states.offer((id, 0), number, bytes);
            }
            LogRecord::Suspect { damaged, vote_lost, lost_to } => {
                group.suspect(damaged, lost_to);
                group.is_recovered |= damaged;
                if let Some(s) = &mut group.suspicion {
                    s.vote_lost |= vote_lost;
                }
            }
            // Earlier records may have been damaged after this one was written. If they held the last entries, no gap shows it.
            LogRecord::Trusted { last: Some(last) } if checks_end && group.last() != Some(last) => {
                group.suspect(true, Some(last.index));
                let is_short = group.last().is_none_or(|known| known.index < last.index);
                group.unconfirmed = is_short.then_some(last);
                group.has_valid_copies = true;
            }
            LogRecord::Trusted { last } => group.confirm(last),
            LogRecord::NodeMeta { .. } | LogRecord::GroupRemoved => {}
        }
    }

    /// Handles a durable record whose payload is damaged, but whose group and kind are readable. `has_votes` is as in `blind_damage`.
    fn spoiled(&mut self, id: ShardId, fields: RecordFields, has_votes: bool) {
        self.damage_found = true;
        if let Some(group) = self.groups.get_mut(&id) {
            group.unconfirmed = None;
        }
        match fields.kind {
            KIND_ENTRY => {
                let group = self.group(id);
                group.entries.remove(&fields.index);
                group.lost.insert(fields.index);
            }
            KIND_VOTE => self.group(id).vote_in_doubt |= has_votes,
            // The vote file contains a second copy.
            KIND_META => {}
            _ => self.blind_damage(self.life, has_votes),
        }
    }

    /// Adds the states of the vote file, and returns the recovered groups.
    pub(super) fn finish(&mut self, copies: &Copies) -> BTreeMap<ShardId, RecoveredGroup> {
        // Merge the states of the vote file, except those from before the removal of their group.
        for (key, (number, bytes)) in copies.best.iter().flat_map(|c| &c.states.0) {
            if self.removed.get(&key.0).is_some_and(|removal| number < removal) {
                continue;
            }
            self.states.offer(*key, *number, bytes.clone());
            if key.0 != NODE {
                self.group(key.0);
            }
        }
        let mut recovered = BTreeMap::new();
        for (id, mut group) in std::mem::take(&mut self.groups) {
            let vote = self.states.0.get(&(id, 0)).map(|(_, bytes)| bytes.clone());
            // A group is suspect if it has lost entries, or if its entries have a gap.
            let (entries, cut) = group.contiguous();
            if !group.lost.is_empty() || cut.is_some() {
                let lost_to = group.lost.last().copied().max(cut);
                group.suspect(true, lost_to);
            }
            // A vote in a broken record counts as lost unless the vote file is intact.
            if group.vote_in_doubt && (copies.best.is_none() || 0 < copies.broken) {
                group.suspect(true, None);
                if let Some(s) = &mut group.suspicion {
                    s.vote_lost = true;
                }
            }
            if copies.best.is_none() && 1 < copies.broken {
                // If no records of the group are lost, the log alone contains its newest vote.
                if let Some(s) = &mut group.suspicion {
                    s.vote_lost = true;
                }
            }
            let used = self.usage.groups.entry(id).or_default();
            used.suspect = group.suspicion.map(|s| LogRecord::Suspect {
                damaged: s.damaged,
                vote_lost: s.vote_lost,
                lost_to: s.lost_to,
            });
            recovered.insert(
                id,
                RecoveredGroup {
                    vote,
                    purged: group.purged,
                    entries,
                    trust: group.trust(),
                    committed: group.committed,
                },
            );
        }
        recovered
    }
}

impl Group {
    /// Records that the group may lack data. `damaged` is `true` for a loss of durable records, and `false` for a torn tail.
    /// `lost_to` is the highest lost index, if it is known.
    fn suspect(&mut self, damaged: bool, lost_to: Option<u64>) {
        let s = self.suspicion.get_or_insert_default();
        s.damaged |= damaged;
        s.lost_to = s.lost_to.max(lost_to);
        self.unconfirmed = None;
        self.has_valid_copies = false;
    }

    /// Applies a valid `Trusted` record. The log ended with `last` after all holes so far, so none of them has replaced it.
    fn confirm(&mut self, last: Option<LogPosition>) {
        self.matched.extend(last.map(|last| (last.index.saturating_add(1), self.holes)));
        self.suspicion = None;
        self.unconfirmed = None;
        self.has_valid_copies = true;
        self.vote_in_doubt = false;
    }

    /// Applies the `Trusted` record whose entry was missing, if `is_present` holds for that entry now.
    fn confirm_if(&mut self, is_present: impl FnOnce(LogPosition) -> bool) {
        if let Some(last) = self.unconfirmed.filter(|last| is_present(*last)) {
            self.confirm(Some(last));
        }
    }

    /// The position of the highest entry, or else of the last purged one.
    fn last(&self) -> Option<LogPosition> {
        self.entries.values().next_back().map(|(entry, _)| entry.position).or(self.purged)
    }

    /// Repeats an unreadable truncation, if `position` contradicts an entry from before a hole.
    fn remove_replaced(&mut self, position: LogPosition) {
        let old = self.entries.get(&position.index);
        if old.is_some_and(|(old, holes)| *holes < self.holes && old.position != position) {
            self.entries
                .retain(|index, (_, holes)| *index < position.index || *holes == self.holes);
        }
    }

    fn purge(&mut self, up_to: LogPosition) {
        if self.purged.is_some_and(|have| up_to.index < have.index) {
            return;
        }
        self.remove_replaced(up_to);
        self.purged = Some(up_to);
        let next = up_to.index.saturating_add(1);
        self.entries = self.entries.split_off(&next);
        self.lost = self.lost.split_off(&next);
    }

    /// The entries up to the first gap, and the highest index after it, if there is a gap.
    fn contiguous(&mut self) -> (Vec<LogEntry>, Option<u64>) {
        let last = self.entries.keys().next_back().copied();
        let mut next = self.purged.map_or(0, |purged| purged.index.saturating_add(1));
        let mut entries = Vec::with_capacity(self.entries.len());
        let mut previous = None;
        for (index, (entry, holes)) in std::mem::take(&mut self.entries) {
            let term = entry.position.term;
            // A new term across a hole counts as a gap, because the unreadable records may have replaced the previous entry.
            let is_doubtful = previous.replace((term, holes)).is_some_and(|before| {
                before.0 != term && before.1 < holes && !self.matched.contains(&(index, holes))
            });
            if index != next || is_doubtful {
                return (entries, last);
            }
            entries.push(entry);
            next = next.saturating_add(1);
        }
        (entries, None)
    }

    fn trust(&self) -> Trust {
        match self.suspicion {
            None => Trust::Whole,
            Some(Suspicion { damaged: true, vote_lost, lost_to }) => {
                Trust::Damaged { lost_to, vote_lost }
            }
            Some(Suspicion { damaged: false, vote_lost, lost_to }) => {
                Trust::Torn { lost_to, vote_lost }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::log::EntryKind;

    fn entry(term: u64, index: u64) -> LogRecord {
        let position = LogPosition { term, index };
        LogRecord::Entry(LogEntry { position, kind: EntryKind::MEMBERSHIP, payload: Bytes::new() })
    }

    /// Replays three entries of term 1, unreadable records, and `later`.
    fn after_hole(later: &[LogRecord]) -> RecoveredGroup {
        let mut replay = Replay::default();
        let shard = ShardId(1);
        (0..3).for_each(|index| replay.record(1, shard, entry(1, index), 0));
        replay.blind_damage(0, false);
        later.iter().for_each(|record| replay.record(1, shard, record.clone(), 0));
        replay.finish(&Copies { best: None, broken: 0 })[&shard].clone()
    }

    fn terms_after_hole(later: &[LogRecord]) -> Vec<u64> {
        after_hole(later).entries.iter().map(|entry| entry.position.term).collect()
    }

    #[test]
    fn trust_does_not_cover_the_later_loss_of_the_last_entries() {
        let trust = |term, index| {
            after_hole(&[LogRecord::Trusted { last: Some(LogPosition { term, index }) }]).trust
        };
        assert_eq!(trust(1, 2), Trust::Whole);
        assert_eq!(trust(1, 3), Trust::Damaged { lost_to: Some(3), vote_lost: false });
        assert_eq!(trust(2, 2), Trust::Damaged { lost_to: Some(2), vote_lost: false });
        assert_eq!(after_hole(&[LogRecord::Trusted { last: None }]).trust, Trust::Whole);
    }

    #[test]
    fn trust_holds_after_the_segment_of_its_entries_was_deleted() {
        let mut replay = Replay::default();
        let up_to = LogPosition { term: 1, index: 8 };
        let suspect = LogRecord::Suspect { damaged: false, vote_lost: false, lost_to: None };
        let all = [suspect, LogRecord::Trusted { last: Some(up_to) }, LogRecord::Purge { up_to }];
        all.into_iter().for_each(|record| replay.record(2, ShardId(1), record, 0));
        let groups = replay.finish(&Copies { best: None, broken: 0 });
        assert_eq!(groups[&ShardId(1)].trust, Trust::Whole);
    }

    #[test]
    fn an_unreadable_truncation_does_not_join_the_logs_of_two_leaders() {
        assert_eq!(terms_after_hole(&[entry(1, 3), entry(2, 4)]), [1, 1, 1, 1, 2]);
        assert_eq!(terms_after_hole(&[entry(2, 3), entry(2, 4)]), [1, 1, 1]);
        assert_eq!(terms_after_hole(&[entry(2, 0)]), [2]);
        let up_to = LogPosition { term: 2, index: 1 };
        assert!(terms_after_hole(&[LogRecord::Purge { up_to }]).is_empty());
    }

    #[test]
    fn a_new_term_can_follow_the_entry_that_was_trusted_after_a_hole() {
        let trusted = |term| LogRecord::Trusted { last: Some(LogPosition { term, index: 2 }) };
        let group = after_hole(&[trusted(1), entry(3, 3)]);
        assert_eq!((group.entries.len(), group.trust), (4, Trust::Whole));
        assert_eq!(terms_after_hole(&[trusted(2), entry(3, 3)]), [1, 1, 1]);
    }

    #[test]
    fn a_trusted_entry_of_a_deleted_segment_counts_when_it_is_repeated_or_purged() {
        let last = LogPosition { term: 1, index: 4 };
        let trust = |later: &[LogRecord]| {
            after_hole(&[&[LogRecord::Trusted { last: Some(last) }], later].concat()).trust
        };
        assert_eq!(trust(&[entry(1, 5), entry(1, 3), entry(1, 4)]), Trust::Whole);
        assert_eq!(trust(&[LogRecord::Purge { up_to: last }]), Trust::Whole);

        let suspect = LogRecord::Suspect { damaged: true, vote_lost: false, lost_to: None };
        for later in [
            &[entry(1, 3)][..],
            &[entry(1, 4)],
            &[entry(1, 3), entry(2, 4)],
            &[LogRecord::Purge { up_to: LogPosition { index: 3, ..last } }],
            &[suspect, entry(1, 3), entry(1, 4)],
        ] {
            assert_ne!(trust(later), Trust::Whole, "{later:?}");
        }
    }

    #[test]
    fn a_new_term_can_follow_an_entry_that_was_copied_after_the_recovery() {
        let trusted = || LogRecord::Trusted { last: Some(LogPosition { term: 2, index: 3 }) };
        assert_eq!(after_hole(&[trusted(), entry(1, 2), entry(2, 3)]).trust, Trust::Whole);
        assert_eq!(terms_after_hole(&[trusted(), entry(2, 3)]), [1, 1, 1]);
        assert_eq!(terms_after_hole(&[entry(1, 2), trusted(), entry(2, 3)]), [1, 1, 1]);
    }

    #[test]
    fn entries_that_were_received_again_survive_the_next_start() {
        let suspect = LogRecord::Suspect { damaged: true, vote_lost: false, lost_to: None };
        let later = [entry(2, 3), suspect, LogRecord::Truncate { from: 3 }, entry(2, 3)];
        assert_eq!(terms_after_hole(&later), [1, 1, 1, 2]);
    }
}
