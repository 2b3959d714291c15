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
    #[sql(896 cash_mul_flt8(MONEY, FLOAT8) -> MONEY as "*", Immutable)]
    #[sql(3344 cash_mul_int8(MONEY, INT8) -> MONEY as "*", Immutable)]
    fn cash_times(Amount(amount): Amount, factor: &Datum) -> Outcome {
        match factor {
            Datum::Float8(factor) if factor.is_nan() => money(i128::MAX),
            Datum::Float8(factor) => money((amount as f64 * factor).round_ties_even() as i128),
            _ => money(amount * factor.get::<Amount>()?.0),
        }
    }

    #[sql(865 cash_div_int4(MONEY, INT4) -> MONEY as "/", Immutable)]
    #[sql(3345 cash_div_int8(MONEY, INT8) -> MONEY as "/", Immutable)]
    fn cash_divided(Amount(left): Amount, Amount(right): Amount) -> Outcome {
        money(
            left.checked_div(right)
                .ok_or_else(|| SqlError::new(sqlstate::DIVISION_BY_ZERO, "division by zero"))?,
        )
    }
);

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
