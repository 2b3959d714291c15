//! Publications and replication slots in the system views.

use std::rc::Rc;

use crate::definition::over_table;
use crate::functions::Outcome;
use crate::replication::functions::lsn;
use crate::replication::pgoutput::no_publication;
use crate::replication::slots::{self, ReplicationSlot, ReplicationSlots, SlotPhase};
use crate::row_builder::RowBuilder;
use crate::rows::{LazyRows, Source};
use shardforge_base::error::SqlError;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::publication::{
    PUBLISHED_ACTIONS, Publication, PublicationEntry, Publishing,
};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::activity::SessionView;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::types::DataType;

/// Returns the tables under whose names a publication has changes.
fn published<'a>(
    catalog: &'a Catalog,
    database: u32,
    publication: &'a Publication,
) -> impl Iterator<Item = (&'a Rc<TableDescriptor>, Publishing<'a>)> {
    catalog.tables(database).filter_map(|table| {
        Some((
            table,
            catalog.publishing(publication, table).filter(|publishing| publishing.level == 0)?,
        ))
    })
}

/// Returns the column list and the row filter of an entry.
fn restrictions(
    entry: Option<&PublicationEntry>,
    table: &Rc<TableDescriptor>,
    context: &ExecContext,
) -> [Datum; 2] {
    let numbers = entry
        .filter(|entry| !entry.columns.is_empty())
        .map(|entry| entry.columns.iter().map(|id| Datum::Int2(*id as i16 + 1)));
    let filter = entry
        .and_then(PublicationEntry::filter)
        .map(|condition| Datum::text(&over_table(context, table, &condition, false)));
    [numbers.map(|all| Datum::array(DataType::Int2, all.collect())), filter]
        .map(|value| value.unwrap_or(Datum::Null))
}

/// Collects the rows that a function returns for each publication of the database.
async fn of_each<'a>(
    source: &'a Source<'a>,
    rows_of: &dyn Fn(&'a Publication) -> LazyRows<'a>,
) -> Vec<Row> {
    let mut rows = Vec::new();
    for publication in source.catalog.publications(source.database) {
        rows.extend(source.collect(&mut rows_of(publication)).await);
        // The function may have searched all tables without a result.
        source.context.tick(source.catalog.tables(source.database).count()).await;
    }
    rows
}

/// `pg_publication`
pub(crate) fn definitions(source: &Source<'_>) -> impl Iterator<Item = Row> {
    source.catalog.publications(source.database).iter().map(move |publication| {
        let row = source
            .line()
            .oid("oid", publication.oid)
            .text("pubname", &publication.name)
            .oid("pubowner", publication.owner)
            .bool("puballtables", publication.has_all_tables)
            .bool("pubviaroot", publication.is_via_root);
        let actions = PUBLISHED_ACTIONS.iter().zip(publication.actions);
        actions.fold(row, |row, (word, is_on)| row.bool(&format!("pub{word}"), is_on)).done()
    })
}

/// `pg_publication_namespace`
pub(crate) async fn listed_schemas(source: &Source<'_>) -> Vec<Row> {
    of_each(source, &|publication| {
        let rows = source.catalog.schemas(source.database).filter_map(move |schema| {
            let (_, oid) = publication.schemas.iter().find(|listed| listed.0 == schema.oid)?;
            Some([*oid, publication.oid, schema.oid].map(Datum::Oid).to_vec())
        });
        Box::new(rows)
    })
    .await
}

/// `pg_publication_rel`
pub(crate) async fn listed_tables(source: &Source<'_>) -> Vec<Row> {
    of_each(source, &|publication| {
        let rows = source.catalog.tables(source.database).filter_map(move |table| {
            let entry =
                table.published.iter().find(|entry| entry.publication == publication.oid)?;
            let [columns, filter] = restrictions(Some(entry), table, source.context);
            let oids = [entry.oid, publication.oid, table.oid].map(Datum::Oid);
            Some(oids.into_iter().chain([filter, columns]).collect())
        });
        Box::new(rows)
    })
    .await
}

/// `pg_publication_tables`
pub(crate) async fn published_tables(source: &Source<'_>) -> Vec<Row> {
    of_each(source, &|publication| {
        let rows =
            published(&source.catalog, source.database, publication).map(move |(table, how)| {
                let columns = table.columns.iter().filter(|column| how.has_column(column.id));
                let columns = columns.map(|column| Datum::text(&column.name)).collect();
                let [_, filter] = restrictions(how.entry, table, source.context);
                let names =
                    [&publication.name, &table.schema, &table.name].map(|name| Datum::text(name));
                names.into_iter().chain([Datum::array(DataType::Name, columns), filter]).collect()
            });
        Box::new(rows)
    })
    .await
}

/// Returns the rows of `pg_get_publication_tables` as three values each.
pub(crate) fn tables(context: &ExecContext, name: &str) -> Outcome {
    let catalog = context.catalog()?;
    let database = &context.facts.database;
    let publication = catalog
        .publications(database.oid)
        .iter()
        .find(|publication| publication.name == name)
        .ok_or_else(|| no_publication(name))?;
    let values = published(&catalog, database.oid, publication).flat_map(|(table, how)| {
        [Datum::Oid(table.oid)].into_iter().chain(restrictions(how.entry, table, context))
    });
    Ok(Datum::array(DataType::Unknown, values.collect()))
}

pub(crate) fn identity_index(context: &ExecContext, oid: u32) -> Outcome {
    Ok(context
        .catalog()?
        .table_by_oid(oid)
        .and_then(|table| table.identity_index())
        .map_or(Datum::Null, |index| Datum::Oid(index.oid)))
}

/// `pg_replication_slots` and `pg_stat_replication`. They show the present state in each transaction but a stale one.
pub(crate) async fn slots(source: &Source<'_>) -> Result<Vec<Row>, SqlError> {
    let services = &source.context.services;
    let txn = &source.context.open.txn;
    let fresh = if txn.is_stale() { None } else { Some(slots::begin(services).await?) };
    let all = ReplicationSlots::read(fresh.as_ref().unwrap_or(txn)).await?.0;

    // Ask the nodes for their sessions only if a slot has a holder.
    let sessions = if all.values().any(|slot| slot.holder.is_some()) {
        services.all_sessions().await
    } else {
        Vec::new()
    };
    let lines = all.iter().filter_map(|(name, slot)| {
        // `pg_stat_replication` has only the slots whose session is streaming.
        if source.view.name == "pg_stat_replication" {
            return Some(sender(
                source,
                slot,
                slot.session(&sessions)
                    .filter(|session| session.query.starts_with("START_REPLICATION"))?,
            ));
        }
        let line = match slot.database {
            0 => source.line().text("slot_type", "physical").set("datoid", Datum::Null),
            oid => source
                .line()
                .text("plugin", "pgoutput")
                .text("slot_type", "logical")
                .oid("datoid", oid)
                .text(
                    "database",
                    &source.catalog.databases().find(|database| database.oid == oid)?.name,
                ),
        };
        let position_unless =
            |phase| if slot.phase == phase { Datum::Null } else { lsn(slot.confirmed) };
        let process =
            slot.session(&sessions).map(|session| Datum::Int4(session.process.cast_signed()));
        let line = line
            .text("slot_name", name)
            .bool("temporary", slot.is_temporary)
            .bool("active", process.is_some())
            .set("active_pid", process.unwrap_or(Datum::Null))
            .set("restart_lsn", position_unless(SlotPhase::Lost))
            .set("confirmed_flush_lsn", position_unless(SlotPhase::Starting))
            .text("wal_status", if slot.phase == SlotPhase::Lost { "lost" } else { "reserved" });
        Some(
            ["xmin", "catalog_xmin", "safe_wal_size"]
                .into_iter()
                .fold(line, |line, name| line.set(name, Datum::Null))
                .done(),
        )
    });
    Ok(lines.collect())
}

/// Returns a row of `pg_stat_replication`. It has only what other views show to all roles.
fn sender(source: &Source<'_>, slot: &ReplicationSlot, session: &SessionView) -> Row {
    let role = source
        .catalog
        .security
        .roles
        .get(&session.role)
        .map_or(Datum::Null, |role| Datum::text(&role.name));
    let line = RowBuilder::nulls(source.view)
        .int4("pid", session.process.cast_signed())
        .oid("usesysid", session.role)
        .set("usename", role)
        .text("application_name", &session.application)
        .text("state", "streaming")
        .int4("sync_priority", 0)
        .text("sync_state", "async");
    ["write_lsn", "flush_lsn", "replay_lsn"]
        .into_iter()
        .fold(line, |line, name| line.set(name, lsn(slot.confirmed)))
        .done()
}
