//! Text search configurations, and the values of `regconfig` and `regdictionary`.
//!
//! Such a value contains the name of a built-in object, or the OID of one that a user has defined.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::dictionary::{Lexized, TextDictionary};
use super::tokens::{TokenClass, tokens};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::DataType;
use crate::types::compound::Compound;
use crate::types::type_table::oid::{REGCONFIG, REGDICTIONARY};
use shardforge_base::error::{SqlError, sqlstate};

/// The OID of the only parser.
pub const DEFAULT_PARSER: u32 = 3722;
/// Longer tokens are ignored.
pub(crate) const WORD_BYTES_MAX: usize = 2_046;
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

/// The alias and the description of each class of tokens. Their numbers begin with 1.
pub const CLASSES: [[&str; 2]; 23] = [
    ["asciiword", "Word, all ASCII"],
    ["word", "Word, all letters"],
    ["numword", "Word, letters and digits"],
    ["email", "Email address"],
    ["url", "URL"],
    ["host", "Host"],
    ["sfloat", "Scientific notation"],
    ["version", "Version number"],
    ["hword_numpart", "Hyphenated word part, letters and digits"],
    ["hword_part", "Hyphenated word part, all letters"],
    ["hword_asciipart", "Hyphenated word part, all ASCII"],
    ["blank", "Space symbols"],
    ["tag", "XML tag"],
    ["protocol", "Protocol head"],
    ["numhword", "Hyphenated word, letters and digits"],
    ["asciihword", "Hyphenated word, all ASCII"],
    ["hword", "Hyphenated word, all letters"],
    ["url_path", "URL path"],
    ["file", "File or path name"],
    ["float", "Decimal notation"],
    ["int", "Signed integer"],
    ["uint", "Unsigned integer"],
    ["entity", "XML entity"],
];

/// The dictionaries of a configuration, by the number of a class of tokens.
pub type TextMapping = BTreeMap<u8, Vec<TextDictionary>>;

impl DataType {
    /// Whether it is `regconfig` or `regdictionary`.
    #[inline]
    pub fn names_search_objects(&self) -> bool {
        matches!(self, Self::Compound(compound_type) if matches!(compound_type.oid, REGCONFIG | REGDICTIONARY))
    }
}

/// Returns the OIDs and names of the built-in objects of the type `regconfig` or `regdictionary`.
pub fn built_in_objects(ty: u32) -> impl Iterator<Item = (u32, String)> {
    TextDictionary::built_in().filter_map(move |dictionary| match ty {
        REGCONFIG => Some((dictionary.configuration()?, dictionary.language.to_owned())),
        _ => Some((dictionary.oid, dictionary.name())),
    })
}

/// Returns the value of one of these types for an OID.
pub fn object_value(ty: u32, oid: u32) -> Datum {
    let name = built_in_objects(ty)
        .find(|object| object.0 == oid)
        .map_or_else(|| oid.to_string(), |object| object.1);
    Compound::datum(ty, vec![Datum::text(&name)])
}

/// Returns the OID for the name of a built-in object, or for a number.
///
/// # Errors
///
/// 42704 for any other text.
pub fn object_oid(ty: u32, text: &str) -> Result<u32, SqlError> {
    let plain = text.trim_start_matches("pg_catalog.").to_lowercase();
    // The schema of an extension is not known here.
    let plain = if plain.ends_with(".unaccent") { "unaccent" } else { plain.as_str() };
    text.parse()
        .ok()
        .or_else(|| Some(built_in_objects(ty).find(|object| object.1 == plain)?.0))
        .ok_or_else(|| missing_object(ty, text))
}

/// Returns the error for a name without an object.
pub fn missing_object(ty: u32, name: &str) -> SqlError {
    let kind = if ty == REGCONFIG { "configuration" } else { "dictionary" };
    SqlError::new(
        sqlstate::UNDEFINED_OBJECT,
        format!("text search {kind} \"{name}\" does not exist"),
    )
}

/// A text search configuration.
pub(crate) enum TextConfiguration {
    /// With the dictionary of its language.
    BuiltIn(TextDictionary),
    Defined(Rc<TextMapping>),
}

impl TextConfiguration {
    /// Returns the configuration for a `regconfig`. One of a user needs the catalog.
    pub(crate) fn of(value: &Compound, context: &EvalContext<'_>) -> Result<Self, SqlError> {
        match TextDictionary::built_in().find(|dictionary| dictionary.language == value.text()) {
            Some(dictionary) => Ok(Self::BuiltIn(dictionary)),
            None => context
                .catalog()?
                .text_mapping(object_oid(REGCONFIG, value.text())?)
                .map(Self::Defined),
        }
    }

    /// Returns the dictionaries for a class of tokens.
    pub(crate) fn dictionaries(&self, class: TokenClass) -> &[TextDictionary] {
        match self {
            Self::BuiltIn(dictionary) => {
                dictionary.for_class(class as u8).map_or(&[][..], std::slice::from_ref)
            }
            Self::Defined(all) => all.get(&(class as u8)).map_or(&[][..], Vec::as_slice),
        }
    }

    /// Returns the lexeme of a token, which is `None` for a stop word. Returns `None` if no dictionary accepts the token.
    /// It then has no position in a document.
    pub(crate) fn lexeme(&self, class: TokenClass, token: &str) -> Option<Option<String>> {
        let mut filtered = None;
        for dictionary in self.dictionaries(class) {
            match dictionary.lexize(filtered.as_deref().unwrap_or(token)) {
                Lexized::Unknown => {}
                Lexized::Filtered(word) => filtered = Some(word),
                Lexized::Known(lexeme) => return Some(lexeme),
            }
        }
        None
    }

    /// Returns the lexeme at each position of a text, or `None` for a stop word.
    pub(crate) fn lexemes(&self, text: &str) -> Result<Vec<Option<String>>, SqlError> {
        check_length(text.len())?;
        let all = tokens(text)?.into_iter().filter(|(_, word)| word.len() <= WORD_BYTES_MAX);
        Ok(all.filter_map(|(class, word)| self.lexeme(class, word)).collect())
    }
}

/// Fails with 54000 if a document has too many bytes.
pub(crate) fn check_length(bytes: usize) -> Result<(), SqlError> {
    if bytes <= DOCUMENT_BYTES_MAX {
        return Ok(());
    }
    Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "string is too long for tsvector"))
}
