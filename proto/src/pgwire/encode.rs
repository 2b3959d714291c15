//! Encodes replies to a client. They are appended to a buffer that is sent with one write.
//!
//! Rows arrive as complete bodies of DataRow messages, so each is copied only once.
//!
//! # Invariants
//!
//! - Zero bytes inside texts are left out, because a zero byte ends a text.

use bytes::{BufMut, BytesMut};
use shardforge_core::base::error::{ErrorCause, SqlError};
use shardforge_core::sql::protocol::{
    ClientReply, DataRows, FieldDescription, NoticeSeverity, TransactionStatus,
};
use shardforge_core::value::codec::encoding::Encoding;

use super::{SCRAM_SHA_256, SCRAM_SHA_256_PLUS};

/// Appends one reply to a client that uses UTF-8.
///
/// # Panics
///
/// If a message is larger than 2 GiB. The core's limits keep replies far below that.
pub fn encode(reply: &ClientReply, out: &mut BytesMut) {
    encode_for(reply, &mut Encoding::default(), out);
}

/// Does the same for any client. Names and messages get the `encoding`, and a report of `client_encoding` changes it.
/// The session has already converted the rows.
pub fn encode_for(reply: &ClientReply, encoding: &mut Encoding, out: &mut BytesMut) {
    match reply {
        ClientReply::AuthenticationScram(_) => sasl_offer(false, out),
        ClientReply::AuthenticationOk => message(out, b'R', |out| out.put_u32(0)),
        ClientReply::ParameterStatus(name, value) => message(out, b'S', |out| {
            if name == "client_encoding" {
                *encoding = Encoding::named(value).unwrap_or_default();
            }
            put_text(out, name);
            put_encoded(out, value, *encoding);
        }),
        ClientReply::BackendKeyData { process, secret } => message(out, b'K', |out| {
            out.put_u32(*process);
            out.put_u32(*secret);
        }),
        ClientReply::ReadyForQuery(status) => message(out, b'Z', |out| {
            out.put_u8(match status {
                TransactionStatus::Idle => b'I',
                TransactionStatus::InTransaction => b'T',
                TransactionStatus::Failed => b'E',
            });
        }),
        ClientReply::RowDescription(fields) => row_description(fields, *encoding, out),
        ClientReply::NoData => empty(out, b'n'),
        ClientReply::ParameterDescription(types) => message(out, b't', |out| {
            put_count(out, types.len());
            types.iter().for_each(|oid| out.put_u32(*oid));
        }),
        ClientReply::DataRows(rows) => data_rows(rows, out),
        // The message has no number of columns.
        ClientReply::FunctionResult(row) => {
            message(out, b'V', |out| out.put_slice(&row.bytes[2..]))
        }
        ClientReply::CommandComplete(tag) => message(out, b'C', |out| put_text(out, tag)),
        ClientReply::EmptyQueryResponse => empty(out, b'I'),
        ClientReply::ParseComplete => empty(out, b'1'),
        ClientReply::BindComplete => empty(out, b'2'),
        ClientReply::CloseComplete => empty(out, b'3'),
        ClientReply::PortalSuspended => empty(out, b's'),
        ClientReply::Error(error) => error_fields(out, b'E', "ERROR", error, *encoding),
        ClientReply::Fatal(error) => error_fields(out, b'E', "FATAL", error, *encoding),
        ClientReply::Notice(severity, notice) => {
            let severity = match severity {
                NoticeSeverity::Debug => "DEBUG",
                NoticeSeverity::Log => "LOG",
                NoticeSeverity::Notice => "NOTICE",
                NoticeSeverity::Warning => "WARNING",
                NoticeSeverity::Info => "INFO",
            };
            error_fields(out, b'N', severity, notice, *encoding);
        }
        ClientReply::Notification { process, notification } => message(out, b'A', |out| {
            out.put_u32(*process);
            put_encoded(out, &notification.channel, *encoding);
            put_encoded(out, &notification.payload, *encoding);
        }),
        ClientReply::CopyInResponse(format, columns) => copy_response(out, b'G', *format, *columns),
        ClientReply::CopyOutResponse(format, columns) => {
            copy_response(out, b'H', *format, *columns);
        }
        ClientReply::CopyBothResponse => copy_response(out, b'W', 0, 0),
        ClientReply::CopyData(rows) => {
            out.reserve(rows.iter().map(|row| row.len() + 5).sum());
            rows.iter().for_each(|row| message(out, b'd', |out| out.put_slice(row)));
        }
        ClientReply::CopyDone => empty(out, b'c'),
    }
}

/// Protocol 3.0.
const VERSION: u32 = 3 << 16;

/// Appends NegotiateProtocolVersion: version 3.0 and none of the unknown options.
pub fn negotiate_version(unknown_options: &[String], out: &mut BytesMut) {
    message(out, b'v', |out| {
        // The newest supported version. libpq refuses a number without the major version.
        out.put_u32(VERSION);
        out.put_u32(u32::try_from(unknown_options.len()).unwrap_or(0));
        unknown_options.iter().for_each(|option| put_text(out, option));
    });
}

/// Appends AuthenticationSASLContinue.
pub fn sasl_continue(data: &[u8], out: &mut BytesMut) {
    message(out, b'R', |out| {
        out.put_u32(11);
        out.put_slice(data);
    });
}

/// Appends AuthenticationSASLFinal.
pub fn sasl_final(data: &[u8], out: &mut BytesMut) {
    message(out, b'R', |out| {
        out.put_u32(12);
        out.put_slice(data);
    });
}

/// Appends a message: type, length and the body that `body` writes.
fn message(out: &mut BytesMut, kind: u8, body: impl FnOnce(&mut BytesMut)) {
    out.put_u8(kind);
    let at = out.len();
    out.put_u32(0);
    body(out);
    let len = i32::try_from(out.len() - at).ok();
    assert!(len.is_some(), "a message over 2 GiB");
    out[at..at + 4].copy_from_slice(&len.unwrap_or(0).to_be_bytes());
}

fn empty(out: &mut BytesMut, kind: u8) {
    out.put_slice(&[kind, 0, 0, 0, 4]);
}

fn put_text(out: &mut BytesMut, text: &str) {
    text.split('\0').for_each(|part| out.put_slice(part.as_bytes()));
    out.put_u8(0);
}

#[inline]
fn put_encoded(out: &mut BytesMut, text: &str, encoding: Encoding) {
    if !encoding.converts() {
        return put_text(out, text);
    }
    out.extend(encoding.encode_lossy(text).into_iter().filter(|byte| *byte != 0).chain([0]));
}

fn put_count(out: &mut BytesMut, count: usize) {
    let count = u16::try_from(count).ok();
    assert!(count.is_some(), "more than 65,535 columns or parameters");
    out.put_u16(count.unwrap_or(0));
}

fn row_description(fields: &[FieldDescription], encoding: Encoding, out: &mut BytesMut) {
    message(out, b'T', |out| {
        put_count(out, fields.len());
        for field in fields {
            put_encoded(out, &field.name, encoding);
            out.put_u32(field.table_oid);
            out.put_i16(field.column);
            out.put_u32(field.type_oid);
            out.put_i16(field.type_len);
            out.put_i32(field.type_modifier);
            out.put_i16(field.format);
        }
    });
}

fn data_rows(rows: &DataRows, out: &mut BytesMut) {
    out.reserve(rows.bytes.len() + 5 * rows.ends.len());
    let mut start = 0;
    for end in &rows.ends {
        let end = *end as usize;
        let len = end - start + 4;
        assert!(len <= i32::MAX as usize, "a row over 2 GiB");
        out.put_u8(b'D');
        out.put_u32(len as u32);
        out.put_slice(&rows.bytes[start..end]);
        start = end;
    }
    assert_eq!(start, rows.bytes.len(), "bytes after the last row");
}

fn copy_response(out: &mut BytesMut, kind: u8, format: u8, columns: u16) {
    message(out, kind, |out| {
        out.put_u8(format);
        out.put_u16(columns);
        (0..columns).for_each(|_| out.put_u16(u16::from(format)));
    });
}

fn error_fields(
    out: &mut BytesMut,
    kind: u8,
    severity: &str,
    error: &SqlError,
    encoding: Encoding,
) {
    message(out, kind, |out| {
        let mut field = |code: u8, text: &str| {
            out.put_u8(code);
            put_encoded(out, text, encoding);
        };
        // Each field is a code byte and a text. A zero byte ends the list.
        field(b'S', severity);
        field(b'V', severity);
        field(b'C', error.state.as_str());
        field(b'M', &error.message);
        let position = error.position.map(|position| position.to_string());
        let optional = [
            (b'D', &error.detail),
            (b'H', &error.hint),
            (b'P', &position),
            (b'W', &error.context),
            (b's', &error.schema),
            (b'd', &error.data_type),
            (b't', &error.table),
            (b'c', &error.column),
            (b'n', &error.constraint),
        ];
        for (code, text) in optional {
            if let Some(text) = text {
                field(code, text);
            }
        }
        if let Some((text, position)) = &error.query {
            field(b'p', &position.to_string());
            field(b'q', text);
        }
        // asyncpg, pgjdbc and Rails prepare a statement again only if the error names this function of PostgreSQL.
        if error.cause == Some(ErrorCause::ResultChanged) {
            field(b'R', "RevalidateCachedQuery");
        }
        out.put_u8(0);
    });
}

#[cfg(test)]
#[path = "encode_tests.rs"]
mod tests;

/// Appends AuthenticationSASL, the list of mechanisms.
pub fn sasl_offer(with_binding: bool, out: &mut BytesMut) {
    message(out, b'R', |out| {
        out.put_u32(10);
        if with_binding {
            put_text(out, SCRAM_SHA_256_PLUS);
        }
        put_text(out, SCRAM_SHA_256);
        out.put_u8(0);
    });
}
