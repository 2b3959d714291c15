//! All stores of a node. Performs the core's storage effects.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::thread::{self, JoinHandle};

use shardforge_core::base::id::{ShardId, Token};
use shardforge_core::storage::port::{
    ReadReply, ReadRequest, StorageEffect, StorageError, StorageEvent,
};
use shardforge_core::storage::versioned::answer;

use super::async_writer::AsyncWriter;
use super::options::{RocksConfig, Shared};
use super::readers::ReaderPool;
use super::snapshot::Pinned;
use super::store::RocksStore;
use super::worker::{DROPPED, Job, work};
use super::{arrival, upkeep};
use crate::disk::{make_directory, sync_directory, write_durably};
use crate::metrics::Durations;
use crate::workers::WorkerPool;
use crate::workers::{Report, explain_io};

/// The stores of a node with their threads. See the module.
pub struct RocksStores {
    directory: PathBuf,
    shared: Arc<Shared>,
    stores: BTreeMap<ShardId, RocksStore>,
    /// The stores that the worker is opening.
    opening: Vec<(ShardId, Receiver<RocksStore>)>,
    snapshots: BTreeMap<Token, (ShardId, Pinned)>,
    report: Report,
    behind: AsyncWriter,
    worker: Option<JoinHandle<()>>,
    pool: WorkerPool,
    readers: ReaderPool,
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
        let behind = AsyncWriter::start(jobs, Arc::clone(&report))?;
        Ok(Self {
            directory: directory.to_owned(),
            pool: WorkerPool::start(
                config.workers,
                config.temporary.clone().unwrap_or_else(|| directory.to_owned()),
                Arc::clone(&report),
            )?,
            readers: ReaderPool::start(Arc::clone(&report))?,
            shared: Arc::new(Shared::new(config)),
            opening: Vec::new(),
            stores: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            report,
            behind,
            worker: Some(worker),
        })
    }

    /// Sets the histogram for the reads that need the disk.
    pub fn timed(mut self, times: Durations) -> Self {
        self.readers.handle.times = times;
        self
    }

    /// Performs an effect. Appends answers that are ready at once to `ready`, in order.
    pub fn perform(&mut self, effect: StorageEffect, ready: &mut VecDeque<StorageEvent>) {
        self.take_opened();
        match effect {
            StorageEffect::Open(token, id) => self.open_store(token, id),
            StorageEffect::Drop(token, id) => self.drop_store(token, id),
            StorageEffect::Copy { token, from, to } => self.copy_store(token, from, to),
            StorageEffect::Verify { token, store, is_urgent } => {
                self.in_thread(token, store, move |store| upkeep::verify(store, is_urgent))
            }
            StorageEffect::Compact(token, store) => self.in_thread(token, store, upkeep::compact),
            StorageEffect::Measure(token, id) => match self.store(id).cloned() {
                Ok(store) => self.readers.handle.measure(token, store),
                Err(error) => ready.push_back(StorageEvent::Measured(token, Err(error))),
            },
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
                let store = self.store(id).cloned();
                let report = Arc::clone(&self.report);
                match store.and_then(|store| Pinned::open(token, store, &self.behind, report)) {
                    Ok(pinned) => drop(self.snapshots.insert(token, (id, pinned))),
                    Err(error) => ready.push_back(StorageEvent::SnapshotOpened(token, Err(error))),
                }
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
        self.end_threads();
        self.take_opened();
        let whole = self.behind.check().is_ok();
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

    /// Lets the worker open a store, and create it if needed.
    fn open_store(&mut self, token: Token, id: ShardId) {
        let (opened, opening) = channel();
        self.opening.push((id, opening));
        let open = self.stores.get(&id).cloned();
        let shard = self.folder(id);
        let shared = Arc::clone(&self.shared);
        let report = Arc::clone(&self.report);
        self.behind.then(Job::Open(Box::new(move || {
            let store = open.map_or_else(|| open_folder(&shared, &shard, id), Ok);
            let has_data = store.and_then(|store| {
                let has_data = store.is_empty().map(|is_empty| !is_empty);
                drop(opened.send(store));
                has_data
            });
            report(StorageEvent::Opened(token, has_data));
        })));
    }

    /// Lets the worker create a store whose table files are hard links to those of another one.
    fn copy_store(&mut self, token: Token, from: ShardId, to: ShardId) {
        let source = self.store(from).cloned();
        let shard = self.folder(to);
        let report = Arc::clone(&self.report);
        self.behind.then(Job::Open(Box::new(move || {
            let copied = source.and_then(|source| {
                make_directory(&shard).map_err(|error| explain_io(&error))?;
                source.checkpoint(&shard.join("data"))
            });
            report(StorageEvent::Done(token, copied));
        })));
    }

    /// Takes over the stores that the worker has opened.
    fn take_opened(&mut self) {
        self.opening.retain(|(id, opening)| {
            let opened = opening.try_recv().map(|store| drop(self.stores.insert(*id, store)));
            opened == Err(TryRecvError::Empty)
        });
    }

    /// Finishes all queued work and ends the threads.
    fn end_threads(&mut self) {
        // This thread sends the worker its jobs, so the worker ends after it.
        self.pool.close();
        self.behind.close();
        self.readers.close();
        if let Some(worker) = self.worker.take() {
            let _ = worker.join();
        }
    }

    fn folder(&self, id: ShardId) -> PathBuf {
        self.directory.join(format!("shard_{:04}", id.0))
    }

    fn drop_store(&mut self, token: Token, id: ShardId) {
        self.snapshots.retain(|_, (of, _)| *of != id);
        // A store may have been opened a moment ago. The worker closes it.
        let opening = Vec::from_iter(self.opening.extract_if(.., |(of, _)| *of == id));
        self.behind.then(Job::Open(Box::new(move || drop(opening))));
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
        let store = self.store(id).cloned();
        let report = Arc::clone(&self.report);
        let run = move || report(StorageEvent::Done(token, store.and_then(job)));
        if let Err(error) = thread::Builder::new().name("upkeep".into()).spawn(run) {
            (self.report)(StorageEvent::Done(token, Err(explain_io(&error))));
        }
    }

    /// Returns the answer if it is in memory and no waiting batch can change it. Otherwise it is reported later.
    fn read(&mut self, token: Token, id: ShardId, request: ReadRequest) -> Option<StorageEvent> {
        let event = move |reply| StorageEvent::Read(token, reply);
        let (must_wait, store) = match (self.behind.changes(id, &request), self.store(id)) {
            (Ok(must_wait), Ok(store)) => (must_wait, store),
            (Err(error), _) | (_, Err(error)) => return Some(event(Err(error))),
        };
        if let ReadRequest::Block { .. } = request {
            let store = store.clone().uncached();
            let starter = self.pool.starter();
            let start =
                move |written| starter.run(move || answer_after(written, &store, &request), event);
            if must_wait { self.behind.read(start) } else { start(Ok(())) }
        } else if must_wait {
            let store = store.clone();
            let readers = self.readers.handle.clone();
            let report = Arc::clone(&self.report);
            self.behind.read(move |written| match written.and(store.check_whole()) {
                Ok(()) => readers.read(token, &store, request).into_iter().for_each(&*report),
                Err(error) => report(event(Err(error))),
            });
        } else {
            return self.readers.handle.read(token, store, request);
        }
        None
    }
}

impl Drop for RocksStores {
    fn drop(&mut self) {
        self.snapshots.clear();
        self.end_threads();
    }
}

/// Reads after the writes that the request has waited for.
fn answer_after(
    written: Result<(), StorageError>,
    store: &RocksStore,
    request: &ReadRequest,
) -> Result<ReadReply, StorageError> {
    written?;
    store.check_whole()?;
    answer(store, request)
}

fn open_folder(shared: &Shared, shard: &Path, id: ShardId) -> Result<RocksStore, StorageError> {
    let prepare = || {
        for folder in ["data", "wal/checkpoints", "indexes"] {
            make_directory(&shard.join(folder))?;
        }
        write_metadata(shard, id)?;
        // Make the directories' names durable: the log purges entries because this store contains them.
        shard.ancestors().take(2).try_for_each(sync_directory)
    };
    prepare().map_err(|e| explain_io(&e))?;
    RocksStore::open(shared, &shard.join("data"), id)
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
