//! The order of compound values.
//!
//! Most values sort as their parts do. PostgreSQL sorts `hstore`, `tsvector` and `tsquery` by details of its storage
//! format, which are computed here. The keys of these types decide at most equality.

use std::cmp::{Ordering, Reverse};

use super::tsquery::{self, TextQuery};
use super::tsvector::{self, POSITION};
use super::{Compound, CompoundType};
use crate::datum::Datum;
use crate::types::DataType;
use crate::types::record::Record;
use crate::types::type_table::oid;
use shardforge_base::work;

impl CompoundType {
    /// Whether values sort as their parts do, and therefore as their keys do.
    pub fn sorts_like_parts(self) -> bool {
        own_order(self.oid).is_none()
    }
}

impl Compound {
    /// Returns the text of a `tsquery` without weights and `:*`. Each word of that text is in quotes.
    #[cold]
    pub(crate) fn unweighted_text(&self) -> String {
        let mut is_quoted = false;
        let is_kept = |c: &char| {
            is_quoted ^= *c == '\'';
            is_quoted || !matches!(c, ':' | '*' | 'A'..='D')
        };
        self.text().chars().filter(is_kept).collect()
    }

    /// Compares two values. They are equal if their compared parts are equal, except for the weights in a `tsquery`.
    #[inline(never)]
    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        let by_parts = self.compared().cmp(other.compared());
        match own_order(self.oid) {
            Some(order) if by_parts.is_ne() => {
                work::charge_bytes(
                    self.parts.iter().chain(&other.parts).map(Datum::size_bytes).sum(),
                );
                let ignores_rest = self.oid == oid::TSQUERY;
                order(self, other).then(if ignores_rest { Ordering::Equal } else { by_parts })
            }
            _ => by_parts,
        }
    }
}

impl DataType {
    /// Whether the type, an element or a field is `tsquery`.
    pub fn has_tsquery(&self) -> bool {
        match self {
            Self::Compound(compound_type) => compound_type.oid == oid::TSQUERY,
            Self::Array(element) => element.has_tsquery(),
            Self::Row(row) => row.types().any(Self::has_tsquery),
            _ => false, // has no parts
        }
    }
}

impl Datum {
    /// Returns an equal value in which no `tsquery` has weights or `:*`.
    #[cold]
    pub fn without_weights(&self) -> Self {
        let all = |parts: &[Self]| parts.iter().map(Self::without_weights).collect();
        match self {
            Self::Compound(query) if query.oid == oid::TSQUERY => {
                Compound::datum(query.oid, vec![Self::text(&query.unweighted_text())])
            }
            Self::Array(array) => array.with_items(array.element.clone(), all(&array.items)),
            Self::Record(record) => Record::datum(&record.ty, all(&record.values)),
            other => other.clone(),
        }
    }
}

fn own_order(ty: u32) -> Option<fn(&Compound, &Compound) -> Ordering> {
    match ty {
        oid::SPARSEVEC => Some(super::sparse::compare),
        oid::HSTORE => Some(compare_maps),
        oid::TSVECTOR => Some(compare_vectors),
        oid::TSQUERY => Some(|left, right| query_rank(left).cmp(&query_rank(right))),
        _ => None,
    }
}

/// Compares the concatenated keys and values, then their number, and then their lengths.
fn compare_maps(left: &Compound, right: &Compound) -> Ordering {
    fn strings(map: &Compound) -> impl Iterator<Item = Option<&str>> {
        map.items(0)
            .iter()
            .zip(map.items(1))
            .flat_map(|(key, value)| [key.as_str(), value.as_str()])
    }
    let bytes = |map| strings(map).flatten().flat_map(str::bytes);
    let lengths = |map| strings(map).map(|string| (string.map_or(0, str::len), string.is_none()));
    bytes(left)
        .cmp(bytes(right))
        .then(left.items(0).len().cmp(&right.items(0).len()))
        .then_with(|| lengths(left).cmp(lengths(right)))
}

/// Compares the sizes, and then the lexemes. Later positions and higher weights come first.
fn compare_vectors(left: &Compound, right: &Compound) -> Ordering {
    let entries = |vector| {
        tsvector::entries(vector, "").map(|(word, all)| {
            let positions =
                Vec::from_iter(all.iter().map(|position| (position & POSITION, *position)));
            (all.is_empty(), word, Reverse((all.len(), positions)))
        })
    };
    vector_size(left).cmp(&vector_size(right)).then_with(|| entries(left).cmp(entries(right)))
}

/// Returns the number of bytes that PostgreSQL stores for the lexemes, and the number of lexemes.
fn vector_size(vector: &Compound) -> (usize, usize) {
    let mut bytes = 0;
    for (word, positions) in vector.items(0).iter().zip(vector.items(1)) {
        // A lexeme has a header of 4 bytes. Its positions are aligned, and follow their count.
        bytes += 4 + word.as_str().map_or(0, str::len);
        if let Datum::Bytea(positions) = positions
            && !positions.is_empty()
        {
            bytes = bytes.next_multiple_of(2) + 2 + positions.len();
        }
    }
    (bytes, vector.items(0).len())
}

/// A node of a query, in a form that sorts as in PostgreSQL. The right operand precedes the left one.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
enum NodeRank {
    Phrase(Box<[Self; 2]>, Reverse<u16>),
    Or(Box<[Self; 2]>),
    And(Box<[Self; 2]>),
    Not(Box<Self>),
    Word(Reverse<i32>, String),
}

/// Returns the number of nodes, the size of the words, and the root. Returns `None` for an empty query.
fn query_rank(value: &Compound) -> Option<(usize, usize, NodeRank)> {
    let query = tsquery::parse(value.text(), None).ok()??;
    let nodes = query.nodes();
    work::charge((nodes.len() + value.text().len() / 16) as u64);
    let sizes = nodes
        .iter()
        .map(|node| if let TextQuery::Word(word, ..) = node { word.len() + 1 } else { 0 });
    Some((nodes.len(), sizes.sum(), node_rank(&query)))
}

/// The parser of queries limits the depth of this recursion.
fn node_rank(query: &TextQuery) -> NodeRank {
    let both = |[left, right]: &[TextQuery; 2]| Box::new([node_rank(right), node_rank(left)]);
    match query {
        TextQuery::Phrase(pair, distance) => NodeRank::Phrase(both(pair), Reverse(*distance)),
        TextQuery::Or(pair) => NodeRank::Or(both(pair)),
        TextQuery::And(pair) => NodeRank::And(both(pair)),
        TextQuery::Not(inner) => NodeRank::Not(node_rank(inner).into()),
        TextQuery::Word(word, ..) => NodeRank::Word(Reverse(checksum(word)), word.clone()),
    }
}

/// Returns PostgreSQL's legacy CRC-32. It uses the table of the reflected algorithm, but shifts to the left.
fn checksum(word: &str) -> i32 {
    let entry = |at: u32| {
        (0..8).fold(at, |remainder, _| (remainder >> 1) ^ ((remainder & 1) * 0xedb8_8320))
    };
    !word.bytes().fold(u32::MAX, |sum, byte| entry((sum >> 24) ^ u32::from(byte)) ^ (sum << 8))
        as i32
}
