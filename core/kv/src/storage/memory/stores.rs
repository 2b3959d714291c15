//! The stores of one simulated node. Performs storage effects and returns their replies.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::store::{MemoryStore, Pinned};
use crate::storage::chunk::ChunkInstaller;
use crate::storage::compute::WorkerRequest;
use crate::storage::garbage::collect;
use crate::storage::port::{
    Collected, Collection, Family, SnapshotPairs, StorageEffect, StorageError, StorageEvent,
};
use crate::storage::versioned::answer;
use shardforge_base::codec::CodecError;
use shardforge_base::id::{ShardId, Token};
use shardforge_base::rng::Rng;

/// The stores of one node.
#[derive(Debug, Default)]
pub struct MemoryStores {
    stores: BTreeMap<ShardId, MemoryStore>,
    snapshots: BTreeMap<Token, (Pinned, (Family, Bytes))>,
    /// Snapshots that are being received, by store and token.
    staged: BTreeMap<(ShardId, Token), Arrival>,
    temporary: BTreeMap<u64, Vec<Bytes>>,
}

/// The chunks of a snapshot that are not installed yet.
#[derive(Debug, Default)]
struct Arrival {
    chunks: VecDeque<Bytes>,
    installer: Option<ChunkInstaller>,
}

impl MemoryStores {
    /// Performs an effect and returns its reply, if it has one. The simulator may deliver the reply later, but
    /// it must perform effects in the order in which they were emitted.
    pub fn perform(&mut self, effect: StorageEffect) -> Option<StorageEvent> {
        match effect {
            StorageEffect::Work(token, request) => {
                Some(StorageEvent::Worked(token, self.work(request)))
            }
            StorageEffect::Open(token, id) => {
                let held = !self.stores.entry(id).or_default().is_empty();
                Some(StorageEvent::Opened(token, Ok(held)))
            }
            StorageEffect::Drop(token, id) => {
                self.stores.remove(&id);
                Some(StorageEvent::Done(token, Ok(())))
            }
            StorageEffect::Copy { token, from, to } => {
                Some(StorageEvent::Done(token, self.copy(from, to)))
            }
            StorageEffect::Verify { token, .. } | StorageEffect::Compact(token, _) => {
                Some(StorageEvent::Done(token, Ok(())))
            }
            StorageEffect::Measure(token, id) => {
                Some(StorageEvent::Measured(token, self.store(id).map(MemoryStore::bytes)))
            }
            StorageEffect::Write(id, batch) => match self.stores.get_mut(&id) {
                Some(store) => {
                    store.write(&batch);
                    None
                }
                None => Some(StorageEvent::WriteFailed(id, StorageError::Missing)),
            },
            StorageEffect::Read(token, id, request) => {
                let reply = self.store(id).and_then(|store| answer(store, &request));
                Some(StorageEvent::Read(token, reply))
            }
            StorageEffect::Flush(token, id) => {
                let done = self.store_mut(id).map(MemoryStore::flush);
                Some(StorageEvent::Flushed(token, done))
            }
            StorageEffect::OpenSnapshot(token, id) => {
                let pinned = self.store(id).map(MemoryStore::pin);
                let opened = pinned.map(|pinned| {
                    self.snapshots.insert(token, (pinned, (Family::Data, Bytes::new())));
                });
                Some(StorageEvent::SnapshotOpened(token, opened))
            }
            StorageEffect::ReadSnapshotChunk { token, snapshot, bytes_max } => {
                let chunk = self.snapshot_chunk(snapshot, bytes_max);
                Some(StorageEvent::SnapshotChunk(token, chunk))
            }
            StorageEffect::ReleaseSnapshot(token) => {
                self.snapshots.remove(&token);
                None
            }
            StorageEffect::Stage { token, store, arrival, chunk } => {
                self.staged.entry((store, arrival)).or_default().chunks.push_back(chunk);
                Some(StorageEvent::Staged(token, Ok(())))
            }
            StorageEffect::Install { token, store, arrival } => {
                Some(StorageEvent::Installed(token, self.install_next_chunk(store, arrival)))
            }
            StorageEffect::Collect { token, store, task } => {
                Some(StorageEvent::Collected(token, self.collect(store, &task)))
            }
            StorageEffect::Unstage { store, arrival } => {
                self.staged.remove(&(store, arrival));
                None
            }
        }
    }

    /// Ends a flush that covers the `covered` oldest unflushed batches. Batches written after its start stay
    /// unflushed.
    pub fn end_flush(&mut self, flush: StorageEffect, covered: usize) -> Option<StorageEvent> {
        let StorageEffect::Flush(token, id) = flush else { return self.perform(flush) };
        let done = self.store_mut(id).map(|store| store.flush_oldest(covered));
        Some(StorageEvent::Flushed(token, done))
    }

    /// Simulates a crash: returns all stores to a flushed state, and drops open snapshots and staged chunks.
    pub fn crash(&mut self, rng: &mut Rng) {
        self.stores.values_mut().for_each(|store| store.crash(rng));
        self.snapshots.clear();
        self.staged.clear();
        self.temporary.clear();
    }

    /// Returns a copy of the stores, without snapshots and temporary files.
    pub fn duplicate(&self) -> Self {
        Self { stores: self.stores.clone(), ..Self::default() }
    }

    /// The shards that have a store.
    pub fn ids(&self) -> impl Iterator<Item = ShardId> {
        self.stores.keys().copied()
    }

    /// Whether a snapshot is being installed in a store. A crash may then leave a part of the snapshot.
    pub fn is_installing(&self, id: ShardId) -> bool {
        self.staged.iter().any(|((store, _), arrival)| *store == id && arrival.installer.is_some())
    }

    /// Returns a store, for the simulator's oracles.
    ///
    /// # Errors
    ///
    /// [`StorageError::Missing`] if there is none.
    pub fn store(&self, id: ShardId) -> Result<&MemoryStore, StorageError> {
        self.stores.get(&id).ok_or(StorageError::Missing)
    }

    fn store_mut(&mut self, id: ShardId) -> Result<&mut MemoryStore, StorageError> {
        self.stores.get_mut(&id).ok_or(StorageError::Missing)
    }

    fn copy(&mut self, from: ShardId, to: ShardId) -> Result<(), StorageError> {
        let source = self.store_mut(from)?;
        source.flush();
        let copy = source.clone();
        assert!(self.stores.insert(to, copy).is_none(), "a copy has replaced the store of {to}");
        Ok(())
    }

    fn collect(&mut self, id: ShardId, task: &Collection) -> Result<Collected, StorageError> {
        let store = self.stores.get_mut(&id).ok_or(StorageError::Missing)?;
        let (batch, collected) = collect(store, task)?;
        if !batch.is_empty() {
            store.write(&batch);
        }
        Ok(collected)
    }

    fn snapshot_chunk(
        &mut self,
        snapshot: Token,
        bytes_max: usize,
    ) -> Result<SnapshotPairs, StorageError> {
        let (pinned, at) = self.snapshots.get_mut(&snapshot).ok_or(StorageError::Missing)?;
        let (pairs, next) = pinned.chunk(at, bytes_max);
        *at = next;
        Ok(pairs)
    }

    /// Writes the next staged chunk of a snapshot. The first one clears the store. Returns the bytes that are still staged.
    fn install_next_chunk(&mut self, id: ShardId, arrival: Token) -> Result<u64, StorageError> {
        let damaged = |error: CodecError| StorageError::Io(error.to_string());
        let store = self.stores.get_mut(&id).ok_or(StorageError::Missing)?;
        let Arrival { mut chunks, installer } =
            self.staged.remove(&(id, arrival)).unwrap_or_default();
        let mut installer = installer.unwrap_or_else(|| {
            store.clear();
            ChunkInstaller::default()
        });
        if let Some(chunk) = chunks.pop_front() {
            store.write(&installer.batch(&chunk).map_err(damaged)?);
        }
        let left = chunks.iter().map(|chunk| chunk.len() as u64).sum();
        if left == 0 {
            store.write(&installer.last_batch().map_err(damaged)?);
        } else {
            self.staged.insert((id, arrival), Arrival { chunks, installer: Some(installer) });
        }
        Ok(left)
    }

    fn work(&mut self, request: WorkerRequest) -> Result<Bytes, StorageError> {
        match request {
            WorkerRequest::Compute(job) => job.run(),
            WorkerRequest::Append(file, piece) => {
                self.temporary.entry(file).or_default().push(piece)
            }
            WorkerRequest::Read(file, piece) => {
                return self
                    .temporary
                    .get(&file)
                    .and_then(|pieces| pieces.get(piece))
                    .cloned()
                    .ok_or(StorageError::Missing);
            }
            WorkerRequest::Upstream(..) => {
                return Err(StorageError::Io(
                    "a simulated node reaches no other server".to_owned(),
                ));
            }
            WorkerRequest::Remove(file) => drop(self.temporary.remove(&file)),
        }
        Ok(Bytes::new())
    }

    /// Returns the number of temporary files.
    pub fn temporary_files(&self) -> usize {
        self.temporary.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::chunk::chunks_of;
    use crate::storage::port::{ReadReply, ReadRequest, WriteBatch};

    const A: ShardId = ShardId(1);
    const B: ShardId = ShardId(2);

    fn put(key: &str) -> WriteBatch {
        let mut batch = WriteBatch::default();
        batch.put(Family::Data, key.to_owned(), "v");
        batch.put(Family::Meta, "applied", key.to_owned());
        batch
    }

    fn get(stores: &mut MemoryStores, id: ShardId, family: Family, key: &str) -> Option<Bytes> {
        let request = ReadRequest::Get { family, key: Bytes::copy_from_slice(key.as_bytes()) };
        match stores.perform(StorageEffect::Read(Token(9), id, request)) {
            Some(StorageEvent::Read(_, Ok(ReadReply::Value(value)))) => value,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_snapshot_moves_a_store_and_an_unfinished_one_has_no_applied_index() {
        let mut stores = MemoryStores::default();
        for id in [A, B] {
            stores.perform(StorageEffect::Open(Token(1), id));
        }
        stores.perform(StorageEffect::Write(A, put("k1")));
        stores.perform(StorageEffect::Write(B, put("old")));
        stores.perform(StorageEffect::Flush(Token(2), B));
        stores.perform(StorageEffect::OpenSnapshot(Token(3), A));
        let chunk = StorageEffect::ReadSnapshotChunk {
            token: Token(4),
            snapshot: Token(3),
            bytes_max: 1 << 20,
        };
        let Some(StorageEvent::SnapshotChunk(_, Ok(pairs))) = stores.perform(chunk) else {
            panic!("no chunk")
        };
        let arrival = Token(5);
        let chunk = chunks_of(&pairs).remove(0);
        stores.perform(StorageEffect::Stage { token: arrival, store: B, arrival, chunk });
        let other = chunks_of(&vec![(Family::Data, "other".into(), "v".into())]).remove(0);
        let another = Token(6);
        let stage =
            StorageEffect::Stage { token: another, store: B, arrival: another, chunk: other };
        stores.perform(stage);
        assert_eq!(get(&mut stores, B, Family::Data, "old"), Some("v".into()), "only staged");
        stores.perform(StorageEffect::Install { token: Token(7), store: B, arrival });
        assert_eq!(get(&mut stores, B, Family::Data, "old"), None);
        assert_eq!(
            get(&mut stores, B, Family::Data, "other"),
            None,
            "it belongs to another snapshot"
        );
        assert_eq!(get(&mut stores, B, Family::Data, "k1"), Some("v".into()));
        assert_eq!(get(&mut stores, B, Family::Meta, "applied"), Some("k1".into()));
        let mut torn = stores.stores[&B].clone();
        torn.rewind(2);
        assert!(!torn.is_empty());
        stores.stores.insert(B, torn);
        assert_eq!(
            get(&mut stores, B, Family::Meta, "applied"),
            None,
            "an incomplete snapshot has no applied index"
        );
    }

    #[cfg(planted)]
    #[test]
    fn planted_b13_can_keep_the_applied_index_without_the_data() {
        let mut stores = MemoryStores::default();
        stores.perform(StorageEffect::Open(Token(1), A));
        crate::probe::with_bug(13, || stores.perform(StorageEffect::Write(A, put("k1"))));
        if let Some(store) = stores.stores.get_mut(&A) {
            store.rewind(1);
        }
        assert_eq!(get(&mut stores, A, Family::Meta, "applied"), Some("k1".into()));
        assert_eq!(get(&mut stores, A, Family::Data, "k1"), None);
    }
}
