//! Functions that generate UUIDs, with those of the extension `uuid-ossp`.

use super::digest::charge_digest;
use super::registry::{FunctionDef, Outcome};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::DataType;
use sha1::Digest;

/// Milliseconds from 1970 to 2000.
const EPOCH_MILLIS: i64 = 946_684_800_000;

functions!(
    #[sql(9101 uuid_nil() -> UUID, Immutable)]
    fn uuid_nil() -> Outcome {
        Ok(Datum::Uuid(0))
    }

    /// Returns a random UUID (version 4). Its bits come from the session's random number generator.
    #[sql(3432 gen_random_uuid() -> UUID, Volatile)]
    #[sql(9100 uuid_generate_v4() -> UUID, Volatile)]
    fn random_uuid(context: &EvalContext<'_>) -> Outcome {
        let bits = u128::from(context.random_bits()?) << 64 | u128::from(context.random_bits()?);
        Ok(with_version(bits, 4))
    }

    /// The namespaces of RFC 9562 differ in one digit, which is also the last one of the OID.
    #[sql(15100 uuid_ns_dns() -> UUID, Immutable)]
    #[sql(15101 uuid_ns_url() -> UUID, Immutable)]
    #[sql(15102 uuid_ns_oid() -> UUID, Immutable)]
    #[sql(15104 uuid_ns_x500() -> UUID, Immutable)]
    fn namespace(function: &FunctionDef) -> Outcome {
        Ok(Datum::Uuid(
            0x6ba7_b810_9dad_11d1_80b4_00c0_4fd4_30c8 | u128::from(function.oid % 10) << 96,
        ))
    }

    /// The node is a random multicast address, as RFC 9562 permits.
    #[sql(15105 uuid_generate_v1() -> UUID, Volatile)]
    #[sql(15106 uuid_generate_v1mc() -> UUID, Volatile)]
    fn uuid_v1(context: &EvalContext<'_>) -> Outcome {
        const MICROS_FROM_1582: i128 = 13_165_977_600_000_000;
        // A tick is 100 nanoseconds. The UUID has the low 32 bits of the count first, then the middle 16, then the rest.
        let ticks = ((i128::from(context.clock_time) + MICROS_FROM_1582) * 10) as u64;
        let time = ticks << 32 | ticks >> 16 & 0xffff_0000 | ticks >> 48;
        Ok(with_version(u128::from(time) << 64 | u128::from(context.random_bits()?) | 3 << 40, 1))
    }

    #[sql(15107 uuid_generate_v3(UUID, TEXT) -> UUID, Immutable, names(&["namespace", "name"]))]
    fn uuid_v3(namespace: &Datum, name: &str) -> Outcome {
        Ok(with_version(hashed::<md5::Md5>(namespace, name), 3))
    }

    #[sql(15108 uuid_generate_v5(UUID, TEXT) -> UUID, Immutable, names(&["namespace", "name"]))]
    fn uuid_v5(namespace: &Datum, name: &str) -> Outcome {
        Ok(with_version(hashed::<sha1::Sha1>(namespace, name), 5))
    }

    /// RFC 9562, with the fraction of the millisecond in the twelve bits after the version.
    #[sql(6429 uuidv7() -> UUID, Volatile)]
    fn uuid_v7(context: &EvalContext<'_>) -> Outcome {
        let millis = context.clock_time.div_euclid(1_000) + EPOCH_MILLIS;
        let micros = context.clock_time.rem_euclid(1_000);
        let high = (millis << 16 | 0x7000 | (micros * 4_096 / 1_000)) as u128;
        Ok(Datum::Uuid(high << 64 | u128::from(context.random_bits()? >> 2 | 1 << 63)))
    }
);

/// Sets the bits of the version and of the variant.
fn with_version(bits: u128, version: u128) -> Datum {
    Datum::Uuid(bits & !(0xf << 76 | 0b11 << 62) | version << 76 | 0b10 << 62)
}

fn hashed<D: Digest>(namespace: &Datum, name: &str) -> u128 {
    let mut bytes = Vec::new();
    namespace.write_binary(&DataType::Uuid, &mut bytes);
    bytes.extend(name.bytes());
    charge_digest(bytes.len());
    D::digest(bytes).iter().take(16).fold(0, |bits, byte| bits << 8 | u128::from(*byte))
}
