//! Quotients and square roots of digit sequences, exact to the last digit.
//!
//! Short ones are computed by long division. For long ones, Newton's iteration returns an approximation with
//! guard digits, which costs a few products. If the guard digits do not determine the result, one more
//! product does.
//!
//! # Source
//!
//! Knuth, The Art of Computer Programming, 4.3.1 D; Brent and Zimmermann, Modern Computer Arithmetic, 4.2.

use super::product::ALLOCATION_UNITS;
use super::transform;
use super::value::{BASE, DIGIT_WIDTH, Numeric, Var, compare_magnitude};
use shardforge_base::work;

/// Minimum number of digits for Newton's iteration.
const LONG_DIGITS: usize = 256;
/// Cost of Newton's iteration, in products of the quotient's length.
const PRODUCTS: usize = 5;
/// The base for long division: two digits of base 10000.
const WIDE: i64 = 100_000_000;
/// Number of steps in long division after which carries are processed. Each step adds at most 10^16 to a
/// limb.
const CARRY_STEPS: usize = 256;
/// Number of products of two limbs for one unit of work.
const STEPS_PER_UNIT: usize = 200;

/// Returns the first `wanted` digits of `left / right`. Both are read as fractions below one, with the
/// decimal point before their first digit. The first digit of the result may be zero. `right` must not begin
/// with a zero.
pub(super) fn quotient(left: &[u16], right: &[u16], wanted: usize) -> Vec<u16> {
    // Further digits of the dividend do not affect the result.
    let len = right.len() + wanted - 1;
    let left = &left[..left.len().min(len)];
    // For short divisors, each digit has a higher cost.
    let cost = wanted * right.len().max(40) / 4 / STEPS_PER_UNIT;
    if LONG_DIGITS < right.len().min(wanted) && transform::cost(wanted * 2) * PRODUCTS < cost {
        return long_quotient(left, right, wanted);
    }
    work::charge(ALLOCATION_UNITS + cost as u64);
    let dividend = limbs(left, len - left.len());
    let divisor = limbs(right, 0);
    let limbs = match divisor[..] {
        [divisor] => short_division(dividend, u64::from(divisor)),
        _ => long_division(dividend, &divisor), // several limbs
    };
    let mut digits = vec![0u16; wanted];
    for (pair, limb) in digits.rchunks_mut(2).zip(limbs.iter().rev()) {
        let mut rest = *limb as u32;
        for digit in pair.iter_mut().rev() {
            *digit = (rest % BASE) as u16;
            rest /= BASE;
        }
    }
    digits
}

/// Converts digits, followed by `zeros` more zeros, to an integer in base 10^8.
fn limbs(digits: &[u16], zeros: usize) -> Vec<u32> {
    let len = digits.len() + zeros;
    // If the number of digits is odd, the first limb contains only one.
    let (first, rest) = digits.split_at((len % 2).min(digits.len()));
    let mut out: Vec<u32> = first.iter().map(|digit| u32::from(*digit)).collect();
    let digit = |pair: &[u16], at| pair.get(at).map_or(0, |digit| u32::from(*digit));
    out.extend(rest.chunks(2).map(|pair| digit(pair, 0) * BASE + digit(pair, 1)));
    out.resize(len.div_ceil(2), 0);
    out
}

fn short_division(dividend: Vec<u32>, divisor: u64) -> Vec<i64> {
    let mut rest = 0;
    let divide = |limb| {
        let value = rest * WIDE as u64 + u64::from(limb);
        rest = value % divisor;
        (value / divisor) as i64
    };
    dividend.into_iter().map(divide).collect()
}

/// Returns the integer quotient. The divisor has several limbs and does not begin with a zero.
///
/// Each limb of the quotient is estimated in floating point, and may be too large or too small by one. The
/// rest of the dividend remains exact, so the next limb compensates for the error, and the remainder corrects
/// the last limb. Carries are only processed every few hundred steps, because a limb of the dividend can hold
/// the products of that many steps.
fn long_division(dividend: Vec<u32>, divisor: &[u32]) -> Vec<i64> {
    let mut rest: Vec<i64> = dividend.into_iter().map(i64::from).collect();
    let last = rest.len() - divisor.len();
    let mut quotient = vec![0i64; last + 1];
    let limb = |at: usize| divisor.get(at).map_or(0.0, |limb| f64::from(*limb));
    let divisor_head = (limb(0) * 1e8 + limb(1)) * 1e8 + limb(2);

    // Estimate each limb from the three leading limbs of the rest, and subtract that multiple of the divisor.
    for at in 0..=last {
        let window = &mut rest[at..at + divisor.len()];
        if at % CARRY_STEPS == CARRY_STEPS - 1 {
            carry(window);
        }
        let limb = |at: usize| window.get(at).map_or(0.0, |limb| *limb as f64);
        let guess = ((limb(0) * 1e8 + limb(1)) * 1e8 + limb(2)) / divisor_head;
        quotient[at] = guess.floor() as i64;
        subtract_times(window, divisor, quotient[at]);
        if at < last {
            rest[at + 1] += rest[at] * WIDE;
        }
    }

    // Correct the last limb: raise the remainder until it is not negative.
    let rest = &mut rest[last..];
    carry(rest);
    while rest[0] < 0 {
        quotient[last] -= 1;
        subtract_times(rest, divisor, -1);
        carry(rest);
    }

    // Subtract the divisor until the remainder is negative, and then take back the last step in the quotient.
    while 0 <= rest[0] {
        quotient[last] += 1;
        subtract_times(rest, divisor, 1);
        carry(rest);
    }
    quotient[last] -= 1;
    carry(&mut quotient);
    quotient
}

/// Subtracts `divisor * factor` from `window`, without carries.
fn subtract_times(window: &mut [i64], divisor: &[u32], factor: i64) {
    let size = factor.unsigned_abs() as u32;
    for (limb, part) in window.iter_mut().zip(divisor) {
        let product = (u64::from(size) * u64::from(*part)) as i64;
        // Neither can overflow because of CARRY_STEPS.
        *limb = if factor < 0 { limb.wrapping_add(product) } else { limb.wrapping_sub(product) };
    }
}

/// Processes carries, so that all limbs except the first are in `0..10^8`. The first has the sign of the
/// number.
fn carry(limbs: &mut [i64]) {
    for at in (1..limbs.len()).rev() {
        limbs[at - 1] += limbs[at].div_euclid(WIDE);
        limbs[at] = limbs[at].rem_euclid(WIDE);
    }
}

/// Returns a fraction below one with these digits.
fn fraction(digits: &[u16]) -> Var {
    Var {
        negative: false,
        weight: -1,
        dscale: digits.len() as i32 * DIGIT_WIDTH,
        digits: digits.to_vec(),
    }
}

fn long_quotient(left: &[u16], right: &[u16], wanted: usize) -> Vec<u16> {
    // One digit of the quotient is before the decimal point. Two more after the last are guard digits.
    let places = (wanted as i32 - 1) * DIGIT_WIDTH;
    let work = places + 2 * DIGIT_WIDTH;
    let dividend = fraction(left);
    let divisor = fraction(right);
    let inverse = divisor.inverse(work + 8);
    let mut quotient = dividend.cut(work + 8).mul_to(&inverse, work + DIGIT_WIDTH);
    let guards = quotient.digit(-(wanted as i32)) * BASE + quotient.digit(-1 - wanted as i32);
    if (1..BASE * BASE - 1).contains(&guards) {
        quotient.trunc(places);
    } else {
        // The result is nearly a multiple of the last place. It is the nearest multiple, unless that is too
        // large.
        quotient.round(places);
        let rest = dividend.sub(&quotient.mul(&divisor));
        if rest.negative {
            quotient = quotient.sub(&Var::unit(places));
        }
    }
    (0..wanted).map(|at| quotient.digit(-(at as i32)) as u16).collect()
}

impl Var {
    /// Returns the digit with this power of 10000.
    pub(super) fn digit(&self, power: i32) -> u32 {
        let at = usize::try_from(self.weight - power).ok();
        at.and_then(|at| self.digits.get(at)).map_or(0, |digit| u32::from(*digit))
    }

    /// Returns `10^-places`.
    pub(super) fn unit(places: i32) -> Self {
        let weight = (-places).div_euclid(DIGIT_WIDTH);
        let digit = 10u16.pow((-places).rem_euclid(DIGIT_WIDTH).unsigned_abs());
        Self { negative: false, weight, dscale: places.max(0), digits: vec![digit] }
    }

    /// Truncates the number after at least `places` decimal places.
    fn cut(&self, places: i32) -> Self {
        let groups = self.weight + 1 + (places + DIGIT_WIDTH - 1) / DIGIT_WIDTH;
        let len = self.digits.len().min(groups.max(0) as usize);
        Self { digits: self.digits[..len].to_vec(), ..*self }
    }

    /// Returns one divided by this number, which is in `0.0001..1`. The error is below `10^-places`.
    fn inverse(&self, places: i32) -> Self {
        if places <= 8 {
            return from_f64(1.0 / self.head());
        }
        // The error of each step is below the square of the previous one.
        let rough = self.inverse(places / 2 + 2);
        let work = places + 3 * DIGIT_WIDTH;
        let rest = Self::unit(0).sub(&self.cut(work).mul_to(&rough, work));
        rough.add(&rough.mul_to(&rest, places + DIGIT_WIDTH))
    }

    /// Returns one divided by the square root of this number, which is in `0.00000001..1`. The error is below
    /// `10^-places`.
    fn inverse_root(&self, places: i32) -> Self {
        if places <= 8 {
            return from_f64(1.0 / self.head().sqrt());
        }
        let rough = self.inverse_root(places / 2 + 2);
        let work = places + 4 * DIGIT_WIDTH;
        let square = rough.mul_to(&rough, work);
        let rest = Self::unit(0).sub(&self.cut(work).mul_to(&square, work));
        let half = rough.mul_to(&rest, work).mul_to(&Numeric::from_scaled(5, 1).var(), work);
        rough.add(&half)
    }

    /// Converts the first digits of a fraction to a double.
    fn head(&self) -> f64 {
        let digits = (1..=5).rev().map(|at| f64::from(self.digit(-at)));
        digits.fold(0.0, |value, digit| (value + digit) / f64::from(BASE))
    }

    /// Returns the square root of a number that is not negative. Rounds to `scale` decimal places, and a half
    /// away from zero. A negative scale rounds digits before the decimal point.
    pub(super) fn sqrt(&self, scale: i32) -> Self {
        let mut square = self.clone();
        square.strip();
        if square.digits.is_empty() {
            return Self { dscale: scale.max(0), ..Self::default() };
        }
        // As a fraction between 10^-8 and one.
        let shift = (square.weight + 2).div_euclid(2);
        square.weight -= shift * 2;
        let places = scale + shift * DIGIT_WIDTH;
        let mut root = if places < 0 {
            Self::default() // less than half a unit of the last place
        } else {
            square.root_of_fraction(places)
        };
        root.weight += shift;
        root.round(scale);
        root.strip();
        root
    }

    /// Returns the square root of a number in `0.00000001..1` with one more place than `places`. The result
    /// rounds in the same way as the exact root.
    fn root_of_fraction(&self, places: i32) -> Self {
        let work = places + 12;
        let inverse = self.inverse_root(work);
        let mut root = self.cut(work + 8).mul_to(&inverse, work);
        let mut floor = root.clone();
        floor.trunc(places);
        let mut half = Self::unit(places + 1);
        half.digits[0] *= 5;
        let middle = floor.add(&half);
        let distance = root.sub(&middle);
        if Self::unit(places + 6).is_larger(&distance) {
            // The approximation is too close to the middle between two results. The square of the middle
            // decides.
            let above = middle.mul(&middle).is_larger(self);
            root = if above { floor } else { middle };
        }
        root
    }

    /// Whether the absolute value is larger than that of `other`.
    fn is_larger(&self, other: &Self) -> bool {
        let mut left = self.clone();
        let mut right = other.clone();
        left.strip();
        right.strip();
        if left.digits.is_empty() || right.digits.is_empty() {
            return !left.digits.is_empty();
        }
        compare_magnitude((left.weight, &left.digits), (right.weight, &right.digits)).is_gt()
    }
}

/// Converts a double of at most 10^4, with eight decimal places.
fn from_f64(value: f64) -> Var {
    Numeric::from_scaled((value * 1e8).round_ties_even() as i128, 8).var()
}
