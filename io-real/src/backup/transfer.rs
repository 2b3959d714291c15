//! Moves rows between a cluster and a [`Target`].

use std::collections::VecDeque;

use bytes::Bytes;
use shardforge_core::base::format::DATA_DIRECTORY;
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::txn::export::{BlockWriter, block_rows};
use tokio::task::JoinHandle;
use tokio_postgres::Client;

use super::target::{CHAIN_MAX, FILES_AT_ONCE, Manifest, Target};
use crate::security::Fallible;

type Pair = (Bytes, Bytes);

/// The state of a chain of backups, row by row. A newer backup overrides an older one.
struct State<'a> {
    target: &'a Target,
    /// Each backup, newest first, with the number of its next block and the unread rows of the last.
    inputs: Vec<(&'a Manifest, usize, VecDeque<Pair>)>,
}

impl<'a> State<'a> {
    fn of(target: &'a Target, chain: &'a [Manifest]) -> Self {
        Self {
            target,
            inputs: chain.iter().map(|manifest| (manifest, 0, VecDeque::new())).collect(),
        }
    }

    async fn next(&mut self) -> Fallible<Option<Pair>> {
        loop {
            for (manifest, number, rows) in &mut self.inputs {
                while rows.is_empty() && *number < manifest.blocks.len() {
                    *rows = Box::pin(self.target.block(manifest, *number)).await?.into();
                    *number += 1;
                }
            }
            let unread =
                self.inputs.iter_mut().map(|(.., rows)| rows).filter(|rows| !rows.is_empty());
            let Some((key, value)) =
                unread.min_by(|one, other| one[0].0.cmp(&other[0].0)).and_then(VecDeque::pop_front)
            else {
                return Ok(None);
            };
            for (.., rows) in &mut self.inputs {
                rows.pop_front_if(|(older, _)| *older == key);
            }
            if !value.is_empty() {
                return Ok(Some((key, value)));
            }
        }
    }
}

struct Output<'a> {
    target: &'a Target,
    manifest: Manifest,
    block: BlockWriter,
    uploads: VecDeque<JoinHandle<Fallible<(String, u64)>>>,
}

impl Output<'_> {
    async fn push(&mut self, key: &[u8], value: &[u8]) -> Fallible<()> {
        self.block.push([key, &[]], value);
        if self.block.is_full() {
            self.end_block(FILES_AT_ONCE).await?;
        }
        Ok(())
    }

    async fn end_block(&mut self, uploads_max: usize) -> Fallible<()> {
        let (number, block) =
            (self.manifest.blocks.len() + self.uploads.len(), std::mem::take(&mut self.block).0);
        self.uploads.push_back(tokio::spawn(self.target.clone().put_block(
            self.manifest.folder.clone(),
            number,
            block,
        )));
        while uploads_max < self.uploads.len()
            && let Some(upload) = self.uploads.pop_front()
        {
            let (sum, bytes) = upload.await??;
            self.manifest.blocks.push(sum);
            self.manifest.bytes += bytes;
        }
        Ok(())
    }
}

async fn export(client: &Client, after: &[u8]) -> Fallible<Vec<Pair>> {
    let row = client
        .query_typed_one(
            "SELECT shardforge_export($1)",
            &[(&after, tokio_postgres::types::Type::BYTEA)],
        )
        .await?;
    Ok(row
        .try_get::<_, Option<Vec<u8>>>(0)?
        .map_or(Ok(Vec::new()), |block| block_rows(&block.into()))?)
}

/// Writes a backup of the cluster's state. It is incremental unless `base` is empty.
pub async fn backup(client: &Client, target: &Target, base: &[Manifest]) -> Fallible<Manifest> {
    if CHAIN_MAX <= base.len() {
        return Err(format!("{CHAIN_MAX} backups continue each other: take a full backup").into());
    }
    client.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await?;
    let snapshot: String =
        client.query_one("SELECT pg_export_snapshot()", &[]).await?.try_get(0)?;
    let at = Timestamp(u64::from_str_radix(&snapshot, 16)?);
    if let Some(newer) = base.first().filter(|base| snapshot <= base.snapshot) {
        return Err(format!("{} already has this state or a later one", newer.folder).into());
    }
    let time = jiff::Timestamp::from_millisecond(at.unix_ms().cast_signed())?
        .strftime("%Y%m%dT%H%M%S%.3fZ");
    let folder = format!(
        "{}/{time}-{:06}",
        if base.is_empty() { "full" } else { "incremental" },
        at.logical()
    );
    // Two stale backups can have the same timestamp.
    if target.has(&folder).await? {
        return Err(format!("{folder} already has this state").into());
    }
    let manifest = Manifest {
        folder,
        base: base.first().map(|base| base.folder.clone()),
        format: DATA_DIRECTORY.version,
        snapshot,
        ..Manifest::default()
    };
    let mut output =
        Output { target, manifest, block: BlockWriter::default(), uploads: VecDeque::new() };
    let mut before = State::of(target, base);
    let (mut old, mut rows) = (before.next().await?, export(client, &[]).await?);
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
        (rows, ()) = tokio::try_join!(export(client, last), compare)?;
    }
    while let Some((key, _)) = old {
        output.push(&key, &[]).await?;
        old = before.next().await?;
    }
    client.batch_execute("COMMIT").await?;
    output.end_block(0).await?;
    target.put_manifest(&output.manifest).await?;
    Ok(output.manifest)
}

/// Verifies a chain of backups and loads it in one transaction.
pub async fn restore(client: &Client, target: &Target, chain: &[Manifest]) -> Fallible<()> {
    target.verify(chain).await?;
    let import = client.prepare("SELECT shardforge_import($1)").await?;
    client.batch_execute("BEGIN ISOLATION LEVEL SERIALIZABLE").await?;
    let (mut state, mut rows) = (State::of(target, chain), 0);
    loop {
        let mut block = BlockWriter::default();
        while !block.is_full()
            && let Some((key, value)) = state.next().await?
        {
            block.push([&key, &[]], &value);
        }
        rows += client.query_one(&import, &[&block.0]).await?.try_get::<_, i64>(0)?.cast_unsigned();
        // The server upgrades the catalog when it gets the empty block.
        if block.is_empty() {
            break;
        }
    }
    if chain.first().is_none_or(|newest| newest.rows != rows) {
        return Err("the backup does not have the rows that its manifest counts".into());
    }
    Ok(client.batch_execute("COMMIT").await?)
}
