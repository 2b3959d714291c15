//! The values in the samples of spilled and prepared transactions.

use bytes::Bytes;
use shardforge_core::base::format;
use shardforge_core::base::id::{IndexId, ShardId, TableId};
use shardforge_core::base::key::{Key, Span};
use shardforge_core::base::routing::IndexRef;
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::mvcc::load::LoadPacker;
use shardforge_core::replica::command::VersionWrite;
use shardforge_core::replica::request::LockMode;
use shardforge_core::replica::spill::{SpillChange, SpillPhase, SpillRecord};
use shardforge_core::sql::store::two_phase::PreparedTransaction;
use shardforge_core::txn::detached::DetachedTxn;
use shardforge_core::txn::export::{BlockWriter, block_rows};

use crate::Case;
use crate::values::{described, txn, versioned};

const AT: Timestamp = Timestamp::from_unix_ms(1_700_000_000_000);

fn key() -> Key {
    Key("first".into())
}

fn guards() -> Vec<(Span, LockMode)> {
    vec![(Span::point(key()), LockMode::KeyShared)]
}

pub fn changes() -> [SpillChange; 5] {
    let writes = vec![VersionWrite { index: true, key: key(), value: "row".into() }];
    [
        SpillChange::Write { writes, tables: [(TableId(104), 3)].into() },
        SpillChange::Undo(AT),
        SpillChange::Guard(guards()),
        SpillChange::Abort,
        SpillChange::Purge(vec![key()]),
    ]
}

pub fn cases() -> [Case; 5] {
    let record = SpillRecord {
        txn: txn(),
        phase: SpillPhase::Committed(AT.next()),
        last: AT,
        tables: [(TableId(104), 3)].into(),
        counts: [(104 << 32, 9)].into(),
        guards: Some(guards()),
    };
    let prepared = PreparedTransaction {
        changes: None,
        gid: "order 7".to_owned(),
        owner: 16_401,
        database: "shop".to_owned(),
        prepared_us: 1_700_000_000_000_000,
        txn: DetachedTxn { id: txn(), shards: [ShardId(1), ShardId(3)].into() },
    };
    [
        backup_block(),
        versioned(format::SPILL, record),
        versioned(format::SPILL_BATCH, (txn(), true)),
        versioned(format::SPILL_KEYS, vec![key(), Key::MIN]),
        described(prepared),
    ]
}

fn backup_block() -> Case {
    let rows = vec![(
        Bytes::from_static(b"\0\0\0\x01\0\0\x40\0\0\0\0\0key"),
        Bytes::from_static(b"\0\x01\0\x07row"),
    )];
    let encode = |rows: &Vec<(Bytes, Bytes)>| {
        let mut block = BlockWriter::default();
        block.push([&rows[0].0, &[]], &rows[0].1);
        block.0
    };
    crate::values::case(format::BACKUP_BLOCK, rows, encode, |bytes: &[u8]| {
        block_rows(&Bytes::copy_from_slice(bytes))
    })
}

pub fn appended() -> SpillChange {
    let mut packer = LoadPacker::new(AT);
    packer.put(b"first", 3, 7, b"row");
    SpillChange::Append(
        IndexRef { table: TableId(104), version: 3, index: IndexId(0) },
        packer.take(),
    )
}
