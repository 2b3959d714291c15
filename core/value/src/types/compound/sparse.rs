//! The type `sparsevec` of pgvector. Its parts are the elements other than zero, each after its position, and the dimensions.

use std::cmp::Ordering;

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

use super::embedding::{ELEMENTS_MAX, check_dimensions, check_finite, items, parse_element, wrong};
use super::{Compound, CompoundType};
use crate::codec::text::invalid;
use crate::datum::Datum;
use crate::types::float::write_f32;

/// A position from 0, and the element there.
pub(crate) type SparseEntry = (u32, f32);

/// Creates a value from entries in ascending order. It omits zeros.
pub(crate) fn datum(
    ty: CompoundType,
    dimensions: usize,
    all: &[SparseEntry],
) -> Result<Datum, SqlError> {
    if ELEMENTS_MAX < all.len() {
        let message = format!("sparsevec cannot have more than {ELEMENTS_MAX} non-zero elements");
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    check_dimensions(ty, dimensions)?;
    let mut bytes = Vec::new();
    let mut last = None;
    for &(at, number) in all.iter().filter(|entry| entry.1 != 0.0) {
        check_finite(ty.oid, number)?;
        match last.replace(at).cmp(&Some(at)) {
            _ if dimensions <= at as usize => return wrong("sparsevec index out of bounds"),
            Ordering::Equal => return wrong("sparsevec indices must not contain duplicates"),
            Ordering::Greater => return wrong("sparsevec indices must be in ascending order"),
            Ordering::Less => bytes.extend([at.to_be_bytes(), number.to_be_bytes()].as_flattened()),
        }
    }
    Ok(Compound::datum(ty.oid, vec![Datum::Bytea(bytes.into()), Datum::Int4(dimensions as i32)]))
}

pub(crate) fn dimensions(vector: &Compound) -> usize {
    vector.number(1) as usize
}

fn entry(at: &[u8; 4], number: &[u8; 4]) -> SparseEntry {
    (u32::from_be_bytes(*at), f32::from_be_bytes(*number))
}

pub(crate) fn entries(vector: &Compound) -> Vec<SparseEntry> {
    let bytes: &[u8] = vector.parts[0].get().unwrap_or_default();
    work::charge_bytes(bytes.len());
    let (pairs, _) = bytes.as_chunks::<4>().0.as_chunks::<2>();
    pairs.iter().map(|[at, number]| entry(at, number)).collect()
}

/// Returns all elements. The caller has checked their number.
pub(super) fn expanded(vector: &Compound) -> Vec<f32> {
    let mut rest = entries(vector).into_iter().peekable();
    let element = |at| rest.next_if(|entry| entry.0 == at).map_or(0.0, |entry| entry.1);
    (0..dimensions(vector) as u32).map(element).collect()
}

/// Returns each position at which one of two vectors has an entry, with both elements.
pub(crate) fn merged(
    left: &[SparseEntry],
    right: &[SparseEntry],
) -> impl Iterator<Item = (u32, [f32; 2])> {
    let mut left = left.iter().peekable();
    let mut right = right.iter().peekable();
    std::iter::from_fn(move || {
        let at = left
            .peek()
            .map(|entry| entry.0)
            .into_iter()
            .chain(right.peek().map(|entry| entry.0))
            .min()?;
        let both = [left.next_if(|entry| entry.0 == at), right.next_if(|entry| entry.0 == at)];
        Some((at, both.map(|entry| entry.map_or(0.0, |entry| entry.1))))
    })
}

/// Compares the elements, and then the dimensions.
pub(super) fn compare(left: &Compound, right: &Compound) -> Ordering {
    let first = dimensions(left);
    let second = dimensions(right);
    merged(&entries(left), &entries(right))
        .find(|(at, [a, b])| a != b && (*at as usize) < first.min(second))
        .map_or(first.cmp(&second), |(_, [a, b])| a.total_cmp(&b))
}

pub(super) fn parse(ty: CompoundType, text: &str) -> Result<Datum, SqlError> {
    let malformed = || invalid("sparsevec", text);
    let integer = |digits: &str| match digits.trim().parse::<i128>() {
        Ok(number) => Ok(number.clamp(0, u32::MAX.into()) as u32),
        Err(_) => Err(malformed()),
    };
    let parts = text.trim().strip_prefix('{').and_then(|rest| rest.split_once('}'));
    let (list, rest) = parts.ok_or_else(malformed)?;
    let mut all = Vec::new();
    for item in items(list) {
        let (at, number) = item.split_once(':').ok_or_else(malformed)?;
        all.push((integer(at)?.wrapping_sub(1), parse_element(ty.oid, number, text)?));
    }
    all.sort_by_key(|entry| entry.0);
    let count = rest
        .trim()
        .strip_prefix('/')
        .ok_or_else(|| malformed().detail("Unexpected end of input."))?;
    datum(ty, integer(count)? as usize, &all)
}

pub(super) fn write(vector: &Compound, out: &mut String) {
    out.push('{');
    for (count, (at, number)) in entries(vector).into_iter().enumerate() {
        work::charge(2);
        out.push_str(&format!("{}{}:", if count == 0 { "" } else { "," }, u64::from(at) + 1));
        write_f32(out, number, 1);
    }
    out.push_str(&format!("}}/{}", dimensions(vector)));
}

pub(super) fn send(vector: &Compound, out: &mut Vec<u8>) {
    let all = entries(vector);
    out.extend(
        [dimensions(vector) as u32, all.len() as u32, 0].into_iter().flat_map(u32::to_be_bytes),
    );
    out.extend(all.iter().flat_map(|entry| entry.0.to_be_bytes()));
    out.extend(all.iter().flat_map(|entry| entry.1.to_be_bytes()));
}

/// Returns `None` if the bytes are malformed.
pub(super) fn receive(ty: CompoundType, bytes: &[u8]) -> Option<Result<Datum, SqlError>> {
    let ([dimensions, count, [0, 0, 0, 0], rest @ ..], []) = bytes.as_chunks::<4>() else {
        return None;
    };
    let (positions, numbers) = rest.split_at_checked(u32::from_be_bytes(*count) as usize)?;
    let all = Vec::from_iter(
        positions.iter().zip(numbers).map(|(position, number)| entry(position, number)),
    );
    (positions.len() == numbers.len()).then(|| match all.iter().any(|entry| entry.1 == 0.0) {
        true => wrong("binary representation of sparsevec cannot contain zero values"),
        false => datum(ty, u32::from_be_bytes(*dimensions) as usize, &all),
    })
}
