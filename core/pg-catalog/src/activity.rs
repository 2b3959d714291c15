//! `pg_stat_activity`, `pg_stat_ssl` and `pg_locks`: the sessions of all nodes and their locks.

use std::collections::{BTreeMap, BTreeSet};

use crate::functions::Outcome;
use crate::row_builder::RowBuilder;
use crate::rows::Source;
use shardforge_base::id::TableId;
use shardforge_base::key::Key;
use shardforge_base::time::Wall;
use shardforge_kv::replica::request::LockMode;
use shardforge_planner::catalog::authorize::Reach;
use shardforge_planner::catalog::security::READ_ALL_STATS;
use shardforge_sql::context::activity::SessionView;
use shardforge_sql::context::blocking::blockers;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::wire::moment_micros;
use shardforge_value::codec::text::parse_text;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::EvalContext;
use shardforge_value::types::DataType;
use shardforge_value::types::datetime::Zone;
use shardforge_value::types::type_table::oid;

fn moment(at: Wall) -> Datum {
    Datum::Timestamptz(moment_micros(at))
}

/// Returns a host as a value of `inet`, or null if it is no IP address.
fn address(host: &str) -> Datum {
    let zone = Zone::utc();
    let context = EvalContext::new(&zone);
    parse_text(&DataType::compound(oid::INET), host.trim_matches(['[', ']']), &context.moment())
        .unwrap_or(Datum::Null)
}

/// Returns the host (part 0) or the port of one end of the session's connection.
pub(crate) fn own_address(context: &ExecContext, of_server: bool, part: usize) -> Outcome {
    let clients = context.services.clients.borrow();
    let client = clients.get(&context.facts.info.backend_pid.cast_unsigned());
    let end = client
        .map(|client| if of_server { &client.activity.server } else { &client.activity.client });
    let text = end.map(|endpoint| endpoint.borrow().clone()).unwrap_or_default();
    let (host, port) = text.rsplit_once(':').unwrap_or_default();
    Ok(if part == 0 { address(host) } else { port.parse().map_or(Datum::Null, Datum::Int4) })
}

/// Returns the whole text that the client has sent.
pub(crate) fn own_query(context: &ExecContext) -> Outcome {
    let clients = context.services.clients.borrow();
    let client = clients.get(&context.facts.info.backend_pid.cast_unsigned());
    Ok(client.map_or(Datum::Null, |client| Datum::text(&client.activity.query.borrow())))
}

pub(crate) async fn activity(source: &Source<'_>) -> Vec<Row> {
    let line = |session: &SessionView| {
        let database = source.catalog.database(&session.database).map_or(0, |d| d.oid);
        let mut line = RowBuilder::nulls(source.view)
            .oid("datid", database)
            .text("datname", &session.database)
            .int4("pid", i32::try_from(session.process).unwrap_or(0))
            .oid("usesysid", session.role)
            .text("application_name", &session.application);
        if let Some(role) = source.catalog.present().security.roles.get(&session.role) {
            line = line.text("usename", &role.name);
        }
        if !shows_details(source, session) {
            return line.text("query", "<insufficient privilege>").done();
        }
        line = line
            .set("backend_start", moment(session.connected))
            .set("state_change", moment(session.changed))
            .text("state", &session.state)
            .text("query", &session.query)
            .text("backend_type", "client backend");
        if let Some((host, port)) = session.client.rsplit_once(':') {
            line = line
                .set("client_addr", address(host))
                .int4("client_port", port.parse().unwrap_or(-1));
        }
        if let Some(start) = session.query_start {
            line = line.set("query_start", moment(start));
        }
        if let Some(open) = &session.open {
            line = line.set("xact_start", moment(open.began));
        }
        if session.awaits_lock {
            line = line.text("wait_event_type", "Lock").text("wait_event", session.wait_event());
        } else if session.state != "active" {
            line = line.text("wait_event_type", "Client").text("wait_event", "ClientRead");
        }
        line.done()
    };
    source.context.services.all_sessions().await.iter().map(line).collect()
}

/// Whether the role may see the connection and the statement of a session.
pub(crate) fn shows_details(source: &Source<'_>, session: &SessionView) -> bool {
    let authority = source.context.authority(&source.catalog);
    [session.role, READ_ALL_STATS].iter().any(|role| authority.reaches(*role, Reach::Privileges))
}

/// `pg_stat_ssl`. As in PostgreSQL, it omits the sessions whose details the role may not see.
pub(crate) async fn encryption(source: &Source<'_>) -> Vec<Row> {
    let row = |session: &SessionView| {
        let row = RowBuilder::nulls(source.view)
            .int4("pid", session.process.cast_signed())
            .bool("ssl", session.tls.is_some());
        let Some(tls) = &session.tls else { return row.done() };
        row.text("version", &tls.version)
            .text("cipher", &tls.suite)
            .int4("bits", tls.bits.into())
            .done()
    };
    let sessions = source.context.services.all_sessions().await;
    sessions.iter().filter(|session| shows_details(source, session)).map(row).collect()
}

/// Returns the columns that identify an advisory lock. They are at the end of its key (see `advisory`).
fn advisory(line: RowBuilder, key: &Key) -> RowBuilder {
    let number = |from_end: usize| {
        let start = key.0.len().checked_sub(from_end)?;
        Some(u32::from_be_bytes(key.0.get(start..start + 4)?.try_into().ok()?))
    };
    let Some(((database, first), second)) = number(13).zip(number(9)).zip(number(5)) else {
        return line;
    };
    let is_pair = key.0.last() == Some(&2);
    line.text("locktype", "advisory")
        .oid("database", database)
        .oid("classid", first)
        .oid("objid", second)
        .int2("objsubid", if is_pair { 2 } else { 1 })
}

pub(crate) async fn locks(source: &Source<'_>) -> Vec<Row> {
    let relations = source
        .catalog
        .relations(source.database)
        .chain(source.catalog.present().relations(source.database));
    let tables: BTreeMap<TableId, u32> =
        relations.flat_map(|relation| relation.lock_ids().map(|id| (id, relation.oid()))).collect();
    let mut rows = Vec::new();
    let all = source.context.services.all_sessions().await;
    let mut holders = BTreeMap::new();
    for session in &all {
        let line = |mode: &str, granted: bool| lock_line(source, session, mode, granted);
        // An open transaction has a lock on its virtual id, and one on each table that it uses.
        if let Some(open) = &session.open {
            let virtual_lock = line("ExclusiveLock", true).text("locktype", "virtualxid");
            rows.push(virtual_lock.text("virtualxid", &virtual_id(session)).done());
            let held =
                open.tables.iter().flat_map(|(id, held)| held.iter().map(|mode| (*id, mode)));
            let all_locks =
                held.map(|lock| (lock, true)).chain(open.awaited_table.map(|lock| (lock, false)));
            let locks = all_locks
                .filter_map(|((id, mode), is_granted)| Some((*tables.get(&id)?, mode, is_granted)));
            for (oid, mode, is_granted) in BTreeSet::from_iter(locks) {
                let since = open.waits_since.filter(|_| !is_granted).map_or(Datum::Null, moment);
                let line = line(mode.name(), is_granted)
                    .text("locktype", "relation")
                    .set("waitstart", since);
                rows.push(line.oid("database", source.database).oid("relation", oid).done());
            }
            // A wait for a row appears as a share lock on the transaction of the first blocker.
            if let Some(since) = open.waits_since.filter(|_| open.awaited_table.is_none()) {
                let holder = blockers(session, &all, source.context).await.first().copied();
                holders.extend(holder.map(|blocker| (blocker.process, blocker)));
                let line = of_transaction(line("ShareLock", false), holder);
                rows.push(line.set("waitstart", moment(since)).done());
            }
        }
        for (key, mode, granted) in &session.advisory {
            let mode = if *mode == LockMode::Shared { "ShareLock" } else { "ExclusiveLock" };
            rows.push(advisory(line(mode, *granted), key).done());
        }
    }

    // Each of these blockers holds an exclusive lock on its own transaction.
    for holder in holders.into_values() {
        rows.push(
            of_transaction(lock_line(source, holder, "ExclusiveLock", true), Some(holder)).done(),
        );
    }
    rows
}

fn virtual_id(session: &SessionView) -> String {
    format!("{}/{}", session.process, session.open.as_ref().map_or(0, |open| open.number))
}

fn lock_line(source: &Source<'_>, session: &SessionView, mode: &str, granted: bool) -> RowBuilder {
    RowBuilder::nulls(source.view)
        .text("virtualtransaction", &virtual_id(session))
        .int4("pid", i32::try_from(session.process).unwrap_or(0))
        .text("mode", mode)
        .bool("granted", granted)
        .bool("fastpath", false)
}

/// As in PostgreSQL, a wait for a row is shown as a wait for the transaction of its holder.
fn of_transaction(line: RowBuilder, holder: Option<&SessionView>) -> RowBuilder {
    let number = holder.and_then(|session| session.open.as_ref()).map(|open| open.number as u32);
    line.text("locktype", "transactionid")
        .set("transactionid", number.map_or(Datum::Null, Datum::Oid))
}
