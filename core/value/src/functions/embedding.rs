//! Functions and operators for the type `vector` of pgvector.

use shardforge_base::error::{SqlError, sqlstate};

use super::registry::{FunctionDef, Outcome, beyond, int};
use crate::datum::Datum;
use crate::types::compound::Compound;
use crate::types::compound::embedding::{datum, elements};
use crate::types::type_table::oid;

functions!(
    #[sql(15410 l2_distance(VECTOR, VECTOR) -> FLOAT8 as "<->", Immutable)]
    fn l2_distance(left: &Compound, right: &Compound) -> Outcome {
        Ok(Datum::Float8(sum(left, right, |a, b| (a - b) * (a - b))?.sqrt()))
    }

    #[sql(15411 l1_distance(VECTOR, VECTOR) -> FLOAT8 as "<+>", Immutable)]
    fn l1_distance(left: &Compound, right: &Compound) -> Outcome {
        sum(left, right, |a, b| (a - b).abs()).map(Datum::Float8)
    }

    #[sql(15412 inner_product(VECTOR, VECTOR) -> FLOAT8, Immutable)]
    fn inner_product(left: &Compound, right: &Compound) -> Outcome {
        product(left, right).map(Datum::Float8)
    }

    #[sql(15413 vector_negative_inner_product(VECTOR, VECTOR) -> FLOAT8 as "<#>", Immutable)]
    fn negative_inner_product(left: &Compound, right: &Compound) -> Outcome {
        Ok(Datum::Float8(-product(left, right)?))
    }

    #[sql(15414 cosine_distance(VECTOR, VECTOR) -> FLOAT8 as "<=>", Immutable)]
    fn cosine_distance(left: &Compound, right: &Compound) -> Outcome {
        let cosine = product(left, right)? / (product(left, left)? * product(right, right)?).sqrt();
        Ok(Datum::Float8(1.0 - cosine.clamp(-1.0, 1.0)))
    }

    #[sql(15415 vector_dims(VECTOR) -> INT4, Immutable)]
    fn dimensions(vector: &Compound) -> Outcome {
        Ok(int(elements(vector).len()))
    }

    #[sql(15416 vector_norm(VECTOR) -> FLOAT8, Immutable)]
    fn norm(vector: &Compound) -> Outcome {
        Ok(Datum::Float8(elements(vector).map(f64::from).map(|own| own * own).sum::<f64>().sqrt()))
    }

    #[sql(15417 l2_normalize(VECTOR) -> VECTOR, Immutable)]
    fn normalize(vector: &Compound) -> Outcome {
        let norm = norm(vector)?.get::<f64>()?.max(f64::MIN_POSITIVE);
        datum(&Vec::from_iter(elements(vector).map(|own| (f64::from(own) / norm) as f32)), None)
    }

    #[sql(15418 vector_add(VECTOR, VECTOR) -> VECTOR as "+", Immutable)]
    #[sql(15419 vector_sub(VECTOR, VECTOR) -> VECTOR as "-", Immutable)]
    #[sql(15420 vector_mul(VECTOR, VECTOR) -> VECTOR as "*", Immutable)]
    fn arithmetic(function: &FunctionDef, left: &Compound, right: &Compound) -> Outcome {
        let element = |(a, b): (f32, f32)| match function.operators[0] {
            "+" => Ok(a + b),
            "-" => Ok(a - b),
            _ if a * b == 0.0 && a != 0.0 && b != 0.0 => {
                Err(beyond("value out of range: underflow"))
            }
            _ => Ok(a * b),
        };
        datum(&pairs(left, right)?.map(element).collect::<Result<Vec<_>, _>>()?, None)
            .map_err(|_| beyond("value out of range: overflow"))
    }

    #[sql(15421 vector_concat(VECTOR, VECTOR) -> VECTOR as "||", Immutable)]
    fn concat(left: &Compound, right: &Compound) -> Outcome {
        datum(&Vec::from_iter(elements(left).chain(elements(right))), None)
    }

    #[sql(15422 subvector(VECTOR, INT4, INT4) -> VECTOR, Immutable)]
    fn subvector(vector: &Compound, start: i64, count: i64) -> Outcome {
        let kept = (1..)
            .zip(elements(vector))
            .filter(|(at, _): &(i64, f32)| (start..start + count).contains(at));
        datum(&Vec::from_iter(kept.map(|(_, own)| own)), None)
    }

    #[sql(15423 binary_quantize(VECTOR) -> BIT, Immutable)]
    fn binary_quantize(vector: &Compound) -> Outcome {
        let bits = String::from_iter(elements(vector).map(|own| if 0.0 < own { '1' } else { '0' }));
        Ok(Compound::datum(oid::BIT, vec![Datum::text(&bits)]))
    }
);

fn pairs(left: &Compound, right: &Compound) -> Result<impl Iterator<Item = (f32, f32)>, SqlError> {
    let (left, right) = (elements(left), elements(right));
    if left.len() != right.len() {
        return Err(SqlError::new(
            sqlstate::DATA_EXCEPTION,
            format!("different vector dimensions {} and {}", left.len(), right.len()),
        ));
    }
    Ok(left.zip(right))
}

/// Adds a term for each dimension, in single precision as pgvector does.
fn sum(left: &Compound, right: &Compound, term: impl Fn(f32, f32) -> f32) -> Result<f64, SqlError> {
    Ok(pairs(left, right)?.fold(0.0f32, |sum, (a, b)| sum + term(a, b)).into())
}

fn product(left: &Compound, right: &Compound) -> Result<f64, SqlError> {
    sum(left, right, |a, b| a * b)
}
