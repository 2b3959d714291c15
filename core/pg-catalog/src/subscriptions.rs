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
    let all = Vec::from_iter(source.catalog.databases().flat_map(|database| {
        database.subscriptions.iter().map(move |subscription| (database, subscription))
    }));
    let context = source.context;
    let mut lines = Vec::new();
    if all.is_empty() {
        return Ok(Vec::new());
    }

    // Read the stored progress. Only one view needs the sessions of all nodes.
    let stored: Vec<SubscriptionProgress> = rows::load_all(&context.open.txn).await?;
    let sessions =
        if aspect == Aspect::Worker { context.services.all_sessions().await } else { Vec::new() };
    for (database, subscription) in all {
        let progress = stored
            .iter()
            .find(|stored| stored.oid == subscription.oid)
            .cloned()
            .unwrap_or_default()
            .for_definition(subscription);
        let named = || {
            RowBuilder::nulls(source.view)
                .oid("subid", subscription.oid)
                .text("subname", &subscription.name)
        };
        match aspect {
            Aspect::Definition => {
                lines.push(definition(source, subscription, &progress).oid("subdbid", database.oid))
            }
            Aspect::Tables => lines.extend(tables(source, database.oid, subscription, &progress)),
            Aspect::Worker => {
                let process = sessions.iter().find(|session| {
                    session.role == subscription.owner
                        && session.application == session_name(subscription)
                });
                lines.push(
                    named()
                        .set(
                            "pid",
                            process.map_or(Datum::Null, |session| {
                                Datum::Int4(session.process.cast_signed())
                            }),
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
            Aspect::Summary => lines
                .push(summary(source, subscription, &progress).text("database", &database.name)),
        }
    }
    Ok(lines.into_iter().map(RowBuilder::done).collect())
}

fn position(at: u64) -> Datum {
    if at == 0 { Datum::Null } else { lsn(Timestamp(at)) }
}

fn time(progress: &SubscriptionProgress, at: usize) -> Datum {
    progress.times.map_or(Datum::Null, |times| Datum::Timestamptz(times[at]))
}

fn secret(source: &Source<'_>, text: Option<&str>) -> Datum {
    text.filter(|_| source.context.authority(&source.catalog).is_superuser())
        .map_or(Datum::Null, Datum::text)
}

fn definition(
    source: &Source<'_>,
    subscription: &Subscription,
    progress: &SubscriptionProgress,
) -> RowBuilder {
    source
        .line()
        .oid("oid", subscription.oid)
        .text("subname", &subscription.name)
        .oid("subowner", subscription.owner)
        .set(
            "subskiplsn",
            lsn(Timestamp(if subscription.skip_lsn < progress.position {
                0
            } else {
                subscription.skip_lsn
            })),
        )
        .bool("subenabled", subscription.is_enabled)
        .bool("subbinary", subscription.is_binary)
        .text("subtwophasestate", "d")
        .bool("subdisableonerr", subscription.disables_on_error)
        .set("subconninfo", secret(source, Some(&subscription.connection)))
        .set("subslotname", subscription.slot.as_deref().map_or(Datum::Null, Datum::text))
        .text("subsynccommit", "on")
        .set(
            "subpublications",
            Datum::array(
                DataType::Text,
                subscription.publications.iter().map(|name| Datum::text(name)).collect(),
            ),
        )
}

fn summary(
    source: &Source<'_>,
    subscription: &Subscription,
    progress: &SubscriptionProgress,
) -> RowBuilder {
    let states = [
        ("disabled", !subscription.is_enabled),
        ("failing", progress.error.is_some()),
        ("copying", !progress.uncopied.is_empty()),
        ("starting", progress.position == 0),
        ("stopped", (1..=progress.position).contains(&subscription.stop_lsn)),
    ];
    source
        .line()
        .text("name", &subscription.name)
        .text("state", states.iter().find(|state| state.1).map_or("following", |state| state.0))
        .int4("tables", subscription.tables.len() as i32)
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
    subscription: &Subscription,
    progress: &SubscriptionProgress,
) -> Vec<RowBuilder> {
    subscription
        .tables
        .keys()
        .filter(|oid| database == source.database && source.catalog.table_by_oid(**oid).is_some())
        .map(|oid| {
            let snapshot = progress.copied.get(oid).copied();
            let state =
                if progress.uncopied.contains(oid) { "d" } else { snapshot.map_or("r", |_| "s") };
            source
                .line()
                .oid("srsubid", subscription.oid)
                .oid("srrelid", *oid)
                .text("srsubstate", state)
                .set("srsublsn", position(snapshot.unwrap_or(0)))
        })
        .collect()
}
