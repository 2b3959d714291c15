//! The secret of a cluster. It signs tokens and determines the mock verifiers.
//!
//! Each node stores it in its record of the cluster. It is in no shard, so no backup and no statement reveals it.

use std::fmt;

use hmac::{Hmac, Mac};
use serde::{Deserialize, Serialize};
use sha2::Sha256;

use super::scram::keyed;
use crate::id::ClusterId;

/// A key that is the same on all nodes and after a restart.
#[derive(Clone, Copy, Eq, PartialEq, Serialize, Deserialize)]
pub struct ClusterSecret([u8; 32]);

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret")
    }
}

impl ClusterSecret {
    /// Returns the secret of a new cluster. `entropy` is the random secret of its founder.
    pub fn new(entropy: &[u8; 32], cluster: ClusterId) -> Self {
        Self(keyed(entropy).chain_update(cluster.0.to_be_bytes()).finalize().into_bytes().into())
    }

    /// Returns the HMAC of a list. Its first part names the purpose.
    pub(super) fn signer(&self, parts: &[&[u8]]) -> Hmac<Sha256> {
        parts.iter().fold(keyed(&self.0), |signer, part| {
            signer.chain_update((part.len() as u64).to_be_bytes()).chain_update(part)
        })
    }

    /// Returns the result of [`Self::signer`].
    pub(super) fn sign(&self, parts: &[&[u8]]) -> [u8; 32] {
        self.signer(parts).finalize().into_bytes().into()
    }
}
