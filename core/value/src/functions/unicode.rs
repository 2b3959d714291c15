//! Functions for normal forms and escapes of Unicode.

use std::borrow::Cow;

use icu_normalizer::{ComposingNormalizer, DecomposingNormalizer};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::escape::{EscapeFault, without_escapes};

use super::registry::{Outcome, invalid, text};
use crate::datum::Datum;
use crate::types::bounds::{WorkBudget, check_size};

functions!(
    #[sql(4350 normalize(TEXT, TEXT) -> TEXT, Immutable, names(&["string", "form"]), defaults(&["NFC"]))]
    fn normalize(string: &str, form: &str) -> Outcome {
        text(&*normalized(string, form)?)
    }

    #[sql(4351 is_normalized(TEXT, TEXT) -> BOOL, Immutable, names(&["string", "form"]), defaults(&["NFC"]))]
    fn is_normalized(string: &str, form: &str) -> Outcome {
        Ok(Datum::Bool(normalized(string, form)? == string))
    }

    #[sql(6198 unistr(TEXT) -> TEXT, Immutable)]
    fn unistr(string: &str) -> Outcome {
        let syntax = |message| SqlError::new(sqlstate::SYNTAX_ERROR, message);
        let forms = [(r"\u", 4), (r"\U", 8), (r"\+", 6), (r"\", 4)];
        text(without_escapes(string, '\\', &forms).map_err(|(fault, _)| {
            match fault {
                EscapeFault::Digits => syntax("invalid Unicode escape")
                    .hint(r"Unicode escapes must be \XXXX, \+XXXXXX, \uXXXX, or \UXXXXXXXX."),
                EscapeFault::Code(code) => {
                    invalid(&format!("invalid Unicode code point: {code:04X}"))
                }
                EscapeFault::Pair(_) => syntax("invalid Unicode surrogate pair"),
            }
        })?)
    }
);

fn normalized<'a>(string: &'a str, form: &str) -> Result<Cow<'a, str>, SqlError> {
    WorkBudget::begin().spend(string.bytes().filter(|byte| !byte.is_ascii()).count() as u64 / 4)?;
    let out = match form.to_ascii_uppercase().as_str() {
        "NFC" => ComposingNormalizer::new_nfc().normalize(string),
        "NFKC" => ComposingNormalizer::new_nfkc().normalize(string),
        "NFD" => DecomposingNormalizer::new_nfd().normalize(string),
        "NFKD" => DecomposingNormalizer::new_nfkd().normalize(string),
        _ => return Err(invalid(&format!("invalid normalization form: {form}"))),
    };
    check_size(out.len()).map(|()| out)
}
