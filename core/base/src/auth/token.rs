//! The credentials of a single call: a password or a bearer token.
//!
//! A token names a role and an expiry. Its signature is an HMAC with the secret of the cluster. It also covers the role's verifier,
//! so a new password revokes the token. Without the secret, a token reveals nothing about the password.

use std::fmt;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use hmac::{Hmac, Mac};
use sha2::Sha256;

use super::scram::Verifier;
use super::secret::ClusterSecret;

/// How long a token is valid.
pub const TOKEN_SECONDS: u64 = 3_600;
/// The clock of the issuing node may be ahead by this much.
const SKEW_SECONDS: u64 = 300;

/// What a caller presents in addition to its certificate.
#[derive(Clone, Default, Eq, PartialEq)]
pub enum Credential {
    /// Nothing.
    #[default]
    None,
    /// The name of a role and its password.
    Password(String, String),
    /// The text of a token.
    Token(String),
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credential")
    }
}

pub struct BearerToken {
    pub user: String,
    /// In seconds since 1970.
    expires: u64,
    signature: [u8; 32],
}

impl BearerToken {
    /// Returns the text of a new token. Without a verifier it only names the role, which suffices where no password is needed.
    pub fn issue(
        secret: &ClusterSecret,
        user: &str,
        verifier: Option<&Verifier>,
        now_s: u64,
    ) -> String {
        let expires = now_s + TOKEN_SECONDS;
        let signature: [u8; 32] = verifier.map_or([0; 32], |verifier| {
            signer(secret, verifier, user, expires).finalize().into_bytes().into()
        });
        BASE64_URL_SAFE_NO_PAD
            .encode([&expires.to_be_bytes()[..], &signature, user.as_bytes()].concat())
    }

    pub fn parse(text: &str) -> Option<Self> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
        let (expires, rest) = bytes.split_first_chunk()?;
        let (signature, user) = rest.split_first_chunk()?;
        let user = str::from_utf8(user).ok()?.to_owned();
        Some(Self { user, expires: u64::from_be_bytes(*expires), signature: *signature })
    }

    /// Whether this cluster has issued it for the verifier, and it has not expired.
    pub fn is_valid(&self, secret: &ClusterSecret, verifier: &Verifier, now_s: u64) -> bool {
        (now_s + 1..=now_s + TOKEN_SECONDS + SKEW_SECONDS).contains(&self.expires)
            && signer(secret, verifier, &self.user, self.expires)
                .verify_slice(&self.signature)
                .is_ok()
    }
}

fn signer(secret: &ClusterSecret, verifier: &Verifier, user: &str, expires: u64) -> Hmac<Sha256> {
    secret.signer(&[b"token", &expires.to_be_bytes(), user.as_bytes(), &verifier.stored_key])
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::super::scram::derive;
    use super::*;
    use crate::id::ClusterId;

    #[test]
    fn a_token_is_bound_to_its_hour_its_role_the_password_and_the_cluster() {
        let [verifier, changed] = ["pencil", "pen"]
            .map(|password| derive(password, "salt".into(), async || ()).now_or_never().unwrap());
        let [secret, foreign] =
            [1, 2].map(|entropy| ClusterSecret::new(&[entropy; 32], ClusterId(1)));
        let issued = |secret, verifier| {
            BearerToken::parse(&BearerToken::issue(secret, "ann", verifier, 1_000)).unwrap()
        };
        let token = || issued(&secret, Some(&verifier));
        assert_eq!(
            [699, 700, 4_599, 4_600].map(|now| token().is_valid(&secret, &verifier, now)),
            [false, true, true, false]
        );
        for forged in [
            BearerToken { expires: 4_601, ..token() },
            BearerToken { user: "bob".into(), ..token() },
            issued(&foreign, Some(&verifier)),
            issued(&secret, Some(&changed)),
            issued(&secret, None),
        ] {
            assert!(!forged.is_valid(&secret, &verifier, 1_000));
        }
    }
}
