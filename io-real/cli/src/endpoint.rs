//! The addresses of some nodes with a role, its password and its certificates, and the login with them.

use std::cell::OnceCell;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustix::net::sockopt;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use serde::{Deserialize, Serialize};
use shardforge_client::{ClientConfig, Socket};
use tokio::time::timeout;
use tokio_postgres::config::SslMode;
use tokio_postgres::{Client, Config, NoTls};
use tokio_rustls::TlsConnector;

use crate::explain::{Port, causes, refusal, unreachable};
use shardforge_io_real::config::{host_of, is_loopback};
use shardforge_io_real::ports::Network;
use shardforge_io_real::security::tls::{SQL_PROTOCOL, Tls, TlsFiles};
use shardforge_io_real::security::{Fallible, read_secret};
use shardforge_io_real::tcp::Tcp;

/// The time for a connection with its login, unless the URL has `connect_timeout`. With several hosts each gets half.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The idle time before TCP probes the node, and the time between two probes.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// Where the certificates of a client are.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Trust {
    /// It may contain the certificate of the role.
    pub(crate) folder: PathBuf,
    pub(crate) authority: PathBuf,
}

impl Trust {
    /// Returns the files of `--certs DIR`.
    pub(crate) fn of(folder: PathBuf) -> Self {
        Self { authority: folder.join("ca.crt"), folder }
    }

    /// Returns the files of an identity such as `client/ann`.
    pub(crate) fn files(&self, identity: &str) -> TlsFiles {
        TlsFiles { authority: self.authority.clone(), ..TlsFiles::of(&self.folder, identity) }
    }
}

/// Returns settings that verify the node, and present the role's certificate if it exists.
fn tls_settings(files: &TlsFiles) -> Fallible<rustls::ClientConfig> {
    let mut roots = rustls::RootCertStore::empty();
    let found = CertificateDer::pem_file_iter(&files.authority).into_iter().flatten();
    roots.add_parsable_certificates(found.map_while(Result::ok));
    if roots.is_empty() {
        let name = files.authority.display();
        return Err(format!(
            "{name} is missing or has no certificate: give --certs a folder with the cluster's ca.crt"
        )
        .into());
    }
    let provider = shardforge_client::crypto_provider();
    let builder = rustls::ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    if !files.certificate.exists() {
        return Ok(builder.with_no_client_auth());
    }
    let key = read_secret(&files.key)?;
    let with_identity = || -> Fallible<_> {
        let chain = CertificateDer::pem_file_iter(&files.certificate)?.collect::<Result<_, _>>()?;
        Ok(builder.with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(key.as_bytes())?)?)
    };
    let name = files.certificate.display();
    Ok(with_identity().map_err(|_| {
        format!("{name} or its key is damaged: create both with `shardforge cert client`")
    })?)
}

/// Why a login has failed.
#[derive(Debug, thiserror::Error)]
#[error("{sentence}")]
pub(crate) struct LoginError {
    pub(crate) sentence: String,
    pub(crate) obstacle: Obstacle,
}

/// What may help after a failed login.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Obstacle {
    /// Another node, or a later attempt.
    Node,
    /// A password, because none was given.
    NoPassword,
    /// Other flags or files.
    Settings,
}

/// Some nodes, and how a role logs in at them.
#[derive(Clone)]
pub(crate) struct Endpoint {
    /// At least one, as `host:port`.
    pub(crate) addresses: Vec<String>,
    /// The role, its password, the database and the options of the session. Its hosts are not used.
    pub(crate) config: Config,
    /// `None` for connections without TLS.
    pub(crate) trust: Option<Trust>,
    /// The end of the sentence for a password that is missing or wrong.
    pub(crate) advice: String,
}

impl Endpoint {
    pub(crate) fn user(&self) -> &str {
        self.config.get_user().unwrap_or("postgres")
    }

    pub(crate) fn database(&self) -> &str {
        self.config.get_dbname().unwrap_or("postgres")
    }

    fn files(&self) -> Option<TlsFiles> {
        self.trust.as_ref().map(|trust| trust.files(&format!("client/{}", self.user())))
    }

    /// Opens a connection to an SQL port, with TLS if there are certificates.
    pub(crate) async fn dial(&self, address: &str) -> Result<Box<dyn Socket>, LoginError> {
        let unusable = |error: Box<dyn std::error::Error + Send + Sync>| LoginError {
            sentence: error.to_string(),
            obstacle: Obstacle::Settings,
        };
        let failed = |reason: &dyn ToString| self.unanswered(address, &reason.to_string());
        let files = self.files();
        let settings = files.as_ref().map(tls_settings).transpose().map_err(unusable)?;
        let stream = Tcp(None).connect(address.to_owned()).await.map_err(|error| failed(&error))?;
        sockopt::set_socket_keepalive(&stream, true)
            .and_then(|()| sockopt::set_tcp_keepidle(&stream, KEEP_ALIVE))
            .and_then(|()| sockopt::set_tcp_keepintvl(&stream, KEEP_ALIVE))
            .map_err(|error| failed(&error))?;
        let (Some(files), Some(mut settings)) = (files, settings) else {
            return Ok(Box::new(stream));
        };
        if files.certificate.exists() {
            // The role's certificate names its cluster, so the node's cluster is checked too.
            let tls = Tls::load(files).map_err(unusable)?;
            let secured = tls.connect(Box::new(stream), address, SQL_PROTOCOL).await;
            return Ok(Box::new(secured.map_err(|error| failed(&error))?.0));
        }
        settings.alpn_protocols = vec![SQL_PROTOCOL.to_vec()];
        let name =
            ServerName::try_from(host_of(address).to_owned()).map_err(|error| failed(&error))?;
        let secured = TlsConnector::from(Arc::new(settings)).connect(name, stream).await;
        Ok(Box::new(secured.map_err(|error| failed(&error))?))
    }

    fn unanswered(&self, address: &str, reason: &str) -> LoginError {
        let sentence = unreachable(Port::Sql, address, self.trust.is_some(), reason);
        LoginError { sentence, obstacle: Obstacle::Node }
    }

    fn refused(&self, address: &str, error: &tokio_postgres::Error) -> LoginError {
        let user = self.user();
        let advice = &self.advice;
        let reason = causes(error);
        let (sentence, obstacle) = match error.as_db_error() {
            Some(error) => {
                let code = error.code().code();
                let is_temporary = code.starts_with("57") || code.starts_with("53");
                let obstacle = if is_temporary { Obstacle::Node } else { Obstacle::Settings };
                (refusal(code, error.message(), advice), obstacle)
            }
            None if reason.contains("password missing") => {
                (format!("the role {user} needs a password: {advice}"), Obstacle::NoPassword)
            }
            None => return self.unanswered(address, &reason),
        };
        LoginError { sentence, obstacle }
    }

    /// Logs in at the first SQL port that accepts, beginning with the address at index `first`. `log_in` performs the
    /// login on a connection. Returns its result and the index.
    pub(crate) async fn log_in<T>(
        &self,
        first: usize,
        log_in: impl AsyncFn(&Config, Box<dyn Socket>) -> Result<T, tokio_postgres::Error>,
    ) -> Result<(T, usize), LoginError> {
        let count = self.addresses.len();
        let mut config = self.config.clone();
        config.ssl_mode(SslMode::Disable).user(self.user()).dbname(self.database());
        let usual = if count == 1 { LOGIN_TIMEOUT } else { LOGIN_TIMEOUT / 2 };
        let limit = config.get_connect_timeout().copied().unwrap_or(usual);
        // The reason that a node gives is more useful than the silence of another one.
        let mut sentence = String::new();
        let refusal = OnceCell::new();
        for at in (first..first + count).map(|at| at % count) {
            let address = &self.addresses[at];
            let attempt = timeout(limit, async {
                let stream = self.dial(address).await?;
                log_in(&config, stream).await.map_err(|error| {
                    let refused = self.refused(address, &error);
                    if error.as_db_error().is_some() {
                        refusal.get_or_init(|| format!("{address} says: {}", refused.sentence));
                    }
                    refused
                })
            });
            match attempt.await.unwrap_or_else(|_| Err(self.unanswered(address, "timed out"))) {
                Ok(session) => return Ok((session, at)),
                Err(error) if error.obstacle == Obstacle::Node => sentence = error.sentence,
                Err(error) => return Err(error),
            }
        }
        if 1 < count {
            let reason = refusal.into_inner().unwrap_or_else(|| format!("the last: {sentence}"));
            sentence = format!("none of the {count} listed nodes accepts a session; {reason}");
        }
        Err(LoginError { sentence, obstacle: Obstacle::Node })
    }

    /// Opens an SQL session. Returns it and the address of its node.
    pub(crate) async fn connect(&self) -> Result<(Client, &str), LoginError> {
        let log_in = async |config: &Config, stream: Box<dyn Socket>| {
            let (client, connection) = config.connect_raw(stream, NoTls).await?;
            tokio::spawn(connection);
            Ok(client)
        };
        let (client, at) = self.log_in(0, log_in).await?;
        Ok((client, &self.addresses[at]))
    }

    /// Returns the settings of a client, if the addresses are API ports.
    pub(crate) fn for_api(&self) -> Fallible<ClientConfig> {
        let password = str::from_utf8(self.config.get_password().unwrap_or_default())
            .map_err(|_| io::Error::other("the password is not UTF-8: check --url"))?;
        let mut config = ClientConfig::new(&self.addresses, self.user(), password);
        self.database().clone_into(&mut config.options.database);
        match self.files() {
            Some(files) => Ok(config.with_tls(tls_settings(&files)?)),
            None if password.is_empty()
                || self.addresses.iter().all(|address| is_loopback(address)) =>
            {
                Ok(config)
            }
            None => Err("a password for another machine needs TLS: add --certs DIR, \
                         and write https:// instead of http://"
                .into()),
        }
    }
}
