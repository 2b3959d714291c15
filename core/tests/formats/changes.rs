//! The samples of the change log and of the replication slots.

use bytes::Bytes;

use crate::Case;
use crate::values::{described, versioned};
use shardforge_core::base::format;
use shardforge_core::base::id::TxnId;
use shardforge_core::base::time::Wall;
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::replication::record::{
    RecordedColumn, RecordedEntry, RecordedPublication, RecordedRelation, RecordedRow,
    RecordedTable, RecordedType,
};
use shardforge_core::replication::slots::{ReplicationSlot, ReplicationSlots, SlotPhase};
use shardforge_core::replication::subscriber::progress::SubscriptionProgress;
use shardforge_core::txn::change_log::ChangeSummary;
use shardforge_core::value::datum::Datum;
use shardforge_core::value::types::DataType;
use shardforge_core::value::types::enums::EnumType;

fn table() -> RecordedTable {
    let int = || RecordedType::BuiltIn(DataType::Int4);
    let names = EnumType::unresolved;
    let fields = vec![
        RecordedType::Array(Box::new(RecordedType::Enum(Box::new(names(16_401))))),
        RecordedType::Range(Box::new(([16_402, 16_403].map(names), int())), true),
    ];
    let columns =
        vec![RecordedColumn { name: "id".into(), ordinal: 0, is_key: true, declared: (23, -1) }];
    RecordedTable {
        oid: 16_400,
        types: vec![int(), RecordedType::Row(Box::new(names(16_404)), fields, Default::default())],
        relations: [(
            1,
            RecordedRelation {
                oid: 16_399,
                names: ["public", "orders"].map(String::from),
                identity: b'd',
                columns,
            },
        )]
        .into(),
        publications: vec![RecordedPublication {
            name: "shop".into(),
            actions: [true, true, false, true],
            level: 1,
            omitted: vec![1],
        }],
    }
}

pub fn cases() -> [Case; 4] {
    let summary = ChangeSummary {
        database: 5,
        txn: TxnId { number: 9, ..TxnId::default() },
        chunks: 2,
        changes: 700,
    };
    let new = RecordedRow::new([(&DataType::Int4, &Datum::Int4(7))].into_iter(), vec![0]).unwrap();
    let row = RecordedEntry::Row { table: 16_400, is_update: true, old: None, new: Some(new) };
    let slot = ReplicationSlot {
        database: 5,
        confirmed: Timestamp(1 << 58),
        phase: SlotPhase::Ready,
        is_temporary: true,
        holder: Some((7, Wall(8))),
        turn: 9,
    };
    [
        versioned(format::RECORDED_COMMIT, (summary, Bytes::from_static(b"tail"))),
        versioned(
            format::RECORDED_CHANGE,
            [RecordedEntry::Table(table()), row, RecordedEntry::Truncate(vec![16_400], 2)],
        ),
        described(SubscriptionProgress {
            oid: 16_500,
            revision: 2,
            turn: 3,
            position: 4,
            times: Some([5, 6]),
            uncopied: [7].into(),
            copied: [(8, 9)].into(),
            copied_rows: 10,
            missing_rows: 11,
            error_counts: [12, 13],
            error: Some("23505".into()),
            failed_at: 14,
            failures: 15,
            attempts: 16,
        }),
        described(ReplicationSlots([("search".to_owned(), slot)].into())),
    ]
}
