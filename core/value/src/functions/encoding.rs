//! Conversions between character sets, and their names.

use shardforge_base::error::{SqlError, sqlstate};

use super::registry::{Outcome, int, text};
use crate::codec::encoding::Encoding;
use crate::datum::Datum;
use crate::types::bounds::check_size;

functions!(
    #[sql(1714 convert_from(BYTEA, NAME) -> TEXT, Stable)]
    fn convert_from(bytes: &[u8], from: &str) -> Outcome {
        text(decoded(bytes, named(from, "source ")?)?)
    }

    #[sql(1717 convert_to(TEXT, NAME) -> BYTEA, Stable)]
    fn convert_to(string: &str, to: &str) -> Outcome {
        encoded(string, named(to, "destination ")?)
    }

    #[sql(1813 convert(BYTEA, NAME, NAME) -> BYTEA, Stable)]
    fn convert(bytes: &[u8], from: &str, to: &str) -> Outcome {
        let from = named(from, "source ")?;
        let to = named(to, "destination ")?;
        if [from, to].iter().all(|encoding| encoding.name() != "SQL_ASCII") {
            return encoded(&decoded(bytes, from)?, to);
        }
        // The bytes stay as they are, and must be valid in the other encoding.
        let other = if from.name() == "SQL_ASCII" { to } else { from };
        if other.name() != "SQL_ASCII" {
            decoded(bytes, other)?;
        }
        Ok(Datum::Bytea(bytes.into()))
    }

    #[sql(1713 length(BYTEA, NAME) -> INT4, Stable)]
    fn length(bytes: &[u8], encoding: &str) -> Outcome {
        match named(encoding, "")? {
            source_encoding if source_encoding.length_max() == 1 && !bytes.contains(&0) => {
                Ok(int(bytes.len()))
            }
            source_encoding => Ok(int(decoded(bytes, source_encoding)?.chars().count())),
        }
    }

    #[sql(1264 pg_char_to_encoding(NAME) -> INT4, Stable)]
    fn number(name: &str) -> Outcome {
        Ok(Datum::Int4(Encoding::named(name).map_or(-1, Encoding::number)))
    }

    #[sql(1597 pg_encoding_to_char(INT4) -> NAME, Stable)]
    fn name(number: i64) -> Outcome {
        text(Encoding::numbered(number).map_or("", Encoding::name))
    }

    #[sql(2319 pg_encoding_max_length(INT4) -> INT4, Immutable)]
    fn length_max(number: i64) -> Outcome {
        Ok(Encoding::numbered(number)
            .map_or(Datum::Null, |encoding| Datum::Int4(encoding.length_max().into())))
    }
);

/// Returns the encoding with a name. `role` is a word of the error's message.
fn named(name: &str, role: &str) -> Result<Encoding, SqlError> {
    let message = || format!("invalid {role}encoding name \"{name}\"");
    let invalid = || SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message());
    Encoding::named(name).ok_or_else(invalid)?.supported()
}

fn decoded(bytes: &[u8], from: Encoding) -> Result<String, SqlError> {
    let string = from.decode(bytes)?;
    check_size(string.len()).map(|()| string)
}

fn encoded(string: &str, to: Encoding) -> Outcome {
    let mut out = Vec::with_capacity(string.len());
    to.encode(string, &mut out)?;
    check_size(out.len()).map(|()| Datum::Bytea(out.into()))
}
