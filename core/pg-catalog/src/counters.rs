//! `pg_stat_user_tables`, `pg_stat_user_indexes` and their functions. They count what this node has run since its start.
//!
//! A column without a counter is NULL. The rows of a partition count for its table.

use std::rc::Rc;

use crate::functions::Outcome;
use crate::relations::each_index;
use crate::row_builder::RowBuilder;
use crate::rows::Source;
use shardforge_base::time::Wall;
use shardforge_planner::catalog::counters::RowEvent;
use shardforge_planner::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::wire::moment_micros;
use shardforge_value::datum::{Datum, Row};

pub(crate) fn moment(at: Option<Wall>) -> Datum {
    at.map_or(Datum::Null, |at| Datum::Timestamptz(moment_micros(at)))
}

fn named(source: &Source<'_>, table: &TableDescriptor) -> RowBuilder {
    let line = RowBuilder::nulls(source.view).oid("relid", table.oid);
    line.text("schemaname", &table.schema).text("relname", &table.name)
}

fn counted<const N: usize>(line: RowBuilder, counts: [(&str, u64); N]) -> RowBuilder {
    counts.into_iter().fold(line, |line, (name, count)| line.int8(name, count.cast_signed()))
}

pub(crate) fn tables(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let known = &source.context.services.common.statistics;
    let line = move |table: &Rc<TableDescriptor>| {
        let mut line = named(source, table);

        if !table.indexes.is_empty() {
            let all = || table.indexes.iter().map(|index| known.scans(index.oid));
            let scans = all().map(|counters| counters.scans.get());
            let rows = all().map(|counters| counters.rows.get());
            line = counted(line, [("idx_scan", scans.sum()), ("idx_tup_fetch", rows.sum())]);
        }
        let full = known.scans(table.oid);
        let changes = known.changes(table.oid);
        let counts = [
            ("seq_scan", full.scans.get()),
            ("seq_tup_read", full.rows.get()),
            ("n_tup_ins", changes.inserted),
            ("n_tup_upd", changes.updated),
            ("n_tup_del", changes.deleted),
            ("n_live_tup", known.live_rows(table.oid)),
            ("n_mod_since_analyze", changes.since_analysis),
            ("analyze_count", changes.manual.0),
            ("autoanalyze_count", changes.automatic.0),
        ];
        counted(line, counts)
            .set("last_analyze", moment(changes.manual.1))
            .set("last_autoanalyze", moment(changes.automatic.1))
            .done()
    };
    source.catalog.tables(source.database).map(line)
}

/// Returns the changes of the current transaction for each table. Scans are not counted by transaction.
pub(crate) fn transaction_tables(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let row = move |table: &Rc<TableDescriptor>| {
        let count = |event| changed_in_transaction(source.context, table.oid, event);
        let counts = [
            ("n_tup_ins", count(RowEvent::Inserted)),
            ("n_tup_upd", count(RowEvent::Updated)),
            ("n_tup_del", count(RowEvent::Deleted)),
        ];
        counted(named(source, table), counts).done()
    };
    source.catalog.tables(source.database).map(row)
}

/// Returns the row for a process that only PostgreSQL has. It has done nothing since the start. Exporters fail on NULL here.
pub(crate) fn absent_process(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let started = moment(Some(source.context.services.common.started));
    std::iter::once(source.line().set("stats_reset", started).done())
}

pub(crate) fn indexes(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |(table, index): (&Rc<TableDescriptor>, &IndexDescriptor)| {
        let line = named(source, table).oid("indexrelid", index.oid);
        let line = line.text("indexrelname", &index.name);

        let counters = source.context.services.common.statistics.scans(index.oid);
        let scans = counters.scans.get();
        let rows = counters.rows.get();
        counted(line, [("idx_scan", scans), ("idx_tup_read", rows), ("idx_tup_fetch", rows)]).done()
    };
    each_index(source).map(line)
}

/// Returns the number of scans of a relation. The result for an unknown OID is 0, as in PostgreSQL.
pub(crate) fn scans(context: &ExecContext, oid: u32) -> Outcome {
    let count = |_| context.services.common.statistics.scans(oid).scans.get();
    Ok(Datum::Int8(context.catalog()?.relation_by_oid(oid).map_or(0, count).cast_signed()))
}

pub(crate) fn live_rows(context: &ExecContext, oid: u32) -> Outcome {
    let count = |_| context.services.common.statistics.live_rows(oid);
    Ok(Datum::Int8(context.catalog()?.relation_by_oid(oid).map_or(0, count).cast_signed()))
}

/// Returns the number of committed inserts, updates or deletions in a table.
pub(crate) fn committed_rows(context: &ExecContext, oid: u32, event: RowEvent) -> Outcome {
    let all = context
        .catalog()?
        .table_by_oid(oid)
        .map(|_| context.services.common.statistics.changes(oid))
        .unwrap_or_default();
    Ok(Datum::Int8([all.inserted, all.updated, all.deleted][event as usize].cast_signed()))
}

/// The same for the changes of the current transaction.
pub(crate) fn own_rows(context: &ExecContext, oid: u32, event: RowEvent) -> Outcome {
    Ok(Datum::Int8(changed_in_transaction(context, oid, event).cast_signed()))
}

fn changed_in_transaction(context: &ExecContext, table: u32, event: RowEvent) -> u64 {
    let tables = context.open.changed_rows.borrow();
    tables.iter().find(|(oid, _)| *oid == table).map_or(0, |(_, counts)| counts[event as usize])
}
