//! The term of a range. Ranges of similar length share a level, in which they are ordered by their lower bounds. So those
//! that contain a value are neighbours within each level.

use super::query::{Term, TermQuery};
use crate::datum::Datum;
use crate::types::compound::Compound;
use crate::types::compound::range::{RangeEdge, RangeValue};

/// The lengths in one level differ by at most so many binary digits.
const LEVEL_BITS: u32 = 4;

/// Maps values to numbers in the same order. Near values of `numeric` may get the same number.
fn position(value: &Datum) -> u64 {
    let signed = match value {
        Datum::Date(days) => i64::from(*days),
        Datum::Timestamp(micros) | Datum::Timestamptz(micros) => *micros,
        Datum::Numeric(number) => match number.to_f64() * 1e6 {
            scaled if scaled.is_nan() => i64::MAX,
            scaled => scaled as i64,
        },
        _ => value.as_i64().unwrap_or_default(),
    };
    signed.cast_unsigned() ^ 1 << 63
}

/// Returns the positions of the bounds, or `None` for an empty range.
fn ends(range: &Compound) -> Option<[u64; 2]> {
    let range = Some(RangeValue::of(range)).filter(|range| !range.is_empty())?;
    Some([range.low, range.high].map(|edge| match edge {
        RangeEdge::Start => 0,
        RangeEdge::Beside(value, _) => position(&value),
        RangeEdge::End => u64::MAX,
    }))
}

fn at(level: u32, position: u64) -> Term {
    Term { position, ..Term::new(b'r', &[level as u8]) }
}

pub(super) fn term(range: &Compound) -> Term {
    ends(range).map_or_else(Term::empty, |[low, high]| {
        at(high.saturating_sub(low).max(1).ilog2() / LEVEL_BITS, low)
    })
}

pub(super) fn query(operator: &str, value: &Datum) -> TermQuery {
    let ends =
        if let Datum::Compound(range) = value { ends(range) } else { Some([position(value); 2]) };
    if ends.is_none() && operator == "@>" {
        return TermQuery::EVERYTHING;
    }
    let levels = (0..u64::BITS / LEVEL_BITS).filter_map(|level| {
        let [low, high] = ends?;
        let longest = u64::MAX >> (u64::BITS - LEVEL_BITS * (level + 1));
        let (first, last) = match operator {
            "@>" => (high.saturating_sub(longest), low),
            "<@" => (low, high),
            _ => (low.saturating_sub(longest), high),
        };
        (first <= last).then(|| TermQuery::Between(at(level, first), at(level, last)))
    });
    TermQuery::any(levels.chain((operator == "<@").then(|| TermQuery::of(Term::empty()))))
}
