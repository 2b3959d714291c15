//! Digests, random bytes and identifiers: the functions of the extensions `pgcrypto` and `uuid-ossp`, `sha384` and
//! `sha512`.

use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};

use super::FunctionDef;
use super::Implementation::Native as Do;
use super::Volatility::{Immutable as I, Volatile as V};
use super::bytes::{charge_digest, md5_digest};
use super::table::{STRICT, def};
use super::{Args, Outcome, system};
use crate::datum::Datum;
use crate::expr::EvalContext;
use shardforge_base::error::{SqlError, SqlState, sqlstate};

/// The maximum argument of `gen_random_bytes`.
const RANDOM_BYTES_MAX: i64 = 1_024;

// PostgreSQL numbers the functions of extensions when it installs them. The OIDs from 9100 on are not in use.
#[rustfmt::skip]
pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def(3421, "sha384", &[17], 17, I, STRICT, Do(sha384)),
    def(3422, "sha512", &[17], 17, I, STRICT, Do(sha512)),
    def(9100, "uuid_generate_v4", &[], 2950, V, STRICT, Do(system::random_uuid)),
    def(9101, "uuid_nil", &[], 2950, I, STRICT, Do(uuid_nil)),
    def(9102, "gen_random_bytes", &[23], 17, V, STRICT, Do(random_bytes)),
    def(9103, "digest", &[25, 25], 17, I, STRICT, Do(digest)),
    def(9104, "digest", &[17, 25], 17, I, STRICT, Do(digest)),
    def(9105, "hmac", &[25, 25, 25], 17, I, STRICT, Do(hmac)),
    def(9106, "hmac", &[17, 17, 25], 17, I, STRICT, Do(hmac)),
];

/// An algorithm: its name, the size of its blocks in bytes, and its function.
type Algorithm = (&'static str, usize, fn(&[u8]) -> Vec<u8>);

const ALGORITHMS: [Algorithm; 6] = [
    ("sha1", 64, |bytes| sha1::Sha1::digest(bytes).to_vec()),
    ("md5", 64, |bytes| md5_digest(bytes).to_vec()),
    ("sha224", 64, |bytes| Sha224::digest(bytes).to_vec()),
    ("sha256", 64, |bytes| Sha256::digest(bytes).to_vec()),
    ("sha384", 128, |bytes| Sha384::digest(bytes).to_vec()),
    ("sha512", 128, |bytes| Sha512::digest(bytes).to_vec()),
];

fn algorithm(name: &str) -> Result<Algorithm, SqlError> {
    let known = ALGORITHMS.iter().find(|(known, ..)| known.eq_ignore_ascii_case(name));
    known.copied().ok_or_else(|| {
        let message = format!("Cannot use \"{name}\": No such hash algorithm");
        SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
    })
}

/// Returns the bytes of an argument of type `bytea` or `text`.
fn content<'a>(args: &Args<'a>, index: usize) -> Result<&'a [u8], SqlError> {
    match args.datum(index) {
        Datum::Bytea(_) => args.bytes(index),
        _ => Ok(args.str(index)?.as_bytes()),
    }
}

fn sum(name: &str, bytes: &[u8]) -> Outcome {
    let (_, _, digest) = algorithm(name)?;
    charge_digest(bytes.len());
    Ok(Datum::Bytea(digest(bytes).into()))
}

fn sha384(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    sum("sha384", args.bytes(0)?)
}

fn sha512(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    sum("sha512", args.bytes(0)?)
}

fn digest(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    sum(args.str(1)?, content(&args, 0)?)
}

/// Computes the code of RFC 2104.
fn hmac(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (_, block, digest) = algorithm(args.str(2)?)?;
    let (message, key) = (content(&args, 0)?, content(&args, 1)?);
    charge_digest(message.len() + key.len());
    let mut padded = if key.len() > block { digest(key) } else { key.to_vec() };
    padded.resize(block, 0);
    let with = |mask: u8, rest: &[u8]| -> Vec<u8> {
        let masked = padded.iter().map(|byte| byte ^ mask);
        digest(&masked.chain(rest.iter().copied()).collect::<Vec<u8>>())
    };
    Ok(Datum::Bytea(with(0x5c, &with(0x36, message)).into()))
}

fn uuid_nil(_: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(Datum::Uuid(0))
}

fn random_bytes(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let count = args.i64(0)?;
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
