//! Accepts the connections of the API port, with or without TLS, and ends those that only use up resources.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::Request;
use bytes::Bytes;
use futures_util::FutureExt;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use shardforge_core::auth::origin::ClientOrigin;
use shardforge_core::auth::token::Credential;
use shardforge_proto::bulk::MAGIC;
use tokio::io::AsyncReadExt;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, interval, sleep, timeout};

use super::gateway::{Caller, Gateway};
use super::hangup::WatchedStream;
use super::link::{Backlog, Link};
use super::{bulk, grpc, guard, history, http};
use crate::config::is_loopback;
use crate::front::{TLS_RECORD, WaitBudget};
use crate::ports::{AnyStream, ByteStream, Listener};
use crate::repeated;
use crate::security::Fallible;
use crate::security::tls::Verified;
use crate::strangers::Port;
use crate::stream::Examined;

/// Simultaneous calls of one connection.
const STREAMS_MAX: u32 = 128;
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// A connection ends if its client takes no response for this time, or sends no request of HTTP/1.1.
pub(super) const STALL_MAX: Duration = Duration::from_secs(75);
const PING_EVERY: Duration = Duration::from_secs(30);
/// After the node has stopped, open connections get 57P01 for this time. A client that checks the health each second has moved on
/// by then, so none of its calls meets the end of a connection.
const FAREWELL: Duration = Duration::from_secs(2);
const POLL_EVERY: Duration = Duration::from_millis(50);

/// The connections with their tasks, the oldest one first.
type Connections = Vec<(Arc<Link>, JoinHandle<()>)>;

/// Serves until `end` is true and the last responses are sent.
pub(crate) async fn serve<L: Listener>(
    mut listener: L,
    gateway: Arc<Gateway>,
    mut end: watch::Receiver<bool>,
) {
    let routers = Arc::new([http::router(), grpc::router(&gateway)]);
    let recorder = tokio::spawn(history::record(Arc::clone(&gateway)));
    let mut open = Connections::new();
    let admission = &gateway.admission;
    let backlog = Backlog::new(admission.unsent_bytes_max);
    let mut wait_budget = WaitBudget::default();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = backlog.overflow.notified() => {
                disconnect_slow_readers(&mut open, admission.unsent_bytes_max);
                continue;
            }
            _ = end.wait_for(|end| *end) => break,
        };
        let Ok(stream) = accepted
            .inspect_err(|error| repeated::warn("cannot accept on the API port", "", error))
        else {
            sleep(POLL_EVERY).await;
            continue;
        };
        open.retain(|(_, task)| !task.is_finished());
        // Otherwise one role could keep all others out with idle connections.
        if admission.is_full(Port::Api, open.len())
            && let Some(oldest) =
                open.iter().position(|(link, _)| link.visit.is_over() && link.state().calls == 0)
        {
            open.remove(oldest).1.abort();
            // That connection frees its file descriptor.
            tokio::task::yield_now().await;
        }
        let running = || open.iter().filter(|(_, task)| !task.is_finished()).count();
        let visit =
            admission.enter(Port::Api, running, &stream.peer_name(), &mut wait_budget).await;
        let link = Link::new(Arc::clone(&backlog), Arc::clone(&visit));
        let served = connection(
            Examined::metered(stream, &visit),
            Arc::clone(&gateway),
            Arc::clone(&link),
            Arc::clone(&routers),
        );
        let running_visit = Arc::clone(&visit);
        let logged = served.map(move |ended| {
            running_visit.end(); // `open` keeps the link until the next connection
            ended.unwrap_or_else(|reason| log::debug!("API connection closed: {reason}"))
        });
        let task = tokio::spawn(logged);
        visit.runs_in(task.abort_handle());
        open.push((link, task));
    }
    drop(listener);
    recorder.abort();
    let until = Instant::now() + FAREWELL;
    while open.iter().any(|(_, task)| !task.is_finished()) && Instant::now() < until {
        sleep(POLL_EVERY).await;
    }
}

/// Ends connections until the unsent responses fit their limit. No error could replace a response, because its call has committed.
fn disconnect_slow_readers(open: &mut Connections, bytes_max: usize) {
    let mut unsent: usize = open.iter().map(|(link, _)| link.state().unsent_bytes).sum();
    while bytes_max < unsent
        && let Some(slowest) = (0..open.len()).max_by_key(|at| open[*at].0.burden())
    {
        let (link, task) = open.remove(slowest);
        let bytes = link.state().unsent_bytes;
        tracing::warn!(
            bytes,
            "an API client is disconnected, because it does not read its responses"
        );
        unsent = unsent.saturating_sub(bytes);
        task.abort();
    }
}

/// Returns the first byte of a stream, and the stream with that byte.
async fn peeked(mut stream: AnyStream) -> Fallible<(u8, AnyStream)> {
    let first = stream.read_u8().await?;
    let mut examined = Box::new(Examined::new(stream, None));
    examined.unread = Bytes::copy_from_slice(&[first]);
    Ok((first, examined))
}

/// Starts TLS if the client does, and reads the first byte within it. The core refuses a login without TLS where it is required.
async fn greet(
    stream: AnyStream,
    gateway: &Gateway,
) -> Fallible<((u8, AnyStream), ClientOrigin, Option<Verified>)> {
    let address = stream.peer_name();
    let (first, examined) = peeked(stream).await?;
    let mut origin =
        ClientOrigin { is_local: is_loopback(&address), address, ..ClientOrigin::default() };
    let Some(tls) = gateway.admission.tls.as_ref().filter(|_| first == TLS_RECORD) else {
        return Ok(((first, examined), origin, None));
    };
    let (stream, cipher, verified) = tls.accept_caller(examined).await?;
    origin.tls = Some(cipher);
    origin.identity = verified.as_ref().map(|verified| verified.identity.clone());
    Ok((peeked(stream).await?, origin, verified))
}

async fn connection(
    stream: AnyStream,
    gateway: Arc<Gateway>,
    link: Arc<Link>,
    routers: Arc<[Router; 2]>,
) -> Fallible<()> {
    let began = Instant::now();
    let login_timeout = gateway.admission.login_timeout;
    let ((first, stream), origin, verified) =
        timeout(login_timeout, greet(stream, &gateway)).await??;
    let caller = Caller {
        gateway,
        link: Arc::clone(&link),
        origin: Arc::new(origin),
        credential: Credential::None,
        timeout: None,
        trace_parent: None,
        memory: None,
    };

    // The first byte distinguishes the bulk protocol from HTTP and gRPC.
    if first == MAGIC[0] {
        return bulk::serve(caller, Box::new(Examined::new(stream, verified))).await;
    }

    // Serve HTTP/1 and HTTP/2. Each request passes the guard first.
    let service = tower::service_fn(move |request: Request<_>| {
        let request = request.map(Body::new);
        let charge = caller.link.charge(|| guard::request_bytes(&request));
        guard::handle(caller.clone(), Arc::clone(&routers), request, charge)
            .map(Ok::<_, Infallible>)
    });
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(STALL_MAX)
        .max_buf_size(4 * HEADER_BYTES_MAX as usize)
        .writev(true);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_EVERY)
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADER_BYTES_MAX);
    let stream = WatchedStream::new(stream);
    let service = TowerToHyperService::new(service);
    let mut served = pin!(builder.serve_connection(TokioIo::new(stream.clone()), service));

    // Check the connection every second. Close it if it stalls, has not logged in in time,
    // or its certificate is no longer valid.
    let mut checks = interval(Duration::from_secs(1));
    let mut closing = None::<Instant>;
    loop {
        tokio::select! {
            biased;
            ended = &mut served => return ended,
            () = stream.hangup(&link) => return Err("the client has left during a call".into()),
            _ = checks.tick() => {}
        }
        let is_late = link.is_stranger() && login_timeout <= began.elapsed();
        let is_stalled =
            link.state().stalled_since.is_some_and(|since| STALL_MAX <= since.elapsed());
        // A client may ignore GOAWAY.
        if is_stalled || closing.is_some_and(|since| is_late || STALL_MAX <= since.elapsed()) {
            return Err("the client is too slow".into());
        } else if closing.is_none()
            && (is_late || verified.as_ref().is_some_and(|verified| verified.check().is_err()))
        {
            served.as_mut().graceful_shutdown();
            closing = Some(Instant::now());
        }
    }
}
