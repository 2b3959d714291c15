//! [`Network`] over TCP.

use rustix::net::sockopt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};

use crate::ports::{ByteStream, Listener, Network};
use crate::security::tls::Tls;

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
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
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
