//! Mathematical functions.

use std::f64::consts::PI;

use super::{Args, Outcome, beyond};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::bounds::Allowance;
use crate::types::numeric::Numeric;
use shardforge_base::error::{SqlError, SqlState};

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

/// Defines functions with one argument of type double.
macro_rules! unary {
    ($($name:ident = |$x:ident| $value:expr;)*) => {
        $(
            pub(super) fn $name(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
                let $x = args.f64(0)?;
                float($value, $x.is_finite())
            }
        )*
    };
}

unary! {
    ceil_f = |x| x.ceil();
    floor_f = |x| x.floor();
    round_f = |x| x.round_ties_even();
    trunc_f = |x| x.trunc();
    cbrt_f = |x| x.cbrt();
    degrees = |x| x.to_degrees();
    radians = |x| x.to_radians();
    sign_f = |x| if x == 0.0 || x.is_nan() { x } else { x.signum() };
    sqrt_f = |x| if x < 0.0 {
        return Err(domain("2201F", "cannot take square root of a negative number"));
    } else {
        x.sqrt()
    };
    ln_f = |x| check_log(x)?.ln();
    log10_f = |x| check_log(x)?.log10();
    sin = |x| trigonometric(x)?.sin();
    cos = |x| trigonometric(x)?.cos();
    tan = |x| trigonometric(x)?.tan();
    asin = |x| inverse(x)?.asin();
    acos = |x| inverse(x)?.acos();
    atan = |x| x.atan();
    sinh = |x| x.sinh();
    cosh = |x| x.cosh();
    tanh = |x| x.tanh();
    asinh = |x| x.asinh();
    acosh = |x| if x < 1.0 { return Err(beyond("input is out of range")) } else { x.acosh() };
    sind = |x| sine_of_degrees(trigonometric(x)?);
    cosd = |x| sine_of_degrees(90.0 - trigonometric(x)? % 360.0);
    asind = |x| if x.abs() == 0.5 { 60.0 * x } else { inverse(x)?.asin().to_degrees() };
    acosd = |x| if x.abs() == 0.5 { 90.0 - 60.0 * x } else { inverse(x)?.acos().to_degrees() };
    atand = |x| x.atan().to_degrees();
}

pub(super) fn exp_f(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let x = args.f64(0)?;
    let value = x.exp();
    if value == 0.0 && x.is_finite() {
        return Err(beyond("value out of range: underflow"));
    }
    float(value, x.is_finite())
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

fn inverse(x: f64) -> Result<f64, SqlError> {
    if !(-1.0..=1.0).contains(&x) && !x.is_nan() {
        Err(beyond("input is out of range"))
    } else {
        Ok(x)
    }
}

pub(super) fn atan2(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    float(args.f64(0)?.atan2(args.f64(1)?), true)
}

pub(super) fn pi(_: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(Datum::Float8(PI))
}

pub(super) fn random(_: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let bits = context.random_bits()? >> 11;
    Ok(Datum::Float8(bits as f64 / (1u64 << 53) as f64))
}

pub(super) fn power_f(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (base, exponent) = (args.f64(0)?, args.f64(1)?);
    if base == 0.0 && exponent < 0.0 {
        return Err(domain("2201F", "zero raised to a negative power is undefined"));
    }
    if base < 0.0 && base.is_finite() && exponent.is_finite() && exponent.fract() != 0.0 {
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

/// Defines functions that have a numeric argument and result.
macro_rules! numerics {
    ($($name:ident = |$args:ident, $x:ident| $value:expr;)*) => {
        $(
            pub(super) fn $name($args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
                let $x = $args.numeric(0)?;
                $value.map(Datum::Numeric)
            }
        )*
    };
}

numerics! {
    ceil_n = |args, x| x.ceil();
    floor_n = |args, x| x.floor();
    round_n = |args, x| x.round(0);
    round_scale_n = |args, x| x.round(scale(args)?);
    trunc_n = |args, x| x.trunc(0);
    trunc_scale_n = |args, x| x.trunc(scale(args)?);
    sqrt_n = |args, x| x.sqrt();
    exp_n = |args, x| x.exp();
    ln_n = |args, x| x.ln();
    log10_n = |args, x| x.log(&10i64.into());
    log_n = |args, x| args.numeric(1)?.log(x);
    power_n = |args, x| x.power(args.numeric(1)?);
    trim_scale_n = |args, x| Ok::<_, SqlError>(x.trim_scale());
    sign_n = |args, x| Ok::<_, SqlError>(sign_of(x));
}

/// Returns the second argument of `round` within PostgreSQL's limits.
fn scale(args: Args<'_>) -> Result<i32, SqlError> {
    Ok(args.i64(1)?.clamp(-2_000, 2_000) as i32)
}

fn sign_of(x: &crate::types::numeric::Numeric) -> crate::types::numeric::Numeric {
    if x.is_nan() {
        return x.clone();
    }
    let sign = if x.is_negative() { -1i64 } else { i64::from(!x.is_zero()) };
    sign.into()
}

pub(super) fn scale_n(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let x = args.numeric(0)?;
    Ok(if x.is_finite() { Datum::Int4(i32::from(x.dscale())) } else { Datum::Null })
}

pub(super) fn min_scale_n(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let x = args.numeric(0)?;
    Ok(if x.is_finite() { Datum::Int4(i32::from(x.min_scale())) } else { Datum::Null })
}

/// The result is exact if it is 0, 0.5 or 1.
fn sine_of_degrees(x: f64) -> f64 {
    let (turn, half) = (x.rem_euclid(360.0), x.rem_euclid(180.0));
    let acute = half.min(180.0 - half);
    let value = if acute == 30.0 { 0.5 } else { acute.to_radians().sin() };
    if turn <= 180.0 { value } else { -value }
}

pub(super) fn tand(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let x = trigonometric(args.f64(0)?)? % 360.0;
    Ok(Datum::Float8(sine_of_degrees(x) / sine_of_degrees(90.0 - x) + 0.0))
}

pub(super) fn cot(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(Datum::Float8(1.0 / trigonometric(args.f64(0)?)?.tan()))
}

pub(super) fn atanh(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(Datum::Float8(inverse(args.f64(0)?)?.atanh()))
}

pub(super) fn atan2d(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(Datum::Float8(args.f64(0)?.atan2(args.f64(1)?).to_degrees()))
}

pub(super) fn factorial(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (count, allowance, mut product) = (args.i64(0)?, Allowance::begin(), Numeric::from(1i64));
    if count < 0 {
        return Err(beyond("factorial of a negative number is undefined"));
    }
    if 32_177 < count {
        return Err(beyond("value overflows numeric format"));
    }
    for factor in 2..=count {
        allowance.spend(1 + product.digits().len() as u64 / 8)?;
        product = product.mul(&factor.into())?;
    }
    Ok(Datum::Numeric(product))
}

pub(super) fn width_bucket(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    if let Datum::Array(bounds) = args.datum(1) {
        return Ok(
            Datum::Int4(bounds.items.partition_point(|bound| bound <= args.datum(0)) as i32),
        );
    }
    let number = |at| match args.datum(at) {
        Datum::Float8(value) => Ok(Numeric::from_f64(*value)),
        _ => args.numeric(at).cloned(),
    };
    let (value, first, last, count) = (number(0)?, number(1)?, number(2)?, args.i64(3)?);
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
    if value.cmp(&first) == first.cmp(&last) {
        return Ok(Datum::Int4(0));
    }
    let before = value.sub(&first)?.mul(&count.into())?.div_trunc(&last.sub(&first)?)?;
    before.min(count.into()).add(&1i64.into())?.to_integer("integer").map(Datum::Int4)
}
