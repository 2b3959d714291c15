//! Opens a socket to one of the hosts of a connection string, with TLS as `sslmode` requests.
//!
//! # Source
//!
//! PostgreSQL 15, chapter 34.19.

use std::sync::Arc;
use std::time::Duration;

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

use crate::security::Fallible;

const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// Returns the result of the first host at which a login succeeds, or else the reason of each.
pub(crate) async fn first_host<T>(
    info: &ConnectionInfo,
    log_in: impl AsyncFn(Box<dyn Socket>) -> Fallible<T>,
) -> Fallible<T> {
    let seconds: u16 = info
        .get("connect_timeout")
        .unwrap_or("10")
        .parse()
        .map_err(|_| "connect_timeout is no number of seconds")?;
    let limit = Duration::from_secs(if seconds == 0 { u16::MAX } else { seconds }.into());
    let (ports, mut reasons) =
        (info.get("port").unwrap_or_default().split(',').cycle(), Vec::new());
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

async fn dial(info: &ConnectionInfo, host: &str, port: u16) -> Fallible<Box<dyn Socket>> {
    let mode = info.get("sslmode").unwrap_or(if info.get("sslrootcert") == Some("system") {
        "verify-full"
    } else {
        "prefer"
    });
    if !["disable", "allow", "prefer", "require", "verify-ca", "verify-full"].contains(&mode) {
        return Err("sslmode is invalid".into());
    } else if host.starts_with('/') {
        return Ok(Box::new(UnixStream::connect(format!("{host}/.s.PGSQL.{port}")).await?));
    }
    let mut stream = TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(&stream, true)?;
    sockopt::set_tcp_keepidle(&stream, KEEP_ALIVE)?;
    sockopt::set_tcp_keepintvl(&stream, KEEP_ALIVE)?;
    if mode == "disable" {
        return Ok(Box::new(stream));
    }
    stream.write_all(&SSL_REQUEST).await?;
    match (stream.read_u8().await?, mode) {
        (b'S', _) => Ok(Box::new(
            TlsConnector::from(Arc::new(tls_settings(info, mode)?))
                .connect(ServerName::try_from(host.to_owned())?, stream)
                .await?,
        )),
        (b'N', "allow" | "prefer") => Ok(Box::new(stream)),
        _ => Err("the server does not offer TLS".into()),
    }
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
    let provider = rustls::crypto::ring::default_provider();
    // Anyone can get a certificate from a public authority.
    let checks_name =
        mode == "verify-full" || info.get("sslrootcert").is_none_or(|own| own == "system");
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
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(trusted) = &self.trusted {
            // The library refuses a server's certificate that is its own authority.
            let is_valid = |(_, parsed): (_, x509_parser::certificate::X509Certificate<'_>)| {
                parsed.validity().is_valid()
            };
            let is_listed = trusted.contains(own)
                && x509_parser::parse_x509_certificate(own).is_ok_and(is_valid);
            let (own, mut roots) =
                (ParsedCertificate::try_from(own)?, rustls::RootCertStore::empty());
            roots.add_parsable_certificates(trusted.clone());
            if !is_listed {
                verify_server_cert_signed_by_trust_anchor(
                    &own,
                    &roots,
                    chain,
                    now,
                    self.algorithms.all,
                )?;
            }
            if self.checks_name {
                verify_server_name(&own, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(message, own, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(message, own, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
