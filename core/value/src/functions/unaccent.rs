//! The function of the extension `unaccent`.
//!
//! # Source
//!
//! The decompositions of Unicode and the transliteration Latin-ASCII of CLDR, for the characters that PostgreSQL 15 replaces.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::registry::{Outcome, text};
use crate::types::bounds::WorkBudget;

/// Each word of the file is a character and its replacement.
static RULES: LazyLock<BTreeMap<char, &str>> = LazyLock::new(|| {
    let rules = include_str!("unaccent.txt").split_ascii_whitespace().map(str::chars);
    rules.filter_map(|mut rule| Some((rule.next()?, rule.as_str()))).collect()
});

functions!(
    #[sql(14500 unaccent(TEXT) -> TEXT, Immutable)]
    fn unaccent(value: &str) -> Outcome {
        WorkBudget::begin().spend(value.len() as u64)?;
        text(without_accents(value))
    }
);

pub(crate) fn without_accents(value: &str) -> String {
    let mut out = String::new();
    for c in value.chars() {
        match RULES.get(&c) {
            Some(plain) => out.push_str(plain),
            None => out.push(c),
        }
    }
    out
}
