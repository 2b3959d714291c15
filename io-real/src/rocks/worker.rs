//! The worker thread for long jobs: flushes, incoming snapshots, the opening and removal of stores.
//!
//! Each job installs one chunk of a snapshot, so that jobs of other stores do not wait for the whole snapshot.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc::Receiver;
use std::time::Duration;
use std::{fs, io, thread};

use bytes::Bytes;
use shardforge_core::base::id::Token;
use shardforge_core::storage::garbage;
use shardforge_core::storage::port::{Collected, Collection, StorageError, StorageEvent};

use super::arrival::{self, Installation};
use super::store::RocksStore;
use crate::disk::sync_directory;
use crate::workers::{Report, explain_io};

/// A long job.
pub(super) enum Job {
    Open(Box<dyn FnOnce() + Send>),
    Flush(Token, RocksStore),
    Stage { token: Token, path: PathBuf, chunk: Bytes },
    Install { token: Token, store: RocksStore, path: PathBuf },
    Collect(Token, RocksStore, Collection),
    Unstage(PathBuf),
    Drop(Token, Option<RocksStore>, PathBuf),
}

/// Runs jobs until all senders are dropped.
pub(super) fn work(inbox: &Receiver<Job>, report: &Report) {
    let mut installations = BTreeMap::new();
    while let Ok(job) = inbox.recv() {
        match job {
            Job::Open(open) => open(),
            Job::Flush(token, store) => {
                let done = store.flush();
                drop(store);
                report(StorageEvent::Flushed(token, done));
            }
            Job::Stage { token, path, chunk } => {
                report(StorageEvent::Staged(token, arrival::stage(&path, &chunk)));
            }
            Job::Install { token, store, path } => {
                let done = install(&mut installations, &store, path);
                drop(store);
                report(StorageEvent::Installed(token, done));
            }
            Job::Collect(token, store, task) => {
                let done = collect(&store, &task);
                drop(store);
                report(StorageEvent::Collected(token, done));
            }
            Job::Unstage(path) => {
                installations.remove(&path);
                arrival::unstage(&path);
            }
            Job::Drop(token, store, shard) => report(StorageEvent::Done(
                token,
                remove(store, &shard).map_err(|error| explain_io(&error)),
            )),
        }
    }
}

/// Installs the next chunk of the snapshot at `path`. Returns the number of bytes left.
fn install(
    installations: &mut BTreeMap<PathBuf, Installation>,
    store: &RocksStore,
    path: PathBuf,
) -> Result<u64, StorageError> {
    let mut installation = match installations.remove(&path) {
        Some(installation) => installation,
        None => Installation::begin(store, &path)?,
    };
    let left_bytes = installation.step(store)?;
    if 0 < left_bytes {
        installations.insert(path, installation);
    }
    Ok(left_bytes)
}

/// Removes old versions. All writes that came before are applied, and later ones only add newer versions.
fn collect(store: &RocksStore, task: &Collection) -> Result<Collected, StorageError> {
    let (batch, collected) = garbage::collect(store, task)?;
    if !batch.is_empty() {
        store.write(&batch)?;
    }
    Ok(collected)
}

/// Closes a store and removes its files. They are renamed first, so that a crash leaves all of them or none.
fn remove(store: Option<RocksStore>, shard: &Path) -> io::Result<()> {
    if let Some(store) = store {
        store.memtables.remove(store.id());
        // Snapshots were released before. A compaction ends here, so the wait is short.
        store.db().cancel_all_background_work(true);
        while store.is_shared() {
            thread::sleep(Duration::from_millis(5));
        }
    }
    let data = shard.join("data");
    let dropped = shard.join(DROPPED);
    if !data.exists() {
        return Ok(());
    }
    fs::rename(data, &dropped)?;
    sync_directory(shard)?;
    fs::remove_dir_all(dropped)
}

/// Name of a store's folder while it is being removed.
pub(super) const DROPPED: &str = "dropped";
