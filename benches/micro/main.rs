//! Micro benchmarks of the core, each with a budget.
//!
//! `cargo bench -p shardforge-benches --bench micro`. Budgets are microseconds on one 2.5 GHz core. The
//! measured values are in benches/README.md. The benchmarks do not fail if a budget is exceeded.

mod group;
mod operations;
mod server;

use std::collections::BTreeMap;

use bytes::Bytes;
use divan::{Bencher, black_box};
use shardforge_core::base::id::{ShardId, Token};
use shardforge_core::base::key::{Key, Span};
use shardforge_core::base::time::Mono;
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::mvcc::read::{scan_at, versions_at};
use shardforge_core::mvcc::version::VersionHeader;
use shardforge_core::mvcc::{version, write};
use shardforge_core::parser::{NormalizedText, normalize, parse_one};
use shardforge_core::storage::log::{
    EntryKind, LogConfig, LogEntry, LogPosition, LogRecord, LogWriter, recover,
};
use shardforge_core::storage::memory::MemoryStores;
use shardforge_core::storage::port::{Family, StorageEffect, WriteBatch};

use group::SoloGroup;
use operations::Operation;
use server::Server;

fn main() {
    divan::main();
}

/// Budget 1 µs: a serving node handles an input without a request.
#[divan::bench]
fn effect_hop(bencher: Bencher<'_, '_>) {
    let mut server = Server::start(1, 1);
    bencher.bench_local(|| server.idle_input());
}

/// Budget 10 µs for a single entry, 6 µs per entry for 64 at once: propose, write, commit and apply.
#[divan::bench(args = [1, 64])]
fn raft_commit(bencher: Bencher<'_, '_>, in_flight: usize) {
    let mut group = SoloGroup::open();
    let command = Bytes::from(vec![7; 200]);
    bencher
        .counter(divan::counter::ItemsCount::new(in_flight))
        .bench_local(|| group.commit(&command, in_flight));
}

/// Budget 2 µs: plan the writes of a batch with one entry of 200 bytes.
#[divan::bench]
fn log_append(bencher: Bencher<'_, '_>) {
    let empty = recover(&BTreeMap::new(), &[], 7);
    let mut log = LogWriter::resume(empty.resume, LogConfig::default());
    let payload = Bytes::from(vec![7; 200]);
    let mut index = 0;
    bencher.bench_local(|| {
        index += 1;
        let position = LogPosition { term: 1, index };
        let payload = payload.clone();
        let record = LogRecord::Entry(LogEntry { position, kind: EntryKind::COMMAND, payload });
        let plan = log.append(vec![(ShardId(1), record)]);
        black_box(log.persisted(Mono::ZERO, plan.ticket));
    });
}

fn filled_store() -> MemoryStores {
    let mut stores = MemoryStores::default();
    let shard = ShardId(1);
    stores.perform(StorageEffect::Open(Token(1), shard));
    let mut batch = WriteBatch::default();
    for row in 0..10_000_u32 {
        let value = version::encode(VersionHeader::default(), &[7; 100]);
        write::put_version(&mut batch, Family::Data, &row.to_be_bytes(), stamp(1), value);
    }
    stores.perform(StorageEffect::Write(shard, batch));
    stores
}

fn stamp(at: u64) -> Timestamp {
    Timestamp(at)
}

/// Budget 1 µs: read the newest version of one key from the store in memory.
#[divan::bench]
fn point_read(bencher: Bencher<'_, '_>) {
    let mut stores = filled_store();
    let mut row = 0_u32;
    bencher.bench_local(|| {
        row = (row + 7_919) % 10_000;
        let keys = [Key::from(row.to_be_bytes().to_vec())];
        let request = versions_at(Family::Data, &keys, stamp(9));
        stores.perform(StorageEffect::Read(Token(2), ShardId(1), request))
    });
}

/// Budget 0.2 µs per row: scan a thousand rows with one version each.
#[divan::bench]
fn mvcc_scan(bencher: Bencher<'_, '_>) {
    let mut stores = filled_store();
    let span = Span {
        start: Key::from(0_u32.to_be_bytes().to_vec()),
        end: Key::from(1_000_u32.to_be_bytes().to_vec()),
    };
    bencher.counter(divan::counter::ItemsCount::new(1_000_usize)).bench_local(|| {
        let request = scan_at(Family::Data, span.clone(), stamp(9), false, 1_000);
        stores.perform(StorageEffect::Read(Token(3), ShardId(1), request))
    });
}

const SELECT: &str = "SELECT abalance FROM pgbench_accounts WHERE aid = 4711;";

/// Budget 0.5 µs: normalize a statement to look up its cached plan.
#[divan::bench]
fn normalize_text(bencher: Bencher<'_, '_>) {
    let mut text = NormalizedText::default();
    bencher.bench_local(|| normalize(black_box(SELECT), &mut text));
}

/// Budget 20 µs: parse a statement without a cached plan.
#[divan::bench]
fn parse_plan(bencher: Bencher<'_, '_>) {
    bencher.bench_local(|| parse_one(black_box(SELECT)).map(|parsed| parsed.is_some()));
}

/// Budget 10 µs: a SELECT of one row as a simple query, from input to replies.
#[divan::bench]
fn select_simple(bencher: Bencher<'_, '_>) {
    let mut server = Server::start(1, 1);
    operations::fill(&mut server);
    let mut id = 0;
    bencher.bench_local(|| {
        id = (id + 7) % 1_000;
        server.query(&format!("SELECT v FROM t WHERE id = {id}"))
    });
}

/// Budget 60 µs: an autocommit UPDATE of one row, with logs and stores in memory.
#[divan::bench]
fn update_simple(bencher: Bencher<'_, '_>) {
    let mut server = Server::start(1, 1);
    operations::fill(&mut server);
    let mut id = 0;
    bencher.bench_local(|| {
        id = (id + 7) % 1_000;
        server.query(&format!("UPDATE t SET v = v + 1 WHERE id = {id}"))
    });
}

/// Budget 7 µs: a SELECT of one row as a prepared statement. Bind, Describe, Execute and Sync arrive in one
/// input.
#[divan::bench]
fn select_prepared(bencher: Bencher<'_, '_>) {
    repeat(bencher, operations::select);
}

/// Budget 12 µs: the sum of a hundred adjacent rows, as a prepared statement.
#[divan::bench]
fn sum_prepared(bencher: Bencher<'_, '_>) {
    let mut server = Server::start(1, 1);
    operations::fill(&mut server);
    server.prepare("s", "SELECT sum(v) FROM t WHERE id BETWEEN $1 AND $2");
    let mut id = 0;
    bencher.bench_local(|| {
        id = (id + 7) % 900;
        server.execute("s", &[id, id + 99])
    });
}

/// Budget 100 µs: a TPC-B transaction of prepared statements, with logs and stores in memory.
#[divan::bench]
fn tpcb_prepared(bencher: Bencher<'_, '_>) {
    repeat(bencher, operations::tpcb);
}

fn repeat(bencher: Bencher<'_, '_>, prepare: fn(&mut Server) -> Operation) {
    let mut server = Server::start(1, 1);
    let mut operation = prepare(&mut server);
    let mut run = 0;
    bencher.bench_local(|| {
        run += 1;
        operation(&mut server, run);
    });
}
