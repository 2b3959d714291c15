//! Tests of schema changes that run beside transactions on the same table, and of abandoned fences.

use std::rc::Rc;
use std::time::Duration;

use super::world::{TABLE, World, get, hash_of, index_ref, key};
use crate::replica::request::{
    FenceBody, LockMode, RequestBody, ShardRequest, ShardResponse, Wait,
};
use crate::txn::error::TxnError;
use crate::txn::transaction::Transaction;
use crate::txn::types::{LockWait, RowWrite, TxnOptions, WriteKind};
use shardforge_base::id::{Epoch, Incarnation, NodeId, ShardId, TxnId};
use shardforge_base::table_lock::TableLockMode::{
    AccessExclusive, AccessShare, RowExclusive, Share,
};

const FOREVER: LockWait = LockWait::Forever;

/// Runs a test on a world with one data shard.
fn with<F: Future<Output = ()> + 'static>(test: impl FnOnce(Rc<World>) -> F + 'static) {
    let world = Rc::new(World::new(7, 1));
    Rc::clone(&world.sim).block_on(test(world));
}

fn begin(world: &World) -> Transaction {
    world.source.begin(TxnOptions::default())
}

/// Writes a row under a version of the table's descriptor.
async fn write(txn: &Transaction, version: u32) -> Result<(), TxnError> {
    txn.begin_statement().await?;
    let write = RowWrite {
        index_ref: index_ref(TABLE, version),
        hash: hash_of(1),
        key: key(TABLE, 1),
        kind: WriteKind::Put("row".into()),
        seen: None,
        tag: 0,
    };
    txn.write(vec![write]).await
}

#[test]
fn a_fence_refuses_old_descriptors_even_after_a_rollback() {
    with(|world| async move {
        let ddl = begin(&world);
        let old = begin(&world);
        write(&old, 1).await.unwrap();
        ddl.lock_tables(&[TABLE], AccessExclusive, FOREVER).await.unwrap();
        ddl.fence_table(index_ref(TABLE, 1)).await.unwrap();
        assert_eq!(old.commit().await, Err(TxnError::WrongSchema));
        let second = begin(&world);
        let refused = second.lock_tables(&[TABLE], AccessExclusive, LockWait::No).await;
        assert_eq!(refused, Err(TxnError::LockTimeout));
        ddl.rollback().await.unwrap();
        second.lock_tables(&[TABLE], AccessExclusive, FOREVER).await.unwrap();
        second.rollback().await.unwrap();
        let third = begin(&world);
        assert_eq!(get(&third, 1, LockMode::Exclusive).await, Err(TxnError::WrongSchema));
        let fourth = begin(&world);
        write(&fourth, 2).await.unwrap();
        fourth.commit().await.unwrap();
    });
}

#[test]
fn a_discarded_transaction_commits_only_what_comes_after() {
    with(|world| async move {
        let txn = begin(&world);
        write(&txn, 1).await.unwrap();
        txn.discard();
        let instead = RowWrite {
            index_ref: index_ref(TABLE, 1),
            hash: hash_of(2),
            key: key(TABLE, 2),
            kind: WriteKind::Put("instead".into()),
            seen: None,
            tag: 0,
        };
        txn.write(vec![instead]).await.unwrap();
        txn.commit().await.unwrap();
        let reader = begin(&world);
        assert_eq!(get(&reader, 1, LockMode::None).await.unwrap(), None);
        assert!(get(&reader, 2, LockMode::None).await.unwrap().is_some());
    });
}

#[test]
fn a_fence_is_abandoned_once_its_transaction_has_ended() {
    with(|world| async move {
        let replica = Rc::clone(&world.hosts[1].replica);
        let ddl = begin(&world);
        ddl.lock_tables(&[TABLE], AccessExclusive, FOREVER).await.unwrap();
        ddl.fence_table(index_ref(TABLE, 4)).await.unwrap();
        assert_eq!(replica.abandoned_fences(), []);
        world.sim.sleep(Duration::from_secs(20)).await;
        assert_eq!(replica.abandoned_fences(), [], "its node reports the transaction as running");
        // The new leader learns of the fence from the next report of its node.
        Rc::clone(&world.hosts[1].group).change_leader().await;
        replica.leadership_changed();
        world.sim.sleep(Duration::from_secs(20)).await;
        assert_eq!(
            replica.abandoned_fences(),
            [],
            "its node reports the transaction to the new leader"
        );
        drop(ddl);
        world.sim.sleep(Duration::from_secs(1)).await;
        assert_eq!(replica.abandoned_fences(), [(TABLE, 5)]);
        replica.fence_published(TABLE, 5);
        assert_eq!(replica.abandoned_fences(), []);
    });
}

/// Places a fence for a transaction of another node.
async fn fence_as(world: &World, node: NodeId, version: u32) {
    let txn = TxnId { node, incarnation: Incarnation(3), number: 1 };
    let body = RequestBody::PlaceFence(FenceBody { table: TABLE, version, txn });
    let request = ShardRequest { shard: ShardId(1), epoch: Epoch(1), body };
    let replica = Rc::clone(&world.hosts[1].replica);
    assert_eq!(replica.serve(Rc::new(request)).await, Ok(ShardResponse::Done));
}

/// Seed 45671838.
#[test]
fn a_fence_in_the_log_holds_after_its_repetition_was_refused() {
    with(|world| async move {
        let group = Rc::clone(&world.hosts[1].group);
        let old = begin(&world);
        write(&old, 1).await.unwrap();
        let ddl = begin(&world);
        ddl.lock_tables(&[TABLE], AccessExclusive, FOREVER).await.unwrap();
        let fence = FenceBody { table: TABLE, version: 2, txn: ddl.id() };
        let place = || {
            let body = RequestBody::PlaceFence(fence);
            let request = Rc::new(ShardRequest { shard: ShardId(1), epoch: Epoch(1), body });
            let replica = Rc::clone(&world.hosts[1].replica);
            async move { drop(replica.serve(request).await) }
        };

        // The first proposal waits for a majority, and the leader refuses the second one.
        group.delay.set(Duration::from_secs(5));
        let _first = world.sim.start(place());
        world.sim.sleep(Duration::from_secs(1)).await;
        group.refuses.set(true);
        place().await;
        group.refuses.set(false);
        assert_eq!(old.commit().await, Err(TxnError::WrongSchema));
    });
}

#[test]
fn a_fence_is_abandoned_once_its_node_is_dead() {
    with(|world| async move {
        let node = NodeId::machine(2);
        let replica = Rc::clone(&world.hosts[1].replica);
        fence_as(&world, node, 2).await;
        assert_eq!(replica.abandoned_fences(), []);
        replica.coordinator_dead(node, Incarnation(2));
        assert_eq!(replica.abandoned_fences(), [], "an earlier incarnation");
        replica.coordinator_dead(node, Incarnation(3));
        assert_eq!(replica.abandoned_fences(), [(TABLE, 2)]);
        replica.fence_published(TABLE, 2);
        fence_as(&world, node, 3).await;
        assert_eq!(
            replica.abandoned_fences(),
            [(TABLE, 3)],
            "the request came after the node was declared dead"
        );
        Rc::clone(&world.hosts[1].group).change_leader().await;
        replica.leadership_changed();
        world.sim.sleep(Duration::from_millis(100)).await;
        assert_eq!(
            replica.abandoned_fences(),
            [(TABLE, 3)],
            "the new leader treats the node as dead"
        );
    });
}

#[test]
fn a_fence_of_an_unreachable_node_is_abandoned_after_a_timeout() {
    with(|world| async move {
        let replica = Rc::clone(&world.hosts[1].replica);
        fence_as(&world, NodeId::machine(2), 2).await;
        world.sim.sleep(Duration::from_secs(4)).await;
        assert_eq!(replica.abandoned_fences(), []);
        world.sim.sleep(Duration::from_secs(2)).await;
        assert_eq!(replica.abandoned_fences(), [(TABLE, 2)]);
    });
}

#[test]
fn a_schema_change_waits_for_users_of_the_table_no_longer_than_asked() {
    with(|world| async move {
        let user = begin(&world);
        assert!(user.use_table(TABLE, AccessShare));
        let build = begin(&world);
        build.lock_tables(&[TABLE], Share, FOREVER).await.unwrap();
        build.rollback().await.unwrap();
        let clock = world.source.router().clock().clone();
        let began = clock.now().mono;
        let timeout = Duration::from_millis(2_500);
        let drop_table = begin(&world);
        let refused = drop_table.lock_tables(&[TABLE], AccessExclusive, LockWait::Timeout(timeout));
        assert_eq!(refused.await, Err(TxnError::LockTimeout));
        let waited = clock.now().mono.since(began);
        assert!(timeout <= waited && waited < timeout * 2, "{waited:?}");
        drop_table.rollback().await.unwrap();
        let again = begin(&world);
        let pause = world.sim.sleep(Duration::from_millis(100));
        world.sim.start(async move {
            pause.await;
            drop(user);
        });
        let began = clock.now().mono;
        again.lock_tables(&[TABLE], AccessExclusive, FOREVER).await.unwrap();
        let waited = clock.now().mono.since(began);
        assert!(waited < Duration::from_millis(500), "{waited:?}: the end was noticed late");
        let late = begin(&world);
        assert!(!late.use_table(TABLE, AccessShare));
        let wait = LockWait::Timeout(Duration::from_millis(10));
        assert_eq!(late.await_table(TABLE, AccessShare, wait).await, Err(TxnError::LockTimeout));
        again.rollback().await.unwrap();
        late.await_table(TABLE, AccessShare, FOREVER).await.unwrap();
        assert!(late.use_table(TABLE, RowExclusive));
    });
}

/// Both transactions use the table, and both try to lock it.
#[test]
fn two_schema_changes_that_wait_for_each_other_do_not_wait_for_ever() {
    with(|world| async move {
        let change = async |txn: Transaction| {
            let result = txn.lock_tables(&[TABLE], AccessExclusive, FOREVER).await;
            txn.rollback().await.unwrap();
            result
        };
        let one = begin(&world);
        let two = begin(&world);
        assert!(one.use_table(TABLE, AccessShare) && two.use_table(TABLE, AccessShare));
        let (one, two) = futures_util::join!(change(one), change(two));
        let victims = [&one, &two].map(|result| matches!(result, Err(TxnError::Deadlock(_))));
        assert!(victims[0] != victims[1], "{one:?} {two:?}");
        assert!(one.is_ok() || two.is_ok(), "{one:?} {two:?}");
    });
}

/// Seed 9200038: with 40 ns left, a schema change asked its own node for ever to wait for 0 ms.
#[test]
fn a_slice_is_never_shorter_than_the_time_that_is_left() {
    for (nanos, ms) in [(0, 0), (40, 1), (1_000_000, 1), (1_000_001, 2)] {
        assert_eq!(Wait::slice_ms(Duration::from_nanos(nanos)), ms, "{nanos} ns");
    }
}
