//! All stores of a node. Performs the core's storage effects.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::thread::{self, JoinHandle};

use shardforge_core::base::id::{ShardId, Token};
use shardforge_core::storage::port::{ReadRequest, StorageEffect, StorageError, StorageEvent};
use shardforge_core::storage::versioned::answer;

use super::behind::WriteBehind;
use super::options::{RocksConfig, Shared};
use super::pool::WorkerPool;
use super::snapshot::Pinned;
use super::store::{Report, RocksStore, explain_io};
use super::worker::{DROPPED, Job, work};
use super::{arrival, upkeep};
use crate::disk::{make_directory, sync_directory, write_durably};

/// The stores of a node with their threads. See the module.
pub struct RocksStores {
    directory: PathBuf,
    shared: Shared,
    stores: BTreeMap<ShardId, RocksStore>,
    snapshots: BTreeMap<Token, (ShardId, Pinned)>,
    report: Report,
    behind: WriteBehind,
    worker: Option<JoinHandle<()>>,
    pool: WorkerPool,
}

impl RocksStores {
    /// Opens the directory of the stores (`shard_0001/data` and so on). Answers that are not ready at once are passed
    /// to `report`, from other threads.
    ///
    /// # Errors
    ///
    /// If the directory cannot be read, or a thread cannot be created.
    pub fn open(
        directory: &Path,
        config: RocksConfig,
        report: impl Fn(StorageEvent) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        remove_dropped(directory)?;
        let report: Report = Arc::new(report);
        let (jobs, inbox) = channel();
        let to = Arc::clone(&report);
        let run = move || work(&inbox, &to);
        let worker = thread::Builder::new().name("stores".into()).spawn(run)?;
        let behind = WriteBehind::start(jobs, Arc::clone(&report))?;
        Ok(Self {
            directory: directory.to_owned(),
            pool: WorkerPool::start(
                config.workers,
                config.temporary.clone().unwrap_or_else(|| directory.to_owned()),
                Arc::clone(&report),
            )?,
            shared: Shared::new(config),
            stores: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            report,
            behind,
            worker: Some(worker),
        })
    }

    /// Performs an effect. Appends answers that are ready at once to `ready`, in order.
    pub fn perform(&mut self, effect: StorageEffect, ready: &mut VecDeque<StorageEvent>) {
        match effect {
            StorageEffect::Open(token, id) => {
                ready.push_back(StorageEvent::Opened(token, self.open_store(id)));
            }
            StorageEffect::Drop(token, id) => self.drop_store(token, id),
            StorageEffect::Verify { token, store, is_urgent } => {
                self.in_thread(token, store, move |store| upkeep::verify(store, is_urgent))
            }
            StorageEffect::Compact(token, store) => self.in_thread(token, store, upkeep::compact),
            StorageEffect::Write(id, batch) => match self.stores.get(&id) {
                Some(store) => self.behind.write(store, batch),
                None => ready.push_back(StorageEvent::WriteFailed(id, StorageError::Missing)),
            },
            StorageEffect::Read(token, id, request) => ready.extend(self.read(token, id, request)),
            StorageEffect::Work(token, request) => self.pool.perform(token, request),
            StorageEffect::Flush(token, id) => match self.store(id).cloned() {
                Ok(store) => self.behind.then(Job::Flush(token, store)),
                Err(error) => ready.push_back(StorageEvent::Flushed(token, Err(error))),
            },
            StorageEffect::OpenSnapshot(token, id) => {
                let written = self.behind.wait_for_all();
                let store = written.and_then(|()| self.store(id).cloned());
                let opened = store.and_then(|s| Pinned::open(s, Arc::clone(&self.report)));
                let opened = opened.map(|pinned| drop(self.snapshots.insert(token, (id, pinned))));
                ready.push_back(StorageEvent::SnapshotOpened(token, opened));
            }
            StorageEffect::ReadSnapshotChunk { token, snapshot, bytes_max } => {
                let pinned = self.snapshots.get(&snapshot).ok_or(StorageError::Missing);
                if let Err(error) = pinned.and_then(|(_, p)| p.read(token, bytes_max)) {
                    ready.push_back(StorageEvent::SnapshotChunk(token, Err(error)));
                }
            }
            StorageEffect::ReleaseSnapshot(token) => {
                self.snapshots.remove(&token);
            }
            StorageEffect::Stage { token, store, arrival, chunk } => {
                let path = arrival::file_of(&self.folder(store), arrival);
                self.behind.then(Job::Stage { token, path, chunk });
            }
            StorageEffect::Install { token, store, arrival } => match self.store(store).cloned() {
                Ok(store) => {
                    let path = arrival::file_of(&self.folder(store.id()), arrival);
                    self.behind.then(Job::Install { token, store, path });
                }
                Err(error) => ready.push_back(StorageEvent::Installed(token, Err(error))),
            },
            StorageEffect::Collect { token, store, task } => match self.store(store).cloned() {
                Ok(store) => self.behind.then(Job::Collect(token, store, task)),
                Err(error) => ready.push_back(StorageEvent::Collected(token, Err(error))),
            },
            StorageEffect::Unstage { store, arrival } => {
                self.behind.then(Job::Unstage(arrival::file_of(&self.folder(store), arrival)));
            }
        }
    }

    /// Flushes and closes all stores. No effect may follow.
    pub fn close(&mut self) {
        self.snapshots.clear();
        let whole = self.behind.wait_for_all().is_ok();
        self.end_threads();
        for store in std::mem::take(&mut self.stores).into_values() {
            if whole {
                // If the flush fails, the next start applies the missing entries from the log.
                let _ = store.flush();
            }
        }
    }

    fn store(&self, id: ShardId) -> Result<&RocksStore, StorageError> {
        let store = self.stores.get(&id).ok_or(StorageError::Missing)?;
        store.check_whole().map(|()| store)
    }

    /// Opens a store and creates it if needed. Returns whether it contains data.
    fn open_store(&mut self, id: ShardId) -> Result<bool, StorageError> {
        if !self.stores.contains_key(&id) {
            let shard = self.folder(id);
            let prepared = make_directory(&shard.join("data"))
                .and_then(|()| make_directory(&shard.join("wal/checkpoints")))
                .and_then(|()| make_directory(&shard.join("indexes")))
                .and_then(|()| write_metadata(&shard, id))

                // Make the directories' names durable: the log purges entries because this store contains them.
                .and_then(|()| sync_directory(&shard))
                .and_then(|()| sync_directory(&self.directory));
            prepared.map_err(|e| explain_io(&e))?;
            let store = RocksStore::open(&self.shared, &shard.join("data"), id)?;
            self.stores.insert(id, store);
        }
        self.behind.wait_for_all()?;
        Ok(!self.store(id)?.is_empty()?)
    }

    /// Finishes all queued work and ends the threads.
    fn end_threads(&mut self) {
        // This thread sends the worker its jobs, so the worker ends after it.
        self.pool.close();
        self.behind.close();
        if let Some(worker) = self.worker.take() {
            let _ = worker.join();
        }
    }

    fn folder(&self, id: ShardId) -> PathBuf {
        self.directory.join(format!("shard_{:04}", id.0))
    }

    fn drop_store(&mut self, token: Token, id: ShardId) {
        self.snapshots.retain(|_, (of, _)| *of != id);
        let store = self.stores.remove(&id).inspect(|store| {
            store.verifications.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        });
        self.behind.then(Job::Drop(token, store, self.folder(id)));
    }

    /// Runs a job that may take hours, so that flushes do not wait for it.
    fn in_thread(
        &self,
        token: Token,
        id: ShardId,
        job: impl FnOnce(RocksStore) -> Result<(), StorageError> + Send + 'static,
    ) {
        let (store, report) = (self.store(id).cloned(), Arc::clone(&self.report));
        let run = move || report(StorageEvent::Done(token, store.and_then(job)));
        if let Err(error) = thread::Builder::new().name("upkeep".into()).spawn(run) {
            (self.report)(StorageEvent::Done(token, Err(explain_io(&error))));
        }
    }

    fn read(&mut self, token: Token, id: ShardId, request: ReadRequest) -> Option<StorageEvent> {
        let store = self.behind.wait_for(id, &request).and_then(|()| self.store(id));
        if let (Ok(store), ReadRequest::Block { .. }) = (&store, &request) {
            let store = RocksStore::clone(store).uncached();
            self.pool.run(
                move || answer(&store, &request),
                move |reply| StorageEvent::Read(token, reply),
            );
            return None;
        }
        Some(StorageEvent::Read(token, store.and_then(|store| answer(store, &request))))
    }
}

impl Drop for RocksStores {
    fn drop(&mut self) {
        self.snapshots.clear();
        self.end_threads();
    }
}

fn write_metadata(shard: &Path, id: ShardId) -> io::Result<()> {
    let path = shard.join("metadata.toml");
    if path.exists() {
        return Ok(());
    }
    let text = format!(
        "# For information only: ShardForge does not read this file.\nshard = {}\nengine = \"rocksdb\"\n\
         data = \"data\"\nindexes = \"data\" # column family `index`\n",
        id.0
    );
    write_durably(&path, text.as_bytes())
}

fn remove_dropped(directory: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let shard = entry?.path();
        if shard.join(DROPPED).exists() {
            std::fs::remove_dir_all(shard.join(DROPPED))?;
        }
        if shard.is_dir() {
            arrival::sweep(&shard)?;
        }
    }
    Ok(())
}
