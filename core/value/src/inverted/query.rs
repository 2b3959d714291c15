//! The kinds of terms, their operators, and queries.

use std::collections::BTreeSet;

use super::{json, range, text};
use crate::codec::encode_key_column;
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::DataType;
use crate::types::compound::range::subtype;
use crate::types::type_table::oid;
use shardforge_base::map::stable_hash;
use shardforge_base::work;

/// A larger value has one special term, which all queries find. A larger operand narrows nothing.
const VALUE_BYTES_MAX: usize = 256 << 10;
/// An intersection uses only its first parts. A larger union narrows nothing.
const ALL_MAX: usize = 32;
const ANY_MAX: usize = 1_024;

/// A term. It has at most 70 bytes.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Term {
    /// The part whose hash chooses the shard. Its first byte is a tag.
    pub head: Vec<u8>,
    /// The order among the terms with this head.
    pub position: u64,
}

impl Term {
    pub(super) fn new(tag: u8, bytes: &[u8]) -> Self {
        Self { head: [&[tag], &bytes[..bytes.len().min(60)]].concat(), position: 0 }
    }

    pub(super) fn hashed(tag: u8, bytes: &[u8]) -> Self {
        Self::new(tag, &stable_hash(bytes).to_be_bytes())
    }

    /// The term of an empty array or range.
    pub(super) fn empty() -> Self {
        Self::new(b'0', &[])
    }

    fn large() -> Self {
        Self::new(b'!', &[])
    }
}

/// A condition on the terms of a value.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum TermQuery {
    /// The value has a term between these two, inclusive.
    Between(Term, Term),
    /// At least so many of the parts hold.
    AtLeast(usize, Vec<TermQuery>),
}

impl TermQuery {
    pub(super) const EVERYTHING: Self = Self::AtLeast(0, Vec::new());

    pub(super) fn of(term: Term) -> Self {
        Self::Between(term.clone(), term)
    }

    pub(super) fn all(parts: impl IntoIterator<Item = Self>) -> Self {
        let parts: Vec<_> =
            parts.into_iter().filter(|part| *part != Self::EVERYTHING).take(ALL_MAX).collect();
        Self::AtLeast(parts.len(), parts)
    }

    pub(super) fn at_least(count: usize, parts: impl IntoIterator<Item = Self>) -> Self {
        let parts: Vec<_> = parts.into_iter().take(ANY_MAX + 1).collect();
        if count == 0 || ANY_MAX < parts.len() || parts.contains(&Self::EVERYTHING) {
            Self::EVERYTHING
        } else {
            Self::AtLeast(count, parts)
        }
    }

    pub(super) fn any(parts: impl IntoIterator<Item = Self>) -> Self {
        Self::at_least(1, parts)
    }
}

/// How the values of a key are divided into terms.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TermKind {
    /// `jsonb`
    Json,
    /// The elements of an array.
    Elements,
    /// `tsvector`
    Lexemes,
    /// A text.
    Trigrams,
    /// A range.
    Range,
}

impl TermKind {
    /// Returns the kind for a type and an operator class, or `None` if there is none.
    pub fn of(ty: &DataType, class: Option<&str>) -> Option<Self> {
        match ty {
            DataType::Jsonb => Some(Self::Json),
            DataType::Text | DataType::Varchar(_) => {
                class?.ends_with("_trgm_ops").then_some(Self::Trigrams)
            }
            // Equal values of the other types can have different keys.
            DataType::Array(element) => (!matches!(
                element.innermost(),
                DataType::Json | DataType::Jsonb | DataType::Row(_)
            ))
            .then_some(Self::Elements),
            _ if ty.oid() == oid::TSVECTOR => Some(Self::Lexemes),
            _ => subtype(ty.oid()).map(|_| Self::Range),
        }
    }

    /// Whether [`Self::query`] can narrow `key operator value`.
    pub fn supports(self, operator: &str) -> bool {
        match self {
            Self::Json => matches!(operator, "@>" | "?" | "?|" | "?&" | "@?" | "@@"),
            Self::Elements | Self::Range => matches!(operator, "@>" | "<@" | "&&"),
            Self::Lexemes => matches!(operator, "@@" | "@@@"),
            Self::Trigrams => matches!(operator, "~~" | "~~*" | "%" | "%>"),
        }
    }

    /// Returns the terms of a value. Null has none.
    pub fn terms(self, value: &Datum) -> BTreeSet<Term> {
        let terms = match (self, value) {
            (_, Datum::Null) => Some(Vec::new()),
            _ if is_large(value) => None,
            (Self::Json, Datum::Json(text)) => json::terms(text),
            (Self::Elements, Datum::Array(array)) if array.items.is_empty() => {
                Some(vec![Term::empty()])
            }
            (Self::Elements, Datum::Array(array)) => {
                Some(array.items.iter().map(element).collect())
            }
            (Self::Lexemes, Datum::Compound(vector)) => Some(text::lexemes(vector)),
            (Self::Trigrams, _) => value.as_str().map(text::trigrams),
            (Self::Range, Datum::Compound(range)) => Some(vec![range::term(range)]),
            _ => None,
        };
        let terms = terms.unwrap_or_else(|| vec![Term::large()]);
        work::charge(terms.len() as u64);
        terms.into_iter().collect()
    }

    /// Returns the query for the keys for which `key operator value` may be true. An invalid value narrows nothing, so that the
    /// operator reports its error.
    pub fn query(self, operator: &str, value: &Datum, context: &EvalContext<'_>) -> TermQuery {
        let query = match (self, value) {
            (_, Datum::Null) => return TermQuery::any([]),
            _ if is_large(value) => None,
            (Self::Json, _) => json::query(operator, value),
            (Self::Elements, Datum::Array(array)) => {
                let items = array
                    .items
                    .iter()
                    .map(element)
                    .chain((operator == "<@").then(Term::empty))
                    .map(TermQuery::of);
                Some(if operator == "@>" { TermQuery::all(items) } else { TermQuery::any(items) })
            }
            (Self::Lexemes, Datum::Compound(query)) => text::lexeme_query(query),
            (Self::Trigrams, _) => {
                value.as_str().and_then(|value| text::trigram_query(operator, value, context))
            }
            (Self::Range, _) => Some(range::query(operator, value)),
            _ => None,
        };
        TermQuery::any([query.unwrap_or(TermQuery::EVERYTHING), TermQuery::of(Term::large())])
    }
}

/// The size does not depend on the layout in memory, which another program may change.
fn is_large(value: &Datum) -> bool {
    let size = match value {
        Datum::Text(text) => 8 * text.len(),
        Datum::Json(text) => text.len(),
        Datum::Array(array) => 16 * array.items.len(),
        Datum::Compound(vector) => {
            16 * vector.parts.first().map_or(0, |words| words.listed().len())
        }
        _ => 0,
    };
    VALUE_BYTES_MAX < size
}

fn element(value: &Datum) -> Term {
    let mut key = Vec::new();
    encode_key_column(&mut key, value, false);
    work::charge_bytes(key.len());
    Term::hashed(b'e', &key)
}
