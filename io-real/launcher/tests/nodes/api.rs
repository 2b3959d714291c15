//! Runs a statement through each call of the API port, and rolls it back. The node has no passwords.
//!
//! The messages have only the necessary fields of `database.proto`. The crate with the generated ones links the core.

use base64::prelude::{BASE64_STANDARD, Engine};
use prost::Message;
use serde_json::{Value, json};
use shardforge_launcher::{LONG_LIMIT, http};
use tokio::runtime::{Builder, Runtime};
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

/// The last statement of each batch. Its error rolls the batch back.
const FAILING: &str = "select 1 / 0";

/// The name of a call, and a function that returns the error of a statement.
pub(crate) type Call = (&'static str, fn(&Caller, &str) -> Result<(), String>);

pub(crate) const CALLS: [Call; 5] = [
    ("HTTP", Caller::http_batch),
    ("gRPC", Caller::grpc_batch),
    ("Neon", Caller::neon_batch),
    ("a stream of HTTP", Caller::http_stream),
    ("a stream of gRPC", Caller::grpc_stream),
];

pub(crate) struct Caller {
    address: String,
    role: String,
    database: String,
    channel: Channel,
    runtime: Runtime,
}

impl Caller {
    pub(crate) fn new(address: &str, role: &str, database: &str) -> Self {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let channel = runtime.block_on(endpoint.timeout(LONG_LIMIT).connect()).unwrap();
        Self {
            address: address.into(),
            role: role.into(),
            database: database.into(),
            channel,
            runtime,
        }
    }

    fn http_batch(&self, sql: &str) -> Result<(), String> {
        let statements = [sql, FAILING].map(|sql| json!({"sql": sql}));
        let batch = json!({"statements": statements, "options": {"database": self.database}});
        first_result(self.call("batch", &batch))
    }

    fn grpc_batch(&self, sql: &str) -> Result<(), String> {
        let statements = [sql, FAILING].map(|sql| Statement { sql: sql.into() }).into();
        let options = Some(Options { database: self.database.clone(), ..Options::default() });
        first_result(self.grpc::<()>("ExecuteBatch", Batch { statements, options }))
    }

    fn neon_batch(&self, sql: &str) -> Result<(), String> {
        let url = format!("postgresql://{}:x@host/{}", self.role, self.database);
        let headers = format!("neon-connection-string: {url}\r\ncontent-type: text/plain\r\n");
        let queries = [sql, FAILING].map(|sql| json!({"query": sql, "params": []}));
        first_result(self.post("/sql", &headers, &json!({"queries": queries})))
    }

    fn http_stream(&self, sql: &str) -> Result<(), String> {
        self.in_transaction(|id| {
            let last =
                self.call("stream", &json!({"sql": sql, "options": {"transaction_id": id}}))?;
            last.get("error").map_or(Ok(()), |error| Err(error.to_string()))
        })
    }

    fn grpc_stream(&self, sql: &str) -> Result<(), String> {
        self.in_transaction(|id| {
            let options = Some(Options { transaction_id: id.into(), ..Options::default() });
            let query = Query { sql: sql.into(), options, streaming_response: true };
            let last: QueryResponse = self.grpc("ExecuteQuery", query)?;
            last.error.map_or(Ok(()), |error| Err(error.code))
        })
    }

    fn in_transaction<T>(&self, run: impl FnOnce(&str) -> T) -> T {
        let begun =
            self.call("transactions", &json!({"options": {"database": self.database}})).unwrap();
        let id = begun["transaction_id"].as_str().unwrap();
        let result = run(id);
        self.call(&format!("transactions/{id}/rollback"), &json!({})).unwrap();
        result
    }

    fn login(&self) -> String {
        format!("Basic {}", BASE64_STANDARD.encode(format!("{}:", self.role)))
    }

    fn call(&self, path: &str, body: &Value) -> Result<Value, String> {
        let headers =
            format!("authorization: {}\r\ncontent-type: application/json\r\n", self.login());
        self.post(&format!("/v1/{path}"), &headers, body)
    }

    /// Returns the last message of the response.
    fn post(&self, path: &str, headers: &str, body: &Value) -> Result<Value, String> {
        let response =
            http(&self.address, &format!("POST {path}"), headers, &body.to_string()).unwrap();
        let last = response.lines().rfind(|line| line.starts_with('{')).expect(&response);
        if response.starts_with("HTTP/1.1 200") {
            Ok(last.parse().unwrap())
        } else {
            Err(last.into())
        }
    }

    /// Returns the last message of the response.
    fn grpc<T: Message + Default + 'static>(
        &self,
        method: &str,
        message: impl Message + 'static,
    ) -> Result<T, String> {
        let path = format!("/shardforge.v1.DatabaseService/{method}").parse().unwrap();
        let mut request = tonic::Request::new(message);
        request.metadata_mut().insert("authorization", self.login().parse().unwrap());
        let call = async {
            let mut client = Grpc::new(self.channel.clone());
            let mut last = None;
            client.ready().await.unwrap();
            let mut response =
                client.server_streaming(request, path, ProstCodec::default()).await?;
            while let Some(message) = response.get_mut().message().await? {
                last = Some(message);
            }
            Ok(last.expect("a response has a message"))
        };
        self.runtime.block_on(call).map_err(|status: tonic::Status| status.message().into())
    }
}

/// Returns the result of the statement before [`FAILING`].
fn first_result<T: std::fmt::Debug>(batch: Result<T, String>) -> Result<(), String> {
    let error = batch.unwrap_err();
    if error.contains("22012") { Ok(()) } else { Err(error) }
}

#[derive(Message)]
struct Batch {
    #[prost(message, repeated, tag = "2")]
    statements: Vec<Statement>,
    #[prost(message, tag = "3")]
    options: Option<Options>,
}

#[derive(Message)]
struct Statement {
    #[prost(string, tag = "1")]
    sql: String,
}

#[derive(Message)]
struct Options {
    #[prost(string, tag = "1")]
    transaction_id: String,
    #[prost(string, tag = "3")]
    database: String,
}

#[derive(Message)]
struct Query {
    #[prost(string, tag = "2")]
    sql: String,
    #[prost(message, tag = "4")]
    options: Option<Options>,
    #[prost(bool, tag = "5")]
    streaming_response: bool,
}

#[derive(Message)]
struct QueryResponse {
    #[prost(message, tag = "2")]
    error: Option<Error>,
}

#[derive(Message)]
struct Error {
    #[prost(string, tag = "1")]
    code: String,
}
