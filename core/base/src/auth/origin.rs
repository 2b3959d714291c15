//! Where a client comes from, and the count of its failed logins.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::time::Mono;

/// Failed logins are counted for this time.
const WINDOW: Duration = Duration::from_mins(1);
/// Failures in one window: of a user from one host, and of all users from it.
const FAILURES_MAX: [u32; 2] = [10, 100];
const COUNTERS_MAX: usize = 100_000;

/// The connection of a client, as the shell has verified it.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ClientOrigin {
    /// `host:port`.
    pub address: String,
    /// The `host:port` to which the client has connected, if it is known.
    pub server: String,
    /// Whether the address is a loopback address.
    pub is_local: bool,
    /// `None` if the connection does not use TLS.
    pub tls: Option<TlsCipher>,
    /// The identity in the client's certificate, such as `client/ann`.
    pub identity: Option<String>,
}

/// The encryption that a handshake has chosen.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct TlsCipher {
    /// The version of the protocol, such as `TLSv1.3`.
    pub version: String,
    /// The name of the cipher suite in the registry of IANA.
    pub suite: String,
    /// The length of the key.
    pub bits: u16,
}

impl ClientOrigin {
    /// Whether the connection uses TLS.
    pub fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    pub fn host(&self) -> &str {
        self.address.rsplit_once(':').map_or(&self.address, |(host, _)| host)
    }

    /// Returns the role that the certificate names.
    pub fn certified_user(&self) -> Option<&str> {
        self.identity.as_ref()?.strip_prefix("client/")
    }
}

/// The clients that must use TLS.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum TlsRule {
    /// None.
    #[default]
    Never,
    /// Those of other machines.
    Remote,
    /// All.
    Always,
}

impl TlsRule {
    pub fn admits(self, origin: &ClientOrigin) -> bool {
        origin.has_tls() || self == Self::Never || (self == Self::Remote && origin.is_local)
    }
}

/// Failed logins of the present window.
#[derive(Default)]
pub struct FailedLogins {
    counts: BTreeMap<[u8; 32], u32>,
    since: Option<Mono>,
}

impl FailedLogins {
    fn keys(user: &str, host: &str) -> [[u8; 32]; 2] {
        [Sha256::digest(format!("{host} {user}")).into(), Sha256::digest(host).into()]
    }

    pub fn are_too_many(&mut self, now: Mono, user: &str, host: &str) -> bool {
        if self.since.take_if(|since| WINDOW <= now.since(*since)).is_some() {
            self.counts.clear();
        }
        let is_reached = |(key, most)| self.counts.get(&key).is_some_and(|count| most <= *count);
        !self.counts.is_empty()
            && Self::keys(user, host).into_iter().zip(FAILURES_MAX).any(is_reached)
    }

    /// Counts a failure. Returns `false` if there are too many already.
    pub fn count(&mut self, now: Mono, user: &str, host: &str) -> bool {
        if self.are_too_many(now, user, host) {
            return false;
        }
        self.since.get_or_insert(now);
        for key in Self::keys(user, host) {
            if self.counts.len() < COUNTERS_MAX || self.counts.contains_key(&key) {
                *self.counts.entry(key).or_default() += 1;
            }
        }
        true
    }
}
