//! Vectors and bit strings in the form in which a vector index compares them.

use shardforge_base::work;

use crate::datum::Datum;
use crate::types::compound::{embedding, sparse};
use crate::types::type_table::oid;

/// The number of separate sums in a distance. The compiler turns them into SIMD instructions.
const LANES: usize = 16;

/// A kind of distance.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum VectorMetric {
    /// `<->`
    Euclidean,
    /// `<#>`
    InnerProduct,
    /// `<=>`
    Cosine,
    /// `<+>`
    Taxicab,
    /// `<~>`
    Hamming,
    /// `<%>`
    Jaccard,
}

/// The elements of a value.
#[derive(Clone, Debug, PartialEq)]
pub enum VectorPoint {
    /// All elements.
    Dense(Box<[f32]>),
    /// The elements other than zero, each after its position.
    Sparse(Box<[(u32, f32)]>),
    /// 64 bits in each word.
    Bits(Box<[u64]>),
}

impl VectorPoint {
    /// Returns the memory of the elements in bytes.
    pub fn size_bytes(&self) -> usize {
        match self {
            Self::Dense(all) => size_of_val(&**all),
            Self::Sparse(all) => size_of_val(&**all),
            Self::Bits(all) => size_of_val(&**all),
        }
    }

    /// Returns a hash of the elements.
    pub fn checksum(&self) -> u64 {
        let bytes: Vec<u8> = match self {
            Self::Dense(all) => all.iter().flat_map(|element| element.to_le_bytes()).collect(),
            Self::Sparse(all) => all
                .iter()
                .flat_map(|entry| [entry.0, entry.1.to_bits()])
                .flat_map(u32::to_le_bytes)
                .collect(),
            Self::Bits(all) => all.iter().flat_map(|word| word.to_le_bytes()).collect(),
        };
        xxhash_rust::xxh3::xxh3_64(&bytes)
    }

    /// Adds a term for each dimension.
    fn sum(&self, other: &Self, term: impl Fn(f32, f32) -> f32) -> f32 {
        match (self, other) {
            (Self::Dense(left), Self::Dense(right)) => {
                let left = left.as_chunks::<LANES>();
                let right = right.as_chunks::<LANES>();
                let mut sums = [0.0; LANES];
                for (a, b) in left.0.iter().zip(right.0) {
                    for ((sum, a), b) in sums.iter_mut().zip(a).zip(b) {
                        *sum += term(*a, *b);
                    }
                }
                left.1.iter().zip(right.1).fold(total(&sums), |sum, (a, b)| sum + term(*a, *b))
            }
            (Self::Sparse(left), Self::Sparse(right)) => {
                work::charge((left.len() + right.len()) as u64 / 16);
                sparse::merged(left, right).map(|(_, [a, b])| term(a, b)).sum()
            }
            _ => f32::INFINITY, // all points of an index have one form
        }
    }

    /// Counts the ones in a combination of two bit strings.
    fn ones(&self, other: &Self, combine: impl Fn(u64, u64) -> u64) -> f32 {
        let (Self::Bits(left), Self::Bits(right)) = (self, other) else { return f32::INFINITY };
        left.iter().zip(right).map(|(a, b)| combine(*a, *b).count_ones()).sum::<u32>() as f32
    }
}

/// Adds the lanes. It is a call of its own, so that the compiler does not arrange the caller's registers for this sum.
#[inline(never)]
fn total(sums: &[f32; LANES]) -> f32 {
    sums.iter().sum()
}

impl VectorMetric {
    /// Returns the point of a value. Returns `None` if the value has no distances: if it is null, has other dimensions, or is
    /// zero for the cosine.
    pub fn point(self, value: &Datum, dimensions: usize) -> Option<VectorPoint> {
        let Datum::Compound(value) = value else { return None };
        let (count, mut point) = match value.oid {
            oid::SPARSEVEC => {
                (sparse::dimensions(value), VectorPoint::Sparse(sparse::entries(value).into()))
            }
            oid::VECTOR | oid::HALFVEC => {
                let all = embedding::elements(value);
                (all.len(), VectorPoint::Dense(all.into()))
            }
            _ => {
                let word =
                    |bits: &[u8]| bits.iter().fold(0, |word, bit| word << 1 | u64::from(bit & 1));
                work::charge_bytes(value.text().len());
                (
                    value.text().len(),
                    VectorPoint::Bits(value.text().as_bytes().chunks(64).map(word).collect()),
                )
            }
        };
        if self == Self::Cosine {
            let norm =
                Some(point.sum(&point, |a, b| a * b).sqrt()).filter(|norm| norm.is_normal())?;
            match &mut point {
                VectorPoint::Dense(all) => all.iter_mut().for_each(|element| *element /= norm),
                VectorPoint::Sparse(all) => all.iter_mut().for_each(|entry| entry.1 /= norm),
                VectorPoint::Bits(_) => {}
            }
        }
        (count == dimensions).then_some(point)
    }

    /// Returns a number that sorts as the distance of two points does, apart from rounding.
    pub fn rank(self, left: &VectorPoint, right: &VectorPoint) -> u32 {
        work::charge(1 + left.size_bytes() as u64 / 1_024);
        let distance = match self {
            // The points of the cosine have the length 1.
            Self::Euclidean | Self::Cosine => left.sum(right, |a, b| (a - b) * (a - b)),
            Self::InnerProduct => -left.sum(right, |a, b| a * b),
            Self::Taxicab => left.sum(right, |a, b| (a - b).abs()),
            Self::Hamming => left.ones(right, |a, b| a ^ b),
            Self::Jaccard => {
                -left.ones(right, |a, b| a & b) / left.ones(right, |a, b| a | b).max(1.0)
            }
        };
        match distance.to_bits() {
            _ if distance.is_nan() => u32::MAX,
            bits if distance < 0.0 => !bits,
            bits => bits | 1 << 31,
        }
    }
}
