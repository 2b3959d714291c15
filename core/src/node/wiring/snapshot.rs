//! Snapshots of a shard over storage effects: the source pins the store and reads it in chunks; the sink
//! stages the chunks beside the store until all are there.
//!
//! The sink verifies each chunk before it is staged, and the applied place after the installation.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;

use super::super::effect::{Effect, LogLevel};
use super::super::outbox::Outbox;
use super::machine::ShardMachine;
use super::pace::Pace;
use shardforge_base::id::Token;
use shardforge_base::limit;
use shardforge_kv::raft::ports::OpenSnapshot;
use shardforge_kv::raft::{
    AppliedState, SnapshotError, SnapshotMeta, SnapshotSink, SnapshotSource,
};
use shardforge_kv::replica::machine::Machine;
use shardforge_kv::storage::chunk::{ChunkReader, ChunkWriter};
use shardforge_kv::storage::port::{StorageEffect, StorageEvent};

fn failed(what: impl ToString) -> SnapshotError {
    SnapshotError(what.to_string())
}

/// Pins the store as it is when this is called (effects are performed in order).
pub(in super::super) fn open(
    of: &ShardMachine,
    meta: SnapshotMeta,
) -> impl Future<Output = Result<OpenSnapshot, SnapshotError>> + use<> {
    let outbox = of.store.outbox.clone();
    let pace = Rc::clone(&of.pace);
    let mut pinned = Token::default();
    let answer = outbox.ask(|token| {
        pinned = token;
        StorageEffect::OpenSnapshot(token, of.shard)
    });
    let source =
        Source { outbox, snapshot: pinned, chunks: ChunkWriter::default(), ended: false, pace };
    async move {
        match answer.await {
            Ok(StorageEvent::SnapshotOpened(_, Ok(()))) => {
                Ok(OpenSnapshot { meta, source: Box::new(source) })
            }
            Ok(StorageEvent::SnapshotOpened(_, Err(error))) => Err(failed(error)),
            Ok(_) | Err(_) => Err(failed("the store did not answer")),
        }
    }
}

struct Source {
    outbox: Outbox,
    snapshot: Token,
    chunks: ChunkWriter,
    /// Whether the store has no more pairs.
    ended: bool,
    pace: Rc<Pace>,
}

impl Drop for Source {
    fn drop(&mut self) {
        self.outbox.push(Effect::Storage(StorageEffect::ReleaseSnapshot(self.snapshot)));
    }
}

impl Source {
    async fn read(&mut self, bytes_max: usize) -> Result<Option<Bytes>, SnapshotError> {
        while !self.ended {
            if let Some(chunk) = self.chunks.full_chunk(bytes_max) {
                return Ok(Some(chunk));
            }
            let snapshot = self.snapshot;
            let answer = self.outbox.ask(|token| StorageEffect::ReadSnapshotChunk {
                token,
                snapshot,
                bytes_max: limit::SNAPSHOT_CHUNK_BYTES,
            });
            let pairs = match answer.await {
                Ok(StorageEvent::SnapshotChunk(_, pairs)) => pairs.map_err(failed)?,
                Ok(_) | Err(_) => return Err(failed("the store did not answer")),
            };
            self.ended = pairs.is_empty();
            self.chunks.push(&pairs);
        }
        Ok(self.chunks.full_chunk(bytes_max).or_else(|| self.chunks.last_chunk()))
    }
}

impl SnapshotSource for Source {
    fn next_chunk(
        &mut self,
        bytes_max: usize,
    ) -> LocalBoxFuture<'_, Result<Option<Bytes>, SnapshotError>> {
        Box::pin(async move {
            let chunk = self.read(bytes_max).await?;
            self.pace.admit(chunk.as_ref().map_or(0, Bytes::len)).await;
            Ok(chunk)
        })
    }
}

/// Takes a snapshot in: stages its chunks, and replaces the store once all are there, while raft applies
/// nothing.
pub(in super::super) struct Sink {
    target: ShardMachine,
    meta: SnapshotMeta,
    arrival: Option<Token>,
    chunks: ChunkReader,
}

impl Sink {
    pub(in super::super) fn new(target: ShardMachine, meta: SnapshotMeta) -> Self {
        Self { target, meta, arrival: None, chunks: ChunkReader::default() }
    }

    pub(in super::super) async fn stage(&mut self, chunk: Bytes) -> Result<(), SnapshotError> {
        self.chunks.push(&chunk).map_err(failed)?;
        let store = self.target.store.shard;
        let arrived = &mut self.arrival;
        let answer = self.target.store.outbox.ask(|token| {
            let arrival = *arrived.get_or_insert(token);
            StorageEffect::Stage { token, store, arrival, chunk }
        });
        match answer.await {
            Ok(StorageEvent::Staged(_, result)) => result.map_err(failed),
            Ok(_) | Err(_) => Err(failed("the store did not answer")),
        }
    }

    async fn install(self, left: Rc<Cell<u64>>) -> Result<(), SnapshotError> {
        let _turn = self.target.replacing.lock().await;
        let was_damaged = self.target.store.condition.is_damaged();
        match self.replace(&left).await {
            Ok(()) if was_damaged => self.target.store.condition.repaired(),
            Ok(()) => {}
            // An error would stop the Raft group. The replica continues with its log, and the store is repaired later.
            Err(error) => {
                shardforge_kv::mark!(SnapshotInstallFailed, self.target.shard);
                self.target.store.condition.detach(error);
                *self.target.flushed.borrow_mut() = AppliedState {
                    position: self.meta.last,
                    membership: self.meta.membership.clone(),
                };
            }
        }
        Ok(())
    }

    /// Replaces the content of the store by the staged chunks. A damaged store is left detached.
    pub(in super::super) async fn replace(&self, left: &Cell<u64>) -> Result<(), SnapshotError> {
        self.target.scrubber.reset();
        self.target.store.condition.set_replacing(true);
        if self.target.store.condition.is_damaged() {
            self.target.store.condition.detach("the store is being replaced");
            self.target.store.recreate().await.map_err(failed)?;
        }
        self.target.store.replace(self.arrival, left).await.map_err(failed)?;
        // The files of the old content remain until a compaction.
        self.target.store.condition.has_garbage.set(true);
        let pairs = self.target.store.meta().await.map_err(failed)?;
        let state = Machine::applied_of(&pairs).map_err(failed)?;
        assert!(
            state.position == self.meta.last,
            "{} was replaced by a snapshot of {:?}, not of {:?}",
            self.target.store.shard,
            state.position,
            self.meta.last
        );
        self.target.machine.reload(&pairs).map_err(failed)?;
        self.target.store.condition.set_replacing(false);
        let shard = self.target.store.shard;
        let index = state.position.map_or(0, |at| at.index);
        let message = format!("{shard}: snapshot installed up to index {index}");
        self.target.store.outbox.log(LogLevel::Info, message);
        *self.target.flushed.borrow_mut() = state;
        self.target.store.outbox.inspect(|inspector| inspector.loaded(shard));
        shardforge_kv::mark!(SnapshotInstalled, shard);
        Ok(())
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        if let Some(arrival) = self.arrival {
            let store = self.target.store.shard;
            let effect = StorageEffect::Unstage { store, arrival };
            self.target.store.outbox.push(Effect::Storage(effect));
        }
    }
}

impl SnapshotSink for Sink {
    fn chunk(&mut self, bytes: Bytes) -> LocalBoxFuture<'_, Result<(), SnapshotError>> {
        Box::pin(self.stage(bytes))
    }

    fn is_whole(&self) -> bool {
        self.chunks.is_between_pairs()
    }

    fn finish(
        self: Box<Self>,
        left: Rc<Cell<u64>>,
    ) -> LocalBoxFuture<'static, Result<(), SnapshotError>> {
        Box::pin(self.install(left))
    }
}
