//! Compares RocksDB with the reference store by random scripts with crashes.
//!
//! A crash copies the files of the open database, as they are after `kill -9`, and opens the copy. It must contain
//! the state after some batch at or after the last flush.

use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use shardforge_core::base::id::{ShardId, Token, TxnId};
use shardforge_core::base::key::{Key, Span};
use shardforge_core::base::limit;
use shardforge_core::base::rng::Rng;
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::storage::chunk::chunks_of;
use shardforge_core::storage::garbage::collect;
use shardforge_core::storage::memory::MemoryStore;
use shardforge_core::storage::packed::Packer;
use shardforge_core::storage::port::{
    Collection, Family, ReadReply, ReadRequest, SnapshotPairs, StorageEffect, StorageEvent,
    WriteBatch, WriteOp,
};
use shardforge_core::storage::provisional::{BatchReader, BatchState, FilteredRead};
use shardforge_core::storage::versioned::{answer, physical_key};

use super::async_writer::touches;
use super::options::Shared;
use super::readers::ReaderPool;
use super::store::RocksStore;
use super::{RocksConfig, RocksStores};
use crate::disk::tests::TempDir;

const SHARD: ShardId = ShardId(7);

/// A RocksDB store with the channel for its answers.
struct Real {
    stores: RocksStores,
    late: mpsc::Receiver<StorageEvent>,
    token: u64,
}

impl Real {
    fn open(directory: &Path) -> Self {
        fs::create_dir_all(directory).unwrap();
        let (sender, late) = mpsc::channel();
        let report = move |event| drop(sender.send(event));
        let stores = RocksStores::open(directory, RocksConfig::default(), report).unwrap();
        let mut real = Self { stores, late, token: 0 };
        let opened = real.ask(|token| StorageEffect::Open(token, SHARD));
        assert!(matches!(opened, StorageEvent::Opened(_, Ok(_))), "{opened:?}");
        real
    }

    /// Performs an effect and waits for its answer.
    fn ask(&mut self, effect: impl FnOnce(Token) -> StorageEffect) -> StorageEvent {
        self.token += 1;
        let mut ready = VecDeque::new();
        self.stores.perform(effect(Token(self.token)), &mut ready);
        let is_answer = |event: &StorageEvent| !matches!(event, StorageEvent::Congested(_));
        ready.pop_front().or_else(|| self.late.iter().find(is_answer)).unwrap()
    }

    fn write(&mut self, batch: &WriteBatch) {
        let mut ready = VecDeque::new();
        self.stores.perform(StorageEffect::Write(SHARD, batch.clone()), &mut ready);
        assert!(ready.is_empty(), "{ready:?}");
    }

    fn flush(&mut self) {
        let flushed = self.ask(|token| StorageEffect::Flush(token, SHARD));
        assert!(matches!(flushed, StorageEvent::Flushed(_, Ok(()))), "{flushed:?}");
    }

    fn read(&mut self, request: &ReadRequest) -> ReadReply {
        match self.ask(|token| StorageEffect::Read(token, SHARD, request.clone())) {
            StorageEvent::Read(_, Ok(reply)) => reply,
            other => panic!("{other:?}"),
        }
    }

    fn everything(&mut self) -> Vec<ReadReply> {
        Family::ALL.map(|family| self.read(&all_of(family))).into()
    }
}

/// A request for all pairs of a family.
fn all_of(family: Family) -> ReadRequest {
    let span = Span { start: Key::MIN, end: Key::from(vec![0xff; 9_000]) };
    ReadRequest::Scan { family, span, rows_max: usize::MAX, bytes_max: usize::MAX }
}

fn everything(store: &MemoryStore) -> Vec<ReadReply> {
    Family::ALL.map(|family| answer(store, &all_of(family)).unwrap()).into()
}

/// Returns a random key. No key is a prefix of another one.
fn key(rng: &mut Rng) -> Vec<u8> {
    let mut key = vec![b'k'; rng.below(3) as usize];
    key.extend([b'a' + rng.below(6) as u8, b'!']);
    key
}

fn any_batch(rng: &mut Rng, number: u64) -> WriteBatch {
    let mut batch = WriteBatch::default();
    for _ in 0..rng.between(1, 6) {
        let family = Family::ALL[rng.below(3) as usize];
        let mut place = key(rng);
        if matches!(family, Family::Data | Family::Index) {
            place = physical_key(&place, Timestamp(rng.between(1, 40)));
        }
        match rng.below(10) {
            0 => batch.delete(family, place),
            1 => {
                let a = Key::from(key(rng));
                let b = Key::from(key(rng));
                batch.ops.push(WriteOp::DeleteRange(family, Span { start: a, end: b }));
            }
            2 => {
                let mut packer = Packer::default();
                packer.put([&place, b""], [&[number as u8], b"packed"]);
                // Of two pairs with the same key the later one must win.
                packer.put([&place, b""], [&[number as u8], b"packed again"]);
                batch.ops.push(WriteOp::PutPacked(family, packer.take()));
            }
            _ => batch.put(family, place, vec![number as u8; rng.below(200) as usize]),
        }
    }
    batch.put(Family::Meta, "applied", number.to_be_bytes().to_vec());
    batch
}

fn any_question(rng: &mut Rng) -> ReadRequest {
    let request = plain_question(rng);
    if rng.chance(0.7) {
        return request;
    }
    let reader = TxnId::default();
    let states = [
        BatchState::Aborted,
        BatchState::Pending(reader),
        BatchState::Pending(TxnId { number: 1, ..reader }),
        BatchState::Committed(Timestamp(40)),
    ];
    let states = states.into_iter().map(|state| (Timestamp(rng.between(2, 39)), state)).collect();
    ReadRequest::Filtered(Box::new(FilteredRead {
        request,
        reader: BatchReader { txn: reader, last_batch: Timestamp(rng.between(2, 60)) },
        states: std::sync::Arc::new(states),
    }))
}

fn plain_question(rng: &mut Rng) -> ReadRequest {
    let family = if rng.chance(0.5) { Family::Data } else { Family::Index };
    let a = Key::from(key(rng));
    let b = Key::from(key(rng));
    let end = if rng.chance(0.5) {
        b.clone().max(a.clone()).successor()
    } else {
        a.clone().max(b.clone())
    };
    let span = Span { start: a.min(b), end };
    let at = Timestamp(rng.between(0, 42));
    let rows_max = rng.between(1, 5) as usize;
    match rng.below(7) {
        6 => ReadRequest::History { family, span, after: Timestamp(rng.between(0, 42)), up_to: at },
        0 => ReadRequest::Get { family: Family::Lock, key: key(rng).into() },
        1 => ReadRequest::Scan { family: Family::Lock, span, rows_max, bytes_max: 300 },
        2 => {
            let keys = (0..5).map(|_| Bytes::from(key(rng))).collect();
            ReadRequest::VersionsAt { family, keys, at }
        }
        3 => {
            let after = Timestamp(rng.between(0, 42));
            ReadRequest::ChangedIn { family, span, after, up_to: at, versions_max: rows_max }
        }
        _ => {
            let reverse = rng.chance(0.5);
            ReadRequest::ScanVersions { family, span, at, reverse, rows_max, bytes_max: 300 }
        }
    }
}

/// Copies a directory while RocksDB writes to it. Repeats the copy until no file was added or removed meanwhile.
fn copy_directory(from: &Path, to: &Path) {
    for _ in 0..1_000 {
        let before = files(from);
        let copied = before.iter().all(|name| copy(&from.join(name), &to.join(name)));
        if copied && files(from) == before {
            return;
        }
        fs::remove_dir_all(to).unwrap();
    }
    panic!("{from:?} changes all the time");
}

/// Copies a file. Returns false if it does not exist any more.
fn copy(from: &Path, to: &Path) -> bool {
    fs::create_dir_all(to.parent().unwrap()).unwrap();
    match fs::copy(from, to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => false,
        copied => {
            copied.unwrap();
            true
        }
    }
}

/// Returns all files below a directory.
fn files(directory: &Path) -> BTreeSet<PathBuf> {
    let mut found = BTreeSet::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let name = PathBuf::from(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            found.extend(files(&entry.path()).into_iter().map(|below| name.join(below)));
        } else {
            found.insert(name);
        }
    }
    found
}

/// Runs the script of one seed.
fn run(seed: u64) {
    let dir = TempDir::new(&format!("conformance-{seed}"));
    let mut rng = Rng::new(seed);
    let mut generation = 0;

    // Each simulated crash continues in a copy of the directory.
    let place = |generation: u32| -> PathBuf { dir.path().join(generation.to_string()) };
    let mut real = Real::open(&place(generation));
    let mut model = MemoryStore::default();
    // The states that may be found after a crash: at the last flush, and after each batch since then.
    let mut allowed = vec![everything(&model)];

    // Apply random writes, flushes, crashes and reads to both stores.
    for number in 0..60 {
        match rng.below(12) {
            0..5 => {
                let batch = any_batch(&mut rng, number);
                real.write(&batch);
                model.write(&batch);
                allowed.push(everything(&model));
            }
            5 => {
                real.flush();
                model.flush();
                allowed = vec![everything(&model)];
            }
            6 if rng.chance(0.5) => {
                copy_directory(&place(generation), &place(generation + 1));
                generation += 1;
                real = Real::open(&place(generation));
                let found = real.everything();
                let kept = allowed.iter().rposition(|state| *state == found);
                assert!(kept.is_some(), "seed {seed}: unexpected state after a crash: {found:?}");
                model.rewind(kept.unwrap());
                allowed = vec![found];
            }
            _ => {
                let question = any_question(&mut rng);
                let expected = answer(&model, &question).unwrap();
                assert_eq!(real.read(&question), expected, "seed {seed}: {question:?}");
            }
        }
    }
    assert_eq!(real.everything(), everything(&model));
}

#[test]
fn rocksdb_behaves_as_the_reference_store() {
    for seed in 0..12 {
        run(seed);
    }
}

#[test]
fn a_read_waits_for_each_batch_that_changes_its_result() {
    let mut rng = Rng::new(1);
    let mut changed = 0;
    let mut passed = 0;
    for _ in 0..200 {
        let mut model = MemoryStore::default();
        for number in 0..40 {
            let batch = any_batch(&mut rng, number);
            let question = any_question(&mut rng);
            let before = answer(&model, &question).unwrap();
            model.write(&batch);
            let waits = touches(&batch, &question);
            if answer(&model, &question).unwrap() != before {
                assert!(waits, "{question:?} does not wait for {batch:?}");
                changed += 1;
            }
            passed += u32::from(!waits);
        }
    }
    assert!(500 < changed && 1_000 < passed, "{changed} {passed}");
}

/// Removes the table files of a store from the page cache, if the file system can do that.
fn evict(store: &RocksStore) {
    for name in files(store.path()) {
        if let Ok(file) = fs::File::open(store.path().join(name)) {
            rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
        }
    }
}

#[test]
fn a_late_read_finds_the_state_at_its_request() {
    let dir = TempDir::new("late");
    let shared = Shared::new(RocksConfig { block_cache_bytes: 0, ..RocksConfig::default() });
    let store = RocksStore::open(&shared, dir.path(), SHARD).unwrap();
    let (sender, late) = mpsc::channel();
    let pool =
        ReaderPool::start(std::sync::Arc::new(move |event| drop(sender.send(event)))).unwrap();
    let mut model = MemoryStore::default();
    let mut rng = Rng::new(1);
    for round in 0..10 {
        let questions = Vec::from_iter((0..50).map(|_| any_question(&mut rng)));
        let expected = Vec::from_iter(questions.iter().map(|question| answer(&model, question)));

        // The reads wait while later batches are written and compacted.
        let gate = pool.occupy();
        for (number, question) in (0..).zip(&questions) {
            pool.handle.read_later(Token(number), &store, question.clone());
        }
        for number in 0..30 {
            let batch = any_batch(&mut rng, 30 * round + number);
            store.write(&batch).unwrap();
            model.write(&batch);
        }
        super::upkeep::compact(store.clone()).unwrap();
        evict(&store);
        gate.wait();
        for event in late.iter().take(questions.len()) {
            let StorageEvent::Read(Token(number), reply) = event else { panic!("{event:?}") };
            assert_eq!(reply, expected[number as usize], "{:?}", questions[number as usize]);
        }

        // A miss is never mistaken for an answer.
        for question in questions {
            evict(&store);
            let expected = StorageEvent::Read(Token(0), answer(&model, &question));
            let ready = pool.handle.read(Token(0), &store, question);
            assert_eq!(ready.or_else(|| late.recv().ok()), Some(expected));
        }
    }
}

#[test]
fn a_snapshot_keeps_its_state_and_replaces_another_store() {
    let dir = TempDir::new("snapshot");
    let mut source = Real::open(&dir.path().join("source"));
    let mut target = Real::open(&dir.path().join("target"));
    let mut rng = Rng::new(1);
    for number in 0..50 {
        source.write(&any_batch(&mut rng, number));
    }
    target.write(&any_batch(&mut rng, 99));
    // A value that is larger than a chunk.
    let mut large = WriteBatch::default();
    large.put(Family::Lock, "large", vec![7; 2 * limit::SNAPSHOT_CHUNK_BYTES]);
    source.write(&large);
    let expected = source.everything();
    let mut snapshot = Token(0);
    let opened = source.ask(|token| {
        snapshot = token;
        StorageEffect::OpenSnapshot(token, SHARD)
    });
    assert!(matches!(opened, StorageEvent::SnapshotOpened(_, Ok(()))), "{opened:?}");
    source.write(&any_batch(&mut rng, 100));
    let before = target.everything();
    let arrival = Token(1_000);
    let mut chunks = 0;
    loop {
        let chunk = source.ask(|token| StorageEffect::ReadSnapshotChunk {
            token,
            snapshot,
            bytes_max: 700,
        });
        let StorageEvent::SnapshotChunk(_, Ok(pairs)) = chunk else { panic!("{chunk:?}") };
        if pairs.is_empty() {
            break;
        }
        stage(&mut target, arrival, &pairs);
        chunks += 1;
    }
    assert!(1 < chunks, "the snapshot needs several chunks");
    stage(&mut target, Token(2_000), &vec![(Family::Data, "other".into(), "snapshot".into())]);
    assert_eq!(target.everything(), before, "an incomplete snapshot changed the store");
    let store = SHARD;
    assert!(2 < install(&mut target, arrival), "a step installs a chunk");
    target.stores.perform(StorageEffect::Unstage { store, arrival }, &mut VecDeque::new());
    assert_eq!(target.everything(), expected);
    target.flush();
    // The installed snapshot is durable, and the next start removes files of other snapshots.
    let copy = dir.path().join("copy");
    copy_directory(&dir.path().join("target"), &copy);
    assert_eq!(Real::open(&copy).everything(), expected);
    let shard = fs::read_dir(copy.join("shard_0007")).unwrap();
    let names = shard.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    assert_eq!(names.filter(|name| name.starts_with("incoming")).count(), 0);
    // An empty snapshot removes all data.
    assert_eq!(install(&mut target, Token(3_000)), 1);
    assert_eq!(target.everything(), everything(&MemoryStore::default()));
}

/// Installs a snapshot. Returns the number of steps.
fn install(target: &mut Real, arrival: Token) -> u32 {
    let store = SHARD;
    let mut steps = 0;
    loop {
        steps += 1;
        match target.ask(|token| StorageEffect::Install { token, store, arrival }) {
            StorageEvent::Installed(_, Ok(0)) => return steps,
            StorageEvent::Installed(_, Ok(_)) => {}
            other => panic!("{other:?}"),
        }
    }
}

fn stage(target: &mut Real, arrival: Token, pairs: &SnapshotPairs) {
    for chunk in chunks_of(pairs) {
        let store = SHARD;
        let done = target.ask(|token| StorageEffect::Stage { token, store, arrival, chunk });
        assert!(matches!(done, StorageEvent::Staged(_, Ok(()))), "{done:?}");
    }
}

#[test]
fn a_dropped_store_is_empty_when_opened_again() {
    let dir = TempDir::new("drop");
    let mut real = Real::open(dir.path());
    real.write(&any_batch(&mut Rng::new(1), 1));
    real.flush();
    let mut ready = VecDeque::new();
    real.stores.perform(StorageEffect::Drop(Token(1), SHARD), &mut ready);
    real.stores.close();
    drop(real);
    let mut real = Real::open(dir.path());
    assert_eq!(real.everything(), everything(&MemoryStore::default()));
}

/// Removes old versions as a node does. Returns the number of steps.
fn collect_all(real: &mut Real, family: Family, threshold: Timestamp) -> u32 {
    let store = SHARD;
    let mut steps = 0;
    let mut rest = Some(Span { start: Key::MIN, end: Key::from(vec![0xff; 8]) });
    while let Some(span) = rest {
        steps += 1;
        let task = Collection { family, span, threshold, hashes: None };
        match real.ask(|token| StorageEffect::Collect { token, store, task }) {
            StorageEvent::Collected(_, Ok(collected)) => rest = collected.resume,
            other => panic!("{other:?}"),
        }
    }
    steps
}

#[test]
fn rocksdb_removes_the_same_versions_as_the_reference_store() {
    for seed in 100..104 {
        let dir = TempDir::new("old");
        let mut real = Real::open(dir.path());
        let mut model = MemoryStore::default();
        let mut rng = Rng::new(seed);
        for number in 0..400 {
            let batch = any_batch(&mut rng, number);
            real.write(&batch);
            model.write(&batch);
            if rng.chance(0.05) {
                real.flush();
            }
            if rng.chance(0.05) {
                let threshold = Timestamp(rng.between(0, 40));
                for family in [Family::Data, Family::Index] {
                    collect_all(&mut real, family, threshold);
                    let span = Span { start: Key::MIN, end: Key::from(vec![0xff; 8]) };
                    let task = Collection { family, span, threshold, hashes: None };
                    let (batch, _) = collect(&model, &task).unwrap();
                    model.write(&batch);
                }
                assert_eq!(real.everything(), everything(&model), "seed {seed}, batch {number}");
            }
        }
    }
}

#[test]
fn of_a_million_updates_of_ten_rows_ten_versions_remain() {
    let dir = TempDir::new("updates");
    let mut real = Real::open(dir.path());

    // Write 100,000 versions of each of ten rows.
    for at in (1..=100_000).step_by(1_000) {
        let mut batch = WriteBatch::default();
        for (at, row) in (at..at + 1_000).flat_map(|at| (0..10u8).map(move |row| (at, row))) {
            batch.put(Family::Data, physical_key(&[row, b'!'], Timestamp(at)), vec![0; 20]);
        }
        real.write(&batch);
    }

    // Collect all versions except the newest ones.
    real.flush();
    assert_eq!(collect_all(&mut real, Family::Data, Timestamp(100_000)), 1, "versions were read");

    // A scan must find the ten rows quickly.
    let scan = ReadRequest::ScanVersions {
        family: Family::Data,
        span: Span { start: Key::MIN, end: Key::from(vec![0xff; 8]) },
        at: Timestamp(100_000),
        reverse: false,
        rows_max: 100,
        bytes_max: usize::MAX,
    };
    let begun = Instant::now();
    for _ in 0..100 {
        let ReadReply::VersionRows { rows, .. } = real.read(&scan) else { panic!("no rows") };
        assert_eq!(rows.len(), 10);
    }
    // A scan that passed all removed versions would take about 100 ms.
    let elapsed = begun.elapsed();
    assert!(elapsed < Duration::from_secs(2), "100 scans took {elapsed:?}");

    // The old versions are physically gone.
    let ReadReply::Pairs { pairs, .. } = real.read(&all_of(Family::Data)) else {
        panic!("no pairs")
    };
    assert_eq!(pairs.len(), 10);
}
