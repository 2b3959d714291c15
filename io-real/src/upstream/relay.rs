//! Passes bytes between the core and its publishers. Each connection has a thread, which reads only when the core asks.

use std::collections::BTreeMap;
use std::pin::pin;

use bytes::Bytes;
use futures_util::future::select;
use shardforge_core::base::conninfo::ConnectionInfo;
use shardforge_core::storage::compute::UpstreamCall;
use shardforge_core::storage::port::StorageError;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};

use super::login::{READY, log_in};
use crate::security::Fallible;

const CONNECTIONS_MAX: usize = 1_000;
const UNSENT_MAX: usize = 1_000;
const READ_BYTES: usize = 256 << 10;

type Outcome = Result<Bytes, StorageError>;

/// Answers one call, at the latest when it is dropped.
struct Answer(Option<Box<dyn FnOnce(Outcome) + Send>>);

impl Answer {
    fn give(&mut self, outcome: Outcome) {
        if let Some(report) = self.0.take() {
            report(outcome);
        }
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        self.give(Err(StorageError::Missing));
    }
}

/// Dropping it ends its thread.
struct Relay {
    writes: mpsc::Sender<Bytes>,
    reads: mpsc::Sender<Answer>,
    _open: oneshot::Sender<()>,
}

/// The connections of a node, by their numbers.
#[derive(Default)]
pub(crate) struct Upstreams(BTreeMap<u64, Relay>);

impl Upstreams {
    /// Starts a call, and passes its result to `report`.
    pub(crate) fn perform(
        &mut self,
        number: u64,
        call: UpstreamCall,
        report: impl FnOnce(Outcome) + Send + 'static,
    ) {
        let mut answer = Answer(Some(Box::new(report)));
        match (call, self.0.get(&number)) {
            (UpstreamCall::Open(info), None) if self.0.len() < CONNECTIONS_MAX => {
                drop(self.0.insert(number, start(info)))
            }
            (UpstreamCall::Receive, Some(relay)) => return drop(relay.reads.try_send(answer)),
            (UpstreamCall::Send(bytes), Some(relay))
                if relay.writes.try_send(bytes.clone()).is_ok() => {}
            (UpstreamCall::Receive, None) => return,
            _ => drop(self.0.remove(&number)), // it is closed, or the server does not read
        }
        answer.give(Ok(Bytes::new()));
    }
}

fn start(info: ConnectionInfo) -> Relay {
    let (writes, unsent) = mpsc::channel(UNSENT_MAX);
    let (reads, mut waiting) = mpsc::channel::<Answer>(1);
    let (_open, closed) = oneshot::channel();
    let run = move || {
        let serve = async {
            let mut next = waiting.recv().await;
            if let Err(error) = relay(&info, unsent, &mut next, &mut waiting).await
                && let Some(answer) = &mut next
            {
                answer.give(Err(StorageError::Io(error.to_string())));
            }
        };
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map(|runtime| drop(runtime.block_on(select(pin!(serve), closed))))
    };
    // After a failure the channels are closed, and the first read fails.
    let _ = std::thread::Builder::new().name("upstream".into()).spawn(run);
    Relay { writes, reads, _open }
}

async fn relay(
    info: &ConnectionInfo,
    mut unsent: mpsc::Receiver<Bytes>,
    next: &mut Option<Answer>,
    waiting: &mut mpsc::Receiver<Answer>,
) -> Fallible<()> {
    let (reader, mut writer) = tokio::io::split(log_in(info).await?);
    let mut reader = READY.chain(reader);
    // After a failed write, the server's last message is still read.
    tokio::spawn(async move {
        while let Some(bytes) = unsent.recv().await
            && writer.write_all(&bytes).await.is_ok()
            && writer.flush().await.is_ok()
        {}
    });
    let mut buffer = vec![0; READ_BYTES];
    while let Some(answer) = next {
        match reader.read(&mut buffer).await? {
            0 => return Err("the server has closed it".into()),
            length => answer.give(Ok(Bytes::copy_from_slice(&buffer[..length]))),
        }
        *next = waiting.recv().await;
    }
    Ok(())
}
