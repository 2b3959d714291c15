//! The commands `cert` and `audit`, and the certificates of a node.

use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, Subcommand};

use crate::data::perform;
use crate::exit::Exit;
use shardforge_io_real::config::{Settings, host_of, security_directory};
use shardforge_io_real::security::certificates::{self, VALID_DAYS, files_of};
use shardforge_io_real::security::tls::{Tls, TlsFiles};
use shardforge_io_real::security::{Fallible, audit};

/// Marks a data directory whose node has had a certificate. A new authority would cut it off.
const USED_TLS: &str = "used-tls";

#[derive(Debug, Args)]
pub(crate) struct Cert {
    #[command(subcommand)]
    subject: CertSubject,
    /// The folder of certificates
    #[arg(long, global = true, value_name = "DIR", default_value = "certs")]
    certs: PathBuf,
    /// How long the certificate of a node or a client is valid
    #[arg(long, global = true, default_value_t = VALID_DAYS, value_parser = clap::value_parser!(u32).range(..=36_500))]
    days: u32,
}

#[derive(Debug, Subcommand)]
enum CertSubject {
    /// Create the authority of a cluster, and the certificate of the role postgres
    Init,
    /// Create or renew the certificate of a node
    Node {
        /// The node's number
        id: u32,
        /// All names and addresses under which clients and nodes reach it
        #[arg(required = true)]
        hosts: Vec<String>,
    },
    /// Create or renew the certificate of a role
    Client {
        /// The role's name
        role: String,
    },
}

impl Cert {
    pub(crate) fn run(self) -> Exit {
        perform(async {
            let issue = |identity: String, hosts: &[String]| {
                certificates::issue(&self.certs, &identity, hosts, self.days).map(|()| identity)
            };
            let identity = match &self.subject {
                CertSubject::Init => {
                    certificates::create_authority(&self.certs).map(|()| "ca".into())
                }
                CertSubject::Node { id, hosts } => issue(format!("node/{id}"), hosts),
                CertSubject::Client { role } => issue(format!("client/{role}"), &[]),
            }?;
            let [certificate, key] = files_of(&self.certs, &identity);
            println!("shardforge wrote {} and {}", certificate.display(), key.display());
            Ok(Exit::Ok)
        })
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// Check the hash chain, and name the first bad record
    Verify {
        /// A node's data directory
        #[arg(long, value_name = "DIR", default_value = "./shardforge-data")]
        data: PathBuf,
    },
}

impl AuditCommand {
    pub(crate) fn run(self) -> Exit {
        let Self::Verify { data } = self;
        perform(async {
            let (first, last) = audit::verify(&data.join("system/audit"))?;
            println!("shardforge verified first={first} last={} hash={}", last.number, last.hash);
            Ok(Exit::Ok)
        })
    }
}

/// The names of this machine, for a new certificate.
fn own_hosts(settings: &Settings) -> Vec<String> {
    let system = rustix::system::uname();
    let addresses = [&settings.sql_addr]
        .into_iter()
        .chain(&settings.advertise_addr)
        .chain(&settings.peer_addr)
        .chain(&settings.api_addr);
    let hosts = addresses
        .map(|address| host_of(address))
        .chain(["localhost", "127.0.0.1", "::1"])
        .chain(system.nodename().to_str());
    let mut hosts: Vec<_> = hosts
        .filter(|host| host.is_ascii() && !["", "0.0.0.0", "::", "off"].contains(host))
        .map(String::from)
        .collect();
    hosts.sort();
    hosts.dedup();
    hosts
}

/// Returns the folder of a node's certificates.
pub(crate) fn certificate_folder(settings: &Settings) -> PathBuf {
    let configured = settings.security.certificate_directory.clone();
    configured.unwrap_or_else(|| security_directory(&settings.data).join("certificates"))
}

/// Loads the certificates of a node. Creates missing ones, unless their paths are configured.
pub(crate) fn node_certificates(settings: &Settings) -> Fallible<Option<Arc<Tls>>> {
    let wanted = settings.security.clone();
    if !wanted.tls_enabled {
        return Ok(None);
    }
    let identity = format!("node/{}", settings.node.unwrap_or(1));
    let has_peers = settings.join.iter().any(|other| Some(other) != settings.peer_addr.as_ref());
    let may_differ = wanted.certificate_directory.is_none() && has_peers;
    let folder = certificate_folder(settings);
    let usual = TlsFiles::of(&folder, &identity);

    // Create a missing certificate, but no new authority if peers or clients depend on another one.
    if wanted.certificate_path.is_none() && !usual.certificate.exists() {
        if may_differ && !usual.authority.exists() {
            return Err(
                "all nodes need the same authority: use --certs DIR (see `shardforge cert`)".into(),
            );
        }
        let marker = security_directory(&settings.data).join(USED_TLS);
        if has_peers && marker.exists() && !usual.authority.exists() {
            return Err(
                format!("{} of this node's cluster is missing", usual.authority.display()).into()
            );
        }
        let own_authority = security_directory(&settings.data).join("certificates/ca.crt");
        if own_authority.exists() && !usual.authority.exists() {
            return Err(format!(
                "{0} has no certificates, and clients trust {1}: check --certs, or create a new authority with \
                 `shardforge cert init --certs {0}`",
                folder.display(),
                own_authority.display()
            )
            .into());
        }
        certificates::provide(&folder, &identity, &own_hosts(settings))?;
        tracing::info!(sslrootcert = %usual.authority.display(), "certificate created");
    }
    // Without peers and client certificates, the chain of a public certificate suffices.
    let own_chain = wanted
        .certificate_path
        .clone()
        .filter(|_| settings.peer_addr.is_none() && !wanted.client_auth_required);
    let tls = Tls::load(TlsFiles {
        authority: wanted.ca_certificate_path.or(own_chain).unwrap_or(usual.authority),
        certificate: wanted.certificate_path.unwrap_or(usual.certificate),
        key: wanted.private_key_path.unwrap_or(usual.key),
        cipher_suites: wanted.cipher_suites,
        client_auth: wanted.client_auth_required,
    })?;

    // A node with a peer address needs a certificate with its own identity.
    if settings.peer_addr.is_some() && tls.identity() != identity {
        return Err(format!("the certificate needs the URI shardforge://CLUSTER/{identity}").into());
    }
    tls.deny(&wanted.denied_identities);

    // Leave a marker, so that a later start can detect that the authority is missing.
    std::fs::write(security_directory(&settings.data).join(USED_TLS), "")?;
    Ok(Some(tls))
}
