//! Tests of advisory locks when the leader of the system shard changes.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use super::world::World;
use crate::replica::ports::Consensus;
use crate::txn::advisory::{AdvisoryKind, AdvisoryLocks};
use crate::txn::error::TxnError;
use crate::txn::types::{LockWait, TxnOptions};
use shardforge_base::key::Key;

const KIND: AdvisoryKind = AdvisoryKind { shared: false, in_transaction: false };

fn with<F: Future<Output = ()> + 'static>(test: impl FnOnce(Rc<World>) -> F + 'static) {
    let world = Rc::new(World::new(7, 1));
    Rc::clone(&world.sim).block_on(test(world));
}

struct Session {
    locks: Rc<AdvisoryLocks>,
    has_ended: Rc<Cell<bool>>,
}

fn session(world: &World) -> Session {
    let has_ended = Rc::new(Cell::new(false));
    let ended = Rc::clone(&has_ended);
    let on_loss = Box::new(move || ended.set(true));
    Session { locks: AdvisoryLocks::new(Rc::clone(&world.source), on_loss), has_ended }
}

async fn lock(world: &World, session: &Session, wait: LockWait) -> Result<(), TxnError> {
    let txn = world.source.begin(TxnOptions::default());
    session.locks.lock(&txn, Key(vec![7].into()), KIND, None, wait).await
}

/// Elects a new leader. Reports the locks to it if requested, as the node does after a heartbeat.
async fn elect(world: &World, reports: bool) {
    let system = &world.hosts[0];
    Rc::clone(&system.group).change_leader().await;
    system.replica.leadership_changed();
    if reports {
        let now = world.source.router().clock().now().mono;
        world.source.report_advisory_locks(system.group.term(), now);
    }
}

#[test]
fn a_new_leader_learns_of_the_locks_before_it_grants_others() {
    with(|world| async move {
        let one = session(&world);
        let two = session(&world);
        lock(&world, &one, LockWait::No).await.unwrap();
        for reports in [true, false, true] {
            elect(&world, reports).await;
            if !reports {
                // The next request of the session reports its locks, too.
                one.locks.confirm().await.unwrap();
            }
            assert_eq!(lock(&world, &two, LockWait::No).await, Err(TxnError::LockTimeout));
            one.locks.confirm().await.unwrap();
        }
        assert!(one.locks.unlock(&Key(vec![7].into()), false, None).await);
        lock(&world, &two, LockWait::No).await.unwrap();
        assert!(!one.has_ended.get() && !two.has_ended.get());
    });
}

#[test]
fn a_session_that_reports_too_late_has_lost_its_locks() {
    with(|world| async move {
        let one = session(&world);
        let two = session(&world);
        lock(&world, &one, LockWait::No).await.unwrap();
        elect(&world, false).await;
        let began = world.source.router().clock().now().mono;
        lock(&world, &two, LockWait::Forever).await.unwrap();
        let waited = world.source.router().clock().now().mono.since(began);
        assert!(Duration::from_millis(1_900) < waited, "granted after {waited:?}");
        assert!(matches!(one.locks.confirm().await, Err(TxnError::Unavailable(_))));
        assert!(one.has_ended.get() && !two.has_ended.get());
        two.locks.confirm().await.unwrap();
    });
}

#[test]
fn a_cancelled_wait_leaves_no_lock() {
    with(|world| async move {
        let one = session(&world);
        let two = session(&world);
        let three = session(&world);
        lock(&world, &one, LockWait::No).await.unwrap();
        let clock = world.source.router().clock().clone();
        let waiting = lock(&world, &two, LockWait::Forever);
        assert!(clock.timeout(Duration::from_millis(300), waiting).await.is_err());
        one.locks.unlock_all(None).await;
        world.sim.sleep(Duration::from_millis(200)).await;
        lock(&world, &three, LockWait::No).await.unwrap();
        three.locks.close();
        world.sim.sleep(Duration::from_millis(200)).await;
        lock(&world, &two, LockWait::No).await.unwrap();
    });
}

/// The session is cut off during a whole term, in which another one takes the lock and releases it.
#[test]
fn a_session_that_misses_a_leader_has_lost_its_locks() {
    with(|world| async move {
        let one = session(&world);
        let two = session(&world);
        lock(&world, &one, LockWait::No).await.unwrap();
        elect(&world, false).await;
        lock(&world, &two, LockWait::Forever).await.unwrap();
        two.locks.unlock_all(None).await;
        elect(&world, false).await;
        assert!(one.locks.confirm().await.is_err() && one.has_ended.get());
    });
}
