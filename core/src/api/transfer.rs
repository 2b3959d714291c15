//! Performs exports and loads.
//!
//! # Invariants
//!
//! * A session gets CopyDone only after [`LoadPiece::End`], and never after the call was stopped.
//! * A session holds at most [`PIECES_AHEAD`] pieces that it has not processed.

use bytes::Bytes;

use super::bulk::{ApiLoad, LoadPiece, PIECE_BYTES_MAX, RowFormat, is_exported_binary};
use super::call::{Performed, RunningCall};
use super::message::{ApiEvent, ApiResult, ApiStatement};
use super::server::CallControl;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_planner::bind::deparse::split_name;
use shardforge_session::SessionHandle;
use shardforge_session::internal_session::InternalSession;
use shardforge_sql::protocol::{ClientRequest, DataRows, FieldDescription};

const PIECES_AHEAD: usize = 4;

/// A load whose session takes rows.
pub(super) struct Intake {
    session: SessionHandle,
    /// The pieces that the shell may send.
    wanted: usize,
}

impl CallControl {
    /// Passes a piece to the session. Stops the call if the piece is not wanted.
    pub(super) fn feed(&self, piece: LoadPiece) {
        let mut slot = self.intake.borrow_mut();
        match (slot.as_mut(), piece) {
            _ if self.stop.borrow().is_some() => {}
            (Some(intake), LoadPiece::Rows(bytes))
                if 0 < intake.wanted && bytes.len() <= PIECE_BYTES_MAX =>
            {
                intake.wanted -= 1;
                intake.session.request(ClientRequest::CopyData(bytes));
            }
            (Some(intake), LoadPiece::End) => {
                intake.session.request(ClientRequest::CopyDone);
                *slot = None;
            }
            (Some(_), LoadPiece::Rows(_)) | (None, _) => self.interrupt(SqlError::new(
                sqlstate::PROTOCOL_VIOLATION,
                "the call has received rows that it does not want",
            )),
        }
    }

    /// Whether a load has processed all pieces, and waits for more.
    pub(super) fn is_starved(&self) -> bool {
        self.intake.borrow().as_ref().is_some_and(|intake| intake.wanted == PIECES_AHEAD)
    }
}

impl RunningCall<'_> {
    /// Sends the rows of a query. A transaction of its own only reads, because the shell may fail to convert a row.
    pub(super) async fn export(&mut self, query: &ApiStatement, format: RowFormat) -> Performed {
        self.options.settings.push(("default_transaction_read_only".to_owned(), "on".to_owned()));
        self.transfer(async |call, internal_session| {
            call.send_query(internal_session, query, format).await
        })
        .await
    }

    /// Runs COPY FROM with the pieces that the shell sends.
    pub(super) async fn load(&mut self, load: &ApiLoad) -> Performed {
        let quoted = |names: &[String], separator: &str| {
            Vec::from_iter(names.iter().map(|name| format!("\"{}\"", name.replace('"', "\"\""))))
                .join(separator)
        };
        let columns = match load.columns.as_slice() {
            [] => String::new(),
            names => format!(" ({})", quoted(names, ", ")),
        };
        let options = match load.format {
            RowFormat::Binary => "FORMAT binary",
            RowFormat::Csv => "FORMAT csv, HEADER",
        };
        let table = quoted(&split_name(&load.table), ".");
        let sql = format!("COPY {table}{columns} FROM STDIN ({options})");
        self.transfer(async |call, internal_session| call.copy(internal_session, sql).await).await
    }

    /// Performs `work` in the transaction of the options, or in a new session.
    async fn transfer(
        &mut self,
        work: impl AsyncFnOnce(&mut Self, &InternalSession) -> Result<ApiResult, SqlError>,
    ) -> Performed {
        self.is_bulk = true;
        let result = if self.options.transaction.is_empty() {
            let internal_session = self.open().await?;
            work(self, &internal_session).await
        } else {
            let session = self.transaction()?;
            let result = work(self, &session.internal_session).await;
            self.release(&session, result.is_ok() || self.has_failed_block);
            result
        };
        Ok((vec![result?], String::new()))
    }

    async fn send_query(
        &mut self,
        internal_session: &InternalSession,
        query: &ApiStatement,
        format: RowFormat,
    ) -> Result<ApiResult, SqlError> {
        // Parse accepts only one whole statement, so the text cannot leave the parentheses of COPY.
        internal_session.send([
            ClientRequest::Parse {
                name: String::new(),
                sql: query.sql.clone(),
                parameter_types: Vec::new(),
            },
            ClientRequest::DescribeStatement(String::new()),
            ClientRequest::Sync,
        ]);
        let columns = self.collect(internal_session).await?.0.columns;
        let parameters = query.parameter_sets.first().cloned().unwrap_or_default();

        // The format CSV uses COPY, which has no parameters.
        if columns.is_empty() {
            let message = "an export needs a statement that returns columns";
            return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
        } else if format == RowFormat::Csv && !parameters.is_empty() {
            return Err(SqlError::unsupported("an export as CSV with parameters"));
        } else if format == RowFormat::Csv {
            let sql = query.sql.trim_end_matches(|c: char| c == ';' || c.is_ascii_whitespace());
            return self
                .copy(internal_session, format!("COPY ({sql}\n) TO STDOUT (FORMAT csv, HEADER)"))
                .await;
        }

        // Other formats stream the rows of a portal.
        self.check_stop()?;
        self.is_streamed = true;
        internal_session.send([ClientRequest::Bind {
            portal: String::new(),
            statement: String::new(),
            parameter_formats: Vec::new(),
            parameters,
            result_formats: columns
                .iter()
                .map(|column| i16::from(is_exported_binary(column)))
                .collect(),
        }]);
        Ok(self.run_portal(internal_session, "", 0).await?.0)
    }

    async fn copy(
        &mut self,
        internal_session: &InternalSession,
        sql: String,
    ) -> Result<ApiResult, SqlError> {
        self.check_stop()?;
        self.is_streamed = true;
        internal_session.send([ClientRequest::Query(sql)]);
        // The caller has never seen the text to which a position refers.
        Ok(self.collect(internal_session).await.map_err(SqlError::without_position)?.0)
    }

    /// Requests pieces. Only the session's first request has columns. Each later one follows a piece.
    pub(super) fn want_rows(
        &mut self,
        internal_session: &InternalSession,
        columns: Option<Vec<FieldDescription>>,
    ) {
        let control = self.control;
        let pieces = if columns.is_some() { PIECES_AHEAD } else { 1 };
        if columns.is_some() {
            control
                .intake
                .replace(Some(Intake { session: internal_session.handle.clone(), wanted: 0 }));
        }
        let is_open =
            control.intake.borrow_mut().as_mut().map(|intake| intake.wanted += pieces).is_some();
        if is_open {
            self.emit(ApiEvent::Wanted(pieces, columns.unwrap_or_default()));
        }
    }
}

/// Returns lines of COPY as rows.
pub(super) fn joined(lines: &[Bytes]) -> DataRows {
    let mut bytes = Vec::with_capacity(lines.iter().map(Bytes::len).sum());
    let ends = Vec::from_iter(lines.iter().map(|line| {
        bytes.extend_from_slice(line);
        u32::try_from(bytes.len()).unwrap_or(u32::MAX)
    }));
    DataRows { bytes: bytes.into(), ends }
}
