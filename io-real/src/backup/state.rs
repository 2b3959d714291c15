//! Merges a chain of backups to the rows of one state.

use std::collections::VecDeque;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::sql::store::history::{DatedRow, LiveRows};
use shardforge_core::txn::export::BlockWriter;
use tokio::task::JoinHandle;

use super::target::{FILES_AT_ONCE, Manifest, Target};
use crate::security::Fallible;
use crate::temporary::Folder;

/// Changes are sorted in runs of this size. All but the last one go to temporary files.
const RUN_BYTES: usize = 256 << 20;

/// Rows in key order.
struct Sorted {
    target: Target,
    manifest: Manifest,
    /// The number of the next block, and the unread rows of the last.
    next: usize,
    rows: VecDeque<DatedRow>,
}

async fn rows_of(target: &Target, manifest: &Manifest, number: usize) -> Fallible<Vec<DatedRow>> {
    let state = manifest.after.is_none().then(|| manifest.at());
    Ok(target
        .block(manifest, number)
        .await?
        .into_iter()
        .map(|(key, value)| DatedRow::decode(key, value, state))
        .collect::<Result<_, _>>()?)
}

/// The state of a chain of backups, row by row.
pub(super) struct State {
    inputs: Vec<Sorted>,
    /// `None` selects the rows of dropped tables too.
    live: Option<LiveRows>,
    runs: Option<Folder>,
}

impl State {
    /// Sorts the changes up to a timestamp.
    pub(super) async fn of(
        target: &Target,
        chain: &[Manifest],
        up_to: Timestamp,
        live: Option<LiveRows>,
    ) -> Fallible<Self> {
        let mut state = Self { inputs: Vec::new(), live, runs: None };
        let (changes, states): (Vec<_>, _) =
            chain.iter().partition(|manifest| manifest.after.is_some());
        states.into_iter().for_each(|manifest| state.add(target, manifest.clone(), Vec::new()));
        let reads = changes.into_iter().flat_map(|manifest| {
            (0..manifest.blocks.len()).map(move |number| rows_of(target, manifest, number))
        });
        let mut blocks = stream::iter(reads).buffered(FILES_AT_ONCE);
        let mut rows = Vec::new();
        let mut bytes = 0;
        while let Some(block) = blocks.try_next().await? {
            bytes += block
                .iter()
                .map(|row| row.key.len() + row.value.len() + size_of_val(row))
                .sum::<usize>();
            rows.extend(block.into_iter().filter(|row| row.committed <= up_to));
            if RUN_BYTES <= bytes {
                state.write_run(target, std::mem::take(&mut rows)).await?;
                bytes = 0;
            }
        }
        DatedRow::keep_newest(&mut rows);
        state.add(target, Manifest::default(), rows);
        Ok(state)
    }

    fn add(&mut self, target: &Target, manifest: Manifest, rows: Vec<DatedRow>) {
        self.inputs.push(Sorted { target: target.clone(), manifest, next: 0, rows: rows.into() });
    }

    async fn write_run(&mut self, target: &Target, mut rows: Vec<DatedRow>) -> Fallible<()> {
        let folder = self.runs.take().map_or_else(|| Folder::create("restore"), Ok)?;
        let target = target.beside(self.runs.insert(folder).path())?;
        let mut output = Output::new(
            &target,
            Manifest {
                folder: self.inputs.len().to_string(),
                after: Some(Timestamp::ZERO),
                ..Manifest::default()
            },
        );
        DatedRow::keep_newest(&mut rows);
        for [key, value] in rows.iter().map(DatedRow::encode) {
            output.push(&key, &value).await?;
        }
        self.add(&target, output.finish().await?, Vec::new());
        Ok(())
    }

    pub(super) async fn next(&mut self) -> Fallible<Option<(Bytes, Bytes)>> {
        loop {
            for Sorted { target, manifest, next, rows } in &mut self.inputs {
                while rows.is_empty() && *next < manifest.blocks.len() {
                    *rows = Box::pin(rows_of(target, manifest, *next)).await?.into();
                    *next += 1;
                }
            }
            let Some(key) = self
                .inputs
                .iter()
                .filter_map(|input| Some(&input.rows.front()?.key))
                .min()
                .cloned()
            else {
                return Ok(None);
            };
            let newest = self
                .inputs
                .iter_mut()
                .filter_map(|input| input.rows.pop_front_if(|row| row.key == key))
                .max();
            if let Some(row) = newest
                && self
                    .live
                    .as_mut()
                    .map_or(Ok(!row.value.is_empty()), |live_rows| live_rows.admit(&row))?
            {
                return Ok(Some((row.key, row.value)));
            }
        }
    }
}

/// Writes the blocks of a backup.
pub(super) struct Output<'a> {
    target: &'a Target,
    pub(super) manifest: Manifest,
    block: BlockWriter,
    uploads: VecDeque<JoinHandle<Fallible<(String, u64)>>>,
}

impl<'a> Output<'a> {
    pub(super) fn new(target: &'a Target, manifest: Manifest) -> Self {
        Self { target, manifest, block: BlockWriter::default(), uploads: VecDeque::new() }
    }

    /// Writes the last block, and returns the manifest without storing it.
    pub(super) async fn finish(mut self) -> Fallible<Manifest> {
        if !self.block.is_empty() || !self.uploads.is_empty() {
            self.end_block(0).await?;
        }
        Ok(self.manifest)
    }

    pub(super) async fn push(&mut self, key: &[u8], value: &[u8]) -> Fallible<()> {
        self.block.push([key, &[]], value);
        if self.block.is_full() {
            self.end_block(FILES_AT_ONCE).await?;
        }
        Ok(())
    }

    async fn end_block(&mut self, uploads_max: usize) -> Fallible<()> {
        let number = self.manifest.blocks.len() + self.uploads.len();
        let block = std::mem::take(&mut self.block).0;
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
