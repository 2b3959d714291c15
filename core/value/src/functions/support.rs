//! The functions behind PostgreSQL's aggregates, operator classes and binary formats. User-defined objects can name them.

use shardforge_base::error::SqlError;

use super::registry::{FunctionDef, Outcome, beyond, invalid};
use crate::datum::{Array, Datum};
use crate::types::DataType;
use crate::types::numeric::Numeric;

functions!(
    #[sql(209 float4larger(FLOAT4, FLOAT4) -> FLOAT4, Immutable)]
    #[sql(223 float8larger(FLOAT8, FLOAT8) -> FLOAT8, Immutable)]
    #[sql(458 text_larger(TEXT, TEXT) -> TEXT, Immutable)]
    #[sql(515 array_larger(ANYARRAY, ANYARRAY) -> ANYARRAY, Immutable)]
    #[sql(768 int4larger(INT4, INT4) -> INT4, Immutable)]
    #[sql(770 int2larger(INT2, INT2) -> INT2, Immutable)]
    #[sql(1063 bpchar_larger(BPCHAR, BPCHAR) -> BPCHAR, Immutable)]
    #[sql(1138 date_larger(DATE, DATE) -> DATE, Immutable)]
    #[sql(1196 timestamptz_larger(TIMESTAMPTZ, TIMESTAMPTZ) -> TIMESTAMPTZ, Immutable)]
    #[sql(1198 interval_larger(INTERVAL, INTERVAL) -> INTERVAL, Immutable)]
    #[sql(1236 int8larger(INT8, INT8) -> INT8, Immutable)]
    #[sql(1377 time_larger(TIME, TIME) -> TIME, Immutable)]
    #[sql(1379 timetz_larger(TIMETZ, TIMETZ) -> TIMETZ, Immutable)]
    #[sql(1767 numeric_larger(NUMERIC, NUMERIC) -> NUMERIC, Immutable)]
    #[sql(1965 oidlarger(OID, OID) -> OID, Immutable)]
    #[sql(2036 timestamp_larger(TIMESTAMP, TIMESTAMP) -> TIMESTAMP, Immutable)]
    #[sql(2516 boolor_statefunc(BOOL, BOOL) -> BOOL, Immutable)]
    fn larger(left: &Datum, right: &Datum) -> Outcome {
        Ok(left.max(right).clone())
    }

    #[sql(211 float4smaller(FLOAT4, FLOAT4) -> FLOAT4, Immutable)]
    #[sql(224 float8smaller(FLOAT8, FLOAT8) -> FLOAT8, Immutable)]
    #[sql(459 text_smaller(TEXT, TEXT) -> TEXT, Immutable)]
    #[sql(516 array_smaller(ANYARRAY, ANYARRAY) -> ANYARRAY, Immutable)]
    #[sql(769 int4smaller(INT4, INT4) -> INT4, Immutable)]
    #[sql(771 int2smaller(INT2, INT2) -> INT2, Immutable)]
    #[sql(1064 bpchar_smaller(BPCHAR, BPCHAR) -> BPCHAR, Immutable)]
    #[sql(1139 date_smaller(DATE, DATE) -> DATE, Immutable)]
    #[sql(1195 timestamptz_smaller(TIMESTAMPTZ, TIMESTAMPTZ) -> TIMESTAMPTZ, Immutable)]
    #[sql(1197 interval_smaller(INTERVAL, INTERVAL) -> INTERVAL, Immutable)]
    #[sql(1237 int8smaller(INT8, INT8) -> INT8, Immutable)]
    #[sql(1378 time_smaller(TIME, TIME) -> TIME, Immutable)]
    #[sql(1380 timetz_smaller(TIMETZ, TIMETZ) -> TIMETZ, Immutable)]
    #[sql(1766 numeric_smaller(NUMERIC, NUMERIC) -> NUMERIC, Immutable)]
    #[sql(1966 oidsmaller(OID, OID) -> OID, Immutable)]
    #[sql(2035 timestamp_smaller(TIMESTAMP, TIMESTAMP) -> TIMESTAMP, Immutable)]
    #[sql(2515 booland_statefunc(BOOL, BOOL) -> BOOL, Immutable)]
    fn smaller(left: &Datum, right: &Datum) -> Outcome {
        Ok(right.min(left).clone())
    }

    #[sql(350 btint2cmp(INT2, INT2) -> INT4, Immutable)]
    #[sql(351 btint4cmp(INT4, INT4) -> INT4, Immutable)]
    #[sql(354 btfloat4cmp(FLOAT4, FLOAT4) -> INT4, Immutable)]
    #[sql(355 btfloat8cmp(FLOAT8, FLOAT8) -> INT4, Immutable)]
    #[sql(356 btoidcmp(OID, OID) -> INT4, Immutable)]
    #[sql(360 bttextcmp(TEXT, TEXT) -> INT4, Immutable)]
    #[sql(842 btint8cmp(INT8, INT8) -> INT4, Immutable)]
    #[sql(1092 date_cmp(DATE, DATE) -> INT4, Immutable)]
    #[sql(1107 time_cmp(TIME, TIME) -> INT4, Immutable)]
    #[sql(1314 timestamptz_cmp(TIMESTAMPTZ, TIMESTAMPTZ) -> INT4, Immutable)]
    #[sql(1315 interval_cmp(INTERVAL, INTERVAL) -> INT4, Immutable)]
    #[sql(1693 btboolcmp(BOOL, BOOL) -> INT4, Immutable)]
    #[sql(1769 numeric_cmp(NUMERIC, NUMERIC) -> INT4, Immutable)]
    #[sql(2045 timestamp_cmp(TIMESTAMP, TIMESTAMP) -> INT4, Immutable)]
    #[sql(4044 jsonb_cmp(JSONB, JSONB) -> INT4, Immutable)]
    #[sql(14256 hstore_cmp(HSTORE, HSTORE) -> INT4, Immutable)]
    #[sql(15266 ltree_cmp(LTREE, LTREE) -> INT4, Immutable)]
    fn order(left: &Datum, right: &Datum) -> Outcome {
        Ok(Datum::Int4(left.compare(right) as i32))
    }

    #[sql(2405 int2send(INT2) -> BYTEA, Immutable)]
    #[sql(2407 int4send(INT4) -> BYTEA, Immutable)]
    #[sql(2409 int8send(INT8) -> BYTEA, Immutable)]
    #[sql(2413 byteasend(BYTEA) -> BYTEA, Immutable)]
    #[sql(2415 textsend(TEXT) -> BYTEA, Stable)]
    #[sql(2419 oidsend(OID) -> BYTEA, Immutable)]
    #[sql(2425 float4send(FLOAT4) -> BYTEA, Immutable)]
    #[sql(2427 float8send(FLOAT8) -> BYTEA, Immutable)]
    #[sql(2437 boolsend(BOOL) -> BYTEA, Immutable)]
    #[sql(2461 numeric_send(NUMERIC) -> BYTEA, Immutable)]
    #[sql(2469 date_send(DATE) -> BYTEA, Immutable)]
    #[sql(2471 time_send(TIME) -> BYTEA, Immutable)]
    #[sql(2475 timestamp_send(TIMESTAMP) -> BYTEA, Immutable)]
    #[sql(2477 timestamptz_send(TIMESTAMPTZ) -> BYTEA, Immutable)]
    #[sql(2479 interval_send(INTERVAL) -> BYTEA, Immutable)]
    #[sql(2962 uuid_send(UUID) -> BYTEA, Immutable)]
    #[sql(14052 citextsend(CITEXT) -> BYTEA, Immutable)]
    #[sql(14262 hstore_send(HSTORE) -> BYTEA, Immutable)]
    #[sql(15272 ltree_send(LTREE) -> BYTEA, Immutable)]
    #[sql(15275 lquery_send(LQUERY) -> BYTEA, Immutable)]
    #[sql(15278 ltxtq_send(LTXTQUERY) -> BYTEA, Immutable)]
    fn send(value: &Datum) -> Outcome {
        let mut out = Vec::new();
        value.render_binary(&value.natural_type(), &mut out)?;
        Ok(Datum::Bytea(out.into()))
    }

    #[sql(766 int4inc(INT4) -> INT4, Immutable)]
    #[sql(1219 int8inc(INT8) -> INT8, Immutable)]
    #[sql(2804 int8inc_any(INT8, ANY) -> INT8, Immutable)]
    #[sql(2805 int8inc_float8_float8(INT8, FLOAT8, FLOAT8) -> INT8, Immutable)]
    fn increment(count: i64, function: &FunctionDef) -> Outcome {
        super::arithmetic::add(count, 1, function)
    }

    #[sql(3546 int8dec(INT8) -> INT8, Immutable)]
    #[sql(3547 int8dec_any(INT8, ANY) -> INT8, Immutable)]
    fn decrement(count: i64, function: &FunctionDef) -> Outcome {
        super::arithmetic::add(count, -1, function)
    }

    #[sql(1764 numeric_inc(NUMERIC) -> NUMERIC, Immutable)]
    fn increment_numeric(value: &Numeric) -> Outcome {
        value.add(&1i64.into()).map(Datum::Numeric)
    }

    #[sql(1840 int2_sum(INT8, INT2) -> INT8, Immutable, lax)]
    #[sql(1841 int4_sum(INT8, INT4) -> INT8, Immutable, lax)]
    fn sum(sum: Option<i64>, value: Option<i64>, function: &FunctionDef) -> Outcome {
        match sum.zip(value) {
            Some((sum, value)) => super::arithmetic::add(sum, value, function),
            None => Ok(sum.or(value).map_or(Datum::Null, Datum::Int8)),
        }
    }

    /// Adds a value to a count and a sum.
    #[sql(1962 int2_avg_accum(INT8_ARRAY, INT2) -> INT8_ARRAY, Immutable)]
    #[sql(1963 int4_avg_accum(INT8_ARRAY, INT4) -> INT8_ARRAY, Immutable)]
    fn add_integer(state: &Array, value: i64) -> Outcome {
        let [count, sum] = fields(state, Datum::as_i64)?;
        let next = count.checked_add(1).zip(sum.checked_add(value));
        let (count, sum) = next.ok_or_else(|| beyond("bigint out of range"))?;
        Ok(Datum::array(DataType::Int8, vec![Datum::Int8(count), Datum::Int8(sum)]))
    }

    #[sql(1964 int8_avg(INT8_ARRAY) -> NUMERIC, Immutable)]
    fn integer_average(state: &Array) -> Outcome {
        let [count, sum] = fields(state, Datum::as_i64)?.map(Numeric::from);
        if count.is_zero() { Ok(Datum::Null) } else { sum.div(&count).map(Datum::Numeric) }
    }

    /// Adds a value to a count, a sum and a sum of squared deviations (Youngs and Cramer, 1971).
    #[sql(208 float4_accum(FLOAT8_ARRAY, FLOAT4) -> FLOAT8_ARRAY, Immutable)]
    #[sql(222 float8_accum(FLOAT8_ARRAY, FLOAT8) -> FLOAT8_ARRAY, Immutable)]
    fn add_float(state: &Array, value: f64) -> Outcome {
        let [before, sum, squares] = fields(state, |item| item.get::<f64>().ok())?;
        let count = before + 1.0;
        let sum = sum + value;
        let squares = squares + (value * count - sum).powi(2) / (count * before).max(1.0);
        Ok(Datum::array(DataType::Float8, [count, sum, squares].map(Datum::Float8).into()))
    }

    /// Merges two results of `float8_accum`.
    #[sql(276 float8_combine(FLOAT8_ARRAY, FLOAT8_ARRAY) -> FLOAT8_ARRAY, Immutable)]
    fn merge_floats(one: &Array, other: &Array) -> Outcome {
        merged::<3>(floats(one)?, floats(other)?)
    }

    #[sql(3342 float8_regr_combine(FLOAT8_ARRAY, FLOAT8_ARRAY) -> FLOAT8_ARRAY, Immutable)]
    fn merge_pairs(one: &Array, other: &Array) -> Outcome {
        merged::<6>(floats(one)?, floats(other)?)
    }

    #[sql(2806 float8_regr_accum(FLOAT8_ARRAY, FLOAT8, FLOAT8) -> FLOAT8_ARRAY, Immutable)]
    fn add_pair(state: &Array, y: f64, x: f64) -> Outcome {
        // The pair is merged as a state with the count 1. Its deviations are 0, or NaN for a number that is not finite.
        let [of_x, of_y] = [x, y].map(|number| if number.is_finite() { 0.0 } else { f64::NAN });
        merged(floats(state)?, [1.0, x, of_x, y, of_y, of_x + of_y])
    }

    #[sql(1830 float8_avg(FLOAT8_ARRAY) -> FLOAT8, Immutable)]
    fn float_average(state: &Array) -> Outcome {
        let [count, sum, _] = fields(state, |item| item.get::<f64>().ok())?;
        Ok(if count == 0.0 { Datum::Null } else { Datum::Float8(sum / count) })
    }
);

/// Returns the elements of an aggregate's state.
fn fields<T, const N: usize>(
    state: &Array,
    read: fn(&Datum) -> Option<T>,
) -> Result<[T; N], SqlError> {
    let all: Option<Vec<T>> = state.items.iter().take(N + 1).map(read).collect();
    all.and_then(|all| all.try_into().ok())
        .ok_or_else(|| invalid(&format!("expected {N}-element array")))
}

fn floats<const N: usize>(state: &Array) -> Result<[f64; N], SqlError> {
    fields(state, |item| item.get::<f64>().ok())
}

/// Merges two states (Chan, Golub and LeVeque, 1979). Each has a count, and for each variable a sum and a sum of squared
/// deviations. With two variables, the sum of the products of their deviations follows.
fn merged<const N: usize>(one: [f64; N], other: [f64; N]) -> Outcome {
    let mut all = Vec::from_iter(one.iter().zip(&other).map(|(a, b)| a + b));
    if one[0] != 0.0 && other[0] != 0.0 {
        let distance = |at: usize| one[at] / one[0] - other[at] / other[0];
        // Each triple has the position of a sum of squares or products, and the positions of the sums of its two variables.
        for (at, x, y) in
            [(2, 1, 1), (4, 3, 3), (5, 1, 3)].into_iter().filter(|positions| positions.0 < N)
        {
            all[at] += one[0] * other[0] * distance(x) * distance(y) / (one[0] + other[0]);
        }
    }
    if all.iter().any(|sum| sum.is_infinite())
        && one.iter().chain(&other).all(|input| input.is_finite())
    {
        return Err(beyond("value out of range: overflow"));
    }
    Ok(Datum::array(DataType::Float8, all.into_iter().map(Datum::Float8).collect()))
}
