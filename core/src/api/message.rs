//! The requests and events of the API. All of them can be sent to another thread.

use std::time::Duration;

use bytes::Bytes;

use super::bulk::{ApiLoad, RowFormat};
use shardforge_base::auth::origin::ClientOrigin;
use shardforge_base::auth::token::Credential;
use shardforge_base::error::{SqlError, SqlState};
use shardforge_base::identifier::escape_literal;
use shardforge_base::trace::TraceParent;
use shardforge_sql::protocol::{DataRows, FieldDescription, NoticeSeverity};

/// The id of a transaction or cursor has expired, or belongs to another role or node.
pub const UNKNOWN_ID: SqlState = SqlState::new("08003");

/// A call, and its caller.
#[derive(Clone, Debug)]
pub struct ApiRequest {
    /// The connection.
    pub origin: ClientOrigin,
    /// The password or token.
    pub credential: Credential,
    /// What to do.
    pub call: ApiCall,
    /// How to do it.
    pub options: CallOptions,
}

/// The options of a call. Those of the session apply only if the call opens one.
#[derive(Clone, Debug, Default)]
pub struct CallOptions {
    /// The id of the open transaction in which statements run. Empty for a transaction of their own.
    pub transaction: String,
    /// The database of the session. Empty for `postgres`.
    pub database: String,
    /// Settings of the session, such as `default_transaction_isolation`.
    pub settings: Vec<(String, String)>,
    /// The name under which the caller can cancel the call. May be empty.
    pub query_id: String,
    /// The caller's span.
    pub trace_parent: Option<TraceParent>,
    /// The call is cancelled after this time.
    pub timeout: Option<Duration>,
}

/// The kinds of calls.
#[derive(Clone, Debug)]
pub enum ApiCall {
    /// Returns a bearer token.
    Login,
    /// Checks that the caller may perform the operation of this name. The shell performs it then. Returns the OID of the role.
    Authorize(Clearance, &'static str),
    /// Runs statements in one transaction, and returns all results at once. Repeats its own transaction after a conflict.
    Run(Vec<ApiStatement>),
    /// As `Run`, but commits only into the catalog of this version. Fails with 55000 otherwise.
    Migrate(Vec<ApiStatement>, u64),
    /// As `Run`, for the node itself: without a login, as the superuser, and in a session that no limit, view or log counts.
    /// Without statements it only returns the version of the cached catalog. No decoder of a request may create it.
    Inspect(Vec<ApiStatement>),
    /// Sends the rows of a statement as events. After so many rows it returns a cursor; 0 is no limit.
    Stream(ApiStatement, u32),
    /// Sends all rows of a query as events, in this form.
    Export(ApiStatement, RowFormat),
    /// Inserts the rows that follow in `Input::ApiFed`, as COPY does.
    Load(ApiLoad),
    /// Continues a cursor as `Stream` does.
    Fetch(String, u32),
    /// Closes a cursor.
    Close(String),
    /// Returns the id of a new transaction.
    Begin,
    /// Ends the transaction of the options.
    End(Ending),
    /// Cancels the running calls of this role on this node that have a query id.
    Cancel(String),
}

/// What a role needs for an operation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Clearance {
    /// A login.
    Any,
    /// The right to open a session in some database.
    Connect,
    /// The privileges of `pg_monitor`.
    Monitor,
    /// It must be a superuser.
    Superuser,
}

/// The end of a transaction.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Ending {
    /// COMMIT.
    Commit,
    /// ROLLBACK.
    Rollback,
    /// PREPARE TRANSACTION with this name.
    Prepare(String),
}

/// One statement.
#[derive(Clone, Debug, Default)]
pub struct ApiStatement {
    /// Its text.
    pub sql: String,
    /// The values of `$1`, `$2`… in text form. The statement runs once for each set.
    pub parameter_sets: Vec<Vec<Option<Bytes>>>,
}

impl ApiStatement {
    /// Creates a statement without parameters.
    pub fn plain(sql: impl Into<String>) -> Self {
        Self { sql: sql.into(), parameter_sets: vec![Vec::new()] }
    }

    /// Creates a statement that ends with a string literal.
    pub fn with_literal(start: &str, text: &str) -> Self {
        Self::plain(format!("{start} {}", escape_literal(text)))
    }
}

/// The result of a statement, or a part of it.
#[derive(Clone, Debug, Default)]
pub struct ApiResult {
    /// The columns. Each part has them.
    pub columns: Vec<FieldDescription>,
    /// Rows, with values in the format of their column. A row of CSV is its line.
    pub rows: Vec<DataRows>,
    /// The command tag, such as `INSERT 0 1`. Only the last part has one.
    pub tag: String,
    /// The notices.
    pub notices: Vec<(NoticeSeverity, SqlError)>,
}

/// The answer to a successful call.
#[derive(Clone, Debug, Default)]
pub struct ApiAnswer {
    /// One result for each statement and set of parameters. A stream has its last part here.
    pub results: Vec<ApiResult>,
    /// The token, the role, the id of the new transaction, or the cursor for further rows. Empty if there is none.
    pub id: String,
    /// The version of the catalog before the call.
    pub catalog_version: u64,
}

/// An event of a call. The shell confirms each one before the answer with `Input::ApiDrained`.
#[derive(Clone, Debug)]
pub enum ApiEvent {
    /// Rows of a stream.
    Part(ApiResult),
    /// A stream has had no event for a second. Contains the time since its start, and its rows so far.
    Progress(Duration, u64),
    /// A load takes so many further pieces. Its first such event has the columns.
    Wanted(usize, Vec<FieldDescription>),
    /// The call has ended.
    Answer(Result<ApiAnswer, SqlError>),
}
