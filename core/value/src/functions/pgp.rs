//! The OpenPGP functions of the extension `pgcrypto`.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::rng::SecretRng;

use super::binary_string::{base64_lines, decode_base64, hex};
use super::registry::{Implementation, Outcome, SetOutcome, invalid, text};
use crate::codec::binary::read_text;
use crate::datum::Datum;
use crate::pgp::key::key_id;
use crate::pgp::message::{PgpSecret, decrypt, encrypt};
use crate::pgp::options::PgpOptions;
use crate::pgp::packet::failure;
use crate::types::bounds::{WorkBudget, check_size};

declarations! {
    #[sql(15010 pgp_sym_encrypt(TEXT, TEXT) -> BYTEA, Volatile)]
    #[sql(15011 pgp_sym_encrypt(TEXT, TEXT, TEXT) -> BYTEA, Volatile)]
    #[sql(15012 pgp_sym_encrypt_bytea(BYTEA, TEXT) -> BYTEA, Volatile)]
    #[sql(15013 pgp_sym_encrypt_bytea(BYTEA, TEXT, TEXT) -> BYTEA, Volatile)]
    #[sql(15014 pgp_sym_decrypt(BYTEA, TEXT) -> TEXT, Immutable)]
    #[sql(15015 pgp_sym_decrypt(BYTEA, TEXT, TEXT) -> TEXT, Immutable)]
    #[sql(15016 pgp_sym_decrypt_bytea(BYTEA, TEXT) -> BYTEA, Immutable)]
    #[sql(15017 pgp_sym_decrypt_bytea(BYTEA, TEXT, TEXT) -> BYTEA, Immutable)]
    #[sql(15018 pgp_pub_encrypt(TEXT, BYTEA) -> BYTEA, Volatile)]
    #[sql(15019 pgp_pub_encrypt(TEXT, BYTEA, TEXT) -> BYTEA, Volatile)]
    #[sql(15020 pgp_pub_encrypt_bytea(BYTEA, BYTEA) -> BYTEA, Volatile)]
    #[sql(15021 pgp_pub_encrypt_bytea(BYTEA, BYTEA, TEXT) -> BYTEA, Volatile)]
    #[sql(15022 pgp_pub_decrypt(BYTEA, BYTEA) -> TEXT, Immutable)]
    #[sql(15023 pgp_pub_decrypt(BYTEA, BYTEA, TEXT) -> TEXT, Immutable)]
    #[sql(15024 pgp_pub_decrypt(BYTEA, BYTEA, TEXT, TEXT) -> TEXT, Immutable)]
    #[sql(15025 pgp_pub_decrypt_bytea(BYTEA, BYTEA) -> BYTEA, Immutable)]
    #[sql(15026 pgp_pub_decrypt_bytea(BYTEA, BYTEA, TEXT) -> BYTEA, Immutable)]
    #[sql(15027 pgp_pub_decrypt_bytea(BYTEA, BYTEA, TEXT, TEXT) -> BYTEA, Immutable)]
    => Implementation::Session;
}

functions!(
    #[sql(15028 pgp_key_id(BYTEA) -> TEXT, Immutable)]
    fn shown_key_id(bytes: &[u8]) -> Outcome {
        match key_id(bytes)? {
            None => text("SYMKEY"),
            Some(id) if id == [0; 8] => text("ANYKEY"),
            Some(id) => text(hex(&id).to_ascii_uppercase()),
        }
    }

    #[sql(15029 armor(BYTEA) -> TEXT, Immutable)]
    #[sql(15030 armor(BYTEA, TEXT_ARRAY, TEXT_ARRAY) -> TEXT, Immutable)]
    fn armor(bytes: &[u8], headers: &[Datum]) -> Outcome {
        let mut out = String::from("-----BEGIN PGP MESSAGE-----\n");
        if let [keys, values] = headers {
            if 1 < keys.shape().len() || keys.shape() != values.shape() {
                return Err(SqlError::new(
                    sqlstate::ARRAY_SUBSCRIPT_ERROR,
                    "mismatched array dimensions",
                ));
            }
            for (key, value) in keys.listed().iter().zip(values.listed()) {
                out.extend([header(key, "key")?, ": ", header(value, "value")?, "\n"]);
            }
        }
        check_size(out.len() + bytes.len() / 57 * 77)?;
        let lines = base64_lines(bytes, 76);
        let end = if bytes.is_empty() { "" } else { "\n" };
        text(format!("{out}\n{lines}{end}={}\n-----END PGP MESSAGE-----\n", checksum(bytes)))
    }

    #[sql(15031 dearmor(TEXT) -> BYTEA, Immutable)]
    fn dearmor(armored: &str) -> Outcome {
        let bytes = sections(armored).and_then(|(_, body)| {
            let (lines, sum) = body.rsplit_once('=')?;
            decode_base64(lines).ok().filter(|bytes| checksum(bytes) == sum.trim())
        });
        Ok(Datum::Bytea(bytes.ok_or_else(corrupt_armor)?.into()))
    }

    #[sql(15009 pgp_armor_headers(TEXT) -> RECORD {key: TEXT, value: TEXT}, Immutable)]
    fn armor_headers(armored: &str) -> SetOutcome {
        let budget = WorkBudget::begin();
        let mut rows = Vec::new();
        for line in sections(armored).ok_or_else(corrupt_armor)?.0.lines() {
            budget.spend(4)?;
            let (key, value) = line.split_once(": ").ok_or_else(corrupt_armor)?;
            rows.push(Ok(vec![Datum::text(key), Datum::text(value)]));
        }
        Ok(Box::new(rows.into_iter()))
    }
);

/// Returns the result of the function `name`, which encrypts or decrypts. It can take long, so the executor calls it on a worker.
///
/// # Errors
///
/// 39000 for a wrong key, message or option, 54000 if the result is too large.
pub fn pgp_convert(name: &str, args: &[Datum], rng: &mut SecretRng) -> Outcome {
    let data = args[0].get::<&[u8]>()?;
    let key = args[1].get()?;
    let mut rest = &args[2..];
    let encrypts = name.contains("encrypt");
    let mut next = || rest.split_off_first()?.as_str();
    // The optional arguments are the password of the secret key, only for `pgp_pub_decrypt`, and then the options.
    let secret = match name.starts_with("pgp_sym") {
        true => PgpSecret::Password(key),
        false => PgpSecret::Key(key, if encrypts { None } else { next().map(str::as_bytes) }),
    };
    let options = PgpOptions::parse(next().unwrap_or(""), !name.ends_with("bytea"))?;
    check_size(data.len())?;
    let result = match (encrypts, options.converts_lines) {
        (true, true) => {
            encrypt(read_text(data)?.replace('\n', "\r\n").as_bytes(), secret, &options, rng)?
        }
        (true, false) => encrypt(data, secret, &options, rng)?,
        (false, _) => decrypt(data, secret, options.is_text)?,
    };
    check_size(result.len())?;
    match options.is_text && !encrypts {
        true if options.converts_lines => text(read_text(&result)?.replace("\r\n", "\n")),
        true => text(read_text(&result)?),
        false => Ok(Datum::Bytea(result.into())),
    }
}

fn corrupt_armor() -> SqlError {
    failure("Corrupt ascii-armor")
}

/// Checks the key or the value of a header.
fn header<'a>(part: &'a Datum, what: &str) -> Result<&'a str, SqlError> {
    let message = || format!("null value not allowed for header {what}");
    let wrong = match part
        .as_str()
        .ok_or_else(|| SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, message()))?
    {
        content if !content.is_ascii() => "non-ASCII characters",
        content if content.contains(": ") && what == "key" => "\": \"",
        content if content.contains('\n') => "newlines",
        content => return Ok(content),
    };
    Err(invalid(&format!("header {what} must not contain {wrong}")))
}

/// Returns the lines of the headers, and the lines of the data.
fn sections(armored: &str) -> Option<(&str, &str)> {
    let begun = armored
        .strip_prefix("-----BEGIN")
        .or_else(|| Some(armored.split_once("\n-----BEGIN")?.1))?;
    let inner = begun.split_once('\n')?.1.split_once("\n-----END")?.0;
    let headers = inner.split_inclusive('\n').take_while(|line| !line.starts_with(['\n', '\r']));
    Some(inner.split_at(headers.map(str::len).sum()))
}

/// Returns the CRC-24 in base64.
fn checksum(bytes: &[u8]) -> String {
    shardforge_base::work::charge(bytes.len() as u64 / 16);
    let shifted = |sum: u32| {
        (0..8).fold(sum, |remainder, _| remainder << 1 ^ ((remainder >> 23) * 0x186_4cfb))
    };
    let sum = bytes.iter().fold(0xb7_04ce, |sum, byte| shifted(sum ^ u32::from(*byte) << 16));
    base64_lines(&sum.to_be_bytes()[1..], 76)
}
