//! Checks requests, and converts them to calls of the core. Each function fails with 08P01 or 54000.

use std::time::Duration;

use bytes::Bytes;
use shardforge_core::api::message::{ApiCall, ApiStatement, CallOptions, Ending};
use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::limit;

use super::error::invalid;
use crate::v1::parameter::Kind;
use crate::v1::{self, Parameter};

/// Statements and sets of parameters in one call.
pub(super) const EXECUTIONS_MAX: usize = 100_000;
/// Parameters in one call. Each takes far more memory than its bytes in the request.
pub(super) const VALUES_MAX: usize = 500_000;

/// A call with its options.
pub type Checked = Result<(ApiCall, CallOptions), SqlError>;

/// PostgreSQL's protocol cannot carry a zero byte in a text, so sessions do not expect one.
pub(crate) fn text(text: String) -> Result<String, SqlError> {
    if text.contains('\0') { Err(invalid("a text contains a zero byte")) } else { Ok(text) }
}

fn parameter(Parameter { kind }: Parameter) -> Option<Bytes> {
    let text = match kind? {
        Kind::IsNull(_) => return None,
        Kind::BoolValue(value) => value.to_string(),
        Kind::IntValue(value) => value.to_string(),
        Kind::DoubleValue(value) if value == 0.0 || (1e-9..1e19).contains(&value.abs()) => {
            value.to_string()
        }
        Kind::DoubleValue(value) => format!("{value:e}"),
        Kind::TextValue(value) => value,
        Kind::BytesValue(value) => {
            let digits = value
                .iter()
                .flat_map(|byte| [byte >> 4, byte & 15])
                .map(|at| b"0123456789abcdef"[usize::from(at)]);
            return Some(b"\\x".iter().copied().chain(digits).collect());
        }
    };
    Some(text.into())
}

pub(crate) fn statement(
    v1::Statement { sql, parameters, parameter_sets: mut sets }: v1::Statement,
) -> Result<ApiStatement, SqlError> {
    if sets.is_empty() {
        sets.push(v1::ParameterSet { parameters });
    } else if !parameters.is_empty() {
        return Err(invalid("a statement has both parameters and parameter_sets"));
    }
    if sql.is_empty() {
        return Err(invalid("the field sql is empty"));
    } else if sets.iter().any(|set| limit::PARAMETERS_MAX < set.parameters.len()) {
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "too many parameters"));
    }
    let sets = sets.into_iter().map(|set| set.parameters.into_iter().map(parameter).collect());
    Ok(ApiStatement { sql: text(sql)?, parameter_sets: sets.collect() })
}

/// Converts the statements of one call.
pub fn statements(all: Vec<v1::Statement>) -> Result<Vec<ApiStatement>, SqlError> {
    if EXECUTIONS_MAX < all.iter().map(|one| one.parameter_sets.len().max(1)).sum() {
        let message = format!("a call can run at most {EXECUTIONS_MAX} statements");
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let sets = all.iter().flat_map(|one| &one.parameter_sets).map(|set| &set.parameters);
    if VALUES_MAX < sets.chain(all.iter().map(|one| &one.parameters)).map(Vec::len).sum() {
        let message = format!("a call can have at most {VALUES_MAX} parameters");
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    all.into_iter().map(statement).collect()
}

/// Converts the options of a call.
pub fn options(
    options: Option<v1::QueryOptions>,
    query_id: String,
) -> Result<CallOptions, SqlError> {
    let v1::QueryOptions { transaction_id, timeout_ms, database, isolation, read_only, settings } =
        options.unwrap_or_default();
    let mut settings = Vec::from_iter(settings);
    settings.extend(
        (!isolation.is_empty()).then(|| ("default_transaction_isolation".to_owned(), isolation)),
    );
    settings
        .extend(read_only.then(|| ("default_transaction_read_only".to_owned(), "on".to_owned())));
    let bytes: usize =
        settings.iter().map(|(name, value)| name.len() + value.len() + 2).sum::<usize>()
            + database.len();
    if limit::STARTUP_BYTES_MAX < bytes + query_id.len() + transaction_id.len() {
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "the options are too long"));
    } else if 0 < bytes && !transaction_id.is_empty() {
        return Err(invalid(
            "the database, modes and settings of a transaction are chosen when it begins",
        ));
    }
    let settings = settings.into_iter().map(|(name, value)| Ok((text(name)?, text(value)?)));
    Ok(CallOptions {
        transaction: transaction_id,
        database: text(database)?,
        settings: settings.collect::<Result<_, SqlError>>()?,
        query_id,
        trace_parent: None,
        timeout: (timeout_ms != 0).then(|| Duration::from_millis(timeout_ms.into())),
    })
}

/// Converts the options of a call that begins a transaction.
pub fn new_transaction(given: Option<v1::QueryOptions>) -> Result<CallOptions, SqlError> {
    let options =
        Some(options(given, String::new())?).filter(|options| options.transaction.is_empty());
    options.ok_or_else(|| invalid("this call begins a transaction, so it takes no transaction_id"))
}

/// Converts one statement.
pub fn query(request: v1::QueryRequest) -> Checked {
    let v1::QueryRequest { query_id, sql, parameters, options: given, streaming_response } =
        request;
    let one = statement(v1::Statement { sql, parameters, parameter_sets: Vec::new() })?;
    let call = if streaming_response { ApiCall::Stream(one, 0) } else { ApiCall::Run(vec![one]) };
    Ok((call, options(given, query_id)?))
}

/// Converts a batch.
pub fn batch(request: v1::BatchRequest) -> Checked {
    Ok((ApiCall::Run(statements(request.statements)?), options(request.options, request.query_id)?))
}

/// Converts the request for a page.
pub fn page(request: v1::StreamQueryRequest) -> Checked {
    let v1::StreamQueryRequest {
        query_id,
        sql,
        parameters,
        options: given,
        max_rows,
        cursor,
        close,
    } = request;
    let call = match (cursor.is_empty(), sql.is_empty() && parameters.is_empty(), close) {
        (true, _, false) => ApiCall::Stream(
            statement(v1::Statement { sql, parameters, parameter_sets: Vec::new() })?,
            max_rows,
        ),
        (false, true, false) => ApiCall::Fetch(text(cursor)?, max_rows),
        (false, true, true) => ApiCall::Close(text(cursor)?),
        _ => return Err(invalid("the request needs either a statement or a cursor")),
    };
    Ok((call, options(given, query_id)?))
}

/// Converts the end of an open transaction.
pub fn end(transaction: String, ending: Ending) -> Checked {
    let ending = match ending {
        Ending::Prepare(name) if name.is_empty() => {
            return Err(invalid("the field prepared_name is empty"));
        }
        Ending::Prepare(name) => Ending::Prepare(text(name)?),
        other => other,
    };
    Ok((ApiCall::End(ending), CallOptions { transaction, ..CallOptions::default() }))
}

/// Converts the commit or rollback of an open or a prepared transaction.
pub fn finish(request: v1::CommitRequest, commits: bool) -> Checked {
    let v1::CommitRequest { transaction_id, prepared_name, database } = request;
    let (ending, start) = if commits {
        (Ending::Commit, "COMMIT PREPARED")
    } else {
        (Ending::Rollback, "ROLLBACK PREPARED")
    };
    match (transaction_id.is_empty(), prepared_name.is_empty()) {
        (false, true) => end(transaction_id, ending),
        (true, false) => {
            let call = ApiCall::Run(vec![ApiStatement::with_literal(start, &text(prepared_name)?)]);
            Ok((call, new_transaction(Some(v1::QueryOptions { database, ..Default::default() }))?))
        }
        _ => Err(invalid("the request needs either a transaction_id or a prepared_name")),
    }
}

/// Converts a change of the schema.
pub fn migration(request: v1::UpdateSchemaRequest) -> Checked {
    let all = statements(
        request
            .statements
            .into_iter()
            .map(|sql| v1::Statement { sql, ..Default::default() })
            .collect(),
    )?;
    let call = match request.expected_catalog_version.as_str() {
        "" => ApiCall::Run(all),
        version => ApiCall::Migrate(
            all,
            version.parse().map_err(|_| invalid("this is no catalog version"))?,
        ),
    };
    Ok((call, new_transaction(request.options)?))
}
