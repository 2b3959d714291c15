//! Reply buffer of a session. It combines replies into few socket writes, and waits while the client is slow.

use std::rc::Rc;

use bytes::{BufMut, Bytes};
use futures_util::future::LocalBoxFuture;
use xxhash_rust::xxh3::xxh3_128;

use crate::ports::{ReplySink, UNSENT_BYTES_MAX};
use shardforge_base::error::SqlError;
use shardforge_kv::knob;
use shardforge_kv::replica::sequencer::Notification;
use shardforge_sql::protocol::{ClientReply, DataRows, NoticeSeverity, TransactionStatus};

/// Initial capacities for the replies and the rows of a request. Most results are short.
const REPLIES_CAPACITY: usize = 6;
const ROWS_CAPACITY: usize = 4;
const ROW_BYTES_CAPACITY: usize = 120;

pub(crate) struct Replies {
    sink: Rc<dyn ReplySink>,
    pending: Vec<ClientReply>,
    pending_bytes: usize,
    rows: Vec<u8>,
    row_ends: Vec<u32>,
    /// Whether rows are the result of a FunctionCall message.
    pub(crate) is_of_function: bool,
    /// The position of the first buffered reply.
    sent: u64,
    /// Where the replies of the running attempt of a statement begin.
    attempt: Option<Mark>,
}

impl Replies {
    pub(crate) fn new(sink: Rc<dyn ReplySink>) -> Self {
        Self {
            sink,
            pending: Vec::new(),
            pending_bytes: 0,
            rows: Vec::new(),
            row_ends: Vec::new(),
            sent: 0,
            attempt: None,
            is_of_function: false,
        }
    }

    pub(crate) fn sink(&self) -> Rc<dyn ReplySink> {
        Rc::clone(&self.sink)
    }

    /// Continues with the client's connection after a panic, which may have interrupted a row or a replay.
    pub(crate) fn recover(&mut self, sink: Rc<dyn ReplySink>) {
        if !Rc::ptr_eq(&self.sink, &sink) {
            *self = Self::new(sink);
        }
        self.rows.truncate(self.row_ends.last().map_or(0, |end| *end as usize));
    }

    pub(crate) fn push(&mut self, reply: ClientReply) {
        self.close_rows();
        if self.pending.is_empty() {
            self.pending.reserve(REPLIES_CAPACITY);
        }
        self.pending_bytes += reply.size_bytes();
        self.pending.push(reply);
    }

    pub(crate) fn notice(&mut self, severity: NoticeSeverity, notice: SqlError) {
        self.push(ClientReply::Notice(severity, notice));
    }

    pub(crate) fn notification(&mut self, process: u32, notification: Rc<Notification>) {
        self.push(ClientReply::Notification { process, notification });
    }

    pub(crate) fn ready(&mut self, status: TransactionStatus) {
        self.push(ClientReply::ReadyForQuery(status));
    }

    /// Appends a row. `encode` writes the body of its DataRow message.
    pub(crate) fn row<E>(
        &mut self,
        columns: usize,
        encode: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.row_ends.is_empty() {
            self.rows.reserve(ROW_BYTES_CAPACITY);
            self.row_ends.reserve(ROWS_CAPACITY);
        }
        let start = self.rows.len();
        // A result has at most 1,600 columns.
        self.rows.put_u16(u16::try_from(columns).unwrap_or(u16::MAX));
        if let Err(error) = encode(&mut self.rows) {
            self.rows.truncate(start);
            return Err(error);
        }
        self.pending_bytes += self.rows.len() - start;
        self.row_ends.push(u32::try_from(self.rows.len()).unwrap_or(u32::MAX));
        Ok(())
    }

    /// Reserves memory for further rows of about the same length as the last one.
    pub(crate) fn make_room(&mut self, rows: usize) {
        let start = self.row_ends.iter().rev().nth(1).map_or(0, |end| *end as usize);
        let bytes = self.rows.len().saturating_sub(start).saturating_mul(rows);
        self.rows.reserve(bytes.min(knob::reply_burst_bytes()));
        self.row_ends.reserve(rows.min(knob::reply_burst_bytes()));
    }

    /// Appends rows of COPY, each as a message of its own.
    pub(crate) fn copy_data(&mut self, rows: Vec<Bytes>) {
        self.push(ClientReply::CopyData(rows));
    }

    /// Whether the buffer is large enough to be sent.
    pub(crate) fn is_burst(&self) -> bool {
        knob::reply_burst_bytes() <= self.pending_bytes
    }

    /// Sends all buffered replies.
    pub(crate) fn flush(&mut self) {
        self.close_rows();
        if !self.pending.is_empty() {
            self.pending_bytes = 0;
            self.sent += self.pending.len() as u64;
            self.sink.send(std::mem::take(&mut self.pending));
        }
    }

    /// Sends the buffered notices, and the replies of earlier statements. The other replies of the running attempt
    /// stay in the buffer, so that it can be repeated.
    pub(crate) fn flush_notices(&mut self) {
        let Some(start) = self.attempt.and_then(|mark| self.index_of(mark)) else {
            return self.flush();
        };
        let is_notice = |reply: &mut ClientReply| matches!(reply, ClientReply::Notice(..));
        let mut replies = Vec::from_iter(self.pending.drain(..start));
        replies.extend(self.pending.extract_if(.., is_notice));
        self.sent += start as u64;
        if !replies.is_empty() {
            let bytes = replies.iter().map(ClientReply::size_bytes).sum();
            self.pending_bytes = self.pending_bytes.saturating_sub(bytes);
            self.sink.send(replies);
        }
    }

    /// Sends the buffered replies if there are enough. Then waits if the client has too much unsent data.
    pub(crate) async fn flow(&mut self) {
        if self.is_burst() {
            self.flush();
            if self.is_blocked() {
                self.sink.drained().await;
            }
        }
    }

    /// Whether the client has too much unsent data.
    pub(crate) fn is_blocked(&self) -> bool {
        UNSENT_BYTES_MAX < self.sink.unsent_bytes()
    }

    /// Completes when the client has little unsent data.
    pub(crate) fn drained(&self) -> LocalBoxFuture<'static, ()> {
        self.sink.drained()
    }

    pub(crate) fn close(&mut self) {
        self.flush();
        self.sink.close();
    }

    fn close_rows(&mut self) {
        if !self.row_ends.is_empty() {
            let rows = DataRows {
                bytes: std::mem::take(&mut self.rows).into(),
                ends: std::mem::take(&mut self.row_ends),
            };
            self.pending.push(if self.is_of_function {
                ClientReply::FunctionResult(rows)
            } else {
                ClientReply::DataRows(rows)
            });
        }
    }
}

/// A position in the replies of a session.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Mark(u64);

impl Replies {
    /// Returns the current end of the buffer.
    pub(crate) fn mark(&mut self) -> Mark {
        self.close_rows();
        Mark(self.sent + self.pending.len() as u64)
    }

    /// As [`Self::mark`], before an attempt of a statement.
    pub(crate) fn begin_attempt(&mut self) -> Mark {
        let mark = self.mark();
        *self.attempt.insert(mark)
    }

    pub(crate) fn end_attempt(&mut self) {
        self.attempt = None;
    }

    /// Returns the place of a mark in the buffer, or `None` if a reply after it was sent.
    fn index_of(&self, mark: Mark) -> Option<usize> {
        let index = usize::try_from(mark.0.checked_sub(self.sent)?).ok()?;
        (index <= self.pending.len()).then_some(index)
    }

    /// Returns a hash of the rows since a mark and of a command tag. Returns `None` if some rows were already sent.
    pub(crate) fn digest(&mut self, mark: Mark, tag: &str) -> Option<u128> {
        self.close_rows();
        let since = &self.pending[self.index_of(mark)?..];
        Some(since.iter().fold(xxh3_128(tag.as_bytes()), |hash, reply| match reply {
            ClientReply::DataRows(rows) | ClientReply::FunctionResult(rows) => {
                hash.rotate_left(1) ^ xxh3_128(&rows.bytes)
            }
            _ => hash, // descriptions and notices
        }))
    }

    /// Whether no reply since a mark was sent.
    pub(crate) fn is_buffered(&self, mark: Mark) -> bool {
        self.index_of(mark).is_some()
    }

    /// Replaces the reply that follows a mark.
    ///
    /// # Panics
    ///
    /// If it was sent or removed.
    pub(crate) fn replace(&mut self, mark: Mark, reply: ClientReply) {
        let index = self.index_of(mark).expect("a reply that was sent is replaced");
        self.pending[index] = reply;
    }

    /// Creates a buffer whose replies are not sent.
    pub(crate) fn discarding() -> Self {
        Self::new(Rc::new(NoClient))
    }

    /// Removes the replies since a mark. Returns `false` if some of them were already sent.
    pub(crate) fn rewind(&mut self, mark: Mark) -> bool {
        let Some(index) = self.index_of(mark) else { return false };
        self.close_rows();
        self.pending.truncate(index);
        true
    }
}

/// Drops all replies.
struct NoClient;

impl ReplySink for NoClient {
    fn send(&self, _: Vec<ClientReply>) {}

    fn close(&self) {}

    fn unsent_bytes(&self) -> usize {
        0
    }

    fn drained(&self) -> LocalBoxFuture<'static, ()> {
        Box::pin(async {})
    }
}
