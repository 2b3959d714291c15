//! Outgoing snapshots: each has a thread that holds a RocksDB snapshot and reads it in chunks.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use shardforge_core::base::id::Token;
use shardforge_core::storage::port::{Family, SnapshotPairs, StorageError, StorageEvent};
use shardforge_core::storage::versioned::{Cursor, Readable};

use bytes::Bytes;

use super::async_writer::AsyncWriter;
use super::store::RocksStore;
use crate::workers::{Report, explain_io};

/// An open snapshot. Dropping it releases the state.
pub(super) struct Pinned {
    requests: Sender<(Token, usize)>,
}

impl Pinned {
    /// Opens a snapshot of the state after all batches so far. The thread reports when it is open.
    pub(super) fn open(
        token: Token,
        store: RocksStore,
        behind: &AsyncWriter,
        report: Report,
    ) -> Result<Self, StorageError> {
        let (requests, inbox) = channel();
        let (begin, begun) = channel::<Result<RocksStore, StorageError>>();
        let run = move || {
            let Ok(snapshot) = begun.recv() else { return };
            report(StorageEvent::SnapshotOpened(
                token,
                snapshot.as_ref().map(drop).map_err(Clone::clone),
            ));
            serve(&snapshot, &inbox, &report);
        };
        thread::Builder::new().name("snapshot".into()).spawn(run).map_err(|e| explain_io(&e))?;
        behind.read(move |written| {
            drop(begin.send(written.and(store.check_whole()).map(|()| store.pinned())));
        });
        Ok(Self { requests })
    }

    /// Requests the next chunk. The thread reports it.
    pub(super) fn read(&self, token: Token, bytes_max: usize) -> Result<(), StorageError> {
        let gone = |_| StorageError::Io("the snapshot thread ended".into());
        self.requests.send((token, bytes_max)).map_err(gone)
    }
}

fn serve(
    snapshot: &Result<RocksStore, StorageError>,
    inbox: &Receiver<(Token, usize)>,
    report: &Report,
) {
    let mut at = (Family::Data, Bytes::new());
    while let Ok((token, bytes_max)) = inbox.recv() {
        let snapshot = snapshot.as_ref().map_err(Clone::clone);
        let chunk = snapshot.and_then(|snapshot| next_chunk(snapshot, &mut at, bytes_max));
        report(StorageEvent::SnapshotChunk(token, chunk));
    }
}

/// Reads pairs from position `at` until they reach `bytes_max`. Returns no pairs at the end.
fn next_chunk(
    snapshot: &RocksStore,
    at: &mut (Family, Bytes),
    bytes_max: usize,
) -> Result<SnapshotPairs, StorageError> {
    let mut pairs = SnapshotPairs::new();
    let mut bytes = 0;
    let from = at.0;
    for family in Family::ALL.into_iter().filter(|f| from <= *f) {
        if family != at.0 {
            *at = (family, Bytes::new());
        }
        snapshot.check_whole()?;
        let mut cursor = snapshot.cursor(family);
        cursor.seek(&at.1);
        while let Some(key) = cursor.key() {
            let key = Bytes::copy_from_slice(key);
            if bytes_max <= bytes && !pairs.is_empty() {
                at.1 = key;
                return Ok(pairs);
            }
            let value = cursor.value();
            bytes += key.len() + value.len();
            pairs.push((family, key, value));
            cursor.next();
        }
        cursor.status()?;
    }
    *at = (Family::Meta, super::store::past_all_keys().into());
    Ok(pairs)
}
