//! Opens a socket to one of the hosts of a connection string, with TLS as `sslmode` requests.
//!
//! # Source
//!
//! PostgreSQL 15, chapter 34.19.

use std::sync::Arc;
use std::time::Duration;

use ring::digest;
use rustix::net::sockopt;
use rustls::DigitallySignedStruct;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use shardforge_client::Socket;
use shardforge_core::base::conninfo::ConnectionInfo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use x509_parser::prelude::{X509Certificate, parse_x509_certificate};

use crate::security::Fallible;

const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

/// A connection, and the hash of the server's certificate for channel binding.
pub(super) type Dialed = (Box<dyn Socket>, Option<Vec<u8>>);

fn number(info: &ConnectionInfo, key: &str, default: u16) -> Result<u16, String> {
    info.get(key).map_or(Ok(default), str::parse).map_err(|_| format!("{key} is no number"))
}

/// Returns the result of the first host at which a login succeeds, or else the reason of each.
pub(super) async fn first_host<T>(
    info: &ConnectionInfo,
    log_in: impl AsyncFn(Dialed) -> Fallible<T>,
) -> Fallible<T> {
    let seconds = number(info, "connect_timeout", 10)?;
    let limit = Duration::from_secs(if seconds == 0 { u16::MAX } else { seconds }.into());
    let ports = info.get("port").unwrap_or_default().split(',').cycle();
    let mut reasons = Vec::new();
    for (host, port) in
        info.get("host").ok_or("the connection string has no host")?.split(',').zip(ports)
    {
        let port = if port.is_empty() {
            5432
        } else {
            port.parse().map_err(|_| "the port is no number")?
        };
        match timeout(limit, async { log_in(dial(info, host, port).await?).await }).await {
            Ok(Ok(session)) => return Ok(session),
            Ok(Err(error)) => {
                reasons.push(format!("{host}:{port}: {}", error.source().unwrap_or(&*error)))
            }
            Err(_) => reasons.push(format!("{host}:{port} does not answer")),
        }
    }
    Err(reasons.join("; ").into())
}

async fn dial(info: &ConnectionInfo, host: &str, port: u16) -> Fallible<Dialed> {
    // The default mode is `prefer`, or `verify-full` with the root certificates of the system.
    let mode = info.get("sslmode").unwrap_or(if info.get("sslrootcert") == Some("system") {
        "verify-full"
    } else {
        "prefer"
    });
    if !["disable", "allow", "prefer", "require", "verify-ca", "verify-full"].contains(&mode) {
        return Err("sslmode is invalid".into());
    } else if host.starts_with('/') {
        return Ok((Box::new(UnixStream::connect(format!("{host}/.s.PGSQL.{port}")).await?), None));
    }

    // Connect, and set the keepalive probes. A missing or zero setting of the probes means 10.
    let mut stream = TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true)?;
    let probe = |key| number(info, key, 0).map(|value| if value == 0 { 10 } else { value });
    sockopt::set_socket_keepalive(&stream, number(info, "keepalives", 1)? != 0)?;
    sockopt::set_tcp_keepidle(&stream, Duration::from_secs(probe("keepalives_idle")?.into()))?;
    sockopt::set_tcp_keepintvl(&stream, Duration::from_secs(probe("keepalives_interval")?.into()))?;
    sockopt::set_tcp_keepcnt(&stream, probe("keepalives_count")?.into())?;
    if mode == "disable" {
        return Ok((Box::new(stream), None));
    }

    // Request TLS. The hash of the server's certificate is returned for channel binding.
    stream.write_all(&SSL_REQUEST).await?;
    match (stream.read_u8().await?, mode) {
        (b'S', _) => {
            let stream = TlsConnector::from(Arc::new(tls_settings(info, mode)?))
                .connect(ServerName::try_from(host.to_owned())?, stream)
                .await?;
            let hash =
                stream.get_ref().1.peer_certificates().and_then(|all| end_point(all.first()?));
            Ok((Box::new(stream), hash))
        }
        (b'N', "allow" | "prefer") => Ok((Box::new(stream), None)),
        _ => Err("the server does not offer TLS".into()),
    }
}

/// Hashes a certificate with the function of its signature, or with SHA-256 if that is weaker (RFC 5929).
fn end_point(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    // The OIDs of RSA and of ECDSA with each function.
    let function = match &*parsed.signature_algorithm.algorithm.to_id_string() {
        "1.2.840.113549.1.1.5" | "1.2.840.113549.1.1.11" | "1.2.840.10045.4.3.2" => &digest::SHA256,
        "1.2.840.113549.1.1.12" | "1.2.840.10045.4.3.3" => &digest::SHA384,
        "1.2.840.113549.1.1.13" | "1.2.840.10045.4.3.4" => &digest::SHA512,
        _ => return None,
    };
    Some(digest::digest(function, certificate).as_ref().to_vec())
}

/// Whether a certificate has no alternative names, and this common name.
fn has_only_name(certificate: &X509Certificate<'_>, name: &str) -> bool {
    let common = certificate
        .subject()
        .iter_common_name()
        .next()
        .and_then(|attribute| attribute.as_str().ok());
    matches!(certificate.subject_alternative_name(), Ok(None))
        && common.is_some_and(|common_name| common_name.eq_ignore_ascii_case(name))
}

fn tls_settings(info: &ConnectionInfo, mode: &str) -> Fallible<rustls::ClientConfig> {
    let read = |key, path| -> Result<Vec<_>, _> {
        CertificateDer::pem_file_iter(path)
            .and_then(Iterator::collect)
            .map_err(|_| format!("cannot read {key}"))
    };
    let trusted = match info.get("sslrootcert") {
        None if !mode.starts_with("verify") => None,
        None | Some("system") => Some(rustls_native_certs::load_native_certs().certs),
        Some(path) => Some(read("sslrootcert", path)?),
    };
    let provider = shardforge_client::crypto_provider();
    // Anyone can get a certificate from a public authority.
    let checks_name = mode == "verify-full"
        || info.get("sslrootcert").is_none_or(|root_source| root_source == "system");
    let verifier = ModeVerifier {
        trusted,
        checks_name,
        algorithms: provider.signature_verification_algorithms,
    };
    let builder = rustls::ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let Some(path) = info.get("sslcert") else { return Ok(builder.with_no_client_auth()) };
    let key = PrivateKeyDer::from_pem_file(info.get("sslkey").unwrap_or(path))
        .map_err(|_| "cannot read sslkey")?;
    Ok(builder.with_client_auth_cert(read("sslcert", path)?, key)?)
}

#[derive(Debug)]
struct ModeVerifier {
    /// `None` accepts each certificate, as libpq does for `prefer` and `require`.
    trusted: Option<Vec<CertificateDer<'static>>>,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ModeVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(trusted) = &self.trusted {
            // The library refuses a server's certificate that is its own authority.
            let listed = parse_x509_certificate(certificate)
                .ok()
                .map(|rest_and_certificate| rest_and_certificate.1)
                .filter(|parsed| trusted.contains(certificate) && parsed.validity().is_valid());
            let parsed_certificate = ParsedCertificate::try_from(certificate)?;
            let mut roots = rustls::RootCertStore::empty();
            roots.add_parsable_certificates(trusted.clone());
            if listed.is_none() {
                verify_server_cert_signed_by_trust_anchor(
                    &parsed_certificate,
                    &roots,
                    chain,
                    now,
                    self.algorithms.all,
                )?;
            }
            // The library checks the name constraints of an authority only for alternative names. So a common name counts only in a listed certificate.
            if self.checks_name
                && !listed.is_some_and(|listed_certificate| {
                    has_only_name(&listed_certificate, &name.to_str())
                })
            {
                verify_server_name(&parsed_certificate, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
