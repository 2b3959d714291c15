//! Text search configurations and their dictionaries.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Dictionaries". The stop words are those of the Snowball project.

use rust_stemmers::{Algorithm, Stemmer};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use super::tokens::{TokenClass, tokens};
use crate::revision;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

/// Longer tokens are ignored.
pub(crate) const WORD_BYTES_MAX: usize = 2_046;
/// Longer words have no stem.
const STEMMED_BYTES_MAX: usize = 1_000;
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

/// The stop words by language.
static STOP_WORDS: LazyLock<BTreeMap<&str, BTreeSet<&str>>> = LazyLock::new(|| {
    let lines = include_str!("stop_words.txt").lines().filter_map(|line| line.split_once(' '));
    lines.map(|(language, words)| (language, words.split(' ').collect())).collect()
});

#[rustfmt::skip]
const LANGUAGES: &[(&str, Algorithm)] = &[
    ("arabic", Algorithm::Arabic), ("danish", Algorithm::Danish), ("dutch", Algorithm::Dutch),
    ("english", Algorithm::English), ("finnish", Algorithm::Finnish), ("french", Algorithm::French),
    ("german", Algorithm::German), ("greek", Algorithm::Greek), ("hungarian", Algorithm::Hungarian),
    ("italian", Algorithm::Italian), ("norwegian", Algorithm::Norwegian), ("portuguese", Algorithm::Portuguese),
    ("romanian", Algorithm::Romanian), ("russian", Algorithm::Russian), ("spanish", Algorithm::Spanish),
    ("swedish", Algorithm::Swedish), ("tamil", Algorithm::Tamil), ("turkish", Algorithm::Turkish),
];

/// A text search configuration, or the dictionary of its language.
#[derive(Clone, Copy)]
pub(crate) struct TextConfiguration {
    pub name: &'static str,
    algorithm: Option<Algorithm>,
}

impl TextConfiguration {
    const SIMPLE: Self = Self { name: "simple", algorithm: None };
    const ENGLISH: Self = Self { name: "english", algorithm: Some(Algorithm::English) };

    /// Returns the configuration with a name, or 42704.
    pub(crate) fn named(name: &str) -> Result<Self, SqlError> {
        let plain = name.trim_start_matches("pg_catalog.").to_lowercase();
        match LANGUAGES.iter().find(|(name, _)| *name == plain) {
            Some((name, algorithm)) => Ok(Self { name, algorithm: Some(*algorithm) }),
            None if plain == "simple" => Ok(Self::SIMPLE),
            None => {
                let message = format!("text search configuration \"{name}\" does not exist");
                Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message))
            }
        }
    }

    /// Returns the dictionary with a name, `None` for that of the extension `unaccent`, or 42704.
    pub(crate) fn of_dictionary(name: &str) -> Result<Option<Self>, SqlError> {
        let plain = name.trim_start_matches("pg_catalog.").to_lowercase();
        let found = Self::named(plain.trim_end_matches("_stem"))
            .ok()
            .filter(|own| own.dictionary_name() == plain);
        if found.is_some() || plain.rsplit('.').next() == Some("unaccent") {
            return Ok(found);
        }
        Err(SqlError::new(
            sqlstate::UNDEFINED_OBJECT,
            format!("text search dictionary \"{name}\" does not exist"),
        ))
    }

    pub(crate) fn dictionary_name(self) -> String {
        [self.name, if self.algorithm.is_some() { "_stem" } else { "" }].concat()
    }

    /// Returns the dictionary for a class of tokens, or `None` if they have no position in a document.
    pub(crate) fn dictionary(self, class: TokenClass) -> Option<Self> {
        use TokenClass::*;
        match class {
            Blank | Tag | Protocol | Entity => None,
            AsciiWord | AsciiHyphenated | AsciiPart if self.name == "russian" => {
                Some(Self::ENGLISH)
            }
            AsciiWord | AsciiHyphenated | AsciiPart | Word | Hyphenated | Part => Some(self),
            _ => Some(Self::SIMPLE), // numbers and addresses
        }
    }

    /// Returns the lexeme of a word in this dictionary, or `None` for a stop word.
    pub(crate) fn lexeme(self, word: &str) -> Option<String> {
        work::charge(work::ROW);
        let lower = lower_case(word);
        if lower.is_empty()
            || STOP_WORDS.get(self.name).is_some_and(|all| all.contains(lower.as_str()))
        {
            return None;
        }
        Some(match self.name {
            _ if STEMMED_BYTES_MAX < word.len() => lower,
            "russian" => self.stem(lower.replace('ё', "е")), // a rule of Snowball 2.0 that the crate lacks
            _ => self.stem(lower),
        })
    }

    fn stem(self, word: String) -> String {
        match self.algorithm {
            Some(algorithm) => Stemmer::create(algorithm).stem(&word).into_owned(),
            None => word,
        }
    }

    /// Returns the lexeme at each position of a text, or `None` for a stop word.
    pub(crate) fn lexemes(self, text: &str) -> Result<Vec<Option<String>>, SqlError> {
        check_length(text.len())?;
        if revision::is_first() {
            return Ok(self.first_lexemes(text));
        }
        let all = tokens(text)?.into_iter().filter(|(_, word)| word.len() <= WORD_BYTES_MAX);
        Ok(all.filter_map(|(class, word)| Some(self.dictionary(class)?.lexeme(word))).collect())
    }

    /// Returns the lexemes of the first [`revision`].
    fn first_lexemes(self, text: &str) -> Vec<Option<String>> {
        let lexeme = |word: &str| {
            work::charge(work::ROW);
            let has_stem = word.chars().all(|c| c.is_alphabetic() || c == '-');
            let is_kept = self.name != "english" || !STOP_WORDS[self.name].contains(word);
            is_kept.then(|| if has_stem { self.stem(word.to_owned()) } else { word.to_owned() })
        };
        first_tokens(&text.to_lowercase())
            .into_iter()
            .filter(|word| word.len() <= WORD_BYTES_MAX)
            .map(lexeme)
            .collect()
    }
}

/// Converts each character to lower case on its own, as the C library does.
pub(crate) fn lower_case(word: &str) -> String {
    match word.is_ascii() {
        true => word.to_ascii_lowercase(),
        false => word.chars().filter_map(|c| c.to_lowercase().next()).collect(),
    }
}

/// Returns the tokens of the first [`revision`].
fn first_tokens(text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    for (at, piece) in text.split('<').enumerate() {
        let is_tag = 0 < at && piece.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/');
        let piece = piece.split_once('>').filter(|_| is_tag).map_or(piece, |(_, rest)| rest);
        let words = piece.split(|c: char| !c.is_alphanumeric() && !".@/-".contains(c));
        for word in words.flat_map(|word| word.split("..")).flat_map(|word| word.split("--")) {
            let word = word.trim_matches(|c: char| !c.is_alphanumeric());
            tokens.extend((!word.is_empty()).then_some(word));
            if word.contains('-') && !word.contains(['.', '@', '/']) {
                tokens.extend(word.split('-'));
            }
        }
    }
    tokens
}

/// Fails with 54000 if a document has too many bytes.
pub(crate) fn check_length(bytes: usize) -> Result<(), SqlError> {
    if bytes <= DOCUMENT_BYTES_MAX {
        return Ok(());
    }
    Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "string is too long for tsvector"))
}
