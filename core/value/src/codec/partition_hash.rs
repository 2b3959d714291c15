//! The hash of a partition key. It equals PostgreSQL's, because pg_dump loads each row into a named partition.
//!
//! # Source
//!
//! Bob Jenkins, "lookup3" (2006). The constants and the bytes of each type are those of PostgreSQL 15.

use shardforge_base::work;

use super::encode_key_column;
use crate::datum::Datum;
use crate::functions::hash::key_hash;

const SEED: u64 = 0x7A5B_2236_7996_DCFD;

/// Returns the hash whose remainder selects the partition of a key. NULL does not change it.
pub fn partition_hash(key: &[Datum]) -> u64 {
    key.iter().filter(|value| !value.is_null()).fold(0, |all: u64, value| {
        let has_parts = matches!(
            value,
            Datum::Array(_) | Datum::Record(_) | Datum::Compound(_) | Datum::Json(_)
        );
        let value_hash = if has_parts { key_hash(value, SEED) } else { scalar_hash(value, SEED) };
        all ^ value_hash
            .wrapping_add(0x49a0_f4dd_15e5_a8e3)
            .wrapping_add(all << 54)
            .wrapping_add(all >> 7)
    })
}

/// Returns the hash of a value that has no parts.
pub(crate) fn scalar_hash(value: &Datum, seed: u64) -> u64 {
    let lookup3 = |bytes: &[u8]| seeded_hash(bytes, seed);
    // An integer has the same hash in all widths.
    let integer =
        |number: i64| lookup3(&((number ^ (number >> 32) ^ (number >> 63)) as u32).to_le_bytes());
    let float = |number: f64| {
        if number == 0.0 {
            seed
        } else {
            lookup3(&(if number.is_nan() { f64::NAN } else { number }).to_le_bytes())
        }
    };
    match value {
        Datum::Bool(flag) => integer((*flag).into()),
        Datum::Int2(number) => integer((*number).into()),
        Datum::Oid(number) => integer((*number).into()),
        Datum::Int4(number) | Datum::Date(number) => integer((*number).into()),
        Datum::Int8(number)
        | Datum::Time(number)
        | Datum::Timestamp(number)
        | Datum::Timestamptz(number) => integer(*number),
        Datum::Float4(number) => float((*number).into()),
        Datum::Float8(number) => float(*number),
        Datum::Text(text) | Datum::Char(text, _) => lookup3(text.as_bytes()),
        Datum::Bytea(bytes) => lookup3(bytes),
        Datum::Uuid(uuid) => lookup3(&uuid.to_be_bytes()),
        Datum::Numeric(number) if !number.is_finite() => seed,
        Datum::Numeric(number) if number.digits().is_empty() => seed.wrapping_sub(1),
        Datum::Numeric(number) => {
            lookup3(&Vec::from_iter(number.digits().iter().flat_map(|digit| digit.to_le_bytes())))
                ^ i64::from(number.weight()).cast_unsigned()
        }
        Datum::Interval(interval) => integer(interval.span() as i64),
        // Enums differ from PostgreSQL, which hashes the OID of a label.
        _ => {
            let mut key = Vec::new();
            encode_key_column(&mut key, value, false);
            lookup3(&key)
        }
    }
}

/// Returns the hash of `hashtextextended`.
pub(crate) fn seeded_hash(bytes: &[u8], seed: u64) -> u64 {
    work::charge_bytes(bytes.len());
    let mut state = [0x9e37_79b9_u32.wrapping_add(bytes.len() as u32).wrapping_add(3_923_095); 3];
    let words =
        |block: &[u8; 12]| std::array::from_fn(|at| u32::from_le_bytes(block.as_chunks().0[at]));
    let add = |state: [u32; 3], words: [u32; 3]| {
        std::array::from_fn(|at| state[at].wrapping_add(words[at]))
    };
    let (blocks, rest) = bytes.as_chunks();
    let first = (seed != 0).then_some([(seed >> 32) as u32, seed as u32, 0]);
    for block in first.into_iter().chain(blocks.iter().map(words)) {
        state = add(state, block);
        for (round, bits) in [4, 6, 8, 16, 19, 4].into_iter().enumerate() {
            let [x, y, z] = [0, 1, 2].map(|at| (round + at) % 3);
            state[x] = state[x].wrapping_sub(state[z]) ^ state[z].rotate_left(bits);
            state[z] = state[z].wrapping_add(state[y]);
        }
    }
    let [a, b, c] = words(&std::array::from_fn(|at| rest.get(at).copied().unwrap_or(0)));
    state = add(state, [a, b, c << 8]);
    for (round, bits) in [14, 11, 25, 16, 4, 14, 24].into_iter().enumerate() {
        let x = (round + 2) % 3;
        let y = (round + 1) % 3;
        state[x] = (state[x] ^ state[y]).wrapping_sub(state[y].rotate_left(bits));
    }
    u64::from(state[1]) << 32 | u64::from(state[2])
}
