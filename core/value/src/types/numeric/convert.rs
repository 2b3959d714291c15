//! Conversion between numerics and the number types of Rust.

use super::value::{BASE, Numeric, Sign, Var};
use crate::types::float;
use shardforge_base::error::{SqlError, sqlstate};

impl From<i64> for Numeric {
    fn from(value: i64) -> Self {
        Self::from_word(value, 0)
    }
}

impl From<i32> for Numeric {
    fn from(value: i32) -> Self {
        Self::from(i128::from(value))
    }
}

impl From<i128> for Numeric {
    fn from(value: i128) -> Self {
        Self::from_scaled(value, 0)
    }
}

impl Numeric {
    /// Returns `value / 10^scale` with display scale `scale`, which is at most 30.
    pub fn from_scaled(value: i128, scale: u16) -> Self {
        assert!(scale <= 30, "only small scales");
        let groups = i32::from(scale.div_ceil(4));
        let pad = u128::pow(10, u32::from(scale.div_ceil(4) * 4 - scale));
        // Aligns the decimal point to a digit of base 10000. The last digit may need up to three zeros.
        let magnitude = value.unsigned_abs();
        let base = u128::from(BASE);
        let mut high = magnitude / (base / pad);
        let low = (magnitude % (base / pad)) * pad;
        let mut digits = vec![low as u16];
        while 0 < high {
            digits.push((high % base) as u16);
            high /= base;
        }
        digits.reverse();
        let weight = digits.len() as i32 - 1 - groups;
        let var = Var { negative: value < 0, weight, dscale: i32::from(scale), digits };
        var.finish().unwrap_or_else(|_| Self::zero())
    }

    /// Returns the nearest integer, and a half rounded away from zero. Returns `None` if it does not fit or
    /// the number is not finite.
    pub fn to_i128(&self) -> Option<i128> {
        if !self.is_finite() {
            return None;
        }
        let mut var = self.var();
        var.round(0);
        var.strip();
        let mut value = 0i128;
        for place in 0..=var.weight.max(-1) {
            let digit = i128::from(var.digits.get(place as usize).copied().unwrap_or(0));
            value = value.checked_mul(i128::from(BASE))?;
            value =
                if var.negative { value.checked_sub(digit)? } else { value.checked_add(digit)? };
        }
        Some(value)
    }

    /// Converts to the nearest value of an integer type. `type_name` is its name in the error message.
    ///
    /// # Errors
    ///
    /// 22003 if the number is out of range, 0A000 for NaN and infinity.
    pub fn to_integer<T: TryFrom<i128>>(&self, type_name: &str) -> Result<T, SqlError> {
        let refuse = |what: &str| {
            let message = format!("cannot convert {what} to {type_name}");
            Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message))
        };
        match self.sign {
            Sign::NaN => return refuse("NaN"),
            Sign::PositiveInfinity | Sign::NegativeInfinity => return refuse("infinity"),
            Sign::Positive | Sign::Negative => {}
        }
        self.to_i128().and_then(|value| T::try_from(value).ok()).ok_or_else(|| {
            let message = format!("{type_name} out of range");
            SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message)
        })
    }

    /// Converts a double. As in PostgreSQL, uses 15 significant digits.
    pub fn from_f64(value: f64) -> Self {
        Self::from_float(value, 15)
    }

    /// Converts a float. As in PostgreSQL, uses 6 significant digits.
    pub fn from_f32(value: f32) -> Self {
        Self::from_float(f64::from(value), 6)
    }

    fn from_float(value: f64, significant: usize) -> Self {
        if value.is_nan() {
            return Self::nan();
        }
        if value.is_infinite() {
            return Self::infinity(value < 0.0);
        }
        let text = float::format_general(value, significant);
        Self::parse(&text).unwrap_or_else(|_| Self::nan())
    }

    /// Returns the nearest double. It is infinite if the number is out of range.
    pub fn to_f64(&self) -> f64 {
        match self.sign {
            Sign::NaN => f64::NAN,
            Sign::PositiveInfinity => f64::INFINITY,
            Sign::NegativeInfinity => f64::NEG_INFINITY,
            // Rust's parser rounds correctly.
            Sign::Positive | Sign::Negative => self.to_string().parse().unwrap_or(f64::NAN),
        }
    }
}
