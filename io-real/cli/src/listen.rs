//! Opens the ports of a node, and announces their addresses.

use std::fs::File;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use shardforge_core::base::id::NodeId;
use shardforge_core::node::cells::has_network_thread;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle};

use crate::exit::Exit;
use crate::local::RunningNode;
use crate::start::Failure;
use shardforge_io_real::config::Settings;
use shardforge_io_real::logs;
use shardforge_io_real::peer::{Quic, Transport};
use shardforge_io_real::ports::Listener;
use shardforge_io_real::security::psql_line;
use shardforge_io_real::security::tls::Tls;
use shardforge_io_real::shell::Ports;

const API_ADDRESS: &str = "127.0.0.1:8432";

/// The bound addresses, for the line on stdout and for other nodes.
#[derive(Clone)]
pub(crate) struct Addresses {
    pub(crate) sql: String,
    pub(crate) peer: Option<String>,
    http: Option<String>,
    api: Option<SocketAddr>,
}

impl Addresses {
    pub(crate) fn of(ports: &Ports<TcpListener>, settings: &Settings) -> Self {
        let bound = |listener: &TcpListener| Listener::local_addr(listener).ok();
        let peer = ports.peer.as_ref().and_then(bound).map(|bound| {
            // Peers compare addresses as texts, so use the configured one. Only port 0 is replaced by the bound port.
            match &settings.peer_addr {
                Some(configured) if !configured.ends_with(":0") => configured.clone(),
                _ => bound,
            }
        });
        Self {
            sql: bound(&ports.sql).unwrap_or_else(|| settings.sql_addr.clone()),
            peer,
            api: ports.api.as_ref().and_then(|(listener, ..)| listener.local_addr().ok()),
            http: ports.http.as_ref().and_then(bound),
        }
    }

    /// Returns the API address for clients. If the port is open on all interfaces, it has the advertised host or that for peers.
    pub(crate) fn advertised_api(&self, settings: &Settings) -> String {
        let Some(bound) = self.api else { return String::new() };
        let named = match bound.ip().is_unspecified() {
            true => settings.advertise_addr.as_ref().or(self.peer.as_ref()),
            false => settings.api_addr.as_ref(),
        };
        let host = named.and_then(|address| address.rsplit_once(':'));
        host.map_or_else(|| bound.to_string(), |(host, _)| format!("{host}:{}", bound.port()))
    }

    /// Lists the addresses in the data directory until the result is dropped. A failure only causes a warning.
    pub(crate) fn publish(&self, settings: &Settings) -> Option<File> {
        let api = self.api.map(|api| api.to_string());
        let node = RunningNode::new(settings, &self.sql, api.as_deref(), self.peer.as_deref());
        let warn = |error: &io::Error| tracing::warn!(%error, "cannot list the addresses, so commands need --url");
        node.publish(&settings.data).inspect_err(warn).ok()
    }

    /// Returns the lines that show the user of a new node how to connect. `password` is the superuser's file.
    pub(crate) fn welcome(&self, data: &Path, password: &Path) -> String {
        let data = data.display();
        let password = password.display().to_string();
        let console = self.api.map(|api| format!("\n  console   http://{api}/console/"));
        format!(
            "\nThe password of the role postgres is in {password}. To connect:\n  shell     shardforge sql --data {data}\n  psql      {}{}\n",
            psql_line(&password, &self.sql),
            console.unwrap_or_default()
        )
    }

    /// Lets another thread print the line that announces the node on stdout, and then `welcome` on stderr.
    pub(crate) fn announce(&self, node: NodeId, welcome: Option<String>) {
        let off = || "off".to_owned();
        let line = format!(
            "shardforge ready sql={} http={} peer={} api={} node={} pid={}\n",
            self.sql,
            self.http.clone().unwrap_or_else(off),
            self.peer.clone().unwrap_or_else(off),
            self.api.map_or_else(off, |api| api.to_string()),
            node.machine_number(),
            std::process::id()
        );
        tokio::task::spawn_blocking(move || {
            logs::flush();
            let mut stdout = std::io::stdout().lock();
            // Ignore errors: stdout may be closed, and the node serves anyway.
            let _ = stdout.write_all(line.as_bytes()).and_then(|()| stdout.flush());
            welcome.iter().for_each(|lines| eprintln!("{lines}"));
        });
    }
}

fn refused(name: &str, address: &str, error: &io::Error) -> Failure {
    let flag = match name {
        "SQL" => "--sql-addr",
        "metrics" => "--http-addr",
        "the API" => "--api-addr",
        _ => "--peer-addr",
    };
    let reason = match error.kind() {
        io::ErrorKind::AddrInUse => "another program uses this port".to_owned(),
        io::ErrorKind::AddrNotAvailable => "this machine has no such address".to_owned(),
        io::ErrorKind::PermissionDenied => "only root may use this port".to_owned(),
        _ => error.to_string(), // such as an unknown host
    };
    let problem = format!("cannot listen on {address} for {name}, because {reason}");
    Failure(Exit::Error, format!("{problem}: choose another address with {flag}"))
}

/// Opens a port that may be turned off. A default address that is in use only causes a warning.
async fn optional(
    name: &str,
    address: Option<&str>,
    is_explicit: bool,
) -> Result<Option<TcpListener>, Failure> {
    let Some(address) = address.filter(|address| *address != "off") else { return Ok(None) };
    match TcpListener::bind(address).await {
        Ok(listener) => Ok(Some(listener)),
        Err(error) if is_explicit => Err(refused(name, address, &error)),
        Err(_) => {
            tracing::warn!(address, "the default port for {name} is in use, so it is off");
            Ok(None)
        }
    }
}

/// Opens the peer port's number on UDP, if the node has TLS. A port in use only causes a warning unless the node is
/// configured to send over QUIC.
pub(crate) fn bind_quic(
    ports: &Ports<TcpListener>,
    tls: Option<&Arc<Tls>>,
    network_thread: Option<&Handle>,
    settings: &Settings,
) -> Result<Option<Quic>, Failure> {
    let _runtime = network_thread.map(Handle::enter);
    let address = ports.peer.as_ref().and_then(|listener| listener.local_addr().ok());
    let (Some(address), Some(tls)) = (address, tls) else { return Ok(None) };
    match Quic::bind(address, Arc::clone(tls)) {
        Ok(quic) => Ok(Some(quic)),
        Err(error) if settings.peer_transport == Transport::Quic => {
            Err(refused("QUIC", &address.to_string(), &error))
        }
        Err(error) => {
            tracing::warn!(%address, %error, "cannot open the peer port on UDP, so QUIC is off");
            Ok(None)
        }
    }
}

/// Starts the thread for the peer port and the links, if the node has one.
pub(crate) fn network_thread(
    ports: &Ports<TcpListener>,
    settings: &Settings,
) -> Result<Option<Handle>, Failure> {
    let is_wanted = ports.peer.is_some() && has_network_thread(settings.cells.count);
    let started = is_wanted.then(|| runtime_thread("network")).transpose();
    started
        .map_err(|error| Failure(Exit::Error, format!("cannot start the network thread: {error}")))
}

/// Starts a thread with a runtime. It ends with the process.
fn runtime_thread(name: &str) -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    std::thread::Builder::new()
        .name(name.into())
        .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    Ok(handle)
}

pub(crate) async fn bind(settings: &Settings) -> Result<Ports<TcpListener>, Failure> {
    let probing = |listener| {
        shardforge_io_real::tcp::keep_alive(&listener, settings.keep_alive).map(|()| listener)
    };
    let sql = TcpListener::bind(&settings.sql_addr)
        .await
        .and_then(probing)
        .map_err(|error| refused("SQL", &settings.sql_addr, &error))?;
    let peer =
        optional("peers", settings.peer_bind.as_deref().or(settings.peer_addr.as_deref()), true)
            .await?;
    let http =
        optional("metrics", settings.http_addr.as_deref(), settings.http_addr_explicit).await?;
    let address = settings.api_addr.as_deref().unwrap_or(API_ADDRESS);
    let api = optional("the API", Some(address), settings.api_addr.is_some()).await?;
    let api =
        api.map(|listener| Ok((probing(listener)?, settings.api.clone(), runtime_thread("api")?)));
    Ok(Ports {
        sql,
        peer,
        http,
        api: api.transpose().map_err(|error| refused("the API", address, &error))?,
    })
}
