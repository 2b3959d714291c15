//! Functions that generate UUIDs, with those of the extension `uuid-ossp`.

use super::registry::Outcome;
use crate::datum::Datum;
use crate::expr::EvalContext;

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
        let version = 0x4u128 << 76;
        let variant = 0b10u128 << 62;
        let kept = bits & !(0xfu128 << 76) & !(0b11u128 << 62);
        Ok(Datum::Uuid(kept | version | variant))
    }

    /// RFC 9562, with the fraction of the millisecond in the twelve bits after the version.
    #[sql(6429 uuidv7() -> UUID, Volatile)]
    fn uuid_v7(context: &EvalContext<'_>) -> Outcome {
        let (millis, micros) = (
            context.clock_time.div_euclid(1_000) + EPOCH_MILLIS,
            context.clock_time.rem_euclid(1_000),
        );
        let high = (millis << 16 | 0x7000 | (micros * 4_096 / 1_000)) as u128;
        Ok(Datum::Uuid(high << 64 | u128::from(context.random_bits()? >> 2 | 1 << 63)))
    }
);
