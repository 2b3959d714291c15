//! The function of the extension `unaccent`.

use super::registry::Outcome;
use crate::datum::Datum;
use crate::types::bounds::Allowance;

functions!(
    /// Removes the accents of Latin and Greek letters. The name of a dictionary may precede the string.
    #[sql(14500 unaccent(TEXT) -> TEXT, Immutable)]
    #[sql(14501 unaccent(TEXT, TEXT) -> TEXT, Immutable)]
    fn unaccent(first: &str, second: Option<&str>) -> Outcome {
        const OTHERS: &str = "ßss ÆAE æae ŒOE œoe ØO øo ŁL łl ĐD đd ÐD ðd ÞTH þth ıi";
        let (value, mut out) = (second.unwrap_or(first), String::new());
        Allowance::begin().spend(value.len() as u64)?;
        let decomposer = icu_normalizer::DecomposingNormalizer::new_nfd();
        for c in value.chars() {
            match c {
                '\u{c0}'..='\u{3ff}' | '\u{1e00}'..='\u{1fff}' => {
                    match OTHERS.split(' ').find_map(|rule| rule.strip_prefix(c)) {
                        Some(plain) => out.push_str(plain),
                        None => out.extend(
                            decomposer
                                .normalize_iter([c].into_iter())
                                .filter(|part| !('\u{300}'..='\u{36f}').contains(part)),
                        ),
                    }
                }
                _ => out.push(c),
            }
        }
        Ok(Datum::text(&out))
    }
);
