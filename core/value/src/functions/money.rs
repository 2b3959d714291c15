//! Operators for `money`.

use shardforge_base::error::{SqlError, sqlstate};

use super::arguments::FromDatum;
use super::registry::{Outcome, beyond};
use crate::datum::Datum;
use crate::types::compound::Compound;
use crate::types::type_table::oid;

functions!(
    #[sql(894 cash_pl(MONEY, MONEY) -> MONEY as "+", Immutable)]
    fn cash_pl(Amount(left): Amount, Amount(right): Amount) -> Outcome {
        money(left + right)
    }

    #[sql(895 cash_mi(MONEY, MONEY) -> MONEY as "-", Immutable)]
    fn cash_mi(Amount(left): Amount, Amount(right): Amount) -> Outcome {
        money(left - right)
    }

    #[sql(862 int4_mul_cash(INT4, MONEY) -> MONEY as "*", Immutable)]
    #[sql(864 cash_mul_int4(MONEY, INT4) -> MONEY as "*", Immutable)]
    #[sql(863 int2_mul_cash(INT2, MONEY) -> MONEY as "*", Immutable)]
    #[sql(866 cash_mul_int2(MONEY, INT2) -> MONEY as "*", Immutable)]
    #[sql(3399 int8_mul_cash(INT8, MONEY) -> MONEY as "*", Immutable)]
    #[sql(3344 cash_mul_int8(MONEY, INT8) -> MONEY as "*", Immutable)]
    fn cash_times(Amount(left): Amount, Amount(right): Amount) -> Outcome {
        money(left * right)
    }

    #[sql(846 cash_mul_flt4(MONEY, FLOAT4) -> MONEY as "*", Immutable)]
    #[sql(896 cash_mul_flt8(MONEY, FLOAT8) -> MONEY as "*", Immutable)]
    fn times_float(Amount(amount): Amount, factor: f64) -> Outcome {
        rounded(amount as f64 * factor)
    }

    #[sql(848 flt4_mul_cash(FLOAT4, MONEY) -> MONEY as "*", Immutable)]
    #[sql(919 flt8_mul_cash(FLOAT8, MONEY) -> MONEY as "*", Immutable)]
    fn float_times(factor: f64, amount: Amount) -> Outcome {
        times_float(amount, factor)
    }

    #[sql(847 cash_div_flt4(MONEY, FLOAT4) -> MONEY as "/", Immutable)]
    #[sql(897 cash_div_flt8(MONEY, FLOAT8) -> MONEY as "/", Immutable)]
    fn divided_by_float(Amount(amount): Amount, divisor: f64) -> Outcome {
        rounded(quotient(amount, divisor)?)
    }

    #[sql(3822 cash_div_cash(MONEY, MONEY) -> FLOAT8 as "/", Immutable)]
    fn ratio(Amount(left): Amount, Amount(right): Amount) -> Outcome {
        quotient(left, right as f64).map(Datum::Float8)
    }

    #[sql(898 cashlarger(MONEY, MONEY) -> MONEY, Immutable)]
    fn larger(a: &Datum, b: &Datum) -> Outcome {
        Ok(a.max(b).clone())
    }

    #[sql(899 cashsmaller(MONEY, MONEY) -> MONEY, Immutable)]
    fn smaller(a: &Datum, b: &Datum) -> Outcome {
        Ok(a.min(b).clone())
    }

    #[sql(865 cash_div_int4(MONEY, INT4) -> MONEY as "/", Immutable)]
    #[sql(3345 cash_div_int8(MONEY, INT8) -> MONEY as "/", Immutable)]
    #[sql(867 cash_div_int2(MONEY, INT2) -> MONEY as "/", Immutable)]
    fn cash_divided(Amount(left): Amount, Amount(right): Amount) -> Outcome {
        money(
            left.checked_div(right)
                .ok_or_else(|| SqlError::new(sqlstate::DIVISION_BY_ZERO, "division by zero"))?,
        )
    }
);

fn quotient(cents: i128, divisor: f64) -> Result<f64, SqlError> {
    if divisor == 0.0 {
        return Err(SqlError::new(sqlstate::DIVISION_BY_ZERO, "division by zero"));
    }
    Ok(cents as f64 / divisor)
}

fn rounded(cents: f64) -> Outcome {
    money(if cents.is_nan() { i128::MAX } else { cents.round_ties_even() as i128 })
}

fn money(cents: i128) -> Outcome {
    Ok(Compound::datum(
        oid::MONEY,
        vec![Datum::Int8(cents.try_into().map_err(|_| beyond("money out of range"))?)],
    ))
}

/// An integer, or an amount of money in cents.
struct Amount(i128);

impl FromDatum<'_> for Amount {
    fn from_datum(value: &Datum) -> Option<Self> {
        Some(Self(match value {
            Datum::Compound(money) => money.number(0).into(),
            integer => integer.as_i64()?.into(),
        }))
    }
}
