//! The bodies of `POST /sql`, which Neon's serverless driver sends. All values have PostgreSQL's text form.

use serde::{Deserialize, Serialize};
use shardforge_core::api::message::{ApiResult, ApiStatement};
use shardforge_core::base::error::SqlError;

use super::error::invalid;
use super::request;
use super::result::{ValueStyle, result_set};
use crate::v1;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Query {
    query: String,
    params: Vec<v1::Parameter>,
    queries: Option<Vec<Query>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Field {
    name: String,
    #[serde(rename = "dataTypeID")]
    type_oid: u32,
    #[serde(rename = "tableID")]
    table_oid: u32,
    #[serde(rename = "columnID")]
    column: i16,
    data_type_size: i16,
    data_type_modifier: i32,
    format: &'static str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Answer {
    command: String,
    row_count: Option<u64>,
    fields: Vec<Field>,
    rows: Vec<v1::Row>,
    row_as_array: bool,
}

#[derive(Serialize)]
struct Answers {
    results: Vec<Answer>,
}

/// Returns the statements of a request, and whether it is a batch.
///
/// # Errors
///
/// 08P01 if it is malformed; 54000 if it has too many statements or parameters.
pub fn decode(body: &[u8]) -> Result<(Vec<ApiStatement>, bool), SqlError> {
    let mut request: Query = serde_json::from_slice(body)
        .map_err(|error| invalid(format!("invalid request: {error}")))?;
    let is_batch = request.queries.is_some();
    let all = request.queries.take().unwrap_or_else(|| vec![request]).into_iter();
    let all = all.map(|one| v1::Statement {
        sql: one.query,
        parameters: one.params,
        parameter_sets: Vec::new(),
    });
    Ok((request::statements(all.collect())?, is_batch))
}

fn answer(result: ApiResult) -> Answer {
    let fields = result.columns.iter().map(|column| Field {
        name: column.name.clone(),
        type_oid: column.type_oid,
        table_oid: column.table_oid,
        column: column.column,
        data_type_size: column.type_len,
        data_type_modifier: column.type_modifier,
        format: "text",
    });
    let fields = fields.collect();
    let v1::ResultSet { command, row_count, rows, .. } = result_set(result, ValueStyle::Text);
    let command = command.split(' ').next().unwrap_or_default().to_owned();
    Answer { command, row_count, fields, rows, row_as_array: true }
}

/// Returns the body of a response.
pub fn encode(results: Vec<ApiResult>, is_batch: bool) -> Vec<u8> {
    let results = Vec::from_iter(results.into_iter().map(answer));
    let encoded = if is_batch {
        serde_json::to_vec(&Answers { results })
    } else {
        serde_json::to_vec(&results.first())
    };
    encoded.unwrap_or_default()
}
