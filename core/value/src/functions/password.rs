//! The password hashes of the extension `pgcrypto`.
//!
//! # Source
//!
//! Provos and Mazières, "A Future-Adaptable Password Scheme", 1999. The manual page crypt(5).

use md5::{Digest, Md5};
use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_base::{limit, work};

use super::digest::random_bytes;
use super::registry::{Implementation, Outcome, invalid, text};
use crate::expr::EvalContext;
use crate::types::bounds::WorkBudget;

const BCRYPT_DIGITS: &[u8; 64] =
    b"./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
const MD5_DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const BCRYPT_ROUND_UNITS: u64 = 600;
/// bcrypt ignores the rest of a longer password.
const BCRYPT_KEY_BYTES_MAX: usize = 72;
/// The text of a hash omits the last of its 24 bytes.
const BCRYPT_HASH_BYTES: usize = 23;

declarations! {
    #[sql(15000 crypt(TEXT, TEXT) -> TEXT, Immutable)]
    => Implementation::Session;
}

functions!(
    #[sql(15001 gen_salt(TEXT) -> TEXT, Volatile)]
    #[sql(15002 gen_salt(TEXT, INT4) -> TEXT, Volatile)]
    fn gen_salt(kind: &str, cost: Option<i64>, context: &EvalContext<'_>) -> Outcome {
        let digits = |bytes| random_bytes(bytes, context)?.get().map(bcrypt_digits);
        match (kind.to_ascii_lowercase().as_str(), cost.filter(|cost| *cost != 0).unwrap_or(6)) {
            ("bf", cost @ 4..=31) => text(format!("$2a${cost:02}${}", digits(16)?)),
            ("bf", _) => Err(invalid("gen_salt: Incorrect number of rounds")),
            ("md5", _) => text(format!("$1${}", digits(6)?)),
            ("des" | "xdes", _) => Err(no_des()),
            _ => Err(invalid("gen_salt: Unknown salt algorithm")),
        }
    }
);

/// Returns the result of `crypt`. It takes long, so the executor calls it on a worker.
///
/// # Errors
///
/// 22023 or 39000 for an invalid salt, 0A000 for DES, 54001 if the cost is too high.
pub fn crypt(password: &str, salt: &str) -> Outcome {
    match salt.as_bytes() {
        [b'$', b'2', b'x', b'$', ..] if !password.is_ascii() => {
            Err(SqlError::unsupported("a hash of the kind $2x$ for a password that is not ASCII"))
        }
        [b'$', b'2', b'a' | b'x', b'$', ..] => bcrypt(password, salt),
        [b'$', b'2', b'$', ..] => {
            Err(SqlError::new(SqlState::new("39000"), "crypt(3) returned NULL"))
        }
        [b'$', b'1', b'$', ..] => md5_crypt(password.as_bytes(), &salt[3..]),
        [] | [_] => Err(invalid("invalid salt")),
        _ => Err(no_des()), // any other two characters are a salt for DES
    }
}

fn no_des() -> SqlError {
    SqlError::unsupported("a password hash with DES").hint("Use gen_salt('bf').")
}

/// Encodes bytes in the base64 alphabet of bcrypt, without padding.
fn bcrypt_digits(bytes: &[u8]) -> String {
    let digit = |bit: usize| {
        let pair =
            u16::from_be_bytes([bytes[bit / 8], bytes.get(bit / 8 + 1).copied().unwrap_or(0)]);
        char::from(BCRYPT_DIGITS[usize::from(pair >> (10 - bit % 8) & 63)])
    };
    (0..bytes.len() * 8).step_by(6).map(digit).collect()
}

/// Returns the cost and the salt at the start of a hash.
/// That start has the form `$2a$06$` with 22 digits of salt after it. Returns `None` if the cost or the salt is invalid.
fn bcrypt_setting(hash: &str) -> Option<(u32, [u8; 16])> {
    let cost =
        hash.get(4..7)?.strip_suffix('$').filter(|cost| !cost.starts_with('+'))?.parse().ok()?;
    let mut salt = 0u128;
    for (at, digit) in hash.get(7..29)?.bytes().enumerate() {
        let value = BCRYPT_DIGITS.iter().position(|candidate| *candidate == digit)? as u128;
        salt |= value << 122 >> (6 * at);
    }
    (4..=31).contains(&cost).then_some((cost, salt.to_be_bytes()))
}

fn bcrypt(password: &str, setting: &str) -> Outcome {
    let (cost, salt) = bcrypt_setting(setting).ok_or_else(|| invalid("invalid salt"))?;
    if limit::BCRYPT_COST_MAX < cost {
        return Err(SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, "the call would take too long")
            .hint(format!("Use a cost of at most {}.", limit::BCRYPT_COST_MAX)));
    }
    work::charge(BCRYPT_ROUND_UNITS << cost);
    let key = Vec::from_iter(password.bytes().chain([0]).take(BCRYPT_KEY_BYTES_MAX));
    let hash = bcrypt::bcrypt(cost, salt, &key);
    text(format!(
        "{}{}{}",
        &setting[..7],
        bcrypt_digits(&salt),
        bcrypt_digits(&hash[..BCRYPT_HASH_BYTES])
    ))
}

/// Returns the hash `$1$salt$digits` of the method md5crypt. `setting` is the text after `$1$`; at most 8 bytes of it are the salt.
/// The method fixes the inputs of each round and the order of the bytes in the result.
fn md5_crypt(password: &[u8], setting: &str) -> Outcome {
    let end = setting.find('$').unwrap_or(setting.len()).min(8);
    let shown = setting.get(..end).ok_or_else(|| invalid("invalid salt"))?;
    WorkBudget::begin().spend(2_000 + 64 * password.len() as u64)?;
    let salt = shown.as_bytes();
    let md5 = |parts: &[&[u8]]| Md5::digest(parts.concat()).to_vec();
    let mut filler =
        Vec::from_iter(md5(&[password, salt, password]).into_iter().cycle().take(password.len()));
    let halves = (0..usize::BITS).map(|bit| password.len() >> bit).take_while(|rest| 0 < *rest);
    filler.extend(halves.map(|rest| if rest & 1 == 1 { 0 } else { password[0] }));
    let mut hash = md5(&[password, b"$1$", salt, &filler]);
    for round in 0..1_000 {
        let (first, last) =
            if round % 2 == 1 { (password, &hash[..]) } else { (&hash[..], password) };
        hash = md5(&[
            first,
            if round % 3 == 0 { &[] } else { salt },
            if round % 7 == 0 { &[] } else { password },
            last,
        ]);
    }
    let bits = u128::from_le_bytes(
        [12usize, 6, 0, 13, 7, 1, 14, 8, 2, 15, 9, 3, 5, 10, 4, 11].map(|at| hash[at]),
    );
    let digits = (0..22u32).map(|at| char::from(MD5_DIGITS[(bits >> (6 * at) & 63) as usize]));
    text(format!("$1${shown}${}", String::from_iter(digits)))
}
