//! Text search dictionaries with the templates `simple`, `snowball` and `unaccent`.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Dictionaries". The stop words are those of the Snowball project.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use rust_stemmers::{Algorithm, Stemmer};

use super::configuration::{CLASSES, object_oid};
use crate::codec::text::parse_bool;
use crate::expr::EvalContext;
use crate::functions::without_accents;
use crate::types::case::lower_case;
use crate::types::type_table::oid::REGDICTIONARY;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

const SIMPLE: u32 = 3727;
const SNOWBALL: u32 = 13_150;
const UNACCENT: u32 = 14_510;
/// The OIDs and names of the templates.
pub const TEMPLATES: [(u32, &str); 3] =
    [(SIMPLE, "simple"), (SNOWBALL, "snowball"), (UNACCENT, "unaccent")];

/// Longer words have no stem.
const STEMMED_BYTES_MAX: usize = 1_000;

/// The stop words by language.
static STOP_WORDS: LazyLock<BTreeMap<&str, BTreeSet<&str>>> = LazyLock::new(|| {
    let lines = include_str!("stop_words.txt").lines().filter_map(|line| line.split_once(' '));
    lines.map(|(language, words)| (language, words.split(' ').collect())).collect()
});

/// Their order determines stored OIDs, so a further one must be last.
#[rustfmt::skip]
const LANGUAGES: &[(&str, Algorithm)] = &[
    ("arabic", Algorithm::Arabic), ("danish", Algorithm::Danish), ("dutch", Algorithm::Dutch),
    ("english", Algorithm::English), ("finnish", Algorithm::Finnish), ("french", Algorithm::French),
    ("german", Algorithm::German), ("greek", Algorithm::Greek), ("hungarian", Algorithm::Hungarian),
    ("italian", Algorithm::Italian), ("norwegian", Algorithm::Norwegian), ("portuguese", Algorithm::Portuguese),
    ("romanian", Algorithm::Romanian), ("russian", Algorithm::Russian), ("spanish", Algorithm::Spanish),
    ("swedish", Algorithm::Swedish), ("tamil", Algorithm::Tamil), ("turkish", Algorithm::Turkish),
];

/// A text search dictionary.
#[derive(Clone, Copy, Debug)]
pub struct TextDictionary {
    /// Its number.
    pub oid: u32,
    /// The OID of its template.
    pub template: u32,
    /// The language of its stems, or else the name of its template.
    pub(super) language: &'static str,
    algorithm: Option<Algorithm>,
    /// The language of its stop words.
    stop_words: &'static str,
    /// Whether it accepts other words than those.
    accepts: bool,
}

/// The result of a dictionary for a word.
pub(crate) enum Lexized {
    /// The next dictionary gets the word.
    Unknown,
    /// The next dictionary gets this word.
    Filtered(String),
    /// The lexeme, or `None` for a stop word.
    Known(Option<String>),
}

impl TextDictionary {
    const PLAIN: Self = Self {
        oid: 3765,
        template: SIMPLE,
        language: "simple",
        algorithm: None,
        stop_words: "",
        accepts: true,
    };
    const ENGLISH: Self = Self::of_language(3);

    const fn of_language(at: usize) -> Self {
        let (language, algorithm) = LANGUAGES[at];
        Self {
            oid: SNOWBALL + 1 + 2 * at as u32,
            template: SNOWBALL,
            language,
            algorithm: Some(algorithm),
            stop_words: language,
            accepts: true,
        }
    }

    /// Returns the built-in dictionaries, and that of the extension `unaccent`.
    pub fn built_in() -> impl Iterator<Item = Self> {
        let unaccent =
            Self { oid: UNACCENT + 1, template: UNACCENT, language: "unaccent", ..Self::PLAIN };
        [Self::PLAIN]
            .into_iter()
            .chain((0..LANGUAGES.len()).map(Self::of_language))
            .chain([unaccent])
    }

    /// Returns the dictionary for the text of a `regdictionary`. One of a user needs the catalog.
    pub(crate) fn of(text: &str, context: &EvalContext<'_>) -> Result<Self, SqlError> {
        let oid = object_oid(REGDICTIONARY, text)?;
        Self::built_in()
            .find(|dictionary| dictionary.oid == oid)
            .map_or_else(|| context.catalog()?.text_dictionary(oid), Ok)
    }

    /// Creates a dictionary from the names and values of its options.
    ///
    /// # Errors
    ///
    /// 22023 for a wrong option, and 0A000 for one that would need a file of the server.
    pub fn new(oid: u32, template: u32, options: &[(String, String)]) -> Result<Self, SqlError> {
        let invalid = |message: String| SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message);
        let (kind, needed) = match template {
            SIMPLE => ("simple dictionary", None),
            SNOWBALL => ("Snowball", Some("Language")),
            _ => ("Unaccent", Some("Rules")),
        };

        // Apply the options. Only the built-in stop words, stemmers and rules are available.
        let mut new = Self { oid, template, ..Self::PLAIN };
        for (at, (name, value)) in options.iter().enumerate() {
            let no_file = || {
                SqlError::unsupported(format!("the file \"{value}\" for a text search dictionary"))
            };
            match (template, name.as_str()) {
                _ if options[..at].iter().any(|earlier_option| earlier_option.0 == *name) => {
                    return Err(invalid(format!("multiple {name} parameters")));
                }
                (SIMPLE | SNOWBALL, "stopwords") => {
                    new.stop_words = STOP_WORDS
                        .keys()
                        .copied()
                        .find(|list_name| *list_name == value.as_str())
                        .ok_or_else(no_file)?
                }
                (SIMPLE, "accept") => new.accepts = parse_bool(value)?,
                (SNOWBALL, "language") => {
                    let found = LANGUAGES.iter().find(|language| language.0.eq_ignore_ascii_case(value)).ok_or_else(|| {
                        SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("no Snowball stemmer available for language \"{value}\" and encoding \"UTF8\""))
                    })?;
                    (new.language, new.algorithm) = (found.0, Some(found.1));
                }
                (UNACCENT, "rules") if value == "unaccent" => new.language = "unaccent",
                (UNACCENT, "rules") => return Err(no_file()),
                _ => return Err(invalid(format!("unrecognized {kind} parameter: \"{name}\""))),
            }
        }

        // The templates `snowball` and `unaccent` each need one option.
        needed
            .filter(|_| new.language == "simple")
            .map_or(Ok(new), |name| Err(invalid(format!("missing {name} parameter"))))
    }

    /// Returns the name of a built-in dictionary.
    pub fn name(self) -> String {
        [self.language, if self.template == SNOWBALL { "_stem" } else { "" }].concat()
    }

    /// Returns the options of a built-in dictionary.
    pub fn options(self) -> Vec<(String, String)> {
        let all = [
            ("language", self.template == SNOWBALL),
            ("stopwords", STOP_WORDS.contains_key(self.stop_words)),
            ("rules", self.template == UNACCENT),
        ];
        all.into_iter()
            .filter(|option| option.1)
            .map(|option| (option.0.to_owned(), self.language.to_owned()))
            .collect()
    }

    /// Returns the OID of the configuration for the language of a built-in dictionary.
    pub fn configuration(self) -> Option<u32> {
        match self.template {
            SIMPLE => Some(3748),
            SNOWBALL => Some(self.oid + 1),
            _ => None,
        }
    }

    /// Returns the dictionary of that configuration for a class of tokens.
    pub fn for_class(&self, class: u8) -> Option<&Self> {
        match CLASSES.get(usize::from(class).wrapping_sub(1))?[0] {
            "blank" | "tag" | "protocol" | "entity" => None,
            "asciiword" | "asciihword" | "hword_asciipart" if self.language == "russian" => {
                Some(&Self::ENGLISH)
            }
            "asciiword" | "asciihword" | "hword_asciipart" | "word" | "hword" | "hword_part" => {
                Some(self)
            }
            _ => Some(&Self::PLAIN), // numbers and addresses
        }
    }

    pub(crate) fn lexize(&self, word: &str) -> Lexized {
        work::charge(work::ROW);
        if self.template == UNACCENT {
            return Some(without_accents(word))
                .filter(|plain| plain != word)
                .map_or(Lexized::Unknown, Lexized::Filtered);
        }
        let lower = lower_case(word);
        Lexized::Known(match self.language {
            _ if lower.is_empty() || self.is_stop_word(&lower) => None,
            _ if !self.accepts => return Lexized::Unknown,
            _ if STEMMED_BYTES_MAX < word.len() => Some(lower),
            "russian" => Some(self.stem(lower.replace('ё', "е"))), // a rule of Snowball 2.0 that the crate lacks
            _ => Some(self.stem(lower)),
        })
    }

    pub(super) fn is_stop_word(&self, word: &str) -> bool {
        STOP_WORDS.get(self.stop_words).is_some_and(|all| all.contains(word))
    }

    /// Returns the stem of a word in lower case. As in PostgreSQL, a word that consists of suffixes remains whole.
    pub(super) fn stem(&self, word: String) -> String {
        let Some(algorithm) = self.algorithm else { return word };
        let stem = Stemmer::create(algorithm).stem(&word);
        if stem.is_empty() { word } else { stem.into_owned() }
    }
}
