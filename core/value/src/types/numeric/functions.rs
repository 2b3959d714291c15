//! Roots, logarithms and powers, with the same digits as PostgreSQL's results.
//!
//! The results are inexact, and their last digit depends on the scale of each intermediate step. So the steps
//! and their scales are the same as in PostgreSQL. Products, quotients and roots are computed by faster
//! methods that return the same digits.
//!
//! # Source
//!
//! PostgreSQL 15, `numeric.c`: `ln_var`, `exp_var`, `log_var`, `power_var`, `power_var_int`.

use std::cmp::Ordering;

use super::arith::division_by_zero;
use super::value::{DIGIT_WIDTH, DISPLAY_SCALE_MAX, Numeric, SIGNIFICANT_MIN, Sign, Var, overflow};
use shardforge_base::error::{SqlError, SqlState};

/// Number of additional decimal places in intermediate steps, to absorb rounding errors.
const GUARD: i32 = 8;
/// Results with more decimal digits than this are out of range, except for powers with an integer exponent.
const RESULT_DIGITS_MAX: f64 = 2_000.0;
const LOG10_2: f64 = std::f64::consts::LOG10_2;
const LOG10_E: f64 = std::f64::consts::LOG10_E;
/// From this number of digits on, the argument of a series is made smaller than in PostgreSQL. This takes
/// more roots or squarings, but fewer terms.
const LONG_DIGITS: i32 = 1_200;
/// The largest power of 10000 that a number can have.
const WEIGHT_MAX: i32 = 32_767;

fn domain(code: &str, message: &str) -> SqlError {
    SqlError::new(SqlState::new(code), message)
}

fn pick_scale(wanted: i32, at_least: &[i32]) -> i32 {
    at_least.iter().fold(wanted, |scale, least| scale.max(*least)).clamp(0, DISPLAY_SCALE_MAX)
}

/// Returns zero with a display scale.
fn zero(scale: i32) -> Var {
    Var { dscale: scale, ..Var::default() }
}

impl Var {
    /// Returns the nearest double or one next to it.
    fn to_f64(&self) -> f64 {
        let first = Self { digits: self.digits.iter().take(7).copied().collect(), ..self.clone() };
        let places = (first.digits.len() as i32 - 1 - self.weight) * DIGIT_WIDTH;
        let digits: String = first.digits.iter().map(|digit| format!("{digit:04}")).collect();
        let value: f64 = format!("0{digits}e{}", -places).parse().unwrap_or(f64::NAN);
        if self.negative { -value } else { value }
    }

    /// Returns the natural logarithm of a positive number.
    fn ln(&self, scale: i32) -> Self {
        let one = Self::whole(1);
        let mut x = self.clone();
        let mut factor = Self::whole(2);
        let mut roots = 0;
        // Takes roots until the number is between 0.9 and 1.1. Each root halves the weight, so the number of
        // significant digits remains the same.
        let low = Numeric::from_scaled(9, 1);
        let high = Numeric::from_scaled(11, 1);
        let outside = |x: &Self| {
            x.order(&low.var()) != Ordering::Greater || x.order(&high.var()) != Ordering::Less
        };
        while outside(&x) {
            x = x.sqrt(scale - x.weight * DIGIT_WIDTH / 2 + GUARD);
            factor = factor.add(&factor);
            roots += 1;
        }
        for _ in 0..more_halvings(scale) / 4 {
            x = x.sqrt(scale + 4 * GUARD);
            factor = factor.add(&factor);
            roots += 1;
        }
        // ln x = 2 artanh z = 2 (z + z^3 / 3 + z^5 / 5 + ...), where z = (x - 1) / (x + 1).
        let work = scale + (f64::from(roots + 1) * LOG10_2) as i32 + GUARD;
        let mut power = x.sub(&one).div(&x.add(&one), work, true);
        power.strip();
        let square = power.mul_to(&power, work);
        let mut sum = power.clone();
        let mut n = 1;
        loop {
            n += 2;
            power = power.mul_to(&square, work);
            let mut term = power.div(&Self::whole(n), work, true);
            term.strip();
            if term.digits.is_empty() {
                break;
            }
            sum = sum.add(&term);
            if term.weight < sum.weight - work * 2 / DIGIT_WIDTH {
                break;
            }
        }
        sum.mul_to(&factor, scale)
    }

    /// Returns e to the power of this number.
    fn exp(&self, scale: i32) -> Result<Self, SqlError> {
        let mut value = self.to_f64();

        // The result for a large argument overflows, or is zero if the argument is negative.
        if RESULT_DIGITS_MAX * 3.0 <= value.abs() {
            return if 0.0 < value { Err(overflow()) } else { Ok(zero(scale)) };
        }
        let weight = (value * LOG10_E) as i32;

        // Halve the argument until it is small, so that the series converges quickly.
        let mut halvings = 0;
        while 0.01 < value.abs() {
            value /= 2.0;
            halvings += 1;
        }
        halvings += more_halvings(weight + scale);
        let mut x = self.clone();
        if 0 < halvings {
            x = x.div(&Self::whole(1 << halvings), self.dscale + halvings, true);
            x.strip();
        }
        let digits = 1 + weight + scale + (f64::from(halvings) * LOG10_2) as i32;
        let digits = digits.max(0) + GUARD;
        // 1 + x + x^2 / 2! + x^3 / 3! + ...
        let work = digits - 1;
        let mut sum = Self::whole(1).add(&x);
        let mut term = x.clone();
        let mut n = 1;
        loop {
            n += 1;
            term = term.mul_to(&x, work).div(&Self::whole(n), work, true);
            term.strip();
            if term.digits.is_empty() {
                break;
            }
            sum = sum.add(&term);
        }

        // Undo each halving by squaring: e^(2x) = (e^x)^2.
        for _ in 0..halvings {
            sum = sum.mul_to(&sum, (digits - sum.weight * 2 * DIGIT_WIDTH).max(0));
        }
        sum.round(scale);
        Ok(sum)
    }

    fn whole(value: i64) -> Self {
        Numeric::from(value).var()
    }

    /// Compares two positive numbers.
    fn order(&self, other: &Self) -> Ordering {
        let difference = self.sub(other);
        match (difference.digits.is_empty(), difference.negative) {
            (true, _) => Ordering::Equal,
            (false, true) => Ordering::Less,
            (false, false) => Ordering::Greater,
        }
    }
}

/// Returns how many more times than in PostgreSQL the argument of a series is halved, for a result with this
/// number of digits.
fn more_halvings(digits: i32) -> i32 {
    if digits < LONG_DIGITS { 0 } else { 40 }
}

/// Returns the decimal weight of ln(x) as PostgreSQL estimates it.
fn ln_weight(var: &Var) -> i32 {
    let near = |tenths| var.order(&Numeric::from_scaled(tenths, 1).var());
    if near(9) != Ordering::Less && near(11) != Ordering::Greater {
        let x = var.sub(&Var::whole(1));
        let Some(first) = x.digits.first() else { return 0 };
        return x.weight * DIGIT_WIDTH + f64::from(*first).log10() as i32;
    }
    let Some(first) = var.digits.first() else { return 0 };
    let mut digits = f64::from(*first);
    let mut weight = var.weight * DIGIT_WIDTH;
    if let Some(second) = var.digits.get(1) {
        digits = digits * 10_000.0 + f64::from(*second);
        weight -= DIGIT_WIDTH;
    }
    let ln = digits.ln() + f64::from(weight) * std::f64::consts::LN_10;
    ln.abs().log10() as i32
}

impl Numeric {
    /// Returns the square root.
    ///
    /// # Errors
    ///
    /// 2201F for a negative number.
    pub fn sqrt(&self) -> Result<Self, SqlError> {
        match self.sign {
            Sign::NaN | Sign::PositiveInfinity => return Ok(self.clone()),
            Sign::Negative | Sign::NegativeInfinity => {
                return Err(domain("2201F", "cannot take square root of a negative number"));
            }
            Sign::Positive => {}
        }
        let weight = i32::from(self.weight) * DIGIT_WIDTH / 2 + 1;
        let scale = pick_scale(SIGNIFICANT_MIN - weight, &[i32::from(self.dscale)]);
        self.var().sqrt(scale).finish()
    }

    /// Returns the square root with `scale` decimal places. The number must not be negative.
    ///
    /// # Errors
    ///
    /// 22003 if the result is out of range.
    pub fn sqrt_to(&self, scale: i32) -> Result<Self, SqlError> {
        assert!(!self.is_negative() && self.is_finite(), "callers check the sign");
        self.var().sqrt(scale).finish()
    }

    /// Returns the natural logarithm.
    ///
    /// # Errors
    ///
    /// 2201E for zero and negative numbers.
    pub fn ln(&self) -> Result<Self, SqlError> {
        if let Some(special) = self.ln_special()? {
            return Ok(special);
        }
        let var = self.var();
        let scale = pick_scale(SIGNIFICANT_MIN - ln_weight(&var), &[var.dscale]);
        var.ln(scale).finish()
    }

    fn ln_special(&self) -> Result<Option<Self>, SqlError> {
        match self.sign {
            Sign::NaN | Sign::PositiveInfinity => Ok(Some(self.clone())),
            Sign::Negative | Sign::NegativeInfinity => {
                Err(domain("2201E", "cannot take logarithm of a negative number"))
            }
            Sign::Positive if self.is_zero() => {
                Err(domain("2201E", "cannot take logarithm of zero"))
            }
            Sign::Positive => Ok(None),
        }
    }

    /// Returns the logarithm of `self` to `base`.
    ///
    /// # Errors
    ///
    /// 2201E for zero and negative numbers, 22012 if the base is one.
    pub fn log(&self, base: &Self) -> Result<Self, SqlError> {
        if self.is_nan() || base.is_nan() {
            return Ok(Self::nan());
        }
        let base_special = base.ln_special()?;
        let special = self.ln_special()?;
        if base_special.is_some() {
            return Ok(if special.is_some() { Self::nan() } else { Self::zero() });
        }
        if let Some(special) = special {
            return Ok(special);
        }
        let var = self.var();
        let base = base.var();
        let var_weight = ln_weight(&var);
        let base_weight = ln_weight(&base);
        let weight = var_weight - base_weight;
        let scale = pick_scale(SIGNIFICANT_MIN - weight, &[base.dscale, var.dscale]);
        let work = |ln_weight: i32| (scale + weight - ln_weight + GUARD).max(0);
        let ln_base = base.ln(work(base_weight));
        let ln = var.ln(work(var_weight));
        if ln_base.digits.is_empty() {
            return Err(division_by_zero());
        }
        ln.div(&ln_base, scale, true).finish()
    }

    /// Returns e to the power of this number.
    ///
    /// # Errors
    ///
    /// 22003 if the result is out of range.
    pub fn exp(&self) -> Result<Self, SqlError> {
        match self.sign {
            Sign::NaN | Sign::PositiveInfinity => return Ok(self.clone()),
            Sign::NegativeInfinity => return Ok(Self::zero()),
            Sign::Positive | Sign::Negative => {}
        }
        let var = self.var();
        let digits = (var.to_f64() * LOG10_E).clamp(-RESULT_DIGITS_MAX, RESULT_DIGITS_MAX);
        let scale = pick_scale(SIGNIFICANT_MIN - digits as i32, &[var.dscale]);
        var.exp(scale)?.finish()
    }

    /// Returns `self` to the power of `exponent`.
    ///
    /// # Errors
    ///
    /// 2201F if the result is not a real number, 22003 if it is out of range.
    pub fn power(&self, exponent: &Self) -> Result<Self, SqlError> {
        let one = Self::from(1i64);
        if self.is_nan() || exponent.is_nan() {
            let decided = exponent.is_zero() || *self == one;
            return Ok(if decided { one } else { Self::nan() });
        }
        if self.is_zero() && exponent.is_negative() {
            return Err(domain("2201F", "zero raised to a negative power is undefined"));
        }
        let whole =
            exponent.is_finite() && i32::from(exponent.weight) + 1 >= exponent.digits.len() as i32;
        if self.is_negative() && exponent.is_finite() && !whole {
            let message = "a negative number raised to a non-integer power yields a complex result";
            return Err(domain("2201F", message));
        }
        if !self.is_finite() || !exponent.is_finite() {
            return Ok(self.power_infinite(exponent, &one, whole));
        }
        if whole && let Some(n) = exponent.to_i128().and_then(|n| i32::try_from(n).ok()) {
            let scale = pick_scale(SIGNIFICANT_MIN, &[i32::from(self.dscale)]);
            return power_whole(&self.var(), n, scale)?.finish();
        }
        if self.is_zero() {
            return zero(SIGNIFICANT_MIN).finish();
        }
        let result = power_real(&self.abs().var(), &exponent.var())?.finish()?;
        let odd = self.is_negative() && !exponent.rem(&Self::from(2i64))?.is_zero();
        Ok(if odd { result.negate() } else { result })
    }

    fn power_infinite(&self, exponent: &Self, one: &Self, whole: bool) -> Self {
        if exponent.is_zero() || *self == *one {
            return one.clone();
        }
        if !exponent.is_finite() {
            let size = self.abs();
            return match size.cmp(one) {
                Ordering::Equal => one.clone(),
                larger => {
                    let grows = larger.is_gt() != exponent.is_negative();
                    if grows { Self::infinity(false) } else { Self::zero() }
                }
            };
        }
        if exponent.is_negative() {
            return Self::zero();
        }
        let odd = whole && exponent.rem(&Self::from(2i64)).is_ok_and(|rest| !rest.is_zero());
        Self::infinity(self.is_negative() && odd)
    }
}

/// Computes the power of a positive number from its logarithm.
fn power_real(base: &Var, exponent: &Var) -> Result<Var, SqlError> {
    // A rough product of the exponent and the logarithm determines the weight of the result, and thereby its
    // scale.
    let ln_weight = ln_weight(base);
    let rough_scale = (GUARD - ln_weight).clamp(0, 2 * DISPLAY_SCALE_MAX);
    let rough = base.ln(rough_scale).mul_to(exponent, rough_scale).to_f64();
    if RESULT_DIGITS_MAX * 3.01 < rough.abs() {
        return if 0.0 < rough { Err(overflow()) } else { Ok(zero(DISPLAY_SCALE_MAX)) };
    }
    let weight = (rough * LOG10_E) as i32;
    let scale = pick_scale(SIGNIFICANT_MIN - weight, &[base.dscale, exponent.dscale]);
    let work = ((scale + weight).max(0) - ln_weight + GUARD).max(0);
    base.ln(work).mul_to(exponent, work).exp(scale)
}

/// Computes a power with an integer exponent by repeated squaring. Keeps only as many digits as the result
/// needs.
fn power_whole(base: &Var, exponent: i32, scale: i32) -> Result<Var, SqlError> {
    match exponent {
        0 => return Ok(Var { dscale: scale, ..Var::whole(1) }),
        1 => {
            let mut result = base.clone();
            result.round(scale);
            return Ok(result);
        }
        -1 => return Ok(Var::whole(1).div(base, scale, true)),
        2 => return Ok(base.mul_to(base, scale)),
        _ if base.digits.is_empty() => return Ok(zero(scale)),
        _ => {} // all other exponents
    }

    // Estimate the size of the result, to detect an overflow or a zero early and to choose the precision.
    let weight = f64::from(exponent) * decimal_logarithm(base);
    if f64::from(3 * WEIGHT_MAX * DIGIT_WIDTH) < weight {
        return Err(overflow());
    }
    if weight + 1.0 < -f64::from(scale) || weight + 1.0 < -f64::from(DISPLAY_SCALE_MAX) {
        return Ok(zero(scale));
    }
    let error_digits = f64::from(exponent).abs().ln() as i32;
    let digits = 1 + scale + weight as i32 + error_digits + GUARD;
    // No more decimal places than the result needs, or than the factors have.
    let multiply = |left: &Var, right: &Var| {
        let places = digits - (left.weight + right.weight) * DIGIT_WIDTH;
        left.mul_to(right, places.min(left.dscale + right.dscale).max(0))
    };

    // For each bit that is set in the exponent, multiply the result by the corresponding power of the base.
    let mut square = base.clone();
    let mut left = exponent.unsigned_abs();
    let mut result = if left & 1 == 1 { base.clone() } else { Var::whole(1) };
    left >>= 1;
    while 0 < left {
        square = multiply(&square, &square);
        if left & 1 == 1 {
            result = multiply(&square, &result);
        }
        if WEIGHT_MAX < square.weight.max(result.weight) {
            return if 0 < exponent { Err(overflow()) } else { Ok(zero(scale)) };
        }
        left >>= 1;
    }

    // A negative exponent gives the reciprocal.
    if exponent < 0 {
        if result.digits.is_empty() {
            return Err(division_by_zero());
        }
        return Ok(Var::whole(1).div(&result, scale, true));
    }
    result.round(scale);
    Ok(result)
}

/// Returns the decimal logarithm of the absolute value, from its first 16 decimal digits.
fn decimal_logarithm(var: &Var) -> f64 {
    let first = &var.digits[..var.digits.len().min(4)];
    let value = first.iter().fold(0.0, |value, digit| value * 10_000.0 + f64::from(*digit));
    value.log10() + f64::from((var.weight + 1 - first.len() as i32) * DIGIT_WIDTH)
}
