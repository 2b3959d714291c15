//! Multiranges. The part of a value is an array of ranges in ascending order. They are not empty and do not touch.

use super::Compound;
use super::range::{self, RANGES, RangeEdge, RangeValue, after_empty, member_oid};
use crate::codec::binary::read_sized;
use crate::codec::sink::TextSink;
use crate::codec::text::{ParseContext, RenderOptions};
use crate::datum::Datum;
use crate::types::DataType;
use crate::types::bounds::{ArrayBuilder, InputSize};
use crate::types::record::take_field;
use crate::types::type_table::oid;
use shardforge_base::codec::Reader;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

/// The values of a range or a multirange.
pub(crate) struct RangeSet {
    /// The OID of a single range.
    pub(crate) member: u32,
    pub(crate) ranges: Vec<RangeValue>,
}

impl RangeSet {
    /// Converts a range or a multirange.
    pub(crate) fn of(value: &Compound) -> Self {
        let Some(member) = member_oid(value.oid) else {
            let range = Some(RangeValue::of(value)).filter(|range| !range.is_empty());
            return Self { member: value.oid, ranges: Vec::from_iter(range) };
        };
        work::charge(value.items(0).len() as u64);
        Self {
            member,
            ranges: value.items(0).iter().filter_map(|element| element.get().ok()).collect(),
        }
    }

    /// Converts only those ranges of a value that have values between two edges. It finds them by a binary search.
    pub(crate) fn within(value: &Compound, span: &RangeValue) -> Self {
        let Some(member) = member_oid(value.oid) else { return Self::of(value) };
        let range = |element: &Datum| element.get::<RangeValue>().ok();
        let all = value.items(0);
        let all = &all[all.partition_point(|element| {
            range(element).is_some_and(|stored_range| stored_range.high <= span.low)
        })..];
        let all = &all[..all.partition_point(|element| {
            range(element).is_some_and(|stored_range| stored_range.low < span.high)
        })];
        work::charge(1 + all.len() as u64);
        Self { member, ranges: all.iter().filter_map(range).collect() }
    }

    /// Returns the union of ranges or multiranges. `member` matters only if there are none.
    pub(crate) fn union(mut member: u32, values: &[Datum]) -> Result<Datum, SqlError> {
        let mut ranges = Vec::new();
        for value in values {
            let set = Self::of(value.get()?);
            member = set.member;
            ranges.extend(set.ranges);
        }
        work::charge(ranges.len() as u64 * u64::from(ranges.len().max(2).ilog2()) / 4);
        ranges.sort_by(|a, b| a.low.cmp(&b.low));
        ranges.dedup_by(|next, kept| {
            let touches = next.low <= kept.high;
            if touches && kept.high < next.high {
                kept.high = next.high.clone();
            }
            touches
        });
        Self { member, ranges }.datum()
    }

    /// Does the same for the arguments of a constructor. Fails with 22004 if one is null.
    pub(crate) fn of_members(member: u32, values: &[Datum]) -> Result<Datum, SqlError> {
        if values.iter().any(Datum::is_null) {
            let message = "multirange values cannot contain null members";
            return Err(SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, message));
        }
        Self::union(member, values)
    }

    pub(crate) fn intersection(&self, with: &Self) -> Self {
        let mut mine = &self.ranges[..];
        let mut theirs = &with.ranges[..];
        let mut ranges = Vec::new();
        while let ([a, after_a @ ..], [b, after_b @ ..]) = (mine, theirs) {
            let both = RangeValue {
                low: (&b.low).max(&a.low).clone(),
                high: (&a.high).min(&b.high).clone(),
            };
            ranges.extend(Some(both).filter(|overlap| !overlap.is_empty()));
            if a.high < b.high { mine = after_a } else { theirs = after_b }
        }
        Self { member: self.member, ranges }
    }

    pub(crate) fn without(&self, removed: &Self) -> Self {
        let lows = [RangeEdge::Start]
            .into_iter()
            .chain(removed.ranges.iter().map(|range| range.high.clone()));
        let highs = removed.ranges.iter().map(|range| range.low.clone()).chain([RangeEdge::End]);
        let gaps = lows.zip(highs).map(|(low, high)| RangeValue { low, high });
        self.intersection(&Self { member: self.member, ranges: gaps.collect() })
    }

    /// Creates a multirange. Fails with 54000 if it is too large.
    pub(crate) fn datum(self) -> Result<Datum, SqlError> {
        let mut items = ArrayBuilder::default();
        self.ranges.into_iter().try_for_each(|range| items.push(range.datum(self.member)))?;
        let oid = RANGES
            .iter()
            .find(|family| family[0] == self.member)
            .map_or(oid::ANYMULTIRANGE, |family| family[2]);
        Ok(Compound::datum(oid, vec![items.into_array(DataType::compound(self.member))]))
    }
}

/// Converts text to a value of a range or multirange type.
pub(crate) fn parse(
    ty: &DataType,
    whole: &str,
    context: &ParseContext<'_>,
) -> Result<Datum, SqlError> {
    let Some(family) = ty.range_family() else {
        let message = format!("cannot accept a value of type {ty}");
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    };
    let member = family.value_oid();

    // A single range has its own parser.
    if family.range == *ty {
        return range::parse(member, &family.bound, whole, context);
    }
    let wrong = |detail: &str| {
        let message = format!("malformed multirange literal: \"{whole}\"");
        SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, message).detail(detail)
    };
    let ended = || wrong("Unexpected end of input.");

    // A multirange is a list of ranges in braces, separated by commas.
    let mut rest = whole
        .trim_ascii()
        .strip_prefix('{')
        .ok_or_else(|| wrong("Missing left brace."))?
        .trim_ascii();
    let mut ranges = Vec::new();
    let mut size = InputSize::default();
    while !rest.starts_with('}') {
        if !ranges.is_empty() && !rest.is_empty() {
            rest = rest
                .strip_prefix(',')
                .ok_or_else(|| wrong("Expected comma or end of multirange."))?
                .trim_ascii();
        }
        // Find the end of the range, which is in brackets or is the word `empty`.
        let start = rest;
        if rest.is_empty() || rest.starts_with(['[', '(']) {
            take_field(&mut rest, ")]").ok_or_else(ended)?;
            rest = &rest[1..];
        } else {
            rest = after_empty(rest).ok_or_else(|| wrong("Expected range start."))?;
        }
        let text = &start[..start.len() - rest.len()];
        ranges.push(size.counted(range::parse(member, &family.bound, text, context)?)?);
        work::charge(work::ROW);
        rest = rest.trim_ascii();
    }
    if rest != "}" {
        return Err(wrong("Junk after closing right brace."));
    }

    // Sort the ranges, and join those that overlap or touch.
    RangeSet::union(member, &ranges)
}

/// Converts the binary format to a value of a range or multirange type. Returns `None` if it is malformed.
pub(crate) fn receive(ty: &DataType, bytes: &[u8]) -> Option<Result<Datum, SqlError>> {
    let family = ty.range_family()?;
    let member = family.value_oid();
    if family.range == *ty {
        return range::receive(member, &family.bound, bytes);
    }
    let (count, rest) = bytes.split_first_chunk()?;
    let mut reader = Reader::new(rest);
    let mut size = InputSize::default();
    let next = |_| size.counted(read_sized(&family.range, &mut reader)?);
    match (0..u32::from_be_bytes(*count)).map(next).collect::<Result<Vec<_>, _>>() {
        Ok(all) if !reader.is_empty() || all.iter().any(Datum::is_null) => None,
        all => Some(all.and_then(|all| RangeSet::union(member, &all))),
    }
}

pub(super) fn write(
    value: &Compound,
    options: &RenderOptions<'_>,
    out: &mut TextSink,
) -> Result<(), SqlError> {
    out.push('{')?;
    for (at, range) in value.items(0).iter().enumerate() {
        out.push_str(if at == 0 { "" } else { "," })?;
        range.write_text(&range.natural_type(), options, out)?;
    }
    out.push('}')
}

pub(super) fn send(value: &Compound, out: &mut Vec<u8>) {
    out.extend((value.items(0).len() as u32).to_be_bytes());
    value.items(0).iter().for_each(|range| range.write_sized(&range.natural_type(), out));
}
