//! Multiplies digit sequences, with the same digits as PostgreSQL's results.
//!
//! Digits have base 10000, most significant first. If only the first digits of a product are needed,
//! PostgreSQL omits every pair of digits whose product begins after them. The last digits of its results
//! depend on this, so the same pairs are omitted here. Short factors are multiplied by columns in base 10^8,
//! long ones by a transform.
//!
//! # Source
//!
//! PostgreSQL 15, `mul_var` in `numeric.c`: which pairs are omitted.

use super::transform;
use super::value::BASE;
use shardforge_base::work;

const WIDE: u64 = 100_000_000;
/// Maximum number of digits of the shorter factor for which a column of products fits into 64 bits.
const COLUMN_DIGITS_MAX: usize = 3_600;
/// Below this number of digit pairs, the conversion to base 10^8 costs more than it saves.
const FEW_PAIRS: usize = 64;
/// Number of products of two numbers below 10^8 for one unit of work.
const PRODUCTS_PER_UNIT: usize = 200;
/// The work of allocating the digits of a result. A logarithm has hundreds of short products and quotients.
pub(super) const ALLOCATION_UNITS: u64 = 3;

/// Returns the first `keep` digits of a product. The whole product has `left.len() + right.len()` digits, of
/// which the first may be zero.
pub(super) fn product(left: &[u16], right: &[u16], keep: usize) -> Vec<u16> {
    // The product of digits i and j ends at digit i + j + 1.
    let used = keep.saturating_sub(1);
    let left = &left[..left.len().min(used)];
    let right = &right[..right.len().min(used)];
    let (short, long) = if left.len() <= right.len() { (left, right) } else { (right, left) };
    let keep = keep.min(short.len() + long.len());
    work::charge(ALLOCATION_UNITS);
    if short.len() * long.len() <= FEW_PAIRS {
        return by_digits(short, long, keep);
    }
    let columns = short.len() * long.len() / 4 / PRODUCTS_PER_UNIT;
    let transforms = transform::cost(short.len() + long.len());
    work::charge(columns.min(transforms) as u64);
    if columns <= transforms && short.len() <= COLUMN_DIGITS_MAX {
        return by_columns(short, long, keep);
    }
    let mut digits = transform::multiply(short, long);
    if keep < digits.len() {
        leave_out(&mut digits, short, long, keep);
    }
    digits
}

fn by_digits(short: &[u16], long: &[u16], keep: usize) -> Vec<u16> {
    let mut sums = vec![0u32; keep];
    for (at, left) in short.iter().enumerate() {
        for (sum, right) in sums.iter_mut().skip(at + 1).zip(long) {
            *sum += u32::from(*left) * u32::from(*right); // at most 8 products below 10^8
        }
    }
    let mut carry = 0;
    let mut digits = vec![0u16; keep];
    for (digit, sum) in digits.iter_mut().zip(&sums).rev() {
        let total = sum + carry;
        *digit = (total % BASE) as u16;
        carry = total / BASE;
    }
    assert_eq!(carry, 0, "a product has at most as many digits as its factors together");
    digits
}

/// Combines pairs of digits into digits of base 10^8. If their number is odd, a zero is appended.
fn pairs(digits: &[u16]) -> Vec<u32> {
    let digit = |pair: &[u16], at| pair.get(at).map_or(0, |digit| u32::from(*digit));
    digits.chunks(2).map(|pair| digit(pair, 0) * BASE + digit(pair, 1)).collect()
}

fn by_columns(short: &[u16], long: &[u16], keep: usize) -> Vec<u16> {
    let short = pairs(short);
    let long = pairs(long);
    // Column n contains products that end at digits 2n + 1 to 2n + 3. All products in the columns before
    // `whole` are needed.
    let columns = short.len() + long.len() - 1;
    let whole = (keep.saturating_sub(2) / 2).min(columns);
    let mut sums = vec![0u64; whole + 1];
    for (at, left) in short.iter().enumerate().take(whole).filter(|(_, left)| **left != 0) {
        for (sum, right) in sums[at..whole].iter_mut().zip(&long) {
            // Cannot overflow because of COLUMN_DIGITS_MAX.
            *sum = sum.wrapping_add(u64::from(*left) * u64::from(*right));
        }
    }
    if whole < columns {
        sums[whole] = partial_column(&short, &long, whole, keep % 2 == 1);
    }
    let mut digits = vec![0u16; sums.len() * 2 + 2];
    let mut carry = 0;
    for (pair, sum) in digits[2..].as_chunks_mut::<2>().0.iter_mut().zip(&sums).rev() {
        let total = sum + carry;
        split(total % WIDE, pair);
        carry = total / WIDE;
    }
    split(carry, &mut digits[..2]);
    digits.truncate(keep);
    digits
}

fn split(value: u64, pair: &mut [u16]) {
    pair[0] = (value / u64::from(BASE)) as u16;
    pair[1] = (value % u64::from(BASE)) as u16;
}

/// Returns the sum of a column that is only partly needed: the products of its high digits and, with `mixed`,
/// those of a high and a low digit.
fn partial_column(short: &[u32], long: &[u32], column: usize, mixed: bool) -> u64 {
    let first = (column + 1).saturating_sub(long.len());
    let mut sum = 0;
    for (at, left) in short.iter().enumerate().take(column + 1).skip(first) {
        let left = u64::from(*left);
        let right = u64::from(long[column - at]);
        let base = u64::from(BASE);
        let high = left / base;
        let low = left % base;
        sum += high * (right / base) * WIDE;
        if mixed {
            sum += (high * (right % base) + low * (right / base)) * base;
        }
    }
    sum
}

/// Truncates an exact product to `keep` digits, and subtracts what the omitted pairs of digits had carried
/// into them.
fn leave_out(digits: &mut Vec<u16>, short: &[u16], long: &[u16], keep: usize) {
    // The carried value is the sum of the columns from `keep` on, minus the digits from there on. It is an
    // integer, so five columns determine it: all others together add less than 10^-11.
    let base = i128::from(BASE);
    let mut left_out = 0;
    for column in keep..keep + 5 {
        let first = column.saturating_sub(long.len());
        let sum: u64 = (first..column.min(short.len()))
            .map(|at| u64::from(short[at]) * u64::from(long[column - 1 - at]))
            .sum();
        let digit = digits.get(column).copied().unwrap_or(0);
        left_out = left_out * base + i128::from(sum) - i128::from(digit);
    }
    let unit = base.pow(5);
    let mut borrow = (left_out + unit / 2).div_euclid(unit);
    digits.truncate(keep);
    for digit in digits.iter_mut().rev() {
        if borrow == 0 {
            return;
        }
        let value = i128::from(*digit) - borrow;
        *digit = value.rem_euclid(base) as u16;
        borrow = -value.div_euclid(base);
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// The definition of the result: columns of products of single digits.
    fn defined(left: &[u16], right: &[u16], keep: usize) -> Vec<u16> {
        let keep = keep.min(left.len() + right.len());
        let mut sums = vec![0u64; keep];
        for (i, left) in left.iter().enumerate() {
            for (j, right) in right.iter().enumerate().filter(|(j, _)| i + j + 1 < keep) {
                sums[i + j + 1] += u64::from(*left) * u64::from(*right);
            }
        }
        let mut carry = 0;
        for sum in sums.iter_mut().rev() {
            *sum += carry;
            (*sum, carry) = (*sum % 10_000, *sum / 10_000);
        }
        sums.iter().map(|digit| *digit as u16).collect()
    }

    fn digits(len: std::ops::Range<usize>) -> impl Strategy<Value = Vec<u16>> {
        let digit = prop_oneof![2 => 0u16..10_000, 1 => Just(9_999), 1 => Just(0)];
        vec(digit, len)
    }

    proptest! {
        #[test]
        fn all_methods_return_the_same_digits(a in digits(1..90), b in digits(1..200), keep in 2usize..300) {
            let (short, long) = if a.len() <= b.len() { (&a, &b) } else { (&b, &a) };
            let expected = defined(short, long, keep);
            prop_assert_eq!(&product(&a, &b, keep), &expected);
            let keep = keep.min(a.len() + b.len());
            prop_assert_eq!(&by_columns(short, long, keep), &expected);
            let mut transformed = transform::multiply(short, long);
            leave_out(&mut transformed, short, long, keep);
            prop_assert_eq!(&transformed, &expected);
        }
    }

    #[test]
    fn long_factors_of_nines_do_not_overflow() {
        let nines = [9_999u16; COLUMN_DIGITS_MAX];
        for keep in [COLUMN_DIGITS_MAX, COLUMN_DIGITS_MAX * 2] {
            let mut transformed = transform::multiply(&nines, &nines);
            leave_out(&mut transformed, &nines, &nines, keep);
            assert!(by_columns(&nines, &nines, keep) == transformed, "{keep} digits");
        }
    }
}
