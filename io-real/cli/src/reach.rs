//! The flags with which all commands find a node: `--url`, or else the data directory of a node on this machine.
//!
//! `docs/reference/shell.md` describes the order of the sources.
//!
//! # Invariants
//!
//! - The stored password is used only for the node of its data directory, or with `--data` for a loopback address.
//! - No port is guessed. Another cluster may listen there.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use shardforge_client::Operator;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode};

use crate::endpoint::{Endpoint, Trust};
use crate::explain::{Callee, Port};
use crate::local::RunningNode;
use shardforge_io_real::config::{self, Layer, Places, is_loopback, security_directory};
use shardforge_io_real::peer::admin::operator;
use shardforge_io_real::security::Fallible;
use shardforge_io_real::security::certificates::OPERATOR;
use shardforge_io_real::security::tls::Tls;
use shardforge_io_real::tcp::Tcp;

const HEADING: &str = "Connection";
const URL_FORM: &str = "the URL is malformed: write it like postgresql://user@host:5432/database, \
    and name certificates with --certs DIR";
/// The time for a connection to one of several API ports.
const CHOICE_TIMEOUT: Duration = Duration::from_secs(3);

/// How a command finds its node.
#[derive(Args, Debug, Default)]
pub(crate) struct Reach {
    /// A node, as postgresql://user@host:5432/database; commas separate several hosts [default: $SHARDFORGE_URL]
    #[arg(long, value_name = "URL", help_heading = HEADING)]
    pub(crate) url: Option<String>,
    /// The data directory of a node that runs on this machine; it has the addresses, certificates and password
    /// [default: that of `start`, usually ./shardforge-data]
    #[arg(long, value_name = "DIR", help_heading = HEADING)]
    pub(crate) data: Option<PathBuf>,
    /// Use TLS, with ca.crt and perhaps the role's certificate from this folder [default: $SHARDFORGE_CERTS]
    #[arg(long, value_name = "DIR", help_heading = HEADING)]
    pub(crate) certs: Option<PathBuf>,
}

/// The role and the database of a command that runs SQL.
#[derive(Args, Debug, Default)]
pub(crate) struct Login {
    /// The role; its password is taken from the URL or from $PGPASSWORD [default: that of the URL, or postgres]
    #[arg(long, short = 'U', value_name = "ROLE", help_heading = HEADING)]
    user: Option<String>,
    /// The database [default: that of the URL, or postgres]
    #[arg(long, short = 'd', value_name = "NAME", help_heading = HEADING)]
    database: Option<String>,
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// What the flags lead to.
struct Route {
    endpoint: Endpoint,
    /// The kind of the endpoint's addresses.
    port: Port,
    /// The node of the data directory, if the endpoint is that node.
    local: Option<RunningNode>,
}

impl Reach {
    fn url(&self) -> Option<String> {
        self.url.clone().or_else(|| variable("SHARDFORGE_URL").filter(|_| self.data.is_none()))
    }

    /// Returns the certificates of the flag, or else those of the environment.
    fn trust(&self) -> Option<Trust> {
        let inherited = variable("SHARDFORGE_CERTS").map(PathBuf::from);
        self.certs.clone().or(inherited).map(Trust::of)
    }

    fn data(&self) -> Fallible<PathBuf> {
        if let Some(data) = &self.data {
            return Ok(data.clone());
        }
        let settings = config::load(&Places::of_process(None), Layer::default());
        Ok(settings
            .map_err(|complaint| {
                format!("{complaint}; correct that, or use --data DIR or --url URL")
            })?
            .data)
    }

    fn route(&self, login: &Login) -> Fallible<Route> {
        let (mut route, data) = match self.url() {
            Some(url) => self.by_url(&url)?,
            None => {
                let data = self.data()?;
                let node = RunningNode::find(&data)?;
                let node_trust = node.trust.clone().filter(|_| node.needs_tls(&node.sql));
                let trust = self.certs.clone().map(Trust::of).or(node_trust);
                let addresses = vec![node.sql.clone()];
                let advice = String::new();
                let endpoint = Endpoint { addresses, config: Config::new(), trust, advice };
                (Route { endpoint, port: Port::Sql, local: Some(node) }, Some(data))
            }
        };
        if let Some(user) = &login.user {
            route.endpoint.config.user(user);
        }
        if let Some(database) = &login.database {
            route.endpoint.config.dbname(database);
        }
        add_password(&mut route.endpoint, data.as_deref());
        Ok(route)
    }

    /// Returns the route of a URL, and the data directory whose password may be sent there.
    fn by_url(&self, url: &str) -> Fallible<(Route, Option<PathBuf>)> {
        let (config, addresses, port) = parse(url)?;
        let data = self.data().ok();
        let local = data.as_deref().and_then(|data| RunningNode::find(data).ok());
        let local = local.filter(|node| node.has(&addresses[0]));
        let is_plain = url.starts_with("http://") || config.get_ssl_mode() == SslMode::Disable;
        let mode = variable("PGSSLMODE").filter(|_| port == Port::Sql).unwrap_or_default();
        let wants_tls = url.starts_with("https://")
            || config.get_ssl_mode() == SslMode::Require
            || (!is_plain && ["require", "verify"].iter().any(|word| mode.starts_with(word)));
        if is_plain && self.certs.is_some() {
            return Err("the URL turns TLS off: change it, or leave out --certs".into());
        }
        let tls_node = local.as_ref().filter(|node| wants_tls || node.needs_tls(&addresses[0]));
        let trust = self.trust().or_else(|| tls_node?.trust.clone()).filter(|_| !is_plain);
        if wants_tls && trust.is_none() {
            return Err("TLS needs the cluster's authority: add --certs DIR with its ca.crt".into());
        }
        let is_trusted = |address: &String| {
            local.as_ref().is_some_and(|node| node.has(address))
                || (self.data.is_some() && is_loopback(address))
        };
        let data = data.filter(|_| addresses.iter().all(is_trusted));
        let endpoint = Endpoint { addresses, config, trust, advice: String::new() };
        Ok((Route { endpoint, port, local }, data))
    }

    /// Returns the SQL ports.
    pub(crate) fn sql(&self, login: &Login) -> Fallible<Endpoint> {
        let Route { mut endpoint, port, local } = self.route(login)?;
        if port == Port::Api {
            let node = local.ok_or(
                "this command needs the SQL port: use --url postgresql://user@host:5432/database",
            )?;
            endpoint.addresses = vec![node.sql];
        }
        Ok(endpoint)
    }

    /// Returns one API port. For the URL of an SQL port, it logs in there to get the address.
    pub(crate) async fn api(&self, login: &Login) -> Fallible<Endpoint> {
        let Route { mut endpoint, port, local } = self.route(login)?;
        let address = match (port, local) {
            (Port::Api, _) => first_listening(&endpoint.addresses).await,
            (Port::Sql | Port::Peer, Some(node)) if endpoint.addresses.len() == 1 => {
                let off = "this command needs the API port, which is turned off or was in use at the start: \
                           restart the node with --api-addr 127.0.0.1:0";
                let address = node.api.clone().ok_or(off)?;
                let node_trust = node.trust.clone().filter(|_| node.needs_tls(&address));
                endpoint.trust = endpoint.trust.or(node_trust);
                address
            }
            (Port::Sql | Port::Peer, _) => configured_api(&endpoint).await?,
        };
        endpoint.addresses = vec![address];
        Ok(endpoint)
    }
}

/// Returns the settings of a URL, its addresses and their kind.
fn parse(url: &str) -> Fallible<(Config, Vec<String>, Port)> {
    let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
    let text = rest.map_or_else(|| url.to_owned(), |rest| format!("postgresql://{rest}"));
    // The node's certificate is always verified.
    let text = ["sslmode=verify-full", "sslmode=verify-ca"]
        .iter()
        .fold(text, |text, mode| text.replace(mode, "sslmode=require"));
    let config: Config = text.parse().map_err(|_| URL_FORM)?;
    let address = |(at, host): (usize, &Host)| {
        let Host::Tcp(host) = host else { return None };
        let ports = config.get_ports();
        let port = match ports.get(at).or(ports.first()).copied().unwrap_or(5432) {
            // The parser fills in the default port of SQL.
            5432 if rest.is_some() && !url.contains(":5432") => 8432,
            port => port,
        };
        Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
    };
    let addresses: Option<Vec<_>> = config.get_hosts().iter().enumerate().map(address).collect();
    let addresses = addresses.filter(|all| !all.is_empty()).ok_or(URL_FORM)?;
    Ok((config, addresses, if rest.is_some() { Port::Api } else { Port::Sql }))
}

/// Takes the password from the first source that has one, and sets the advice that names this source.
fn add_password(endpoint: &mut Endpoint, data: Option<&Path>) {
    let data = data.filter(|_| endpoint.user() == "postgres");
    let file = data.map(|data| security_directory(data).join("postgres.password"));
    endpoint.advice = if endpoint.config.get_password().is_some() {
        "correct the password in the URL".to_owned()
    } else if let Some(password) = variable("PGPASSWORD") {
        endpoint.config.password(password);
        "correct or unset PGPASSWORD".to_owned()
    } else if let Some(file) = file {
        let name = file.display();
        match std::fs::read_to_string(&file) {
            Ok(text) => {
                endpoint.config.password(text.trim_end());
                format!(
                    "set PGPASSWORD or run `shardforge restore-superuser`, because the role may not log in with the password in {name}"
                )
            }
            Err(_) => format!(
                "set PGPASSWORD, because {name} is missing or not readable \
                 (only the node that created the cluster has it)"
            ),
        }
    } else if endpoint.user() == "postgres" {
        "set PGPASSWORD, or name the node's data directory with --data DIR".to_owned()
    } else {
        "set PGPASSWORD".to_owned()
    };
}

/// Returns the first address that accepts a connection, or else the last one.
async fn first_listening(addresses: &[String]) -> String {
    let Some((last, others)) = addresses.split_last() else { return String::new() };
    for address in others {
        if matches!(timeout(CHOICE_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_))) {
            return address.clone();
        }
    }
    last.clone()
}

/// Returns the API address that the node at an SQL port is configured with.
async fn configured_api(endpoint: &Endpoint) -> Fallible<String> {
    let (client, sql) = endpoint.connect().await?;
    let host = sql.rsplit_once(':').map_or(sql, |(host, _)| host);
    // Only superusers can read the key.
    let row = client.query_one("SHOW network.api_address", &[]).await.ok();
    let configured: String = row.and_then(|row| row.try_get(0).ok()).unwrap_or_default();
    let is_open = !is_loopback(&configured) || is_loopback(sql);
    match configured.rsplit_once(':').filter(|(_, port)| *port != "0" && is_open) {
        Some((_, port)) => Ok(format!("{host}:{port}")),
        None => {
            let scheme = if endpoint.trust.is_some() { "https" } else { "http" };
            let user = endpoint.user();
            let database = endpoint.database();
            Err(format!(
                "this command needs the API port, and network.api_address of {sql} is not set, or hidden from {user}: \
                 use --data DIR, or --url {scheme}://{user}@{host}:8432/{database} with that port"
            )
            .into())
        }
    }
}

/// The node that receives the call of an operator.
#[derive(Args, Debug)]
pub(crate) struct Target {
    #[command(flatten)]
    reach: Reach,
    /// The peer address of any node; it needs no login, so it also works without a majority
    #[arg(long, value_name = "ADDR", conflicts_with_all = ["url", "data"], help_heading = HEADING)]
    peer_addr: Option<String>,
}

impl Target {
    /// Returns the data directory, unless the flags name an address.
    pub(crate) fn directory(&self) -> Fallible<Option<PathBuf>> {
        (self.peer_addr.is_none() && self.reach.url().is_none())
            .then(|| self.reach.data())
            .transpose()
    }

    /// Returns the peer address and the certificates for it. `None` if the flags lead to no usable peer port.
    fn peer(&self) -> Fallible<Option<(String, Option<Trust>)>> {
        if let Some(address) = &self.peer_addr {
            return Ok(Some((address.clone(), self.reach.trust())));
        } else if self.reach.url().is_some() {
            return Ok(None);
        }
        let node = RunningNode::find(&self.reach.data()?)?;
        let trust = self.reach.certs.clone().map(Trust::of).or(node.trust);
        let is_usable =
            trust.as_ref().is_none_or(|trust| trust.files(OPERATOR).certificate.exists());
        Ok(node.peer.filter(|_| is_usable).map(|address| (address, trust)))
    }

    /// Returns a client for the peer port. `None` if the flags lead to no usable one.
    pub(crate) fn open_peer(&self) -> Fallible<Option<(Operator, Callee)>> {
        let Some((address, trust)) = self.peer()? else { return Ok(None) };
        let files = trust.map(|trust| trust.files(OPERATOR));
        if let Some(files) = files.as_ref().filter(|files| !files.certificate.exists()) {
            return Err(format!(
                "{} is missing: give --certs the folder that `shardforge cert init` has filled",
                files.certificate.display()
            )
            .into());
        }
        let network = Tcp(files.map(Tls::load).transpose()?);
        let callee = Callee::peer(&address, network.0.is_some());
        Ok(Some((operator(network, [address]), callee)))
    }

    /// Returns a client for the peer port, or else for the API port.
    pub(crate) async fn open(&self) -> Fallible<(Operator, Callee)> {
        if let Some(opened) = self.open_peer()? {
            return Ok(opened);
        }
        let endpoint = self.reach.api(&Login::default()).await?;
        Ok((Operator::with_login(&endpoint.for_api()?), Callee::api(&endpoint)))
    }
}
