//! The value that the samples of each format contain.

use shardforge_core::planner::catalog::index::IndexOptions;
use shardforge_core::planner::catalog::objects::TypeShape;
use shardforge_core::replica::periods::ClockHistory;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use shardforge_core::auth::principal::Principal;
use shardforge_core::auth::scram::Verifier;
use shardforge_core::base::codec::{CodecError, from_versioned, to_versioned};
use shardforge_core::base::format::{self, Format};
use shardforge_core::base::id::{Epoch, Incarnation, IndexId, NodeId, ShardId, TableId, TxnId};
use shardforge_core::base::key::Key;
use shardforge_core::base::routing::IndexRef;
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::mvcc::load::LoadPacker;
use shardforge_core::mvcc::version::{self, VersionHeader};
use shardforge_core::node::message::PeerMessage;
use shardforge_core::planner::catalog::descriptor::{
    CheckDescriptor, ColumnDescriptor, DatabaseDescriptor, DroppedColumn, Generated, IndexColumn,
    IndexDescriptor, SequenceDescriptor, TableDescriptor,
};
use shardforge_core::planner::catalog::foreign_key::{ForeignKeyDescriptor, ReferentialAction};
use shardforge_core::planner::catalog::objects::{
    CommentDescriptor, ExtensionDescriptor, SchemaDescriptor, TypeDescriptor, ViewDescriptor,
    ViewField, ViewTable, ViewUse,
};
use shardforge_core::planner::catalog::system_table::{Descriptor, relation_key};
use shardforge_core::raft::{Ballot, Membership, StoredMembership};
use shardforge_core::replica::command::{Command, Part, VersionWrite};
use shardforge_core::replica::intent::PreparedPart;
use shardforge_core::replica::machine::Fence;
use shardforge_core::replica::request::{
    ClientSequence, CommitBody, Expect, LockToken, LockedKey, Participant, RequestBody,
    ShardRequest, ShardWrite, TxnRef, Wait,
};
use shardforge_core::storage::chunk::{ChunkReader, chunks_of};
use shardforge_core::storage::log::{
    EntryKind, LogConfig, LogEntry, LogFile, LogPosition, LogRecord, LogWriter, NODE, recover,
};
use shardforge_core::storage::port::Family;
use shardforge_core::value::codec::{
    KeyReader, RowDecoder, RowEncoder, RowStamp, decode_key_column, encode_key_column,
    encode_key_prefix,
};
use shardforge_core::value::datum::Datum;
use shardforge_core::value::expr::are_identical;
use shardforge_core::value::types::DataType;
use shardforge_core::value::types::enums::{EnumLabel, EnumType};
use shardforge_core::value::types::interval::Interval;
use shardforge_core::value::types::numeric::Numeric;

use crate::Case;
use crate::{cluster, objects};

type Decoded<T> = Result<T, CodecError>;

/// A format whose sample contains `value`.
pub fn case<T: Debug + PartialEq + 'static>(
    format: Format,
    value: T,
    encode: impl Fn(&T) -> Vec<u8> + 'static,
    decode: impl Fn(&[u8]) -> Decoded<T> + 'static,
) -> Case {
    let value = std::rc::Rc::new(value);
    let expected = std::rc::Rc::clone(&value);
    let check = move |bytes: &[u8]| match decode(bytes) {
        Ok(found) if found == *expected => Ok(()),
        other => Err(format!("{other:?}")),
    };
    Case { format, encode: Box::new(move || encode(&value)), check: Box::new(check) }
}

/// A format with a version byte and a postcard form.
pub fn versioned<T>(format: Format, value: T) -> Case
where
    T: Debug + PartialEq + Serialize + DeserializeOwned + 'static,
{
    let encode = move |value: &T| to_versioned(format, value).to_vec();
    case(format, value, encode, move |bytes| from_versioned(format, bytes))
}

pub fn described<D: Descriptor + Debug + PartialEq + 'static>(value: D) -> Case {
    case(D::FORMAT, value, |value| value.encode().to_vec(), D::decode)
}

pub fn cases() -> Vec<Case> {
    let mut cases = vec![log_batch(), vote_file()];
    cases.extend(cluster::cases());
    cases.extend(group_records());
    cases.extend(rows());
    cases.extend(catalog());
    cases.extend(crate::changes::cases());
    cases.extend([snapshot_chunk(), peer_message(), objects::terms()]);
    cases
}

const SHARD: ShardId = ShardId(3);

/// Files of a log with an entry, a vote and a node record, without the zeros at their ends.
fn log_files(vote: &Bytes) -> BTreeMap<LogFile, Vec<u8>> {
    let new = recover(&BTreeMap::new(), &[], 7);
    let mut writer = LogWriter::resume(new.resume, LogConfig::default());
    let entry = LogRecord::Entry(LogEntry {
        position: LogPosition { term: 1, index: 0 },
        kind: EntryKind::COMMAND,
        payload: Bytes::from_static(b"entry"),
    });
    let meta = LogRecord::NodeMeta { key: 1, bytes: Bytes::from_static(b"node") };
    let records = vec![(SHARD, entry), (SHARD, LogRecord::Vote(vote.clone())), (NODE, meta)];
    let mut files = BTreeMap::<LogFile, Vec<u8>>::new();
    for write in writer.append(records).writes {
        let file = files.entry(write.file).or_default();
        let start = usize::try_from(write.offset).unwrap();
        file.resize(file.len().max(start + write.bytes.len()), 0);
        file[start..start + write.bytes.len()].copy_from_slice(&write.bytes);
    }
    for file in files.values_mut() {
        let len = file.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        file.truncate(len);
    }
    files
}

fn log_batch() -> Case {
    let encode = |vote: &Bytes| log_files(vote).remove(&LogFile::Segment(1)).unwrap();
    let decode = |bytes: &[u8]| {
        let mut segment = bytes.to_vec();
        segment.resize(segment.len().next_multiple_of(4_096), 0);
        let recovered = recover(&BTreeMap::from([(1, segment.into())]), &[], 7);
        let group = recovered.groups.get(&SHARD).ok_or(CodecError::Malformed("no group"))?;
        assert_eq!(&group.entries[0].payload[..], b"entry");
        assert_eq!(&recovered.node_meta[&1][..], b"node");
        group.vote.clone().ok_or(CodecError::Malformed("no vote"))
    };
    case(format::LOG_BATCH, Bytes::from_static(b"vote"), encode, decode)
}

fn vote_file() -> Case {
    let encode = |vote: &Bytes| {
        let files = log_files(vote);
        let mut copies = files.into_iter().filter(|(file, _)| matches!(file, LogFile::Votes(_)));
        copies.next().unwrap().1
    };
    let decode = |bytes: &[u8]| {
        let copy = Bytes::copy_from_slice(bytes);
        let recovered = recover(&BTreeMap::new(), &[copy], 7);
        let group = recovered.groups.get(&SHARD).ok_or(CodecError::Malformed("no group"))?;
        group.vote.clone().ok_or(CodecError::Malformed("no vote"))
    };
    case(format::VOTE_FILE, Bytes::from_static(b"vote"), encode, decode)
}

pub fn membership() -> Membership {
    let member =
        |machine: u32| shardforge_core::raft::MemberInfo { address: format!("n{machine}:1") };
    Membership {
        voters: vec![
            BTreeSet::from([1, 2].map(NodeId::machine)),
            BTreeSet::from([NodeId::machine(3)]),
        ],
        members: (1..=4).map(|machine| (NodeId::machine(machine), member(machine))).collect(),
    }
}

pub fn txn() -> TxnId {
    TxnId { node: NodeId::machine(2), incarnation: Incarnation(5), number: 600 }
}

fn command() -> Command {
    let at = Timestamp::from_unix_ms(1_700_000_000_000);
    let write = |index, value: &'static [u8]| VersionWrite {
        index,
        key: Key(Bytes::from_static(b"key")),
        value: Bytes::from_static(value),
    };
    let mut packer = LoadPacker::new(at);
    packer.put(b"loaded", 1, 2, b"row");
    Command {
        term: 3,
        epoch: Epoch(1),
        parts: vec![
            Part::Commit {
                txn: txn(),
                at,
                writes: vec![write(false, b"row"), write(true, b"")],
                client: Some(ClientSequence { client: 8, sequence: 9 }),
            },
            Part::Ingest { txn: txn(), at, index: false, remember: true, rows: packer.take() },
            Part::OracleLimit(at),
            Part::PlaceFence { table: TableId(16_384), version: 4, txn: txn() },
            Part::NodeDead { node: NodeId::machine(3), incarnation: Incarnation(7) },
        ],
    }
}

/// Adds the parts of two-phase commits, of spills and of changes of the topology.
fn command_case() -> Case {
    let mut command = command();
    let at = Timestamp::from_unix_ms(1_700_000_000_001);
    let writes = vec![VersionWrite {
        index: false,
        key: Key(Bytes::from_static(b"first")),
        value: Bytes::from_static(b"row"),
    }];
    let table = TableId(104);
    command.parts.extend([
        Part::Prepare { txn: txn(), at, piece: 1, writes, participants: vec![participant()] },
        Part::Settle { at, committed: true },
        Part::RemoveCommitted { transactions: vec![at] },
        Part::RaiseThreshold { up_to: at, all: true },
        Part::RemovePlace { table, index: IndexId(2) },
        Part::Topology(cluster::topology().encode()),
        Part::Retire(cluster::split()),
        Part::Freeze(cluster::merge()),
        Part::Thaw(cluster::merge()),
        Part::RemoveFences(vec![table]),
    ]);
    let changes = crate::spills::changes().into_iter().chain([crate::spills::appended()]);
    command.parts.extend(changes.map(|change| Part::Spill { txn: txn(), at, change }));
    case(format::COMMAND, command, |command| command.encode().to_vec(), Command::decode)
}

fn group_records() -> [Case; 11] {
    let position = LogPosition { term: 3, index: 1_000 };
    let stored = StoredMembership { position: Some(position), membership: membership() };
    let vote = Ballot { term: 3, node: NodeId::machine(2), committed: true };
    [
        case(format::VOTE, vote, |vote| vote.to_bytes().to_vec(), Ballot::from_bytes),
        case(format::MEMBERSHIP, membership(), |m| m.to_bytes().to_vec(), Membership::from_bytes),
        command_case(),
        versioned(format::APPLIED_POSITION, position),
        case(
            format::STORED_MEMBERSHIP,
            stored,
            |stored| stored.to_bytes().to_vec(),
            StoredMembership::from_bytes,
        ),
        versioned(format::ORACLE_LIMIT, Timestamp::from_unix_ms(1_700_000_000_000)),
        versioned(format::CLOCK_HISTORY, ClockHistory::from_text("1,0 900,5,800").unwrap()),
        versioned(format::THRESHOLD, Timestamp::from_unix_ms(1_700_000_000_000)),
        versioned(format::FENCE, Fence { version: 4, owner: txn() }),
        versioned(format::DEAD_NODE, Incarnation(7)),
        versioned(format::PREPARED, prepared()),
    ]
}

fn participant() -> Participant {
    let index_ref = IndexRef { table: TableId(104), version: 3, index: IndexId(0) };
    Participant { shard: SHARD, index_ref, key: Key(Bytes::from_static(b"first")) }
}

fn prepared() -> PreparedPart {
    let keys = vec![(false, Key(Bytes::from_static(b"first"))), (true, Key::MIN)];
    PreparedPart { txn: txn(), piece: 1, participants: vec![participant()], keys, committed: false }
}

/// A column of each type.
fn columns() -> Vec<(DataType, Datum)> {
    let numeric = Numeric::parse("-1234567.890").unwrap();
    let interval = Interval { months: 14, days: -3, micros: 4_000_005 };
    let array = Datum::array(DataType::Int4, vec![Datum::Int4(1), Datum::Null]);
    vec![
        (DataType::Bool, Datum::Bool(true)),
        (DataType::Int2, Datum::Int2(-2)),
        (DataType::Int4, Datum::Int4(70_000)),
        (DataType::Int8, Datum::Int8(i64::MIN)),
        (DataType::Float4, Datum::Float4(1.5)),
        (DataType::Float8, Datum::Float8(-0.1)),
        (DataType::Numeric { precision: None }, Datum::Numeric(numeric)),
        (DataType::Text, Datum::text("a\0ö")),
        (DataType::Int4, Datum::Null),
        (DataType::Bytea, Datum::Bytea(vec![0, 1, 255].into())),
        (DataType::Date, Datum::Date(9_000)),
        (DataType::Time, Datum::Time(3_600_000_000)),
        (DataType::Timestamp, Datum::Timestamp(-1)),
        (DataType::Timestamptz, Datum::Timestamptz(i64::MAX)),
        (DataType::Interval, Datum::Interval(interval)),
        (DataType::Uuid, Datum::Uuid(u128::MAX - 1)),
        (DataType::Oid, Datum::Oid(16_384)),
        (DataType::Array(Box::new(DataType::Int4)), array),
    ]
}

fn rows() -> [Case; 3] {
    let header = VersionHeader { tombstone: false, schema: 300, hash: 0xabcd };
    let encode_version = move |row: &Bytes| version::encode(header, row).to_vec();
    let decode_version = move |bytes: &[u8]| {
        let found = version::decode(&Bytes::copy_from_slice(bytes))?;
        assert_eq!(found.header, header);
        Ok(found.row)
    };
    let (types, row): (Vec<DataType>, Vec<Datum>) = columns().into_iter().unzip();

    [
        case(format::ROW_VERSION, Bytes::from_static(b"row"), encode_version, decode_version),
        stored_row(),
        case(format::ROW_KEY, row, |row| encode_key(row), move |bytes| decode_key(&types, bytes)),
    ]
}

/// The row also has two columns with padding, and refers to a large value.
fn stored_row() -> Case {
    let padded = [Some(4), None].map(|width| (DataType::Char(width), Datum::bpchar("é   ")));
    let large = (DataType::Text, Datum::Uuid(7 << 32 | 9_000));
    let (types, expected): (Vec<_>, Vec<_>) =
        columns().into_iter().chain(padded).chain([large]).unzip();
    let encoded =
        RowEncoder::new(types.clone()).encode(RowStamp(300 << 16 | 0xabcd), &expected).unwrap();
    let check = move |bytes: &[u8]| {
        let mut row = Vec::new();
        match RowDecoder::new(types.clone(), Vec::new()).decode_lazily(bytes, &mut row) {
            Ok(()) if are_identical(&row, &expected) => Ok(()),
            result => Err(format!("{result:?} {row:?}")),
        }
    };
    Case { format: format::ROW, encode: Box::new(move || encoded.clone()), check: Box::new(check) }
}

/// Every second column is descending.
fn encode_key(row: &[Datum]) -> Vec<u8> {
    let mut key = Vec::new();
    encode_key_prefix(&mut key, 16_384, 2);
    for (at, datum) in row.iter().enumerate() {
        encode_key_column(&mut key, datum, at % 2 == 1);
    }
    key
}

fn decode_key(types: &[DataType], bytes: &[u8]) -> Decoded<Vec<Datum>> {
    let mut reader = KeyReader::new(&bytes[8..]);
    let columns = types.iter().enumerate();
    columns.map(|(at, ty)| decode_key_column(&mut reader, ty, at % 2 == 1)).collect()
}

pub fn table() -> TableDescriptor {
    let id = ColumnDescriptor {
        nullable: false,
        default: Some("nextval('t_id_seq'::regclass)".into()),
        generated: Some(Generated::ByDefault),
        missing: Some(vec![5, 0, 0, 0, 0, 0, 0, 0]),
        ..ColumnDescriptor::new(1, "id", DataType::Int8)
    };
    let check = CheckDescriptor {
        oid: 16_386,
        name: "t_id_check".to_owned(),
        expr: "(id > 0)".into(),
        columns: vec![1],
        valid: false,
        no_inherit: true,
    };
    let dropped = DroppedColumn { id: 0, ty: DataType::Varchar(Some(10)) };
    let index = IndexDescriptor {
        id: IndexId(0),
        oid: 16_385,
        name: "t_pkey".to_owned(),
        unique: true,
        primary: true,
        constraint: true,
        options: IndexOptions::default(),
        columns: vec![IndexColumn { column: 0, descending: false, nulls_first: false }],
    };
    TableDescriptor {
        version: 2,
        columns: vec![id],
        indexes: vec![index],
        hidden_rowid: false,
        shard_key: vec![0],
        checks: vec![check],
        dropped: vec![dropped],
        foreign_keys: vec![foreign_key()],
        ..TableDescriptor::new(16_384, 5, "public", "t", 10)
    }
}

fn foreign_key() -> ForeignKeyDescriptor {
    ForeignKeyDescriptor {
        oid: 16_387,
        name: "t_id_fkey".to_owned(),
        columns: vec![1],
        table: 16_500,
        referenced: vec![2],
        index: 16_501,
        match_full: true,
        on_delete: ReferentialAction::SetDefault,
        on_update: ReferentialAction::Cascade,
        set_columns: vec![1],
        deferrable: true,
        deferred: false,
        valid: true,
    }
}

fn sequence() -> SequenceDescriptor {
    SequenceDescriptor {
        oid: 16_400,
        database: 5,
        schema: "public".to_owned(),
        name: "t_id_seq".to_owned(),
        owner: 10,
        ty: DataType::Int8,
        start: 1,
        initial: None,
        increment: -1,
        min: i64::MIN,
        max: i64::MAX,
        cache: 20,
        cycle: true,
        owned_by: Some((16_384, 0)),
        is_unlogged: false,
        sets: 7,
    }
}

fn objects() -> (SchemaDescriptor, TypeDescriptor, ViewDescriptor) {
    let database = 5;
    let owner = 10;
    let schema = "app".to_owned();
    let label = |oid, place, text: &str| EnumLabel { oid, place, text: text.into() };
    let labels = vec![label(16_412, 1 << 63, "sad"), label(16_413, (1 << 63) + 5, "happy")];
    let oid = 16_410;
    let array_oid = 16_411;
    let name = "mood".to_owned();
    let definition = EnumType { oid, array_oid, schema: schema.clone(), name, labels };
    let mood = DataType::Enum(Arc::new(definition.clone()));
    let field = |name: &str, ty| ViewField { name: name.to_owned(), ty };
    let table = ViewTable {
        oid: 16_384,
        name: "t".to_owned(),
        schema: Some("public".to_owned()),
        columns: vec![(1, "id".to_owned())],
    };
    let view = ViewDescriptor {
        oid: 16_420,
        database,
        schema: schema.clone(),
        name: "v".to_owned(),
        owner,
        columns: vec![field("a", mood.clone()), field("b", DataType::array_of(mood))],
        query: "select 'sad'::mood, null::mood[] from t".into(),
        tables: vec![table],
        settings: Default::default(),
        uses: vec![
            ViewUse { oid: 16_384, column: None },
            ViewUse { oid: 16_384, column: Some(1) },
            ViewUse { oid: 16_410, column: None },
        ],
    };
    let schema = SchemaDescriptor { oid: 16_409, database, name: schema, owner, exists: true };
    (
        schema,
        TypeDescriptor {
            database,
            owner,
            definition,
            shape: TypeShape::Enum,
            field_rules: Vec::new(),
            gaps: Default::default(),
        },
        view,
    )
}

fn comment() -> CommentDescriptor {
    CommentDescriptor { class: 1259, object: 16_384, part: 2, text: "key".to_owned(), author: 10 }
}

fn extension() -> ExtensionDescriptor {
    let name = "uuid-ossp".to_owned();
    let schema = "public".to_owned();
    let (dependents, members) = Default::default();
    ExtensionDescriptor { oid: 16_430, database: 5, name, schema, dependents, members }
}

fn catalog() -> [Case; 22] {
    let (schema, ty, view) = objects();
    let database =
        DatabaseDescriptor { oid: 16_390, name: "app".to_owned(), owner: 10, ..Default::default() };
    let verifier = Verifier {
        salt: Bytes::from_static(b"salt"),
        iterations: 4_096,
        stored_key: Bytes::from_static(&[1; 32]),
        server_key: Bytes::from_static(&[2; 32]),
    };
    let read_key = |bytes: &[u8]| Ok(Key(Bytes::copy_from_slice(bytes)));
    let access_control = objects::access_control(view.clone());
    [
        case(format::CATALOG, relation_key(5, "public", "t"), |key| key.0.to_vec(), read_key),
        described(database),
        objects::with_texts(objects::table(table())),
        described(sequence()),
        described(schema),
        objects::with_texts(objects::domain(&ty)),
        objects::with_texts(objects::routine()),
        described(objects::operator()),
        described(objects::user_cast()),
        described(objects::collation()),
        described(objects::configuration()),
        described(objects::dictionary()),
        described(objects::publication()),
        described(objects::setting()),
        described(objects::statistics()),
        described(objects::lineage()),
        versioned(format::LARGE_OBJECT, objects::large_object()),
        objects::with_texts(access_control),
        objects::with_texts(view),
        described(comment()),
        described(extension()),
        objects::role(Principal::superuser(Some(verifier))),
    ]
}

fn snapshot_chunk() -> Case {
    let pairs = vec![
        (Family::Data, Bytes::from_static(b"key"), Bytes::from_static(b"value")),
        (Family::Meta, Bytes::from_static(b"applied"), Bytes::new()),
    ];
    let decode = |bytes: &[u8]| ChunkReader::default().push(bytes);
    case(format::SNAPSHOT_CHUNK, pairs, |pairs| chunks_of(pairs)[0].to_vec(), decode)
}

fn peer_message() -> Case {
    let index_ref = IndexRef { table: TableId(16_384), version: 2, index: IndexId(0) };
    let key = Key(Bytes::from_static(b"key"));
    let at = Timestamp::from_unix_ms(1_700_000_000_000);
    let write = ShardWrite {
        index_ref,
        hash: 0xabcd,
        key: key.clone(),
        row: Some(Bytes::from_static(b"row")),
        succession: Default::default(),
        expect: Expect::Seen(Some(Timestamp(5))),
    };
    let body = CommitBody {
        txn: TxnRef { id: txn(), start: at, replays: 1 },
        at,
        tried: vec![at],
        writes: vec![write],
        locked: vec![LockedKey { index_ref, key, token: LockToken::default(), seen: None }],
        catalog: false,
        wait: Wait::Slice { slice_ms: 100 },
        client: None,
        participants: vec![participant()],
        piece: 1,
        reserve_ms: 200,
        is_repeated: true,
    };
    let request = ShardRequest { shard: SHARD, epoch: Epoch(1), body: RequestBody::Commit(body) };
    let message = PeerMessage::Request { id: 9, request };
    case(format::PEER_MESSAGE, message, |message| message.encode().to_vec(), PeerMessage::decode)
}
