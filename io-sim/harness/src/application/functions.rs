//! The values, operators and functions of pgbench's expressions.
//!
//! # Source
//!
//! PostgreSQL's manual, "pgbench". Zipf's distribution: Devroye, "Non-Uniform Random Variate Generation" (1986),
//! X.6.1. `permute` and the random functions have pgbench's properties, but not its numbers.

use std::f64::consts::{PI, TAU};
use std::fmt;

use shardforge_core::base::rng::Rng;

/// Names with the least and the largest number of arguments.
const FUNCTIONS: [(&str, usize, usize); 21] = [
    ("abs", 1, 1),
    ("debug", 1, 1),
    ("double", 1, 1),
    ("exp", 1, 1),
    ("greatest", 1, usize::MAX),
    ("hash", 1, 2),
    ("hash_fnv1a", 1, 2),
    ("hash_murmur2", 1, 2),
    ("int", 1, 1),
    ("least", 1, usize::MAX),
    ("ln", 1, 1),
    ("mod", 2, 2),
    ("permute", 2, 3),
    ("pi", 0, 0),
    ("pow", 2, 2),
    ("power", 2, 2),
    ("random", 2, 2),
    ("random_exponential", 3, 3),
    ("random_gaussian", 3, 3),
    ("random_zipfian", 3, 3),
    ("sqrt", 1, 1),
];
/// Most draws for one random number. A distribution rejects the draws outside of its range.
const DRAWS_MAX: usize = 1_000_000;
const OUT_OF_RANGE: &str = "the result is outside of the range of bigint";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Value {
    Null,
    Bool(bool),
    Int(i64),
    Double(f64),
}

impl Value {
    pub(super) fn parse(text: &str) -> Option<Self> {
        match text.trim().to_lowercase().as_str() {
            "null" => Some(Self::Null),
            "t" | "true" | "on" | "yes" => Some(Self::Bool(true)),
            "f" | "false" | "off" | "no" => Some(Self::Bool(false)),
            text => text.parse().map(Self::Int).ok().or(text.parse().map(Self::Double).ok()),
        }
    }

    pub(super) fn is_true(self) -> bool {
        self == Self::Bool(true) || self.double().is_ok_and(|number| number != 0.0)
    }

    fn double(self) -> Result<f64, String> {
        match self {
            Self::Int(number) => Ok(number as f64),
            Self::Double(number) => Ok(number),
            Self::Null | Self::Bool(_) => Err(format!("{self} is not a number")),
        }
    }

    pub(super) fn int(self) -> Result<i64, String> {
        if let Self::Int(number) = self {
            return Ok(number);
        }
        let rounded = self.double()?.round_ties_even();
        let fits = (i64::MIN as f64..i64::MAX as f64).contains(&rounded);
        if fits { Ok(rounded as i64) } else { Err(OUT_OF_RANGE.to_owned()) }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("NULL"),
            Self::Bool(value) => value.fmt(f),
            Self::Int(number) => number.fmt(f),
            // The point keeps the type when the text is parsed again.
            Self::Double(number) if number.fract() == 0.0 => write!(f, "{number:.1}"),
            Self::Double(number) => number.fmt(f),
        }
    }
}

/// Checks the name and the number of arguments. Returns whether the optional seed is missing.
pub(super) fn check(name: &str, count: usize) -> Result<bool, String> {
    let Some(&(_, least, most)) = FUNCTIONS.iter().find(|function| function.0 == name) else {
        let names = FUNCTIONS.map(|function| function.0).join(", ");
        return Err(format!("there is no function {name}(); the functions are {names}"));
    };
    if !(least..=most).contains(&count) {
        return Err(format!("{name}() has {count} arguments here, but takes {least}"));
    }
    Ok(count + 1 == most)
}

/// Applies an operator, or a function that has passed [`check`].
pub(super) fn call(name: &str, values: &[Value], rng: &mut Rng) -> Result<Value, String> {
    let int = |at: usize| values[at].int();
    let double = |at: usize| values[at].double();
    let are_ints = values.iter().all(|value| matches!(value, Value::Int(_)));
    Ok(match name {
        // `is` is the only operator here whose result is not null for a null operand.
        "is" => Value::Bool(values[0] == values[1]),
        _ if values.contains(&Value::Null) => Value::Null,
        "not" => Value::Bool(!values[0].is_true()),
        "debug" => values[0],
        "pi" => Value::Double(PI),
        "int" => Value::Int(int(0)?),
        "double" => Value::Double(double(0)?),
        "abs" if are_ints => Value::Int(int(0)?.checked_abs().ok_or(OUT_OF_RANGE)?),
        "abs" => Value::Double(double(0)?.abs()),
        "exp" => Value::Double(double(0)?.exp()),
        "ln" => Value::Double(double(0)?.ln()),
        "sqrt" => Value::Double(double(0)?.sqrt()),
        "pow" | "power" => Value::Double(double(0)?.powf(double(1)?)),
        "least" | "greatest" => {
            let mut best = values[0];
            let better = if name == "least" { "<" } else { ">" };
            for value in values {
                if call(better, &[*value, best], rng)?.is_true() {
                    best = *value;
                }
            }
            if are_ints { best } else { Value::Double(best.double()?) }
        }
        "hash" | "hash_murmur2" => Value::Int(murmur2(int(0)? as u64, int(1)? as u64) as i64),
        "hash_fnv1a" => {
            let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
            let start = 0xcbf2_9ce4_8422_2325 ^ int(1)? as u64;
            Value::Int(int(0)?.to_le_bytes().into_iter().fold(start, step) as i64)
        }
        "permute" => Value::Int(permute(int(0)?, int(1)?, int(2)? as u64)?),
        _ if name.starts_with("random") => Value::Int(random(name, values, rng)?),
        "=" | "<>" | "!=" | "<" | "<=" | ">" | ">=" => {
            // Adding 0.0 turns a negative zero into zero.
            let order = if are_ints {
                int(0)?.cmp(&int(1)?)
            } else {
                (double(0)? + 0.0).total_cmp(&(double(1)? + 0.0))
            };
            let sign = ['<', '=', '>'][(order as i8 + 1) as usize];
            Value::Bool(name.replace("!=", "<>").contains(sign))
        }
        "+" if !are_ints => Value::Double(double(0)? + double(1)?),
        "-" if !are_ints => Value::Double(double(0)? - double(1)?),
        "*" if !are_ints => Value::Double(double(0)? * double(1)?),
        "/" if !are_ints => Value::Double(double(0)? / double(1)?),
        // The remaining operators work on integers.
        _ => Value::Int(arithmetic(name, int(0)?, int(1)?)?),
    })
}

fn arithmetic(name: &str, left: i64, right: i64) -> Result<i64, &'static str> {
    match name {
        "/" | "%" | "mod" if right == 0 => return Err("division by zero"),
        "+" => left.checked_add(right),
        "-" => left.checked_sub(right),
        "*" => left.checked_mul(right),
        "/" => left.checked_div(right),
        "|" => Some(left | right),
        "#" => Some(left ^ right),
        "&" => Some(left & right),
        "<<" => Some(left.wrapping_shl(right as u32)),
        ">>" => Some(left.wrapping_shr(right as u32)),
        _ => Some(left.wrapping_rem(right)), // `%` and `mod`
    }
    .ok_or(OUT_OF_RANGE)
}

/// MurmurHash64A of eight bytes.
fn murmur2(value: u64, seed: u64) -> u64 {
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    let fold = |bits: u64| bits ^ (bits >> 47);
    let block = fold(value.wrapping_mul(FACTOR)).wrapping_mul(FACTOR);
    let hash = (seed ^ FACTOR.wrapping_mul(8) ^ block).wrapping_mul(FACTOR);
    fold(fold(hash).wrapping_mul(FACTOR))
}

/// A permutation of `0..size`. Each round exchanges some of the pairs with a drawn sum ("swap or not").
fn permute(value: i64, size: i64, seed: u64) -> Result<i64, String> {
    if size < 1 {
        return Err(format!("the size of permute() must be positive, but is {size}"));
    }
    let mut at = value.rem_euclid(size) as u64;
    let size = size as u64;
    let mut keys = Rng::new(seed);
    for _ in 0..24 {
        let partner = (keys.below(size) + size - at) % size;
        if murmur2(at.max(partner), keys.next_u64()) & 1 == 1 {
            at = partner;
        }
    }
    Ok(at as i64)
}

fn random(name: &str, values: &[Value], rng: &mut Rng) -> Result<i64, String> {
    let low = values[0].int()?;
    let high = values[1].int()?;
    if high < low {
        return Err(format!("the range of {name}() from {low} to {high} is empty"));
    }
    let last = high.abs_diff(low);

    // Without a third argument the distribution is uniform.
    let Some(shape) = values.get(2) else {
        return Ok(low.wrapping_add_unsigned(rng.between(0, last)));
    };

    // The third argument is the parameter of an exponential, a Gaussian or a Zipfian distribution.
    let shape = shape.double()?;
    let count = last as f64 + 1.0;
    let (is_valid, demand) = match name {
        "random_exponential" => (0.0 < shape, "positive"),
        "random_gaussian" => (2.0 <= shape, "at least 2"),
        _ => ((1.001..=1000.0).contains(&shape), "between 1.001 and 1000"),
    };
    if !is_valid {
        return Err(format!("the parameter of {name}() must be {demand}, but is {shape}"));
    }

    // Draw offsets from the distribution until one is within the range.
    let draw = |_| {
        let u = 1.0 - rng.unit();
        let v = rng.unit();
        let offset = match name {
            "random_exponential" => -(v * (-shape).exp_m1()).ln_1p() / shape * count,
            "random_gaussian" => {
                ((-2.0 * u.ln()).sqrt() * (TAU * v).cos() / shape + 1.0) / 2.0 * count
            }
            _ => {
                let rank = u.powf(-1.0 / (shape - 1.0)).floor();
                let t = (1.0 + 1.0 / rank).powf(shape - 1.0);
                let b = (shape - 1.0).exp2();
                (v * rank * (t - 1.0) / (b - 1.0) <= t / b).then_some(rank - 1.0)?
            }
        };
        (0.0..count).contains(&offset).then_some((offset as u64).min(last))
    };
    let offset = (0..DRAWS_MAX).find_map(draw).ok_or("no random number was in the range")?;
    Ok(low.wrapping_add_unsigned(offset))
}
