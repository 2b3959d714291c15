//! The function of the extension `unaccent`.
//!
//! # Source
//!
//! The decompositions of Unicode and the transliteration Latin-ASCII of CLDR, for the characters that PostgreSQL 15 replaces.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::registry::{Outcome, text};
use crate::revision;
use crate::types::bounds::Allowance;

/// Each word of the file is a character and its replacement.
static RULES: LazyLock<BTreeMap<char, &str>> = LazyLock::new(|| {
    let rules = include_str!("unaccent.txt").split_ascii_whitespace().map(str::chars);
    rules.filter_map(|mut rule| Some((rule.next()?, rule.as_str()))).collect()
});

functions!(
    #[sql(14500 unaccent(TEXT) -> TEXT, Immutable)]
    fn unaccent(value: &str) -> Outcome {
        Allowance::begin().spend(value.len() as u64)?;
        text(without_accents(value))
    }
);

pub(crate) fn without_accents(value: &str) -> String {
    let mut out = String::new();
    for c in value.chars() {
        match RULES.get(&c) {
            _ if revision::is_first() => push_first(c, &mut out),
            Some(plain) => out.push_str(plain),
            None => out.push(c),
        }
    }
    out
}

/// Appends a character as the first [`revision`] has replaced it.
fn push_first(c: char, out: &mut String) {
    const OTHERS: &str = "ßss ÆAE æae ŒOE œoe ØO øo ŁL łl ĐD đd ÐD ðd ÞTH þth ıi";
    if let Some(plain) = OTHERS.split(' ').find_map(|rule| rule.strip_prefix(c)) {
        out.push_str(plain);
    } else if matches!(c, '\u{c0}'..='\u{3ff}' | '\u{1e00}'..='\u{1fff}') {
        let decomposer = icu_normalizer::DecomposingNormalizer::new_nfd();
        out.extend(
            decomposer
                .normalize_iter([c].into_iter())
                .filter(|part| !('\u{300}'..='\u{36f}').contains(part)),
        );
    } else {
        out.push(c);
    }
}
