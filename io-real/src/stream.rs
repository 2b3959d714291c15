//! A connection whose first bytes were already examined, whose bytes are counted until its login, or whose certificate must stay valid.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;

use crate::ports::{AnyStream, ByteStream};
use crate::security::tls::Verified;
use crate::strangers::Visit;

pub(crate) struct Examined {
    /// Bytes that are read before those of the stream.
    pub(crate) unread: Bytes,
    pub(crate) peer: Option<Verified>,
    /// Counts the connection until it is closed.
    pub(crate) permit: Option<OwnedSemaphorePermit>,
    visit: Option<Arc<Visit>>,
    stream: AnyStream,
}

impl Examined {
    pub(crate) fn new(stream: AnyStream, peer: Option<Verified>) -> Self {
        Self { unread: Bytes::new(), peer, permit: None, visit: None, stream }
    }

    /// Returns a stream that charges each received byte until the login. A library may keep all of them.
    pub(crate) fn metered(stream: impl ByteStream, visit: &Arc<Visit>) -> AnyStream {
        Box::new(Self { visit: Some(Arc::clone(visit)), ..Self::new(Box::new(stream), None) })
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
            let before = buffer.filled().len();
            let polled = self.valid()?.poll_read(context, buffer);
            if let Some(visit) = &self.visit {
                visit.charge(buffer.filled().len() - before);
            }
            return polled;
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
