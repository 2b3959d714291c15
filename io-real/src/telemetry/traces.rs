//! Sends traced statements to an OpenTelemetry collector, as OTLP in JSON over HTTP.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use reqwest::Url;
use serde_json::{Value, json};
use shardforge_core::base::time::Mono;
use shardforge_core::sql::context::telemetry::StatementRecord;
use tokio::sync::mpsc;

use crate::front::scram::random;
use crate::security::Fallible;

const QUEUED_MAX: usize = 2_048;
const BATCH_MAX: usize = 128;
const PAUSE: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(5);
const OTLP_PATH: &str = "/v1/traces";
const OTLP_PORT: u16 = 4_318;

/// The queue of the exporter. Each statement has the time of its end.
pub struct TraceExporter {
    queue: mpsc::Sender<(StatementRecord, Mono)>,
    lost: Counter,
}

/// Returns where to send traces. Jaeger's path for Thrift is replaced by its port and path for OTLP.
fn target(endpoint: &str) -> Fallible<Url> {
    let mut url = Url::parse(endpoint)
        .ok()
        .filter(|url| url.scheme().starts_with("http"))
        .ok_or("it is not a URL of HTTP")?;
    if url.path() == "/api/traces" {
        url.set_port(Some(OTLP_PORT)).map_err(|()| "it has no host")?;
        tracing::warn!(
            "monitoring.opentelemetry_endpoint is not OTLP, but Thrift for Jaeger: traces go to its port {OTLP_PORT}"
        );
    } else if url.path() != "/" {
        return Ok(url);
    }
    url.set_path(OTLP_PATH);
    Ok(url)
}

impl TraceExporter {
    /// Starts the thread. `lost` counts the statements that the collector has not accepted.
    ///
    /// # Errors
    ///
    /// If the endpoint is malformed, or the thread cannot be created.
    pub fn start(endpoint: &str, node: u32, lost: Counter) -> Fallible<Self> {
        // This fails if a provider is installed already.
        let _ = shardforge_client::crypto_provider().install_default();
        let url = target(endpoint)?;
        let client = reqwest::Client::builder().timeout(TIMEOUT);
        // The machine need not have any authorities then.
        let client =
            if url.scheme() == "http" { client.tls_certs_only([]) } else { client }.build()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let resource = attributes([
            ("service.name", json!("shardforge")),
            ("service.instance.id", json!(format!("n{node}"))),
        ]);
        let (queue, mut records) = mpsc::channel(QUEUED_MAX);
        let failed = lost.clone();
        let export = async move {
            let mut batch = Vec::new();
            let mut is_down = false;
            while let count @ 1.. = records.recv_many(&mut batch, BATCH_MAX).await {
                let scope = json!({ "scope": { "name": "shardforge" }, "spans": Value::from_iter(batch.drain(..).flat_map(|(record, ended)| spans(record, ended))) });
                let body = json!({ "resourceSpans": [{ "resource": { "attributes": resource }, "scopeSpans": [scope] }] });
                let sent = client
                    .post(url.clone())
                    .header("content-type", "application/json")
                    .body(body.to_string())
                    .send()
                    .await;
                let error = sent
                    .and_then(reqwest::Response::error_for_status)
                    .err()
                    .map(|error| error.without_url().to_string());
                failed.inc_by(if error.is_some() { count as u64 } else { 0 });
                if !std::mem::replace(&mut is_down, error.is_some()) && is_down {
                    tracing::warn!(error, "the collector does not take traces");
                }
                if count < BATCH_MAX {
                    tokio::time::sleep(PAUSE).await;
                }
            }
        };
        std::thread::Builder::new()
            .name("traces".into())
            .spawn(move || runtime.block_on(export))?;
        Ok(Self { queue, lost })
    }

    /// Queues a statement if it is traced.
    pub fn send(&self, record: &StatementRecord, ended: Mono) {
        if record.trace.is_some() && self.queue.try_send((record.clone(), ended)).is_err() {
            self.lost.inc();
        }
    }
}

/// Leaves out those that are null.
fn attributes<const N: usize>(pairs: [(&str, Value); N]) -> Value {
    let pairs = pairs.into_iter().filter(|(_, value)| !value.is_null());
    Value::from_iter(pairs.map(|(key, value)| json!({ "key": key, "value": { if value.is_number() { "intValue" } else { "stringValue" }: value } })))
}

fn new_id() -> String {
    let mut bytes = [0; 8];
    random(&mut bytes);
    format!("{:016x}", u64::from_be_bytes(bytes))
}

/// Returns the span of a statement, followed by those of its steps.
fn spans(record: StatementRecord, ended: Mono) -> Vec<Value> {
    const KINDS: [u8; 3] = [1, 2, 3];
    let [internal, server, client] = KINDS;
    let (parent, steps) = record.trace.unwrap_or_default();

    // Continue the client's trace, or begin a new one.
    let trace =
        parent.map_or_else(|| new_id() + &new_id(), |parent| format!("{:032x}", parent.trace));
    let span = |name: &str, kind: u8, parent: &Value, times: [Mono; 2], attributes: Value| {
        let [start, end] = times.map(|at| {
            (record.began.wall.0 as u128 * 1_000 + at.since(record.began.mono).as_nanos())
                .to_string()
        });
        json!({
            "traceId": trace, "spanId": new_id(), "parentSpanId": parent, "name": name, "kind": kind,
            "startTimeUnixNano": start, "endTimeUnixNano": end, "attributes": attributes,
        })
    };

    // The span of the statement is named after its first word.
    let facts = attributes([
        ("db.system.name", json!("postgresql")),
        ("db.namespace", json!(record.database)),
        ("db.query.text", json!(record.query)),
        ("db.response.status_code", json!(record.state.map(|state| state.to_string()))),
        ("db.response.returned_rows", json!(record.rows)),
        ("user.name", json!(record.user)),
        ("shardforge.retries", json!(record.retries)),
    ]);
    let verb = record
        .query
        .split(|character: char| !character.is_alphabetic())
        .find(|word| !word.is_empty())
        .unwrap_or("statement");
    let parent = json!(parent.map(|parent| format!("{:016x}", parent.span)).unwrap_or_default());
    let mut all =
        vec![span(&verb.to_uppercase(), server, &parent, [record.began.mono, ended], facts)];
    all[0]["status"]["code"] = json!(if record.state.is_some() { 2 } else { 0 });

    // Each step is a child span. A step with a target shard has the kind "client".
    for step in steps {
        let (shard, leader) = step.target.unzip();
        let facts = [
            ("shardforge.shard", json!(shard.map(|shard| shard.0))),
            ("shardforge.leader", json!(leader.flatten().map(|leader| leader.to_string()))),
        ];
        all.push(span(
            step.name,
            if shard.is_some() { client } else { internal },
            &all[0]["spanId"],
            step.times,
            attributes(facts),
        ));
    }
    all
}
