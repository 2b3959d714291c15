//! A shard's store over effects and tokens.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;

use super::super::effect::Effect;
use super::super::outbox::Outbox;
use super::condition::StoreCondition;
use shardforge_base::id::{ShardId, Token};
use shardforge_base::key::{Key, Span};
use shardforge_kv::knob;
use shardforge_kv::replica::ports::StoreHandle;
use shardforge_kv::storage::port::{
    Family, ReadReply, ReadRequest, StorageEffect, StorageError, StorageEvent, WriteBatch,
};

/// One shard's store.
#[derive(Clone)]
pub(in super::super) struct OutboxStore {
    pub(in super::super) outbox: Outbox,
    pub(in super::super) shard: ShardId,
    pub(in super::super) condition: Rc<StoreCondition>,
}

impl StoreHandle for OutboxStore {
    fn read(
        &self,
        request: ReadRequest,
    ) -> LocalBoxFuture<'static, Result<ReadReply, StorageError>> {
        let shard = self.shard;
        let condition = Rc::clone(&self.condition);
        if condition.is_detached.get() {
            return Box::pin(async move { Err(condition.refusal(shard)) });
        }
        let reply = self.read_directly(request);
        Box::pin(async move {
            match reply.await {
                Err(StorageError::Damaged { what, .. } | StorageError::Io(what)) => {
                    condition.damaged(what);
                    Err(condition.refusal(shard))
                }
                other => other,
            }
        })
    }

    fn write(&self, batch: WriteBatch) {
        self.outbox.push(Effect::Storage(StorageEffect::Write(self.shard, batch)));
    }
}

impl OutboxStore {
    /// Opens the store; whether it held anything.
    pub(in super::super) async fn open(&self) -> Result<bool, StorageError> {
        let shard = self.shard;
        match self.outbox.ask(|token| StorageEffect::Open(token, shard)).await {
            Ok(StorageEvent::Opened(_, result)) => result,
            Ok(_) | Err(_) => Err(StorageError::Missing),
        }
    }

    /// Replaces everything by what was staged under `arrival`, or by nothing, durably. `left` is the number
    /// of bytes that are still to be installed.
    pub(in super::super) async fn replace(
        &self,
        mut arrival: Option<Token>,
        left: &Cell<u64>,
    ) -> Result<(), StorageError> {
        let store = self.shard;
        loop {
            let answer = self.outbox.ask(|token| {
                let arrival = *arrival.get_or_insert(token);
                StorageEffect::Install { token, store, arrival }
            });
            match answer.await {
                Ok(StorageEvent::Installed(_, result)) => left.set(result?),
                Ok(_) | Err(_) => return Err(StorageError::Missing),
            }
            if left.get() == 0 {
                shardforge_kv::mark!(SnapshotWritten, store);
                return self.flush().await;
            }
        }
    }

    /// Makes all earlier writes durable.
    pub(in super::super) async fn flush(&self) -> Result<(), StorageError> {
        let shard = self.shard;
        match self.outbox.ask(|token| StorageEffect::Flush(token, shard)).await {
            Ok(StorageEvent::Flushed(_, result)) => result,
            Ok(_) | Err(_) => Err(StorageError::Missing),
        }
    }

    /// All pairs of the `Meta` family.
    pub(in super::super) async fn meta(&self) -> Result<Vec<(Bytes, Bytes)>, StorageError> {
        let mut pairs = Vec::new();
        let mut start = Key::MIN;
        loop {
            let request = ReadRequest::Scan {
                family: Family::Meta,
                span: Span { start, end: Key::from(vec![0xff]) },
                rows_max: knob::scan_rows_max(),
                bytes_max: knob::scan_bytes_max(),
            };
            let ReadReply::Pairs { pairs: more, resume } = self.read_directly(request).await?
            else {
                return Err(StorageError::Missing);
            };
            pairs.extend(more);
            match resume {
                Some(next) => start = Key(next),
                None => return Ok(pairs),
            }
        }
    }

    /// Reads whatever the condition of the store is.
    fn read_directly(
        &self,
        request: ReadRequest,
    ) -> impl Future<Output = Result<ReadReply, StorageError>> + use<> {
        // A block of columns waits for a worker, and not only for the disk.
        let is_timed = !matches!(request, ReadRequest::Block { .. });
        let answer = self.outbox.ask(|token| StorageEffect::Read(token, self.shard, request));
        if is_timed {
            self.outbox.time_read();
        }
        async move {
            match answer.await {
                Ok(StorageEvent::Read(_, reply)) => reply,
                Ok(_) | Err(_) => Err(StorageError::Missing),
            }
        }
    }

    /// Performs an effect that is answered by `Done`.
    pub(in super::super) async fn perform(
        &self,
        effect: impl FnOnce(Token, ShardId) -> StorageEffect,
    ) -> Result<(), StorageError> {
        match self.outbox.ask(|token| effect(token, self.shard)).await {
            Ok(StorageEvent::Done(_, result)) => result,
            Ok(_) | Err(_) => Err(StorageError::Missing),
        }
    }

    /// Removes the files of the store and opens an empty one.
    pub(in super::super) async fn recreate(&self) -> Result<(), StorageError> {
        self.perform(StorageEffect::Drop).await?;
        self.open().await.map(drop)
    }
}
