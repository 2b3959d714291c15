//! The frames and the request of the bulk protocol. `docs/reference/bulk.md` describes it.

use bytes::{Buf, Bytes, BytesMut};
use shardforge_core::api::bulk::{ApiLoad, RowFormat};
use shardforge_core::api::message::{ApiCall, CallOptions};
use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::limit;

use crate::api::error::invalid;
use crate::api::request::{self, text};
use crate::v1;

/// The first bytes of a client. Neither HTTP nor TLS begins with the first one.
pub const MAGIC: &[u8; 8] = b"\x89SFBULK1";
/// The name of the protocol in TLS.
pub const ALPN: &[u8] = b"shardforge-bulk/1";
/// The media type of an Arrow stream.
pub const ARROW_STREAM: &str = "application/vnd.apache.arrow.stream";
/// The length of a payload, in bytes.
pub const PAYLOAD_BYTES_MAX: usize = 1 << 20;
const HEAD_BYTES: usize = 5;

/// The first byte of a frame.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
pub enum FrameKind {
    /// The client's credential, as in HTTP's header `Authorization`. May be empty.
    Login = b'L',
    /// A [`v1::BulkRequest`].
    Request = b'R',
    /// A piece of the Arrow stream or the CSV. May be empty.
    Data = b'D',
    /// The final frame after all data. The node's has a [`v1::ResultSet`] without rows.
    End = b'Z',
    /// The node's final frame after a failure, with a [`v1::Error`].
    Error = b'E',
}

impl FrameKind {
    /// Returns the bytes before a payload of at most [`PAYLOAD_BYTES_MAX`] bytes.
    pub fn head(self, payload_bytes: usize) -> [u8; HEAD_BYTES] {
        let [a, b, c, d] = u32::try_from(payload_bytes).unwrap_or(u32::MAX).to_be_bytes();
        [self as u8, a, b, c, d]
    }
}

/// Removes the first frame from received bytes. Returns `None` if it is incomplete, and reserves its memory then.
///
/// # Errors
///
/// 08P01 for an unknown kind, and 54000 for a payload above `bytes_max`.
pub fn take_frame(
    held: &mut BytesMut,
    bytes_max: usize,
) -> Result<Option<(FrameKind, Bytes)>, SqlError> {
    use FrameKind::{Data, End, Error, Login, Request};
    let Some(&[first, a, b, c, d]) = held.first_chunk::<HEAD_BYTES>() else { return Ok(None) };
    let kind = [Login, Request, Data, End, Error].into_iter().find(|kind| *kind as u8 == first);
    let kind = kind.ok_or_else(|| invalid("a frame has an unknown kind"))?;
    let length = u32::from_be_bytes([a, b, c, d]) as usize;
    if bytes_max < length {
        let message = format!("a frame is larger than {bytes_max} bytes");
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    } else if held.len() < HEAD_BYTES + length {
        held.reserve(HEAD_BYTES + length - held.len());
        return Ok(None);
    }
    held.advance(HEAD_BYTES);
    Ok(Some((kind, held.split_to(length).freeze())))
}

/// Converts a request to `ApiCall::Export` or `ApiCall::Load`.
///
/// # Errors
///
/// 08P01 or 54000.
pub fn call(request: v1::BulkRequest) -> Result<(ApiCall, CallOptions), SqlError> {
    let v1::BulkRequest { query_id, sql, parameters, options, table, columns, csv } = request;
    let format = if csv { RowFormat::Csv } else { RowFormat::Binary };
    let call = if table.is_empty() && !sql.is_empty() && columns.is_empty() {
        let query = v1::Statement { sql, parameters, parameter_sets: Vec::new() };
        ApiCall::Export(request::statement(query)?, format)
    } else if table.is_empty() || !sql.is_empty() || !parameters.is_empty() {
        return Err(invalid("the request needs either a query or a table"));
    } else if !csv && !columns.is_empty() {
        return Err(invalid("an Arrow stream names its columns itself"));
    } else {
        ApiCall::Load(ApiLoad { table: text(table)?, columns: column_names(columns)?, format })
    };
    Ok((call, request::options(options, query_id)?))
}

/// Checks the names of the columns of a load.
///
/// # Errors
///
/// 08P01 for a zero byte, and 54011 for too many.
pub fn column_names(names: Vec<String>) -> Result<Vec<String>, SqlError> {
    if limit::COLUMNS_MAX < names.len() {
        return Err(SqlError::new(sqlstate::TOO_MANY_COLUMNS, "the load has too many columns"));
    }
    names.into_iter().map(text).collect()
}
