//! The type `tsvector`.

use std::collections::BTreeMap;

use super::Compound;
use crate::datum::Datum;
use crate::search::configuration::{TextConfiguration, check_length};
use crate::types::DataType;
use crate::types::bounds::WorkBudget;
use crate::types::record::take_quoted;
use crate::types::type_table::oid;
use shardforge_base::codec::Reader;
use shardforge_base::error::{SqlError, sqlstate};

/// Mask and maximum of a position. The two bits above it are the weight, 3 for A.
pub(crate) const POSITION: u16 = 0x3fff;
const POSITIONS_MAX: usize = 256;

/// Lexemes with their positions.
pub(crate) type Lexemes = BTreeMap<String, Vec<u16>>;

/// Converts the texts of a document. One position between two texts stays empty, so no phrase spans them.
pub(crate) fn of_texts<'a>(
    configuration: TextConfiguration,
    texts: impl IntoIterator<Item = &'a str>,
) -> Result<Datum, SqlError> {
    let mut all = Lexemes::new();
    let mut position = 0;
    let budget = WorkBudget::begin();
    for text in texts {
        budget.spend(1)?;
        let mut has_words = false;
        for word in configuration.lexemes(text)? {
            position = POSITION.min(position + 1);
            let Some(word) = word else { continue };
            let positions = all.entry(word).or_default();
            if positions.len() + 1 < POSITIONS_MAX {
                positions.push(position);
            }
            has_words = true;
        }
        position += u16::from(has_words);
    }
    datum(all)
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
    let mut rest = text.trim_start();
    let mut lexemes = Lexemes::new();
    while !rest.is_empty() {
        // Read a lexeme. A repeated one adds to the positions that it already has.
        let is_quoted = rest.starts_with('\'');
        let word = take_quoted(&mut rest, '\'', |c| is_quoted || c == ':' || c.is_whitespace());
        let positions =
            lexemes.entry(word.filter(|word| !word.is_empty()).ok_or_else(wrong)?).or_default();
        if !rest.starts_with(':') {
            rest = rest.trim_start();
            continue;
        }
        // Read its positions, each with an optional weight. The two highest bits store the weight.
        let (list, after) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
        for item in list[1..].split(',') {
            let letters = item.trim_start_matches(|c: char| c.is_ascii_digit());
            let weight = match letters.trim_start_matches(['d', 'D']).as_bytes() {
                [] => 0,
                [b'*'] => 3,
                [letter] => weight(char::from(*letter)).ok_or_else(wrong)?,
                _ => return Err(wrong()),
            };
            let number = item[..item.len() - letters.len()]
                .parse::<u32>()
                .ok()
                .filter(|number| 0 < *number)
                .ok_or_else(wrong)?;
            positions.push(number.min(POSITION.into()) as u16 | weight << 14);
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
    let mut reader = Reader::new(bytes);
    let mut lexemes = Lexemes::new();
    for _ in 0..reader.u32().ok()? {
        let len = memchr::memchr(0, reader.rest())?;
        let word = std::str::from_utf8(&reader.take(len + 1).ok()?[..len]).ok()?;
        let positions =
            (0..reader.u16().ok()?).map(|_| reader.u16().ok()).collect::<Option<_>>()?;
        lexemes.insert(word.to_owned(), positions);
    }
    reader.is_empty().then_some(lexemes)
}
