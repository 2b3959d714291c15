//! The shortest decimal that represents a floating point number, as PostgreSQL chooses it.
//!
//! Rust's `{:e}` returns the shortest decimal that converts back to the number. It is nearly always the same
//! as PostgreSQL's. They differ in two cases, which this module detects by exact arithmetic:
//!
//! * A decimal exactly between two numbers converts to the even one. Rust uses such a decimal, PostgreSQL
//!   does not: `1e23` is `9.999999999999999e+22`.
//! * If two decimals are equally close to the number, Rust uses the larger one and PostgreSQL the even one:
//!   1125899906842624.25 is `1.1258999068426242e+15`.
//!
//! # Source
//!
//! Ulf Adams, "Ryū: fast float-to-string conversion", PLDI 2018. PostgreSQL 15 uses it without accepting the
//! bounds.

/// This many digits identify every double.
const DIGITS_MAX: usize = 17;

/// Returns the shortest decimal in the form of `{:e}`.
pub(super) fn of_f64(value: f64) -> String {
    let bits = value.to_bits();
    let text = format!("{value:e}");
    let exact = Exact::new(bits & ((1 << 52) - 1), (bits >> 52 & 0x7ff) as i32, 52);
    let rounded = |places: usize| format!("{value:.places$e}");
    exact.choose(text, rounded, |text| text.parse() == Ok(value))
}

/// Returns the shortest decimal in the form of `{:e}`.
pub(super) fn of_f32(value: f32) -> String {
    let bits = value.to_bits();
    let text = format!("{value:e}");
    let exact = Exact::new(u64::from(bits & ((1 << 23) - 1)), (bits >> 23 & 0xff) as i32, 23);
    let rounded = |places: usize| format!("{value:.places$e}");
    exact.choose(text, rounded, |text| text.parse() == Ok(value))
}

/// The absolute value of a finite number: `mantissa * 2^exponent`.
#[derive(Clone, Copy)]
struct Exact {
    mantissa: u64,
    exponent: i32,
}

impl Exact {
    /// Creates it from the exponent and fraction of a number. The fraction has `bits` bits.
    fn new(fraction: u64, field: i32, bits: i32) -> Self {
        // The exponent is biased by 1,023 in a double and by 127 in a float.
        let bias = if bits == 52 { 1_023 } else { 127 };
        match field {
            0 => Self { mantissa: fraction, exponent: 1 - bias - bits },
            _ => Self { mantissa: fraction | 1 << bits, exponent: field - bias - bits },
        }
    }

    /// Returns PostgreSQL's decimal for this number. `shortest` is Rust's. `rounded` rounds the number to so
    /// many digits after the decimal point, and a half to even.
    fn choose(
        self,
        shortest: String,
        rounded: impl Fn(usize) -> String,
        reads_back: impl Fn(&str) -> bool,
    ) -> String {
        if !self.is_in_doubt(&shortest) {
            return shortest;
        }
        let places = places(&shortest);
        // Just below a power of two, numbers are closer together, so the even decimal may represent another
        // number.
        let as_short = [rounded(places), shortest.clone()];
        let longer = (places + 1..DIGITS_MAX).map(rounded);
        let mut all = as_short.into_iter().chain(longer);
        all.find(|text| reads_back(text) && !self.is_border(text)).unwrap_or(shortest)
    }

    /// Whether PostgreSQL's decimal may differ from Rust's.
    fn is_in_doubt(self, text: &str) -> bool {
        let (digits, power) = decimal(text);
        let is_half_a_digit_away =
            |doubled: u64| is_same(doubled, power, self.mantissa, self.exponent + 1);
        self.is_border(text)
            || is_half_a_digit_away(2 * digits + 1)
            || is_half_a_digit_away((2 * digits).saturating_sub(1))
    }

    /// Whether a decimal is exactly between this number and one of its neighbours. This assumes that both are
    /// equally far away. The lower neighbour of a power of two is closer, but no shortest decimal is exactly
    /// between those two.
    fn is_border(self, text: &str) -> bool {
        let (digits, power) = decimal(text);
        let between = |mantissa: u64| is_same(digits, power, mantissa, self.exponent - 1);
        between(2 * self.mantissa + 1) || between((2 * self.mantissa).saturating_sub(1))
    }
}

/// Returns the number of digits after the decimal point.
fn places(scientific: &str) -> usize {
    let mantissa = scientific.split('e').next().unwrap_or_default();
    mantissa.split_once('.').map_or(0, |(_, places)| places.len())
}

/// Converts `-1.25e3` to (125, 1), which means 125 * 10^1.
fn decimal(scientific: &str) -> (u64, i32) {
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((scientific, "0"));
    let digits = mantissa.bytes().filter(u8::is_ascii_digit);
    let digits = digits.fold(0, |number, digit| number * 10 + u64::from(digit - b'0'));
    (digits, exponent.parse().unwrap_or(0) - places(scientific) as i32)
}

/// Whether `left * 10^ten == right * 2^two`.
fn is_same(left: u64, ten: i32, right: u64, two: i32) -> bool {
    // Each factor 5 of the power of ten is a factor of the number on the other side, which has at most 27 of
    // them.
    let fives = ten.unsigned_abs();
    if left == 0 || right == 0 || 27 < fives {
        return false;
    }
    let mut left = u128::from(left);
    let mut right = u128::from(right);
    *(if ten < 0 { &mut right } else { &mut left }) *= 5u128.pow(fives);
    let left_twos = left.trailing_zeros();
    let right_twos = right.trailing_zeros();
    left >> left_twos == right >> right_twos && left_twos as i32 + ten == right_twos as i32 + two
}
