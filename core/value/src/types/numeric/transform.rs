//! Multiplies long digit sequences by a number-theoretic transform.
//!
//! Both factors become polynomials with coefficients below 10^6. Their transforms modulo the prime 2^64 -
//! 2^32 + 1 are multiplied point by point and transformed back. All steps are exact integer operations, so
//! the result does not depend on the machine.
//!
//! # Invariants
//!
//! * A coefficient of the product is less than the prime. It is a sum of at most 2^15 products below 10^12.
//!
//! # Source
//!
//! Pollard, The Fast Fourier Transform in a Finite Field, Mathematics of Computation 25 (1971).

/// The modulus. 2^64 is congruent to `EPSILON`, which makes the reduction cheap.
const PRIME: u64 = 0xffff_ffff_0000_0001;
const EPSILON: u64 = 0xffff_ffff;
/// A generator of the multiplicative group.
const GENERATOR: u64 = 7;
/// The base of the coefficients. Three digits of base 10000 are two coefficients.
const COEFFICIENT: u64 = 1_000_000;

/// Number of steps (points times levels) for one unit of work.
const STEPS_PER_UNIT: usize = 40;

fn points(digits: usize) -> usize {
    (digits.div_ceil(3) * 2).next_power_of_two().max(2)
}

/// Returns the units of work for a product with this number of digits.
pub(super) fn cost(digits: usize) -> usize {
    let points = points(digits);
    // Three transforms. Each level has half as many steps as there are points.
    points * points.ilog2() as usize * 3 / 2 / STEPS_PER_UNIT
}

/// Returns all `left.len() + right.len()` digits of the product in base 10000, most significant first.
pub(super) fn multiply(left: &[u16], right: &[u16]) -> Vec<u16> {
    let len = left.len() + right.len();
    let size = points(len);
    let twiddles = twiddles(size);
    let mut spectrum = coefficients(left, size);
    forward(&mut spectrum, &twiddles);
    if left == right {
        spectrum.iter_mut().for_each(|value| *value = mul(*value, *value));
    } else {
        let mut other = coefficients(right, size);
        forward(&mut other, &twiddles);
        spectrum.iter_mut().zip(&other).for_each(|(value, factor)| *value = mul(*value, *factor));
    }
    backward(&mut spectrum, &twiddles);
    digits(&spectrum, len)
}

/// Converts digits to coefficients, least significant first. Zeros are appended up to `size`.
fn coefficients(digits: &[u16], size: usize) -> Vec<u64> {
    let mut out = Vec::with_capacity(size);
    for three in digits.rchunks(3) {
        let value = three.iter().fold(0, |value, digit| value * 10_000 + u64::from(*digit));
        out.extend([value % COEFFICIENT, value / COEFFICIENT]);
    }
    out.resize(size, 0);
    out
}

/// Converts the coefficients of a product to `len` digits. `backward` has multiplied the coefficients by
/// their number, which is corrected here.
fn digits(product: &[u64], len: usize) -> Vec<u16> {
    let scale = power(product.len() as u64, PRIME - 2);
    let mut out = vec![0u16; len];
    let mut carry = 0;
    for (three, pair) in out.rchunks_mut(3).zip(product.as_chunks::<2>().0) {
        let low = mul(pair[0], scale) % PRIME + carry;
        let high = mul(pair[1], scale) % PRIME + low / COEFFICIENT;
        carry = high / COEFFICIENT;
        let mut value = high % COEFFICIENT * COEFFICIENT + low % COEFFICIENT;
        for digit in three.iter_mut().rev() {
            *digit = (value % 10_000) as u16;
            value /= 10_000;
        }
    }
    out
}

/// Returns the roots of unity for each level of the transform, beginning with the level that has the largest
/// step.
fn twiddles(size: usize) -> Vec<Vec<u64>> {
    let root = power(GENERATOR, (PRIME - 1) / size as u64);
    let mut level = Vec::with_capacity(size / 2);
    let mut value = 1;
    for _ in 0..size / 2 {
        level.push(value);
        value = mul(value, root);
    }
    let mut levels = vec![level];
    while let Some(last) = levels.last().filter(|last| 1 < last.len()) {
        let next = last.iter().step_by(2).copied().collect();
        levels.push(next);
    }
    levels
}

/// Transforms the values in place. The resulting points are in bit-reversed order.
fn forward(values: &mut [u64], twiddles: &[Vec<u64>]) {
    for roots in twiddles {
        for block in values.chunks_exact_mut(roots.len() * 2) {
            let (low, high) = block.split_at_mut(roots.len());
            for ((low, high), root) in low.iter_mut().zip(high).zip(roots) {
                let left = *low;
                let right = *high;
                *low = add(left, right);
                *high = mul(sub(left, right), *root);
            }
        }
    }
}

/// Reverses `forward`. The values are multiplied by the number of points.
fn backward(values: &mut [u64], twiddles: &[Vec<u64>]) {
    for roots in twiddles.iter().rev() {
        for block in values.chunks_exact_mut(roots.len() * 2) {
            let (low, high) = block.split_at_mut(roots.len());
            for ((low, high), root) in low.iter_mut().zip(high).zip(roots) {
                let left = *low;
                let right = mul(*high, *root);
                *low = add(left, right);
                *high = sub(left, right);
            }
        }
    }
    // Because the roots are those of `forward`, all values except the first are in reverse order.
    values[1..].reverse();
}

/// Adds two residues, which can be any values of 64 bits. The second correction is only needed if neither is
/// less than the prime.
fn add(left: u64, right: u64) -> u64 {
    let (sum, carried) = left.overflowing_add(right);
    let (sum, carried) = sum.overflowing_add(u64::from(carried) * EPSILON);
    if carried { sum.wrapping_add(EPSILON) } else { sum }
}

fn sub(left: u64, right: u64) -> u64 {
    let (difference, borrowed) = left.overflowing_sub(right);
    let (difference, borrowed) = difference.overflowing_sub(u64::from(borrowed) * EPSILON);
    if borrowed { difference.wrapping_sub(EPSILON) } else { difference }
}

fn mul(left: u64, right: u64) -> u64 {
    let product = u128::from(left) * u128::from(right);
    let low = product as u64;
    let high = (product >> 64) as u64;
    // 2^64 is congruent to 2^32 - 1, and 2^96 to -1. Neither correction can overflow again.
    let (rest, borrowed) = low.overflowing_sub(high >> 32);
    let rest = rest.wrapping_sub(u64::from(borrowed) * EPSILON);
    let (sum, carried) = rest.overflowing_add((high & EPSILON) * EPSILON);
    sum.wrapping_add(u64::from(carried) * EPSILON)
}

fn power(mut base: u64, mut exponent: u64) -> u64 {
    let mut result = 1;
    while 0 < exponent {
        if exponent & 1 == 1 {
            result = mul(result, base);
        }
        base = mul(base, base);
        exponent >>= 1;
    }
    result
}
