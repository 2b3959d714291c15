//! Functions and operators for bit strings.

use shardforge_base::error::{SqlError, SqlState};

use super::registry::Outcome;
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
        let (a, b) = (left.text(), right.text());
        check_size(a.len() + b.len())?;
        bits(oid::VARBIT, a.bytes().chain(b.bytes()))
    }

    #[sql(1677 bitshiftleft(BIT, INT4) -> BIT as "<<", Immutable)]
    fn shift_left(value: &Compound, count: i64) -> Outcome {
        let (all, by) = (value.text().as_bytes(), count as isize);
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
);

fn bits(ty: u32, bits: impl Iterator<Item = u8>) -> Outcome {
    let text: String = bits.map(|bit| char::from(b'0' | bit & 1)).collect();
    Ok(Compound::datum(ty, vec![Datum::text(&text)]))
}

fn bitwise(a: &Compound, b: &Compound, name: &str, combine: fn((u8, u8)) -> u8) -> Outcome {
    let (a, b) = (a.text(), b.text());
    if a.len() != b.len() {
        return Err(SqlError::new(
            SqlState::new("22026"),
            format!("cannot {name} bit strings of different sizes"),
        ));
    }
    bits(oid::BIT, a.bytes().zip(b.bytes()).map(combine))
}
