//! Old row versions of a replica: counts the writes of each table and index, and selects what the store should clean.
//!
//! A table is cleaned when a fifth of its versions may be old, like PostgreSQL's autovacuum. So the cost of reading it is
//! a few steps for each write. The counts are not replicated and start from zero after a restart.
//!
//! Cleaning has to wait until the shard's threshold has passed the counted writes. `due` is the timestamp that it must
//! reach.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use super::place::PLACE_BYTES;
use super::recent_writes::RecentWrites;
use crate::knob;
use crate::storage::port::{Collection, Family};
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;

/// Writes of a table after which it may be cleaned, however small it is.
pub const DEAD_MIN: u64 = 1_000;

/// The writes of one table or index since it was cleaned.
#[derive(Debug, Default)]
struct Place {
    /// Writes up to `due`.
    counted: u64,
    /// Set when there are enough writes: the timestamp of the last one.
    due: Option<Timestamp>,
    /// Writes after `due`.
    later: u64,
    newest: Timestamp,
    /// Versions that remained after the last cleaning.
    kept: u64,
    /// The newest write of each part of the table, by its first key. Empty unless column blocks were read.
    parts: BTreeMap<Vec<u8>, Timestamp>,
}

impl Place {
    fn written(&mut self, at: Timestamp, count: u64, dead_min: u64) {
        self.newest = self.newest.max(at);
        if self.due.is_some() {
            self.later += count;
            return;
        }
        self.counted += count;
        self.schedule(dead_min);
    }

    fn schedule(&mut self, dead_min: u64) {
        let enough = dead_min.max(self.kept / knob::gc_dead_share()) <= self.counted;
        self.due = enough.then_some(self.newest);
    }

    /// Records that all versions up to `threshold` are being cleaned.
    fn cleaned(&mut self, threshold: Timestamp, dead_min: u64) {
        if self.newest <= threshold {
            (self.counted, self.later, self.due) = (0, 0, None);
        } else if self.due.is_some_and(|due| due <= threshold) {
            self.counted = std::mem::take(&mut self.later);
            self.schedule(dead_min);
        }
    }

    fn part(&mut self, key: &[u8]) -> Option<&mut Timestamp> {
        self.parts
            .range_mut::<[u8], _>((Bound::Unbounded, Bound::Included(key)))
            .next_back()
            .map(|(_, newest)| newest)
    }
}

/// Counts of the old versions of one replica.
#[derive(Debug)]
pub struct DeadVersions {
    dead_min: Cell<u64>,
    places: RefCell<BTreeMap<(Family, u64), Place>>,
    /// Families that must be cleaned as a whole, because of a `VACUUM`.
    whole: RefCell<Vec<Family>>,
    /// The newest write of the places whose counts were evicted.
    evicted: Cell<Timestamp>,
    recent: RefCell<RecentWrites>,
}

impl Default for DeadVersions {
    fn default() -> Self {
        Self {
            dead_min: Cell::new(DEAD_MIN),
            places: RefCell::default(),
            whole: RefCell::default(),
            evicted: Cell::default(),
            recent: RefCell::default(),
        }
    }
}

impl DeadVersions {
    /// Sets the number of writes after which a small table is cleaned, instead of [`DEAD_MIN`].
    pub fn clean_after(&self, writes: u64) {
        self.dead_min.set(writes);
    }

    /// Counts a write. Most writes replace a version, and the others are found to be the only ones.
    pub(super) fn written(&self, family: Family, key: &[u8], at: Timestamp) {
        self.written_many(family, key, at, 1);
    }

    /// Whether a write above `after` may have been applied to the table or index of a key since the counts began.
    pub(super) fn is_written_after(&self, family: Family, key: &[u8], after: Timestamp) -> bool {
        let Some(head) = key.first_chunk::<PLACE_BYTES>() else { return true };
        let places = self.places.borrow();
        let place = places.get(&(family, u64::from_be_bytes(*head)));
        after < place.map_or(self.evicted.get(), |place| place.newest)
    }

    /// Returns the counts for a further place. Those of dropped tables may remain, so a full map loses its less useful half.
    fn new_place(&self, places: &mut BTreeMap<(Family, u64), Place>) -> Place {
        if knob::gc_places_max() <= places.len() {
            let rank = |place: &Place| (place.due.is_some(), place.newest);
            let median = *Vec::from_iter(places.values().map(rank))
                .select_nth_unstable((places.len() - 1) / 2)
                .1;
            let evicted = places.extract_if(.., |_, place| rank(place) <= median);
            self.evicted.set(
                evicted
                    .map(|evicted_entry| evicted_entry.1.newest)
                    .fold(self.evicted.get(), Ord::max),
            );
            self.recent.take();
        }
        Place { newest: self.evicted.get(), ..Place::default() }
    }

    /// Counts several writes to the table or index of a key.
    pub(super) fn written_many(&self, family: Family, key: &[u8], at: Timestamp, count: u64) {
        let Some(head) = key.first_chunk::<PLACE_BYTES>() else { return };
        let place = (family, u64::from_be_bytes(*head));
        let mut places = self.places.borrow_mut();
        if let Some(known) = places.get_mut(&place) {
            self.recent.borrow_mut().written(
                place.1,
                (key.len() != PLACE_BYTES).then_some(key),
                at,
            );
            known.written(at, count, self.dead_min.get());
            if key.len() == PLACE_BYTES {
                known.parts.clear(); // the keys are not known
            } else if let Some(newest) = known.part(key) {
                *newest = at.max(*newest);
            }
        } else {
            let new = self.new_place(&mut places);
            places.entry(place).or_insert(new).written(at, count, self.dead_min.get());
        }
        crate::invariant!(places.len() <= knob::gc_places_max(), "too many places have counters");
    }

    /// Drops the count of a table or index that does not exist any more.
    pub(super) fn removed(&self, family: Family, prefix: &[u8]) {
        if let Some(head) = prefix.first_chunk::<PLACE_BYTES>() {
            self.places.borrow_mut().remove(&(family, u64::from_be_bytes(*head)));
            self.recent.take();
        }
    }

    /// Requests that all tables and indexes are cleaned.
    pub(super) fn clean_all(&self) {
        *self.whole.borrow_mut() = vec![Family::Data, Family::Index];
    }

    /// Whether old versions could be removed if the threshold rose from `now` to `then`.
    pub(super) fn wants(&self, now: Timestamp, then: Timestamp) -> bool {
        let places = self.places.borrow();
        places.values().any(|place| place.due.is_some_and(|due| now < due && due <= then))
    }

    /// Returns the next versions to remove, and resets their counts. Returns `None` if there is nothing to do at this
    /// threshold.
    pub fn next_task(&self, threshold: Timestamp) -> Option<Collection> {
        let mut places = self.places.borrow_mut();
        let dead_min = self.dead_min.get();
        if let Some(family) = self.whole.borrow_mut().pop() {
            let cleaned = places.iter_mut().filter(|((of, _), _)| *of == family);
            cleaned.for_each(|(_, place)| place.cleaned(threshold, dead_min));
            let span = Span { start: Key::MIN, end: Key(Bytes::from_static(&[0xff; PLACE_BYTES])) };
            return Some(Collection { family, span, threshold, hashes: None });
        }
        let is_due = |place: &Place| place.due.is_some_and(|due| due <= threshold);
        let ((family, place), found) = places.iter_mut().find(|(_, place)| is_due(place))?;
        found.cleaned(threshold, dead_min);
        let border = |place: u64| Key(Bytes::copy_from_slice(&place.to_be_bytes()));
        let span = Span { start: border(*place), end: border(place.saturating_add(1)) };
        Some(Collection { family: *family, span, threshold, hashes: None })
    }

    /// Records how many versions remain in the span of a task.
    pub fn cleaned(&self, task: &Collection, kept: u64) {
        let Some(head) = task.span.start.0.first_chunk::<PLACE_BYTES>() else { return };
        let place = (task.family, u64::from_be_bytes(*head));
        if let Some(place) = self.places.borrow_mut().get_mut(&place) {
            place.kept = kept;
        }
    }

    /// Records the writes to a table before and from a key on separately.
    pub(super) fn divide(&self, Key(key): &Key) {
        let mut places = self.places.borrow_mut();
        let Some(head) = key.first_chunk() else { return };
        let id = (Family::Data, u64::from_be_bytes(*head));
        let place = places.remove(&id).unwrap_or_else(|| self.new_place(&mut places));
        let place = places.entry(id).or_insert(place);
        place.parts.entry(Vec::new()).or_insert(place.newest);
        let key = &key[..key.len().min(knob::gc_part_key_bytes())];
        if place.parts.len() < knob::gc_parts_max()
            && let Some(&mut newest) = place.part(key)
        {
            place.parts.insert(key.to_vec(), newest);
        }
    }

    /// Returns a timestamp, and at least the keys of a key's table that were written above it and not before `since`.
    pub(super) fn written_keys(
        &self,
        key: &Key,
        since: Option<Timestamp>,
    ) -> (Timestamp, Vec<(Key, Timestamp)>) {
        let table = key.0.first_chunk().map(|head| u64::from_be_bytes(*head));
        let known = table.and_then(|table| {
            Some((table, self.places.borrow().get(&(Family::Data, table))?.newest))
        });
        known.map_or((Timestamp::MAX, Vec::new()), |(table, newest)| {
            self.recent.borrow_mut().of(table, newest, since)
        })
    }

    /// Returns the first key and the newest write of each part of a key's table. No timestamp is below `floor`.
    pub(super) fn write_times(&self, key: &Key, floor: Timestamp) -> Vec<(Key, Timestamp)> {
        let Some(head) = key.0.first_chunk() else {
            return vec![(Key::MIN, Timestamp::MAX)];
        };
        match self.places.borrow().get(&(Family::Data, u64::from_be_bytes(*head))) {
            Some(place) if !place.parts.is_empty() => {
                let mut parts: Vec<_> =
                    place.parts.iter().map(|(key, at)| (key, floor.max(*at))).collect();
                parts.dedup_by_key(|(_, at)| *at);
                parts.into_iter().map(|(key, at)| (key.clone().into(), at)).collect()
            }
            place => {
                vec![(Key::MIN, place.map_or(self.evicted.get(), |place| place.newest).max(floor))]
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(dead: &DeadVersions, table: u64, at: u64) {
        dead.written(Family::Data, &[&table.to_be_bytes()[..], b"key"].concat(), Timestamp(at));
    }

    #[test]
    fn a_table_is_cleaned_once_the_threshold_has_passed_enough_writes() {
        let dead = DeadVersions::default();
        dead.clean_after(10);
        (1..=9).for_each(|at| write(&dead, 5, at));
        assert!(!dead.wants(Timestamp(0), Timestamp(99)), "too few writes");
        (10..=40).for_each(|at| write(&dead, 5, at));
        assert!(dead.wants(Timestamp(0), Timestamp(10)) && !dead.wants(Timestamp(0), Timestamp(9)));
        assert_eq!(dead.next_task(Timestamp(9)), None);
        let task = dead.next_task(Timestamp(10)).unwrap();
        assert!(task.span.contains(&[0, 0, 0, 0, 0, 0, 0, 5, 1]));
        assert!(!task.span.contains(&[0, 0, 0, 0, 0, 0, 0, 6, 1]));
        // The writes after the tenth remain, and nothing else may be written. A second task removes them.
        assert_eq!(dead.next_task(Timestamp(39)), None);
        assert!(dead.next_task(Timestamp(40)).is_some());
        assert!(!dead.wants(Timestamp(0), Timestamp::MAX));
    }

    #[test]
    fn a_large_table_is_cleaned_after_more_writes() {
        let dead = DeadVersions::default();
        dead.clean_after(10);
        (1..=10).for_each(|at| write(&dead, 5, at));
        let task = dead.next_task(Timestamp(10)).unwrap();
        dead.cleaned(&task, 1_000);
        (11..=209).for_each(|at| write(&dead, 5, at));
        assert_eq!(dead.next_task(Timestamp(999)), None);
        write(&dead, 5, 210);
        assert!(dead.next_task(Timestamp(999)).is_some());
    }

    #[test]
    fn a_vacuum_cleans_everything() {
        let dead = DeadVersions::default();
        write(&dead, 5, 1);
        dead.clean_all();
        let families = [(); 2].map(|()| dead.next_task(Timestamp(9)).unwrap().family);
        assert_eq!(families, [Family::Index, Family::Data]);
        assert_eq!(dead.next_task(Timestamp(9)), None);
    }

    #[test]
    fn a_new_table_is_cleaned_after_too_many_old_ones() {
        let versions = DeadVersions::default();
        let last = knob::gc_places_max() as u64 + 1;
        (1..=last).for_each(|n| versions.written(Family::Data, &n.to_be_bytes(), Timestamp(n)));
        let is_written =
            |at| versions.is_written_after(Family::Data, &2_u64.to_be_bytes(), Timestamp(at));
        assert!(is_written(1) && !is_written(last));
        versions.written_many(Family::Data, &last.to_be_bytes(), Timestamp(last), DEAD_MIN);
        assert!(versions.next_task(Timestamp(last)).is_some());
    }
}
