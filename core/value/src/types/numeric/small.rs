//! Numerics of up to 18 decimal digits. They need no allocation, and vectors store them as scaled integers.

use std::sync::Arc;

use super::value::{Numeric, Sign};

const INLINE_DIGITS: usize = 7;

/// The digits of a numeric, in base 10000.
#[derive(Clone)]
pub(super) enum Digits {
    Inline(u8, [u16; INLINE_DIGITS]),
    Shared(Arc<Vec<u16>>),
}

impl Digits {
    pub(super) fn new(digits: &[u16]) -> Self {
        if INLINE_DIGITS < digits.len() {
            return Self::Shared(Arc::new(digits.to_vec()));
        }
        Self::Inline(
            digits.len() as u8,
            std::array::from_fn(|at| digits.get(at).copied().unwrap_or(0)),
        )
    }
}

impl std::ops::Deref for Digits {
    type Target = [u16];

    fn deref(&self) -> &[u16] {
        match self {
            Self::Inline(len, digits) => &digits[..usize::from(*len)],
            Self::Shared(digits) => digits,
        }
    }
}

impl Numeric {
    /// The largest scale of a numeric that is stored as a word.
    pub(crate) const WORD_SCALE_MAX: u8 = 18;

    /// Returns `word` divided by ten to the power of `scale`, with this display scale.
    pub(crate) fn from_word(word: i64, scale: u8) -> Self {
        let all = word.unsigned_abs();
        let (mut high, low) = match scale % 4 {
            0 => (all / 10_000, all % 10_000),
            1 => (all / 10, all % 10 * 1_000),
            2 => (all / 100, all % 100 * 100),
            _ => (all / 1_000, all % 1_000 * 10),
        };
        let mut digits = [low as u16; INLINE_DIGITS];
        let mut start = INLINE_DIGITS - 1;
        while 0 < high {
            start -= 1;
            digits[start] = (high % 10_000) as u16;
            high /= 10_000;
        }
        let digits = &digits[start..];
        let weight =
            if word == 0 { 0 } else { digits.len() as i16 - 1 - i16::from(scale.div_ceil(4)) };
        let len = digits.iter().rposition(|digit| *digit != 0).map_or(0, |last| last + 1);
        Self {
            sign: if word < 0 { Sign::Negative } else { Sign::Positive },
            weight,
            dscale: scale.into(),
            digits: Digits::new(&digits[..len]),
        }
    }

    /// Returns the value times ten to the power of its display scale, if that is an `i64`.
    pub(crate) fn to_word(&self) -> Option<i64> {
        Self::word_of(self.is_negative(), self.weight, self.dscale, self.digits.iter().copied())
            .filter(|_| self.is_finite())
    }

    /// Like [`Self::to_word`], for the parts of a finite value.
    #[inline]
    pub(crate) fn word_of(
        is_negative: bool,
        weight: i16,
        scale: u16,
        digits: impl Iterator<Item = u16>,
    ) -> Option<i64> {
        if u16::from(Self::WORD_SCALE_MAX) < scale {
            return None;
        }
        // The decimal places that remain to be filled.
        let mut word = 0u64;
        let mut places = 4 * (i32::from(weight) + 1) + i32::from(scale);
        for digit in digits {
            let (factor, part) = match places {
                4.. => (10_000, digit),
                3 if digit % 10 == 0 => (1_000, digit / 10),
                2 if digit % 100 == 0 => (100, digit / 100),
                1 if digit % 1_000 == 0 => (10, digit / 1_000),
                _ => return None,
            };
            word = word.checked_mul(factor)?.checked_add(part.into())?;
            places -= 4;
        }
        if 0 < places && word != 0 {
            word = word.checked_mul(10u64.checked_pow(places as u32)?)?;
        }
        if is_negative { 0i64.checked_sub_unsigned(word) } else { word.try_into().ok() }
    }

    /// Parses a short decimal without an exponent that fits `numeric(precision, scale)` without rounding.
    pub(crate) fn parse_small(text: &str, typmod: Option<(u32, i32)>) -> Option<Self> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let mut word = 0i64;
        let mut point = None;
        if !(1..=18).contains(&unsigned.len()) {
            return None;
        }
        for (at, byte) in unsigned.bytes().enumerate() {
            match byte {
                b'0'..=b'9' => word = word * 10 + i64::from(byte - b'0'),
                b'.' if point.is_none() && 0 < at => point = Some(at),
                _ => return None,
            }
        }
        let mut places = point.map_or(0, |at| unsigned.len() - at - 1) as u8;
        if let Some((precision, scale)) = typmod {
            let scale = u8::try_from(scale).ok()?;
            word = word.checked_mul(10i64.checked_pow(scale.checked_sub(places)?.into())?)?;
            places = scale;
            if word.checked_ilog10().is_some_and(|log| precision <= log) {
                return None;
            }
        }
        Some(Self::from_word(if unsigned.len() < text.len() { -word } else { word }, places))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn words_agree_with_the_general_form(word: i64, shift in 0..64u32, scale in 0..=18u8) {
            let word: i64 = word >> shift;
            let general = Numeric::from_scaled(word.into(), scale.into());
            let text = general.to_string();
            assert_eq!(general.to_word(), Some(word));
            assert_eq!(Numeric::from_word(word, scale), general);
            assert_eq!(Numeric::from_word(word, scale).to_string(), text);
            if let Some(parsed) = Numeric::parse_small(&text, Some((9, 3))) {
                assert_eq!(parsed.to_string(), general.fit(9, 3).unwrap().to_string());
            }
        }
    }
}
