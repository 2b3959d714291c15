//! Decodes a client's bytes into requests.
//!
//! The decoder works on the bytes received so far and waits for the rest of a message. A message's length is checked
//! against a limit before memory is reserved for it.
//!
//! # Invariants
//!
//! - After an error the connection must be closed.
//! - Counts inside a message are checked against its remaining bytes.
//! - Before authentication no message may be larger than [`limit::STARTUP_BYTES_MAX`].

use bytes::{Buf, Bytes, BytesMut};
use shardforge_core::base::codec::{CodecError, Reader};
use shardforge_core::base::error::{SqlState, sqlstate};
use shardforge_core::base::limit;
use shardforge_core::sql::protocol::ClientRequest;

const VERSION_MAJOR: u16 = 3;
const SSL_REQUEST: u32 = 80_877_103;
const GSS_REQUEST: u32 = 80_877_104;
const CANCEL_REQUEST: u32 = 80_877_102;

/// Smaller bodies are copied, so that a parameter does not keep the socket's read buffer allocated.
const COPY_BYTES_MAX: usize = 8 << 10;

/// A decoded message of a client.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Frontend {
    /// SSLRequest or GSSENCRequest. The answer is `N`, because TLS begins before this decoder. The start-up packet follows.
    EncryptionWanted,
    /// The start-up packet.
    Startup {
        /// A [`ClientRequest::Startup`].
        request: ClientRequest,
        /// The unknown protocol options, if the client uses any or a later minor version. The answer is
        /// [`super::negotiate_version`].
        negotiate: Option<Vec<String>>,
    },
    /// CancelRequest. The connection is closed without an answer.
    Cancel(ClientRequest),
    /// A `p` message during authentication.
    Sasl(Bytes),
    /// Any other message.
    Request(ClientRequest),
}

/// A violation of the protocol.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{message}")]
pub struct ProtocolError {
    /// The SQLSTATE for the client.
    pub state: SqlState,
    /// One sentence that does not contain input of the client.
    pub message: String,
}

fn violation(message: impl Into<String>) -> ProtocolError {
    ProtocolError { state: sqlstate::PROTOCOL_VIOLATION, message: message.into() }
}

impl From<CodecError> for ProtocolError {
    fn from(_: CodecError) -> Self {
        violation("insufficient data left in message")
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Phase {
    Startup,
    Authentication,
    Messages,
}

/// Decoder for one connection.
#[derive(Clone, Debug)]
pub struct Decoder {
    phase: Phase,
    encryption_requests: u8,
    /// A lower limit than [`limit::CLIENT_MESSAGE_BYTES_MAX`].
    pub message_bytes_max: Option<usize>,
}

impl Default for Decoder {
    fn default() -> Self {
        Self { phase: Phase::Startup, encryption_requests: 0, message_bytes_max: None }
    }
}

impl Decoder {
    /// Accepts ordinary messages from now on. Call it after the client is authenticated.
    pub fn authenticated(&mut self) {
        self.phase = Phase::Messages;
    }

    /// Decodes the next message. Returns `None` if it is not complete.
    ///
    /// # Errors
    ///
    /// If the bytes violate the protocol or a limit.
    pub fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<Frontend>, ProtocolError> {
        match self.phase {
            Phase::Startup => self.decode_startup(buffer),
            Phase::Authentication => decode_sasl(buffer),
            Phase::Messages => decode_message(
                buffer,
                self.message_bytes_max.unwrap_or(limit::CLIENT_MESSAGE_BYTES_MAX),
            ),
        }
    }

    fn decode_startup(&mut self, buffer: &mut BytesMut) -> Result<Option<Frontend>, ProtocolError> {
        let Some(len) = peek_u32(buffer, 0) else { return Ok(None) };
        let len = len as usize;
        if !(8..=limit::STARTUP_BYTES_MAX).contains(&len) {
            return Err(violation("invalid length of startup packet"));
        }
        if buffer.len() < len {
            return Ok(None);
        }
        let packet = buffer.split_to(len);
        let mut body = Reader::new(&packet[4..]);
        match body.u32()? {
            SSL_REQUEST | GSS_REQUEST => {
                // libpq sends at most one request of each kind.
                self.encryption_requests += 1;
                if 2 < self.encryption_requests || len != 8 {
                    return Err(violation("too many or malformed encryption requests"));
                }
                Ok(Some(Frontend::EncryptionWanted))
            }
            CANCEL_REQUEST => {
                let process = body.u32()?;
                let secret = body.u32()?;
                Ok(Some(Frontend::Cancel(ClientRequest::Cancel { process, secret })))
            }
            version => {
                let startup = decode_parameters(version, body)?;
                self.phase = Phase::Authentication;
                Ok(Some(startup))
            }
        }
    }
}

fn decode_parameters(version: u32, mut body: Reader<'_>) -> Result<Frontend, ProtocolError> {
    let major = (version >> 16) as u16;
    let minor = version as u16;
    if major != VERSION_MAJOR {
        return Err(ProtocolError {
            state: sqlstate::FEATURE_NOT_SUPPORTED,
            message: format!(
                "unsupported frontend protocol {major}.{minor}: server supports 3.0 to 3.0"
            ),
        });
    }

    // Read pairs of a name and a value, up to an empty name. Names with `_pq_.` are options of the protocol.
    let mut user = String::new();
    let mut database = String::new();
    let mut parameters = Vec::new();
    let mut unknown_options = Vec::new();
    loop {
        let name = text(&mut body)?;
        if name.is_empty() {
            break;
        }
        let value = text(&mut body)?;
        match name.as_str() {
            "user" => user = value,
            "database" => database = value,
            _ if name.starts_with("_pq_.") => unknown_options.push(name),
            _ => parameters.push((name, value)),
        }
    }
    finish(&body)?;
    if user.is_empty() {
        return Err(ProtocolError {
            state: sqlstate::INVALID_AUTHORIZATION,
            message: "no PostgreSQL user name specified in startup packet".into(),
        });
    }

    // A newer minor version or an unknown option is answered with NegotiateProtocolVersion.
    let negotiate = (minor != 0 || !unknown_options.is_empty()).then_some(unknown_options);
    let request = ClientRequest::Startup { user, database, parameters };
    Ok(Frontend::Startup { request, negotiate })
}

fn decode_sasl(buffer: &mut BytesMut) -> Result<Option<Frontend>, ProtocolError> {
    let Some((kind, len)) = header(buffer, limit::STARTUP_BYTES_MAX)? else { return Ok(None) };
    if kind != b'p' {
        return Err(violation(format!("expected password response, got message type {kind}")));
    }
    let mut message = buffer.split_to(len);
    message.advance(5);
    Ok(Some(Frontend::Sasl(message.freeze())))
}

fn decode_message(
    buffer: &mut BytesMut,
    bytes_max: usize,
) -> Result<Option<Frontend>, ProtocolError> {
    let Some((kind, len)) = header(buffer, bytes_max)? else {
        return Ok(None);
    };
    // Only the values of these three messages share the message's memory.
    let request = match kind {
        b'B' => {
            let message = take_shared(buffer, len);
            return bind(&message).map(|request| Some(Frontend::Request(request)));
        }
        b'F' => function_call(&take_shared(buffer, len))?,
        b'd' => {
            let message = take_shared(buffer, len);
            ClientRequest::CopyData(message)
        }
        _ => {
            let request = plain_message(kind, Reader::new(&buffer[5..len]))?;
            buffer.advance(len);
            request
        }
    };
    Ok(Some(Frontend::Request(request)))
}

fn plain_message(kind: u8, mut body: Reader<'_>) -> Result<ClientRequest, ProtocolError> {
    let request = match kind {
        b'Q' => with_statement(string(&mut body)?, ClientRequest::Query),
        b'P' => parse(&mut body)?,
        b'E' => {
            let portal = text(&mut body)?;
            // Zero and negative numbers mean all rows.
            let rows_max = u32::try_from(body.u32()?.cast_signed()).unwrap_or(0);
            ClientRequest::Execute { portal, rows_max }
        }
        b'D' => match body.u8()? {
            b'S' => ClientRequest::DescribeStatement(text(&mut body)?),
            b'P' => ClientRequest::DescribePortal(text(&mut body)?),
            other => return Err(violation(format!("invalid DESCRIBE message subtype {other}"))),
        },
        b'C' => match body.u8()? {
            b'S' => ClientRequest::CloseStatement(text(&mut body)?),
            b'P' => ClientRequest::ClosePortal(text(&mut body)?),
            other => return Err(violation(format!("invalid CLOSE message subtype {other}"))),
        },
        b'H' => ClientRequest::Flush,
        b'S' => ClientRequest::Sync,
        b'c' => ClientRequest::CopyDone,
        b'f' => ClientRequest::CopyFail(text(&mut body)?),
        b'X' => ClientRequest::Terminate,
        other => return Err(violation(format!("invalid frontend message type {other}"))),
    };
    finish(&body)?;
    Ok(request)
}

fn parse(body: &mut Reader<'_>) -> Result<ClientRequest, ProtocolError> {
    let name = text(body)?;
    let sql = string(body)?;
    let count = checked_count(body, 4)?;
    let mut parameter_types = Vec::with_capacity(count);
    for _ in 0..count {
        parameter_types.push(body.u32()?);
    }
    Ok(with_statement(sql, |sql| ClientRequest::Parse { name, sql, parameter_types }))
}

/// Returns the message with the text of a statement, which may have another encoding than UTF-8.
#[inline]
fn with_statement(sql: &[u8], message: impl FnOnce(String) -> ClientRequest) -> ClientRequest {
    match std::str::from_utf8(sql) {
        Ok(sql) => message(sql.to_owned()),
        Err(_) => ClientRequest::EncodedText {
            request: Box::new(message(String::new())),
            sql: Bytes::copy_from_slice(sql),
        },
    }
}

fn bind(message: &Bytes) -> Result<ClientRequest, ProtocolError> {
    let mut body = Reader::new(message);
    let portal = text(&mut body)?;
    let statement = text(&mut body)?;
    let parameter_formats = formats(&mut body)?;
    let parameters = values(&mut body, message)?;
    let result_formats = formats(&mut body)?;
    finish(&body)?;
    Ok(ClientRequest::Bind { portal, statement, parameter_formats, parameters, result_formats })
}

fn function_call(message: &Bytes) -> Result<ClientRequest, ProtocolError> {
    let mut body = Reader::new(message);
    let function = body.u32()?;
    let formats = formats(&mut body)?;
    let arguments = values(&mut body, message)?;
    let result_format = format_code(&mut body)?;
    finish(&body)?;
    Ok(ClientRequest::FunctionCall { function, formats, arguments, result_format })
}

/// Reads a list of values. They share the memory of their message.
#[inline]
fn values(body: &mut Reader<'_>, message: &Bytes) -> Result<Vec<Option<Bytes>>, ProtocolError> {
    let count = checked_count(body, 4)?;
    let mut values = Vec::with_capacity(count);
    for _ in 0..count {
        values.push(match body.u32()?.cast_signed() {
            -1 => None,
            len => {
                let len = usize::try_from(len)
                    .map_err(|_| violation("negative length of a parameter"))?;
                Some(message.slice_ref(body.take(len)?))
            }
        });
    }
    Ok(values)
}

fn formats(body: &mut Reader<'_>) -> Result<Vec<i16>, ProtocolError> {
    let count = checked_count(body, 2)?;
    let mut formats = Vec::with_capacity(count);
    for _ in 0..count {
        formats.push(format_code(body)?);
    }
    Ok(formats)
}

#[inline]
fn format_code(body: &mut Reader<'_>) -> Result<i16, ProtocolError> {
    match body.u16()?.cast_signed() {
        code @ (0 | 1) => Ok(code),
        other => Err(violation(format!("unsupported format code: {other}"))),
    }
}

/// Reads a count of items. Fails unless `each` bytes per item are left.
fn checked_count(body: &mut Reader<'_>, each: usize) -> Result<usize, ProtocolError> {
    let count = usize::from(body.u16()?);
    if body.rest().len() / each < count {
        return Err(violation("insufficient data left in message"));
    }
    Ok(count)
}

/// Reads bytes up to a zero byte.
#[inline]
fn string<'a>(body: &mut Reader<'a>) -> Result<&'a [u8], ProtocolError> {
    let end =
        memchr::memchr(0, body.rest()).ok_or_else(|| violation("invalid string in message"))?;
    let bytes = body.take(end)?;
    body.u8()?;
    Ok(bytes)
}

/// Reads a text that ends with a zero byte.
fn text(body: &mut Reader<'_>) -> Result<String, ProtocolError> {
    match std::str::from_utf8(string(body)?) {
        Ok(text) => Ok(text.to_owned()),
        Err(_) => Err(ProtocolError {
            state: sqlstate::CHARACTER_NOT_IN_REPERTOIRE,
            message: "invalid byte sequence for encoding \"UTF8\"".into(),
        }),
    }
}

/// Fails if bytes are left.
fn finish(body: &Reader<'_>) -> Result<(), ProtocolError> {
    if body.is_empty() { Ok(()) } else { Err(violation("invalid message format")) }
}

/// Returns the type of the first message and its total length. `None` if the message is not complete.
fn header(buffer: &BytesMut, bytes_max: usize) -> Result<Option<(u8, usize)>, ProtocolError> {
    let (Some(kind), Some(len)) = (buffer.first(), peek_u32(buffer, 1)) else { return Ok(None) };
    let len = len as usize;
    if len < 4 || bytes_max < len {
        return Err(violation(format!(
            "invalid message length {len}: at least 4 and at most {bytes_max} bytes are accepted"
        )));
    }
    Ok((len < buffer.len()).then_some((*kind, len + 1)))
}

/// Removes the first message and returns its body. A large body shares the buffer's memory, a small one is copied.
fn take_shared(buffer: &mut BytesMut, len: usize) -> Bytes {
    if COPY_BYTES_MAX < len {
        let mut message = buffer.split_to(len);
        message.advance(5);
        return message.freeze();
    }
    let body = Bytes::copy_from_slice(&buffer[5..len]);
    buffer.advance(len);
    body
}

fn peek_u32(buffer: &BytesMut, at: usize) -> Option<u32> {
    let bytes: [u8; 4] = buffer.get(at..at + 4)?.try_into().ok()?;
    Some(u32::from_be_bytes(bytes))
}

#[cfg(test)]
#[path = "decode_tests.rs"]
mod tests;
