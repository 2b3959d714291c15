//! `pg_cursors`, `pg_prepared_statements`, `pg_prepared_xacts`, and the time zones.

use crate::row_builder::RowBuilder;
use crate::rows::Source;
use shardforge_base::error::SqlError;
use shardforge_base::time::Wall;
use shardforge_sql::context::wire::moment_micros;
use shardforge_sql::store::rows;
use shardforge_sql::store::two_phase::PreparedTransaction;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::types::DataType;
use shardforge_value::types::datetime::Zone;
use shardforge_value::types::interval::Interval;

pub(crate) fn cursors(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let objects = source.context.facts.client_objects();
    let cursors = objects.map(|objects| objects.cursors()).unwrap_or_default();
    let portals = objects.map(|objects| objects.portals()).unwrap_or_default();
    let line = move |name: &str, statement: &str, created: Wall| {
        source
            .line()
            .text("name", name)
            .text("statement", statement)
            .set("creation_time", Datum::Timestamptz(moment_micros(created)))
    };
    let cursors = cursors.into_iter().map(move |cursor| {
        line(&cursor.name, &cursor.statement, cursor.created)
            .bool("is_holdable", cursor.is_holdable)
            .bool("is_binary", cursor.is_binary)
            .bool("is_scrollable", cursor.is_scrollable)
            .done()
    });
    cursors.chain(portals.into_iter().map(move |portal| {
        line(&portal.name, &portal.statement, portal.created)
            .bool("is_holdable", false)
            .bool("is_binary", false)
            .bool("is_scrollable", false)
            .done()
    }))
}

pub(crate) fn prepared_statements(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let statements =
        source.context.facts.client_objects().map(|objects| objects.prepared()).unwrap_or_default();
    let line = move |prepared: std::rc::Rc<shardforge_sql::context::objects::PreparedLine>| {
        let types = prepared.parameters.iter().map(|ty| Datum::Oid(ty.oid())).collect();
        source
            .line()
            .text("name", &prepared.name)
            .text("statement", &prepared.statement)
            .set("prepare_time", Datum::Timestamptz(moment_micros(prepared.created)))
            .set("parameter_types", Datum::array(DataType::Regtype, types))
            .bool("from_sql", prepared.from_sql)
            .done()
    };
    statements.into_iter().map(line)
}

pub(crate) async fn prepared_transactions(source: &Source<'_>) -> Result<Vec<Row>, SqlError> {
    let all: Vec<PreparedTransaction> = rows::load_all(&source.context.open.txn).await?;
    let line = |prepared: &PreparedTransaction| {
        let owner = source.catalog.principals().find(|role| role.oid == prepared.owner);
        source
            .line()
            .text("gid", &prepared.gid)
            .set("prepared", Datum::Timestamptz(moment_micros(Wall(prepared.prepared_us))))
            .set("owner", owner.map_or(Datum::Null, |role| Datum::text(&role.name)))
            .text("database", &prepared.database)
            .done()
    };
    Ok(all.iter().map(line).collect())
}

/// Returns the time zones of the database with their offsets now.
pub(crate) fn time_zones(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let row = move |name: String| {
        Some(zone_row(source, &Zone::parse(&name).ok()?).text("name", &name).done())
    };
    Zone::names().into_iter().filter_map(row)
}

/// Returns the abbreviations of time zones that input accepts, with their offsets now.
pub(crate) fn zone_abbreviations(source: &Source<'_>) -> impl Iterator<Item = Row> {
    Zone::abbreviations().map(move |zone| zone_row(source, &zone).done())
}

fn zone_row(source: &Source<'_>, zone: &Zone) -> RowBuilder {
    let now = moment_micros(source.context.open.began);
    let offset =
        Interval { micros: i64::from(zone.offset_at(now)) * 1_000_000, ..Interval::default() };
    source
        .line()
        .text("abbrev", &zone.abbreviation_at(now))
        .set("utc_offset", Datum::Interval(offset))
        .bool("is_dst", zone.is_daylight(now))
}
