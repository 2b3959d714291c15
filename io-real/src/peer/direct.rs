//! Frames between nodes directly over TCP or TLS, without HTTP/2.
//!
//! The sender opens a connection to the peer port and writes [`PREFACE`]. It then writes each frame after its length. Frames
//! that are ready together need one system call. A length of zero is a ping.
//!
//! The receiver writes [`ALIVE`] when it has accepted the sender, and again after each second in which bytes have arrived.
//! It ends with [`END`], the code of a gRPC status in one byte, and its message.
//!
//! After a cut of the network, TCP repeats its lost segments in doubling intervals. A new connection can therefore work seconds before
//! the old one continues. So the sender opens further connections while [`ALIVE`] is late, and keeps the one that answers first.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, Stream, StreamExt};
use shardforge_proto::peer::{prefixed, take_prefixed};
use shardforge_proto::v1;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufWriter};
use tokio::time::{Interval, MissedTickBehavior, timeout};
use tonic::Status;

use super::links::NO_ANSWER;
use super::server::{ENDED, PeerService, Reception, invalid};
use crate::stream::Examined;

/// With this header of a gRPC stream, a node announces that it reads such connections.
pub(super) const HEADER: &str = "shardforge-direct";
/// It has the length of the preface of HTTP/2.
pub(super) const PREFACE: &[u8; 24] = b"ShardForge frames 1\r\n\r\n\0";
const ALIVE: u8 = 0;
const END: u8 = 1;
const PING: [u8; 4] = [0; 4];
/// Each interval of [`ALIVE_EVERY`] contains a ping.
const PING_EVERY: Duration = Duration::from_millis(500);
const ALIVE_EVERY: Duration = Duration::from_secs(1);
/// After this time without [`ALIVE`], the sender tries to replace the connection.
const ALIVE_LATE: Duration = Duration::from_millis(1_500);
/// It begins an attempt in this interval. The earlier ones continue, because a distant node needs longer.
const REPLACE_EVERY: Duration = Duration::from_millis(400);
/// The sender gives up after this time without [`ALIVE`].
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The receiver gives up after so many intervals of [`ALIVE_EVERY`] without a byte.
const SILENT_INTERVALS_MAX: u32 = 10;
/// The size of the buffers of both ends.
const BUFFER_BYTES: usize = 64 << 10;
/// The longest message of a status that the sender reads.
const MESSAGE_BYTES_MAX: u64 = 1 << 10;

/// A connection that the other node has accepted.
pub(super) struct DirectSender(Examined);

impl DirectSender {
    /// Writes the preface, and waits until the other node has accepted this one.
    pub(super) async fn greet(mut stream: Examined) -> Result<Self, Status> {
        stream.write_all(PREFACE).await.map_err(broken)?;
        stream.flush().await.map_err(broken)?;
        read_alive(&mut stream).await?;
        Ok(Self(stream))
    }

    /// Sends frames until the connection ends, or until one from `connect` replaces it. Returns that one, or the reason of the end.
    /// The last frames may be lost in both cases.
    pub(super) async fn send_all<F: Future<Output = Option<Self>>>(
        self,
        frames: impl Stream<Item = v1::Frame> + Unpin,
        connect: impl Fn() -> F,
    ) -> Result<Self, Status> {
        let (reader, writer) = tokio::io::split(self.0);
        tokio::select! {
            biased;
            Err(error) = write_frames(writer, frames) => Err(broken(error)),
            watched = watch(reader, connect) => watched,
        }
    }
}

fn broken(error: io::Error) -> Status {
    Status::unavailable(error.to_string())
}

fn ticks(period: Duration) -> Interval {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Returns a new connection that has answered while this one was silent. Fails if the receiver has ended it, or stays silent.
async fn watch<F: Future<Output = Option<DirectSender>>>(
    mut reader: impl AsyncRead + Unpin,
    connect: impl Fn() -> F,
) -> Result<DirectSender, Status> {
    loop {
        tokio::select! {
            biased;
            alive = read_alive(&mut reader) => alive?,
            replacement = replace_when_late(&connect) => return Ok(replacement),
        }
    }
}

/// Waits for [`ALIVE_LATE`], and then opens connections until one is accepted. [`SILENCE_MAX`] bounds their number.
async fn replace_when_late<F: Future<Output = Option<DirectSender>>>(
    connect: impl Fn() -> F,
) -> DirectSender {
    tokio::time::sleep(ALIVE_LATE).await;
    let mut ticks = ticks(REPLACE_EVERY);
    let mut attempts = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(attempt) = attempts.next() => if let Some(sender) = attempt {
                return sender;
            },
            _ = ticks.tick() => attempts.push(connect()),
        }
    }
}

/// Waits for [`ALIVE`]. The error is the status of the receiver, or the failure of the connection.
async fn read_alive(reader: &mut (impl AsyncRead + Unpin)) -> Result<(), Status> {
    let read = async {
        if reader.read_u8().await? == ALIVE {
            return Ok(Ok(()));
        }
        let code = reader.read_u8().await?;
        let mut message = Vec::new();
        reader.take(MESSAGE_BYTES_MAX).read_to_end(&mut message).await?;
        Ok(Err(Status::new(i32::from(code).into(), String::from_utf8_lossy(&message))))
    };
    let silent = |_| Status::unavailable(NO_ANSWER);
    timeout(SILENCE_MAX, read).await.map_err(silent)?.map_err(broken)?
}

/// Writes all frames, and closes the sending side after the last one.
async fn write_frames(
    writer: impl AsyncWrite + Unpin,
    mut frames: impl Stream<Item = v1::Frame> + Unpin,
) -> io::Result<()> {
    let mut writer = BufWriter::with_capacity(BUFFER_BYTES, writer);
    let mut ticks = ticks(PING_EVERY);
    loop {
        let mut next = tokio::select! {
            biased;
            frame = frames.next() => Some(frame),
            _ = ticks.tick() => writer.write_all(&PING).await.map(|()| None)?,
        };
        while let Some(frame) = next {
            let Some(frame) = frame else { return writer.shutdown().await };
            writer.write_all(&prefixed(&frame)).await?;
            next = frames.next().now_or_never();
        }
        writer.flush().await?;
    }
}

/// Receives frames after the preface, until the connection ends or a frame is rejected. Returns the reason.
pub(super) async fn receive(mut stream: Examined, service: &PeerService) -> Status {
    let status = match service.reception(stream.peer.as_ref().map(|peer| &*peer.identity)) {
        Ok(reception) => {
            let Err(status) = receive_frames(&mut stream, &reception).await;
            status
        }
        Err(status) => status,
    };
    let report = async {
        stream
            .write_all(&[&[END, status.code() as u8], status.message().as_bytes()].concat())
            .await?;
        stream.shutdown().await?;
        // A socket that is closed with unread bytes is reset, and the sender would lose the status.
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    // The connection may be broken already.
    let _ = timeout(ALIVE_EVERY, report).await;
    status
}

async fn receive_frames(
    stream: &mut Examined,
    reception: &Reception,
) -> Result<Infallible, Status> {
    let mut received = BytesMut::new();
    let mut ticks = ticks(ALIVE_EVERY);
    let mut silent_intervals = 0;
    write_alive(stream).await?;
    loop {
        if received.capacity() - received.len() < BUFFER_BYTES / 8 {
            received.reserve(BUFFER_BYTES);
        }
        tokio::select! {
            biased;
            _ = ticks.tick() => {
                match silent_intervals {
                    0 => write_alive(stream).await?,
                    SILENT_INTERVALS_MAX => return Err(Status::unavailable("the peer is silent")),
                    _ => {}
                }
                silent_intervals += 1;
            }
            read = stream.read_buf(&mut received) => match read {
                Ok(1..) => {
                    silent_intervals = 0;
                    pass_frames(&mut received, reception).await?;
                }
                // A node that stops does not end its TLS connections.
                Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Err(broken(error)),
                _ if received.is_empty() => return Err(Status::cancelled(ENDED)),
                _ => return Err(Status::invalid_argument("the stream ends within a frame")),
            }
        }
    }
}

async fn write_alive(stream: &mut Examined) -> Result<(), Status> {
    stream.write_u8(ALIVE).await.map_err(broken)?;
    stream.flush().await.map_err(broken)
}

/// Removes the complete frames and pings from the received bytes.
async fn pass_frames(received: &mut BytesMut, reception: &Reception) -> Result<(), Status> {
    loop {
        while received.starts_with(&PING) {
            received.advance(PING.len());
        }
        let Some(frame) = take_prefixed(received).map_err(invalid)? else { return Ok(()) };
        reception.pass(frame).await?;
    }
}
