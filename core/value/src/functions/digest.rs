//! Digests, and the functions of the extension `pgcrypto`.
//!
//! PostgreSQL numbers the functions of an extension when it installs them. Here their OIDs are fixed.

use hmac::{EagerHash, Hmac, KeyInit, Mac};
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};
use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_base::work;

use super::binary_string::hex;
use super::registry::{Outcome, text};
use crate::datum::Datum;
use crate::expr::EvalContext;

/// Number of bytes whose digest is computed for one unit of work.
const DIGEST_BYTES_PER_UNIT: usize = 32;
/// The maximum argument of `gen_random_bytes`.
const RANDOM_BYTES_MAX: i64 = 1_024;
/// Number of bytes whose SHA-2 digest is computed for one unit of work.
const SHA2_BYTES_PER_UNIT: usize = 16;

functions!(
    #[sql(2311 md5(TEXT) -> TEXT, Immutable)]
    #[sql(2321 md5(BYTEA) -> TEXT, Immutable)]
    fn md5(bytes: &[u8]) -> Outcome {
        charge_digest(bytes.len());
        text(md5_hex(bytes))
    }

    #[sql(3421 sha384(BYTEA) -> BYTEA, Immutable)]
    fn sha384(bytes: &[u8]) -> Outcome {
        sha2::<Sha384>(bytes)
    }

    #[sql(3422 sha512(BYTEA) -> BYTEA, Immutable)]
    fn sha512(bytes: &[u8]) -> Outcome {
        sha2::<Sha512>(bytes)
    }

    #[sql(9103 digest(TEXT, TEXT) -> BYTEA, Immutable)]
    #[sql(9104 digest(BYTEA, TEXT) -> BYTEA, Immutable)]
    fn digest(bytes: &[u8], name: &str) -> Outcome {
        let algorithm = algorithm(name)?;
        charge_digest(bytes.len());
        Ok(Datum::Bytea((algorithm.digest)(bytes).into()))
    }

    /// Computes the code of RFC 2104.
    #[sql(9105 hmac(TEXT, TEXT, TEXT) -> BYTEA, Immutable)]
    #[sql(9106 hmac(BYTEA, BYTEA, TEXT) -> BYTEA, Immutable)]
    fn hmac(message: &[u8], key: &[u8], name: &str) -> Outcome {
        let algorithm = algorithm(name)?;
        charge_digest(message.len() + key.len());
        Ok(Datum::Bytea((algorithm.hmac)(message, key).into()))
    }

    #[sql(9102 gen_random_bytes(INT4) -> BYTEA, Volatile)]
    pub(super) fn random_bytes(count: i64, context: &EvalContext<'_>) -> Outcome {
        if !(1..=RANDOM_BYTES_MAX).contains(&count) {
            return Err(SqlError::new(SqlState::new("39000"), "Length not in range"));
        }
        let count = usize::try_from(count).unwrap_or(0);
        let mut bytes = Vec::with_capacity(count + 8);
        while bytes.len() < count {
            bytes.extend_from_slice(&context.random_bits()?.to_le_bytes());
        }
        bytes.truncate(count);
        Ok(Datum::Bytea(bytes.into()))
    }

    #[sql(3420 sha256(BYTEA) -> BYTEA, Immutable)]
    fn sha256(bytes: &[u8]) -> Outcome {
        sha2::<Sha256>(bytes)
    }

    #[sql(3419 sha224(BYTEA) -> BYTEA, Immutable)]
    fn sha224(bytes: &[u8]) -> Outcome {
        sha2::<Sha224>(bytes)
    }
);

/// Charges the work of a digest of `len` bytes.
pub(super) fn charge_digest(len: usize) {
    work::charge((len / DIGEST_BYTES_PER_UNIT) as u64);
}

/// Returns the MD5 sum as hexadecimal digits.
pub(crate) fn md5_hex(bytes: &[u8]) -> String {
    hex(&md5::Md5::digest(bytes))
}

/// A hash function of `digest` and `hmac`.
#[derive(Clone, Copy)]
struct Algorithm {
    name: &'static str,
    digest: fn(&[u8]) -> Vec<u8>,
    hmac: fn(message: &[u8], key: &[u8]) -> Vec<u8>,
}

impl Algorithm {
    const fn of<D: EagerHash>(name: &'static str) -> Self {
        Self {
            name,
            digest: |bytes| D::digest(bytes).to_vec(),
            hmac: |message, key| {
                let code = Hmac::<D>::new_from_slice(key).expect("HMAC takes a key of any length");
                code.chain_update(message).finalize().into_bytes().to_vec()
            },
        }
    }
}

const ALGORITHMS: [Algorithm; 6] = [
    Algorithm::of::<sha1::Sha1>("sha1"),
    Algorithm::of::<md5::Md5>("md5"),
    Algorithm::of::<Sha224>("sha224"),
    Algorithm::of::<Sha256>("sha256"),
    Algorithm::of::<Sha384>("sha384"),
    Algorithm::of::<Sha512>("sha512"),
];

fn algorithm(name: &str) -> Result<Algorithm, SqlError> {
    let known = ALGORITHMS.iter().find(|known| known.name.eq_ignore_ascii_case(name));
    known.copied().ok_or_else(|| {
        let message = format!("Cannot use \"{name}\": No such hash algorithm");
        SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
    })
}

fn sha2<D: Digest>(bytes: &[u8]) -> Outcome {
    work::charge((bytes.len() / SHA2_BYTES_PER_UNIT) as u64);
    Ok(Datum::Bytea(D::digest(bytes).to_vec().into()))
}

/// Returns the checksum by which PostgreSQL orders the words of a `tsquery` and shows trigrams. It has the reflected table
/// of CRC-32, but shifts to the left.
pub(super) fn word_checksum(word: &str) -> u32 {
    let entry = |byte: u32| (0..8).fold(byte, |bits, _| bits >> 1 ^ ((bits & 1) * 0xedb8_8320));
    !word.bytes().fold(u32::MAX, |sum, byte| entry(sum >> 24 ^ u32::from(byte)) ^ sum << 8)
}
