//! Arithmetic of `pg_lsn`.

use shardforge_base::error::{SqlError, sqlstate};

use super::registry::{Outcome, invalid};
use crate::types::compound::{Compound, position};
use crate::types::numeric::{Numeric, Sign};
use crate::types::type_table::oid;

functions!(
    #[sql(6103 pg_lsn(NUMERIC) -> PG_LSN, Immutable)]
    fn from_number(number: &Numeric) -> Outcome {
        match number.to_integer("pg_lsn") {
            Err(_) if number.is_finite() => Err(invalid("pg_lsn out of range")),
            converted => Ok(position::datum(oid::PG_LSN, converted?)),
        }
    }

    #[sql(5022 pg_lsn_pli(PG_LSN, NUMERIC) -> PG_LSN as "+", Immutable)]
    fn plus(value: &Compound, bytes: &Numeric) -> Outcome {
        from_number(&operand(value, bytes, "cannot add NaN to pg_lsn")?.add(bytes)?)
    }

    #[sql(5023 numeric_pl_pg_lsn(NUMERIC, PG_LSN) -> PG_LSN as "+", Immutable)]
    fn plus_reversed(bytes: &Numeric, value: &Compound) -> Outcome {
        plus(value, bytes)
    }

    #[sql(5024 pg_lsn_mii(PG_LSN, NUMERIC) -> PG_LSN as "-", Immutable)]
    fn minus(value: &Compound, bytes: &Numeric) -> Outcome {
        from_number(&operand(value, bytes, "cannot subtract NaN from pg_lsn")?.sub(bytes)?)
    }
);

/// Returns a position as a number. Fails with the message if `bytes` is NaN.
fn operand(value: &Compound, bytes: &Numeric, message: &str) -> Result<Numeric, SqlError> {
    if matches!(bytes.sign(), Sign::NaN) {
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }
    Ok(Numeric::from(i128::from(position::of(value))))
}
