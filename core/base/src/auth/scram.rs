//! Stored verifiers for SCRAM-SHA-256 (RFC 5802, section 3). A verifier can check a password but cannot be used to
//! log in. The shell performs the exchange with the client.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use futures_util::FutureExt;
use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::principal::Principal;
use super::secret::ClusterSecret;
use crate::rng::{Rng, SecretRng};

/// Minimum number of PBKDF2 iterations in a verifier.
pub const ITERATIONS_MIN: u32 = 4_096;
/// Number of iterations in a new verifier.
pub const ITERATIONS: u32 = 15_000;
/// Maximum number of iterations in a verifier. The client has to run them.
const ITERATIONS_MAX: u32 = 10_000_000;
const KEY_BYTES: usize = 32;
/// Length of the salt of a new verifier.
const SALT_BYTES: usize = 16;
/// Maximum length of a salt. A client gets it before its login.
const SALT_BYTES_MAX: usize = 1_024;

/// A stored verifier. The fields have the names of the RFC.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Verifier {
    /// The salt.
    pub salt: Bytes,
    /// PBKDF2 iterations.
    pub iterations: u32,
    /// StoredKey.
    pub stored_key: Bytes,
    /// ServerKey.
    pub server_key: Bytes,
}

/// Returns a verifier for a user that does not exist or has no password. No password matches it, because its keys are
/// random.
///
/// It has the iterations and the salt length of one of the roles, so each shape is as frequent among unknown names as among
/// existing ones. Rendezvous hashing chooses that role: a new role changes the choice only for its own share of the names.
pub fn mock<'a>(
    secret: &ClusterSecret,
    user: &str,
    roles: impl Iterator<Item = &'a Principal>,
) -> Verifier {
    let key = secret.sign(&[b"mock", user.as_bytes()]);
    let choice = SecretRng::new(&key, 0).next_u64();
    let (iterations, salt_bytes) = roles
        .filter(|role| role.login)
        .filter_map(|role| Some((role.oid, role.verifier.as_ref()?)))
        .max_by_key(|(oid, _)| Rng::new(choice ^ u64::from(*oid)).next_u64())
        .map_or((ITERATIONS, SALT_BYTES), |(_, model)| (model.iterations, model.salt.len()));
    // Another shape has another salt, as after a new password.
    let mut rng = SecretRng::new(&key, u64::from(iterations) << 32 | salt_bytes as u64);
    let mut draw = |len: usize| -> Bytes {
        (0..len.div_ceil(8)).flat_map(|_| rng.next_u64().to_be_bytes()).take(len).collect()
    };
    Verifier {
        salt: draw(salt_bytes),
        iterations,
        stored_key: draw(KEY_BYTES),
        server_key: draw(KEY_BYTES),
    }
}

/// Parses PostgreSQL's text form, `SCRAM-SHA-256$iterations:salt$StoredKey:ServerKey` in Base64. Returns `None` if
/// the text is invalid or the number of iterations or the length of the salt is out of range.
pub fn parse(text: &str) -> Option<Verifier> {
    let rest = text.strip_prefix("SCRAM-SHA-256$")?;
    let (head, keys) = rest.split_once('$')?;
    let (iterations, salt) = head.split_once(':')?;
    let (stored_key, server_key) = keys.split_once(':')?;
    let verifier = Verifier {
        salt: base64(salt)?,
        iterations: iterations.parse().ok()?,
        stored_key: base64(stored_key)?,
        server_key: base64(server_key)?,
    };
    let sound = (ITERATIONS_MIN..=ITERATIONS_MAX).contains(&verifier.iterations)
        && verifier.stored_key.len() == KEY_BYTES
        && verifier.server_key.len() == KEY_BYTES
        && (1..=SALT_BYTES_MAX).contains(&verifier.salt.len());
    sound.then_some(verifier)
}

fn base64(text: &str) -> Option<Bytes> {
    BASE64_STANDARD.decode(text).ok().map(Bytes::from)
}

/// The text form that [`parse`] reads.
pub fn to_text(verifier: &Verifier) -> String {
    let [salt, stored, server] = [&verifier.salt, &verifier.stored_key, &verifier.server_key]
        .map(|bytes| BASE64_STANDARD.encode(bytes));
    format!("SCRAM-SHA-256${}:{salt}${stored}:{server}", verifier.iterations)
}

pub(super) fn keyed(key: &[u8]) -> Hmac<Sha256> {
    Hmac::new_from_slice(key).unwrap_or_else(|_| unreachable!("HMAC takes keys of any length"))
}

impl Verifier {
    /// Whether a password is right. It takes some milliseconds. A comparison of hashes need not take constant time.
    pub fn accepts(&self, password: &str) -> bool {
        keys(password, &self.salt, self.iterations, async || ())
            .now_or_never()
            .is_some_and(|[client_key, _]| Sha256::digest(client_key)[..] == self.stored_key[..])
    }
}

/// Returns ClientKey and ServerKey.
async fn keys(
    password: &str,
    salt: &[u8],
    iterations: u32,
    pause: impl AsyncFn(),
) -> [[u8; KEY_BYTES]; 2] {
    let key = keyed(stringprep::saslprep(password).as_deref().unwrap_or(password).as_bytes());
    let mut last =
        key.clone().chain_update(salt).chain_update(1_u32.to_be_bytes()).finalize().into_bytes();
    let mut salted = last;
    for _ in 1..iterations {
        last = key.clone().chain_update(last).finalize().into_bytes();
        salted.iter_mut().zip(last).for_each(|(sum, byte)| *sum ^= byte);
        pause().await;
    }
    ["Client Key", "Server Key"]
        .map(|name| keyed(&salted).chain_update(name).finalize().into_bytes().into())
}

/// Computes the verifier of a password. It takes some milliseconds, so `pause` is awaited after each iteration.
pub async fn derive(password: &str, salt: Bytes, pause: impl AsyncFn()) -> Verifier {
    let [client, server] = keys(password, &salt, ITERATIONS, pause).await;
    Verifier {
        salt,
        iterations: ITERATIONS,
        stored_key: Sha256::digest(client).to_vec().into(),
        server_key: server.to_vec().into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mock_is_the_same_for_the_same_user_only() {
        let mock = |entropy, user| {
            mock(
                &ClusterSecret::new(&[entropy; 32], crate::id::ClusterId(1)),
                user,
                std::iter::empty(),
            )
        };
        assert_eq!(mock(1, "a"), mock(1, "a"));
        assert_ne!(mock(1, "a").salt, mock(1, "b").salt);
        assert_ne!(mock(1, "a").salt, mock(2, "a").salt);
    }

    #[test]
    fn postgresqls_text_form_is_read() {
        let text = "SCRAM-SHA-256$4096:AAECAwQFBgcICQoLDA0ODw==$\
                    AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=:\
                    //////////////////////////////////////////8=";
        let verifier = parse(text).unwrap();
        assert_eq!(verifier.iterations, 4096);
        assert_eq!(&verifier.salt[..], &(0..16).collect::<Vec<u8>>()[..]);
        assert_eq!(&verifier.server_key[..], &[0xff; 32]);
        assert_eq!(parse("md5abc"), None);
        assert_eq!(parse(&text.replace("AAEC", &"AAEC".repeat(400))), None);
        assert_eq!(parse(&text.replace("4096", "1")), None);
    }
}
