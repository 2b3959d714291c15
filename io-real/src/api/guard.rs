//! What precedes each request of gRPC and HTTP: the checks against web pages, the credential, and the limits of the body.
//!
//! # Invariants
//!
//! - A caller without a login never makes the node keep or decode more than [`FREE_BYTES`] for a request.
//! - The memory of a larger request is reserved before it is read, decompressed or decoded.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, Request, Uri, Version};
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use futures_util::{TryStreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use percent_encoding::percent_decode_str;
use shardforge_core::auth::token::Credential;
use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::trace::TraceParent;
use shardforge_proto::api::encoding::{Compression, Encoding};
use shardforge_proto::api::error::{invalid, status, too_large};
use shardforge_proto::api::footprint::{self, COPIES};
use tower::ServiceExt;

use super::gateway::Caller;
use super::link::{Charge, Link};
use super::{cookie, http};

/// A larger body is only read after a login.
pub(super) const FREE_BYTES: usize = 16 << 10;
/// The memory of a request's task and stream, and that of a header without its text.
const REQUEST_BYTES: usize = 16 << 10;
const HEADER_BYTES: usize = 128;
/// The flag of compression and the length, before a message of gRPC.
const GRPC_HEAD_BYTES: usize = 5;
const REFLECTION_PATH: &str = "/grpc.reflection.";
const HEALTH_WATCH_PATH: &str = "/grpc.health.v1.Health/Watch";
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// Neon's driver sends the role, its password and the database in this header.
pub(super) const NEON_URL: &str = "neon-connection-string";

/// Returns a header. Empty if it is missing or not ASCII.
pub(super) fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Returns the host and port that the client has called. HTTP/2 has them in the URL.
pub(super) fn host(head: &Parts) -> &str {
    head.uri.authority().map_or_else(|| header(&head.headers, "host"), Authority::as_str)
}

pub(super) fn unescaped(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

fn is_grpc(head: &Parts) -> bool {
    header(&head.headers, "content-type").starts_with("application/grpc")
}

/// Returns the memory of a request without its body. HTTP/2 compresses headers, so the received bytes do not cover them.
pub(super) fn request_bytes(request: &Request<Body>) -> usize {
    let headers = request.headers().iter();
    let sizes =
        headers.map(|(name, value)| HEADER_BYTES + name.as_str().len() + COPIES * value.len());
    REQUEST_BYTES + sizes.sum::<usize>()
}

/// Answers a request with the router of HTTP or that of gRPC. `charge` lasts until the end of the response.
pub(super) async fn handle(
    mut caller: Caller,
    routers: Arc<[Router; 2]>,
    request: Request<Body>,
    charge: Option<Charge>,
) -> Response {
    let (mut head, body) = request.into_parts();
    let link = Arc::clone(&caller.link);
    let is_grpc = is_grpc(&head);

    // `page` is the origin of the request if the settings allow that origin.
    let page = head
        .headers
        .get("origin")
        .filter(|page| {
            caller.gateway.settings.origins.iter().any(|allowed_origin| allowed_origin == *page)
        })
        .cloned();
    let path = head.uri.path();

    // Streams of reflection and health need a permit of the connection.
    let is_open_stream = path.starts_with(REFLECTION_PATH) || path == HEALTH_WATCH_PATH;
    let permit = is_open_stream.then(|| link.begin_open_stream()).transpose();
    let admitted = match &permit {
        Ok(_) => admit(&mut caller, &head, page.is_some(), body).await,
        Err(error) => Err(error.clone()),
    };

    // Route an admitted request. A refusal has the form of the request's protocol.
    let mut response = match admitted {
        Ok(_) if head.method == Method::OPTIONS && page.is_some() => preflight(&head.headers),
        Ok(body) => {
            head.extensions.insert(caller);
            routers[usize::from(is_grpc)]
                .clone()
                .oneshot(Request::from_parts(head, body))
                .await
                .into_response()
        }
        Err(error) if is_grpc => status(error).into_http(),
        Err(error) => http::refusal(&head, error),
    };

    // Add the headers for browsers.
    if let Some(page) = page {
        response.headers_mut().insert("access-control-allow-origin", page);
    }
    if !is_grpc {
        response.headers_mut().insert("cache-control", HeaderValue::from_static("no-store"));
        response
            .headers_mut()
            .insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    }
    response.map(|body| counted(body, link, (permit.ok(), charge)))
}

/// Counts a body as unsent. It holds `permit` until its end.
fn counted(body: Body, link: Arc<Link>, permit: impl Send + 'static) -> Body {
    if body.is_end_stream() {
        return body; // an error of gRPC must end with its headers
    }
    let frames = BodyStream::new(body).map_ok(move |frame| {
        let _until_the_end = &permit;
        let frames = match frame.into_data() {
            Ok(bytes) => link.pieces(bytes).into_iter().map(Frame::data).collect(),
            Err(trailers) => vec![trailers],
        };
        stream::iter(frames.into_iter().map(Ok::<_, axum::Error>))
    });
    Body::new(StreamBody::new(frames.try_flatten()))
}

fn preflight(headers: &HeaderMap) -> Response {
    let wanted = header(headers, "access-control-request-headers");
    [
        ("access-control-allow-methods", "GET, POST, DELETE"),
        ("access-control-allow-headers", wanted),
        ("access-control-max-age", "600"),
    ]
    .into_response()
}

async fn admit(
    caller: &mut Caller,
    head: &Parts,
    is_listed: bool,
    body: Body,
) -> Result<Body, SqlError> {
    let denied = |what: &str, key: &str| {
        Err(SqlError::new(
            sqlstate::INSUFFICIENT_PRIVILEGE,
            format!("the {what} of the request is not in network.{key}"),
        ))
    };
    // Any web page can send requests to a loopback address, or point its own name at one.
    if head.headers.contains_key("origin") && !is_listed && !is_own_page(caller, head) {
        return denied("origin", "api_origins");
    } else if !caller.origin.has_tls()
        && head.version != Version::HTTP_2
        && !is_own_host(caller, header(&head.headers, "host"))
    {
        return denied("host", "api_hosts");
    } else if caller.link.is_congested() {
        return Err(SqlError::new(
            sqlstate::OUT_OF_MEMORY,
            "too many responses of this connection are unread",
        ));
    }
    caller.credential = credential(head).ok_or_else(malformed_credentials)?;
    caller.trace_parent = TraceParent::parse(header(&head.headers, "traceparent"));
    caller.timeout = deadline(header(&head.headers, "grpc-timeout"));
    // Reflection is the only call with a stream of requests. Its service limits their size. A load reads its body after the login.
    if head.uri.path().starts_with(REFLECTION_PATH) || head.uri.path() == http::LOAD_PATH {
        return Ok(body);
    }
    let read = tokio::time::timeout(BODY_TIMEOUT, read(caller, body)).await;
    let bytes = read.unwrap_or_else(|_| Err(invalid("the request has not arrived in time")))?;
    if is_grpc(head)
        && let Some(message) = footprint::request_of_rpc(head.uri.path())
    {
        return measured_frame(caller, head, message, bytes).await.map(Body::from);
    }
    Ok(bytes.into())
}

/// Reserves the memory for the message of an RPC. Returns its frame without compression.
async fn measured_frame(
    caller: &mut Caller,
    head: &Parts,
    message: &str,
    mut frame: Vec<u8>,
) -> Result<Vec<u8>, SqlError> {
    // The library would decode further messages too.
    let (&[flag, ..], payload) = frame
        .split_first_chunk::<GRPC_HEAD_BYTES>()
        .filter(|([_, length @ ..], payload)| u32::from_be_bytes(*length) as usize == payload.len())
        .ok_or_else(|| invalid("the call needs exactly one message"))?;
    if flag != 0 {
        if header(&head.headers, "grpc-encoding") != Compression::Gzip.name() {
            return Ok(frame); // the library refuses it, and names the encodings that it accepts
        }
        let plain = caller.expand(Compression::Gzip, payload).await?;
        frame = [&[0][..], &(plain.len() as u32).to_be_bytes(), &plain].concat();
    }
    caller
        .reserve(footprint::measure(Encoding::Protobuf, message, &frame[GRPC_HEAD_BYTES..])?)
        .await?;
    Ok(frame)
}

/// Whether the request is from a page of this port, which is the console. Without TLS here, a proxy may have ended it.
fn is_own_page(caller: &Caller, head: &Parts) -> bool {
    header(&head.headers, "origin").split_once("://").is_some_and(|(scheme, authority)| {
        (scheme == "https" || scheme == "http" && !caller.origin.has_tls())
            && authority.eq_ignore_ascii_case(host(head))
            && (caller.origin.has_tls() || is_own_host(caller, authority))
    })
}

fn is_own_host(caller: &Caller, host: &str) -> bool {
    let Ok(authority) = host.parse::<Authority>() else { return false };
    let name = authority.host().trim_matches(['[', ']']);
    let listed = &caller.gateway.settings.hosts;
    name.parse::<IpAddr>().is_ok()
        || name == "localhost"
        || listed.iter().any(|listed_host| listed_host.eq_ignore_ascii_case(name))
}

pub(super) fn malformed_credentials() -> SqlError {
    SqlError::new(sqlstate::INVALID_AUTHORIZATION, "the credentials are malformed")
        .hint("Use Basic or Bearer.")
}

/// Parses the value of the header `Authorization`.
pub(super) fn authorization(value: &str) -> Option<Credential> {
    let (scheme, text) = value.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(Credential::Token(text.trim().to_owned()));
    }
    let pair = BASE64_STANDARD
        .decode(text.trim())
        .ok()
        .filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let (user, password) = str::from_utf8(&pair).ok()?.split_once(':')?;
    Some(Credential::Password(user.to_owned(), password.to_owned()))
}

/// Returns `None` if a header is malformed.
fn credential(head: &Parts) -> Option<Credential> {
    let headers = &head.headers;
    if let Some(value) = headers.get("authorization") {
        return authorization(value.to_str().ok()?);
    } else if headers.contains_key(cookie::KEY_HEADER) {
        return cookie::token(head).map(Credential::Token);
    }
    let Some(url) = headers.get(NEON_URL) else { return Some(Credential::None) };
    let url = Uri::try_from(url.as_bytes()).ok()?;
    let (pair, _) = url.authority()?.as_str().rsplit_once('@')?;
    let (user, password) = pair.split_once(':').unwrap_or((pair, ""));
    Some(Credential::Password(unescaped(user), unescaped(password)))
}

/// Parses `grpc-timeout`: a number and a letter for its unit.
fn deadline(text: &str) -> Option<Duration> {
    let units = [
        ('n', 1),
        ('u', 1_000),
        ('m', 1_000_000),
        ('S', 1_000_000_000),
        ('M', 60_000_000_000),
        ('H', 3_600_000_000_000),
    ];
    units.into_iter().find_map(|(unit, ns)| {
        Duration::from_nanos(ns).checked_mul(text.strip_suffix(unit)?.parse().ok()?)
    })
}

async fn read(caller: &mut Caller, mut body: Body) -> Result<Vec<u8>, SqlError> {
    let bytes_max = caller.gateway.admission.message_bytes_max;
    // Before its first login, a connection counts in the budget of strangers.
    let is_uncounted = caller.link.visit.is_over() && !body.is_end_stream();
    let permit = is_uncounted.then(|| Arc::clone(&caller.gateway.free_bodies).try_acquire_owned());
    if matches!(permit, Some(Err(_))) {
        caller.reserve(REQUEST_BYTES + COPIES * FREE_BYTES).await?;
    }
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(|_| invalid("the request is incomplete"))?.into_data() else {
            continue;
        };
        if bytes_max < bytes.len() + data.len() {
            return Err(too_large(bytes_max));
        }
        caller.reserve(COPIES * (bytes.len() + data.len())).await?;
        bytes.extend_from_slice(&data);
    }
    Ok(bytes)
}
