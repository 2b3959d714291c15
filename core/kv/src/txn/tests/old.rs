//! Tests of transactions while old row versions are removed.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

use super::world::{TABLE, World, get, hash_of, index_ref, key};
use crate::replica::machine::Machine;
use crate::replica::request::{LockMode, RequestBody, ResolveBody};
use crate::replica::testing::{Sim, SimStore};
use crate::storage::garbage::collect;
use crate::storage::port::{Collection, Family, WriteOp};
use crate::storage::versioned::Readable;
use crate::txn::error::TxnError;
use crate::txn::source::TxnSource;
use crate::txn::transaction::Transaction;
use crate::txn::types::{RowWrite, TxnOptions, WriteKind};
use shardforge_base::id::ShardId;
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;

/// Removes old versions from the stores of a world, and keeps copies of them.
#[derive(Clone)]
pub(super) struct Cleaner {
    source: Rc<TxnSource>,
    stores: Vec<(Rc<SimStore>, Rc<Machine>)>,
    /// Stored keys and values.
    pub(super) removed: Rc<RefCell<Vec<(Bytes, Bytes)>>>,
}

impl Cleaner {
    pub(super) fn new(world: &World) -> Self {
        let parts =
            |host: &super::world::Host| (Rc::clone(&host.store), Rc::clone(host.replica.machine()));
        let stores = world.hosts.iter().map(parts).collect();
        Self { source: Rc::clone(&world.source), stores, removed: Rc::default() }
    }

    /// Raises the thresholds of all shards. A shard without a leader keeps its own.
    async fn raise(&self, up_to: Timestamp) {
        for number in 0..self.stores.len() as u32 {
            let _ = self.source.raise_threshold(ShardId(number), up_to, false).await;
        }
    }

    fn clean(&self) {
        for (store, machine) in &self.stores {
            let span = Span { start: Key::MIN, end: Key::from(vec![0xff; 8]) };
            let threshold = machine.threshold();
            let task = Collection { family: Family::Data, span, threshold, hashes: None };
            let mut store = store.store.borrow_mut();
            let (batch, _) = collect(&*store, &task).unwrap();
            for op in &batch.ops {
                let WriteOp::Delete(family, key) = op else { panic!("a long range of versions") };
                let value = store.get(*family, key).unwrap().unwrap();
                self.removed.borrow_mut().push((key.clone(), value));
            }
            store.write(&batch);
        }
    }

    /// Removes old versions at random times. Sometimes it raises the thresholds above running transactions, as if their
    /// node had been declared dead.
    pub(super) async fn run(self, sim: Rc<Sim>) {
        for _ in 0..sim.below(12) {
            sim.sleep(Duration::from_micros(sim.below(8_000))).await;
            let Ok(horizon) = self.source.report_horizon().await else { continue };
            let up_to = if sim.chance(0.15) { horizon.granted } else { horizon.unused };
            self.raise(up_to).await;
            self.clean();
        }
    }
}

/// Runs a test on a world with one data shard.
fn with<F: Future<Output = ()> + 'static>(test: impl FnOnce(Rc<World>, Cleaner) -> F + 'static) {
    let world = Rc::new(World::new(7, 1));
    let cleaner = Cleaner::new(&world);
    Rc::clone(&world.sim).block_on(test(world, cleaner));
}

async fn write(world: &World, kind: WriteKind) -> Transaction {
    let txn = world.source.begin(TxnOptions::default());
    txn.begin_statement().await.unwrap();
    let seen = match kind {
        WriteKind::Insert(_) | WriteKind::InsertLocked(_) => None,
        WriteKind::Put(_) | WriteKind::Delete | WriteKind::Move(_) | WriteKind::Free => {
            get(&txn, 1, LockMode::Exclusive).await.unwrap().and_then(|found| found.version)
        }
    };
    let write = RowWrite {
        index_ref: index_ref(TABLE, 1),
        hash: hash_of(1),
        key: key(TABLE, 1),
        kind,
        seen,
        tag: 0,
    };
    txn.write(vec![write]).await.unwrap();
    txn
}

#[test]
fn an_insert_over_a_removed_tombstone_is_no_conflict() {
    with(|world, cleaner| async move {
        write(&world, WriteKind::Insert("row".into())).await.commit().await.unwrap();
        write(&world, WriteKind::Delete).await.commit().await.unwrap();
        let insert = write(&world, WriteKind::Insert("again".into())).await;
        cleaner.raise(insert.start().previous()).await;
        cleaner.clean();
        assert_eq!(cleaner.removed.borrow().len(), 2);
        // The new leader has no lock of the transaction and no cached versions.
        Rc::clone(&world.hosts[1].group).change_leader().await;
        insert.commit().await.unwrap();
    });
}

#[test]
fn a_transaction_below_the_threshold_can_neither_read_nor_commit() {
    with(|world, cleaner| async move {
        write(&world, WriteKind::Insert("row".into())).await.commit().await.unwrap();
        let old = write(&world, WriteKind::Delete).await;
        let reader = world.source.begin(TxnOptions::default());
        reader.begin_statement().await.unwrap();
        cleaner.raise(reader.start()).await;
        assert_eq!(get(&reader, 1, LockMode::None).await.err(), Some(TxnError::TooOld));
        // Its commit may have happened before, for all that the shard can find out.
        assert!(matches!(old.commit().await, Err(TxnError::TooOld | TxnError::Unknown)));
        let later = world.source.begin(TxnOptions::default());
        assert!(get(&later, 1, LockMode::None).await.unwrap().is_some());
    });
}

#[test]
fn a_lost_commit_below_the_threshold_has_an_unknown_outcome() {
    with(|world, cleaner| async move {
        let at = write(&world, WriteKind::Insert("row".into())).await.commit().await.unwrap();
        write(&world, WriteKind::Delete).await.commit().await.unwrap();
        let txn = write(&world, WriteKind::Insert("again".into())).await;
        let resolve = || {
            let key = key(TABLE, 1);
            let tried = vec![at];
            let body = ResolveBody {
                txn: txn.id(),
                index_ref: index_ref(TABLE, 1),
                key,
                tried,
                prepared: false,
            };
            world.source.ask(ShardId(1), RequestBody::Resolve(body))
        };
        assert!(resolve().await.is_ok());
        cleaner.raise(txn.start().previous()).await;
        cleaner.clean();
        assert_eq!(resolve().await.err(), Some(TxnError::TooOld));
    });
}
