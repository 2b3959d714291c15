//! The credentials of a single call: a password or a bearer token.
//!
//! A token is the ClientProof of SCRAM (RFC 5802, section 3) for a role and an expiry. So each node checks it with the role's
//! verifier, the verifier is not sufficient to make one, and a new password revokes it.

use std::fmt;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use hmac::Mac;

use super::scram::{ClientKey, Verifier, keyed};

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
    proof: ClientKey,
}

impl BearerToken {
    /// Returns the text of a new token. Without a key it only names the role, which suffices where no password is needed.
    pub fn issue(user: &str, key: Option<(&Verifier, ClientKey)>, now_s: u64) -> String {
        let expires = now_s + TOKEN_SECONDS;
        let proof =
            key.map(|(verifier, key)| masked(key, verifier, user, expires)).unwrap_or_default();
        BASE64_URL_SAFE_NO_PAD
            .encode([&expires.to_be_bytes()[..], &proof, user.as_bytes()].concat())
    }

    pub fn parse(text: &str) -> Option<Self> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
        let (expires, rest) = bytes.split_first_chunk()?;
        let (proof, user) = rest.split_first_chunk()?;
        let user = str::from_utf8(user).ok()?.to_owned();
        Some(Self { user, expires: u64::from_be_bytes(*expires), proof: *proof })
    }

    pub fn is_valid(&self, verifier: &Verifier, now_s: u64) -> bool {
        (now_s + 1..=now_s + TOKEN_SECONDS + SKEW_SECONDS).contains(&self.expires)
            && verifier.accepts(&masked(self.proof, verifier, &self.user, self.expires))
    }
}

/// Turns a key into a proof, or a proof into a key.
fn masked(mut key: ClientKey, verifier: &Verifier, user: &str, expires: u64) -> ClientKey {
    let signer = keyed(&verifier.stored_key).chain_update("shardforge token");
    let signature = signer.chain_update(expires.to_be_bytes()).chain_update(user).finalize();
    key.iter_mut().zip(signature.into_bytes()).for_each(|(byte, mask)| *byte ^= mask);
    key
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::super::scram::derive;
    use super::*;

    #[test]
    fn a_token_is_bound_to_its_hour_its_role_and_the_password() {
        let verifier = derive("pencil", "salt".into(), async || ()).now_or_never().unwrap();
        let issued = |key| {
            BearerToken::parse(&BearerToken::issue("ann", Some((&verifier, key)), 1_000)).unwrap()
        };
        let key = verifier.key_of("pencil").unwrap();
        assert_eq!(
            [699, 700, 4_599, 4_600].map(|now| issued(key).is_valid(&verifier, now)),
            [false, true, true, false]
        );
        let [later, other] = [
            BearerToken { expires: 4_601, ..issued(key) },
            BearerToken { user: "bob".into(), ..issued(key) },
        ];
        for forged in [later, other, issued(verifier.stored_key[..].try_into().unwrap())] {
            assert!(!forged.is_valid(&verifier, 1_000));
        }
    }
}
