//! Errors that SQL clients receive, each with a SQLSTATE. All modules can return them.

use std::fmt;
use std::ops::{Deref, DerefMut};

use serde::{Deserialize, Serialize};

use crate::id::TxnId;

/// A SQLSTATE: five characters, from the SQL standard or appendix A of PostgreSQL's documentation.
#[derive(Clone, Copy, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
pub struct SqlState(pub [u8; 5]);

impl SqlState {
    /// Creates a SQLSTATE from a literal such as `"42P01"`.
    ///
    /// # Panics
    ///
    /// At compile time, if the literal does not have five bytes.
    pub const fn new(code: &str) -> Self {
        let bytes = code.as_bytes();
        assert!(bytes.len() == 5, "a SQLSTATE has five characters");
        Self([bytes[0], bytes[1], bytes[2], bytes[3], bytes[4]])
    }

    /// Returns the five characters.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or("XX000")
    }
}

impl fmt::Display for SqlState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for SqlState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

macro_rules! states {
    ($($(#[$doc:meta])* $name:ident = $code:literal;)*) => {
        /// Names of the SQLSTATEs that this server returns, as in appendix A of PostgreSQL's documentation.
        pub mod sqlstate {
            use super::SqlState;
            $($(#[$doc])* #[doc = $code] pub const $name: SqlState = SqlState::new($code);)*
        }
    };
}

states! {
    SUCCESS = "00000";
    WARNING = "01000";
    PRIVILEGE_NOT_REVOKED = "01006";
    PRIVILEGE_NOT_GRANTED = "01007";
    CONNECTION_FAILURE = "08006";
    PROTOCOL_VIOLATION = "08P01";
    FEATURE_NOT_SUPPORTED = "0A000";
    INVALID_GRANT_OPERATION = "0LP01";
    NO_ACTIVE_HANDLER = "0Z002";
    CASE_NOT_FOUND = "20000";
    CARDINALITY_VIOLATION = "21000";
    DATA_EXCEPTION = "22000";
    NULL_VALUE_NOT_ALLOWED = "22004";
    STRING_DATA_RIGHT_TRUNCATION = "22001";
    NUMERIC_VALUE_OUT_OF_RANGE = "22003";
    ERROR_IN_ASSIGNMENT = "22005";
    INVALID_DATETIME_FORMAT = "22007";
    DATETIME_FIELD_OVERFLOW = "22008";
    SEQUENCE_LIMIT_EXCEEDED = "2200H";
    DIVISION_BY_ZERO = "22012";
    INVALID_ESCAPE_SEQUENCE = "22025";
    INVALID_REGULAR_EXPRESSION = "2201B";
    INVALID_ROW_COUNT_IN_LIMIT = "2201W";
    INVALID_ROW_COUNT_IN_OFFSET = "2201X";
    CHARACTER_NOT_IN_REPERTOIRE = "22021";
    INVALID_PARAMETER_VALUE = "22023";
    INVALID_TEXT_REPRESENTATION = "22P02";
    INVALID_BINARY_REPRESENTATION = "22P03";
    BAD_COPY_FILE_FORMAT = "22P04";
    UNTRANSLATABLE_CHARACTER = "22P05";
    SUBSTRING_ERROR = "22011";
    ARRAY_SUBSCRIPT_ERROR = "2202E";
    RESTRICT_VIOLATION = "23001";
    NOT_NULL_VIOLATION = "23502";
    FOREIGN_KEY_VIOLATION = "23503";
    UNIQUE_VIOLATION = "23505";
    CHECK_VIOLATION = "23514";
    EXCLUSION_VIOLATION = "23P01";
    ACTIVE_SQL_TRANSACTION = "25001";
    READ_ONLY_SQL_TRANSACTION = "25006";
    NO_ACTIVE_SQL_TRANSACTION = "25P01";
    IN_FAILED_SQL_TRANSACTION = "25P02";
    IDLE_IN_TRANSACTION_TIMEOUT = "25P03";
    TRANSACTION_TIMEOUT = "25P04";
    INVALID_SQL_STATEMENT_NAME = "26000";
    TRIGGERED_DATA_CHANGE = "27000";
    INVALID_PASSWORD = "28P01";
    INVALID_AUTHORIZATION = "28000";
    DEPENDENT_OBJECTS_STILL_EXIST = "2BP01";
    NO_RETURN_STATEMENT = "2F005";
    INVALID_CURSOR_NAME = "34000";
    INVALID_SAVEPOINT = "3B001";
    INVALID_CATALOG_NAME = "3D000";
    INVALID_SCHEMA_NAME = "3F000";
    SERIALIZATION_FAILURE = "40001";
    STATEMENT_COMPLETION_UNKNOWN = "40003";
    DEADLOCK_DETECTED = "40P01";
    /// A row changed during a statement at READ COMMITTED. The statement is repeated. If this fails, clients see 40001.
    STATEMENT_RETRY = "40S01";
    /// The shards have refused the descriptors used by a statement. The statement is repeated with newer ones. If this
    /// fails, clients see 40001.
    SCHEMA_RETRY = "40S02";
    SYNTAX_ERROR = "42601";
    INSUFFICIENT_PRIVILEGE = "42501";
    INVALID_NAME = "42602";
    INVALID_FOREIGN_KEY = "42830";
    CANNOT_COERCE = "42846";
    GROUPING_ERROR = "42803";
    DATATYPE_MISMATCH = "42804";
    WRONG_OBJECT_TYPE = "42809";
    UNDEFINED_COLUMN = "42703";
    UNDEFINED_FUNCTION = "42883";
    UNDEFINED_TABLE = "42P01";
    UNDEFINED_PARAMETER = "42P02";
    UNDEFINED_OBJECT = "42704";
    DUPLICATE_COLUMN = "42701";
    DUPLICATE_DATABASE = "42P04";
    DUPLICATE_PREPARED_STATEMENT = "42P05";
    DUPLICATE_CURSOR = "42P03";
    DUPLICATE_SCHEMA = "42P06";
    DUPLICATE_TABLE = "42P07";
    DUPLICATE_ALIAS = "42712";
    DUPLICATE_OBJECT = "42710";
    AMBIGUOUS_COLUMN = "42702";
    DUPLICATE_FUNCTION = "42723";
    AMBIGUOUS_FUNCTION = "42725";
    INVALID_COLUMN_REFERENCE = "42P10";
    INVALID_OBJECT_DEFINITION = "42P17";
    INVALID_RECURSION = "42P19";
    WINDOWING_ERROR = "42P20";
    COLLATION_MISMATCH = "42P21";
    INDETERMINATE_COLLATION = "42P22";
    WITH_CHECK_OPTION_VIOLATION = "44000";
    INVALID_TABLE_DEFINITION = "42P16";
    GENERATED_ALWAYS = "428C9";
    INDETERMINATE_DATATYPE = "42P18";
    RESERVED_NAME = "42939";
    INVALID_FUNCTION_DEFINITION = "42P13";
    INSUFFICIENT_RESOURCES = "53000";
    DISK_FULL = "53100";
    OUT_OF_MEMORY = "53200";
    TOO_MANY_CONNECTIONS = "53300";
    CONFIGURATION_LIMIT_EXCEEDED = "53400";
    PROGRAM_LIMIT_EXCEEDED = "54000";
    STATEMENT_TOO_COMPLEX = "54001";
    TOO_MANY_COLUMNS = "54011";
    OBJECT_NOT_IN_PREREQUISITE_STATE = "55000";
    OBJECT_IN_USE = "55006";
    CANT_CHANGE_RUNTIME_PARAM = "55P02";
    LOCK_NOT_AVAILABLE = "55P03";
    QUERY_CANCELED = "57014";
    ADMIN_SHUTDOWN = "57P01";
    CRASH_SHUTDOWN = "57P02";
    CANNOT_CONNECT_NOW = "57P03";
    IDLE_SESSION_TIMEOUT = "57P05";
    IO_ERROR = "58030";
    SNAPSHOT_TOO_OLD = "72000";
    RAISE_EXCEPTION = "P0001";
    NO_DATA_FOUND = "P0002";
    TOO_MANY_ROWS = "P0003";
    ASSERT_FAILURE = "P0004";
    INTERNAL_ERROR = "XX000";
    DATA_CORRUPTED = "XX001";
}

/// An error that a SQL client receives. It dereferences to its [`ErrorFields`].
///
/// The fields are on the heap, so that a `Result` is not larger than its value. Statements move many of them.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[error("{}: {}", self.state, self.message)]
#[serde(transparent)]
pub struct SqlError(Box<ErrorFields>);

impl Deref for SqlError {
    type Target = ErrorFields;

    fn deref(&self) -> &ErrorFields {
        &self.0
    }
}

impl DerefMut for SqlError {
    fn deref_mut(&mut self) -> &mut ErrorFields {
        &mut self.0
    }
}

/// The content of an error: the fields of PostgreSQL's ErrorResponse message.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ErrorFields {
    /// The SQLSTATE.
    pub state: SqlState,
    /// One sentence in lower case, without a full stop.
    pub message: String,
    /// More information about the problem.
    pub detail: Option<String>,
    /// How to solve the problem.
    pub hint: Option<String>,
    /// The position in the statement, counted in characters from 1.
    pub position: Option<u32>,
    /// The table that the error is about.
    pub table: Option<String>,
    /// The column that the error is about.
    pub column: Option<String>,
    /// The constraint that the error is about.
    pub constraint: Option<String>,
    /// Whether RAISE has created it. A role has then chosen its SQLSTATE and its texts.
    #[serde(skip)]
    pub is_raised: bool,
    /// The schema of the object that the error is about.
    #[serde(skip)]
    pub schema: Option<String>,
    /// The data type that the error is about.
    #[serde(skip)]
    pub data_type: Option<String>,
    /// CONTEXT: one line for each activity around the error, the innermost first.
    #[serde(skip)]
    pub context: Option<String>,
    /// Whether `context` contains the calls of routines.
    #[serde(skip)]
    pub is_traced: bool,
    /// QUERY: the statement of a routine that contains the mistake, and the position in it.
    #[serde(skip)]
    pub query: Option<(String, u32)>,
    /// The cause, if the session acts on it and the SQLSTATE does not identify it.
    #[serde(skip)]
    pub cause: Option<ErrorCause>,
}

/// The cause of an error.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ErrorCause {
    /// A prepared statement has not begun, because its columns have changed.
    ResultChanged,
    /// The transaction was the victim of a deadlock.
    Deadlock(WaitCycle),
    /// A statement does not fit the definitions of its tables. It would have taken these locks.
    Unbound(Vec<(crate::id::TableId, crate::table_lock::TableLockMode)>),
}

/// The wait of one transaction for a lock of another one.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct WaitEdge {
    /// The transaction that waits.
    pub waiter: TxnId,
    /// The transaction that holds the lock.
    pub blocker: TxnId,
    /// Set if the wait is only known from a report. Such a wait may be over.
    pub report: Option<WaitReport>,
}

/// The place that can confirm a reported wait.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum WaitReport {
    /// The shard of a row lock.
    Shard(crate::id::ShardId),
    /// The nodes, which have the weak locks of a table. The waiter needs this mode.
    Nodes(crate::id::TableId, crate::table_lock::TableLockMode),
}

/// The waits of a deadlock. The blocker of each is the waiter of the next.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct WaitCycle(pub Vec<WaitEdge>);

impl fmt::Display for WaitCycle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, WaitEdge { waiter, blocker, .. }) in self.0.iter().enumerate() {
            let separator = if at == 0 { "" } else { "; " };
            write!(f, "{separator}{waiter} waits for {blocker}")?;
        }
        Ok(())
    }
}

impl SqlError {
    /// Creates an error without the optional fields.
    pub fn new(state: SqlState, message: impl Into<String>) -> Self {
        Self(Box::new(ErrorFields {
            state,
            message: message.into(),
            detail: None,
            hint: None,
            position: None,
            table: None,
            column: None,
            constraint: None,
            is_raised: false,
            schema: None,
            data_type: None,
            context: None,
            is_traced: false,
            query: None,
            cause: None,
        }))
    }

    /// Creates the error 40001. `cause` is a sentence for the detail.
    pub fn serialization(cause: &str) -> Self {
        let message = "could not serialize access due to concurrent update";
        let error = Self::new(sqlstate::SERIALIZATION_FAILURE, message);
        error.detail(cause).hint("The transaction might succeed if retried.")
    }

    /// Sets the cause.
    #[must_use]
    pub fn caused_by(self, cause: ErrorCause) -> Self {
        self.with(|fields| fields.cause = Some(cause))
    }

    /// Returns the fields.
    pub fn into_fields(self) -> ErrorFields {
        *self.0
    }

    /// Returns the error after `change` has run on its fields.
    #[must_use]
    pub fn with(mut self, change: impl FnOnce(&mut ErrorFields)) -> Self {
        change(&mut self);
        self
    }

    /// Returns the length of its texts, in bytes.
    pub fn size_bytes(&self) -> usize {
        let texts = [&self.detail, &self.hint, &self.table, &self.column, &self.constraint];
        let texts = texts.into_iter().chain([&self.schema, &self.data_type, &self.context]);
        self.message.len()
            + texts
                .flatten()
                .chain(self.query.as_ref().map(|(text, _)| text))
                .map(String::len)
                .sum::<usize>()
    }

    /// Shortens each of its texts to 1 MiB. Call it before the error is sent.
    #[must_use]
    pub fn shortened(self) -> Self {
        const TEXT_BYTES_MAX: usize = 1 << 20;
        if self.size_bytes() <= TEXT_BYTES_MAX {
            return self;
        }
        self.with(|fields| {
            let names =
                [&mut fields.table, &mut fields.column, &mut fields.constraint, &mut fields.schema];
            let others =
                [&mut fields.detail, &mut fields.hint, &mut fields.data_type, &mut fields.context];
            let query = fields.query.as_mut().map(|(text, _)| text);
            let optional = names.into_iter().chain(others).flatten().chain(query);
            for text in optional.chain([&mut fields.message]) {
                text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
                text.shrink_to_fit();
            }
        })
    }

    /// Removes the position. Use this if it refers to another text than the client's statement.
    #[must_use]
    pub fn without_position(self) -> Self {
        self.with(|fields| fields.position = None)
    }

    /// Creates the error for a feature that is not supported.
    pub fn unsupported(what: impl fmt::Display) -> Self {
        Self::new(sqlstate::FEATURE_NOT_SUPPORTED, format!("{what} is not supported"))
    }

    /// Adds a detail.
    #[must_use]
    pub fn detail(mut self, detail: impl Into<String>) -> Self {
        self.detail = Some(detail.into());
        self
    }

    /// Adds a line to CONTEXT.
    #[must_use]
    pub fn context(mut self, line: &str) -> Self {
        let inner = self.context.take();
        self.context = Some(inner.map_or_else(|| line.to_owned(), |inner| inner + "\n" + line));
        self
    }

    /// Adds a hint.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Adds a position in the statement, unless the error has one. A position of 0 means none, as for PostgreSQL's
    /// `errposition`.
    #[must_use]
    pub fn at(mut self, position: u32) -> Self {
        if position != 0 {
            self.position.get_or_insert(position);
        }
        self
    }

    /// Adds the violated constraint and its table.
    #[must_use]
    pub fn constraint(mut self, table: &str, constraint: &str) -> Self {
        self.table = Some(table.to_owned());
        self.constraint = Some(constraint.to_owned());
        self
    }

    /// Adds the table and the column.
    #[must_use]
    pub fn column(mut self, table: &str, column: &str) -> Self {
        self.table = Some(table.to_owned());
        self.column = Some(column.to_owned());
        self
    }
}
