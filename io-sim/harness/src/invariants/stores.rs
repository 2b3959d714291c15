//! Compares the whole store, the replicated state and the caches of a replica with the model.
//!
//! So a wrong row is found although no client reads it. Each function adds the versions that it has passed to `cost`.

use shardforge_core::base::key::Span;
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::replica::machine::Machine;
use shardforge_core::replica::replica::Replica;
use shardforge_core::storage::memory::{MapCursor, MemoryStore};
use shardforge_core::storage::port::Family;
use shardforge_core::storage::versioned::{Cursor, Readable, split_physical};

use super::model::{
    Fate, Model, Shard, Verdict, Written, ensure, header_of, is_row, place_of, shown,
};

/// A comparison of so many bytes costs as much as a version.
const BYTES_PER_VERSION: usize = 512;

pub(super) fn applied_index(machine: &Machine) -> u64 {
    machine.applied_position().map_or(0, |at| at.index)
}

/// The versions of one family of a store, without markers and without the rows that a child has yet to trim.
struct Stored<'a> {
    cursor: MapCursor<'a>,
    machine: &'a Machine,
}

impl Stored<'_> {
    fn peek(&mut self) -> Option<(&[u8], Timestamp)> {
        let hashes = self.machine.untrimmed_hashes();
        while !is_row(self.cursor.key()?)
            || hashes.is_some_and(|hashes| !hashes.contains(header_of(&self.cursor.value()).hash))
        {
            self.cursor.next();
        }
        split_physical(self.cursor.key()?)
    }

    /// Passes the versions of the next key. The store may lack only those that no reader above its threshold finds.
    fn check_key(&mut self, key: &[u8], versions: &[Written], cost: &mut usize) -> Verdict {
        let applied = applied_index(self.machine);
        let threshold = self.machine.threshold();
        // Whether the store has the newest version up to the threshold, once that is passed.
        let mut has_base = None;
        for version in versions.iter().rev() {
            *cost += 1 + version.value.len() / BYTES_PER_VERSION;
            // The rows of a bulk load may become durable before their applied position.
            let is_early = version.fate == Fate::Loaded && applied < version.added;
            let is_next =
                self.peek() == Some((key, version.at)) && self.cursor.value() == version.value;
            if is_early && is_next {
                self.cursor.next();
                return self.check_key(
                    key,
                    &versions[..versions.partition_point(|older| older.at < version.at)],
                    cost,
                );
            } else if !version.is_stored(applied) {
                continue;
            } else if is_next {
                self.cursor.next();
            }
            let is_right = match has_base {
                None => is_next || version.at <= threshold && !version.is_live(),
                Some(has_base) => has_base || !is_next,
            };
            let what = if is_next { "has the deleted" } else { "lacks the" };
            ensure!(
                is_right,
                StoredState,
                "at index {applied} and threshold {threshold} the store {what} {version:?} of {}",
                shown(key)
            );
            has_base = has_base.or((version.at <= threshold).then_some(is_next));
        }
        self.check_passed(Some(key))
    }

    /// Checks that no version is left up to a key, or none at all.
    fn check_passed(&mut self, last: Option<&[u8]>) -> Verdict {
        let extra = self.peek().filter(|(key, _)| last.is_none_or(|last| *key <= last));
        ensure!(
            extra.is_none(),
            StoredState,
            "the log does not explain the stored {:?}",
            extra.map(|(key, at)| (shown(key), at))
        );
        Ok(())
    }
}

impl Shard {
    /// Checks a store. `machine` is the state that a restart would load from it.
    pub(super) fn check_store(
        &self,
        store: &MemoryStore,
        machine: &Machine,
        cost: &mut usize,
    ) -> Verdict {
        // A new replica of a child is empty until it gets a snapshot.
        let rows = self.rows.iter().take_while(|_| machine.applied_position().is_some());
        let mut families = [Family::Data, Family::Index]
            .map(|family| Stored { cursor: store.cursor(family), machine });
        families.iter_mut().for_each(|family| family.cursor.seek(&[]));
        for (key, versions) in rows {
            families[usize::from(place_of(key) as u32 != 0)].check_key(key, versions, cost)?;
        }
        for (table, version) in
            self.fences.iter().filter(|_| applied_index(machine) == self.applied)
        {
            ensure!(
                machine.fence(*table) == *version || self.removed_fences.contains(table),
                StoredState,
                "the fence of {table} is not {version}"
            );
        }
        families.iter_mut().try_for_each(|family| family.check_passed(None))
    }
}

impl Model {
    /// Checks each entry of the row cache. Scans each cached span at the newest timestamp, and just before its last changes.
    pub(super) fn check_caches(&self, replica: &Replica, cost: &mut usize) -> Verdict {
        let shard = &self.shards[&replica.shard()];
        let cache = replica.row_cache();
        let applied = applied_index(replica.machine());

        // Each entry of the row cache must describe the newest stored version of its key.
        for (key, cached) in cache.entries().filter(|(key, _)| self.covers(key)) {
            *cost += 4;
            // A commit may be below an aborted batch that is not purged yet.
            let counts = |version: &&Written| {
                version.is_stored(applied)
                    && (version.fate != Fate::Aborted || applied < version.decided)
            };
            let newest = shard.versions(key).iter().rfind(counts);
            let is_right = match cached.at {
                None => shard.is_void(newest),
                Some(at) => newest
                    .is_some_and(|version| (version.at, version.is_live()) == (at, cached.live)),
            };
            ensure!(
                is_right,
                Caches,
                "the row cache has {cached:?} for {}, not {newest:?}",
                shown(key)
            );
        }

        // Each cached span must return the same rows as the model.
        for span in cache.ranges().spans().filter(|span| self.covers(&span.start.0)) {
            let before_last = |is_live| {
                let newest = shard.within(&span).filter_map(|(_, versions)| versions.last());
                newest
                    .filter(|version| version.is_live() == is_live)
                    .map(|version| version.at.previous())
                    .max()
            };
            let times = [Some(self.oracle_limit), before_last(true), before_last(false)];
            for at in times.into_iter().flatten().filter(|at| shard.threshold < *at) {
                *cost += 8 + shard.within(&span).count();
                check_span(shard, replica, &span, at)?;
            }
        }
        Ok(())
    }
}

fn check_span(shard: &Shard, replica: &Replica, span: &Span, at: Timestamp) -> Verdict {
    let applied = applied_index(replica.machine());
    let reverse = applied.is_multiple_of(2);
    let Some((mut rows, rest)) = replica.scan_caches(span, at, reverse) else { return Ok(()) };
    if reverse {
        rows.reverse();
    }
    let span = span.scanned(rest.as_ref(), reverse);
    let wanted = shard.within(&span).filter_map(|(key, versions)| {
        let version =
            versions.iter().rfind(|version| version.at <= at && version.is_stored(applied))?;
        version.is_live().then_some((key, version.at, &version.value))
    });
    let is_right =
        wanted.eq(rows.iter().map(|(key, version)| (key, version.timestamp, &version.value)));
    ensure!(is_right, Caches, "the range cache has {} wrong rows for {span:?} at {at}", rows.len());
    Ok(())
}
