//! The hash functions of the types. A hash of 32 bits is the lower half of the extended one with the seed 0.
//!
//! # Source
//!
//! The results equal those of PostgreSQL 15 on a little-endian machine, except for enums.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::{stack, work};

use super::registry::{FunctionDef, Outcome};
use crate::codec::{scalar_hash, seeded_hash};
use crate::datum::Datum;
use crate::types::DataType;
use crate::types::case::lower_case;
use crate::types::compound::range::{RangeValue, member_oid, subtype};
use crate::types::compound::{Compound, hstore, position, simple};
use crate::types::json::{self, Json};
use crate::types::numeric::Numeric;
use crate::types::type_table::oid;

functions!(
    #[sql(449 hashint2(INT2) -> INT4, Immutable)]
    #[sql(441 hashint2extended(INT2, INT8) -> INT8, Immutable)]
    #[sql(450 hashint4(INT4) -> INT4, Immutable)]
    #[sql(425 hashint4extended(INT4, INT8) -> INT8, Immutable)]
    #[sql(949 hashint8(INT8) -> INT4, Immutable)]
    #[sql(442 hashint8extended(INT8, INT8) -> INT8, Immutable)]
    #[sql(451 hashfloat4(FLOAT4) -> INT4, Immutable)]
    #[sql(443 hashfloat4extended(FLOAT4, INT8) -> INT8, Immutable)]
    #[sql(452 hashfloat8(FLOAT8) -> INT4, Immutable)]
    #[sql(444 hashfloat8extended(FLOAT8, INT8) -> INT8, Immutable)]
    #[sql(432 hash_numeric(NUMERIC) -> INT4, Immutable)]
    #[sql(780 hash_numeric_extended(NUMERIC, INT8) -> INT8, Immutable)]
    #[sql(453 hashoid(OID) -> INT4, Immutable)]
    #[sql(445 hashoidextended(OID, INT8) -> INT8, Immutable)]
    #[sql(457 hashoidvector(OIDVECTOR) -> INT4, Immutable)]
    #[sql(776 hashoidvectorextended(OIDVECTOR, INT8) -> INT8, Immutable)]
    #[sql(455 hashname(NAME) -> INT4, Immutable)]
    #[sql(447 hashnameextended(NAME, INT8) -> INT8, Immutable)]
    #[sql(400 hashtext(TEXT) -> INT4, Immutable)]
    #[sql(448 hashtextextended(TEXT, INT8) -> INT8, Immutable)]
    #[sql(1080 hashbpchar(BPCHAR) -> INT4, Immutable)]
    #[sql(972 hashbpcharextended(BPCHAR, INT8) -> INT8, Immutable)]
    #[sql(399 hashmacaddr(MACADDR) -> INT4, Immutable)]
    #[sql(778 hashmacaddrextended(MACADDR, INT8) -> INT8, Immutable)]
    #[sql(328 hashmacaddr8(MACADDR8) -> INT4, Immutable)]
    #[sql(781 hashmacaddr8extended(MACADDR8, INT8) -> INT8, Immutable)]
    #[sql(422 hashinet(INET) -> INT4, Immutable)]
    #[sql(779 hashinetextended(INET, INT8) -> INT8, Immutable)]
    #[sql(1688 time_hash(TIME) -> INT4, Immutable)]
    #[sql(3409 time_hash_extended(TIME, INT8) -> INT8, Immutable)]
    #[sql(1696 timetz_hash(TIMETZ) -> INT4, Immutable)]
    #[sql(3410 timetz_hash_extended(TIMETZ, INT8) -> INT8, Immutable)]
    #[sql(1697 interval_hash(INTERVAL) -> INT4, Immutable)]
    #[sql(3418 interval_hash_extended(INTERVAL, INT8) -> INT8, Immutable)]
    #[sql(2039 timestamp_hash(TIMESTAMP) -> INT4, Immutable)]
    #[sql(3411 timestamp_hash_extended(TIMESTAMP, INT8) -> INT8, Immutable)]
    #[sql(2963 uuid_hash(UUID) -> INT4, Immutable)]
    #[sql(3412 uuid_hash_extended(UUID, INT8) -> INT8, Immutable)]
    #[sql(3252 pg_lsn_hash(PG_LSN) -> INT4, Immutable)]
    #[sql(3413 pg_lsn_hash_extended(PG_LSN, INT8) -> INT8, Immutable)]
    #[sql(3515 hashenum(ANYENUM) -> INT4, Immutable)]
    #[sql(3414 hashenumextended(ANYENUM, INT8) -> INT8, Immutable)]
    #[sql(4045 jsonb_hash(JSONB) -> INT4, Immutable)]
    #[sql(3416 jsonb_hash_extended(JSONB, INT8) -> INT8, Immutable)]
    #[sql(626 hash_array(ANYARRAY) -> INT4, Immutable)]
    #[sql(782 hash_array_extended(ANYARRAY, INT8) -> INT8, Immutable)]
    #[sql(6192 hash_record(RECORD) -> INT4, Immutable)]
    #[sql(6193 hash_record_extended(RECORD, INT8) -> INT8, Immutable)]
    #[sql(3902 hash_range(ANYRANGE) -> INT4, Immutable)]
    #[sql(3417 hash_range_extended(ANYRANGE, INT8) -> INT8, Immutable)]
    #[sql(4278 hash_multirange(ANYMULTIRANGE) -> INT4, Immutable)]
    #[sql(4279 hash_multirange_extended(ANYMULTIRANGE, INT8) -> INT8, Immutable)]
    #[sql(454 hashchar(INTERNAL_CHAR) -> INT4, Immutable)]
    #[sql(446 hashcharextended(INTERNAL_CHAR, INT8) -> INT8, Immutable)]
    #[sql(14046 citext_hash(CITEXT) -> INT4, Immutable)]
    #[sql(14047 citext_hash_extended(CITEXT, INT8) -> INT8, Immutable)]
    #[sql(14257 hstore_hash(HSTORE) -> INT4, Immutable)]
    #[sql(14258 hstore_hash_extended(HSTORE, INT8) -> INT8, Immutable)]
    fn hash(function: &FunctionDef, value: &Datum, seed: Option<i64>) -> Outcome {
        let hasher = TypeHasher {
            seed: seed.unwrap_or(0).cast_unsigned(),
            is_extended: seed.is_some(),
            is_key: false,
        };
        let hash = hasher.value(value, function.args[0])?;
        Ok(if hasher.is_extended {
            Datum::Int8(hash.cast_signed())
        } else {
            Datum::Int4(hash as i32)
        })
    }
);

/// Returns the extended hash of a value with parts. [`DataType::has_hash`] must hold for its type.
pub(crate) fn key_hash(value: &Datum, seed: u64) -> u64 {
    TypeHasher { seed, is_extended: true, is_key: true }.value(value, 0).unwrap_or(seed)
}

impl DataType {
    /// Whether it can be the key of PARTITION BY HASH.
    pub fn has_hash(&self) -> bool {
        match self {
            _ if let Some(family) = self.range_family() => family.bound.has_hash(),
            Self::Array(element) => element.has_hash(),
            Self::Row(row) => row.types().all(Self::has_hash),
            Self::Compound(compound_type) => matches!(
                compound_type.oid,
                oid::MACADDR
                    | oid::MACADDR8
                    | oid::INET
                    | oid::CIDR
                    | oid::PG_LSN
                    | oid::XID8
                    | oid::TIMETZ
                    | oid::CITEXT
                    | oid::HSTORE
            ),
            _ => self.is_sortable() && self.element().is_none(),
        }
    }
}

/// Rotates both halves of a hash by one bit.
fn rotated(hash: u64) -> u64 {
    u64::from(((hash >> 32) as u32).rotate_left(1)) << 32 | u64::from((hash as u32).rotate_left(1))
}

#[derive(Clone, Copy)]
struct TypeHasher {
    seed: u64,
    is_extended: bool,
    is_key: bool,
}

impl TypeHasher {
    fn integer(self, number: i64) -> u64 {
        scalar_hash(&Datum::Int8(number), self.seed)
    }

    /// Returns the OID of the type of an element or a field. Fails with 42883 if it has no hash function.
    fn checked(self, ty: &DataType) -> Result<u32, SqlError> {
        if ty.is_sortable()
            && !matches!(
                ty.oid(),
                oid::MONEY | oid::BIT | oid::VARBIT | oid::TSVECTOR | oid::TSQUERY
            )
        {
            return Ok(ty.oid());
        }
        let kind = if self.is_extended { "an extended" } else { "a" };
        let message =
            format!("could not identify {kind} hash function for type {}", ty.base_name());
        Err(SqlError::new(sqlstate::UNDEFINED_FUNCTION, message))
    }

    /// Adds a further element or field to a hash.
    fn with(self, hash: u64, value: &Datum, ty: u32) -> Result<u64, SqlError> {
        // The type of a key has few levels, and its hash must not fail.
        if !self.is_key {
            stack::check()?;
        }
        work::charge(1);
        Ok(hash.wrapping_mul(31).wrapping_add(self.value(value, ty)?))
    }

    /// Returns the hash of a value. `ty` is the OID of its type, or 0. It only distinguishes `"char"` and `oidvector`.
    fn value(self, value: &Datum, ty: u32) -> Result<u64, SqlError> {
        Ok(match value {
            Datum::Null => 0,
            Datum::Text(text) if ty == oid::INTERNAL_CHAR => {
                self.integer(text.bytes().next().unwrap_or(0).into())
            }
            Datum::Array(array) if ty == oid::OIDVECTOR => {
                work::charge(array.items.len() as u64);
                let all = array.items.iter().filter_map(Datum::as_i64);
                seeded_hash(
                    &Vec::from_iter(all.flat_map(|number| (number as u32).to_le_bytes())),
                    self.seed,
                )
            }
            Datum::Array(array) => {
                let ty = self.checked(&array.element)?;
                array.items.iter().try_fold(1, |hash, item| self.with(hash, item, ty))?
            }
            Datum::Record(record) => {
                let mut fields = record.values.iter().zip(record.ty.types());
                fields.try_fold(0, |hash, (field, ty)| self.with(hash, field, self.checked(ty)?))?
            }
            Datum::Json(text) => match json::parse(text, "jsonb")? {
                Json::Array(all) if all.is_empty() => self.seed,
                Json::Object(all) if all.is_empty() => self.seed,
                root @ (Json::Array(_) | Json::Object(_)) => self.with_json(0, &root)?,
                scalar => self.with_json(0, &Json::Array(vec![scalar]))?,
            },
            Datum::Compound(compound) => self.compound(compound)?,
            _ => scalar_hash(value, self.seed),
        })
    }

    /// Returns the hash of an address, a range or another compound value. The patterns match the bytes of its binary format.
    fn compound(self, value: &Compound) -> Result<u64, SqlError> {
        let mut bytes = Vec::new();
        value.write_binary(&mut bytes);
        Ok(match (value.oid, &bytes[..]) {
            (oid::MACADDR | oid::MACADDR8, all) => seeded_hash(all, self.seed),
            (oid::INET | oid::CIDR, [family, bits, _, _, address @ ..]) => {
                seeded_hash(&[&[*family, *bits][..], address].concat(), self.seed)
            }
            (oid::PG_LSN | oid::XID8, _) => self.integer(position::of(value).cast_signed()),
            (oid::CITEXT, _) => seeded_hash(lower_case(value.text()).as_bytes(), self.seed),
            (oid::HSTORE, _) => seeded_hash(&hstore::image(value), self.seed),
            (oid::TIMETZ, _) => {
                self.integer(simple::local_time(value)) ^ self.integer(value.number(1))
            }
            (ty, _) if member_oid(ty).is_some() => {
                value.items(0).iter().try_fold(1, |hash, range| self.with(hash, range, 0))?
            }
            (ty, [flags, ..]) if ty == oid::ANYRANGE || subtype(ty).is_some() => {
                let RangeValue { low, high } = RangeValue::of(value);
                rotated(self.integer((*flags).into()) ^ self.value(&low.value(), 0)?)
                    ^ self.value(&high.value(), 0)?
            }
            _ => return Err(SqlError::unsupported("the hash of this type")),
        })
    }

    /// Returns `hash` combined with each key and scalar of the value. The two masks mark the start of an array and of an object.
    /// The parser of JSON limits the depth of this recursion.
    fn with_json(self, hash: u64, value: &Json<'_>) -> Result<u64, SqlError> {
        let text = |string: &str| seeded_hash(string.as_bytes(), self.seed);
        let scalar = match value {
            Json::Null => self.seed.wrapping_add(1),
            Json::Bool(flag) if self.seed == 0 => 4 >> u8::from(*flag),
            Json::Bool(flag) => self.integer((*flag).into()),
            Json::Number(number) => {
                scalar_hash(&Datum::Numeric(Numeric::parse(number)?), self.seed)
            }
            Json::String(string) => text(string),
            Json::Array(all) => {
                let start = hash ^ 0x4000_0000_4000_0000;
                return all.iter().try_fold(start, |hash, element| self.with_json(hash, element));
            }
            Json::Object(all) => {
                let start = hash ^ 0x2000_0000_2000_0000;
                return all.iter().try_fold(start, |hash, (key, member)| {
                    self.with_json(rotated(hash) ^ text(key), member)
                });
            }
        };
        Ok(rotated(hash) ^ scalar)
    }
}
