//! Subscriptions in the system views. Only superusers see connection strings and errors, which can contain passwords and rows.

use crate::replication::functions::lsn;
use crate::replication::subscriber::link::session_name;
use crate::replication::subscriber::progress::SubscriptionProgress;
use crate::row_builder::RowBuilder;
use crate::rows::Source;
use shardforge_base::error::SqlError;
use shardforge_base::timestamp::Timestamp;
use shardforge_planner::catalog::subscription::Subscription;
use shardforge_sql::store::rows;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::types::DataType;

/// What a view shows of each subscription.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Aspect {
    Definition,
    Tables,
    Worker,
    Errors,
    Summary,
}

/// Returns the rows of one of the five views.
pub(crate) async fn rows(source: &Source<'_>, aspect: Aspect) -> Result<Vec<Row>, SqlError> {
    let all = Vec::from_iter(
        source
            .catalog
            .databases()
            .flat_map(|database| database.subscriptions.iter().map(move |own| (database, own))),
    );
    let (context, mut lines) = (source.context, Vec::new());
    if all.is_empty() {
        return Ok(Vec::new());
    }
    let stored: Vec<SubscriptionProgress> = rows::load_all(&context.open.txn).await?;
    let sessions =
        if aspect == Aspect::Worker { context.services.all_sessions().await } else { Vec::new() };
    for (database, own) in all {
        let progress = stored
            .iter()
            .find(|stored| stored.oid == own.oid)
            .cloned()
            .unwrap_or_default()
            .adapted(own);
        let named =
            || RowBuilder::nulls(source.view).oid("subid", own.oid).text("subname", &own.name);
        match aspect {
            Aspect::Definition => {
                lines.push(definition(source, own, &progress).oid("subdbid", database.oid))
            }
            Aspect::Tables => lines.extend(tables(source, database.oid, own, &progress)),
            Aspect::Worker => {
                let process = sessions.iter().find(|session| {
                    session.role == own.owner && session.application == session_name(own)
                });
                lines.push(
                    named()
                        .set(
                            "pid",
                            process
                                .map_or(Datum::Null, |own| Datum::Int4(own.process.cast_signed())),
                        )
                        .set("received_lsn", position(progress.position))
                        .set("latest_end_lsn", position(progress.position))
                        .set("last_msg_send_time", time(&progress, 0))
                        .set("last_msg_receipt_time", time(&progress, 1))
                        .set("latest_end_time", time(&progress, 0)),
                );
            }
            Aspect::Errors => lines.push(
                named()
                    .int8("apply_error_count", progress.error_counts[0].cast_signed())
                    .int8("sync_error_count", progress.error_counts[1].cast_signed()),
            ),
            Aspect::Summary => {
                lines.push(summary(source, own, &progress).text("database", &database.name))
            }
        }
    }
    Ok(lines.into_iter().map(RowBuilder::done).collect())
}

fn position(at: u64) -> Datum {
    if at == 0 { Datum::Null } else { lsn(Timestamp(at)) }
}

fn time(progress: &SubscriptionProgress, at: usize) -> Datum {
    progress.times.map_or(Datum::Null, |own| Datum::Timestamptz(own[at]))
}

fn secret(source: &Source<'_>, text: Option<&str>) -> Datum {
    text.filter(|_| source.context.authority(&source.catalog).is_superuser())
        .map_or(Datum::Null, Datum::text)
}

fn definition(
    source: &Source<'_>,
    own: &Subscription,
    progress: &SubscriptionProgress,
) -> RowBuilder {
    source
        .line()
        .oid("oid", own.oid)
        .text("subname", &own.name)
        .oid("subowner", own.owner)
        .set(
            "subskiplsn",
            lsn(Timestamp(if own.skip_lsn < progress.position { 0 } else { own.skip_lsn })),
        )
        .bool("subenabled", own.is_enabled)
        .bool("subbinary", own.is_binary)
        .text("subtwophasestate", "d")
        .bool("subdisableonerr", own.disables_on_error)
        .set("subconninfo", secret(source, Some(&own.connection)))
        .set("subslotname", own.slot.as_deref().map_or(Datum::Null, Datum::text))
        .text("subsynccommit", "on")
        .set(
            "subpublications",
            Datum::array(
                DataType::Text,
                own.publications.iter().map(|name| Datum::text(name)).collect(),
            ),
        )
}

fn summary(source: &Source<'_>, own: &Subscription, progress: &SubscriptionProgress) -> RowBuilder {
    let states = [
        ("disabled", !own.is_enabled),
        ("failing", progress.error.is_some()),
        ("copying", !progress.uncopied.is_empty()),
        ("starting", progress.position == 0),
        ("stopped", (1..=progress.position).contains(&own.stop_lsn)),
    ];
    source
        .line()
        .text("name", &own.name)
        .text("state", states.iter().find(|own| own.1).map_or("following", |own| own.0))
        .int4("tables", own.tables.len() as i32)
        .int4("tables_to_copy", progress.uncopied.len() as i32)
        .int8("copied_rows", progress.copied_rows.cast_signed())
        .set("applied_lsn", position(progress.position))
        .set("applied_until", time(progress, 0))
        .int8("missing_rows", progress.missing_rows.cast_signed())
        .set("error", secret(source, progress.error.as_deref()))
}

fn tables(
    source: &Source<'_>,
    database: u32,
    own: &Subscription,
    progress: &SubscriptionProgress,
) -> Vec<RowBuilder> {
    own.tables
        .keys()
        .filter(|oid| database == source.database && source.catalog.table_by_oid(**oid).is_some())
        .map(|oid| {
            let snapshot = progress.copied.get(oid).copied();
            let state =
                if progress.uncopied.contains(oid) { "d" } else { snapshot.map_or("r", |_| "s") };
            source
                .line()
                .oid("srsubid", own.oid)
                .oid("srrelid", *oid)
                .text("srsubstate", state)
                .set("srsublsn", position(snapshot.unwrap_or(0)))
        })
        .collect()
}
