//! Moves rows between a cluster and a [`Target`].

use bytes::Bytes;
use shardforge_core::base::format::DATA_DIRECTORY;
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::replication::subscriber::link::show_lsn;
use shardforge_core::sql::store::history::LiveRows;
use shardforge_core::txn::export::{BlockWriter, block_rows};
use tokio_postgres::Client;

use super::state::{Output, State};
use super::target::{HAS_CHANGES, Manifest, Target, name_of};
use super::timeline::Point;
use crate::security::Fallible;

/// Returns the rows after a key, or with a timestamp the changes since then.
async fn export(
    client: &Client,
    since: Option<Timestamp>,
    last: &[u8],
) -> Fallible<Vec<(Bytes, Bytes)>> {
    let sql = since.map_or("SELECT shardforge_export($1)".to_owned(), |at| {
        format!("SELECT shardforge_export_changes('{}', $1)", show_lsn(at.0))
    });
    let row = client.query_typed_one(&sql, &[(&last, tokio_postgres::types::Type::BYTEA)]).await?;
    Ok(row
        .try_get::<_, Option<Vec<u8>>>(0)?
        .map_or(Ok(Vec::new()), |block| block_rows(&block.into()))?)
}

/// Returns the `system_identifier` of a cluster.
pub async fn cluster_of(client: &Client) -> Fallible<i64> {
    let sql = "SELECT system_identifier FROM pg_catalog.pg_control_system()";
    Ok(client.query_typed_one(sql, &[]).await?.try_get(0)?)
}

/// Returns a manifest with only the timestamp of the transaction and the clock history.
pub async fn present(client: &Client) -> Fallible<Manifest> {
    let sql = "SELECT pg_catalog.pg_export_snapshot(), pg_catalog.shardforge_clock_history()";
    let row = client.query_typed_one(sql, &[]).await?;
    Ok(Manifest { snapshot: row.try_get(0)?, clocks: row.try_get(1)?, ..Manifest::default() })
}

/// Begins the transaction of a backup, and returns its manifest without blocks.
async fn begin(
    client: &Client,
    target: &Target,
    kind: &str,
    base: Option<&Manifest>,
) -> Fallible<Manifest> {
    let cluster = cluster_of(client).await?;
    target.check_owner(cluster).await?;
    client.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await?;
    let mut manifest = Manifest {
        base: base.map(|base| base.folder.clone()),
        format: DATA_DIRECTORY.version,
        cluster: Some(cluster),
        ..present(client).await?
    };
    manifest.folder = format!("{kind}/{}", name_of(manifest.at()));
    if let Some(newer) = base.filter(|base| manifest.at() <= base.at()) {
        return Err(format!("{} already has this state or a later one", newer.folder).into());
    }
    // Two stale backups can have the same timestamp.
    if target.has(&manifest.folder).await? {
        return Err(format!("{} already has this state", manifest.folder).into());
    }
    Ok(manifest)
}

/// Writes the blocks with the changes since a backup, and returns their manifest without storing it. Returns `None` if the cluster does not have them.
pub async fn changes(
    client: &Client,
    target: &Target,
    kind: &str,
    base: &Manifest,
) -> Fallible<Option<Manifest>> {
    let begun = begin(client, target, kind, Some(base)).await?;
    if !begun.descends_from(base) {
        client.batch_execute("ROLLBACK").await?;
        eprintln!(
            "shardforge: the cluster has no record of the state of {}: it may have started from an older copy of its disks",
            base.folder
        );
        return Ok(None);
    }
    let after = Some(base.at());
    let mut output =
        Output::new(target, Manifest { after, format: begun.format | HAS_CHANGES, ..begun });

    // Write each page of changes while the next one is read.
    let exported = async {
        let mut rows = export(client, after, &[]).await?;
        while let Some((last, _)) = rows.last() {
            let write = async {
                tokio::task::yield_now().await; // sends the next request
                for (key, value) in &rows {
                    output.push(key, value).await?;
                }
                output.manifest.rows += rows.len() as u64;
                Ok(())
            };
            (rows, ()) = tokio::try_join!(export(client, after, last), write)?;
        }
        Fallible::Ok(())
    }
    .await;
    let manifest = output.finish().await?;

    // A failed export leaves no files behind.
    if exported.is_err() {
        target.remove(&manifest.folder).await?;
    }
    client.batch_execute("ROLLBACK").await?;

    // The errors 72000 and 0A000 mean that the cluster cannot provide these changes.
    match exported {
        Err(error)
            if error
                .downcast_ref()
                .and_then(tokio_postgres::Error::code)
                .is_some_and(|state| ["72000", "0A000"].contains(&state.code())) =>
        {
            Ok(None)
        }
        other => other.map(|()| Some(manifest)),
    }
}

/// Reads all rows of the cluster, and writes a backup of those that differ from `base`. It is a full one if that is empty.
pub async fn backup(client: &Client, target: &Target, base: &[Manifest]) -> Fallible<Manifest> {
    let mut before = State::of(target, base, Timestamp::MAX, None).await?;
    let mut output = Output::new(
        target,
        begin(client, target, if base.is_empty() { "full" } else { "incremental" }, base.first())
            .await?,
    );

    // Merge the rows of the cluster with those of `base` in key order. An empty value records a deletion.
    let mut old = before.next().await?;
    let mut rows = export(client, None, &[]).await?;
    while let Some((last, _)) = rows.last() {
        let compare = async {
            tokio::task::yield_now().await; // sends the next request
            for (key, value) in &rows {
                let mut is_unchanged = false;
                while let Some((old_key, old_value)) = old.take_if(|(old_key, _)| *old_key <= *key)
                {
                    if old_key == key {
                        is_unchanged = old_value == value;
                    } else {
                        output.push(&old_key, &[]).await?;
                    }
                    old = before.next().await?;
                }
                if !is_unchanged {
                    output.push(key, value).await?;
                }
                output.manifest.rows += 1;
            }
            Ok(())
        };
        (rows, ()) = tokio::try_join!(export(client, None, last), compare)?;
    }

    // The remaining rows of `base` were deleted.
    while let Some((key, _)) = old {
        output.push(&key, &[]).await?;
        old = before.next().await?;
    }

    // Store the manifest last, so that only a complete backup has one.
    client.batch_execute("COMMIT").await?;
    let manifest = output.finish().await?;
    target.put_manifest(&manifest).await.map(|()| manifest)
}

/// Loads a state in one transaction. With `part`, the other tables are empty.
pub async fn restore(
    client: &Client,
    target: &Target,
    Point { chain, up_to }: &Point,
    part: Option<LiveRows>,
) -> Fallible<()> {
    let counted = chain.first().filter(|manifest| manifest.after.is_none() && part.is_none());
    let import = client.prepare("SELECT shardforge_import($1)").await?;
    client.batch_execute("BEGIN ISOLATION LEVEL SERIALIZABLE").await?;
    let mut state = State::of(target, chain, *up_to, Some(part.unwrap_or_default())).await?;
    let mut rows = 0;
    loop {
        let mut block = BlockWriter::default();
        while !block.is_full()
            && let Some((key, value)) = state.next().await?
        {
            block.push([&key, &[]], &value);
        }
        if block.is_empty() {
            break;
        }
        rows += client.query_one(&import, &[&block.0]).await?.try_get::<_, i64>(0)?.cast_unsigned();
    }
    if counted.is_some_and(|newest| newest.rows != rows) {
        return Err("the backup does not have the rows that its manifest counts".into());
    }
    Ok(client.batch_execute("COMMIT").await?)
}
