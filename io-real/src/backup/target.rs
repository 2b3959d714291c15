//! The files of backups.
//!
//! ```text
//! TARGET/cluster             the `system_identifier` of the owner, and a line with its SHA-256
//! TARGET/full/NAME/          NAME is the time of the snapshot, so names sort by age
//! TARGET/incremental/NAME/
//! TARGET/changes/NAME/       a segment of a continuous backup
//!     00000000.rows          a block of rows (`shardforge_core::txn::export`), compressed with LZ4
//!     manifest               a line with the SHA-256 of the rest, then JSON
//! ```
//!
//! The manifest is written last. A folder without one is an unfinished backup and is ignored.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::{ObjectStore, ObjectStoreExt};
use shardforge_core::base::format::DATA_DIRECTORY;
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::replica::periods::ClockHistory;
use shardforge_core::txn::export::block_rows;

use super::place;
use crate::security::encryption::{KeyRing, SEALED};
use crate::security::{Fallible, sha256};

/// Most backups that one restore reads at the same time.
pub const CHAIN_MAX: usize = 100;
/// Files that are written or verified at the same time.
pub const FILES_AT_ONCE: usize = 8;
pub(super) const ALL_KINDS: [&str; 3] = ["full", "incremental", "changes"];
/// Backups that a message names.
const LISTED_MAX: usize = 10;
const FILE_BYTES_MAX: usize = 128 << 20;

/// Describes one backup.
#[derive(Clone, Debug, Default, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Manifest {
    /// `full/NAME`, `incremental/NAME` or `changes/NAME`.
    pub folder: String,
    /// The folder of the backup that this one continues.
    pub base: Option<String>,
    /// The format of the data directory of the program that wrote it.
    pub format: u8,
    /// The argument of `SET TRANSACTION SNAPSHOT` for the same state.
    pub snapshot: String,
    /// Set if its blocks have changes: the timestamp after which they begin.
    pub after: Option<Timestamp>,
    /// The `system_identifier` of its cluster.
    pub cluster: Option<i64>,
    /// The result of `shardforge_clock_history()`. A stale backup without a majority has none.
    pub clocks: Option<String>,
    /// Rows and index entries of the whole state, or the number of changes.
    pub rows: u64,
    /// Size of this backup's blocks.
    pub bytes: u64,
    /// SHA-256 of each block's file.
    pub blocks: Vec<String>,
}

/// The bit in the `format` of a backup of changes.
pub(super) const HAS_CHANGES: u8 = 0x80;

impl Manifest {
    /// Returns the timestamp of its state.
    pub fn at(&self) -> Timestamp {
        Timestamp(u64::from_str_radix(&self.snapshot, 16).unwrap_or(0))
    }

    /// Returns the clock history up to its state, if it has one.
    pub fn history(&self) -> Option<ClockHistory> {
        ClockHistory::from_text(self.clocks.as_deref()?)
    }

    /// Whether its cluster has passed through the state of an earlier backup. A cluster from an old copy of its disks has not.
    pub fn descends_from(&self, earlier: &Self) -> bool {
        let contains =
            |history: ClockHistory| history.contains(earlier.at(), earlier.history().as_ref());
        self.cluster == earlier.cluster && self.history().is_some_and(contains)
    }

    /// Returns the time of the clocks at a timestamp up to its state, or else the timestamp's physical part.
    pub fn time_of(&self, at: Timestamp) -> jiff::Timestamp {
        date_of(self.history().and_then(|history| history.clock_ms(at)).unwrap_or(at.unix_ms()))
    }

    /// Returns the time of its state.
    pub fn time(&self) -> jiff::Timestamp {
        self.time_of(self.at())
    }
}

fn date_of(unix_ms: u64) -> jiff::Timestamp {
    jiff::Timestamp::from_millisecond(unix_ms.cast_signed()).unwrap_or_default()
}

/// Returns the name of the backup at a timestamp.
pub(super) fn name_of(at: Timestamp) -> String {
    format!("{}-{:06}", date_of(at.unix_ms()).strftime("%Y%m%dT%H%M%S%.3fZ"), at.logical())
}

/// Returns the name in `KIND/NAME`.
pub(super) fn name_in(folder: &str) -> &str {
    folder.trim_end_matches('/').rsplit('/').next().unwrap_or_default()
}

/// Fails if this program cannot read the format of a backup.
fn check_format(manifest: &Manifest) -> Fallible<()> {
    let marker = manifest.format & !HAS_CHANGES;
    if DATA_DIRECTORY.supports(marker) {
        return Ok(());
    }
    let folder = &manifest.folder;
    let advice = "restore it with the program that wrote it, and move the data with pg_dump or `shardforge migrate`; new backups need another target";
    Err(format!("{folder} was written in another format, number {marker}: {advice}").into())
}

/// A place for backups.
#[derive(Clone)]
pub struct Target {
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) keys: Option<Arc<KeyRing>>,
    /// Searches skip the backups of other clusters.
    pub(super) cluster: Option<i64>,
}

impl Target {
    /// Opens a folder or `s3://bucket/prefix`. The variables `AWS_*` configure the second.
    pub fn open(place: &str, may_create: bool, key_file: Option<&Path>) -> Fallible<Self> {
        let keys = key_file.map(KeyRing::read).transpose()?.map(Arc::new);
        Ok(Self { store: place::open(place, may_create)?, keys, cluster: None })
    }

    /// Opens a folder whose files get the same keys.
    pub(super) fn beside(&self, folder: &Path) -> Fallible<Self> {
        Ok(Self { store: place::open(&folder.to_string_lossy(), false)?, ..self.clone() })
    }

    /// Returns the folders of some kinds, oldest first. Some may be unfinished.
    pub async fn folders(&self, kinds: &[&str]) -> Fallible<Vec<String>> {
        let mut all = Vec::new();
        for kind in kinds {
            all.extend(
                self.store
                    .list_with_delimiter(Some(&(*kind).into()))
                    .await?
                    .common_prefixes
                    .iter()
                    .map(ToString::to_string),
            );
        }
        all.sort_by(|one, other| name_in(one).cmp(name_in(other)));
        Ok(all)
    }

    /// Removes a backup, beginning with its manifest.
    pub(super) async fn remove(&self, folder: &str) -> Fallible<()> {
        let mut files = self.store.list_with_delimiter(Some(&folder.into())).await?.objects;
        files.sort_by_key(|file| file.location.filename() != Some("manifest"));
        for file in files {
            self.store.delete(&file.location).await?;
        }
        Ok(())
    }

    async fn read(&self, path: &str) -> Fallible<Bytes> {
        let found = self.store.get(&path.into()).await?;
        if (FILE_BYTES_MAX as u64) < found.meta.size {
            return Err(format!("{path} is damaged: it is too large").into());
        }
        let file = found.bytes().await?;
        match &self.keys {
            None if file.starts_with(SEALED) => {
                Err(format!("{path} is encrypted: use --key-file").into())
            }
            None => Ok(file),
            Some(_) if !file.starts_with(SEALED) => Err(format!("{path} is not encrypted").into()),
            Some(keys) => Ok(keys
                .unseal(path, &file)
                .ok_or_else(|| format!("{path} is damaged, or none of the keys has encrypted it"))?
                .0
                .into()),
        }
    }

    async fn write(&self, path: &str, file: Vec<u8>) -> Fallible<()> {
        let file = match &self.keys {
            Some(keys) => keys.seal(path, &file)?,
            None => file,
        };
        self.store.put(&path.into(), file.into()).await?;
        Ok(())
    }

    /// Stores a block. Returns the checksum and the size of its file.
    pub async fn put_block(
        self,
        folder: String,
        number: usize,
        block: Vec<u8>,
    ) -> Fallible<(String, u64)> {
        let file = lz4_flex::block::compress_prepend_size(&block);
        let described = (sha256(&file), file.len() as u64);
        self.write(&format!("{folder}/{number:08}.rows"), file).await?;
        Ok(described)
    }

    /// Reads and verifies a block.
    pub async fn block(&self, manifest: &Manifest, number: usize) -> Fallible<Vec<(Bytes, Bytes)>> {
        let path = format!("{}/{number:08}.rows", manifest.folder);
        let file = self.read(&path).await?;
        if sha256(&file) != manifest.blocks[number]
            || FILE_BYTES_MAX < lz4_flex::block::uncompressed_size(&file)?.0
        {
            return Err(format!("{path} is damaged: its checksum does not match").into());
        }
        Ok(block_rows(&lz4_flex::block::decompress_size_prepended(&file)?.into())?)
    }

    /// Completes a backup.
    pub async fn put_manifest(&self, manifest: &Manifest) -> Fallible<()> {
        let json = serde_json::to_string_pretty(manifest)?;
        self.write(
            &format!("{}/manifest", manifest.folder),
            format!("{}\n{json}", sha256(json.as_bytes())).into(),
        )
        .await?;
        Ok(())
    }

    /// Reads a manifest of any format.
    async fn unchecked_manifest(&self, folder: &str) -> Fallible<Manifest> {
        let file = self.read(&format!("{folder}/manifest")).await?;
        let parts = str::from_utf8(&file).ok().and_then(|text| text.split_once('\n'));
        let Some((_, json)) = parts.filter(|(sum, json)| *sum == sha256(json.as_bytes())) else {
            return Err(format!("{folder}/manifest is damaged: its checksum does not match").into());
        };
        Ok(serde_json::from_str(json)?)
    }

    pub(super) async fn manifest(&self, folder: &str) -> Fallible<Manifest> {
        let manifest = self.unchecked_manifest(folder).await?;
        check_format(&manifest)?;
        if manifest.folder != folder {
            return Err(format!("{folder} was renamed: its name was {}", manifest.folder).into());
        }
        Ok(manifest)
    }

    /// Fails if the newest readable full backup has another format. A damaged backup does not prevent a new one.
    pub(super) async fn check_newest_format(&self) -> Fallible<()> {
        for folder in self.folders(&["full"]).await?.iter().rev() {
            if let Ok(manifest) = self.unchecked_manifest(folder).await {
                return check_format(&manifest);
            }
        }
        Ok(())
    }

    /// Returns the manifest in a folder, or `None` if the backup is unfinished or belongs to another cluster.
    pub(super) async fn complete(&self, folder: &str) -> Fallible<Option<Manifest>> {
        if !self.has(folder).await? {
            return Ok(None);
        }
        let manifest = self.manifest(folder).await?;
        Ok((self.cluster.is_none() || manifest.cluster == self.cluster).then_some(manifest))
    }

    async fn find(&self, name: Option<&str>) -> Fallible<String> {
        let mut folders = self.folders(&["full", "incremental"]).await?;
        folders.reverse();
        for folder in
            folders.iter().filter(|folder| name.is_none_or(|name| name_in(folder) == name_in(name)))
        {
            if !self.has(folder).await? {
                eprintln!("shardforge: {folder} has no manifest and is ignored");
            } else if name.is_some() || self.complete(folder).await?.is_some() {
                return Ok(folder.to_string());
            }
        }
        let newest: Vec<&str> = folders.iter().take(LISTED_MAX).map(AsRef::as_ref).collect();
        Err(match name.filter(|_| !newest.is_empty()) {
            Some(name) => format!(
                "{name} is no complete backup; the newest folders are {}",
                newest.join(", ")
            )
            .into(),
            None => {
                "no complete backup was found: name the target of `shardforge backup full`, and perhaps one of its backups with --backup".into()
            }
        })
    }

    /// Whether a folder has a complete backup.
    pub async fn has(&self, folder: &str) -> Fallible<bool> {
        match self.store.head(&format!("{folder}/manifest").into()).await {
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            found => Ok(found.map(|_| true)?),
        }
    }

    /// The named or the newest backup, followed by those that it continues.
    pub async fn chain(&self, name: Option<&str>) -> Fallible<Vec<Manifest>> {
        let mut chain = Vec::new();
        let mut next = Some(self.find(name).await?);
        while let Some(folder) = next {
            if CHAIN_MAX <= chain.len() {
                return Err(format!("{folder} has too many successors").into());
            }
            if !self.has(&folder).await? {
                return Err(format!("{folder}/manifest is missing, and later backups need it: choose an earlier one with --backup").into());
            }
            let manifest = self.manifest(&folder).await?;
            next = manifest.base.clone();
            chain.push(manifest);
        }
        Ok(chain)
    }

    /// Reads all files of a chain. The error names the first damaged one.
    pub async fn verify(&self, chain: &[Manifest]) -> Fallible<()> {
        let blocks = chain.iter().flat_map(|manifest| {
            (0..manifest.blocks.len()).map(move |number| self.block(manifest, number))
        });
        stream::iter(blocks).buffered(FILES_AT_ONCE).map_ok(drop).try_collect().await
    }
}
