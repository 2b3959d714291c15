//! Opens a group whose store has become durable before its log.

use std::rc::Rc;

use bytes::Bytes;
use shardforge_core::base::id::{Incarnation, NodeId, ShardId};
use shardforge_core::base::rng::Rng;
use shardforge_core::raft::{GroupConfig, Ports, RaftGroup, RaftMessage, RecoveredLog, Transport};
use shardforge_core::step::Stepper;
use shardforge_core::storage::log::{EntryKind, LogEntry, LogPosition};

use crate::disk::{Disk, replay};
use crate::machine::{Machine, MachineHandle};

struct NoTransport;

impl Transport for NoTransport {
    fn send(&self, _group: ShardId, _to: NodeId, _message: RaftMessage) {}
}

/// Opens a log of blank entries with these terms. Returns its last position afterwards, in memory and on the disk.
fn reopened(terms: &[u64], applied: LogPosition) -> [Option<LogPosition>; 2] {
    let blank = |(index, term): (u64, &u64)| LogEntry {
        position: LogPosition { term: *term, index },
        kind: EntryKind::BLANK,
        payload: Bytes::new(),
    };
    let mut log =
        RecoveredLog { entries: (0..).zip(terms).map(blank).collect(), ..Default::default() };
    let disk = Rc::new(Disk::default());
    let machine = Rc::new(Machine::default());
    machine.state.borrow_mut().position = Some(applied);
    machine.flushed.borrow_mut().position = Some(applied);
    let ports = Ports {
        log: disk.clone(),
        transport: Rc::new(NoTransport),
        machine: Rc::new(MachineHandle(machine)),
    };
    let stepper = Stepper::new(Rng::new(1));
    let config = GroupConfig::new(ShardId(1), NodeId::machine(1), Incarnation(2));
    let group = RaftGroup::open(config, stepper.handle(), log.clone(), ports).unwrap();
    for record in disk.taken.borrow().iter().flat_map(|batch| &batch.records) {
        replay(&mut log, record);
    }
    [group.status().last_log, log.entries.last().map(|entry| entry.position).or(log.purged)]
}

#[test]
fn entries_that_conflict_with_the_store_are_dropped() {
    let applied = LogPosition { term: 3, index: 2 };
    for terms in [&[1, 2, 2, 2][..], &[1, 2, 2], &[1, 2], &[1, 4], &[1, 4, 4, 4]] {
        assert_eq!(reopened(terms, applied), [Some(applied); 2], "{terms:?}");
    }
    assert_eq!(reopened(&[1, 2, 3, 4], applied), [Some(LogPosition { term: 4, index: 3 }); 2]);
}
