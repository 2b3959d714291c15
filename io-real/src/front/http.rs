//! HTTP server for `/metrics`, `/healthz` (the process runs) and `/readyz` (the node accepts SQL).

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use prometheus_client::registry::Registry;
use tokio::sync::watch;

use crate::ports::{AnyStream, ByteStream, Listener};
use crate::strangers::{Port, Strangers};
use crate::stream::Examined;
use crate::{metrics, repeated};

/// Time for the one request of a connection and for its response.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const BUFFER_BYTES_MAX: usize = 64 << 10;

#[derive(Clone)]
struct Shown {
    registry: Arc<Registry>,
    serving: watch::Receiver<bool>,
}

/// Serves until `stop` completes.
pub async fn serve<L: Listener>(
    mut listener: L,
    strangers: Strangers,
    registry: Registry,
    serving: watch::Receiver<bool>,
    stop: impl Future<Output = ()> + Send + 'static,
) {
    let shown = Shown { registry: Arc::new(registry), serving };
    let router = Router::new()
        .route("/metrics", get(show_metrics))
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(show_readiness))
        .with_state(shown);
    let mut stop = std::pin::pin!(stop);
    loop {
        let accepted = tokio::select! {
            biased;
            () = &mut stop => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok(stream) => {
                let visit = strangers.enter(Port::Metrics, &stream.peer_name());
                let exchange = answer(Examined::metered(stream, &visit), router.clone());
                visit.runs_in(tokio::spawn(exchange).abort_handle());
            }
            Err(error) => {
                repeated::warn("cannot accept on the HTTP port", "", error);
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn answer(stream: AnyStream, router: Router) {
    let mut builder = Builder::new(TokioExecutor::new()).http1_only();
    builder.http1().keep_alive(false).max_buf_size(BUFFER_BYTES_MAX);
    let served = builder.serve_connection(TokioIo::new(stream), TowerToHyperService::new(router));
    // A failure concerns only this client.
    let _ = tokio::time::timeout(EXCHANGE_TIMEOUT, served).await;
}

async fn show_metrics(State(shown): State<Shown>, headers: HeaderMap) -> impl IntoResponse {
    if !headers
        .get(header::ACCEPT)
        .is_some_and(|kinds| kinds.to_str().is_ok_and(|kinds| kinds.contains("openmetrics")))
    {
        return (
            [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")],
            metrics::older_text(&shown.registry),
        );
    }
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, kind)], metrics::text(&shown.registry))
}

async fn show_readiness(State(shown): State<Shown>) -> impl IntoResponse {
    if *shown.serving.borrow() {
        (StatusCode::OK, "ready\n")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "not ready: see `shardforge status`\n")
    }
}
