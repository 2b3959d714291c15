//! Messages between a SQL client and its session: the PostgreSQL protocol as plain types.
//!
//! The crate `shardforge-proto` encodes and decodes the messages, and the server handles the sockets.
//!
//! # Source
//!
//! PostgreSQL 15, chapter 55 (frontend/backend protocol).

use std::rc::Rc;

use bytes::Bytes;

use shardforge_base::error::SqlError;
use shardforge_kv::replica::sequencer::Notification;
use shardforge_value::codec::encoding::Encoding;

/// Returns the tag of CommandComplete for a command that counts rows, such as `UPDATE 3`.
pub fn counted_tag(command: &str, rows: u64) -> String {
    [command, " ", itoa::Buffer::new().format(rows)].concat()
}

/// A message from a client.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ClientRequest {
    /// The start-up packet. The reply is `AuthenticationScram`, `AuthenticationOk`, or an error after which the
    /// session ends.
    Startup {
        /// The name of the role.
        user: String,
        /// The name of the database. If it is empty, the name of the role is used.
        database: String,
        /// Other parameters, such as `options`.
        parameters: Vec<(String, String)>,
    },
    /// Sent by the server after a successful SCRAM exchange with the session's verifier.
    Authenticated,
    /// Sent by the server after a failed one.
    AuthenticationFailed,
    /// A simple query with one or more statements.
    Query(String),
    /// Parse: creates a prepared statement.
    Parse {
        /// The name of the statement. Empty for the unnamed one.
        name: String,
        /// The text of one statement.
        sql: String,
        /// The type oids of the parameters; 0 if unspecified.
        parameter_types: Vec<u32>,
    },
    /// Bind: creates a portal.
    Bind {
        /// The name of the portal. Empty for the unnamed one.
        portal: String,
        /// The name of the prepared statement.
        statement: String,
        /// The formats of the parameters: 0 text, 1 binary. Empty for text only, or one for all, or one for each.
        parameter_formats: Vec<i16>,
        /// The values of the parameters; `None` is NULL.
        parameters: Vec<Option<Bytes>>,
        /// The formats of the result's columns, as for the parameters.
        result_formats: Vec<i16>,
    },
    /// Calls a function by its OID. The replies are `FunctionResult` or an error, and `ReadyForQuery`.
    FunctionCall {
        /// The OID.
        function: u32,
        /// The formats of the arguments, as for Bind.
        formats: Vec<i16>,
        /// The values of the arguments; `None` is NULL.
        arguments: Vec<Option<Bytes>>,
        /// The format of the result.
        result_format: i16,
    },
    /// Describes a prepared statement.
    DescribeStatement(String),
    /// Describes a portal.
    DescribePortal(String),
    /// Executes a portal.
    Execute {
        /// The name of the portal.
        portal: String,
        /// The maximum number of rows, after which the portal is suspended. Zero means no limit.
        rows_max: u32,
    },
    /// Closes a prepared statement.
    CloseStatement(String),
    /// Closes a portal.
    ClosePortal(String),
    /// Requests all replies that are available.
    Flush,
    /// Ends an extended-query batch.
    Sync,
    /// A part of the data for COPY. It may end anywhere in a row.
    CopyData(Bytes),
    /// The end of the data for COPY.
    CopyDone,
    /// The client aborts the COPY for this reason.
    CopyFail(String),
    /// Cancels the running statement of the session with this key. Sent on a connection of its own.
    Cancel {
        /// From `BackendKeyData`.
        process: u32,
        /// From `BackendKeyData`.
        secret: u32,
    },
    /// A Query or Parse whose text is not UTF-8. The session decodes it with `client_encoding`.
    EncodedText {
        /// The message, with an empty text.
        request: Box<ClientRequest>,
        /// The text.
        sql: Bytes,
    },
    /// The client has violated the protocol. The session replies with 08P01 and ends.
    ProtocolViolation(String),
    /// A step of a subscription's worker. The protocol has no such message.
    Apply(ApplyStep),
    /// The client ends the session.
    Terminate,
}

/// What the session of a subscription does without SQL.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ApplyStep {
    /// Replaces all roles of the session.
    ActAs {
        /// The OID of a table's owner, or that of PUBLIC.
        role: u32,
        /// Whether the worker's statements ignore FORCE ROW LEVEL SECURITY.
        ignores_policies: bool,
    },
    /// Truncates tables. The triggers of each run as its owner.
    Truncate {
        /// Their OIDs.
        tables: Vec<u32>,
        /// RESTART IDENTITY.
        restarts: bool,
    },
    /// Writes the encoded progress of the subscription in the open transaction.
    Advance(Bytes),
}

impl ClientRequest {
    /// Returns the text of a Query or Parse.
    fn text(&mut self) -> Option<&mut String> {
        match self {
            Self::Query(sql) | Self::Parse { sql, .. } => Some(sql),
            _ => None, // has no statement
        }
    }

    /// Converts the text of a Query or Parse from an encoding to UTF-8. If that fails, the message is an [`Self::EncodedText`].
    #[cold]
    pub fn decode_text(&mut self, encoding: Encoding) {
        // The bytes of another encoding can be valid UTF-8 by chance.
        if let Some(sql) = self.text().filter(|sql| !sql.is_ascii()).map(std::mem::take) {
            let request = Box::new(std::mem::replace(self, Self::Sync));
            *self = Self::EncodedText { request, sql: sql.into() };
        }
        if let Self::EncodedText { request, sql } = self
            && let (Some(text), Ok(decoded)) = (request.text(), encoding.decode(sql))
        {
            *text = decoded;
            *self = std::mem::replace(&mut **request, Self::Sync);
        }
    }
}

/// The description of a result column.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct FieldDescription {
    /// Its name.
    pub name: String,
    /// The oid of its table, or 0.
    pub table_oid: u32,
    /// Its number in the table, or 0.
    pub column: i16,
    /// The oid of its type.
    pub type_oid: u32,
    /// The size of its type, as in `pg_type.typlen`.
    pub type_len: i16,
    /// Its type modifier, or -1.
    pub type_modifier: i32,
    /// The format of its values: 0 text, 1 binary.
    pub format: i16,
}

/// Encoded rows. Each is the body of a DataRow message: the number of columns (i16), then the length (i32) and the
/// bytes of each column. The length is -1 for NULL.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct DataRows {
    /// The concatenated bodies.
    pub bytes: Bytes,
    /// The end of each body in `bytes`.
    pub ends: Vec<u32>,
}

/// The transaction status in ReadyForQuery.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TransactionStatus {
    /// `I`: no transaction block.
    Idle,
    /// `T`: in a transaction block.
    InTransaction,
    /// `E`: in a failed transaction block.
    Failed,
}

/// The severity of a notice, in the order of `client_min_messages`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum NoticeSeverity {
    /// DEBUG.
    Debug,
    /// LOG.
    Log,
    /// NOTICE.
    Notice,
    /// WARNING.
    Warning,
    /// INFO. The client always gets it.
    Info,
}

impl NoticeSeverity {
    /// Returns the lowest severity that a client gets with this value of `client_min_messages`.
    pub(crate) fn lowest_sent(setting: &str) -> Self {
        match setting {
            "error" => Self::Info,
            "warning" => Self::Warning,
            "notice" => Self::Notice,
            "log" => Self::Log,
            _ => Self::Debug, // debug1 to debug5
        }
    }
}

/// The data with which SCRAM-SHA-256 checks a password (RFC 5802). It is not sufficient to log in.
#[derive(Clone, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct ScramVerifier {
    /// The salt.
    pub salt: Bytes,
    /// The number of PBKDF2 iterations.
    pub iterations: u32,
    /// StoredKey, 32 bytes.
    pub stored_key: Bytes,
    /// ServerKey, 32 bytes.
    pub server_key: Bytes,
}

/// A message to a client.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ClientReply {
    /// The server must perform the SCRAM exchange with this verifier. It then sends `Authenticated` or
    /// `AuthenticationFailed`. Unknown roles get a mock verifier that matches no password.
    AuthenticationScram(ScramVerifier),
    /// The client is authenticated.
    AuthenticationOk,
    /// The name and the value of a setting that is reported to clients.
    ParameterStatus(String, String),
    /// The key for cancel requests.
    BackendKeyData {
        /// The number of the session, in place of a process id.
        process: u32,
        /// A random number.
        secret: u32,
    },
    /// The session is ready for the next query.
    ReadyForQuery(TransactionStatus),
    /// The columns of the following rows.
    RowDescription(Rc<[FieldDescription]>),
    /// The statement returns no rows.
    NoData,
    /// The type oids of the parameters.
    ParameterDescription(Vec<u32>),
    /// Rows.
    DataRows(DataRows),
    /// The result of `FunctionCall`, as one row with one column.
    FunctionResult(DataRows),
    /// The end of a statement, with its command tag, such as `INSERT 0 1`.
    CommandComplete(String),
    /// The query string was empty.
    EmptyQueryResponse,
    /// Parse has succeeded.
    ParseComplete,
    /// Bind has succeeded.
    BindComplete,
    /// Close has succeeded.
    CloseComplete,
    /// The portal has returned the maximum number of rows.
    PortalSuspended,
    /// An error. In an extended-query batch, the session ignores all messages up to Sync.
    Error(SqlError),
    /// An error that ends the session, with severity FATAL.
    Fatal(SqlError),
    /// A notice.
    Notice(NoticeSeverity, SqlError),
    /// A notification on a channel of the session. Sent only between transactions.
    Notification {
        /// The process number of the notifying session.
        process: u32,
        /// The channel and the payload.
        notification: Rc<Notification>,
    },
    /// The client should send the data for COPY. Contains the format (0 text, 1 binary) and the number of columns.
    /// A session of the API repeats it after each CopyData that it has processed.
    CopyInResponse(u8, u16),
    /// Data of COPY follows. Contains the format (0 text, 1 binary) and the number of columns.
    CopyOutResponse(u8, u16),
    /// A replication stream follows. Both sides send its messages as data of COPY.
    CopyBothResponse,
    /// Rows of COPY, each sent as a message of its own.
    CopyData(Vec<Bytes>),
    /// The end of the data of COPY.
    CopyDone,
}

impl ClientReply {
    /// Returns its approximate size in the PostgreSQL protocol. A session waits for its client by this size.
    #[inline]
    pub fn size_bytes(&self) -> usize {
        const SHORT_BYTES: usize = 64;
        match self {
            Self::DataRows(rows) | Self::FunctionResult(rows) => {
                rows.bytes.len() + 5 * rows.ends.len()
            }
            Self::CopyData(rows) => rows.iter().map(|row| row.len() + 5).sum(),
            Self::Notification { notification, .. } => {
                16 + notification.channel.len() + notification.payload.len()
            }
            Self::Error(error) | Self::Fatal(error) | Self::Notice(_, error) => {
                SHORT_BYTES + error.size_bytes()
            }
            Self::ParameterStatus(name, value) => SHORT_BYTES + name.len() + value.len(),
            Self::RowDescription(fields) => SHORT_BYTES * (1 + fields.len()),
            Self::ParameterDescription(types) => SHORT_BYTES + 4 * types.len(),
            Self::AuthenticationScram(_)
            | Self::AuthenticationOk
            | Self::BackendKeyData { .. }
            | Self::ReadyForQuery(_)
            | Self::NoData
            | Self::CommandComplete(_)
            | Self::EmptyQueryResponse
            | Self::ParseComplete
            | Self::BindComplete
            | Self::CloseComplete
            | Self::PortalSuspended
            | Self::CopyInResponse(..)
            | Self::CopyOutResponse(..)
            | Self::CopyBothResponse
            | Self::CopyDone => SHORT_BYTES,
        }
    }
}
