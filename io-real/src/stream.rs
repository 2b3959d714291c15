//! A connection whose first bytes were already examined, or whose certificate must stay valid.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;

use crate::ports::{AnyStream, ByteStream};
use crate::security::tls::Verified;

pub(crate) struct Examined {
    /// Bytes that are read before those of the stream.
    pub(crate) unread: Bytes,
    pub(crate) peer: Option<Verified>,
    /// Counts the connection until it is closed.
    pub(crate) permit: Option<OwnedSemaphorePermit>,
    stream: AnyStream,
}

impl Examined {
    pub(crate) fn new(stream: AnyStream, peer: Option<Verified>) -> Self {
        Self { unread: Bytes::new(), peer, permit: None, stream }
    }

    fn valid(&mut self) -> io::Result<Pin<&mut AnyStream>> {
        self.peer.as_ref().map_or(Ok(()), Verified::check)?;
        Ok(Pin::new(&mut self.stream))
    }
}

impl ByteStream for Examined {
    fn peer_name(&self) -> String {
        self.stream.peer_name()
    }

    fn local_name(&self) -> Option<String> {
        self.stream.local_name()
    }

    fn is_reset(&self) -> bool {
        self.stream.is_reset()
    }
}

impl AsyncRead for Examined {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            return self.valid()?.poll_read(context, buffer);
        }
        let taken = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(taken));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Examined {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.valid()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.valid()?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.valid()?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.valid()?.poll_shutdown(context)
    }
}
