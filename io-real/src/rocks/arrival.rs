//! Incoming snapshots: stored in one file each, next to the store, until they are complete.
//!
//! # Format
//!
//! A sequence of encrypted chunks, each after its length (4 bytes, little-endian). The files are not synced.
//! A starting node removes those of an earlier process.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use shardforge_core::base::codec::CodecError;
use shardforge_core::base::id::Token;
use shardforge_core::base::limit;
use shardforge_core::storage::chunk::ChunkInstaller;
use shardforge_core::storage::port::StorageError;

use super::store::RocksStore;
use crate::security::encryption::KeyRing;
use crate::workers::explain_io;

const PREFIX: &str = "incoming-";
/// Size of the length before each chunk.
const LENGTH_BYTES: u64 = 4;
/// Encryption adds less than this to a chunk.
const SEAL_BYTES_MAX: usize = 64;
/// No other process reads the files.
static KEY: LazyLock<KeyRing> = LazyLock::new(KeyRing::temporary);

/// The file for the chunks of a snapshot.
pub(super) fn file_of(shard: &Path, arrival: Token) -> PathBuf {
    shard.join(format!("{PREFIX}{}", arrival.0))
}

/// Appends a chunk to the file.
pub(super) fn stage(path: &Path, chunk: &[u8]) -> Result<(), StorageError> {
    let write = || {
        let chunk = &KEY.seal(PREFIX, chunk)?;
        let length = u32::try_from(chunk.len()).map_err(io::Error::other)?;
        let mut file = OpenOptions::new().create(true).append(true).open(path)?;
        file.write_all(&length.to_le_bytes())?;
        file.write_all(chunk)
    };
    write().map_err(|e| explain_io(&e))
}

/// A snapshot that is being copied from its file into the store.
pub(super) struct Installation {
    /// `None` if no chunk was received.
    file: Option<BufReader<File>>,
    left_bytes: u64,
    installer: ChunkInstaller,
}

impl Installation {
    /// Removes all data of the store and opens the snapshot's file. Not flushed.
    pub(super) fn begin(store: &RocksStore, path: &Path) -> Result<Self, StorageError> {
        store.clear()?;
        let opened = File::open(path).and_then(|file| Ok((file.metadata()?.len(), file)));
        let (left_bytes, file) = match opened {
            Ok((bytes, file)) => (bytes, Some(BufReader::new(file))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => (0, None),
            Err(error) => return Err(explain_io(&error)),
        };
        Ok(Self { file, left_bytes, installer: ChunkInstaller::default() })
    }

    /// Writes the next chunk, not flushed. Returns the number of bytes left in the file.
    pub(super) fn step(&mut self, store: &RocksStore) -> Result<u64, StorageError> {
        let damaged =
            |e: CodecError| StorageError::Damaged { store: store.id(), what: e.to_string() };
        let next = self.file.as_mut().map(next_chunk).transpose().map_err(|e| explain_io(&e))?;
        match next.flatten() {
            Some(chunk) => {
                let (plain, _) =
                    KEY.unseal(PREFIX, &chunk).ok_or_else(|| StorageError::Damaged {
                        store: store.id(),
                        what: "a received snapshot has changed on disk".into(),
                    })?;
                store.write(&self.installer.batch(&plain).map_err(damaged)?)?;
                let read = LENGTH_BYTES + chunk.len() as u64;
                self.left_bytes = self.left_bytes.saturating_sub(read);
            }
            None => self.left_bytes = 0,
        }
        if self.left_bytes == 0 {
            let installer = std::mem::take(&mut self.installer);
            store.write(&installer.last_batch().map_err(damaged)?)?;
        }
        Ok(self.left_bytes)
    }
}

/// Reads the next chunk. Returns `None` at the end of the file.
fn next_chunk(file: &mut impl Read) -> io::Result<Option<Vec<u8>>> {
    let mut length = [0; 4];
    match file.read(&mut length[..1])? {
        0 => return Ok(None),
        _ => file.read_exact(&mut length[1..])?,
    }
    let length = u32::from_le_bytes(length) as usize;
    if limit::SNAPSHOT_CHUNK_BYTES + SEAL_BYTES_MAX < length {
        return Err(io::Error::other("a snapshot chunk exceeds its size limit"));
    }
    let mut chunk = vec![0; length];
    file.read_exact(&mut chunk)?;
    Ok(Some(chunk))
}

/// Removes the file. If that fails, it is removed when the store is opened again.
pub(super) fn unstage(path: &Path) {
    let _ = fs::remove_file(path);
}

/// Removes the files that an earlier process left.
pub(super) fn sweep(shard: &Path) -> io::Result<()> {
    for entry in fs::read_dir(shard)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(PREFIX) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
