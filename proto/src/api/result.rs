//! Converts the results of the core to messages.

use shardforge_core::api::message::{ApiEvent, ApiResult};
use shardforge_core::sql::protocol::DataRows;
use shardforge_core::value::types::DataType;

use crate::v1::stream_query_response::Result as Item;
use crate::v1::value::Kind;
use crate::v1::{self, query_response};

/// Which values are not sent in PostgreSQL's text form.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ValueStyle {
    /// Booleans, integers, floats and bytes.
    Typed,
    /// Those that JavaScript reads exactly: booleans, integers of up to 32 bits, and finite floats.
    Json,
    /// None.
    Text,
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let (pairs, _) = text.strip_prefix("\\x")?.as_bytes().as_chunks::<2>();
    let digit = |byte: u8| char::from(byte).to_digit(16);
    pairs.iter().map(|[high, low]| u8::try_from(digit(*high)? << 4 | digit(*low)?).ok()).collect()
}

fn value(bytes: Option<&[u8]>, ty: Option<&DataType>, style: ValueStyle) -> v1::Value {
    let Some(text) = bytes.map(String::from_utf8_lossy) else {
        return v1::Value { kind: Some(Kind::IsNull(true)) };
    };
    let is_typed = style == ValueStyle::Typed;
    let kind = match ty.filter(|_| style != ValueStyle::Text) {
        Some(DataType::Bool) => Some(Kind::BoolValue(text == "t")),
        Some(DataType::Int2 | DataType::Int4) => text.parse().ok().map(Kind::IntValue),
        Some(DataType::Int8) if is_typed => text.parse().ok().map(Kind::IntValue),
        Some(DataType::Float4 | DataType::Float8) => text
            .parse::<f64>()
            .ok()
            .filter(|number| is_typed || number.is_finite())
            .map(Kind::DoubleValue),
        Some(DataType::Bytea) if is_typed => {
            from_hex(&text).map(|bytes| Kind::BytesValue(bytes.into()))
        }
        _ => None, // has the text form
    };
    v1::Value { kind: Some(kind.unwrap_or_else(|| Kind::TextValue(text.into_owned()))) }
}

/// Returns the values of each row. `None` is NULL.
pub fn fields(rows: &DataRows) -> impl Iterator<Item = impl Iterator<Item = Option<&[u8]>>> {
    [&0].into_iter().chain(&rows.ends).zip(&rows.ends).map(|(start, end)| {
        let mut rest = rows.bytes.get(*start as usize + 2..*end as usize).unwrap_or_default();
        std::iter::from_fn(move || {
            let length;
            (length, rest) = rest.split_first_chunk()?;
            Some(
                usize::try_from(i32::from_be_bytes(*length))
                    .ok()
                    .and_then(|length| rest.split_off(..length)),
            )
        })
    })
}

/// Converts one result.
pub fn result_set(
    ApiResult { columns, rows, tag, notices }: ApiResult,
    style: ValueStyle,
) -> v1::ResultSet {
    let types: Vec<_> =
        columns.iter().map(|column| DataType::from_oid(column.type_oid, -1)).collect();
    let rows = rows.iter().flat_map(fields).map(|row| v1::Row {
        values: row.zip(&types).map(|(bytes, ty)| value(bytes, ty.as_ref(), style)).collect(),
    });
    let columns = columns.into_iter().zip(&types).map(|(column, ty)| v1::Column {
        name: column.name,
        type_oid: column.type_oid,
        type_name: ty.as_ref().map(|ty| ty.name().to_string()).unwrap_or_default(),
    });
    let notices = notices.into_iter().map(|(severity, notice)| v1::Error {
        severity: format!("{severity:?}").to_uppercase(),
        ..notice.into()
    });
    v1::ResultSet {
        columns: columns.collect(),
        rows: rows.collect(),
        command: tag
            .trim_end_matches(|character: char| character == ' ' || character.is_ascii_digit())
            .to_owned(),
        row_count: tag.rsplit_once(' ').and_then(|(_, count)| count.parse().ok()),
        notices: notices.collect(),
    }
}

/// Converts the results of a call.
pub fn result_sets(results: Vec<ApiResult>, style: ValueStyle) -> Vec<v1::ResultSet> {
    results.into_iter().map(|result| result_set(result, style)).collect()
}

/// Converts an event of a call with one statement.
pub fn stream_item(event: ApiEvent, style: ValueStyle) -> v1::StreamQueryResponse {
    let is_last = matches!(event, ApiEvent::Answer(_));
    let (item, cursor) = match event {
        ApiEvent::Part(part) => (Item::Data(result_set(part, style)), String::new()),
        ApiEvent::Progress(time, rows) => (
            Item::Progress(v1::Progress { elapsed_ms: time.as_millis() as u64, rows }),
            String::new(),
        ),
        ApiEvent::Wanted(_, columns) => (
            Item::Data(result_set(ApiResult { columns, ..ApiResult::default() }, style)),
            String::new(),
        ),
        ApiEvent::Answer(Ok(mut answer)) => {
            (Item::Data(result_set(answer.results.pop().unwrap_or_default(), style)), answer.id)
        }
        ApiEvent::Answer(Err(error)) => (Item::Error(error.into()), String::new()),
    };
    v1::StreamQueryResponse { result: Some(item), has_more: !is_last || !cursor.is_empty(), cursor }
}

impl From<v1::StreamQueryResponse> for v1::QueryResponse {
    fn from(v1::StreamQueryResponse { result, has_more, cursor }: v1::StreamQueryResponse) -> Self {
        let result = result.map(|item| match item {
            Item::Data(data) => query_response::Result::Data(data),
            Item::Error(error) => query_response::Result::Error(error),
            Item::Progress(progress) => query_response::Result::Progress(progress),
        });
        Self { result, has_more, cursor }
    }
}
