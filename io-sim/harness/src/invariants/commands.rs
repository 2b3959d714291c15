//! Applies each log entry to the model once, and checks that its leader was allowed to propose it.

use std::collections::BTreeMap;

use bytes::Bytes;
use shardforge_core::base::format::ClusterVersion;
use shardforge_core::base::id::{ShardId, TxnId};
use shardforge_core::base::key::{Key, Span};
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::mvcc::load;
use shardforge_core::raft::{ApplyAnswer, ApplyEntry, ApplyPayload};
use shardforge_core::replica::command::{Command, Part, VersionWrite};
use shardforge_core::replica::machine::Machine;
use shardforge_core::replica::spill::{Marker, SpillChange, SpillPhase};
use shardforge_core::storage::packed::PackedPairs;

use super::model::{
    Attempt, Fate, Model, Place, Shard, Verdict, Written, ensure, header_of, is_row, place_of,
    table_of,
};
use crate::finding::Violation;

type Pairs = Vec<(Key, Bytes)>;

fn pairs(writes: Vec<VersionWrite>) -> Pairs {
    writes.into_iter().map(|write| (write.key, write.value)).collect()
}

fn unpacked(rows: &PackedPairs) -> Pairs {
    load::rows(rows).map(|(key, value)| (Key(rows.share(key)), rows.share(value))).collect()
}

impl Shard {
    /// Adds versions, and returns their keys without markers.
    fn write(
        &mut self,
        txn: TxnId,
        at: Timestamp,
        fate: Fate,
        rows: Pairs,
    ) -> Result<Vec<Key>, Violation> {
        let index = self.applied;
        let mut keys = Vec::new();
        ensure!(self.threshold < at, OldVersions, "{txn} writes at {at}, below the threshold");
        self.writers.insert(txn, index);
        for (key, value) in rows.into_iter().filter(|(key, _)| is_row(&key.0)) {
            let header = header_of(&value);
            let fence = self.fences.get(&table_of(&key.0));
            ensure!(self.hashes().contains(header.hash), Topology, "{key} has a foreign hash");
            ensure!(
                fate == Fate::Loaded || fence <= Some(&header.schema),
                Fences,
                "{txn} writes {key} under descriptor {}, the fence is {fence:?}",
                header.schema
            );
            let versions = self.rows.entry(key.0.clone()).or_default();
            let end = versions.partition_point(|version| version.at <= at);
            if let Some(same) = versions[..end]
                .last_mut()
                .filter(|version| version.at == at && version.deleted.is_none())
            {
                ensure!(fate == Fate::Loaded, Atomicity, "{txn} writes {key} again: {same:?}");
                same.deleted = Some(index);
            }
            versions.insert(
                end,
                Written { at, value, fate, added: index, decided: index, deleted: None },
            );
            keys.push(key);
        }
        Ok(keys)
    }

    /// Changes the stored versions of keys at a timestamp. `change` also gets the applied index.
    fn update(&mut self, keys: &[Key], at: Timestamp, change: impl Fn(&mut Written, u64)) {
        for key in keys {
            let mut versions = self.rows.get_mut(&key.0).into_iter().flatten();
            if let Some(version) =
                versions.rfind(|version| version.at == at && version.deleted.is_none())
            {
                change(version, self.applied);
            }
        }
    }

    fn decide(&mut self, keys: &[Key], at: Timestamp, fate: Fate) {
        self.update(keys, at, |version, index| (version.fate, version.decided) = (fate, index));
    }

    fn delete(&mut self, keys: &[Key], at: Timestamp) {
        self.update(keys, at, |version, index| version.deleted = Some(index));
    }
}

impl Model {
    /// Takes the entries that a replica has just applied.
    pub(super) fn applied(
        &mut self,
        machine: &Machine,
        entries: &[ApplyEntry],
        answers: &[ApplyAnswer],
    ) -> Verdict {
        let id = machine.shard();

        // Apply the entries that no other replica has applied to the model yet.
        let before = self.shard(id).applied;
        for (entry, answer) in
            entries.iter().zip(answers).filter(|(entry, _)| before < entry.position.index)
        {
            let shard = self.shard(id);
            let position = entry.position;
            shard.applied += 1;
            ensure!(shard.applied == position.index, IndexOrder, "{position} follows a gap");
            match &entry.payload {
                ApplyPayload::Command(bytes) if *answer == ApplyAnswer::Applied => {
                    let Ok(command) = Command::decode(bytes) else { continue };
                    ensure!(
                        command.term == position.term,
                        StateMachineSafety,
                        "{position} is of another term"
                    );
                    // A detached replica cannot detect a repeated closing of its shard, and no proposer uses that answer (seed 16400266).
                    let is_guess = machine
                        .applied_position()
                        .is_none_or(|applied| applied.index < position.index);
                    let closes = matches!(command.parts[..], [Part::Retire(_) | Part::Freeze(_)]);
                    if is_guess && closes && (shard.is_retired || shard.frozen.is_some()) {
                        continue;
                    }
                    command.parts.into_iter().try_for_each(|part| self.apply(id, part))?;
                }
                ApplyPayload::Membership(members) => self.check_members(id, members)?,
                ApplyPayload::Command(_) | ApplyPayload::Blank => {}
            }
        }

        // If the replica is at the same index as the model, compare its intents, its threshold and its records.
        let shard = self.shard(id);
        if machine.applied_position().is_some_and(|at| at.index == shard.applied) {
            let [oldest_intent, wanted] =
                [machine.oldest_prepared(), shard.intents.keys().next().copied()];
            ensure!(
                oldest_intent == wanted,
                StoredState,
                "the oldest intent is {oldest_intent:?}, not {wanted:?}"
            );
            ensure!(shard.threshold <= machine.threshold(), OldVersions, "the threshold falls");
            let kept = machine.oldest_recorded();
            // A merged shard can begin with a threshold above the records of one parent.
            let threshold = machine.threshold();
            ensure!(
                threshold == shard.threshold || kept.is_none_or(|at| threshold < at),
                OldVersions,
                "the threshold {threshold} passes the record at {kept:?}"
            );
            let is_lost = |(_, at): &(_, Timestamp)| {
                kept.is_none_or(|kept| *at < kept)
                    && self.is_committed(*at)
                    && self.attempts[at].shards.contains(&id)
            };
            let lost = self.unsettled().find(is_lost);
            ensure!(lost.is_none(), Atomicity, "no record remains for the unsettled {lost:?}");
        }
        self.raise_threshold(id, machine.threshold())
    }

    fn apply(&mut self, id: ShardId, part: Part) -> Verdict {
        let shard = self.shard(id);
        ensure!(!shard.is_retired, Topology, "a retired shard applies a command");
        match part {
            Part::Commit { txn, at, writes, .. } => {
                self.prepare(id, txn, at, 0, 1, pairs(writes))?;
                self.settle(id, at, true)?;
            }
            Part::Prepare { txn, at, piece, writes, participants } => {
                self.prepare(id, txn, at, piece, participants.len(), pairs(writes))?;
            }
            Part::Settle { at, committed } => self.settle(id, at, committed)?,
            Part::RemoveCommitted { transactions } => {
                let open = self.unsettled().find(|(_, at)| transactions.contains(at));
                ensure!(open.is_none(), Atomicity, "a record is removed, unsettled is {open:?}");
            }
            Part::Ingest { txn, at, rows, .. } => {
                shard.write(txn, at, Fate::Loaded, unpacked(&rows))?;
            }
            Part::Spill { txn, at, change } => self.spill(id, txn, at, change)?,
            Part::PlaceFence { table, version, .. } => {
                let fence = shard.fences.entry(table).or_default();
                *fence = version.max(*fence);
            }
            // The model keeps these fences, because no write may pass them afterwards either.
            Part::RemoveFences(tables) => shard.removed_fences.extend(tables),
            Part::RemovePlace { table, index } => {
                let place = u64::from(table.0) << 32 | u64::from(index.0);
                let Span { start, end } = Span::prefix(place.to_be_bytes().to_vec().into());
                for version in shard.rows.range_mut(start.0..end.0).flat_map(|(_, all)| all) {
                    version.deleted.get_or_insert(shard.applied);
                }
                self.dropped.insert(place);
            }
            Part::OracleLimit(limit) | Part::OraclePeriod(_, limit) => {
                self.oracle_limit = limit.max(self.oracle_limit)
            }
            Part::Topology(record) => self.replace_topology(&record)?,
            Part::UpgradeTest => {
                let version = self.topology.version;
                ensure!(
                    ClusterVersion::TEST <= version,
                    Topology,
                    "version {version} lacks a command"
                );
            }
            Part::Retire(split) => self.split(split)?,
            Part::Freeze(merge) => shard.frozen = Some((merge, shard.applied)),
            Part::Thaw(merge) => {
                shard.frozen.take_if(|(frozen_merge, _)| *frozen_merge == merge);
                ensure!(self.topology.merges.proposed != Some(merge), Topology, "{merge:?} thaws");
            }
            Part::RaiseThreshold { .. } | Part::NodeDead { .. } | Part::Scrub(_) => {}
        }
        Ok(())
    }

    /// Adds one of `count` parts of an attempt.
    fn prepare(
        &mut self,
        id: ShardId,
        txn: TxnId,
        at: Timestamp,
        piece: u32,
        count: usize,
        rows: Pairs,
    ) -> Verdict {
        let shard = self.shard(id);
        ensure!(shard.closed < at, ClosedTimestamps, "{txn} writes at {at}, which is closed");
        let marker = rows.first().and_then(|(key, _)| Marker::of(key));

        // Write the rows as intents.
        let mut keys = shard.write(txn, at, Fate::Intent, rows)?;
        let written = keys.len();
        shard.intents.entry(at).or_default().extend_from_slice(&keys);

        // A marker decides about the spilled batches of its owner. A commit marker also counts their keys as changed.
        if let Some((owner, marker)) = marker {
            let is_known = shard.spills.contains_key(&owner);
            let spill = shard.spills.entry(owner).or_default();
            let is_running =
                is_known && matches!(spill.phase, SpillPhase::Open | SpillPhase::Detached);
            let other = spill.marker.replace((at, marker));
            ensure!(
                is_running && other.is_none(),
                Atomicity,
                "{marker:?} follows the end of {owner}"
            );
            ensure!(spill.last < at, WriteConflicts, "{marker:?} of {owner} is below its batches");
            keys.extend(
                spill.batches.values().flatten().filter(|_| marker == Marker::Commit).cloned(),
            );
        }
        self.add_changes(id, marker.map_or(txn, |(owner, _)| owner), marker.is_some(), at, keys)?;

        // The attempt is committed when all its parts are prepared. A transaction has only one outcome.
        let attempt =
            self.attempts.entry(at).or_insert_with(|| Attempt { txn, ..Attempt::default() });
        ensure!(attempt.txn == txn, Timestamps, "{txn} and {} both write at {at}", attempt.txn);
        attempt.pieces.insert(piece, written);
        attempt.shards.push(id);
        if attempt.pieces.len() == count {
            let earlier = (attempt.is_committed.replace(true), self.outcomes.insert(txn, Some(at)));
            ensure!(
                earlier == (None, None),
                Atomicity,
                "{txn} commits at {at} after the outcome {earlier:?}"
            );
        }
        Ok(())
    }

    /// Records the keys of an attempt. No other transaction may have read one of them at its timestamp or above it.
    ///
    /// A question for an outcome has no reader. It asks for a version at one timestamp, and a marker adds no version to its batches.
    fn add_changes(
        &mut self,
        id: ShardId,
        writer: TxnId,
        is_marker: bool,
        at: Timestamp,
        keys: Vec<Key>,
    ) -> Verdict {
        let mut places = BTreeMap::<Place, BTreeMap<Key, u16>>::new();
        for key in keys {
            // An inherited batch also names the keys of the sibling.
            if let Some(version) = self.shards[&id].versions(&key.0).last() {
                places
                    .entry(place_of(&key.0))
                    .or_default()
                    .insert(key, header_of(&version.value).hash);
            }
        }
        for (place, keys) in places {
            for ((_, read), all) in self.promises.range((place, at)..=(place, Timestamp::MAX)) {
                for promise in all
                    .iter()
                    .filter(|promise| promise.reader.map_or(!is_marker, |reader| reader != writer))
                {
                    let mut inside = keys.range::<Key, _>(&promise.span.start..&promise.span.end);
                    let key = inside.find(|(_, hash)| promise.hashes.contains(**hash));
                    ensure!(
                        key.is_none(),
                        StableReads,
                        "{writer} writes {key:?} at {at}, below a read at {read} of {:?}",
                        promise.reader
                    );
                }
            }
            self.changes.entry((place, at)).or_default().extend(keys);
        }
        Ok(())
    }

    fn settle(&mut self, id: ShardId, at: Timestamp, is_committed: bool) -> Verdict {
        let shard = self.shards.entry(id).or_default();
        let (Some(keys), Some(attempt)) = (shard.intents.remove(&at), self.attempts.get_mut(&at))
        else {
            return Ok(());
        };

        // An attempt that lacks a part at this point is aborted. The entry must have the same outcome.
        let outcome = *attempt.is_committed.get_or_insert(false);
        ensure!(
            outcome == is_committed,
            Atomicity,
            "{} at {at} is settled with {is_committed}, prepared are {:?}",
            attempt.txn,
            attempt.shards
        );
        shard.writers.insert(attempt.txn, shard.applied);
        if is_committed {
            shard.decide(&keys, at, Fate::Committed(at));
        } else {
            shard.decide(&keys, at, Fate::Aborted);
            shard.delete(&keys, at);
        }

        // If the attempt has committed a marker, apply it to the spilled batches of its owner.
        let mut spills = shard.spills.iter_mut();
        let marker = spills.find_map(|(owner, spill)| {
            Some((*owner, spill.marker.take_if(|marker| marker.0 == at)?.1))
        });
        match marker.filter(|_| is_committed) {
            Some((owner, Marker::Commit)) => self.end_spill(id, owner, SpillPhase::Committed(at)),
            Some((owner, Marker::Abort)) => self.end_spill(id, owner, SpillPhase::Aborted),
            Some((owner, Marker::Detach)) => {
                shard.spills.entry(owner).or_default().phase = SpillPhase::Detached;
                Ok(())
            }
            None => Ok(()),
        }
    }

    fn spill(&mut self, id: ShardId, txn: TxnId, at: Timestamp, change: SpillChange) -> Verdict {
        let shard = self.shard(id);

        // Only a purge is allowed after the marker or the end of the transaction.
        if let SpillChange::Purge(keys) = change {
            shard.delete(&keys, at);
            return Ok(());
        }
        let spill = shard.spills.entry(txn).or_default();
        let phase = spill.phase;
        let last = spill.last;
        ensure!(
            phase == SpillPhase::Open && spill.marker.is_none(),
            Atomicity,
            "the batches of {txn} change after its marker or its end: {phase:?}"
        );
        spill.last = at.max(last);

        // Writes and appends yield the rows of a new batch. The other changes return early.
        let rows = match change {
            SpillChange::Write { writes, .. } => pairs(writes),
            SpillChange::Append(_, rows) => {
                let rows = unpacked(&rows);
                for (key, _) in &rows {
                    let newest =
                        shard.versions(&key.0).iter().rfind(|version| version.deleted.is_none());
                    ensure!(
                        shard.is_void(newest),
                        WriteConflicts,
                        "{txn} appends {key} over {newest:?}"
                    );
                }
                rows
            }
            SpillChange::Undo(above) => {
                let undone = spill.batches.extract_if(..=at, |batch, _| above < *batch);
                for (batch, keys) in Vec::from_iter(undone) {
                    shard.decide(&keys, batch, Fate::Aborted);
                }
                shard.writers.insert(txn, shard.applied);
                return Ok(());
            }
            SpillChange::Abort => return self.end_spill(id, txn, SpillPhase::Aborted),
            SpillChange::Guard(_) | SpillChange::Purge(_) => return Ok(()),
        };

        // The batches of a transaction have increasing timestamps.
        ensure!(last < at, Atomicity, "the batch {at} of {txn} follows {last}");
        let keys = shard.write(txn, at, Fate::Pending(txn), rows)?;
        shard.spills.entry(txn).or_default().batches.insert(at, keys);
        Ok(())
    }

    fn end_spill(&mut self, id: ShardId, txn: TxnId, phase: SpillPhase) -> Verdict {
        let shard = self.shard(id);
        shard.writers.insert(txn, shard.applied);
        let spill = shard.spills.entry(txn).or_default();
        spill.phase = phase;
        let (batches, fate) = match phase {
            SpillPhase::Committed(at) => (spill.batches.clone(), Fate::Committed(at)),
            _ => (std::mem::take(&mut spill.batches), Fate::Aborted),
        };
        batches.iter().for_each(|(batch, keys)| shard.decide(keys, *batch, fate));
        if !batches.is_empty() {
            let first = *self.spill_outcomes.entry(txn).or_insert(phase);
            ensure!(first == phase, Atomicity, "{txn} is {phase:?}, in another shard {first:?}");
        }
        Ok(())
    }

    /// Returns the intents of all shards that are not retired.
    fn unsettled(&self) -> impl Iterator<Item = (ShardId, Timestamp)> {
        let present = self.shards.iter().filter(|(_, shard)| !shard.is_retired);
        present.flat_map(|(id, shard)| shard.intents.keys().map(|at| (*id, *at)))
    }

    /// Checks that no transaction needs the versions up to the new threshold of a shard.
    pub(super) fn raise_threshold(&mut self, id: ShardId, threshold: Timestamp) -> Verdict {
        if threshold <= self.shard(id).threshold {
            return Ok(());
        }
        self.shard(id).threshold = threshold;
        ensure!(
            threshold <= self.unused,
            OldVersions,
            "the threshold {threshold} was never unused"
        );
        let is_asked = |at| self.is_committed(at) && self.attempts[&at].shards.contains(&id);
        let open =
            self.unsettled().find(|(of, at)| *at <= threshold && (*of == id || is_asked(*at)));
        ensure!(open.is_none(), OldVersions, "the threshold passes the unsettled {open:?}");
        for (txn, spill) in &self.shards[&id].spills {
            let is_visible = matches!(spill.phase, SpillPhase::Committed(at) if at <= threshold);
            let is_above = spill.batches.keys().all(|batch| threshold < *batch);
            ensure!(is_visible || is_above, OldVersions, "the threshold passes a batch of {txn}");
        }
        Ok(())
    }
}
