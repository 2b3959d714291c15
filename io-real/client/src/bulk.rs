//! The client's end of the bulk protocol.

use std::io;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use prost::Message;
use shardforge_proto::bulk::{FrameKind, MAGIC, PAYLOAD_BYTES_MAX, take_frame};
use shardforge_proto::v1;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::time::timeout;

use crate::{ClientConfig, ClientError, Socket};

/// One export or load on a connection of its own. Its data is an Arrow stream or CSV. It is never repeated.
///
/// Dropping a load before [`Self::finish`] rolls it back.
pub struct BulkCall {
    replies: Replies,
    socket: WriteHalf<Box<dyn Socket>>,
}

struct Replies {
    socket: ReadHalf<Box<dyn Socket>>,
    held: BytesMut,
    /// A node that is alive sends a frame each second.
    silence_max: Duration,
    result: Option<v1::ResultSet>,
}

fn lost(reason: impl ToString) -> ClientError {
    ClientError::OutcomeUnknown(reason.to_string())
}

impl BulkCall {
    /// Sends a request to the first address that accepts a connection. A request without options gets those of `config`.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unavailable`] if no node is reached. The errors of the login and the request arrive later.
    pub async fn start(
        config: &ClientConfig,
        mut request: v1::BulkRequest,
    ) -> Result<Self, ClientError> {
        request.options.get_or_insert_with(|| config.options.clone());
        let login = config.authorization();
        let request = request.encode_to_vec();
        let first = FrameKind::Login.head(login.len());
        let second = FrameKind::Request.head(request.len());
        let greeting = [&MAGIC[..], &first, login.as_bytes(), &second, &request].concat();
        let mut failure = "no address is given".to_owned();
        for address in &config.addresses {
            let greeted = timeout(config.timeout, async {
                let mut socket = (config.dialer)(address.clone()).await?;
                socket.write_all(&greeting).await?;
                socket.flush().await.map(|()| socket)
            });
            match greeted.await.map_err(io::Error::from).flatten() {
                Ok(socket) => {
                    let (read, socket) = tokio::io::split(socket);
                    let held = BytesMut::new();
                    let replies =
                        Replies { socket: read, held, silence_max: config.timeout, result: None };
                    return Ok(Self { replies, socket });
                }
                Err(error) => failure = format!("{address}: {error}"),
            }
        }
        Err(ClientError::Unavailable(failure))
    }

    /// Returns the next bytes of an export, or `None` after its final frame.
    ///
    /// # Errors
    ///
    /// The node's error, or [`ClientError::Unavailable`] if the connection ends early.
    pub async fn receive(&mut self) -> Result<Option<Bytes>, ClientError> {
        self.replies.next().await.map_err(ClientError::without_commit)
    }

    /// Returns the number of exported rows, after the final frame.
    pub fn row_count(&self) -> Option<u64> {
        self.replies.result.as_ref()?.row_count
    }

    /// Sends the next bytes of a load.
    ///
    /// # Errors
    ///
    /// As [`Self::receive`]. The load is rolled back then.
    pub async fn send(&mut self, bytes: &[u8]) -> Result<(), ClientError> {
        for piece in bytes.chunks(PAYLOAD_BYTES_MAX) {
            self.send_frame(FrameKind::Data, piece).await.map_err(ClientError::without_commit)?;
        }
        Ok(())
    }

    /// Ends a load, and returns the number of its rows after the commit.
    ///
    /// # Errors
    ///
    /// The node's error, or [`ClientError::OutcomeUnknown`] if the answer is lost.
    pub async fn finish(mut self) -> Result<u64, ClientError> {
        self.send_frame(FrameKind::End, &[]).await?;
        self.replies.end().await?;
        Ok(self.row_count().unwrap_or_default())
    }

    /// Reads while it writes, because the node reports an error at once.
    async fn send_frame(&mut self, kind: FrameKind, payload: &[u8]) -> Result<(), ClientError> {
        let socket = &mut self.socket;
        let head = kind.head(payload.len());
        let written = async {
            socket.write_all_buf(&mut Buf::chain(&head[..], payload)).await?;
            socket.flush().await
        };
        tokio::select! {
            biased;
            ended = self.replies.end() => ended,
            written = written => match written {
                Ok(()) => Ok(()),
                Err(_) => self.replies.end().await,
            },
        }
    }
}

impl Replies {
    async fn end(&mut self) -> Result<(), ClientError> {
        while self.next().await?.is_some() {}
        Ok(())
    }

    /// Nothing is lost if the future is dropped.
    async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        while self.result.is_none() {
            let foreign = |_| lost("the answer is not in the bulk protocol: is this the API port?");
            match take_frame(&mut self.held, PAYLOAD_BYTES_MAX).map_err(foreign)? {
                Some((FrameKind::Data, bytes)) => return Ok(Some(bytes)),
                Some((FrameKind::End, bytes)) => {
                    self.result = Some(v1::ResultSet::decode(bytes).map_err(lost)?)
                }
                Some((FrameKind::Error, bytes)) => {
                    let error = v1::Error::decode(bytes).map_err(lost)?;
                    return Err(match error.code.as_str() {
                        "40003" | "08006" => lost(error.message),
                        _ => ClientError::Sql(Box::new(error)),
                    });
                }
                Some((FrameKind::Login | FrameKind::Request, _)) => {
                    return Err(lost("the node has sent a request"));
                }
                None => {
                    let read =
                        timeout(self.silence_max, self.socket.read_buf(&mut self.held)).await;
                    if read.map_err(|_| lost("the node is silent"))?.map_err(lost)? == 0 {
                        return Err(lost("the connection has ended before the final frame"));
                    }
                }
            }
        }
        Ok(None)
    }
}
