//! Mathematical functions.

use std::f64::consts::PI;

use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_base::rng::SeededRng;

use super::registry::{Outcome, beyond, int};
use crate::datum::{Array, Datum};
use crate::expr::EvalContext;
use crate::types::bounds::WorkBudget;
use crate::types::numeric::Numeric;

functions!(
    #[sql(2308 ceil(FLOAT8) -> FLOAT8, Immutable)]
    #[sql(2320 ceiling(FLOAT8) -> FLOAT8, Immutable)]
    fn ceil_f(x: f64) -> Outcome {
        float(x.ceil(), x.is_finite())
    }

    #[sql(2309 floor(FLOAT8) -> FLOAT8, Immutable)]
    fn floor_f(x: f64) -> Outcome {
        float(x.floor(), x.is_finite())
    }

    #[sql(1342 round(FLOAT8) -> FLOAT8, Immutable)]
    fn round_f(x: f64) -> Outcome {
        float(x.round_ties_even(), x.is_finite())
    }

    #[sql(1343 trunc(FLOAT8) -> FLOAT8, Immutable)]
    fn trunc_f(x: f64) -> Outcome {
        float(x.trunc(), x.is_finite())
    }

    #[sql(231 dcbrt(FLOAT8) -> FLOAT8 as "||/", Immutable)]
    #[sql(1345 cbrt(FLOAT8) -> FLOAT8, Immutable)]
    fn cbrt_f(x: f64) -> Outcome {
        float(x.cbrt(), x.is_finite())
    }

    #[sql(1608 degrees(FLOAT8) -> FLOAT8, Immutable)]
    fn degrees(x: f64) -> Outcome {
        float(x.to_degrees(), x.is_finite())
    }

    #[sql(1609 radians(FLOAT8) -> FLOAT8, Immutable)]
    fn radians(x: f64) -> Outcome {
        float(x.to_radians(), x.is_finite())
    }

    #[sql(2310 sign(FLOAT8) -> FLOAT8, Immutable)]
    fn sign_f(x: f64) -> Outcome {
        Ok(Datum::Float8(if x == 0.0 || x.is_nan() { 0.0 } else { x.signum() }))
    }

    #[sql(230 dsqrt(FLOAT8) -> FLOAT8 as "|/", Immutable)]
    #[sql(1344 sqrt(FLOAT8) -> FLOAT8, Immutable)]
    fn sqrt_f(x: f64) -> Outcome {
        if x < 0.0 {
            return Err(domain("2201F", "cannot take square root of a negative number"));
        }
        float(x.sqrt(), x.is_finite())
    }

    #[sql(1341 ln(FLOAT8) -> FLOAT8, Immutable)]
    fn ln_f(x: f64) -> Outcome {
        float(check_log(x)?.ln(), x.is_finite())
    }

    #[sql(1194 log10(FLOAT8) -> FLOAT8, Immutable)]
    #[sql(1340 log(FLOAT8) -> FLOAT8, Immutable)]
    fn log10_f(x: f64) -> Outcome {
        float(check_log(x)?.log10(), x.is_finite())
    }

    #[sql(1604 sin(FLOAT8) -> FLOAT8, Immutable)]
    fn sin(x: f64) -> Outcome {
        float(trigonometric(x)?.sin(), x.is_finite())
    }

    #[sql(1605 cos(FLOAT8) -> FLOAT8, Immutable)]
    fn cos(x: f64) -> Outcome {
        float(trigonometric(x)?.cos(), x.is_finite())
    }

    #[sql(1606 tan(FLOAT8) -> FLOAT8, Immutable)]
    fn tan(x: f64) -> Outcome {
        float(trigonometric(x)?.tan(), x.is_finite())
    }

    #[sql(1600 asin(FLOAT8) -> FLOAT8, Immutable)]
    fn asin(x: f64) -> Outcome {
        float(inverse(x)?.asin(), x.is_finite())
    }

    #[sql(1601 acos(FLOAT8) -> FLOAT8, Immutable)]
    fn acos(x: f64) -> Outcome {
        float(inverse(x)?.acos(), x.is_finite())
    }

    #[sql(1602 atan(FLOAT8) -> FLOAT8, Immutable)]
    fn atan(x: f64) -> Outcome {
        float(x.atan(), x.is_finite())
    }

    #[sql(2462 sinh(FLOAT8) -> FLOAT8, Immutable)]
    fn sinh(x: f64) -> Outcome {
        Ok(Datum::Float8(x.sinh()))
    }

    #[sql(2463 cosh(FLOAT8) -> FLOAT8, Immutable)]
    fn cosh(x: f64) -> Outcome {
        Ok(Datum::Float8(x.cosh()))
    }

    #[sql(2464 tanh(FLOAT8) -> FLOAT8, Immutable)]
    fn tanh(x: f64) -> Outcome {
        float(x.tanh(), x.is_finite())
    }

    #[sql(2465 asinh(FLOAT8) -> FLOAT8, Immutable)]
    fn asinh(x: f64) -> Outcome {
        float(x.asinh(), x.is_finite())
    }

    #[sql(2466 acosh(FLOAT8) -> FLOAT8, Immutable)]
    fn acosh(x: f64) -> Outcome {
        if x < 1.0 {
            return Err(beyond("input is out of range"));
        }
        float(x.acosh(), x.is_finite())
    }

    #[sql(2735 sind(FLOAT8) -> FLOAT8, Immutable)]
    fn sind(x: f64) -> Outcome {
        float(sine_of_degrees(trigonometric(x)?), x.is_finite())
    }

    #[sql(2736 cosd(FLOAT8) -> FLOAT8, Immutable)]
    fn cosd(x: f64) -> Outcome {
        float(sine_of_degrees(90.0 - trigonometric(x)? % 360.0), x.is_finite())
    }

    #[sql(2731 asind(FLOAT8) -> FLOAT8, Immutable)]
    fn asind(x: f64) -> Outcome {
        // The result for 0.5 must be exactly 30. The conversion from radians has a rounding error.
        let angle = if x.abs() == 0.5 { 60.0 * x } else { inverse(x)?.asin().to_degrees() };
        float(angle, x.is_finite())
    }

    #[sql(2732 acosd(FLOAT8) -> FLOAT8, Immutable)]
    fn acosd(x: f64) -> Outcome {
        // The result for 0.5 must be exactly 60. The conversion from radians has a rounding error.
        let angle = if x.abs() == 0.5 { 90.0 - 60.0 * x } else { inverse(x)?.acos().to_degrees() };
        float(angle, x.is_finite())
    }

    #[sql(2733 atand(FLOAT8) -> FLOAT8, Immutable)]
    fn atand(x: f64) -> Outcome {
        float(x.atan().to_degrees(), x.is_finite())
    }

    #[sql(1347 exp(FLOAT8) -> FLOAT8, Immutable)]
    fn exp_f(x: f64) -> Outcome {
        let value = x.exp();
        if value == 0.0 && x.is_finite() {
            return Err(beyond("value out of range: underflow"));
        }
        float(value, x.is_finite())
    }

    #[sql(1603 atan2(FLOAT8, FLOAT8) -> FLOAT8, Immutable)]
    fn atan2(y: f64, x: f64) -> Outcome {
        float(y.atan2(x), true)
    }

    #[sql(1610 pi() -> FLOAT8, Immutable)]
    fn pi() -> Outcome {
        Ok(Datum::Float8(PI))
    }

    #[sql(1598 random() -> FLOAT8, Volatile)]
    fn random(context: &EvalContext<'_>) -> Outcome {
        // After `setseed`, the session has its own repeatable sequence. Otherwise 53 random bits fill the mantissa.
        if let Some(session) = context.session
            && let Some(mut rng) = session.seeded.get()
        {
            let number = rng.unit();
            session.seeded.set(Some(rng));
            return Ok(Datum::Float8(number));
        }
        let bits = context.random_bits()? >> 11;
        Ok(Datum::Float8(bits as f64 / (1u64 << 53) as f64))
    }

    #[sql(1599 setseed(FLOAT8) -> VOID, Volatile)]
    fn set_seed(seed: f64, context: &EvalContext<'_>) -> Outcome {
        if !(-1.0..=1.0).contains(&seed) {
            let message = format!("setseed parameter {seed} is out of allowed range [-1,1]");
            return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
        }
        context.session()?.seeded.set(Some(SeededRng::new(seed)));
        Ok(Datum::text(""))
    }

    #[sql(232 dpow(FLOAT8, FLOAT8) -> FLOAT8 as "^", Immutable)]
    #[sql(1346 pow(FLOAT8, FLOAT8) -> FLOAT8, Immutable)]
    #[sql(1368 power(FLOAT8, FLOAT8) -> FLOAT8, Immutable)]
    fn power_f(base: f64, exponent: f64) -> Outcome {
        if base == 0.0 && exponent < 0.0 {
            return Err(domain("2201F", "zero raised to a negative power is undefined"));
        }
        if base < 0.0 && exponent.is_finite() && exponent.fract() != 0.0 {
            let message = "a negative number raised to a non-integer power yields a complex result";
            return Err(domain("2201F", message));
        }
        let value = base.powf(exponent);
        let finite = base.is_finite() && exponent.is_finite();
        if value == 0.0 && base != 0.0 && finite {
            return Err(beyond("value out of range: underflow"));
        }
        float(value, finite)
    }

    #[sql(3281 scale(NUMERIC) -> INT4, Immutable)]
    fn scale_n(x: &Numeric) -> Outcome {
        Ok(if x.is_finite() { Datum::Int4(i32::from(x.dscale())) } else { Datum::Null })
    }

    #[sql(5042 min_scale(NUMERIC) -> INT4, Immutable)]
    fn min_scale_n(x: &Numeric) -> Outcome {
        Ok(if x.is_finite() { Datum::Int4(i32::from(x.min_scale())) } else { Datum::Null })
    }

    #[sql(2737 tand(FLOAT8) -> FLOAT8, Immutable)]
    fn tand(x: f64) -> Outcome {
        let x = trigonometric(x)? % 360.0;
        // Adding 0.0 turns a negative zero into zero.
        Ok(Datum::Float8(sine_of_degrees(x) / sine_of_degrees(90.0 - x) + 0.0))
    }

    #[sql(2738 cotd(FLOAT8) -> FLOAT8, Immutable)]
    fn cotd(x: f64) -> Outcome {
        let x = trigonometric(x)? % 360.0;
        // Adding 0.0 turns a negative zero into zero.
        Ok(Datum::Float8(sine_of_degrees(90.0 - x) / sine_of_degrees(x) + 0.0))
    }

    #[sql(1607 cot(FLOAT8) -> FLOAT8, Immutable)]
    fn cot(x: f64) -> Outcome {
        Ok(Datum::Float8(1.0 / trigonometric(x)?.tan()))
    }

    #[sql(2467 atanh(FLOAT8) -> FLOAT8, Immutable)]
    fn atanh(x: f64) -> Outcome {
        Ok(Datum::Float8(inverse(x)?.atanh()))
    }

    #[sql(2734 atan2d(FLOAT8, FLOAT8) -> FLOAT8, Immutable)]
    fn atan2d(y: f64, x: f64) -> Outcome {
        Ok(Datum::Float8(y.atan2(x).to_degrees()))
    }

    #[sql(1376 factorial(INT8) -> NUMERIC, Immutable)]
    fn factorial(count: i64) -> Outcome {
        let budget = WorkBudget::begin();
        let mut product = Numeric::from(1i64);
        if count < 0 {
            return Err(beyond("factorial of a negative number is undefined"));
        }
        if 32_177 < count {
            return Err(beyond("value overflows numeric format"));
        }
        for factor in 2..=count {
            budget.spend(1 + product.digits().len() as u64 / 8)?;
            product = product.mul(&factor.into())?;
        }
        Ok(Datum::Numeric(product))
    }

    #[sql(320 width_bucket(FLOAT8, FLOAT8, FLOAT8, INT4) -> INT4, Immutable)]
    #[sql(2170 width_bucket(NUMERIC, NUMERIC, NUMERIC, INT4) -> INT4, Immutable)]
    fn width_bucket(value: &Datum, first: &Datum, last: &Datum, count: i64) -> Outcome {
        let number = |given: &Datum| match given {
            Datum::Float8(value) => Ok(Numeric::from_f64(*value)),
            _ => given.get::<&Numeric>().cloned(),
        };
        let value = number(value)?;
        let first = number(first)?;
        let last = number(last)?;
        let problems = [
            (count <= 0, "count must be greater than zero"),
            (
                value.is_nan() || first.is_nan() || last.is_nan(),
                "operand, lower bound, and upper bound cannot be NaN",
            ),
            (!first.is_finite() || !last.is_finite(), "lower and upper bounds must be finite"),
            (first == last, "lower bound cannot equal upper bound"),
        ];
        if let Some((_, message)) = problems.into_iter().find(|(holds, _)| *holds) {
            return Err(domain("2201G", message));
        }
        // The bounds can ascend or descend. A value before `first` is in bucket 0, and one from `last` on is in bucket `count + 1`.
        if value.cmp(&first) == first.cmp(&last) {
            return Ok(Datum::Int4(0));
        }
        let before = value.sub(&first)?.mul(&count.into())?.div_trunc(&last.sub(&first)?)?;
        before.min(count.into()).add(&1i64.into())?.to_integer("integer").map(Datum::Int4)
    }

    #[sql(3218 width_bucket(ANYELEMENT, ANYARRAY) -> INT4, Immutable)]
    fn width_bucket_array(value: &Datum, bounds: &Array) -> Outcome {
        if !bounds.lengths.is_empty() {
            return Err(SqlError::new(
                sqlstate::ARRAY_SUBSCRIPT_ERROR,
                "thresholds must be one-dimensional array",
            ));
        }
        if bounds.items.iter().any(Datum::is_null) {
            return Err(SqlError::new(
                sqlstate::NULL_VALUE_NOT_ALLOWED,
                "thresholds array must not contain NULLs",
            ));
        }
        Ok(int(bounds.items.partition_point(|bound| bound <= value)))
    }

    #[sql(1711 ceil(NUMERIC) -> NUMERIC, Immutable)]
    #[sql(2167 ceiling(NUMERIC) -> NUMERIC, Immutable)]
    fn ceil_n(x: &Numeric) -> Outcome {
        x.ceil().map(Datum::Numeric)
    }

    #[sql(1712 floor(NUMERIC) -> NUMERIC, Immutable)]
    fn floor_n(x: &Numeric) -> Outcome {
        x.floor().map(Datum::Numeric)
    }

    #[sql(1707 round(NUMERIC, INT4) -> NUMERIC, Immutable)]
    #[sql(1708 round(NUMERIC) -> NUMERIC, Immutable)]
    fn round_n(x: &Numeric, scale: Option<i64>) -> Outcome {
        x.round(limited(scale)).map(Datum::Numeric)
    }

    #[sql(1709 trunc(NUMERIC, INT4) -> NUMERIC, Immutable)]
    #[sql(1710 trunc(NUMERIC) -> NUMERIC, Immutable)]
    fn trunc_n(x: &Numeric, scale: Option<i64>) -> Outcome {
        x.trunc(limited(scale)).map(Datum::Numeric)
    }

    #[sql(1730 sqrt(NUMERIC) -> NUMERIC, Immutable)]
    fn sqrt_n(x: &Numeric) -> Outcome {
        x.sqrt().map(Datum::Numeric)
    }

    #[sql(1732 exp(NUMERIC) -> NUMERIC, Immutable)]
    fn exp_n(x: &Numeric) -> Outcome {
        x.exp().map(Datum::Numeric)
    }

    #[sql(1734 ln(NUMERIC) -> NUMERIC, Immutable)]
    fn ln_n(x: &Numeric) -> Outcome {
        x.ln().map(Datum::Numeric)
    }

    #[sql(1481 log10(NUMERIC) -> NUMERIC, Immutable)]
    #[sql(1741 log(NUMERIC) -> NUMERIC, Immutable)]
    fn log10_n(x: &Numeric) -> Outcome {
        x.log(&10i64.into()).map(Datum::Numeric)
    }

    #[sql(1736 log(NUMERIC, NUMERIC) -> NUMERIC, Immutable)]
    fn log_n(x: &Numeric, y: &Numeric) -> Outcome {
        y.log(x).map(Datum::Numeric)
    }

    #[sql(1738 pow(NUMERIC, NUMERIC) -> NUMERIC, Immutable)]
    #[sql(1739 numeric_power(NUMERIC, NUMERIC) -> NUMERIC as "^", Immutable)]
    #[sql(2169 power(NUMERIC, NUMERIC) -> NUMERIC, Immutable)]
    fn power_n(x: &Numeric, y: &Numeric) -> Outcome {
        x.power(y).map(Datum::Numeric)
    }

    #[sql(5043 trim_scale(NUMERIC) -> NUMERIC, Immutable)]
    fn trim_scale_n(x: &Numeric) -> Outcome {
        Ok(Datum::Numeric(x.trim_scale()))
    }

    #[sql(1706 sign(NUMERIC) -> NUMERIC, Immutable)]
    fn sign_n(x: &Numeric) -> Outcome {
        Ok(Datum::Numeric(sign_of(x)))
    }

    #[sql(5048 gcd(NUMERIC, NUMERIC) -> NUMERIC, Immutable)]
    fn gcd(x: &Numeric, y: &Numeric) -> Outcome {
        if !x.is_finite() || !y.is_finite() {
            return Ok(Datum::Numeric(Numeric::nan()));
        }
        let budget = WorkBudget::begin();
        let mut divisor = x.abs();
        let mut rest = y.abs();
        while !rest.is_zero() {
            budget.spend(1)?;
            (rest, divisor) = (divisor.rem(&rest)?, rest);
        }
        divisor.round(x.dscale().max(y.dscale()).into()).map(Datum::Numeric)
    }

    #[sql(5049 lcm(NUMERIC, NUMERIC) -> NUMERIC, Immutable)]
    fn lcm(x: &Numeric, y: &Numeric) -> Outcome {
        match gcd(x, y)? {
            Datum::Numeric(divisor) if !divisor.is_zero() => x
                .div_trunc(&divisor)?
                .mul(y)?
                .abs()
                .round(divisor.dscale().into())
                .map(Datum::Numeric),
            zero => Ok(zero),
        }
    }
);

fn domain(code: &str, message: &str) -> SqlError {
    SqlError::new(SqlState::new(code), message)
}

/// Returns the result of a function. It may only be infinite if the argument is.
fn float(value: f64, finite: bool) -> Outcome {
    if value.is_infinite() && finite {
        return Err(beyond("value out of range: overflow"));
    }
    Ok(Datum::Float8(value))
}

fn check_log(x: f64) -> Result<f64, SqlError> {
    if x == 0.0 {
        return Err(domain("2201E", "cannot take logarithm of zero"));
    }
    if x < 0.0 {
        return Err(domain("2201E", "cannot take logarithm of a negative number"));
    }
    Ok(x)
}

fn trigonometric(x: f64) -> Result<f64, SqlError> {
    if x.is_infinite() { Err(beyond("input is out of range")) } else { Ok(x) }
}

/// Checks the argument of `asin`, `acos` or `atanh`, and returns it.
fn inverse(x: f64) -> Result<f64, SqlError> {
    if !(-1.0..=1.0).contains(&x) && !x.is_nan() {
        Err(beyond("input is out of range"))
    } else {
        Ok(x)
    }
}

fn sign_of(x: &Numeric) -> Numeric {
    if x.is_nan() {
        return x.clone();
    }
    let sign = if x.is_negative() { -1i64 } else { i64::from(!x.is_zero()) };
    sign.into()
}

/// The result is exact if it is 0, 0.5 or 1.
fn sine_of_degrees(x: f64) -> f64 {
    let turn = x.rem_euclid(360.0);
    let half = x.rem_euclid(180.0).abs();
    let acute = half.min(180.0 - half);
    let value = if acute == 30.0 { 0.5 } else { acute.to_radians().sin() };
    if turn <= 180.0 { value } else { -value }
}

/// Returns the second argument of `round` within PostgreSQL's limits.
fn limited(scale: Option<i64>) -> i32 {
    scale.unwrap_or(0).clamp(-140_000, 140_000) as i32
}
