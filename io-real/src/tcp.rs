//! [`Network`] over TCP.

use rustix::net::sockopt;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::ports::{ByteStream, Listener, Network};
use crate::security::tls::Tls;

/// After this time without an answer of the resolver, a connection uses the last one.
const LOOKUP_WAIT: Duration = Duration::from_millis(500);
const NAMES_MAX: usize = 1_024;
/// With its headers, a segment of this size fits into the 1,280 bytes that IPv6 demands of each link.
const SMALL_SEGMENT_BYTES: u32 = 1_200;

/// The last answer of the resolver for each name.
static LAST_ADDRESSES: Mutex<BTreeMap<String, Vec<SocketAddr>>> = Mutex::new(BTreeMap::new());

async fn lookup(name: String) -> io::Result<Vec<SocketAddr>> {
    Ok(tokio::net::lookup_host(name).await?.collect())
}

/// Returns the addresses of a name with a port. A lookup goes on after its caller has given up, so a later call has its result.
async fn resolve<F>(name: String, lookup: fn(String) -> F) -> io::Result<Vec<SocketAddr>>
where
    F: Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
{
    if let Ok(address) = name.parse() {
        return Ok(vec![address]);
    }
    let all = || LAST_ADDRESSES.lock().unwrap_or_else(PoisonError::into_inner);
    let last = all().get(&name).cloned();
    let answer = tokio::spawn(async move {
        let addresses = lookup(name.clone()).await?;
        let mut all = all();
        if NAMES_MAX <= all.len() {
            all.pop_first();
        }
        all.insert(name, addresses.clone());
        Ok(addresses)
    });
    let Some(last) = last else { return answer.await? };
    match tokio::time::timeout(LOOKUP_WAIT, answer).await {
        Ok(answered) => answered?,
        Err(_) => Ok(last),
    }
}

/// The handshake announces the size of the segments, so it limits both directions.
async fn connect_with_small_segments(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket2::SockRef::from(&socket).set_tcp_mss(SMALL_SEGMENT_BYTES)?;
    socket.set_nodelay(true)?;
    socket.connect(address).await
}

/// The operating system's TCP sockets.
#[derive(Clone, Default)]
pub struct Tcp(pub Option<Arc<Tls>>);

impl Network for Tcp {
    type Stream = TcpStream;
    type Listener = TcpListener;

    async fn listen(&self, address: &str) -> io::Result<TcpListener> {
        TcpListener::bind(address).await
    }

    async fn connect(&self, address: String) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(&resolve(address, lookup).await?[..]).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    async fn connect_with_small_packets(&self, address: String) -> io::Result<TcpStream> {
        let mut connected = Err(io::ErrorKind::AddrNotAvailable.into());
        for address in resolve(address, lookup).await? {
            connected = connect_with_small_segments(address).await;
            if connected.is_ok() {
                break;
            }
        }
        connected
    }

    fn tls(&self) -> Option<Arc<Tls>> {
        self.0.clone()
    }
}

impl Listener for TcpListener {
    type Stream = TcpStream;

    async fn accept(&mut self) -> io::Result<TcpStream> {
        let (stream, _) = TcpListener::accept(self).await?;
        // Each reply is sent with one write. Waiting for more data would only delay it.
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    fn detach(stream: TcpStream) -> io::Result<std::net::TcpStream> {
        stream.into_std()
    }

    fn local_addr(&self) -> io::Result<String> {
        TcpListener::local_addr(self).map(|address| address.to_string())
    }
}

impl ByteStream for TcpStream {
    fn peer_name(&self) -> String {
        self.peer_addr().map_or_else(|_| "unknown".into(), |address| address.to_string())
    }

    fn local_name(&self) -> Option<String> {
        self.local_addr().ok().map(|address| address.to_string())
    }

    fn is_reset(&self) -> bool {
        self.take_error().map_or(true, |error| error.is_some())
    }
}

/// Lets the connections of a listener probe their peers after this idle time. Zero leaves the probes off.
pub fn keep_alive(listener: &TcpListener, idle: Duration) -> io::Result<()> {
    if !idle.is_zero() {
        sockopt::set_socket_keepalive(listener, true)?;
        sockopt::set_tcp_keepidle(listener, idle)?;
        sockopt::set_tcp_keepintvl(listener, idle)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn slow_lookup(_: String) -> io::Result<Vec<SocketAddr>> {
        tokio::time::sleep(2 * LOOKUP_WAIT).await;
        Ok(vec![SocketAddr::from(([127, 0, 0, 9], 1))])
    }

    async fn silent_lookup(_: String) -> io::Result<Vec<SocketAddr>> {
        std::future::pending().await
    }

    #[tokio::test]
    async fn a_late_answer_of_the_resolver_serves_the_next_connection() {
        let name = || "slow.example:1".to_owned();
        assert!(tokio::time::timeout(Duration::ZERO, resolve(name(), slow_lookup)).await.is_err());
        tokio::time::sleep(3 * LOOKUP_WAIT).await;
        let addresses = resolve(name(), silent_lookup).await.unwrap();
        assert_eq!(addresses[0].to_string(), "127.0.0.9:1");
    }
}
