//! SHA-2 digests, and conversions between text and bytes.

use sha2::{Digest, Sha224, Sha256};

use super::{Args, Outcome, text};
use crate::datum::Datum;
use crate::expr::EvalContext;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

/// Number of bytes whose digest is computed for one unit of work.
const BYTES_PER_UNIT: usize = 16;

fn digest<D: Digest>(args: Args<'_>) -> Outcome {
    let bytes = args.bytes(0)?;
    work::charge((bytes.len() / BYTES_PER_UNIT) as u64);
    Ok(Datum::Bytea(D::digest(bytes).to_vec().into()))
}

pub(super) fn sha256(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    digest::<Sha256>(args)
}

pub(super) fn sha224(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    digest::<Sha224>(args)
}

/// Returns an error unless an encoding is UTF-8.
fn check_encoding(name: &str) -> Result<(), SqlError> {
    let plain: String = name.chars().filter(char::is_ascii_alphanumeric).collect();
    match plain.to_ascii_lowercase().as_str() {
        "utf8" | "unicode" => Ok(()),
        _ => Err(SqlError::unsupported(format!("the encoding \"{name}\""))),
    }
}

pub(super) fn convert_from(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    check_encoding(args.str(1)?)?;
    match std::str::from_utf8(args.bytes(0)?) {
        Ok(string) if !string.contains('\0') => text(string),
        checked => {
            let at =
                checked.map_or_else(|error| error.valid_up_to(), |s| s.find('\0').unwrap_or(0));
            let bytes = args.bytes(0)?.get(at..).unwrap_or_default();
            let shown: Vec<_> = bytes.iter().take(1).map(|byte| format!("0x{byte:02x}")).collect();
            let message =
                format!("invalid byte sequence for encoding \"UTF8\": {}", shown.join(" "));
            Err(SqlError::new(sqlstate::CHARACTER_NOT_IN_REPERTOIRE, message))
        }
    }
}

pub(super) fn convert_to(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    check_encoding(args.str(1)?)?;
    Ok(Datum::Bytea(args.str(0)?.as_bytes().into()))
}
