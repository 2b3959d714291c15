//! The final checks of the extra workloads.

use std::collections::BTreeMap;
use std::ops::Range;

use shardforge_io_sim::{Rows, World};

use super::Extra;
use crate::checker::{
    locks as locks_check, notify as notify_check, numbers as numbers_check, tables,
    upserts as upserts_check,
};
use crate::finding::{Checker, Reporter, Violation};
use crate::history::{History, Observation, Span, TxnOutcome};
use crate::retry::{ATTEMPT, retry};
use crate::scenario::id;
use crate::workload::backups::BackupsClient;
use crate::workload::{analytics, api, blobs, bulk, large, notify, orphans, partitions};
use crate::workload::{changes, contention, subscriber};
use crate::workload::{
    definitions, references, routines, savepoints, schema, stamps, tpcc, upserts, vectors,
};

impl Extra {
    /// Reads the final state of the workload's tables, and checks the history of its clients.
    ///
    /// # Errors
    ///
    /// The first violation of a checker that is not muted.
    pub fn check(
        self,
        reporter: &Reporter,
        world: &mut World,
        history: &History,
    ) -> Result<(), Violation> {
        match self {
            Self::Schema => check_tables(reporter, world, history, schema::TABLES),
            Self::Numbers => reporter.filter(numbers_check::check(&history.numbers)),
            Self::Online => check_builds(reporter, world, history),
            Self::Heap => check_tables(reporter, world, history, schema::HEAPS),
            Self::Savepoints => check_tables(reporter, world, history, savepoints::TABLES),
            Self::Large => check_large(reporter, world, history),
            Self::Locks => reporter.filter(locks_check::check(&history.increments)),
            Self::Notify => {
                let rows = retry(world, &[notify::read_all()])?;
                let committed = rows.iter().map(|row| id(row)).collect();
                reporter.filter(notify_check::check(&history.calls, &committed))
            }
            Self::Upserts => {
                let (counts, claims) = upserts::read_all();
                let mut counters = BTreeMap::new();
                for query in counts {
                    counters.extend(numbers_by_id(&retry(world, &[query])?));
                }
                let owners = numbers_by_id(&retry(world, &[claims])?);
                reporter.filter(upserts_check::check(&history.upserts, &counters, &owners))
            }
            Self::References => {
                let mut last = retry(world, &[references::orphans()])?;
                last.extend(retry(world, &[orphans::AUDIT.to_owned()])?);
                reporter.admit(
                    history.orphans.is_empty() && last.is_empty(),
                    Checker::References,
                    || format!("{}; at the end {last:?}", history.orphans.join("; ")),
                )
            }
            Self::Roles | Self::Heavy | Self::Stale | Self::Dependents | Self::Operators => {
                reporter.admit(history.wrong_answers.is_empty(), Checker::Answers, || {
                    history.wrong_answers.join("; ")
                })
            }
            Self::Spills => check_audits(reporter, world, history, bulk::WAYS.map(bulk::audit)),
            Self::Api => check_audits(reporter, world, history, [api::AUDIT.to_owned()])
                .and_then(|()| reporter.filter(api::check_idle(world))),
            Self::Analytics => check_audits(reporter, world, history, analytics::audits()),
            Self::Backups => {
                reporter.filter(history.backup.as_ref().map_or(Ok(()), BackupsClient::check))
            }
            Self::Blobs => check_audits(reporter, world, history, blobs::AUDITS.map(String::from)),
            Self::Changes => {
                check_audits(reporter, world, history, changes::AUDITS.map(String::from))
                    .and_then(|()| reporter.filter(subscriber::check(world)))
            }
            Self::Partitions => {
                check_audits(reporter, world, history, partitions::AUDITS.map(String::from))
            }
            Self::Stamps => {
                check_audits(reporter, world, history, stamps::AUDITS.map(String::from))
            }
            Self::Definitions => {
                check_audits(reporter, world, history, definitions::AUDITS.map(String::from))
            }
            Self::Templates => check_audits(reporter, world, history, []),
            Self::Tpcc => check_audits(reporter, world, history, tpcc::audits()),
            Self::Vectors => check_audits(reporter, world, history, [vectors::audit("[3,4]", 4)]),
            Self::Routines => check_routines(reporter, world, history),
            Self::Queue => check_audits(reporter, world, history, [contention::QUEUE_AUDIT.into()]),
            Self::Ordered => {
                check_audits(reporter, world, history, [contention::TILLS_AUDIT.into()])
            }
            Self::Bookings => {
                check_audits(reporter, world, history, [contention::STAYS_AUDIT.into()])
            }
            _ => Ok(()),
        }
    }
}

/// Returns the numbers in the second column by the one in the first.
fn numbers_by_id(rows: &Rows) -> BTreeMap<u64, i64> {
    let number = |row: &[Option<String>]| row.get(1)?.as_ref()?.parse().ok();
    rows.iter().filter_map(|row| Some((id(row), number(row)?))).collect()
}

/// Checks that every small table accepts writes and that its indexes agree with the table.
fn check_tables(
    reporter: &Reporter,
    world: &mut World,
    history: &History,
    numbers: Range<u32>,
) -> Result<(), Violation> {
    let mut seen = history.tables.clone();
    for table in numbers {
        let values = format!("({ATTEMPT}, {ATTEMPT}, 1000 + {ATTEMPT})");
        let insert = format!("INSERT INTO small{table} VALUES {values}");
        let delete = format!("DELETE FROM small{table} WHERE 1000 <= c + 0");
        let written = retry(world, &[schema::create(table), insert, delete]);
        reporter.admit(written.is_ok(), Checker::Fences, || {
            format!("table {table} takes no writes: {written:?}")
        })?;
        // Dropping the index that the query used makes the next query use another one.
        for index in schema::indexes(table) {
            for column in ["b", "c"] {
                let [by_index, by_table] = schema::both_ways(table, column);
                let began = world.now();
                let read = [retry(world, &[by_index])?, retry(world, &[by_table])?];
                let span = Span { client: 0, began, ended: world.now() };
                match schema::compare(&read) {
                    Ok(rows) => {
                        seen.observations.push(Observation { table, span, only: None, rows })
                    }
                    Err(what) => {
                        let what = format!("at the end, table {table} by column {column}: {what}");
                        seen.disagreements.push(what);
                    }
                }
            }
            retry(world, &[format!("DROP INDEX IF EXISTS {index}")])?;
        }
    }
    reporter.filter(tables::check(&seen))
}

/// Checks that all builds end within half a minute, and then their tables.
fn check_builds(
    reporter: &Reporter,
    world: &mut World,
    history: &History,
) -> Result<(), Violation> {
    let running = "SELECT index_relid::regclass, phase FROM pg_stat_progress_create_index";
    for _ in 0..30 {
        if retry(world, &[running.to_owned()])?.is_empty() {
            break;
        }
        world.run_for(std::time::Duration::from_secs(1));
    }
    check_audits(reporter, world, history, [running, schema::ONLINE_AUDIT].map(str::to_owned))?;
    check_tables(reporter, world, history, schema::ONLINE)
}

/// Checks that no audit has a row, and that each committed transfer has written its receipt once.
fn check_routines(
    reporter: &Reporter,
    world: &mut World,
    history: &History,
) -> Result<(), Violation> {
    check_audits(reporter, world, history, routines::audits())?;
    let counts = numbers_by_id(&retry(world, &[routines::RECEIPTS.to_owned()])?);
    for (id, fate) in &history.receipts {
        let count = counts.get(id).copied().unwrap_or(0);
        let what = || format!("receipt {id} is {fate:?} and has {count} rows");
        let min = i64::from(*fate == TxnOutcome::Committed);
        let max = i64::from(*fate != TxnOutcome::Aborted);
        reporter.admit(min <= count, Checker::AcknowledgedWrites, what)?;
        reporter.admit(count <= max, Checker::OnlyCommittedWrites, what)?;
    }
    Ok(())
}

/// Checks that all acknowledged large rows are there and have the right length.
fn check_large(reporter: &Reporter, world: &mut World, history: &History) -> Result<(), Violation> {
    let mut seen = history.tables.clone();
    let began = world.now();
    let rows = retry(world, &[large::read_all()])?;
    let span = Span { client: 0, began, ended: world.now() };
    match schema::by_id(&rows) {
        Ok(rows) => {
            seen.observations.push(Observation { table: large::TABLE, span, only: None, rows })
        }
        Err(what) => seen.disagreements.push(what),
    }
    reporter.filter(tables::check(&seen))
}

/// Checks that no client has had a wrong answer, and that some queries return no rows.
fn check_audits(
    reporter: &Reporter,
    world: &mut World,
    history: &History,
    audits: impl IntoIterator<Item = String>,
) -> Result<(), Violation> {
    let mut wrong = history.wrong_answers.clone();
    for audit in audits {
        wrong.extend(retry(world, &[audit])?.iter().map(|row| format!("at the end {row:?}")));
    }
    reporter.admit(wrong.is_empty(), Checker::Answers, || wrong.join("; "))
}
