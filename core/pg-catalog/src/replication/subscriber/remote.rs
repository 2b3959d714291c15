//! A session at another server. The shell has the socket and performs the login.
//!
//! # Source
//!
//! PostgreSQL 15, chapter 55.7.

use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;

use shardforge_base::codec::{CodecError, Reader};
use shardforge_base::conninfo::ConnectionInfo;
use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_base::{limit, work};
use shardforge_kv::storage::compute::{UpstreamCall, WorkerRequest};
use shardforge_kv::storage::port::StorageError;
use shardforge_sql::context::services::{Services, SessionLink};
use shardforge_sql::protocol::{ClientReply, ClientRequest, DataRows, TransactionStatus};

type Arrival = LocalBoxFuture<'static, Result<Bytes, StorageError>>;

/// One read is always running, so the next bytes arrive while the last ones are applied.
pub(super) struct RemoteSession {
    services: Rc<Services>,
    number: u64,
    is_streaming: bool,
    arrival: Option<Arrival>,
    held: BytesMut,
    /// The bytes of a message that are dropped when they arrive.
    surplus: usize,
}

pub(super) fn malformed(_: CodecError) -> SqlError {
    SqlError::new(sqlstate::PROTOCOL_VIOLATION, "the publisher has sent an invalid message")
}

/// Reads a string that ends with a zero byte.
pub(super) fn string(reader: &mut Reader<'_>) -> Result<String, CodecError> {
    let text = reader.take(reader.rest().iter().take_while(|byte| **byte != 0).count())?;
    reader.u8().map(|_| String::from_utf8_lossy(text).into_owned())
}

/// Decodes the body of an ErrorResponse.
fn error_of(body: &[u8]) -> SqlError {
    let field =
        |code: u8| body.split(|byte| *byte == 0).find_map(|part| part.strip_prefix(&[code]));
    let text = |code| field(code).map(|bytes| format!("{:.1000}", String::from_utf8_lossy(bytes)));
    let state: Option<[u8; 5]> = field(b'C')
        .filter(|bytes| bytes.iter().all(u8::is_ascii_alphanumeric))
        .and_then(|bytes| bytes.try_into().ok());
    // These classes would make a statement run again, or count as a failure of this cluster.
    let state = state
        .filter(|state| !matches!(state, [b'4', b'0', ..] | [b'5', b'7', ..] | [b'A'..=b'Z', ..]));
    SqlError::new(
        state.map_or(sqlstate::CONNECTION_FAILURE, SqlState),
        format!("error at the publisher: {}", text(b'M').unwrap_or_default()),
    )
    .with(|fields| (fields.detail, fields.hint) = (text(b'D'), text(b'H')))
}

impl RemoteSession {
    pub(super) fn open(services: &Rc<Services>, info: ConnectionInfo) -> Self {
        let mut session = Self {
            services: Rc::clone(services),
            number: services.random(),
            arrival: None,
            held: BytesMut::new(),
            surplus: 0,
            is_streaming: false,
        };
        session.start(UpstreamCall::Open(info));
        session.arrival = Some(session.call(UpstreamCall::Receive));
        session
    }

    fn call(&self, call: UpstreamCall) -> Arrival {
        self.services.config.node_services.work(WorkerRequest::Upstream(self.number, call))
    }

    fn start(&self, call: UpstreamCall) {
        self.services.clock.spawn_detached(self.call(call).map(drop));
    }

    /// Removes the first message if it is complete. Returns its type and its body.
    fn take(&mut self) -> Option<(u8, Bytes)> {
        let [kind, length @ ..] = *self.held.first_chunk::<5>()?;
        let end = u32::from_be_bytes(length).max(4) as usize + 1;
        work::charge(1);
        if limit::UPSTREAM_BYTES_MAX < end
            && self.is_streaming
            && kind == b'd'
            && (35..end).contains(&self.held.len())
        {
            // The header of a change suffices to name its table, and to skip its transaction.
            self.surplus = end - self.held.len();
            return Some((kind, self.held.split().freeze().slice(5..35)));
        }
        (end <= self.held.len()).then(|| (kind, self.held.split_to(end).freeze().slice(5..)))
    }

    fn decoded(&mut self) -> Option<ClientReply> {
        loop {
            return Some(match self.take()? {
                (b'd', body) => {
                    let further =
                        std::iter::from_fn(|| self.held.starts_with(b"d").then(|| self.take())?);
                    ClientReply::CopyData(
                        [body].into_iter().chain(further.map(|message| message.1)).collect(),
                    )
                }
                (b'D', bytes) => {
                    ClientReply::DataRows(DataRows { ends: vec![bytes.len() as u32], bytes })
                }
                (b'E', body) => ClientReply::Error(error_of(&body)),
                (b'Z', _) => ClientReply::ReadyForQuery(TransactionStatus::Idle),
                (b'W', _) => {
                    self.is_streaming = true;
                    ClientReply::CopyBothResponse
                }
                (b'c', _) => ClientReply::CopyDone,
                _ => continue, // descriptions, tags and notices
            });
        }
    }
}

impl SessionLink for RemoteSession {
    fn request(&self, request: ClientRequest) {
        let (kind, body) = match request {
            ClientRequest::Query(text) => (b"Q", Bytes::from(text + "\0")),
            ClientRequest::CopyData(bytes) => (b"d", bytes),
            _ => unreachable!("a publisher gets only queries and feedback"),
        };
        self.start(UpstreamCall::Send(
            [&kind[..], &(body.len() as u32 + 4).to_be_bytes(), &body].concat().into(),
        ));
    }

    fn poll_next(&mut self, task: &mut Context<'_>) -> Poll<Option<ClientReply>> {
        let reason = loop {
            if let Some(reply) = self.decoded() {
                return Poll::Ready(Some(reply));
            }
            let Some(arrival) = &mut self.arrival else { return Poll::Ready(None) };
            match ready!(arrival.as_mut().poll(task)) {
                Ok(_) if limit::UPSTREAM_BYTES_MAX < self.held.len() => {
                    break "a message is too large".to_owned();
                }
                Ok(bytes) => {
                    self.held.extend_from_slice(bytes.get(self.surplus..).unwrap_or_default());
                    self.surplus = self.surplus.saturating_sub(bytes.len());
                }
                Err(StorageError::Io(reason)) => break reason,
                Err(_) => break "it was closed".to_owned(),
            }
            self.arrival = Some(self.call(UpstreamCall::Receive));
        };
        self.arrival = None;
        Poll::Ready(Some(ClientReply::Fatal(SqlError::new(
            sqlstate::CONNECTION_FAILURE,
            format!("the connection to the publisher has failed: {reason}"),
        ))))
    }
}

impl Drop for RemoteSession {
    fn drop(&mut self) {
        self.start(UpstreamCall::Close);
    }
}
