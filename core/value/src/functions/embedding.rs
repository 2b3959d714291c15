//! Functions and operators for the vectors and bit strings of pgvector.

use shardforge_base::error::SqlError;

use super::registry::{FunctionDef, Outcome, beyond, int};
use crate::datum::Datum;
use crate::types::compound::embedding::{datum, described, elements, rounded, wrong};
use crate::types::compound::{Compound, CompoundType, sparse};
use crate::types::type_table::oid;

functions!(
    #[sql(15410 l2_distance(VECTOR, VECTOR) -> FLOAT8 as "<->", Immutable)]
    #[sql(15430 l2_distance(HALFVEC, HALFVEC) -> FLOAT8 as "<->", Immutable)]
    #[sql(15450 l2_distance(SPARSEVEC, SPARSEVEC) -> FLOAT8 as "<->", Immutable)]
    fn l2_distance(left: &Compound, right: &Compound) -> Outcome {
        Ok(Datum::Float8(sum(left, right, |a, b| (a - b) * (a - b))?.sqrt()))
    }

    #[sql(15424 vector_l2_squared_distance(VECTOR, VECTOR) -> FLOAT8, Immutable)]
    #[sql(15444 halfvec_l2_squared_distance(HALFVEC, HALFVEC) -> FLOAT8, Immutable)]
    #[sql(15464 sparsevec_l2_squared_distance(SPARSEVEC, SPARSEVEC) -> FLOAT8, Immutable)]
    fn squared_distance(left: &Compound, right: &Compound) -> Outcome {
        sum(left, right, |a, b| (a - b) * (a - b)).map(Datum::Float8)
    }

    #[sql(15411 l1_distance(VECTOR, VECTOR) -> FLOAT8 as "<+>", Immutable)]
    #[sql(15431 l1_distance(HALFVEC, HALFVEC) -> FLOAT8 as "<+>", Immutable)]
    #[sql(15451 l1_distance(SPARSEVEC, SPARSEVEC) -> FLOAT8 as "<+>", Immutable)]
    fn l1_distance(left: &Compound, right: &Compound) -> Outcome {
        sum(left, right, |a, b| (a - b).abs()).map(Datum::Float8)
    }

    #[sql(15412 inner_product(VECTOR, VECTOR) -> FLOAT8, Immutable)]
    #[sql(15432 inner_product(HALFVEC, HALFVEC) -> FLOAT8, Immutable)]
    #[sql(15452 inner_product(SPARSEVEC, SPARSEVEC) -> FLOAT8, Immutable)]
    fn inner_product(left: &Compound, right: &Compound) -> Outcome {
        product(left, right).map(Datum::Float8)
    }

    #[sql(15413 vector_negative_inner_product(VECTOR, VECTOR) -> FLOAT8 as "<#>", Immutable)]
    #[sql(15433 halfvec_negative_inner_product(HALFVEC, HALFVEC) -> FLOAT8 as "<#>", Immutable)]
    #[sql(15453 sparsevec_negative_inner_product(SPARSEVEC, SPARSEVEC) -> FLOAT8 as "<#>", Immutable)]
    fn negative_inner_product(left: &Compound, right: &Compound) -> Outcome {
        Ok(Datum::Float8(-product(left, right)?))
    }

    #[sql(15414 cosine_distance(VECTOR, VECTOR) -> FLOAT8 as "<=>", Immutable)]
    #[sql(15434 cosine_distance(HALFVEC, HALFVEC) -> FLOAT8 as "<=>", Immutable)]
    #[sql(15454 cosine_distance(SPARSEVEC, SPARSEVEC) -> FLOAT8 as "<=>", Immutable)]
    fn cosine_distance(left: &Compound, right: &Compound) -> Outcome {
        let cosine = product(left, right)? / (product(left, left)? * product(right, right)?).sqrt();
        Ok(Datum::Float8(1.0 - cosine.clamp(-1.0, 1.0)))
    }

    #[sql(15415 vector_dims(VECTOR) -> INT4, Immutable)]
    #[sql(15435 vector_dims(HALFVEC) -> INT4, Immutable)]
    fn dimensions(vector: &Compound) -> Outcome {
        Ok(int(elements(vector).len()))
    }

    #[sql(15416 vector_norm(VECTOR) -> FLOAT8, Immutable)]
    #[sql(15436 l2_norm(HALFVEC) -> FLOAT8, Immutable)]
    #[sql(15456 l2_norm(SPARSEVEC) -> FLOAT8, Immutable)]
    fn norm(vector: &Compound) -> Outcome {
        let all = pairs(vector, vector)?.into_iter();
        Ok(Datum::Float8(all.fold(0.0, |sum, [a, b]| sum + f64::from(a) * f64::from(b)).sqrt()))
    }

    #[sql(15417 l2_normalize(VECTOR) -> VECTOR, Immutable)]
    #[sql(15437 l2_normalize(HALFVEC) -> HALFVEC, Immutable)]
    #[sql(15457 l2_normalize(SPARSEVEC) -> SPARSEVEC, Immutable)]
    fn normalize(vector: &Compound) -> Outcome {
        let norm = norm(vector)?.get::<f64>()?.max(f64::MIN_POSITIVE);
        let ty = type_of(vector);
        let scaled = |element: f32| (f64::from(element) / norm) as f32;
        if ty.oid == oid::SPARSEVEC {
            let all =
                sparse::entries(vector).into_iter().map(|(at, element)| (at, scaled(element)));
            return sparse::datum(ty, sparse::dimensions(vector), &Vec::from_iter(all));
        }
        datum(ty, &Vec::from_iter(elements(vector).into_iter().map(scaled)))
    }

    #[sql(15418 vector_add(VECTOR, VECTOR) -> VECTOR as "+", Immutable)]
    #[sql(15438 halfvec_add(HALFVEC, HALFVEC) -> HALFVEC as "+", Immutable)]
    #[sql(15419 vector_sub(VECTOR, VECTOR) -> VECTOR as "-", Immutable)]
    #[sql(15439 halfvec_sub(HALFVEC, HALFVEC) -> HALFVEC as "-", Immutable)]
    #[sql(15420 vector_mul(VECTOR, VECTOR) -> VECTOR as "*", Immutable)]
    #[sql(15440 halfvec_mul(HALFVEC, HALFVEC) -> HALFVEC as "*", Immutable)]
    fn arithmetic(function: &FunctionDef, left: &Compound, right: &Compound) -> Outcome {
        let element = |[a, b]: [f32; 2]| match function.operators[0] {
            "+" => Ok(a + b),
            "-" => Ok(a - b),
            _ if rounded(left.oid, a * b) == 0.0 && a != 0.0 && b != 0.0 => {
                Err(beyond("value out of range: underflow"))
            }
            _ => Ok(a * b),
        };
        let all: Result<Vec<_>, _> = pairs(left, right)?.into_iter().map(element).collect();
        datum(type_of(left), &all?).map_err(|_| beyond("value out of range: overflow"))
    }

    #[sql(15421 vector_concat(VECTOR, VECTOR) -> VECTOR as "||", Immutable)]
    #[sql(15441 halfvec_concat(HALFVEC, HALFVEC) -> HALFVEC as "||", Immutable)]
    fn concat(left: &Compound, right: &Compound) -> Outcome {
        datum(type_of(left), &[elements(left), elements(right)].concat())
    }

    #[sql(15422 subvector(VECTOR, INT4, INT4) -> VECTOR, Immutable)]
    #[sql(15442 subvector(HALFVEC, INT4, INT4) -> HALFVEC, Immutable)]
    fn subvector(vector: &Compound, start: i64, count: i64) -> Outcome {
        let kept = (1..)
            .zip(elements(vector))
            .filter(|(at, _): &(i64, f32)| (start..start + count).contains(at));
        datum(type_of(vector), &Vec::from_iter(kept.map(|(_, element)| element)))
    }

    #[sql(15423 binary_quantize(VECTOR) -> BIT, Immutable)]
    #[sql(15443 binary_quantize(HALFVEC) -> BIT, Immutable)]
    fn binary_quantize(vector: &Compound) -> Outcome {
        let bits = String::from_iter(
            elements(vector).into_iter().map(|element| if 0.0 < element { '1' } else { '0' }),
        );
        Ok(Compound::datum(oid::BIT, vec![Datum::text(&bits)]))
    }

    #[sql(15425 vector_send(VECTOR) -> BYTEA, Immutable)]
    #[sql(15445 halfvec_send(HALFVEC) -> BYTEA, Immutable)]
    #[sql(15465 sparsevec_send(SPARSEVEC) -> BYTEA, Immutable)]
    fn send(vector: &Compound) -> Outcome {
        let mut bytes = Vec::new();
        vector.write_binary(&mut bytes);
        Ok(Datum::Bytea(bytes.into()))
    }

    #[sql(15470 hamming_distance(BIT, BIT) -> FLOAT8 as "<~>", Immutable)]
    fn hamming_distance(left: &Compound, right: &Compound) -> Outcome {
        ones(left, right, |a, b| a ^ b).map(Datum::Float8)
    }

    #[sql(15471 jaccard_distance(BIT, BIT) -> FLOAT8 as "<%>", Immutable)]
    fn jaccard_distance(left: &Compound, right: &Compound) -> Outcome {
        let all = ones(left, right, |a, b| a | b)?.max(1.0);
        Ok(Datum::Float8(1.0 - ones(left, right, |a, b| a & b)? / all))
    }
);

fn type_of(vector: &Compound) -> CompoundType {
    CompoundType { oid: vector.oid, length: None }
}

/// Counts the ones in a combination of two bit strings.
fn ones(
    left: &Compound,
    right: &Compound,
    combine: impl Fn(u8, u8) -> u8,
) -> Result<f64, SqlError> {
    let left = left.text().bytes();
    let right = right.text().bytes();
    if left.len() != right.len() {
        return wrong(&format!("different bit lengths {} and {}", left.len(), right.len()));
    }
    Ok(left.zip(right).filter(|(a, b)| combine(*a, *b) & 1 == 1).count() as f64)
}

/// Returns the two elements of each dimension. For sparse vectors it omits pairs of zeros.
fn pairs(left: &Compound, right: &Compound) -> Result<Vec<[f32; 2]>, SqlError> {
    let (first, second, all) = if left.oid == oid::SPARSEVEC {
        let a = sparse::entries(left);
        let b = sparse::entries(right);
        let all = sparse::merged(&a, &b).map(|(_, both)| both).collect();
        (sparse::dimensions(left), sparse::dimensions(right), all)
    } else {
        let a = elements(left);
        let b = elements(right);
        (a.len(), b.len(), a.into_iter().zip(b).map(|(a, b)| [a, b]).collect())
    };
    if first != second {
        return wrong(&format!(
            "different {} dimensions {first} and {second}",
            described(left.oid).0
        ));
    }
    Ok(all)
}

/// Adds a term for each dimension, in single precision as pgvector does.
fn sum(left: &Compound, right: &Compound, term: impl Fn(f32, f32) -> f32) -> Result<f64, SqlError> {
    Ok(pairs(left, right)?.into_iter().fold(0.0f32, |sum, [a, b]| sum + term(a, b)).into())
}

fn product(left: &Compound, right: &Compound) -> Result<f64, SqlError> {
    sum(left, right, |a, b| a * b)
}
