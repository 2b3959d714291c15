//! The login of a browser: a bearer token in two parts.
//!
//! A browser sends a cookie to all ports of a host, and a script can read what a page stores. So the cookie has the token XOR a random
//! key, and the page stores the key and sends it in a header. One part alone is no credential. Another page does not have the key, so
//! it cannot use the cookie.

use axum::http::HeaderMap;
use axum::http::request::Parts;
use axum::http::uri::Authority;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};

use super::guard::{header, host};
use crate::front::scram;

/// The header with the page's part.
pub(super) const KEY_HEADER: &str = "shardforge-session-key";

/// Returns the cookie's part of a token, and the key.
pub(super) fn split(token: &str) -> (String, String) {
    let mut key = vec![0; token.len()];
    scram::random(&mut key);
    let masked = xor(token.as_bytes(), &key);
    (BASE64_URL_SAFE_NO_PAD.encode(masked), BASE64_URL_SAFE_NO_PAD.encode(key))
}

/// Returns the token of a request. `None` if a part is missing or malformed.
pub(super) fn token(head: &Parts) -> Option<String> {
    let key = BASE64_URL_SAFE_NO_PAD.decode(header(&head.headers, KEY_HEADER)).ok()?;
    let masked = BASE64_URL_SAFE_NO_PAD.decode(value(&head.headers, &name(head))?).ok()?;
    String::from_utf8(xor(&masked, &key)).ok().filter(|_| masked.len() == key.len())
}

/// Returns the value of `Set-Cookie`. With 0 seconds it removes the cookie.
///
/// Without a path, the browser uses the folder of the request. That is `/v1`, after the prefix of a proxy if there is one.
pub(super) fn set(head: &Parts, has_tls: bool, value: &str, seconds: u32) -> String {
    let is_secure = has_tls || header(&head.headers, "origin").starts_with("https:");
    let secure = if is_secure { "; Secure" } else { "" };
    format!("{}={value}; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}", name(head))
}

/// The name has the port, so that the nodes of one host do not replace each other's cookies.
fn name(head: &Parts) -> String {
    let port = host(head).parse::<Authority>().ok().and_then(|authority| authority.port_u16());
    format!("shardforge_{}", port.unwrap_or(0))
}

/// HTTP/2 may send each cookie in a header of its own.
fn value<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let lines = headers.get_all("cookie").into_iter();
    let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let mut pairs = pairs.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='));
    pairs.find(|(cookie_name, _)| *cookie_name == name).map(|(_, value)| value)
}

fn xor(bytes: &[u8], key: &[u8]) -> Vec<u8> {
    bytes.iter().zip(key).map(|(byte, mask)| byte ^ mask).collect()
}
