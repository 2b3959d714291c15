//! TLS for clients, peers and operators.
//!
//! # Invariants
//!
//! - Sessions are never resumed, so each connection is checked against the present certificates.
//! - Files that cannot be used leave the loaded ones in effect.
//! - A connection of the peer port ends when the files change, or when its certificate is denied or expires.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{io, thread};

use ::ring::{hkdf, hmac};
use pgwire::api::auth::sasl::scram::ScramServerAuth;
use prometheus_client::metrics::gauge::Gauge;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, CommonState, InconsistentKeys, RootCertStore, ServerConfig,
    SignatureAlgorithm, SupportedCipherSuite,
};
use shardforge_core::base::auth::origin::TlsCipher;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::certificates::{Certified, files_of};
use super::{Fallible, read_named, read_secret};
use crate::config::host_of;
use crate::ports::{AnyStream, ByteStream};

/// The ALPN name of the SQL port.
pub const SQL_PROTOCOL: &[u8] = b"postgresql";
/// The ALPN name of the peer port.
pub const PEER_PROTOCOL: &[u8] = b"h2";
/// The ALPN name of the peer port on UDP.
pub const QUIC_PROTOCOL: &[u8] = b"shardforge-peer/1";
/// How often the files and the time are compared with the loaded certificates.
pub(crate) const CHECK_EVERY: Duration = Duration::from_millis(500);
const DAY_SECONDS: i64 = 86_400;
const WARNING_DAYS: i64 = 30;

/// Where the certificates are, and what is accepted.
#[derive(Clone, Debug, Default)]
pub struct TlsFiles {
    /// The own certificate, followed by intermediate ones.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The trusted authorities.
    pub authority: PathBuf,
    /// Names from the IANA registry. A version of TLS without any keeps all of its suites.
    pub cipher_suites: Vec<String>,
    /// SQL clients log in with certificates instead of passwords.
    pub client_auth: bool,
}

impl TlsFiles {
    /// The files of an identity in a folder of certificates.
    pub fn of(folder: &Path, identity: &str) -> Self {
        let [certificate, key] = files_of(folder, identity);
        Self { certificate, key, authority: folder.join("ca.crt"), ..Self::default() }
    }

    fn read(&self) -> Fallible<[String; 3]> {
        Ok([read_named(&self.certificate)?, read_secret(&self.key)?, read_named(&self.authority)?])
    }

    fn provider(&self, algorithm: SignatureAlgorithm) -> Fallible<Arc<CryptoProvider>> {
        let mut provider = shardforge_client::crypto_provider();
        let name_of =
            |suite: &SupportedCipherSuite| format!("{:?}", suite.suite()).replace("TLS13_", "TLS_");
        let usable: Vec<_> = provider
            .cipher_suites
            .iter()
            .filter(|suite| suite.usable_for_signature_algorithm(algorithm))
            .map(name_of)
            .collect();
        if let Some(name) = self.cipher_suites.iter().find(|name| !usable.contains(name)) {
            return Err(format!(
                "cipher suite {name} is not one of those for this key: {}",
                usable.join(", ")
            )
            .into());
        }
        let chosen: Vec<_> = provider
            .cipher_suites
            .iter()
            .copied()
            .filter(|suite| self.cipher_suites.contains(&name_of(suite)))
            .collect();
        provider.cipher_suites.retain(|suite| {
            chosen.contains(suite) || chosen.iter().all(|other| other.version() != suite.version())
        });
        Ok(Arc::new(provider))
    }
}

/// What one version of the files yields.
struct Credentials {
    texts: [String; 3],
    certified: Certified,
    sql: Arc<ServerConfig>,
    api: Arc<ServerConfig>,
    peers: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    quic_server: Arc<ServerConfig>,
    quic_client: Arc<ClientConfig>,
    binding: Option<Arc<ScramServerAuth>>,
}

/// The content of files that belong together.
struct Checked {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
    verifier: Arc<dyn ClientCertVerifier>,
    certified: Certified,
}

/// Returns the certificates of a file with their subjects, or `None` if it has none or a damaged one.
fn chain_of(pem: &str) -> Option<(Vec<CertificateDer<'static>>, Vec<Certified>)> {
    let certificates = CertificateDer::pem_slice_iter(pem.as_bytes());
    let chain: Vec<_> = certificates.collect::<Result<_, _>>().ok()?;
    let subjects = chain.iter().map(|der| Certified::of(der).ok()).collect::<Option<_>>()?;
    (!chain.is_empty()).then_some((chain, subjects))
}

impl TlsFiles {
    /// Parses the texts of the three files. An error names the file at fault and the next step.
    fn check(&self, [certificate, key, authority]: &[String; 3]) -> Fallible<Checked> {
        let [own_file, key_file, authority_file] =
            [&self.certificate, &self.key, &self.authority].map(|path| path.display());
        let renew = |problem: String| format!("{problem}: create it again with `shardforge cert`");
        let no_authority = || {
            format!(
                "{authority_file} is no certificate of an authority: copy the cluster's ca.crt there"
            )
        };

        // Parse the authority, the certificate and the key.
        let (authorities, trusted) = chain_of(authority).ok_or_else(no_authority)?;
        let (chain, mut subjects) = chain_of(certificate)
            .ok_or_else(|| renew(format!("{own_file} is no certificate in PEM format")))?;
        // The parser's error may quote the key.
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).ok();
        let signer = key.as_ref().and_then(|key| ring::sign::any_supported_type(key).ok());
        let (key, signer) = key.zip(signer).ok_or_else(|| {
            renew(format!(
                "{key_file} is no unencrypted key of RSA, ECDSA or Ed25519 in PEM format"
            ))
        })?;
        let provider = self.provider(signer.algorithm())?;

        // The key must belong to the certificate.
        if let Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) =
            CertifiedKey::new(chain.clone(), signer).keys_match()
        {
            return Err(renew(format!("{key_file} is not the key of {own_file}")).into());
        }

        // The certificate is usable only until it or the last of its authorities expires.
        let mut own_subject = subjects.swap_remove(0);
        let mut roots = RootCertStore::empty();
        authorities.into_iter().try_for_each(|root| roots.add(root).map_err(|_| no_authority()))?;
        own_subject.expires =
            own_subject.expires.min(trusted.iter().map(|root| root.expires).max().unwrap_or(0));
        if own_subject.expires < unix_seconds() {
            return Err(renew(format!("{own_file} or its authority has expired")).into());
        }
        let roots = Arc::new(roots);
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
                .build()?;

        // A certificate that names a cluster must be signed by the authority.
        if !own_subject.cluster.is_empty() {
            let verified = verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now());
            verified.map_err(|error| match error {
                rustls::Error::InvalidCertificate(
                    CertificateError::UnknownIssuer | CertificateError::BadSignature,
                ) => renew(format!("{own_file} is from another authority than {authority_file}")),
                other => renew(format!("{own_file} cannot be used ({})", explained(other))),
            })?;
        }
        Ok(Checked { chain, key, provider, roots, verifier, certified: own_subject })
    }
}

impl Credentials {
    fn new(files: &TlsFiles, texts: [String; 3]) -> Fallible<Self> {
        let Checked { chain, key, provider, roots, verifier, certified: certified_key } =
            files.check(&texts)?;
        let server = |provider, protocol: &[u8], verifier| -> Fallible<_> {
            let mut config = ServerConfig::builder_with_provider(Arc::clone(provider))
                .with_safe_default_protocol_versions()?
                .with_client_cert_verifier(verifier)
                .with_single_cert(chain.clone(), key.clone_key())?;
            config.alpn_protocols = vec![protocol.to_vec()];
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
            Ok(Arc::new(config))
        };
        let client = |provider| -> Fallible<_> {
            let mut config = ClientConfig::builder_with_provider(Arc::clone(provider))
                .with_safe_default_protocol_versions()?
                .with_root_certificates(Arc::clone(&roots))
                .with_client_auth_cert(chain.clone(), key.clone_key())?;
            config.resumption = rustls::client::Resumption::disabled();
            Ok(config)
        };
        let quic_provider = with_initial_suite(&provider);
        let quic_server = server(&quic_provider, QUIC_PROTOCOL, Arc::clone(&verifier))?;
        let mut quic_client = client(&quic_provider)?;
        quic_client.alpn_protocols = vec![QUIC_PROTOCOL.to_vec()];
        let peers = server(&provider, PEER_PROTOCOL, Arc::clone(&verifier))?;
        let sql = server(
            &provider,
            SQL_PROTOCOL,
            if files.client_auth { verifier } else { WebPkiClientVerifier::no_client_auth() },
        )?;
        let mut api = Arc::clone(&sql);
        Arc::make_mut(&mut api).alpn_protocols =
            vec![b"h2".to_vec(), b"http/1.1".to_vec(), shardforge_proto::bulk::ALPN.to_vec()];
        let mut scram = ScramServerAuth::new();
        let binding =
            scram.configure_certificate(texts[0].as_bytes()).ok().map(|()| Arc::new(scram));
        Ok(Self {
            texts,
            certified: certified_key,
            sql,
            api,
            peers,
            client: Arc::new(client(&provider)?),
            quic_server,
            quic_client: Arc::new(quic_client),
            binding,
        })
    }
}

/// Appends the suite that RFC 9001 prescribes for the first packets of QUIC. rustls starts no handshake of QUIC without it.
fn with_initial_suite(provider: &CryptoProvider) -> Arc<CryptoProvider> {
    let mut provider = provider.clone();
    let initial = ring::cipher_suite::TLS13_AES_128_GCM_SHA256;
    if !provider.cipher_suites.contains(&initial) {
        provider.cipher_suites.push(initial);
    }
    Arc::new(provider)
}

fn unix_seconds() -> i64 {
    jiff::Timestamp::now().as_second()
}

/// Adds a remedy to the errors that the usual recipes for OpenSSL cause.
pub(crate) fn explained(error: impl ToString) -> String {
    let text = error.to_string();
    let remedies = [
        ("CaUsedAsEndEntity", "the certificate needs basicConstraints=CA:FALSE"),
        ("UnsupportedCertVersion", "the certificate needs extensions, such as subjectAltName"),
        ("InvalidContentType", "the other side does not use TLS"),
        ("NoApplicationProtocol", "the port serves another protocol"),
        (
            "UnknownIssuer",
            "another authority has signed it, so give --certs a copy of the cluster's folder",
        ),
    ];
    remedies
        .iter()
        .find(|(name, _)| text.contains(name))
        .map_or_else(|| text.clone(), |(_, remedy)| format!("{text}: {remedy}"))
}

/// The certificates of a node or a command.
pub struct Tls {
    files: TlsFiles,
    credentials: Mutex<Arc<Credentials>>,
    denied: Mutex<Vec<String>>,
    /// Counts the changes of the two fields before.
    generation: AtomicU64,
    /// The time of the last check of the files, in seconds since 1970.
    checked: AtomicI64,
}

/// The other end of a connection, as the handshake has verified it.
pub struct Verified {
    /// Such as `node/1`.
    pub identity: String,
    expires: i64,
    generation: u64,
    tls: Arc<Tls>,
}

impl Verified {
    /// Fails if the connection needs a new handshake.
    pub fn check(&self) -> io::Result<()> {
        if self.generation != self.tls.generation.load(Ordering::Acquire)
            || self.expires < self.tls.checked.load(Ordering::Relaxed)
        {
            return Err(io::Error::other("certificates have changed or expired"));
        }
        Ok(())
    }
}

/// What a login needs from the handshake of an SQL client.
#[derive(Default)]
pub struct Handshake {
    /// SCRAM that is bound to the server's certificate.
    pub binding: Option<Arc<ScramServerAuth>>,
    /// The identity in the client's certificate.
    pub identity: Option<String>,
    /// The chosen encryption.
    pub cipher: TlsCipher,
}

/// Returns the encryption that a finished handshake has chosen.
fn cipher_of(state: &CommonState) -> TlsCipher {
    let is_newest = state.protocol_version() == Some(rustls::ProtocolVersion::TLSv1_3);
    let suite = state.negotiated_cipher_suite().and_then(|chosen| chosen.suite().as_str());
    let suite = suite.unwrap_or_default().replace("TLS13_", "TLS_");
    TlsCipher {
        version: if is_newest { "TLSv1.3" } else { "TLSv1.2" }.to_owned(),
        // The other ciphers of rustls are AES-256 and ChaCha20.
        bits: if suite.contains("AES_128") { 128 } else { 256 },
        suite,
    }
}

impl Tls {
    /// Reads and checks the files.
    pub fn load(files: TlsFiles) -> Fallible<Arc<Self>> {
        let credentials = Credentials::new(&files, files.read()?).map_err(explained)?;
        Ok(Arc::new(Self {
            files,
            credentials: Mutex::new(Arc::new(credentials)),
            denied: Mutex::default(),
            generation: AtomicU64::new(0),
            checked: AtomicI64::new(0),
        }))
    }

    fn current(&self) -> Arc<Credentials> {
        Arc::clone(&self.credentials.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The identity in the own certificate.
    pub fn identity(&self) -> String {
        self.current().certified.identity.clone()
    }

    /// Replaces the identities that are refused.
    pub fn deny(&self, identities: &[String]) {
        let mut denied = self.denied.lock().unwrap_or_else(PoisonError::into_inner);
        if *denied != identities {
            *denied = identities.to_vec();
            self.generation.fetch_add(1, Ordering::Release);
        }
    }

    fn reload(&self) -> Fallible<()> {
        let old = self.current();
        let texts = self.files.read()?;
        if texts == old.texts {
            return Ok(());
        }
        let new = Credentials::new(&self.files, texts)?;
        if old.certified.cluster != new.certified.cluster
            || (!old.certified.cluster.is_empty()
                && old.certified.identity != new.certified.identity)
        {
            return Err("the new certificate has another identity".into());
        }
        *self.credentials.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(new);
        self.generation.fetch_add(1, Ordering::Release);
        tracing::info!("certificates reloaded");
        Ok(())
    }

    /// Starts a thread that loads changed files, and sets `expiry` to the remaining seconds.
    pub fn watch(self: Arc<Self>, expiry: Gauge) -> io::Result<()> {
        let mut logged = None;
        let mut warned_days = i64::MAX;
        let run = move || loop {
            let problem = self.reload().err().map(explained);
            if problem.is_some() && problem != logged {
                tracing::warn!(reason = problem, "new certificates refused: the old ones stay");
            }
            logged = problem;
            self.checked.store(unix_seconds(), Ordering::Relaxed);
            let left = self.current().certified.expires - unix_seconds();
            expiry.set(left);
            let days = left / DAY_SECONDS;
            if days < WARNING_DAYS && days != warned_days {
                tracing::warn!(days, "the certificate expires soon: renew it");
                warned_days = days;
            }
            thread::sleep(CHECK_EVERY);
        };
        thread::Builder::new().name("certificates".into()).spawn(run).map(drop)
    }

    fn verified(self: &Arc<Self>, state: &CommonState, generation: u64) -> Fallible<Verified> {
        self.verified_chain(state.peer_certificates().unwrap_or_default(), generation)
    }

    /// Checks the cluster and the identity of a chain that a handshake with the certificates of `generation` has accepted.
    pub(crate) fn verified_chain(
        self: &Arc<Self>,
        chain: &[CertificateDer<'_>],
        generation: u64,
    ) -> Fallible<Verified> {
        let certificate = chain.first().ok_or("no certificate")?;
        let Certified { cluster, identity, expires } = Certified::of(certificate)?;
        let ours = &self.current().certified.cluster;
        if !cluster.is_empty() && !ours.is_empty() && cluster != *ours {
            return Err(format!("the certificate belongs to cluster {cluster}, not {ours}").into());
        }
        if self.denied.lock().unwrap_or_else(PoisonError::into_inner).contains(&identity) {
            return Err(format!("{identity} is in security.denied_identities").into());
        }
        Ok(Verified { identity, expires, generation, tls: Arc::clone(self) })
    }

    /// Performs the handshake with an SQL client. One that has sent no SSLRequest must use ALPN.
    pub async fn accept_client(
        self: &Arc<Self>,
        stream: AnyStream,
        needs_alpn: bool,
    ) -> Fallible<(AnyStream, Handshake)> {
        let credentials = self.current();
        let stream = TlsAcceptor::from(Arc::clone(&credentials.sql))
            .accept(stream)
            .await
            .map_err(explained)?;
        let (_, state) = stream.get_ref();
        if needs_alpn && state.alpn_protocol().is_none() {
            return Err("direct TLS needs the ALPN name postgresql".into());
        }
        let identity =
            if self.files.client_auth { Some(self.verified(state, 0)?.identity) } else { None };
        let handshake =
            Handshake { binding: credentials.binding.clone(), identity, cipher: cipher_of(state) };
        Ok((Box::new(TlsStream::from(stream)), handshake))
    }

    /// Performs the handshake on the API port. Returns the chosen encryption, and the client's certificate if one is required.
    pub async fn accept_caller(
        self: &Arc<Self>,
        stream: AnyStream,
    ) -> Fallible<(AnyStream, TlsCipher, Option<Verified>)> {
        let generation = self.generation.load(Ordering::Acquire);
        let stream = TlsAcceptor::from(Arc::clone(&self.current().api))
            .accept(stream)
            .await
            .map_err(explained)?;
        let caller = self
            .files
            .client_auth
            .then(|| self.verified(stream.get_ref().1, generation))
            .transpose()?;
        let cipher = cipher_of(stream.get_ref().1);
        Ok((Box::new(TlsStream::from(stream)), cipher, caller))
    }

    /// Performs the handshake on the peer port.
    pub async fn accept_peer(
        self: &Arc<Self>,
        stream: AnyStream,
    ) -> Fallible<(AnyStream, Verified)> {
        let generation = self.generation.load(Ordering::Acquire);
        let stream = TlsAcceptor::from(Arc::clone(&self.current().peers))
            .accept(stream)
            .await
            .map_err(explained)?;
        let peer = self.verified(stream.get_ref().1, generation)?;
        Ok((Box::new(TlsStream::from(stream)), peer))
    }

    /// Returns the present settings of the peer port for a QUIC handshake, and their generation.
    pub(crate) fn for_quic(&self) -> (Arc<ServerConfig>, Arc<ClientConfig>, u64) {
        let generation = self.generation.load(Ordering::Acquire);
        let credentials = self.current();
        (Arc::clone(&credentials.quic_server), Arc::clone(&credentials.quic_client), generation)
    }

    /// Derives a key for a purpose from the private key. It is the same after a restart.
    pub(crate) fn derived_key(&self, purpose: &str) -> hmac::Key {
        let [_, private, _] = &self.current().texts;
        let secret =
            hkdf::Salt::new(hkdf::HKDF_SHA256, purpose.as_bytes()).extract(private.as_bytes());
        secret.expand(&[], hmac::HMAC_SHA256).expect("one block is a valid length").into()
    }

    /// Performs the handshake with a node. Its certificate must contain the host of `address`.
    pub async fn connect(
        self: &Arc<Self>,
        stream: AnyStream,
        address: &str,
        protocol: &[u8],
    ) -> Fallible<(AnyStream, Verified)> {
        let generation = self.generation.load(Ordering::Acquire);
        let name = ServerName::try_from(host_of(address).to_owned())?;
        let connector = TlsConnector::from(Arc::clone(&self.current().client));
        let stream = connector
            .with_alpn(vec![protocol.to_vec()])
            .connect(name, stream)
            .await
            .map_err(explained)?;
        let peer = self.verified(stream.get_ref().1, generation)?;
        if protocol == PEER_PROTOCOL && !peer.identity.starts_with("node/") {
            return Err(format!("{} is not a node", peer.identity).into());
        }
        Ok((Box::new(TlsStream::from(stream)), peer))
    }
}

impl ByteStream for TlsStream<AnyStream> {
    fn peer_name(&self) -> String {
        self.get_ref().0.peer_name()
    }

    fn local_name(&self) -> Option<String> {
        self.get_ref().0.local_name()
    }

    fn is_reset(&self) -> bool {
        self.get_ref().0.is_reset()
    }
}
