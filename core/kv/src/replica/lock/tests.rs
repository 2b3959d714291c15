//! Tests of the lock table: queues, deadlocks and dead coordinators.

use std::time::Duration;

use futures_util::FutureExt;
use proptest::prelude::*;

use super::*;
use shardforge_base::timestamp::Timestamp;

fn txn(number: u64) -> TxnRef {
    let id = TxnId { number, ..TxnId::default() };
    TxnRef { id, start: Timestamp(number), replays: 0 }
}

fn key(number: u8) -> Key {
    Key(vec![number].into())
}

fn request(table: &mut LockTable, number: u64, on: u8, mode: LockMode) -> Acquired {
    table.acquire(txn(number), &key(on), mode, true, Mono(0)).unwrap()
}

fn granted(acquired: Acquired) -> bool {
    matches!(acquired, Acquired::Granted(_))
}

fn wait(acquired: Acquired) -> oneshot::Receiver<LockResult> {
    match acquired {
        Acquired::Queued(answer) => answer,
        Acquired::Granted(_) => panic!("granted"),
    }
}

use LockMode::{Exclusive, Shared};

const MODES: [LockMode; 4] =
    [LockMode::KeyShared, Shared, LockMode::NoKeyExclusive, LockMode::Exclusive];

/// The table of the page "Explicit Locking" in PostgreSQL's manual.
#[test]
fn row_locks_conflict_as_in_postgresql() {
    let conflicts = ["...X", "..XX", ".XXX", "XXXX"];
    for (held, line) in MODES.into_iter().zip(conflicts) {
        for (wanted, mark) in MODES.into_iter().zip(line.chars()) {
            let mut table = LockTable::new(1);
            assert!(granted(request(&mut table, 1, 0, held)));
            let is_free = granted(request(&mut table, 2, 0, wanted));
            assert_eq!(is_free, mark == '.', "{held:?} {wanted:?}");
            assert_eq!(wanted.covers(held), held.covers(wanted) == (held == wanted));
        }
    }
}

#[test]
fn a_request_does_not_wait_for_compatible_ones() {
    let mut table = LockTable::new(1);
    let weak = LockMode::NoKeyExclusive;
    assert!(granted(request(&mut table, 1, 0, weak)));
    let mut two = wait(request(&mut table, 2, 0, weak));
    assert!(granted(request(&mut table, 3, 0, LockMode::KeyShared)));
    let mut four = wait(request(&mut table, 4, 0, Exclusive));
    let mut five = wait(request(&mut table, 5, 0, LockMode::KeyShared));
    table.release(txn(4).id);
    assert!(matches!((&mut five).now_or_never(), Some(Ok(Ok(_)))));
    assert_eq!((&mut two).now_or_never(), None);
    assert!(matches!((&mut four).now_or_never(), Some(Ok(Err(_)))));
}

#[test]
fn a_weaker_mode_admits_waiters() {
    let mut table = LockTable::new(1);
    assert!(granted(request(&mut table, 1, 0, Exclusive)));
    let mut two = wait(request(&mut table, 2, 0, Shared));
    table.weaken(txn(1).id, &key(0), Shared);
    assert!(matches!((&mut two).now_or_never(), Some(Ok(Ok(_)))));
    assert_eq!(table.held_by(txn(1).id), [(key(0), Shared)]);
    table.weaken(txn(1).id, &key(0), LockMode::None);
    table.weaken(txn(2).id, &key(0), LockMode::None);
    assert!(table.is_empty() && table.held.is_empty());
}

#[test]
fn a_session_and_its_transaction_are_one_in_a_deadlock() {
    let mut table = LockTable::new(1);
    // Transactions 1 and 2 belong to the sessions 11 and 12.
    table.link(txn(1).id, txn(11).id);
    table.link(txn(2).id, txn(12).id);
    assert!(granted(request(&mut table, 11, 0, Exclusive)));
    assert!(granted(request(&mut table, 2, 1, Exclusive)));
    let mut one = wait(request(&mut table, 1, 1, Exclusive));
    let mut two = wait(request(&mut table, 12, 0, Exclusive));
    let victims = [&mut one, &mut two].map(|answer| answer.now_or_never().is_some());
    assert_eq!(victims, [false, true]);
}

#[test]
fn the_search_ends_with_a_victim_that_waits_elsewhere_and_has_a_session() {
    let mut table = LockTable::new(1);
    table.link(txn(2).id, txn(12).id);
    assert!(granted(request(&mut table, 12, 0, Exclusive)));
    let _one = wait(request(&mut table, 1, 0, Exclusive));
    let result = table.wait_elsewhere(txn(2), &[txn(1).id], None);
    assert!(matches!(result, Err(ReplicaError::Deadlock(_))));
}

#[test]
fn a_search_lists_each_waiter_of_a_table_once_for_its_mode() {
    let mut table = LockTable::new(1);
    let count = 200;
    for number in 0..count {
        let mode = shardforge_base::table_lock::TableLockMode::AccessExclusive;
        let held = Default::default();
        let wait = crate::replica::request::Wait::Slice { slice_ms: 1 };
        let body = crate::replica::request::TableLockBody {
            txn: txn(number),
            table: TableId(7),
            mode,
            held,
            users: None,
            is_tentative: false,
            wait,
        };
        assert!(table.acquire_table(&body, true, Mono(0)).unwrap().is_none());
    }
    let mut listed = tables::ListedWaits::default();
    let edges = (0..count).flat_map(|number| table.new_blockers(txn(number).id, &mut listed));
    assert_eq!(Vec::from_iter(edges), Vec::from_iter((0..count - 1).map(|number| txn(number).id)));
}

#[test]
fn a_transaction_can_release_its_later_locks() {
    let mut table = LockTable::new(1);
    let token = |acquired| match acquired {
        Acquired::Granted(token) => token,
        Acquired::Queued(_) => panic!("the lock is taken"),
    };
    token(request(&mut table, 1, 0, Shared));
    let last = token(request(&mut table, 1, 1, Exclusive));
    assert!(granted(request(&mut table, 1, 0, Exclusive)), "a stronger mode of an earlier lock");
    assert!(granted(request(&mut table, 1, 2, Exclusive)));
    let mut two = wait(request(&mut table, 2, 2, Exclusive));
    let mut four = wait(request(&mut table, 4, 0, Shared));
    let mut three = wait(request(&mut table, 3, 0, Exclusive));
    table.release_since(txn(1).id, last);
    assert!(matches!((&mut two).now_or_never(), Some(Ok(Ok(_)))));
    assert!(matches!((&mut four).now_or_never(), Some(Ok(Ok(_)))), "the mode is still stronger");
    table.release(txn(4).id);
    assert_eq!((&mut three).now_or_never(), None, "an earlier lock was released");
    let mut one = wait(request(&mut table, 1, 2, Exclusive));
    table.release_since(txn(1).id, last);
    let ended = (&mut one).now_or_never();
    assert!(matches!(ended, Some(Ok(Err(ReplicaError::Refused(_))))), "{ended:?}");
    table.release(txn(1).id);
    assert!(matches!((&mut three).now_or_never(), Some(Ok(Ok(_)))));
}

#[test]
fn locks_are_granted_in_order_and_shared_ones_together() {
    let mut table = LockTable::new(1);
    assert!(granted(request(&mut table, 1, 0, Exclusive)));
    let mut two = wait(request(&mut table, 2, 0, Shared));
    let mut three = wait(request(&mut table, 3, 0, Shared));
    let mut four = wait(request(&mut table, 4, 0, Exclusive));
    let mut five = wait(request(&mut table, 5, 0, Shared));
    assert_eq!((&mut two).now_or_never(), None);
    table.release(txn(1).id);
    assert!(matches!((&mut two).now_or_never(), Some(Ok(Ok(_)))));
    assert!(matches!((&mut three).now_or_never(), Some(Ok(Ok(_)))));
    assert_eq!((&mut five).now_or_never(), None, "overtook a writer");
    table.release(txn(2).id);
    assert_eq!((&mut four).now_or_never(), None);
    table.release(txn(3).id);
    assert!(matches!((&mut four).now_or_never(), Some(Ok(Ok(_)))));
    table.release(txn(4).id);
    table.release(txn(5).id);
    assert!(table.is_empty());
    assert!(
        table.acquire(txn(5), &key(0), Shared, true, Mono(0)).is_err(),
        "an ended transaction got a lock"
    );
}

#[test]
fn a_repeated_request_keeps_its_place_in_the_queue() {
    let mut table = LockTable::new(1);
    assert!(granted(request(&mut table, 1, 0, Exclusive)));
    drop(wait(request(&mut table, 2, 0, Exclusive)));
    let mut three = wait(request(&mut table, 3, 0, Exclusive));
    table.release(txn(1).id);
    assert_eq!((&mut three).now_or_never(), None);
    assert!(granted(request(&mut table, 2, 0, Exclusive)));
    table.release(txn(2).id);
    assert!(matches!(three.now_or_never(), Some(Ok(Ok(_)))));
}

#[test]
fn only_the_youngest_transaction_of_a_deadlock_is_aborted() {
    let mut table = LockTable::new(1);
    for number in 1..=3 {
        assert!(granted(request(&mut table, number, number as u8, Exclusive)));
    }
    let mut one = wait(request(&mut table, 1, 2, Exclusive));
    let mut three = wait(request(&mut table, 3, 1, Exclusive));
    let mut two = wait(request(&mut table, 2, 3, Exclusive));
    let Some(Ok(Err(ReplicaError::Deadlock(cycle)))) = (&mut three).now_or_never() else {
        panic!("no victim")
    };
    assert_eq!(cycle.0.len(), 3, "{cycle}");
    assert_eq!((&mut one).now_or_never(), None);
    assert_eq!((&mut two).now_or_never(), None);
    table.release(txn(3).id);
    assert!(matches!(two.now_or_never(), Some(Ok(Ok(_)))));
}

#[test]
fn two_shared_holders_that_want_to_write_are_a_deadlock() {
    let mut table = LockTable::new(1);
    assert!(granted(request(&mut table, 1, 0, Shared)));
    assert!(granted(request(&mut table, 2, 0, Shared)));
    let mut one = wait(request(&mut table, 1, 0, Exclusive));
    let two = wait(request(&mut table, 2, 0, Exclusive));
    assert!(matches!(two.now_or_never(), Some(Ok(Err(ReplicaError::Deadlock(_))))));
    table.release(txn(2).id);
    assert!(matches!((&mut one).now_or_never(), Some(Ok(Ok(_)))));
    assert!(table.is_held_by_other(&key(0), txn(9).id));
}

#[test]
fn locks_of_a_dead_coordinator_are_released() {
    let mut table = LockTable::new(1);
    assert!(granted(request(&mut table, 1, 0, Exclusive)));
    let mut other = txn(7);
    other.id.node = NodeId::machine(2);
    let mut live = wait(table.acquire(other, &key(0), Exclusive, true, Mono(0)).unwrap());
    table.coordinator_dead(NodeId::default(), Incarnation(0));
    assert!(matches!((&mut live).now_or_never(), Some(Ok(Ok(_)))));
    assert_eq!(
        table.acquire(txn(8), &key(0), Shared, false, Mono(0)).unwrap_err(),
        ReplicaError::LockTimeout
    );
}

#[test]
fn an_orphaned_lock_is_released_if_another_transaction_waits() {
    let mut table = LockTable::new(1);
    assert!(granted(request(&mut table, 1, 0, Exclusive)));
    let mut two = wait(request(&mut table, 2, 0, Exclusive));
    let late = |seconds| Mono::ZERO + Duration::from_secs(seconds);
    table.keep(&[txn(1).id], late(2));
    table.expire_blockers(txn(2).id, late(6));
    assert_eq!((&mut two).now_or_never(), None);
    table.expire_blockers(txn(2).id, late(7));
    assert!(matches!((&mut two).now_or_never(), Some(Ok(Ok(_)))));
}

proptest! {
    /// After any sequence of requests and releases, the holders of a lock are compatible, no transactions wait
    /// in a cycle, and each waiting transaction waits for another one. The table is empty when all have ended.
    #[test]
    fn the_invariants_hold_after_every_step(
        steps in prop::collection::vec((1u64..6, 0u8..4, 0u8..6), 1..80)
    ) {
        let mut table = LockTable::new(1);
        let mut answers = Vec::new();
        for (number, on, what) in steps {
            match what {
                0 => table.release_keys(txn(number).id),
                1 => table.weaken(txn(number).id, &key(on), LockMode::None),
                _ => {
                    let mode = MODES[usize::from(what) - 2];
                    let got = table.acquire(txn(number), &key(on), mode, true, Mono(0));
                    answers.extend(got);
                }
            }
            for entry in table.locks.values() {
                for (at, holder) in entry.holders.iter().enumerate() {
                    let others = &entry.holders[..at];
                    prop_assert!(others.iter().all(|other| other.mode.is_compatible(holder.mode)));
                }
                prop_assert!(!entry.holders.is_empty());
            }
            for number in 1..6 {
                prop_assert_eq!(table.find_cycle(txn(number).id), None);
                let waits = table.waiting.contains_key(&txn(number).id);
                prop_assert_eq!(waits, !table.blockers_of(txn(number).id).is_empty());
            }
        }
        for number in 1..6 {
            table.release(txn(number).id);
        }
        prop_assert!(table.is_empty() && table.held.is_empty() && table.waiting.is_empty());
    }
}

#[test]
fn an_advisory_lock_expires_only_if_a_later_report_omits_its_holder() {
    let mut table = LockTable::default();
    let key = Key::from(ADVISORY_PREFIX.to_vec());
    let holder = txn(5);
    let waiter = txn(9);
    let id = |number| TxnId { number, ..holder.id };
    let _waits = [holder, waiter].map(|txn| table.acquire(txn, &key, Exclusive, true, Mono::ZERO));
    for (report, mode) in [
        (vec![], Exclusive),
        (vec![id(0)], Exclusive),
        (vec![holder.id, id(99)], Exclusive),
        (vec![id(99)], LockMode::None),
    ] {
        table.keep(&report, table.now);
        table.expire_blockers(waiter.id, table.now + Duration::from_secs(60));
        assert_eq!(table.mode_of(holder.id, &key), mode, "after {report:?}");
    }
}

#[test]
fn a_claim_is_listed_as_soon_as_its_lock_is_granted() {
    let mut table = LockTable::new(1);
    let key = Key::from(b"entry".to_vec());
    let [first, second] = [1, 2].map(|number| TxnId { number, ..TxnId::default() });
    let span = shardforge_base::key::Span::point(key.clone());
    table.claim(first, std::slice::from_ref(&key));
    assert_eq!(table.rivals(second, &span, 9), []);
    let holder = TxnRef { id: first, start: Default::default(), replays: 0 };
    table.acquire(holder, &key, LockMode::Exclusive, false, Mono::default()).unwrap();
    assert_eq!(table.rivals(second, &span, 9).len(), 1);
    assert_eq!(table.inconsistency(), None);
}
