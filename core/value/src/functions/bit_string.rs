//! Functions and operators for bit strings.

use shardforge_base::error::{SqlError, SqlState, sqlstate};

use super::registry::{Outcome, int, invalid};
use crate::datum::Datum;
use crate::types::bounds::check_size;
use crate::types::compound::Compound;
use crate::types::type_table::oid;

functions!(
    #[sql(1673 bitand(BIT, BIT) -> BIT as "&", Immutable)]
    fn bitand(left: &Compound, right: &Compound) -> Outcome {
        bitwise(left, right, "AND", |(a, b)| a & b)
    }

    #[sql(1674 bitor(BIT, BIT) -> BIT as "|", Immutable)]
    fn bitor(left: &Compound, right: &Compound) -> Outcome {
        bitwise(left, right, "OR", |(a, b)| a | b)
    }

    #[sql(1675 bitxor(BIT, BIT) -> BIT as "#", Immutable)]
    fn bitxor(left: &Compound, right: &Compound) -> Outcome {
        bitwise(left, right, "XOR", |(a, b)| a ^ b)
    }

    #[sql(1676 bitnot(BIT) -> BIT as "~", Immutable)]
    fn bitnot(value: &Compound) -> Outcome {
        bits(oid::BIT, value.text().bytes().map(|bit| !bit))
    }

    #[sql(1679 bitcat(VARBIT, VARBIT) -> VARBIT as "||", Immutable)]
    fn bitcat(left: &Compound, right: &Compound) -> Outcome {
        let a = left.text();
        let b = right.text();
        check_size(a.len() + b.len())?;
        bits(oid::VARBIT, a.bytes().chain(b.bytes()))
    }

    #[sql(1677 bitshiftleft(BIT, INT4) -> BIT as "<<", Immutable)]
    fn shift_left(value: &Compound, count: i64) -> Outcome {
        let all = value.text().as_bytes();
        let by = count as isize;
        bits(
            oid::BIT,
            (0..all.len()).map(|at| all.get(at.wrapping_add_signed(by)).copied().unwrap_or(0)),
        )
    }

    #[sql(1681 length(BIT) -> INT4, Immutable)]
    #[sql(1812 bit_length(BIT) -> INT4, Immutable)]
    fn bit_length(value: &Compound) -> Outcome {
        Ok(Datum::Int4(value.text().len() as i32))
    }

    #[sql(1678 bitshiftright(BIT, INT4) -> BIT as ">>", Immutable)]
    fn shift_right(value: &Compound, count: i64) -> Outcome {
        shift_left(value, -count)
    }

    #[sql(1682 octet_length(BIT) -> INT4, Immutable)]
    fn octet_length(value: &Compound) -> Outcome {
        Ok(int(value.text().len().div_ceil(8)))
    }

    #[sql(6162 bit_count(BIT) -> INT8, Immutable)]
    fn bit_count(value: &Compound) -> Outcome {
        Ok(Datum::Int8(value.text().matches('1').count() as i64))
    }

    #[sql(1698 position(BIT, BIT) -> INT4, Immutable)]
    fn position(value: &Compound, part: &Compound) -> Outcome {
        let found = value.text().find(part.text()).filter(|_| !value.text().is_empty());
        Ok(int(found.map_or(0, |at| at + 1)))
    }

    #[sql(1680 substring(BIT, INT4, INT4) -> BIT, Immutable)]
    #[sql(1699 substring(BIT, INT4) -> BIT, Immutable)]
    fn substring(value: &Compound, start: i64, count: Option<i64>) -> Outcome {
        bits(oid::BIT, part(value, start, count)?.bytes())
    }

    #[sql(3030 overlay(BIT, BIT, INT4, INT4) -> BIT, Immutable)]
    #[sql(3031 overlay(BIT, BIT, INT4) -> BIT, Immutable)]
    fn overlay(value: &Compound, new: &Compound, start: i64, count: Option<i64>) -> Outcome {
        let end = start + count.unwrap_or(new.text().len() as i64);
        let parts = [part(value, 1, Some(start - 1))?, new.text(), part(value, end, None)?];
        check_size(parts.iter().map(|piece| piece.len()).sum())?;
        bits(oid::BIT, parts.into_iter().flat_map(str::bytes))
    }

    #[sql(3032 get_bit(BIT, INT4) -> INT4, Immutable)]
    fn get_bit(value: &Compound, at: i64) -> Outcome {
        let last = value.text().len() as i64 - 1;
        if !(0..=last).contains(&at) {
            let message = format!("bit index {at} out of valid range (0..{last})");
            return Err(SqlError::new(sqlstate::ARRAY_SUBSCRIPT_ERROR, message));
        }
        Ok(Datum::Int4((value.text().as_bytes()[at as usize] & 1).into()))
    }

    #[sql(3033 set_bit(BIT, INT4, INT4) -> BIT, Immutable)]
    fn set_bit(value: &Compound, at: i64, new: i64) -> Outcome {
        get_bit(value, at)?;
        if !matches!(new, 0 | 1) {
            return Err(invalid("new bit must be 0 or 1"));
        }
        bits(
            oid::BIT,
            value
                .text()
                .bytes()
                .zip(0..)
                .map(|(old, position)| if at == position { new as u8 } else { old }),
        )
    }
);

/// Returns a bit string of the type with the OID `ty`. Only the lowest bit of each byte counts, so `b'1'` and 1 both give a one.
fn bits(ty: u32, bits: impl Iterator<Item = u8>) -> Outcome {
    let text: String = bits.map(|bit| char::from(b'0' | bit & 1)).collect();
    Ok(Compound::datum(ty, vec![Datum::text(&text)]))
}

fn bitwise(a: &Compound, b: &Compound, name: &str, combine: fn((u8, u8)) -> u8) -> Outcome {
    let a = a.text();
    let b = b.text();
    if a.len() != b.len() {
        return Err(SqlError::new(
            SqlState::new("22026"),
            format!("cannot {name} bit strings of different sizes"),
        ));
    }
    bits(oid::BIT, a.bytes().zip(b.bytes()).map(combine))
}

/// Returns the bits from a position, counted from 1.
fn part(value: &Compound, start: i64, count: Option<i64>) -> Result<&str, SqlError> {
    if count.is_some_and(i64::is_negative) {
        return Err(SqlError::new(SqlState::new("22011"), "negative substring length not allowed"));
    }
    let place = |at: i64| (at - 1).clamp(0, value.text().len() as i64) as usize;
    Ok(&value.text()[place(start)..place(count.map_or(i64::MAX, |count| start + count))])
}
