//! The routes of the HTTP API.

use std::sync::LazyLock;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, MethodRouter, get, on};
use axum::{BoxError, Router};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use prost::{Message, Name};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use shardforge_core::api::message::{ApiCall, ApiEvent, Clearance, Ending};
use shardforge_core::base::error::SqlError;
use shardforge_core::node::admin::{GetLayout, GetStatus};
use shardforge_proto::api::encoding::{Compression, Encoding, preferred};
use shardforge_proto::api::error::{codes, invalid};
use shardforge_proto::api::request::{self, Checked};
use shardforge_proto::api::result::{result_set, result_sets, stream_item};
use shardforge_proto::api::{cluster, footprint, neon, openapi, schema, status};
use shardforge_proto::bulk::{self, ARROW_STREAM};
use shardforge_proto::v1;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::gateway::Caller;
use super::guard::{NEON_URL, header, unescaped};
use super::transfer::{self, Export};
use super::{console, cookie, history};

/// Only a larger response is compressed.
const PLAIN_BYTES_MAX: usize = 1_024;
/// The thread of the API encodes an item of a stream up to this size.
const SMALL_ITEM_BYTES_MAX: usize = 1 << 20;
const NEON_PATH: &str = "/sql";
const QUERY_PATH: &str = "/v1/query";
pub(super) const LOAD_PATH: &str = "/v1/load";
const MEDIA_TYPES: &str = "application/json, application/msgpack or application/protobuf";

/// Method, path and summary of the operations that have only JSON, and no message in `database.proto`.
const JSON_OPERATIONS: [[&str; 3]; 4] = [
    ["post", "session", "Logs a browser in: sets a cookie and returns its key"],
    ["delete", "session", "Removes the cookie"],
    ["get", "history", "Returns the rates and latencies of this node over time"],
    ["get", "slow-statements", "Returns the last slow statements of this node"],
];
/// The period of `/v1/history` without a parameter.
const HISTORY_SECONDS: u64 = 600;

static OPENAPI: LazyLock<String> = LazyLock::new(|| {
    let mut document: Value = serde_json::from_str(&openapi::document()).unwrap_or_default();
    let paths = &mut document["paths"];
    let failure = paths["/v1/login"]["post"]["responses"]["default"].clone();
    for [method, path, summary] in JSON_OPERATIONS {
        let content = json!({ "application/json": { "schema": { "type": "object" } } });
        paths[format!("/v1/{path}")][method] = json!({
            "summary": summary,
            "operationId": format!("{method}_{}", path.replace('-', "_")),
            "responses": { "200": { "description": "Success", "content": content }, "default": failure },
        });
    }
    let seconds = json!({ "type": "integer", "minimum": 1, "maximum": history::SECONDS_MAX });
    paths["/v1/history"]["get"]["parameters"] =
        json!([{ "in": "query", "name": "seconds", "schema": seconds }]);
    document.to_string()
});

/// An error, with its status if the SQLSTATE does not determine it.
struct Failure(Option<StatusCode>, SqlError);

impl From<SqlError> for Failure {
    fn from(error: SqlError) -> Self {
        Self(None, error)
    }
}

impl Failure {
    fn response(self, encoding: Encoding) -> Response {
        let code = self
            .0
            .or(StatusCode::from_u16(codes(&self.1).1).ok())
            .unwrap_or(StatusCode::BAD_REQUEST);
        // With Basic here, a browser would ask for a password, and then send it for any page.
        let challenge =
            (code == StatusCode::UNAUTHORIZED).then_some([("www-authenticate", "Bearer")]);
        let body = encoding.encode(&v1::Error::from(self.1), false);
        (code, challenge, [("content-type", encoding.media_type(false))], body).into_response()
    }
}

type Answer = Result<Response, Failure>;

/// Returns the response to a request that no route has seen.
pub(super) fn refusal(head: &Parts, error: SqlError) -> Response {
    Failure::from(error).response(wanted(&head.headers).unwrap_or(Encoding::Json))
}

fn sent(headers: &HeaderMap) -> Option<Encoding> {
    preferred(header(headers, "content-type"), Encoding::named)
}

/// Returns the encoding of the response. The default is that of the request.
fn wanted(headers: &HeaderMap) -> Option<Encoding> {
    let any = |name: &str| {
        matches!(name, "" | "*/*" | "application/*")
            .then(|| sent(headers).unwrap_or(Encoding::Json))
    };
    preferred(header(headers, "accept"), |name| Encoding::named(name).or_else(|| any(name)))
}

/// Whether the rows of a query are wanted as an Arrow stream.
fn wants_arrow(url: &Uri, headers: &HeaderMap) -> bool {
    let is_arrow = |name: &str| {
        (name == ARROW_STREAM).then_some(true).or(Encoding::named(name).map(|_| false))
    };
    url.path() == QUERY_PATH && preferred(header(headers, "accept"), is_arrow) == Some(true)
}

/// Returns the pairs of the query of a URL.
fn query_pairs(url: &Uri) -> impl Iterator<Item = (&str, String)> {
    let pairs = url.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (name, unescaped(&value.replace('+', " "))))
}

/// A request whose body is read and decompressed.
struct Exchange {
    caller: Caller,
    head: Parts,
    body: Bytes,
    /// Of the response.
    encoding: Encoding,
}

impl Exchange {
    async fn read(request: Request, encoding: Encoding) -> Result<Self, Failure> {
        let (mut head, body) = request.into_parts();
        let mut caller: Caller =
            head.extensions.remove().ok_or_else(|| invalid("the request has no caller"))?;
        let bytes_max = caller.gateway.admission.message_bytes_max;
        let mut body = to_bytes(body, bytes_max).await.map_err(invalid)?;
        let coding = header(&head.headers, "content-encoding");
        if !matches!(coding, "" | "identity") {
            let unknown = || {
                Failure(
                    Some(StatusCode::UNSUPPORTED_MEDIA_TYPE),
                    invalid("Content-Encoding must be gzip or lz4"),
                )
            };
            body = caller.expand(Compression::named(coding).ok_or_else(unknown)?, &body).await?;
        }
        Ok(Self { caller, head, body, encoding })
    }

    async fn message<T: Name + DeserializeOwned + Default>(&mut self) -> Result<T, Failure> {
        let unknown = || {
            Failure(
                Some(StatusCode::UNSUPPORTED_MEDIA_TYPE),
                invalid(format!("Content-Type must be {MEDIA_TYPES}")),
            )
        };
        let encoding = sent(&self.head.headers)
            .or(self.body.is_empty().then_some(Encoding::Json))
            .ok_or_else(unknown)?;
        self.caller.reserve(footprint::measure(encoding, T::NAME, &self.body)?).await?;
        Ok(encoding.decode(std::mem::take(&mut self.body))?)
    }

    /// Returns the id in a path such as `/v1/queries/{id}`.
    fn id(&self) -> String {
        unescaped(self.head.uri.path().split('/').nth(3).unwrap_or_default())
    }

    fn reply<T: Message + Serialize>(&self, message: &T) -> Answer {
        Ok(self.send(self.encoding, self.encoding.encode(message, false)))
    }

    fn reply_json(&self, value: &Value) -> Response {
        self.send(Encoding::Json, value.to_string().into_bytes())
    }

    /// Returns a response that also sets the cookie of a browser's login.
    fn with_cookie(&self, body: &Value, value: &str, seconds: u32) -> Response {
        let cookie = cookie::set(&self.head, self.caller.origin.has_tls(), value, seconds);
        ([("set-cookie", cookie)], self.reply_json(body)).into_response()
    }

    fn send(&self, encoding: Encoding, body: Vec<u8>) -> Response {
        let level =
            self.caller.gateway.settings.compression.filter(|_| PLAIN_BYTES_MAX < body.len());
        let compressed = level.and_then(|level| {
            let compression =
                preferred(header(&self.head.headers, "accept-encoding"), Compression::named)?;
            Some(([("content-encoding", compression.name())], compression.compress(&body, level)?))
        });
        let mut response =
            compressed.map_or_else(|| body.into_response(), IntoResponse::into_response);
        response
            .headers_mut()
            .insert("content-type", HeaderValue::from_static(encoding.media_type(false)));
        response
    }

    /// An error before the first event has its own status. A later one is the last message.
    async fn stream(self, checked: Checked) -> Answer {
        let mut events = self.caller.start(checked)?;
        let encoding = self.encoding;
        let first = match events.next().await {
            Some(ApiEvent::Answer(Err(error))) => return Err(error.into()),
            first => first,
        };
        let encode = move |event| encode_item(encoding, stream_item(event, encoding.style()));
        let body = Body::from_stream(stream::iter(first).chain(events).then(encode));
        Ok(([("content-type", encoding.media_type(true))], body).into_response())
    }

    /// Performs a call without a result.
    async fn confirm(self, checked: Checked) -> Answer {
        self.caller.call(checked).await?;
        self.reply(&v1::CommitResponse {})
    }
}

/// Encodes an item of a stream. JSON can make a row six times as long, so another thread encodes the large items, one at a time.
async fn encode_item(
    encoding: Encoding,
    item: v1::StreamQueryResponse,
) -> Result<Vec<u8>, BoxError> {
    static TURN: Semaphore = Semaphore::const_new(1);
    if item.encoded_len() <= SMALL_ITEM_BYTES_MAX {
        return Ok(encoding.encode(&item, true));
    }
    let turn = TURN.acquire().await?;
    let encode = move || {
        let _turn = turn;
        encoding.encode(&item, true)
    };
    Ok(tokio::task::spawn_blocking(encode).await?)
}

fn route<F: Future<Output = Answer> + Send + 'static>(
    method: MethodFilter,
    handler: fn(Exchange) -> F,
) -> MethodRouter {
    on(method, move |request: Request| async move {
        let of_errors = || wants_arrow(request.uri(), request.headers()).then_some(Encoding::Json);
        let Some(encoding) = wanted(request.headers()).or_else(of_errors) else {
            return plain_failure(
                StatusCode::NOT_ACCEPTABLE,
                &format!("Accept must allow {MEDIA_TYPES}"),
            );
        };
        let answer = async { handler(Exchange::read(request, encoding).await?).await };
        answer.await.unwrap_or_else(|failure| failure.response(encoding))
    })
}

fn plain_failure(code: StatusCode, message: &str) -> Response {
    Failure(Some(code), invalid(message)).response(Encoding::Json)
}

pub(super) fn router() -> Router {
    let post = MethodFilter::POST;
    let read = MethodFilter::GET;
    Router::new()
        .merge(console::router())
        .route(
            "/v1/login",
            route(post, |exchange| async move { exchange.reply(&exchange.caller.log_in().await?) }),
        )
        .route("/v1/session", route(post, open_session))
        .route("/v1/session", route(MethodFilter::DELETE, close_session))
        .route(QUERY_PATH, route(post, query))
        .route(
            LOAD_PATH,
            on(post, |request: Request| async move {
                let encoding = wanted(request.headers()).unwrap_or(Encoding::Json);
                load(request, encoding).await.unwrap_or_else(|failure| failure.response(encoding))
            }),
        )
        .route("/v1/stream", route(post, page))
        .route("/v1/batch", route(post, batch))
        .route("/v1/transactions", route(post, begin))
        .route(
            "/v1/transactions/{id}/commit",
            route(post, |exchange| end(exchange, Ending::Commit)),
        )
        .route(
            "/v1/transactions/{id}/rollback",
            route(post, |exchange| end(exchange, Ending::Rollback)),
        )
        .route("/v1/transactions/{id}/prepare", route(post, prepare))
        .route("/v1/queries/{id}", route(MethodFilter::DELETE, cancel))
        .route("/v1/status", route(read, status))
        .route("/v1/history", route(read, points))
        .route("/v1/slow-statements", route(read, slow_statements))
        .route("/v1/topology", route(read, topology))
        .route("/v1/shards", route(read, shards))
        .route("/v1/schema", route(read, tables))
        .route(
            "/v1/openapi.json",
            get(|| async { ([("content-type", "application/json")], OPENAPI.as_str()) }),
        )
        .route(NEON_PATH, route(post, neon_query))
        .fallback(|| async {
            plain_failure(StatusCode::NOT_FOUND, "no such path: /v1/openapi.json lists them")
        })
        .method_not_allowed_fallback(|| async {
            plain_failure(StatusCode::METHOD_NOT_ALLOWED, "this path has another method")
        })
}

async fn open_session(exchange: Exchange) -> Answer {
    let v1::LoginResponse { token, expires_in_seconds } = exchange.caller.log_in().await?;
    let (value, key) = cookie::split(&token);
    let body = json!({ "session_key": key, "expires_in_seconds": expires_in_seconds });
    Ok(exchange.with_cookie(&body, &value, expires_in_seconds))
}

async fn close_session(exchange: Exchange) -> Answer {
    Ok(exchange.with_cookie(&json!({}), "", 0))
}

async fn query(mut exchange: Exchange) -> Answer {
    let request: v1::QueryRequest = exchange.message().await?;
    if wants_arrow(&exchange.head.uri, &exchange.head.headers) {
        return export(exchange.caller, request).await;
    } else if request.streaming_response {
        return exchange.stream(request::query(request)).await;
    }
    let result = exchange.caller.call(request::query(request)).await?.results.pop();
    exchange.reply(&result_set(result.unwrap_or_default(), exchange.encoding.style()))
}

/// An error before the first rows has its own status. A later one resets the stream, because Arrow's readers accept a cut one.
async fn export(caller: Caller, query: v1::QueryRequest) -> Answer {
    let v1::QueryRequest { query_id, sql, parameters, options, streaming_response: _ } = query;
    let request = v1::BulkRequest { query_id, sql, parameters, options, ..Default::default() };
    let export = Export::start(&caller, bulk::call(request)?)?;
    let parts = stream::try_unfold(export, |mut export| async move {
        export.next().await.map(|bytes| bytes.map(|bytes| (bytes, export)))
    });
    let mut parts = parts.try_filter(|bytes| std::future::ready(!bytes.is_empty())).boxed();
    let first = parts.try_next().await?;
    let parts = stream::iter(first.map(Ok)).chain(parts).map_err(|error| error.to_string());
    Ok(([("content-type", ARROW_STREAM)], Body::from_stream(parts)).into_response())
}

/// The end of the body takes the place of the final frame. A cut body is an error of its stream.
async fn load(request: Request, encoding: Encoding) -> Answer {
    let (mut head, body) = request.into_parts();
    let caller: Caller =
        head.extensions.remove().ok_or_else(|| invalid("the request has no caller"))?;
    let memory = caller.identify().await?;

    // The body must be an Arrow stream or CSV, without compression.
    let is_csv =
        |name: &str| [ARROW_STREAM, "text/csv"].contains(&name).then_some(name != ARROW_STREAM);
    let is_plain = matches!(header(&head.headers, "content-encoding"), "" | "identity");
    let Some(csv) = preferred(header(&head.headers, "content-type"), is_csv).filter(|_| is_plain)
    else {
        let error = invalid(format!(
            "Content-Type must be {ARROW_STREAM} or text/csv, without compression"
        ));
        return Err(Failure(Some(StatusCode::UNSUPPORTED_MEDIA_TYPE), error));
    };

    // Build the request of the load from the parameters of the URL.
    let mut wanted = v1::BulkRequest { csv, ..Default::default() };
    for (name, value) in query_pairs(&head.uri) {
        match name {
            "table" => wanted.table = value,
            "columns" => wanted.columns = value.split(',').map(str::to_owned).collect(),
            "query_id" => wanted.query_id = value,
            "database" => wanted.options.get_or_insert_default().database = value,
            "transaction_id" => wanted.options.get_or_insert_default().transaction_id = value,
            _ => {
                return Err(invalid(
                    "the parameters are table, columns, database, transaction_id and query_id",
                )
                .into());
            }
        }
    }
    let (ApiCall::Load(load), options) = bulk::call(wanted)? else {
        return Err(invalid("the parameter table is missing").into());
    };

    // Stream the body into the table, and return the result.
    let upload = body.into_data_stream().map_err(|_| invalid("the request is incomplete"));
    let result = transfer::load(&caller, memory, load, options, upload.boxed()).await?;
    let body = encoding.encode(&result_set(result, encoding.style()), false);
    Ok(([("content-type", encoding.media_type(false))], body).into_response())
}

async fn page(mut exchange: Exchange) -> Answer {
    let checked = request::page(exchange.message().await?);
    exchange.stream(checked).await
}

async fn batch(mut exchange: Exchange) -> Answer {
    let checked = request::batch(exchange.message().await?);
    let results =
        result_sets(exchange.caller.call(checked).await?.results, exchange.encoding.style());
    exchange.reply(&v1::BatchResponse { results })
}

async fn begin(mut exchange: Exchange) -> Answer {
    let request = exchange.message().await?;
    exchange.reply(&exchange.caller.begin(request, exchange.encoding.style()).await?)
}

async fn end(exchange: Exchange, ending: Ending) -> Answer {
    let checked = request::end(exchange.id(), ending);
    exchange.confirm(checked).await
}

async fn prepare(mut exchange: Exchange) -> Answer {
    let v1::PrepareRequest { transaction_id, prepared_name } = exchange.message().await?;
    if !transaction_id.is_empty() && transaction_id != exchange.id() {
        return Err(invalid("the path names another transaction than the body").into());
    }
    end(exchange, Ending::Prepare(prepared_name)).await
}

async fn cancel(exchange: Exchange) -> Answer {
    let call = ApiCall::Cancel(exchange.id());
    exchange.confirm(Ok((call, Default::default()))).await
}

async fn status(exchange: Exchange) -> Answer {
    exchange.reply(&status::to_wire(exchange.caller.operate(GetStatus).await?, true))
}

async fn points(exchange: Exchange) -> Answer {
    exchange.caller.ask(ApiCall::Authorize(Clearance::Monitor, "GetHistory")).await?;
    let mut seconds = HISTORY_SECONDS;
    for (name, value) in query_pairs(&exchange.head.uri) {
        let is_valid =
            |seconds: &u64| name == "seconds" && (1..=history::SECONDS_MAX).contains(seconds);
        seconds = value.parse().ok().filter(is_valid).ok_or_else(|| {
            invalid(format!("the only parameter is seconds, from 1 to {}", history::SECONDS_MAX))
        })?;
    }
    let history = &exchange.caller.gateway.history;
    Ok(exchange.reply_json(&history.points(Duration::from_secs(seconds), Instant::now())))
}

async fn slow_statements(exchange: Exchange) -> Answer {
    exchange.caller.ask(ApiCall::Authorize(Clearance::Monitor, "GetSlowStatements")).await?;
    Ok(exchange.reply_json(&exchange.caller.gateway.history.slow_statements()))
}

async fn topology(exchange: Exchange) -> Answer {
    exchange.reply(&cluster::topology(&*exchange.caller.operate(GetLayout).await?))
}

async fn shards(exchange: Exchange) -> Answer {
    exchange.reply(&cluster::shard_map(&*exchange.caller.operate(GetLayout).await?))
}

async fn tables(exchange: Exchange) -> Answer {
    let mut request = v1::SchemaRequest::default();
    for (name, value) in query_pairs(&exchange.head.uri) {
        match name {
            "database" => request.database = value,
            "schema" => request.schema = value,
            "table" => request.table = value,
            _ => return Err(invalid("the parameters are database, schema and table").into()),
        }
    }
    exchange.reply(&schema::response(&exchange.caller.call(schema::call(request)).await?))
}

/// The host in the driver's URL is not used.
async fn neon_query(mut exchange: Exchange) -> Answer {
    exchange.caller.reserve(footprint::measure(Encoding::Json, "", &exchange.body)?).await?;
    let (statements, is_batch) = neon::decode(&exchange.body)?;
    let headers = &exchange.head.headers;
    let url: Uri = header(headers, NEON_URL)
        .parse()
        .map_err(|_| invalid("the header Neon-Connection-String must be a URL"))?;
    let settings =
        query_pairs(&url).filter(|(name, _)| matches!(*name, "application_name" | "options"));
    let modes = [
        ("neon-batch-read-only", "default_transaction_read_only"),
        ("neon-batch-deferrable", "default_transaction_deferrable"),
    ];
    let modes = modes.map(|(name, setting)| (setting, header(headers, name).to_owned()));
    let options = v1::QueryOptions {
        database: unescaped(url.path().trim_start_matches('/')),
        // Such as `RepeatableRead`.
        isolation: header(headers, "neon-batch-isolation-level")
            .replace("Read", " Read ")
            .trim()
            .to_lowercase(),
        settings: settings
            .chain(modes)
            .filter(|(_, value)| !value.is_empty())
            .map(|(name, value)| (name.to_owned(), value))
            .collect(),
        ..Default::default()
    };
    match exchange
        .caller
        .call(Ok((ApiCall::Run(statements), request::new_transaction(Some(options))?)))
        .await
    {
        Ok(answer) => Ok(exchange.send(Encoding::Json, neon::encode(answer.results, is_batch))),
        // With another status the driver drops the fields of the error.
        Err(error) => Err(Failure(Some(StatusCode::BAD_REQUEST), error)),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use shardforge_core::base::error::sqlstate;

    use super::*;

    #[test]
    fn only_a_small_item_is_encoded_on_the_thread_of_the_api() {
        let item = |bytes| {
            let error = SqlError::new(sqlstate::INTERNAL_ERROR, "x".repeat(bytes));
            stream_item(ApiEvent::Answer(Err(error)), Encoding::Protobuf.style())
        };
        let runtime =
            tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        let _entered = runtime.enter();
        let (gate, closed) = std::sync::mpsc::channel::<()>();
        runtime.spawn_blocking(move || closed.recv());
        assert!(encode_item(Encoding::Protobuf, item(100)).now_or_never().is_some());
        let mut large = Box::pin(encode_item(Encoding::Protobuf, item(2 * SMALL_ITEM_BYTES_MAX)));
        assert!(large.as_mut().now_or_never().is_none());
        drop(gate);
        assert!(2 * SMALL_ITEM_BYTES_MAX < runtime.block_on(large).unwrap().len());
    }
}
