//! Errors in gRPC and HTTP.
//!
//! # Invariants
//!
//! - A call that may have committed never gets a status that clients or proxies repeat.

use prost::Message;
use shardforge_core::base::error::{ErrorFields, SqlError, sqlstate};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use crate::v1;

/// The trailer with an encoded [`v1::Error`].
pub const ERROR_TRAILER: &str = "shardforge-error-bin";
/// The length of each text in trailers. grpcio replaces a status whose trailers exceed 8 KiB.
const TEXT_BYTES_MAX: usize = 500;

/// Returns the error for a malformed request.
pub fn invalid(message: impl ToString) -> SqlError {
    SqlError::new(sqlstate::PROTOCOL_VIOLATION, shortened(message.to_string()))
}

/// Returns the error for a request above the limit.
pub fn too_large(bytes_max: usize) -> SqlError {
    SqlError::new(
        sqlstate::PROGRAM_LIMIT_EXCEEDED,
        format!("the request is larger than {bytes_max} bytes"),
    )
}

/// Returns the status of an error in gRPC and in HTTP.
pub fn codes(error: &SqlError) -> (Code, u16) {
    match &error.state.0 {
        _ if error.is_raised => (Code::InvalidArgument, 400),
        [b'2', b'8', ..] => (Code::Unauthenticated, 401),
        b"42501" => (Code::PermissionDenied, 403),
        b"08003" | b"34000" => (Code::NotFound, 404),
        b"40001" | b"40P01" => (Code::Aborted, 409),
        b"55000" | b"55006" | b"55P03" | b"25P02" => (Code::FailedPrecondition, 409),
        b"40003" | b"08006" => (Code::Unknown, 500),
        b"57P01" | b"57P03" => (Code::Unavailable, 503),
        b"57014" if error.message.ends_with("timeout") => (Code::DeadlineExceeded, 504),
        b"57014" => (Code::Cancelled, 504),
        [b'5', b'3', ..] => (Code::ResourceExhausted, 429),
        [b'5', b'4', ..] => (Code::ResourceExhausted, 413),
        [b'X', b'X', ..] | [b'5', b'8', ..] => (Code::Internal, 500),
        _ => (Code::InvalidArgument, 400),
    }
}

impl From<SqlError> for v1::Error {
    fn from(error: SqlError) -> Self {
        let ErrorFields {
            state, message, detail, hint, position, table, column, constraint, ..
        } = error.into_fields();
        Self {
            code: state.to_string(),
            message,
            severity: "ERROR".into(),
            detail,
            hint,
            position,
            table,
            column,
            constraint,
        }
    }
}

fn shortened(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    text
}

/// Converts an error, and cuts its long texts.
pub fn shortened_error(error: SqlError) -> v1::Error {
    let mut wire = v1::Error::from(error);
    wire.message = shortened(wire.message);
    for text in
        [&mut wire.detail, &mut wire.hint, &mut wire.table, &mut wire.column, &mut wire.constraint]
    {
        *text = text.take().map(shortened);
    }
    wire
}

/// Converts an error to the end of a gRPC call.
pub fn status(error: SqlError) -> Status {
    let code = codes(&error).0;
    let wire = shortened_error(error);
    let mut status = Status::new(code, format!("{}: {}", wire.code, wire.message));
    if let Ok(state) = wire.code.parse() {
        status.metadata_mut().insert("sqlstate", state);
    }
    status
        .metadata_mut()
        .insert_bin(ERROR_TRAILER, MetadataValue::from_bytes(&wire.encode_to_vec()));
    status
}
