//! The type `tsvector`, and the conversion of a document to lexemes.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Full Text Search". The stop words are those of the Snowball project.

use rust_stemmers::{Algorithm, Stemmer};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use super::Compound;
use crate::datum::Datum;
use crate::types::DataType;
use crate::types::record::take_quoted;
use crate::types::type_table::oid;
use shardforge_base::codec::Reader;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

/// Mask and maximum of a position. The two bits above it are the weight, 3 for A.
pub(crate) const POSITION: u16 = 0x3fff;
const POSITIONS_MAX: usize = 256;
const WORD_BYTES_MAX: usize = 2_046;
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

/// Lexemes with their positions.
pub(crate) type Lexemes = BTreeMap<String, Vec<u16>>;

static ENGLISH_STOP_WORDS: LazyLock<BTreeSet<&str>> = LazyLock::new(|| {
    "a about above after again against all am an and any are as at be because been before being below between both but by \
     can did do does doing don down during each few for from further had has have having he her here hers herself him \
     himself his how i if in into is it its itself just me more most my myself no nor not now of off on once only or other \
     our ours ourselves out over own s same she should so some such t than that the their theirs them themselves then there \
     these they this those through to too under until up very was we were what when where which while who whom why will \
     with you your yours yourself yourselves".split(' ').collect()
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

/// A text search configuration.
pub(crate) struct TextConfiguration {
    pub name: &'static str,
    stemmer: Option<Stemmer>,
}

impl TextConfiguration {
    pub(crate) fn named(name: &str) -> Result<Self, SqlError> {
        let plain = name.trim_start_matches("pg_catalog.").to_lowercase();
        match LANGUAGES.iter().find(|(name, _)| *name == plain) {
            Some((name, algorithm)) => {
                Ok(Self { name, stemmer: Some(Stemmer::create(*algorithm)) })
            }
            None if plain == "simple" => Ok(Self { name: "simple", stemmer: None }),
            None => {
                let message = format!("text search configuration \"{name}\" does not exist");
                Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message))
            }
        }
    }

    /// Returns the lexeme of each token of a text, or `None` for a stop word.
    pub(crate) fn lexemes(&self, text: &str) -> Result<Vec<Option<String>>, SqlError> {
        check_length(text.len())?;
        let lexeme = |word: &str| {
            work::charge(work::ROW);
            match &self.stemmer {
                _ if self.name == "english" && ENGLISH_STOP_WORDS.contains(word) => None,
                Some(stemmer) if word.chars().all(|c| c.is_alphabetic() || c == '-') => {
                    Some(stemmer.stem(word).into_owned())
                }
                _ => Some(word.to_owned()),
            }
        };
        Ok(tokens(&text.to_lowercase())
            .into_iter()
            .filter(|word| word.len() <= WORD_BYTES_MAX)
            .map(lexeme)
            .collect())
    }
}

/// Splits a text. Numbers, addresses and paths are one token. A word with hyphens is followed by its parts.
fn tokens(text: &str) -> Vec<&str> {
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

fn check_length(bytes: usize) -> Result<(), SqlError> {
    if bytes <= DOCUMENT_BYTES_MAX {
        return Ok(());
    }
    Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "string is too long for tsvector"))
}

/// Creates a value: the sorted lexemes, and their positions as big-endian numbers.
pub(crate) fn datum(lexemes: Lexemes) -> Result<Datum, SqlError> {
    check_length(
        lexemes
            .iter()
            .map(|(word, positions)| word.len() + 2 * positions.len().min(POSITIONS_MAX))
            .sum(),
    )?;
    let entry = |(word, mut positions): (String, Vec<u16>)| {
        positions.sort_by_key(|position| (position & POSITION, !position));
        positions.dedup_by_key(|position| *position & POSITION);
        let bytes: Vec<u8> =
            positions.into_iter().take(POSITIONS_MAX).flat_map(u16::to_be_bytes).collect();
        (Datum::text(&word), Datum::Bytea(bytes.into()))
    };
    let (words, positions) = lexemes.into_iter().map(entry).unzip();
    Ok(Compound::datum(
        oid::TSVECTOR,
        vec![Datum::array(DataType::Text, words), Datum::array(DataType::Bytea, positions)],
    ))
}

/// Returns the lexemes that are not less than a word, with their positions.
pub(crate) fn entries<'a>(
    vector: &'a Compound,
    from: &str,
) -> impl Iterator<Item = (&'a str, Vec<u16>)> + use<'a> {
    let first = vector.items(0).partition_point(|word| word.as_str() < Some(from));
    vector.items(0).iter().zip(vector.items(1)).skip(first).filter_map(|entry| match entry {
        (Datum::Text(word), Datum::Bytea(bytes)) => Some((
            word.as_str(),
            bytes.as_chunks().0.iter().map(|pair| u16::from_be_bytes(*pair)).collect(),
        )),
        _ => None,
    })
}

/// Returns the number of a weight's letter.
pub(crate) fn weight(letter: char) -> Option<u16> {
    "DCBA".find(letter.to_ascii_uppercase()).map(|at| at as u16)
}

pub(super) fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\\', "\\\\").replace('\'', "''"))
}

pub(super) fn parse(text: &str) -> Result<Lexemes, SqlError> {
    check_length(text.len() / 4)?;
    let wrong =
        || SqlError::new(sqlstate::SYNTAX_ERROR, format!("syntax error in tsvector: \"{text}\""));
    let (mut rest, mut lexemes) = (text.trim_start(), Lexemes::new());
    while !rest.is_empty() {
        let word = take_quoted(&mut rest, '\'', |c| c == ':' || c.is_whitespace());
        let positions =
            lexemes.entry(word.filter(|word| !word.is_empty()).ok_or_else(wrong)?).or_default();
        let (list, after) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
        for item in list.strip_prefix(':').into_iter().flat_map(|list| list.split(',')) {
            let letters = item.trim_start_matches(|c: char| c.is_ascii_digit());
            if letters == "*" || 1 < letters.len() && letters.starts_with(['d', 'D']) {
                return Err(SqlError::unsupported(format!(
                    "the weight \"{letters}\" in a tsvector"
                )));
            }
            let weight = item.chars().last().and_then(weight);
            let number = item[..item.len() - usize::from(weight.is_some())]
                .parse::<u32>()
                .ok()
                .filter(|number| 0 < *number)
                .ok_or_else(wrong)?;
            positions.push(number.min(POSITION.into()) as u16 | weight.unwrap_or(0) << 14);
        }
        rest = after.trim_start();
    }
    Ok(lexemes)
}

pub(super) fn write(vector: &Compound, out: &mut String) {
    for (at, (word, positions)) in entries(vector, "").enumerate() {
        out.push_str(if 0 < at { " " } else { "" });
        out.push_str(&quoted(word));
        for (at, position) in positions.into_iter().enumerate() {
            out.push(if 0 < at { ',' } else { ':' });
            out.push_str(&(position & POSITION).to_string());
            out.push_str(["", "C", "B", "A"][usize::from(position >> 14)]);
        }
    }
}

pub(super) fn send(vector: &Compound, out: &mut Vec<u8>) {
    out.extend((vector.items(0).len() as u32).to_be_bytes());
    for (word, positions) in entries(vector, "") {
        out.extend(word.bytes().chain([0]));
        out.extend(
            [positions.len() as u16].into_iter().chain(positions).flat_map(u16::to_be_bytes),
        );
    }
}

pub(super) fn receive(bytes: &[u8]) -> Option<Lexemes> {
    let (mut reader, mut lexemes) = (Reader::new(bytes), Lexemes::new());
    for _ in 0..reader.u32().ok()? {
        let len = memchr::memchr(0, reader.rest())?;
        let word = std::str::from_utf8(&reader.take(len + 1).ok()?[..len]).ok()?;
        let positions =
            (0..reader.u16().ok()?).map(|_| reader.u16().ok()).collect::<Option<_>>()?;
        lexemes.insert(word.to_owned(), positions);
    }
    reader.is_empty().then_some(lexemes)
}
