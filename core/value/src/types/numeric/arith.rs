//! Arithmetic and rounding of numerics.

use std::cmp::Ordering;

use super::product::product;
use super::quotient::quotient;
use super::value::{
    BASE, DIGIT_WIDTH, DISPLAY_SCALE_MAX, Numeric, SCALE_MAX, SIGNIFICANT_MIN, Sign, Var,
    compare_magnitude,
};
use shardforge_base::error::{SqlError, sqlstate};

const TENS: [u16; 5] = [1, 10, 100, 1_000, 10_000];

/// Returns the error "division by zero".
pub(super) fn division_by_zero() -> SqlError {
    SqlError::new(sqlstate::DIVISION_BY_ZERO, "division by zero")
}

impl Numeric {
    /// Returns the sum.
    ///
    /// # Errors
    ///
    /// 22003 if the result is out of range.
    pub fn add(&self, other: &Self) -> Result<Self, SqlError> {
        match (self.sign, other.sign) {
            (Sign::NaN, _) | (_, Sign::NaN) => Ok(Self::nan()),
            (Sign::PositiveInfinity, Sign::NegativeInfinity)
            | (Sign::NegativeInfinity, Sign::PositiveInfinity) => Ok(Self::nan()),
            (Sign::PositiveInfinity | Sign::NegativeInfinity, _) => Ok(self.clone()),
            (_, Sign::PositiveInfinity | Sign::NegativeInfinity) => Ok(other.clone()),
            (Sign::Positive | Sign::Negative, Sign::Positive | Sign::Negative) => {
                self.operand().add(other.operand()).finish()
            }
        }
    }

    /// Returns the difference.
    ///
    /// # Errors
    ///
    /// 22003 if the result is out of range.
    pub fn sub(&self, other: &Self) -> Result<Self, SqlError> {
        self.add(&other.negate())
    }

    /// Returns the product. It is exact unless it has more than 16383 decimal places.
    ///
    /// # Errors
    ///
    /// 22003 if the result is out of range.
    pub fn mul(&self, other: &Self) -> Result<Self, SqlError> {
        if self.is_nan() || other.is_nan() {
            return Ok(Self::nan());
        }
        if !self.is_finite() || !other.is_finite() {
            if self.is_zero() || other.is_zero() {
                return Ok(Self::nan());
            }
            return Ok(Self::infinity(self.is_negative() != other.is_negative()));
        }
        let mut product = self.operand().mul(other.operand());
        if SCALE_MAX < product.dscale {
            product.round(SCALE_MAX);
        }
        product.finish()
    }

    /// Returns the quotient with at least 16 significant digits. The scale is the same as in PostgreSQL.
    ///
    /// # Errors
    ///
    /// 22012 if `other` is zero, 22003 if the result is out of range.
    pub fn div(&self, other: &Self) -> Result<Self, SqlError> {
        if let Some(special) = self.div_special(other) {
            return special;
        }
        let left = self.operand();
        let right = other.operand();
        left.div(right, division_scale(left, right), true).finish()
    }

    /// Returns the integer part of the quotient.
    ///
    /// # Errors
    ///
    /// 22012 if `other` is zero, 22003 if the result is out of range.
    pub fn div_trunc(&self, other: &Self) -> Result<Self, SqlError> {
        if let Some(special) = self.div_special(other) {
            return special;
        }
        self.operand().div(other.operand(), 0, false).finish()
    }

    fn div_special(&self, other: &Self) -> Option<Result<Self, SqlError>> {
        if self.is_nan() || other.is_nan() {
            return Some(Ok(Self::nan()));
        }
        if !self.is_finite() {
            return Some(match (other.is_finite(), other.is_zero()) {
                (false, _) => Ok(Self::nan()),
                (true, true) => Err(division_by_zero()),
                (true, false) => Ok(Self::infinity(self.is_negative() != other.is_negative())),
            });
        }
        if !other.is_finite() {
            return Some(Ok(Self::zero()));
        }
        other.is_zero().then(|| Err(division_by_zero()))
    }

    /// Returns the remainder of the division with truncation. It has the sign of `self`.
    ///
    /// # Errors
    ///
    /// 22012 if `other` is zero.
    pub fn rem(&self, other: &Self) -> Result<Self, SqlError> {
        if self.is_nan() || other.is_nan() {
            return Ok(Self::nan());
        }
        if other.is_zero() {
            return Err(division_by_zero());
        }
        if !self.is_finite() {
            return Ok(Self::nan());
        }
        if !other.is_finite() {
            return Ok(self.clone());
        }
        let left = self.operand();
        let right = other.operand();
        let whole = left.div(right, 0, false);
        let taken = whole.mul(&other.var());
        let mut rest = self.var().sub(&taken);
        rest.dscale = left.dscale.max(right.dscale);
        rest.finish()
    }

    /// Rounds to `scale` decimal places, and a half away from zero. A negative scale rounds digits before the
    /// decimal point.
    ///
    /// # Errors
    ///
    /// 22003 if the result is out of range.
    pub fn round(&self, scale: i32) -> Result<Self, SqlError> {
        if !self.is_finite() {
            return Ok(self.clone());
        }
        let mut var = self.var();
        var.round(scale.clamp(-SCALE_MAX * 10, SCALE_MAX));
        var.finish()
    }

    /// Truncates after `scale` decimal places.
    ///
    /// # Errors
    ///
    /// 22003 if the result is out of range.
    pub fn trunc(&self, scale: i32) -> Result<Self, SqlError> {
        if !self.is_finite() {
            return Ok(self.clone());
        }
        let mut var = self.var();
        var.trunc(scale.clamp(-SCALE_MAX * 10, SCALE_MAX));
        var.finish()
    }

    /// Returns the smallest integer that is not less than the number.
    ///
    /// # Errors
    ///
    /// 22003 if the result is out of range.
    pub fn ceil(&self) -> Result<Self, SqlError> {
        let whole = self.trunc(0)?;
        if whole < *self { whole.add(&Self::from(1i64)) } else { Ok(whole) }
    }

    /// Returns the largest integer that is not greater than the number.
    ///
    /// # Errors
    ///
    /// 22003 if the result is out of range.
    pub fn floor(&self) -> Result<Self, SqlError> {
        let whole = self.trunc(0)?;
        if *self < whole { whole.sub(&Self::from(1i64)) } else { Ok(whole) }
    }

    /// Rounds to the scale of a column and checks its precision.
    ///
    /// # Errors
    ///
    /// 22003 "numeric field overflow" if the column has too few digits before the decimal point.
    pub fn fit(&self, precision: u16, scale: i16) -> Result<Self, SqlError> {
        let whole_digits_max = i32::from(precision) - i32::from(scale);
        let refuse = |detail: String| {
            Err(SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, "numeric field overflow")
                .detail(format!("A field with precision {precision}, scale {scale} {detail}.")))
        };

        // NaN fits any column, and an infinite value fits none.
        match self.sign {
            Sign::NaN => return Ok(self.clone()),
            Sign::PositiveInfinity | Sign::NegativeInfinity => {
                return refuse("cannot hold an infinite value".to_owned());
            }
            Sign::Positive | Sign::Negative => {}
        }

        // Count the digits before the decimal point after rounding, which can add one.
        let rounded = self.round(i32::from(scale))?;
        if let Some(first) = rounded.digits.first() {
            let in_group = match first {
                0..=9 => 1,
                10..=99 => 2,
                100..=999 => 3,
                _ => 4, // four digits
            };
            let whole_digits = i32::from(rounded.weight) * DIGIT_WIDTH + in_group;
            if whole_digits_max < whole_digits {
                let power = if whole_digits_max == 0 {
                    "1".to_owned()
                } else {
                    format!("10^{whole_digits_max}")
                };
                return refuse(format!("must round to an absolute value less than {power}"));
            }
        }
        Ok(rounded)
    }
}

/// Returns the scale of a quotient. Same as `select_div_scale` in PostgreSQL 15.
fn division_scale(left: Operand<'_>, right: Operand<'_>) -> i32 {
    let first = |operand: Operand<'_>| operand.digits.first().copied().unwrap_or(0);
    let mut weight = left.weight - right.weight;
    if first(left) <= first(right) {
        weight -= 1;
    }
    let scale = SIGNIFICANT_MIN - weight * DIGIT_WIDTH;
    scale.max(left.dscale).max(right.dscale).clamp(0, DISPLAY_SCALE_MAX)
}

/// A finite number with borrowed digits.
#[derive(Clone, Copy)]
struct Operand<'a> {
    negative: bool,
    weight: i32,
    dscale: i32,
    digits: &'a [u16],
}

impl Numeric {
    fn operand(&self) -> Operand<'_> {
        Operand {
            negative: self.sign == Sign::Negative,
            weight: i32::from(self.weight),
            dscale: i32::from(self.dscale),
            digits: &self.digits,
        }
    }
}

impl<'a> Operand<'a> {
    /// Borrows the digits of a number without leading zeros.
    fn new(var: &'a Var) -> Self {
        let zeros = var.digits.iter().take_while(|digit| **digit == 0).count();
        Self {
            negative: var.negative,
            weight: var.weight - zeros as i32,
            dscale: var.dscale,
            digits: &var.digits[zeros..],
        }
    }

    fn to_var(self, dscale: i32) -> Var {
        Var { negative: self.negative, weight: self.weight, dscale, digits: self.digits.to_vec() }
    }

    /// Returns the power of 10000 of the last digit.
    fn lowest(self) -> i32 {
        self.weight + 1 - self.digits.len() as i32
    }

    fn add(self, other: Self) -> Var {
        let dscale = self.dscale.max(other.dscale);
        if self.digits.is_empty() {
            return other.to_var(dscale);
        }
        if other.digits.is_empty() {
            return self.to_var(dscale);
        }
        let (larger, smaller) =
            match compare_magnitude((self.weight, self.digits), (other.weight, other.digits)) {
                Ordering::Less => (other, self),
                Ordering::Equal | Ordering::Greater => (self, other),
            };
        // One more digit in front, for a carry.
        let weight = larger.weight + 1;
        let low = larger.lowest().min(smaller.lowest());
        let mut digits = vec![0u16; (weight - low + 1) as usize];
        digits[1..=larger.digits.len()].copy_from_slice(larger.digits);
        let end = (weight - smaller.lowest() + 1) as usize;
        if self.negative == other.negative {
            add_digits(&mut digits[..end], smaller.digits);
        } else {
            subtract_digits(&mut digits[..end], smaller.digits);
        }
        let mut sum = Var { negative: larger.negative, weight, dscale, digits };
        sum.strip();
        sum
    }

    /// Returns the product with `scale` decimal places. Like PostgreSQL's `mul_var`, computes two more digits
    /// before rounding.
    fn mul_to(self, other: Self, scale: i32) -> Var {
        let weight = self.weight + other.weight + 1;
        let keep = weight + 3 + (scale + DIGIT_WIDTH - 1) / DIGIT_WIDTH;
        let digits = product(self.digits, other.digits, keep.max(0) as usize);
        let mut product =
            Var { negative: self.negative != other.negative, weight, dscale: scale, digits };
        product.round(scale);
        product.strip();
        product
    }

    /// Returns the exact product.
    fn mul(self, other: Self) -> Var {
        let digits = product(self.digits, other.digits, usize::MAX);
        let weight = self.weight + other.weight + 1;
        let dscale = self.dscale + other.dscale;
        Var { negative: self.negative != other.negative, weight, dscale, digits }
    }

    /// Returns the quotient with `scale` decimal places, rounded or truncated. `other` must not be zero.
    fn div(self, other: Self, scale: i32, round: bool) -> Var {
        assert!(!other.digits.is_empty(), "callers check for zero");
        if self.digits.is_empty() {
            return Var { dscale: scale.max(0), ..Var::default() };
        }
        let weight = self.weight - other.weight;
        // The digits up to the scale, and one more for rounding.
        let wanted = (weight + 1 + (scale + DIGIT_WIDTH - 1).div_euclid(DIGIT_WIDTH)).max(1) + 1;
        let digits = quotient(self.digits, other.digits, wanted as usize);
        let negative = self.negative != other.negative;
        let mut quotient = Var { negative, weight, dscale: scale.max(0), digits };
        if round {
            quotient.round(scale)
        } else {
            quotient.trunc(scale)
        }
        quotient
    }
}

/// Adds `part` to `digits`. Their last digits have the same weight. `digits` must be long enough for the
/// carry.
fn add_digits(digits: &mut [u16], part: &[u16]) {
    let mut carry = 0;
    let mut part = part.iter().rev();
    for digit in digits.iter_mut().rev() {
        let more = match part.next() {
            Some(more) => *more,
            None if carry == 0 => return,
            None => 0,
        };
        let sum = *digit + more + carry;
        carry = u16::from(BASE as u16 <= sum);
        *digit = sum - carry * BASE as u16;
    }
}

/// Subtracts `part` from `digits`. Their last digits have the same weight. The result must not be negative.
fn subtract_digits(digits: &mut [u16], part: &[u16]) {
    let mut borrow = 0;
    let mut part = part.iter().rev();
    for digit in digits.iter_mut().rev() {
        let less = match part.next() {
            Some(less) => *less + borrow,
            None if borrow == 0 => return,
            None => borrow,
        };
        borrow = u16::from(*digit < less);
        *digit = *digit + borrow * BASE as u16 - less;
    }
}

impl Var {
    pub(super) fn add(&self, other: &Self) -> Self {
        Operand::new(self).add(Operand::new(other))
    }

    pub(super) fn sub(&self, other: &Self) -> Self {
        let other = Operand::new(other);
        Operand::new(self).add(Operand { negative: !other.negative, ..other })
    }

    pub(super) fn mul(&self, other: &Self) -> Self {
        Operand::new(self).mul(Operand::new(other))
    }

    /// Returns the product rounded to `scale` decimal places; see [`Operand::mul_to`].
    pub(super) fn mul_to(&self, other: &Self, scale: i32) -> Self {
        Operand::new(self).mul_to(Operand::new(other), scale)
    }

    /// Returns the quotient with `scale` decimal places, rounded or truncated. `other` must not be zero.
    pub(super) fn div(&self, other: &Self, scale: i32, round: bool) -> Self {
        Operand::new(self).div(Operand::new(other), scale, round)
    }

    /// Rounds to `scale` decimal places, and a half away from zero.
    pub(super) fn round(&mut self, scale: i32) {
        self.dscale = scale.max(0);
        let decimals = (self.weight + 1) * DIGIT_WIDTH + scale;
        if decimals < 0 {
            self.digits.clear();
            return self.strip();
        }
        let groups = ((decimals + DIGIT_WIDTH - 1) / DIGIT_WIDTH) as usize;
        let partial = (decimals % DIGIT_WIDTH) as usize;
        let cut = groups < self.digits.len() || (groups == self.digits.len() && 0 < partial);
        if !cut {
            return;
        }
        let half = partial == 0 && 5_000 <= self.digits[groups];
        self.digits.truncate(groups);
        if half {
            self.carry_into(groups);
        }
        if let (1.., Some(last)) = (partial, self.digits.last_mut()) {
            let unit = TENS[DIGIT_WIDTH as usize - partial];
            let extra = *last % unit;
            *last -= extra;
            if unit / 2 <= extra {
                *last += unit;
            }
            if BASE as u16 <= *last {
                *last -= BASE as u16;
                self.carry_into(groups - 1);
            }
        }
    }

    /// Adds one to the digit before position `end`.
    fn carry_into(&mut self, end: usize) {
        for digit in self.digits[..end].iter_mut().rev() {
            *digit += 1;
            if u32::from(*digit) < BASE {
                return;
            }
            *digit = 0;
        }
        self.digits.insert(0, 1);
        self.weight += 1;
    }

    /// Truncates after `scale` decimal places.
    pub(super) fn trunc(&mut self, scale: i32) {
        self.dscale = scale.max(0);
        let decimals = (self.weight + 1) * DIGIT_WIDTH + scale;
        if decimals <= 0 {
            self.digits.clear();
            return self.strip();
        }
        let groups = ((decimals + DIGIT_WIDTH - 1) / DIGIT_WIDTH) as usize;
        let partial = (decimals % DIGIT_WIDTH) as usize;
        if groups <= self.digits.len() {
            self.digits.truncate(groups);
            if let (1.., Some(last)) = (partial, self.digits.last_mut()) {
                *last -= *last % TENS[DIGIT_WIDTH as usize - partial];
            }
        }
    }
}
