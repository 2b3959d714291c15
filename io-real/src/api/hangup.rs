//! Notices that a client has closed its connection, also while the HTTP library does not read.
//!
//! With HTTP/1.1 the library stops reading once it has a byte of the next request. The running call would then commit.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::link::Link;
use crate::ports::{AnyStream, ByteStream};
use crate::stream::Examined;

/// The bytes that are read for the library in advance. After more of them, only a reset is noticed.
const AHEAD_BYTES_MAX: usize = 64 << 10;
const PIECE_BYTES: usize = 4 << 10;

/// A connection that the library and [`Self::hangup`] read within the same task.
#[derive(Clone)]
pub(super) struct WatchedStream(Arc<Mutex<Examined>>);

impl WatchedStream {
    pub(super) fn new(stream: AnyStream) -> Self {
        Self(Arc::new(Mutex::new(Examined::new(stream, None))))
    }

    fn stream(&self) -> MutexGuard<'_, Examined> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns when the client has closed the connection during a call.
    pub(super) async fn hangup(&self, link: &Link) {
        poll_fn(|task| {
            let stream = &mut *self.stream();
            if link.state().calls == 0 {
                return Poll::Pending;
            } else if AHEAD_BYTES_MAX <= stream.unread.len() {
                return if stream.is_reset() { Poll::Ready(()) } else { Poll::Pending };
            }
            let earlier = std::mem::take(&mut stream.unread);
            let mut piece = [0; PIECE_BYTES];
            let mut piece = ReadBuf::new(&mut piece);
            let read = Pin::new(&mut *stream).poll_read(task, &mut piece);
            stream.unread = match piece.filled() {
                [] => earlier,
                more => [&earlier[..], more].concat().into(),
            };
            if ready!(read).is_err() || piece.filled().is_empty() {
                return Poll::Ready(());
            }
            // The library may be waiting for these bytes.
            task.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }
}

impl AsyncRead for WatchedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream()).poll_read(task, buffer)
    }
}

impl AsyncWrite for WatchedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.stream()).poll_write(task, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.stream()).poll_write_vectored(task, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream().is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream()).poll_flush(task)
    }

    fn poll_shutdown(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream()).poll_shutdown(task)
    }
}
