//! A connection of the bulk protocol: a login, one request, its data, and a final frame.
//!
//! # Invariants
//!
//! - A caller without a login never makes the node keep a frame above [`FREE_BYTES`].

use std::pin::pin;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::{StreamExt, stream};
use prost::{Message, Name};
use shardforge_core::api::message::{ApiCall, ApiResult};
use shardforge_core::auth::token::Credential;
use shardforge_core::base::error::SqlError;
use shardforge_proto::api::encoding::Encoding;
use shardforge_proto::api::error::{invalid, shortened_error};
use shardforge_proto::api::footprint;
use shardforge_proto::api::result::{ValueStyle, result_set};
use shardforge_proto::bulk::{self, FrameKind, MAGIC, PAYLOAD_BYTES_MAX, take_frame};
use shardforge_proto::v1;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::time::{sleep, timeout};

use super::gateway::Caller;
use super::guard::{FREE_BYTES, authorization, malformed_credentials};
use super::listener::STALL_MAX;
use super::transfer::{self, Export};
use crate::ports::AnyStream;
use crate::security::Fallible;

/// During a load the node sends an empty frame after this time, so that the client sees that it is alive.
const SIGN_OF_LIFE_EVERY: Duration = Duration::from_secs(1);
/// After the final frame the node reads on for this time. Unread bytes would reset the connection, and the frame could be lost.
const LINGER: Duration = Duration::from_secs(2);
/// The notices in the final frame.
const NOTICES_MAX: usize = 100;

/// Serves a connection that begins with the first byte of [`MAGIC`].
pub(super) async fn serve(mut caller: Caller, stream: AnyStream) -> Fallible<()> {
    let (socket, out) = tokio::io::split(stream);
    let mut frames = Frames { socket, held: BytesMut::new() };
    let mut out = Replies(Some(out));
    let (kind, last) = match perform(&mut caller, &mut frames, &mut out).await {
        Ok(mut result) => {
            result.notices.truncate(NOTICES_MAX);
            let notices = std::mem::take(&mut result.notices);
            let notices = notices.into_iter().map(|(_, notice)| shortened_error(notice)).collect();
            (
                FrameKind::End,
                v1::ResultSet { notices, ..result_set(result, ValueStyle::Typed) }.encode_to_vec(),
            )
        }
        Err(error) => (FrameKind::Error, shortened_error(error).encode_to_vec()),
    };
    out.send(kind, &last).await.map_err(|error| error.to_string())?;
    let linger = async {
        if let Some(socket) = &mut out.0 {
            socket.shutdown().await?;
        }
        tokio::io::copy(&mut frames.socket, &mut tokio::io::sink()).await
    };
    Ok(timeout(LINGER, linger).await?.map(drop)?)
}

async fn perform(
    caller: &mut Caller,
    frames: &mut Frames,
    out: &mut Replies,
) -> Result<ApiResult, SqlError> {
    let login_timeout = caller.gateway.admission.login_timeout;
    let late = |_| invalid("the request has not arrived in time");
    caller.credential = timeout(login_timeout, frames.credential()).await.map_err(late)??;
    let memory = caller.identify().await?;
    let bytes_max = PAYLOAD_BYTES_MAX.min(caller.gateway.admission.message_bytes_max);
    memory.resize(bytes_max)?;
    let request = timeout(login_timeout, frames.expect(FrameKind::Request, bytes_max));
    let request = request.await.map_err(late)??;
    memory.resize(footprint::measure(Encoding::Protobuf, v1::BulkRequest::NAME, &request)?)?;
    let request = v1::BulkRequest::decode(request).map_err(invalid)?;
    let (load, options) = match bulk::call(request)? {
        (ApiCall::Load(load), options) => (load, options),
        export => return send_export(Export::start(caller, export)?, out).await,
    };
    let upload = stream::try_unfold(frames, |frames| async move {
        match frames.next(PAYLOAD_BYTES_MAX).await? {
            (FrameKind::Data, bytes) => Ok(Some((bytes, frames))),
            (FrameKind::End, _) => Ok(None),
            _ => Err(invalid("a load takes only data and a final frame")),
        }
    });
    let mut loaded = pin!(transfer::load(caller, memory, load, options, upload.boxed()));
    loop {
        tokio::select! {
            result = &mut loaded => return result,
            // After a failure no frame is sent any more. So no error is reported for a load that may still commit.
            () = sleep(SIGN_OF_LIFE_EVERY) => out.send(FrameKind::Data, &[]).await?,
        }
    }
}

async fn send_export(mut export: Export, out: &mut Replies) -> Result<ApiResult, SqlError> {
    while let Some(bytes) = export.next().await? {
        if bytes.is_empty() {
            out.send(FrameKind::Data, &[]).await?;
        }
        for piece in bytes.chunks(PAYLOAD_BYTES_MAX) {
            out.send(FrameKind::Data, piece).await?;
        }
    }
    Ok(export.result.unwrap_or_default())
}

/// The receiving half of the connection.
struct Frames {
    socket: ReadHalf<AnyStream>,
    held: BytesMut,
}

impl Frames {
    async fn credential(&mut self) -> Result<Credential, SqlError> {
        let mut magic = [0; MAGIC.len()];
        if self.socket.read_exact(&mut magic).await.is_err() || magic != *MAGIC {
            return Err(invalid("this is not version 1 of the bulk protocol"));
        }
        match &self.expect(FrameKind::Login, FREE_BYTES).await?[..] {
            [] => Ok(Credential::None),
            text => {
                str::from_utf8(text).ok().and_then(authorization).ok_or_else(malformed_credentials)
            }
        }
    }

    async fn expect(&mut self, wanted: FrameKind, bytes_max: usize) -> Result<Bytes, SqlError> {
        let (kind, payload) = self.next(bytes_max).await?;
        if kind == wanted {
            Ok(payload)
        } else {
            Err(invalid(format!("expected a frame of kind {wanted:?}")))
        }
    }

    async fn next(&mut self, bytes_max: usize) -> Result<(FrameKind, Bytes), SqlError> {
        loop {
            if let Some(frame) = take_frame(&mut self.held, bytes_max)? {
                return Ok(frame);
            } else if self.socket.read_buf(&mut self.held).await.unwrap_or(0) == 0 {
                return Err(invalid("the connection has ended before the final frame"));
            }
        }
    }
}

/// The sending half of the connection. `None` after a failure, which may have cut a frame.
struct Replies(Option<WriteHalf<AnyStream>>);

impl Replies {
    async fn send(&mut self, kind: FrameKind, payload: &[u8]) -> Result<(), SqlError> {
        let broken = || invalid("the client does not read");
        let mut socket = self.0.take().ok_or_else(broken)?;
        let head = kind.head(payload.len());
        let written = async {
            socket.write_all_buf(&mut Buf::chain(&head[..], payload)).await?;
            socket.flush().await
        };
        timeout(STALL_MAX, written).await.ok().and_then(Result::ok).ok_or_else(broken)?;
        self.0 = Some(socket);
        Ok(())
    }
}
