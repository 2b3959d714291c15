//! The settings of a client, and how it opens connections.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use futures_util::future::BoxFuture;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use shardforge_proto::v1::QueryOptions;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// A stream of bytes in both directions.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// Connects to `host:port`.
pub type Dialer =
    Arc<dyn Fn(String) -> BoxFuture<'static, io::Result<Box<dyn Socket>>> + Send + Sync>;

/// The settings of a [`ConnectionManager`](crate::ConnectionManager).
#[derive(Clone)]
pub struct ClientConfig {
    /// The API addresses of some nodes, as `host:port`.
    pub addresses: Vec<String>,
    /// The role.
    pub user: String,
    /// Its password.
    pub password: String,
    /// The database, isolation level and settings of all transactions.
    pub options: QueryOptions,
    /// The time for an operation with all its attempts. The default is 30 s.
    pub timeout: Duration,
    /// The default is TCP without TLS, which a node accepts only from its own machine.
    pub dialer: Dialer,
    /// The seed for the choice of nodes and for the pauses.
    pub seed: u64,
}

impl ClientConfig {
    /// Returns the default settings.
    pub fn new(
        addresses: impl IntoIterator<Item = impl Into<String>>,
        user: &str,
        password: &str,
    ) -> Self {
        Self {
            addresses: addresses.into_iter().map(Into::into).collect(),
            user: user.to_owned(),
            password: password.to_owned(),
            options: QueryOptions::default(),
            timeout: Duration::from_secs(30),
            dialer: Arc::new(|address| Box::pin(tcp(address))),
            seed: RandomState::new().hash_one(()),
        }
    }

    /// Returns the role and its password as the value of the header `Authorization`.
    pub(crate) fn authorization(&self) -> String {
        format!("Basic {}", BASE64_STANDARD.encode(format!("{}:{}", self.user, self.password)))
    }

    /// Uses TLS, and trusts the authorities in a PEM text such as `ca.crt`.
    ///
    /// # Errors
    ///
    /// If a certificate is malformed.
    pub fn with_authority(self, pem: &[u8]) -> io::Result<Self> {
        let mut roots = rustls::RootCertStore::empty();
        for root in CertificateDer::pem_slice_iter(pem) {
            roots.add(root.map_err(io::Error::other)?).map_err(io::Error::other)?;
        }
        let builder = rustls::ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
        let builder = builder.with_safe_default_protocol_versions().map_err(io::Error::other)?;
        Ok(self.with_tls(builder.with_root_certificates(roots).with_no_client_auth()))
    }

    /// Uses TLS with these settings, for example with a client certificate.
    #[must_use]
    pub fn with_tls(self, mut tls: rustls::ClientConfig) -> Self {
        tls.alpn_protocols = vec![b"h2".to_vec()];
        let connector = TlsConnector::from(Arc::new(tls));
        let plain = self.dialer;
        Self {
            dialer: Arc::new(move |address| {
                Box::pin(secured(connector.clone(), Arc::clone(&plain), address))
            }),
            ..self
        }
    }
}

async fn tcp(address: String) -> io::Result<Box<dyn Socket>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(Box::new(stream))
}

async fn secured(
    connector: TlsConnector,
    plain: Dialer,
    address: String,
) -> io::Result<Box<dyn Socket>> {
    let host = address.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    Ok(Box::new(connector.connect(name, plain(address).await?).await?))
}

/// Returns the algorithms for TLS in the client and in the server. They lack a post-quantum key exchange.
#[expect(
    deprecated,
    reason = "the other provider of rustls is a library in C, which deny.toml bans"
)]
pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}
