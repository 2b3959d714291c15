//! Random transactions under faults. Their histories must be strictly serializable.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

use super::history::{Outcome, Seen, check, check_catalog, versions};
use super::old::Cleaner;
use super::world::{NetworkFaults, SYSTEM_TABLE, TABLE, World, hash_of, index_ref, key};
use crate::replica::request::LockMode;
use crate::replica::testing::NODE;
use crate::txn::error::TxnError;
use crate::txn::transaction::Transaction;
use crate::txn::types::{
    CommandNumber, GetRequest, LockWait, RowLockMode, RowWrite, ScanRequest, TxnOptions, WriteKind,
};
use shardforge_base::id::{Incarnation, TableId};
use shardforge_base::key::{Key, Span};
use shardforge_base::routing::{IndexRef, Route};
use shardforge_base::timestamp::Timestamp;

/// Number of histories.
const SEEDS: u64 = 300;
/// Deadlocks over two leaders are not detected. They end after this time.
const LOCK_WAIT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
enum Step {
    Read(u8, LockMode),
    Scan { reverse: bool, lock: LockMode },
    Update(u8),
    Blind(u8),
    Insert(u8),
    Delete(u8),
}

#[derive(Clone, Debug)]
struct Program {
    number: u32,
    table: TableId,
    autocommit: bool,
    catalog: bool,
    steps: Vec<Step>,
}

#[derive(Default)]
struct Book {
    clock: Cell<u64>,
    seen: RefCell<Vec<Seen>>,
    running: Cell<usize>,
}

impl Book {
    fn tick(&self) -> u64 {
        self.clock.set(self.clock.get() + 1);
        self.clock.get()
    }
}

/// A client. What it has done is reported even if its task is dropped.
struct Client {
    program: Program,
    txn: Transaction,
    reads: Vec<(Key, Option<Bytes>)>,
    writes: BTreeMap<Key, Option<Bytes>>,
}

impl Client {
    fn index_ref(&self) -> IndexRef {
        index_ref(self.program.table, self.program.number)
    }

    fn key(&self, number: u8) -> Key {
        key(self.program.table, number)
    }

    fn note(&mut self, key: Key, row: Option<Bytes>, is_own_write: bool) {
        if !is_own_write && !self.writes.contains_key(&key) {
            self.reads.push((key, row));
        }
    }

    async fn read(&mut self, number: u8, lock: LockMode) -> Result<Option<Timestamp>, TxnError> {
        let key = self.key(number);
        let request = GetRequest {
            index_ref: self.index_ref(),
            route: Route::Hash(hash_of(number)),
            keys: vec![key.clone()],
            lock,
            wait: LockWait::Timeout(LOCK_WAIT),
        };
        let found = self.txn.get(request).await?.remove(0);
        let is_own_write = self.writes.contains_key(&key);
        if is_own_write {
            let row = found.as_ref().map(|found| found.row.clone());
            assert_eq!(Some(&row), self.writes.get(&key), "own write not read");
        }
        let version = found.as_ref().and_then(|found| found.version);
        self.note(key, found.map(|found| found.row), is_own_write);
        Ok(version)
    }

    async fn scan(&mut self, reverse: bool, lock: LockMode) -> Result<(), TxnError> {
        let mut rest = Some(Span::prefix(Key(self.key(0).0.slice(..8))));
        let mut found = BTreeMap::new();
        while let Some(span) = rest {
            let request = ScanRequest {
                index_ref: self.index_ref(),
                route: Route::All,
                span,
                reverse,
                rows_max: 2,
            };
            let lock = RowLockMode { mode: lock, only_reads: true };
            let batch = self.txn.scan_and_lock(request, lock, CommandNumber::NEWEST).await?;
            for row in batch.rows {
                assert!(found.insert(row.key, (row.row, row.version)).is_none(), "row twice");
            }
            rest = batch.resume;
        }
        for number in 0..16 {
            let key = self.key(number);
            let row = found.get(&key).map(|(row, _)| row.clone());
            if let Some(written_row) = self.writes.get(&key) {
                assert_eq!(&row, written_row, "own write not scanned");
            }
            // Other transactions may change the catalog between the scan and the commit.
            if !self.index_ref().is_system() {
                self.note(key, row, false);
            }
        }
        Ok(())
    }

    async fn write(
        &mut self,
        number: u8,
        kind: WriteKind,
        seen: Option<Timestamp>,
    ) -> Result<(), TxnError> {
        let key = self.key(number);
        let row = match &kind {
            WriteKind::Insert(row) | WriteKind::InsertLocked(row) | WriteKind::Put(row) => {
                Some(row.clone())
            }
            WriteKind::Delete | WriteKind::Move(_) | WriteKind::Free => None,
        };
        let hash = hash_of(number);
        let write =
            RowWrite { index_ref: self.index_ref(), hash, key: key.clone(), kind, seen, tag: 1 };
        self.txn.write(vec![write]).await?;
        self.writes.insert(key, row);
        Ok(())
    }

    async fn step(&mut self, at: usize, step: Step) -> Result<(), TxnError> {
        let row = Bytes::from(format!("T{}.{at}", self.program.number));
        match step {
            Step::Read(number, lock) => self.read(number, lock).await.map(|_| ()),
            Step::Scan { reverse, lock } => self.scan(reverse, lock).await,
            Step::Update(number) => {
                let seen = self.read(number, LockMode::Exclusive).await?;
                let is_own_write = self.writes.contains_key(&self.key(number));
                if seen.is_none() && !is_own_write {
                    return Ok(());
                }
                self.write(number, WriteKind::Put(row), seen).await
            }
            Step::Blind(number) => self.write(number, WriteKind::Put(row), None).await,
            Step::Insert(number) => self.write(number, WriteKind::Insert(row), None).await,
            Step::Delete(number) => {
                let seen = self.read(number, LockMode::Exclusive).await?;
                if seen.is_none() && !self.writes.contains_key(&self.key(number)) {
                    return Ok(());
                }
                self.write(number, WriteKind::Delete, seen).await
            }
        }
    }

    async fn run(&mut self) -> Result<Timestamp, TxnError> {
        self.txn.begin_statement().await?;
        if self.program.catalog {
            self.txn.changes_catalog();
        }
        for (at, step) in self.program.steps.clone().into_iter().enumerate() {
            self.step(at, step).await?;
        }
        self.txn.commit().await
    }
}

/// Records the end of a client, even if its task is dropped.
struct Report {
    book: Rc<Book>,
    began: u64,
    client: Client,
    outcome: Outcome,
}

impl Drop for Report {
    fn drop(&mut self) {
        let client = &mut self.client;
        let first = (client.txn.start(), client.txn.first_catalog_version());
        self.book.running.set(self.book.running.get() - 1);
        self.book.seen.borrow_mut().push(Seen {
            number: client.program.number,
            began: self.began,
            ended: self.book.tick(),
            outcome: self.outcome.clone(),
            reads: std::mem::take(&mut client.reads),
            writes: std::mem::take(&mut client.writes),
            first,
            catalog: client.program.catalog,
        });
    }
}

async fn client(world_source: Rc<crate::txn::source::TxnSource>, book: Rc<Book>, program: Program) {
    let options = TxnOptions { autocommit: program.autocommit, ..TxnOptions::default() };
    let txn = world_source.begin(options);
    let began = book.tick();
    let client = Client { program, txn, reads: Vec::new(), writes: BTreeMap::new() };
    // The outcome stays unknown if the task is dropped before the end.
    let mut report = Report { book, began, client, outcome: Outcome::Unknown };
    report.outcome = match report.client.run().await {
        Ok(at) => Outcome::Committed(at),
        Err(TxnError::Unknown) => Outcome::Unknown,
        Err(error) => Outcome::Failed(error.to_string()),
    };
}

fn program(world: &World, number: u32) -> Program {
    let sim = &world.sim;
    let catalog = sim.chance(0.1);
    let table = if catalog { SYSTEM_TABLE } else { TABLE };
    // Keys 0..3 are in the first data shard, 8..11 in the second. Half of the transactions write in one only.
    let half = if sim.chance(0.5) { 0 } else { 8 };
    let is_local = sim.chance(0.5);
    let count = 1 + sim.below(3);
    let mut steps = Vec::new();
    for _ in 0..count {
        let near = half + sim.below(3) as u8;
        let far = (sim.below(2) * 8 + sim.below(3)) as u8;
        let near = if is_local { near } else { far };
        let lock = [LockMode::None, LockMode::None, LockMode::Shared, LockMode::Exclusive]
            [sim.below(4) as usize];
        steps.push(match sim.below(12) {
            0..4 => Step::Read(far, lock),
            4 => Step::Scan { reverse: sim.chance(0.5), lock },
            5..8 => Step::Update(near),
            8 => Step::Blind(near),
            9..11 => Step::Insert(near),
            _ => Step::Delete(near),
        });
    }
    let autocommit = count == 1 && sim.chance(0.5);
    Program { number, table, autocommit, catalog, steps }
}

#[derive(Debug, Default)]
struct Sum {
    committed: usize,
    wrote: usize,
    failed: usize,
    unknown: usize,
}

/// Runs one history. Returns the violation found, if any. With `cleans`, old row versions are removed meanwhile.
fn run(seed: u64, cleans: bool, sum: &mut Sum) -> Result<(), String> {
    let world = World::new(seed, 2);
    let cleaner = Cleaner::new(&world);
    let sim = Rc::clone(&world.sim);
    let book = Rc::new(Book::default());
    let start = |program: Program| {
        book.running.set(book.running.get() + 1);
        sim.start(client(Rc::clone(&world.source), Rc::clone(&book), program))
    };
    for (number, keys) in [(1, [0, 1]), (2, [8, 9])] {
        let steps = keys.map(Step::Insert).to_vec();
        start(Program { number, table: TABLE, autocommit: false, catalog: false, steps });
    }
    sim.run_until(|| book.running.get() == 0);
    if cleans {
        sim.start(cleaner.clone().run(Rc::clone(&sim)));
    }
    let bad = [0.0, 0.05, 0.2][sim.below(3) as usize];
    world.calls.network_faults.set(NetworkFaults { loss: bad, repeat: bad });
    for number in 3..3 + 4 + sim.below(5) as u32 {
        let running = start(program(&world, number));
        let killed = sim.chance(0.1);
        let sleep = sim.sleep(Duration::from_micros(sim.below(30_000)));
        if killed {
            sim.start(async move {
                sleep.await;
                running.abort();
            });
        }
        if sim.chance(0.4) {
            let pause = sim.lag();
            sim.block_on(pause);
        }
    }
    for _ in 0..sim.below(4) {
        let host = &world.hosts[sim.below(3) as usize];
        let group = Rc::clone(&host.group);
        let sleep = sim.sleep(Duration::from_micros(sim.below(20_000)));
        sim.start(async move {
            sleep.await;
            group.change_leader().await;
        });
    }
    sim.run_until(|| book.running.get() == 0);
    settle(&world);
    let history = book.seen.borrow();
    let versions = versions(&world, &cleaner.removed.borrow());
    for seen in history.iter() {
        match seen.outcome {
            Outcome::Committed(_) => sum.committed += 1,
            Outcome::Failed(_) => sum.failed += 1,
            Outcome::Unknown => sum.unknown += 1,
        }
        sum.wrote += usize::from(!seen.writes.is_empty());
    }
    let told = |violation| {
        let story: Vec<String> = history.iter().map(|seen| format!("{seen:?}")).collect();
        format!("{violation}\n{}\n{:?}", story.join("\n"), versions)
    };
    check(&history, &versions).map_err(told)?;
    check_catalog(&history)
}

/// Waits for the end of all transactions and checks that no lock and no latch is left.
fn settle(world: &World) {
    world.calls.network_faults.set(NetworkFaults { loss: 0.0, repeat: 0.0 });
    let pause = world.sim.sleep(Duration::from_secs(12));
    world.sim.block_on(pause);
    for host in &world.hosts {
        // A request of a killed client may have arrived after the report of its death.
        host.replica.coordinator_dead(NODE, Incarnation(1));
        assert_eq!(host.replica.locks_len(), 0, "locks are left");
        assert_eq!(host.replica.latches_len(), 0, "latches are left");
        assert_eq!(host.replica.prepared_len(), 0, "intents are left");
    }
}

fn first_violation(cleans: bool, seeds: std::ops::Range<u64>) -> Option<(u64, String)> {
    let mut sum = Sum::default();
    let found = seeds
        .clone()
        .find_map(|seed| run(seed, cleans, &mut sum).err().map(|violation| (seed, violation)));
    if found.is_none() {
        let count = usize::try_from(seeds.end - seeds.start).unwrap();
        assert!(count < sum.committed && count / 2 < sum.wrote, "too little happened: {sum:?}");
        assert!(count / 50 < sum.failed, "nothing ever failed: {sum:?}");
    }
    found
}

#[test]
fn every_history_is_strictly_serializable() {
    assert_eq!(first_violation(false, 0..SEEDS), None);
}

#[test]
fn histories_stay_serializable_while_old_versions_are_removed() {
    assert_eq!(first_violation(true, 0..SEEDS), None);
}

/// Checks that the test finds a violation if one of the protocol's rules is removed.
#[cfg(planted)]
#[test]
fn planted_bugs_of_the_protocol_are_detected() {
    // B16 new leader without low water, B21 reads not validated, B22 write-write conflicts, B23 timestamp cache, B37
    // proposals in flight skipped, B38 earlier attempts not sent. In several shards: B19 commit reported too early, B31
    // definite error for an unknown outcome, B39 intents readable.
    for bug in [16, 19, 21, 22, 23, 31, 37, 38, 39] {
        let found = crate::probe::with_bug(bug, || first_violation(false, 0..40 * SEEDS));
        println!("B{bug}: {:?}", found.as_ref().map(|(seed, what)| (seed, what.lines().next())));
        assert!(found.is_some(), "B{bug} was not detected");
    }
}
