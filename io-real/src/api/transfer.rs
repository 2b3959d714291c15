//! Exports and loads as streams of bytes, for the bulk protocol and for HTTP. Arrow is converted here, off the node's thread.

use std::mem::take;
use std::time::Duration;

use arrow_array::RecordBatch;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use shardforge_arrow::{ArrowWriter, BatchReader, RowEncoder};
use shardforge_core::api::bulk::{ApiLoad, LoadPiece, PIECE_BYTES_MAX, RowFormat};
use shardforge_core::api::message::{ApiCall, ApiEvent, ApiResult, CallOptions, Ending};
use shardforge_core::base::error::SqlError;
use shardforge_core::sql::protocol::{DataRows, FieldDescription};
use shardforge_proto::api::error::invalid;
use shardforge_proto::bulk::column_names;
use tokio::time::{Instant, timeout};

use super::gateway::{Caller, Events, unanswered};
use super::uploads::Reservation;

/// While a batch arrives, the core gets an empty piece after this time. So it sees that the sender is not silent.
const SIGN_OF_LIFE_EVERY: Duration = Duration::from_millis(250);

/// The data of a load. It ends without an error only if the sender has marked its end.
pub(super) type Upload<'a> = BoxStream<'a, Result<Bytes, SqlError>>;

/// A running export. Dropping it cancels the call.
pub(super) struct Export {
    /// `None` after a failure.
    events: Option<Events>,
    /// The caller and the id of its transaction, if it has one.
    transaction: Option<(Caller, String)>,
    is_csv: bool,
    arrow: Option<ArrowWriter>,
    /// The rows so far.
    row_count: usize,
    /// The tag and the last notices, after the end.
    pub(super) result: Option<ApiResult>,
}

impl Export {
    /// Starts an `ApiCall::Export`.
    pub(super) fn start(caller: &Caller, call: (ApiCall, CallOptions)) -> Result<Self, SqlError> {
        let is_csv = matches!(call.0, ApiCall::Export(_, RowFormat::Csv));
        let id = &call.1.transaction;
        Ok(Self {
            transaction: (!id.is_empty()).then(|| (caller.clone(), id.clone())),
            events: Some(caller.start(Ok(call))?),
            is_csv,
            arrow: None,
            row_count: 0,
            result: None,
        })
    }

    /// Returns the next bytes, or `None` after the last ones. They may be empty if the query has had no rows for a second.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, SqlError> {
        while self.result.is_none() {
            let events = self.events.as_mut().ok_or_else(unanswered)?;
            // Take the next part of the result. A report of progress only flushes the rows that are buffered.
            let (mut part, is_last) = match events.next().await.ok_or_else(unanswered)? {
                ApiEvent::Part(part) => (part, false),
                ApiEvent::Answer(answer) => (answer?.results.pop().unwrap_or_default(), true),
                ApiEvent::Progress(..) | ApiEvent::Wanted(..) => {
                    let flushed = self.arrow.as_mut().map(|arrow| arrow.flush(false));
                    return Ok(Some(flushed.transpose()?.unwrap_or_default().into()));
                }
            };
            let columns = take(&mut part.columns);
            let rows = take(&mut part.rows);
            self.row_count += rows.iter().map(|block| block.ends.len()).sum::<usize>();
            // The tags of SHOW and EXPLAIN have no count.
            if is_last && !part.tag.contains(' ') {
                part.tag = format!("{} {}", part.tag, self.row_count);
            }
            self.result = is_last.then_some(part);
            // CSV rows are passed on unchanged. Other rows are converted to Arrow.
            if self.is_csv {
                return Ok(Some(
                    Vec::from_iter(rows.into_iter().map(|block| block.bytes)).concat().into(),
                ));
            }
            match self.convert(&columns, &rows, is_last) {
                Ok(None) => {}
                Ok(bytes) => return Ok(bytes),
                Err(error) => {
                    self.roll_back().await;
                    return Err(error);
                }
            }
        }
        Ok(None)
    }

    /// Adds rows to the Arrow stream. Returns its next bytes if a batch is complete.
    fn convert(
        &mut self,
        columns: &[FieldDescription],
        rows: &[DataRows],
        is_last: bool,
    ) -> Result<Option<Bytes>, SqlError> {
        let arrow = match &mut self.arrow {
            Some(arrow) => arrow,
            slot => slot.insert(ArrowWriter::new(columns)?),
        };
        rows.iter().try_for_each(|rows| arrow.push(rows))?;
        (is_last || arrow.is_full()).then(|| arrow.flush(is_last).map(Bytes::from)).transpose()
    }

    /// Ends the transaction of an export that has failed here. The statement may have succeeded in the core.
    async fn roll_back(&mut self) {
        // This cancels a call that still runs, together with its transaction. The next call then fails.
        self.events = None;
        if let Some((caller, transaction)) = self.transaction.take() {
            let options = CallOptions { transaction, ..CallOptions::default() };
            drop(caller.call(Ok((ApiCall::End(Ending::Rollback), options))).await);
        }
    }
}

/// Performs a load for a caller that has logged in. It is rolled back after any error, and if the future is dropped early.
pub(super) async fn load(
    caller: &Caller,
    memory: Reservation,
    mut load: ApiLoad,
    options: CallOptions,
    upload: Upload<'_>,
) -> Result<ApiResult, SqlError> {
    let gateway = &caller.gateway;
    let arrow = (load.format == RowFormat::Binary).then(|| ArrowRows {
        reader: BatchReader::new(gateway.admission.message_bytes_max),
        first: None,
        encoder: None,
        memory,
    });
    let mut pieces = Pieces { upload, arrow, ready: Bytes::new(), last: Instant::now() };

    // An Arrow stream names its columns in its schema, which must arrive before the load can begin.
    if load.format == RowFormat::Binary {
        let names = timeout(gateway.admission.login_timeout, pieces.column_names()).await;
        load.columns = names.map_err(|_| invalid("the schema has not arrived in time"))??;
    }
    let mut events = caller.start(Ok((ApiCall::Load(load), options)))?;

    // Read a piece of the upload only when the node has requested one.
    let mut wanted = 0;
    let mut is_ended = false;
    loop {
        tokio::select! {
            biased;
            event = events.next() => match event.ok_or_else(unanswered)? {
                ApiEvent::Wanted(count, columns) => {
                    pieces.aim_at(&columns)?;
                    wanted += count;
                }
                ApiEvent::Answer(answer) => return Ok(answer?.results.pop().unwrap_or_default()),
                ApiEvent::Part(_) | ApiEvent::Progress(..) => {}
            },
            piece = pieces.next(), if 0 < wanted && !is_ended => {
                let piece = piece?;
                (wanted, is_ended) = (wanted - 1, matches!(piece, LoadPiece::End));
                events.feed(piece);
            }
        }
    }
}

/// Cuts an upload into the pieces of a load.
struct Pieces<'a> {
    upload: Upload<'a>,
    /// `None` for CSV.
    arrow: Option<ArrowRows>,
    /// Rows that are not sent yet.
    ready: Bytes,
    /// When the last piece was sent.
    last: Instant,
}

struct ArrowRows {
    reader: BatchReader,
    /// A batch that has arrived with the schema.
    first: Option<RecordBatch>,
    encoder: Option<RowEncoder>,
    /// Covers the most bytes that the reader has held.
    memory: Reservation,
}

impl Pieces<'_> {
    /// Reads the schema of an Arrow stream.
    async fn column_names(&mut self) -> Result<Vec<String>, SqlError> {
        let Some(arrow) = &mut self.arrow else { return Ok(Vec::new()) };
        loop {
            if let Some(schema) = arrow.reader.schema() {
                return column_names(
                    schema.fields().iter().map(|field| field.name().clone()).collect(),
                );
            }
            match self.upload.next().await {
                Some(bytes) => arrow.push(&bytes?)?,
                None => arrow.reader.finish()?,
            }
            arrow.first = arrow.reader.next_batch()?;
        }
    }

    /// Chooses the conversions for the columns of the table, unless that was done.
    fn aim_at(&mut self, columns: &[FieldDescription]) -> Result<(), SqlError> {
        if let Some(arrow) = self.arrow.as_mut().filter(|arrow| arrow.encoder.is_none())
            && let Some(schema) = arrow.reader.schema()
        {
            let mut header = Vec::new();
            let encoder = arrow.encoder.insert(RowEncoder::new(schema, columns, &mut header)?);
            arrow.first.take().map_or(Ok(()), |batch| encoder.begin(&batch))?;
            self.ready = header.into();
        }
        Ok(())
    }

    /// Returns the next piece. Nothing is lost if the future is dropped.
    async fn next(&mut self) -> Result<LoadPiece, SqlError> {
        let mut has_received = false;
        loop {
            if let Some(arrow) = self.arrow.as_mut().filter(|_| self.ready.is_empty()) {
                self.ready = arrow.rows()?;
            }
            if !self.ready.is_empty() || (has_received && SIGN_OF_LIFE_EVERY <= self.last.elapsed())
            {
                self.last = Instant::now();
                return Ok(LoadPiece::Rows(
                    self.ready.split_to(self.ready.len().min(PIECE_BYTES_MAX)),
                ));
            }
            match (self.upload.next().await.transpose()?, &mut self.arrow) {
                (Some(bytes), Some(arrow)) => arrow.push(&bytes)?,
                (Some(bytes), None) => self.ready = bytes,
                (None, Some(arrow)) => return arrow.reader.finish().map(|()| LoadPiece::End),
                (None, None) => return Ok(LoadPiece::End),
            }
            has_received = true;
        }
    }
}

impl ArrowRows {
    fn push(&mut self, bytes: &[u8]) -> Result<(), SqlError> {
        self.reader.push(bytes);
        self.memory.grow_to(self.reader.held_bytes())
    }

    /// Converts about one piece. Returns no bytes if it needs more of the stream.
    fn rows(&mut self) -> Result<Bytes, SqlError> {
        let mut out = Vec::new();
        // Most rows end within the margin, so that they fit into the piece.
        while let Some(encoder) = &mut self.encoder
            && encoder.write(&mut out, PIECE_BYTES_MAX - (8 << 10))?
            && let Some(batch) = self.reader.next_batch()?
        {
            encoder.begin(&batch)?;
        }
        Ok(out.into())
    }
}
