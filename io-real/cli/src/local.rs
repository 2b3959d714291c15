//! The file in which a running node lists its addresses and certificates, for the commands on its machine.
//!
//! # Invariants
//!
//! - The node holds a lock on the file as long as it runs. A file without a lock is ignored, so a command never sends
//!   a password to another program that has taken the port.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{self, Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::endpoint::Trust;
use crate::secure::certificate_folder;
use shardforge_io_real::config::{Settings, host_of, is_loopback};
use shardforge_io_real::security::Fallible;

const FILE: &str = "system/running.json";
const FILE_BYTES_MAX: u64 = 64 << 10;

/// How a command on the same machine reaches a node.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct RunningNode {
    pub(crate) sql: String,
    pub(crate) api: Option<String>,
    pub(crate) peer: Option<String>,
    /// `None` if TLS is turned off.
    pub(crate) trust: Option<Trust>,
    /// Whether clients on a loopback address need TLS.
    pub(crate) always_tls: bool,
}

impl RunningNode {
    /// Describes a node with these bound addresses.
    pub(crate) fn new(
        settings: &Settings,
        sql: &str,
        api: Option<&str>,
        peer: Option<&str>,
    ) -> Self {
        let security = &settings.security;
        let absolute = |path: PathBuf| path::absolute(&path).unwrap_or(path);
        let folder = absolute(certificate_folder(settings));
        let authority = security.ca_certificate_path.clone().map(absolute);
        let trust = Trust { authority: authority.unwrap_or(folder.join("ca.crt")), folder };
        let always_tls = security.tls_on_loopback || security.client_auth_required;
        // A certificate from another authority has the advertised name, and perhaps no loopback address.
        let named = settings.advertise_addr.as_deref().filter(|_| always_tls);
        Self {
            sql: reachable(sql, named),
            api: api.map(|address| reachable(address, named)),
            peer: peer.map(|address| reachable(address, None)),
            trust: security.tls_enabled.then_some(trust),
            always_tls,
        }
    }

    /// Writes the file. It is valid until the result is dropped.
    pub(crate) fn publish(&self, data: &Path) -> io::Result<File> {
        let path = data.join(FILE);
        let temporary = path.with_extension("new");
        let mut file = File::create(&temporary)?;
        file.try_lock()?;
        file.write_all(&serde_json::to_vec_pretty(self)?)?;
        fs::rename(temporary, path)?;
        Ok(file)
    }

    /// Returns the node that runs in a data directory. The error contains the next step.
    pub(crate) fn find(data: &Path) -> Fallible<Self> {
        let name = data.display();
        let absent = || {
            let other = "or name another one with --data DIR or --url URL";
            match data.exists() {
                true => format!(
                    "no node is running in {name}: wait if it is starting, start it again with its usual command, {other}"
                ),
                false => format!(
                    "no node is running in {name}, which does not exist: start a new one with `shardforge start --single-node --data {name}`, {other}"
                ),
            }
        };
        let file = File::open(data.join(FILE)).map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => format!(
                "the data directory {name} belongs to another user: run the command as that user, or use --url URL"
            ),
            _ => absent(), // the directory or the file is missing
        })?;
        if !matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
            return Err(absent().into());
        }
        let node = serde_json::from_reader(io::BufReader::new(file.take(FILE_BYTES_MAX)));
        Ok(node.map_err(|_| format!("{name}/{FILE} is damaged: restart the node, or use --url"))?)
    }

    /// Whether an address is the node's SQL or API port.
    pub(crate) fn has(&self, address: &str) -> bool {
        let numeric = address.replace("localhost:", "127.0.0.1:");
        self.api
            .iter()
            .chain([&self.sql])
            .any(|own_address| *own_address == numeric || own_address == address)
    }

    /// Whether a client needs TLS at one of the node's addresses.
    pub(crate) fn needs_tls(&self, address: &str) -> bool {
        self.always_tls || !is_loopback(address)
    }
}

/// Replaces the host of an address that stands for all interfaces: by that of `named`, or else by the loopback address.
fn reachable(address: &str, named: Option<&str>) -> String {
    let port = address.rsplit_once(':').map_or("", |(_, port)| port);
    match (host_of(address).parse::<IpAddr>(), named.and_then(|named| named.rsplit_once(':'))) {
        (Ok(ip), _) if !ip.is_unspecified() => address.to_owned(),
        (Err(_), _) => address.to_owned(),
        (Ok(_), Some((host, _))) => format!("{host}:{port}"),
        (Ok(IpAddr::V4(_)), None) => format!("{}:{port}", Ipv4Addr::LOCALHOST),
        (Ok(IpAddr::V6(_)), None) => format!("[{}]:{port}", Ipv6Addr::LOCALHOST),
    }
}
