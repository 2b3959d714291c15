//! A folder of certificates, and the identities in them.
//!
//! ```text
//! ca.crt, ca.key                      shardforge://CLUSTER/ca
//! node-1.crt, node-1.key              shardforge://CLUSTER/node/1, and the node's host names
//! client-ROLE.crt, client-ROLE.key    shardforge://CLUSTER/client/ROLE; the common name is the role
//! ```

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::extensions::GeneralName;

use super::{Fallible, read_named, read_secret, sha256};
use crate::disk::{make_directory, write_durably};

/// The identity that may call `init` and `status`.
pub const OPERATOR: &str = "client/postgres";
/// How long a new certificate of a node or a client is valid.
pub const VALID_DAYS: u32 = 825;
const AUTHORITY_DAYS: u32 = 3_650;
const DAY: Duration = Duration::from_secs(86_400);

/// The subject of a certificate.
#[derive(Clone, Debug, Default)]
pub struct Certified {
    /// Empty if the certificate has no URI of ours.
    pub cluster: String,
    /// Such as `node/1`. Without a URI it is `client/` and the common name.
    pub identity: String,
    /// End of the validity, in seconds since 1970.
    pub expires: i64,
}

impl Certified {
    /// Reads a certificate without verifying it.
    pub fn of(der: &[u8]) -> Fallible<Self> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der)?;
        let names = certificate.subject_alternative_name()?;
        let uri = names.iter().flat_map(|names| &names.value.general_names).find_map(|name| {
            let GeneralName::URI(uri) = name else { return None };
            uri.strip_prefix("shardforge://")?.split_once('/')
        });
        let common = certificate.subject().iter_common_name().find_map(|name| name.as_str().ok());
        let client = format!("client/{}", common.unwrap_or_default());
        let (cluster, identity) = uri.unwrap_or(("", &client));
        Ok(Self {
            cluster: cluster.into(),
            identity: identity.into(),
            expires: certificate.validity().not_after.timestamp(),
        })
    }
}

/// The files of an identity: its certificate and its key.
pub fn files_of(folder: &Path, identity: &str) -> [PathBuf; 2] {
    ["crt", "key"].map(|end| folder.join(format!("{}.{end}", identity.replace('/', "-"))))
}

fn parameters(
    cluster: &str,
    identity: &str,
    hosts: &[String],
    days: u32,
) -> Fallible<CertificateParams> {
    let mut wanted = CertificateParams::new(hosts)?;
    let uri = format!("shardforge://{cluster}/{identity}");
    wanted.subject_alt_names.push(SanType::URI(uri.try_into()?));
    wanted
        .distinguished_name
        .push(DnType::CommonName, identity.strip_prefix("client/").unwrap_or(identity));
    wanted.distinguished_name.push(DnType::OrganizationName, format!("ShardForge {cluster}"));
    wanted.not_before = (SystemTime::now() - DAY).into();
    wanted.not_after = (SystemTime::now() + DAY * days).into();
    wanted.use_authority_key_identifier_extension = true;
    Ok(wanted)
}

fn save(folder: &Path, identity: &str, certificate: &str, key: &KeyPair) -> Fallible<()> {
    let [public, private] = files_of(folder, identity);
    write_durably(&private, key.serialize_pem().as_bytes())?;
    write_durably(&public, certificate.as_bytes())?;
    Ok(fs::set_permissions(public, fs::Permissions::from_mode(0o644))?)
}

/// Creates the authority of a new cluster, and the operator's certificate. Fails if the folder has an authority.
pub fn create_authority(folder: &Path) -> Fallible<()> {
    if folder.join("ca.crt").exists() {
        return Err(format!("{} already has an authority", folder.display()).into());
    }
    make_directory(folder)?;
    let key = new_key()?;
    let mut wanted = parameters(&sha256(key.public_key_raw())[..16], "ca", &[], AUTHORITY_DAYS)?;
    wanted.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    wanted.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    save(folder, "ca", &wanted.self_signed(&key)?.pem(), &key)?;
    issue(folder, OPERATOR, &[], VALID_DAYS)
}

/// Creates or replaces the certificate of an identity. Only one with `hosts` is valid for a server.
pub fn issue(folder: &Path, identity: &str, hosts: &[String], days: u32) -> Fallible<()> {
    let [public, private] = files_of(folder, "ca");
    let authority = CertificateDer::from_pem_slice(read_named(&public)?.as_bytes())?;
    let issuer = Issuer::from_ca_cert_der(&authority, KeyPair::from_pem(&read_secret(&private)?)?)?;
    let cluster = Certified::of(&authority)?.cluster;
    let mut wanted =
        parameters(if cluster.is_empty() { "cluster" } else { &cluster }, identity, hosts, days)?;
    wanted.is_ca = IsCa::ExplicitNoCa;
    wanted.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    wanted.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if !hosts.is_empty() {
        wanted.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    let key = new_key()?;
    save(folder, identity, &wanted.signed_by(&key, &issuer)?.pem(), &key)
}

/// Creates what a node lacks at its first start. Several nodes may share the folder.
pub fn provide(folder: &Path, identity: &str, hosts: &[String]) -> Fallible<()> {
    make_directory(folder)?;
    let lock = File::open(folder)?;
    lock.lock()?;
    if !folder.join("ca.crt").exists() {
        create_authority(folder)?;
    }
    issue(folder, identity, hosts, VALID_DAYS)
}

/// The default of rcgen is P-384, whose handshakes take milliseconds on the thread of the node.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}
