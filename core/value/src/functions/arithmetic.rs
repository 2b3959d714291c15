//! Arithmetic operators.

use shardforge_base::error::{SqlError, sqlstate};

use super::registry::{FunctionDef, Outcome, beyond};
use crate::datum::Datum;
use crate::types::numeric::Numeric;
use crate::types::type_table::oid;

functions!(
    #[sql(176 int2pl(INT2, INT2) -> INT2 as "+", Immutable)]
    #[sql(177 int4pl(INT4, INT4) -> INT4 as "+", Immutable)]
    #[sql(178 int24pl(INT2, INT4) -> INT4 as "+", Immutable)]
    #[sql(179 int42pl(INT4, INT2) -> INT4 as "+", Immutable)]
    #[sql(463 int8pl(INT8, INT8) -> INT8 as "+", Immutable)]
    #[sql(837 int82pl(INT8, INT2) -> INT8 as "+", Immutable)]
    #[sql(841 int28pl(INT2, INT8) -> INT8 as "+", Immutable)]
    #[sql(1274 int84pl(INT8, INT4) -> INT8 as "+", Immutable)]
    #[sql(1278 int48pl(INT4, INT8) -> INT8 as "+", Immutable)]
    pub(super) fn add(left: i64, right: i64, function: &FunctionDef) -> Outcome {
        integer(left.checked_add(right), function)
    }

    #[sql(180 int2mi(INT2, INT2) -> INT2 as "-", Immutable)]
    #[sql(181 int4mi(INT4, INT4) -> INT4 as "-", Immutable)]
    #[sql(182 int24mi(INT2, INT4) -> INT4 as "-", Immutable)]
    #[sql(183 int42mi(INT4, INT2) -> INT4 as "-", Immutable)]
    #[sql(464 int8mi(INT8, INT8) -> INT8 as "-", Immutable)]
    #[sql(838 int82mi(INT8, INT2) -> INT8 as "-", Immutable)]
    #[sql(942 int28mi(INT2, INT8) -> INT8 as "-", Immutable)]
    #[sql(1275 int84mi(INT8, INT4) -> INT8 as "-", Immutable)]
    #[sql(1279 int48mi(INT4, INT8) -> INT8 as "-", Immutable)]
    fn sub(left: i64, right: i64, function: &FunctionDef) -> Outcome {
        integer(left.checked_sub(right), function)
    }

    #[sql(141 int4mul(INT4, INT4) -> INT4 as "*", Immutable)]
    #[sql(152 int2mul(INT2, INT2) -> INT2 as "*", Immutable)]
    #[sql(170 int24mul(INT2, INT4) -> INT4 as "*", Immutable)]
    #[sql(171 int42mul(INT4, INT2) -> INT4 as "*", Immutable)]
    #[sql(465 int8mul(INT8, INT8) -> INT8 as "*", Immutable)]
    #[sql(839 int82mul(INT8, INT2) -> INT8 as "*", Immutable)]
    #[sql(943 int28mul(INT2, INT8) -> INT8 as "*", Immutable)]
    #[sql(1276 int84mul(INT8, INT4) -> INT8 as "*", Immutable)]
    #[sql(1280 int48mul(INT4, INT8) -> INT8 as "*", Immutable)]
    fn mul(left: i64, right: i64, function: &FunctionDef) -> Outcome {
        integer(left.checked_mul(right), function)
    }

    #[sql(153 int2div(INT2, INT2) -> INT2 as "/", Immutable)]
    #[sql(154 int4div(INT4, INT4) -> INT4 as "/", Immutable)]
    #[sql(172 int24div(INT2, INT4) -> INT4 as "/", Immutable)]
    #[sql(173 int42div(INT4, INT2) -> INT4 as "/", Immutable)]
    #[sql(466 int8div(INT8, INT8) -> INT8 as "/", Immutable)]
    #[sql(840 int82div(INT8, INT2) -> INT8 as "/", Immutable)]
    #[sql(948 int28div(INT2, INT8) -> INT8 as "/", Immutable)]
    #[sql(1277 int84div(INT8, INT4) -> INT8 as "/", Immutable)]
    #[sql(1281 int48div(INT4, INT8) -> INT8 as "/", Immutable)]
    fn div(left: i64, right: i64, function: &FunctionDef) -> Outcome {
        if right == 0 {
            return Err(zero());
        }
        integer(left.checked_div(right), function)
    }

    #[sql(155 int2mod(INT2, INT2) -> INT2 as "%", Immutable)]
    #[sql(156 int4mod(INT4, INT4) -> INT4 as "%", Immutable)]
    #[sql(940 mod(INT2, INT2) -> INT2, Immutable)]
    #[sql(941 mod(INT4, INT4) -> INT4, Immutable)]
    #[sql(945 int8mod(INT8, INT8) -> INT8 as "%", Immutable)]
    #[sql(947 mod(INT8, INT8) -> INT8, Immutable)]
    fn rem(left: i64, right: i64, function: &FunctionDef) -> Outcome {
        if right == 0 {
            return Err(zero());
        }
        integer(Some(left.wrapping_rem(right)), function)
    }

    #[sql(1892 int2and(INT2, INT2) -> INT2 as "&", Immutable)]
    #[sql(1898 int4and(INT4, INT4) -> INT4 as "&", Immutable)]
    #[sql(1904 int8and(INT8, INT8) -> INT8 as "&", Immutable)]
    fn and(left: i64, right: i64, function: &FunctionDef) -> Outcome {
        integer(Some(left & right), function)
    }

    #[sql(1893 int2or(INT2, INT2) -> INT2 as "|", Immutable)]
    #[sql(1899 int4or(INT4, INT4) -> INT4 as "|", Immutable)]
    #[sql(1905 int8or(INT8, INT8) -> INT8 as "|", Immutable)]
    fn or(left: i64, right: i64, function: &FunctionDef) -> Outcome {
        integer(Some(left | right), function)
    }

    #[sql(1894 int2xor(INT2, INT2) -> INT2 as "#", Immutable)]
    #[sql(1900 int4xor(INT4, INT4) -> INT4 as "#", Immutable)]
    #[sql(1906 int8xor(INT8, INT8) -> INT8 as "#", Immutable)]
    fn xor(left: i64, right: i64, function: &FunctionDef) -> Outcome {
        integer(Some(left ^ right), function)
    }

    #[sql(5044 gcd(INT4, INT4) -> INT4, Immutable)]
    #[sql(5045 gcd(INT8, INT8) -> INT8, Immutable)]
    fn gcd(left: i64, right: i64, function: &FunctionDef) -> Outcome {
        integer(common_divisor(left, right), function)
    }

    #[sql(5046 lcm(INT4, INT4) -> INT4, Immutable)]
    #[sql(5047 lcm(INT8, INT8) -> INT8, Immutable)]
    fn lcm(left: i64, right: i64, function: &FunctionDef) -> Outcome {
        integer(common_multiple(left, right), function)
    }

    /// Shifts left. The count is taken modulo the number of bits, as C does on common machines.
    #[sql(1896 int2shl(INT2, INT4) -> INT2 as "<<", Immutable)]
    #[sql(1902 int4shl(INT4, INT4) -> INT4 as "<<", Immutable)]
    #[sql(1908 int8shl(INT8, INT4) -> INT8 as "<<", Immutable)]
    fn shl(value: &Datum, count: i64) -> Outcome {
        let count = count as u32;
        Ok(match value {
            Datum::Int2(value) => Datum::Int2((i32::from(*value) << (count & 31)) as i16),
            Datum::Int4(value) => Datum::Int4(value.wrapping_shl(count)),
            _ => Datum::Int8(value.get::<i64>()?.wrapping_shl(count)),
        })
    }

    #[sql(1897 int2shr(INT2, INT4) -> INT2 as ">>", Immutable)]
    #[sql(1903 int4shr(INT4, INT4) -> INT4 as ">>", Immutable)]
    #[sql(1909 int8shr(INT8, INT4) -> INT8 as ">>", Immutable)]
    fn shr(value: &Datum, count: i64) -> Outcome {
        let count = count as u32;
        Ok(match value {
            Datum::Int2(value) => Datum::Int2((i32::from(*value) >> (count & 31)) as i16),
            Datum::Int4(value) => Datum::Int4(value.wrapping_shr(count)),
            _ => Datum::Int8(value.get::<i64>()?.wrapping_shr(count)),
        })
    }

    #[sql(1895 int2not(INT2) -> INT2 as "~", Immutable)]
    #[sql(1901 int4not(INT4) -> INT4 as "~", Immutable)]
    #[sql(1907 int8not(INT8) -> INT8 as "~", Immutable)]
    fn bit_not(value: &Datum) -> Outcome {
        Ok(match value {
            Datum::Int2(value) => Datum::Int2(!value),
            Datum::Int4(value) => Datum::Int4(!value),
            _ => Datum::Int8(!value.get::<i64>()?),
        })
    }

    #[sql(1910 int8up(INT8) -> INT8 as "+", Immutable)]
    #[sql(1911 int2up(INT2) -> INT2 as "+", Immutable)]
    #[sql(1912 int4up(INT4) -> INT4 as "+", Immutable)]
    #[sql(1913 float4up(FLOAT4) -> FLOAT4 as "+", Immutable)]
    #[sql(1914 float8up(FLOAT8) -> FLOAT8 as "+", Immutable)]
    #[sql(1915 numeric_uplus(NUMERIC) -> NUMERIC as "+", Immutable)]
    fn plus(value: &Datum) -> Outcome {
        Ok(value.clone())
    }

    #[sql(206 float4um(FLOAT4) -> FLOAT4 as "-", Immutable)]
    #[sql(212 int4um(INT4) -> INT4 as "-", Immutable)]
    #[sql(213 int2um(INT2) -> INT2 as "-", Immutable)]
    #[sql(220 float8um(FLOAT8) -> FLOAT8 as "-", Immutable)]
    #[sql(462 int8um(INT8) -> INT8 as "-", Immutable)]
    #[sql(1771 numeric_uminus(NUMERIC) -> NUMERIC as "-", Immutable)]
    fn minus(value: &Datum) -> Outcome {
        Ok(match value {
            Datum::Int2(value) => i2(i64::from(*value).checked_neg())?,
            Datum::Int4(value) => i4(i64::from(*value).checked_neg())?,
            Datum::Float4(value) => Datum::Float4(-value),
            Datum::Float8(value) => Datum::Float8(-value),
            Datum::Numeric(value) => Datum::Numeric(value.negate()),
            _ => i8(value.get::<i64>()?.checked_neg())?, // the remaining type is `bigint`
        })
    }

    #[sql(207 float4abs(FLOAT4) -> FLOAT4 as "@", Immutable)]
    #[sql(221 float8abs(FLOAT8) -> FLOAT8 as "@", Immutable)]
    #[sql(1230 int8abs(INT8) -> INT8 as "@", Immutable)]
    #[sql(1251 int4abs(INT4) -> INT4 as "@", Immutable)]
    #[sql(1253 int2abs(INT2) -> INT2 as "@", Immutable)]
    #[sql(1394 abs(FLOAT4) -> FLOAT4, Immutable)]
    #[sql(1395 abs(FLOAT8) -> FLOAT8, Immutable)]
    #[sql(1396 abs(INT8) -> INT8, Immutable)]
    #[sql(1397 abs(INT4) -> INT4, Immutable)]
    #[sql(1398 abs(INT2) -> INT2, Immutable)]
    #[sql(1704 numeric_abs(NUMERIC) -> NUMERIC as "@", Immutable)]
    #[sql(1705 abs(NUMERIC) -> NUMERIC, Immutable)]
    fn abs(value: &Datum) -> Outcome {
        Ok(match value {
            Datum::Int2(value) => i2(i64::from(*value).checked_abs())?,
            Datum::Int4(value) => i4(i64::from(*value).checked_abs())?,
            Datum::Float4(value) => Datum::Float4(value.abs()),
            Datum::Float8(value) => Datum::Float8(value.abs()),
            Datum::Numeric(value) => Datum::Numeric(value.abs()),
            _ => i8(value.get::<i64>()?.checked_abs())?, // the remaining type is `bigint`
        })
    }

    #[sql(1724 numeric_add(NUMERIC, NUMERIC) -> NUMERIC as "+", Immutable)]
    fn add_n(left: &Numeric, right: &Numeric) -> Outcome {
        left.add(right).map(Datum::Numeric)
    }

    #[sql(1725 numeric_sub(NUMERIC, NUMERIC) -> NUMERIC as "-", Immutable)]
    fn sub_n(left: &Numeric, right: &Numeric) -> Outcome {
        left.sub(right).map(Datum::Numeric)
    }

    #[sql(1726 numeric_mul(NUMERIC, NUMERIC) -> NUMERIC as "*", Immutable)]
    fn mul_n(left: &Numeric, right: &Numeric) -> Outcome {
        left.mul(right).map(Datum::Numeric)
    }

    #[sql(1727 numeric_div(NUMERIC, NUMERIC) -> NUMERIC as "/", Immutable)]
    fn div_n(left: &Numeric, right: &Numeric) -> Outcome {
        left.div(right).map(Datum::Numeric)
    }

    #[sql(1728 mod(NUMERIC, NUMERIC) -> NUMERIC, Immutable)]
    #[sql(1729 numeric_mod(NUMERIC, NUMERIC) -> NUMERIC as "%", Immutable)]
    fn rem_n(left: &Numeric, right: &Numeric) -> Outcome {
        left.rem(right).map(Datum::Numeric)
    }

    #[sql(1973 div(NUMERIC, NUMERIC) -> NUMERIC, Immutable)]
    fn div_trunc_n(left: &Numeric, right: &Numeric) -> Outcome {
        left.div_trunc(right).map(Datum::Numeric)
    }

    #[sql(204 float4pl(FLOAT4, FLOAT4) -> FLOAT4 as "+", Immutable)]
    #[sql(218 float8pl(FLOAT8, FLOAT8) -> FLOAT8 as "+", Immutable)]
    #[sql(281 float48pl(FLOAT4, FLOAT8) -> FLOAT8 as "+", Immutable)]
    #[sql(285 float84pl(FLOAT8, FLOAT4) -> FLOAT8 as "+", Immutable)]
    fn add_f(left: f64, right: f64, function: &FunctionDef) -> Outcome {
        checked_float(left + right, [left, right], false, function)
    }

    #[sql(205 float4mi(FLOAT4, FLOAT4) -> FLOAT4 as "-", Immutable)]
    #[sql(219 float8mi(FLOAT8, FLOAT8) -> FLOAT8 as "-", Immutable)]
    #[sql(282 float48mi(FLOAT4, FLOAT8) -> FLOAT8 as "-", Immutable)]
    #[sql(286 float84mi(FLOAT8, FLOAT4) -> FLOAT8 as "-", Immutable)]
    fn sub_f(left: f64, right: f64, function: &FunctionDef) -> Outcome {
        checked_float(left - right, [left, right], false, function)
    }

    #[sql(202 float4mul(FLOAT4, FLOAT4) -> FLOAT4 as "*", Immutable)]
    #[sql(216 float8mul(FLOAT8, FLOAT8) -> FLOAT8 as "*", Immutable)]
    #[sql(279 float48mul(FLOAT4, FLOAT8) -> FLOAT8 as "*", Immutable)]
    #[sql(283 float84mul(FLOAT8, FLOAT4) -> FLOAT8 as "*", Immutable)]
    fn mul_f(left: f64, right: f64, function: &FunctionDef) -> Outcome {
        checked_float(left * right, [left, right], left != 0.0 && right != 0.0, function)
    }

    #[sql(203 float4div(FLOAT4, FLOAT4) -> FLOAT4 as "/", Immutable)]
    #[sql(217 float8div(FLOAT8, FLOAT8) -> FLOAT8 as "/", Immutable)]
    #[sql(280 float48div(FLOAT4, FLOAT8) -> FLOAT8 as "/", Immutable)]
    #[sql(284 float84div(FLOAT8, FLOAT4) -> FLOAT8 as "/", Immutable)]
    fn div_f(left: f64, right: f64, function: &FunctionDef) -> Outcome {
        if right == 0.0 && !left.is_nan() {
            return Err(zero());
        }
        checked_float(left / right, [left, right], left != 0.0 && right.is_finite(), function)
    }
);

fn zero() -> SqlError {
    SqlError::new(sqlstate::DIVISION_BY_ZERO, "division by zero")
}

fn i2(value: Option<i64>) -> Outcome {
    let narrow = value.and_then(|value| i16::try_from(value).ok());
    narrow.map(Datum::Int2).ok_or_else(|| beyond("smallint out of range"))
}

fn i4(value: Option<i64>) -> Outcome {
    let narrow = value.and_then(|value| i32::try_from(value).ok());
    narrow.map(Datum::Int4).ok_or_else(|| beyond("integer out of range"))
}

fn i8(value: Option<i64>) -> Outcome {
    value.map(Datum::Int8).ok_or_else(|| beyond("bigint out of range"))
}

fn common_divisor(left: i64, right: i64) -> Option<i64> {
    let mut a = left.unsigned_abs();
    let mut b = right.unsigned_abs();
    while b != 0 {
        (a, b) = (b, a % b);
    }
    i64::try_from(a).ok()
}

fn common_multiple(left: i64, right: i64) -> Option<i64> {
    if left == 0 || right == 0 {
        return Some(0);
    }
    (left / common_divisor(left, right)?).checked_mul(right)?.checked_abs()
}

/// Returns a value of the function's type, or PostgreSQL's errors: overflow if it is infinite for finite operands, underflow if it
/// is zero and `is_zero_an_underflow` is true.
fn checked_float(
    value: f64,
    operands: [f64; 2],
    is_zero_an_underflow: bool,
    function: &FunctionDef,
) -> Outcome {
    // A double has more than twice the digits of a `real`, so the second rounding gives the exact result.
    let is_real = function.returns == oid::FLOAT4;
    let value = if is_real { f64::from(value as f32) } else { value };
    if value.is_infinite() && operands.iter().all(|operand| operand.is_finite()) {
        return Err(beyond("value out of range: overflow"));
    }
    if value == 0.0 && is_zero_an_underflow {
        return Err(beyond("value out of range: underflow"));
    }
    Ok(if is_real { Datum::Float4(value as f32) } else { Datum::Float8(value) })
}

/// Returns a value of the function's integer type. `None` stands for an overflow.
#[inline]
fn integer(value: Option<i64>, function: &FunctionDef) -> Outcome {
    match function.returns {
        oid::INT4 => i4(value),
        oid::INT2 => i2(value),
        _ => i8(value), // `bigint`
    }
}
