//! Tests of versioned reads: results compared with a model, and the number of cursor moves.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::storage::memory::MemoryStore;
use crate::storage::port::WriteBatch;

/// Values by key and timestamp.
type Model = BTreeMap<Vec<u8>, BTreeMap<u64, u8>>;

/// Prefix-free keys: a few letters and a terminator.
fn key(n: u8) -> Vec<u8> {
    let mut key = vec![b'a' + n % 3; usize::from(n / 3)];
    key.push(b'!');
    key
}

fn store(model: &Model) -> MemoryStore {
    let mut store = MemoryStore::default();
    let mut batch = WriteBatch::default();
    for (key, versions) in model {
        for (at, value) in versions {
            batch.put(Family::Data, physical_key(key, Timestamp(*at)), vec![*value]);
        }
    }
    store.write(&batch);
    store
}

/// Returns all rows, read in requests of `rows_max`.
fn scan(
    store: &MemoryStore,
    mut span: Span,
    at: Timestamp,
    reverse: bool,
    rows_max: usize,
) -> (Vec<(Vec<u8>, u64, u8)>, bool) {
    let mut all = Vec::new();
    let mut all_newest = true;
    loop {
        let family = Family::Data;
        let bytes_max = 1 << 20;
        let request = ReadRequest::ScanVersions { family, span, at, reverse, rows_max, bytes_max };
        let Ok(ReadReply::VersionRows { rows, resume, newest }) = answer(store, &request) else {
            panic!("a scan fails")
        };
        assert!(rows.len() <= rows_max);
        all_newest &= newest;
        all.extend(rows.into_iter().map(|(k, v)| (k.to_vec(), v.timestamp.0, v.value[0])));
        match resume {
            Some(rest) => span = rest,
            None => return (all, all_newest),
        }
    }
}

/// Returns the first change in a span. Repeats the request until the search is complete.
fn change(store: &MemoryStore, mut request: ReadRequest) -> Option<(Bytes, Timestamp)> {
    loop {
        let Ok(ReadReply::Changed { found, resume }) = answer(store, &request) else {
            panic!("a search fails")
        };
        let (Some(rest), ReadRequest::ChangedIn { span, .. }) = (resume, &mut request) else {
            return found;
        };
        assert!(span.start < rest.start, "no progress");
        *span = rest;
    }
}

fn any_model() -> impl Strategy<Value = Model> {
    // Some keys have more versions than the number of steps tried before a seek.
    let version = (0u8..12, 1u64..40, any::<u8>());
    prop::collection::vec(version, 0..240).prop_map(|all| {
        let mut model = Model::new();
        for (k, at, value) in all {
            model.entry(key(k)).or_default().insert(at, value);
        }
        model
    })
}

fn span(a: u8, b: u8, successor: bool) -> Span {
    let end = Key::from(key(a.max(b)));
    let end = if successor { end.successor() } else { end };
    Span { start: key(a.min(b)).into(), end }
}

proptest! {
    /// The store behaves as a map from key to a map from time to value.
    #[test]
    fn reads_agree_with_the_model(
        model in any_model(), a in 0u8..12, b in 0u8..12, successor: bool, at in 0u64..42,
        after in 0u64..42, rows_max in 1usize..12,
    ) {
        let (store, span, at) = (store(&model), span(a, b, successor), Timestamp(at));
        let in_span: Vec<_> = model.iter().filter(|(k, _)| span.contains(k)).collect();
        let mut expected: Vec<_> = in_span.iter().filter_map(|(k, versions)| {
            versions.range(..=at.0).next_back().map(|(t, v)| ((*k).clone(), *t, *v))
        }).collect();
        let newest = in_span.iter().all(|(_, versions)| versions.keys().all(|t| *t <= at.0));
        let scan = |reverse| scan(&store, span.clone(), at, reverse, rows_max);
        let forward = scan(false);
        prop_assert_eq!((&forward.0, forward.1), (&expected, newest));
        expected.reverse();
        let backward = scan(true);
        prop_assert_eq!((&backward.0, backward.1), (&expected, newest));

        let changed = in_span.iter().find_map(|(k, versions)| {
            let newest = versions.range(..=at.0).next_back()?;
            (after < *newest.0).then(|| (Bytes::from((*k).clone()), Timestamp(*newest.0)))
        });
        let request = ReadRequest::ChangedIn {
            family: Family::Data,
            span,
            after: Timestamp(after),
            up_to: at,
            versions_max: rows_max,
        };
        prop_assert_eq!(change(&store, request), changed);

        let keys: Vec<_> = (0..12).map(|n| Bytes::from(key(n))).collect();
        let versions = keys.iter().map(|k| {
            let (t, v) = model.get(k.as_ref())?.range(..=at.0).next_back()?;
            Some(Version { timestamp: Timestamp(*t), value: vec![*v].into() })
        }).collect();
        let request = ReadRequest::VersionsAt { family: Family::Data, keys, at };
        prop_assert_eq!(answer(&store, &request), Ok(ReadReply::Versions(versions)));
    }
}

/// A cursor that counts its moves.
struct Counting<C>(C, std::cell::Cell<usize>);

impl<C: Cursor> Cursor for Counting<C> {
    fn seek(&mut self, key: &[u8]) {
        self.1.set(self.1.get() + 1);
        self.0.seek(key);
    }

    fn seek_for_prev(&mut self, key: &[u8]) {
        self.1.set(self.1.get() + 1);
        self.0.seek_for_prev(key);
    }

    fn seek_to_last(&mut self) {
        self.0.seek_to_last();
    }

    fn next(&mut self) {
        self.1.set(self.1.get() + 1);
        self.0.next();
    }

    fn prev(&mut self) {
        self.1.set(self.1.get() + 1);
        self.0.prev();
    }

    fn key(&self) -> Option<&[u8]> {
        self.0.key()
    }

    fn value(&self) -> Bytes {
        self.0.value()
    }

    fn status(&self) -> Result<(), StorageError> {
        self.0.status()
    }
}

#[test]
fn a_row_with_many_versions_is_cheap_to_pass() {
    let mut model = Model::new();
    model.insert(key(3), (1..=20_000).map(|t| (t, 0)).collect());
    model.insert(key(4), BTreeMap::from([(5, 1)]));
    let store = store(&model);
    let everything = Span { start: Key::MIN, end: Key::from(vec![0xff]) };
    for at in [1, 10_000, 30_000] {
        for reverse in [false, true] {
            let mut cursor = Counting(store.cursor(Family::Data), 0.into());
            let mut scan = Scan::new(&mut cursor, &everything, Timestamp(at), 100, 1 << 20);
            let reply = if reverse { scan.backward() } else { scan.forward() };
            let Ok(ReadReply::VersionRows { rows, .. }) = reply else { panic!("no rows") };
            assert_eq!(rows.len(), if at < 5 { 1 } else { 2 });
            assert!(cursor.1.get() < 80, "{} moves at {at}, {reverse}", cursor.1.get());
        }
    }
}

#[test]
fn rows_that_all_have_many_versions_cost_a_step_and_a_seek() {
    let versions: BTreeMap<u64, u8> = (1..=50).map(|t| (t, 0)).collect();
    let model: Model = (3..60).map(|n| (key(n), versions.clone())).collect();
    let store = store(&model);
    let everything = Span { start: Key::MIN, end: Key::from(vec![0xff]) };
    let mut cursor = Counting(store.cursor(Family::Data), 0.into());
    let mut scan = Scan::new(&mut cursor, &everything, Timestamp(99), 100, 1 << 20);
    let Ok(ReadReply::VersionRows { rows, .. }) = scan.forward() else { panic!("no rows") };
    assert_eq!(rows.len(), 57);
    let moves = cursor.1.get();
    assert!(moves < 3 * 57, "{moves} moves");
}
