//! Formats of `pg_snapshot` and `txid_snapshot`. The only part is the text: two bounds, and the numbers of running transactions.

use shardforge_base::error::{SqlError, sqlstate};

use super::value::Compound;
use crate::datum::Datum;

/// Creates a value from the bounds and the running transactions. Returns `None` unless these ascend within the bounds.
fn datum(ty: u32, mut numbers: impl Iterator<Item = Option<i64>>) -> Option<Datum> {
    let low = numbers.next()??;
    let high = numbers.next()??;
    let mut text = format!("{low}:{high}:");
    let mut last = None;
    for number in numbers {
        let number = number.filter(|number| (last.unwrap_or(low)..high).contains(number))?;
        if last.replace(number) != Some(number) {
            text += &format!("{number},");
        }
    }
    // The lower 32 bits of a transaction's number are never 0.
    let is_valid = 0 < low && low <= high && low as u32 != 0 && high as u32 != 0;
    is_valid.then(|| Compound::datum(ty, vec![Datum::text(text.trim_end_matches(','))]))
}

/// Returns both bounds, followed by the running transactions.
pub(crate) fn numbers(value: &Compound) -> impl Iterator<Item = i64> {
    value.text().split([':', ',']).filter_map(|digits| digits.parse().ok())
}

pub(super) fn parse(ty: u32, text: &str) -> Result<Datum, SqlError> {
    let parts = text.split_once(':').and_then(|(low, rest)| Some((low, rest.split_once(':')?)));
    let value = parts.and_then(|(low, (high, running))| {
        let all = [low, high].into_iter().chain(running.split_terminator(','));
        datum(ty, all.map(|digits| digits.trim_start().parse().ok()))
    });
    value.ok_or_else(|| {
        SqlError::new(
            sqlstate::INVALID_TEXT_REPRESENTATION,
            format!("invalid input syntax for type pg_snapshot: \"{text}\""),
        )
    })
}

pub(super) fn send(value: &Compound, out: &mut Vec<u8>) {
    out.extend((numbers(value).skip(2).count() as u32).to_be_bytes());
    out.extend(numbers(value).flat_map(i64::to_be_bytes));
}

pub(super) fn receive(ty: u32, bytes: &[u8]) -> Option<Datum> {
    let (count, rest) = bytes.split_first_chunk()?;
    let (all, []) = rest.as_chunks() else { return None };
    datum(ty, all.iter().map(|chunk| Some(i64::from_be_bytes(*chunk))))
        .filter(|_| all.len() == u32::from_be_bytes(*count) as usize + 2)
}
