//! Encoding of batches in temporary files. Only the process that wrote a file reads it, so the format has no version.
//! The types of arrays and records stay in memory, and the file has their positions in that list.
//!
//! [`super::wire`] sends the same values to other nodes, with the names of their variants.

use std::sync::Arc;

use super::batch::{BatchBuilder, ColumnBatch};
use super::column::{NullBitmap, Strings, Vector, VectorData};
use super::word::WordKind;
use crate::datum::{Array, Datum};
use crate::types::DataType;
use crate::types::compound::Compound;
use crate::types::record::Record;
use shardforge_base::codec::{CodecError, from_postcard};

#[derive(serde::Serialize, serde::Deserialize)]
pub(super) enum StoredVector {
    Null,
    Words(WordKind, Vec<i64>, NullBitmap),
    Texts(Vec<u32>, Strings, u32, NullBitmap),
    Datums(Vec<StoredDatum>),
}

#[derive(serde::Serialize, serde::Deserialize)]
pub(super) enum StoredDatum {
    Scalar(Datum),
    Array(usize, Vec<Self>, Box<[usize]>, Box<[i32]>),
    Record(usize, Vec<Self>),
    Compound(u32, Vec<Self>),
}

impl StoredDatum {
    pub(super) fn new(value: &Datum, types: &mut Vec<DataType>) -> Self {
        let all = |values: &[Datum], types: &mut Vec<DataType>| {
            values.iter().map(|value| Self::new(value, types)).collect()
        };
        let mut number = |ty: DataType| {
            types.iter().position(|known| *known == ty).unwrap_or_else(|| {
                types.push(ty);
                types.len() - 1
            })
        };
        match value {
            Datum::Array(array) => Self::Array(
                number(array.element.clone()),
                all(&array.items, types),
                array.lengths.clone(),
                array.lows.clone(),
            ),
            Datum::Record(record) => {
                Self::Record(number(value.natural_type()), all(&record.values, types))
            }
            Datum::Compound(value) => Self::Compound(value.oid, all(&value.parts, types)),
            _ => Self::Scalar(value.clone()),
        }
    }

    pub(super) fn datum(self, types: &[DataType]) -> Datum {
        let all = |values: Vec<Self>| values.into_iter().map(|value| value.datum(types)).collect();
        match self {
            Self::Scalar(value) => value,
            Self::Array(at, items, lengths, lows) => Datum::Array(Arc::new(Array {
                element: types[at].clone(),
                items: all(items),
                lengths,
                lows,
                bytes: Default::default(),
            })),
            Self::Record(at, values) => {
                let DataType::Row(ty) = &types[at] else { unreachable!("a record has a row type") };
                Record::datum(ty, all(values))
            }
            Self::Compound(oid, parts) => Compound::datum(oid, all(parts)),
        }
    }
}

impl ColumnBatch {
    pub fn encode(&self, types: &mut Vec<DataType>) -> Result<Vec<u8>, CodecError> {
        postcard::to_vec(&(self.len, self.stored_vectors(types)))
            .map_err(|_| CodecError::Malformed("value has no stored form"))
    }

    pub(super) fn stored_vectors(&self, types: &mut Vec<DataType>) -> Vec<StoredVector> {
        let mut copy = BatchBuilder::default();
        copy.append(self);
        let stored = |Vector { data, nulls, .. }| match data {
            VectorData::Same(_) => StoredVector::Null, // a builder repeats no other value
            VectorData::Words(kind, words) => StoredVector::Words(kind, words, nulls),
            VectorData::Texts(ids, strings, width) => {
                StoredVector::Texts(ids, Arc::unwrap_or_clone(strings), width, nulls)
            }
            VectorData::Datums(values, _) => StoredVector::Datums(
                values.iter().map(|value| StoredDatum::new(value, types)).collect(),
            ),
        };
        copy.vectors.into_iter().map(stored).collect()
    }

    pub fn decode(bytes: &[u8], types: &[DataType]) -> Result<Self, CodecError> {
        from_postcard(bytes).map(|(len, stored)| Self::of_stored(len, stored, types))
    }

    pub(super) fn of_stored(len: usize, stored: Vec<StoredVector>, types: &[DataType]) -> Self {
        let vector = |stored| match stored {
            StoredVector::Null => Vector::repeated(Datum::Null, len),
            StoredVector::Words(kind, words, nulls) => Vector::of_words(kind, words, nulls),
            StoredVector::Texts(ids, strings, width, nulls) => {
                Vector { len, data: VectorData::Texts(ids, Arc::new(strings), width), nulls }
            }
            StoredVector::Datums(values) => {
                values.into_iter().map(|value| value.datum(types)).collect()
            }
        };
        BatchBuilder { len, vectors: stored.into_iter().map(vector).collect() }.finish()
    }
}
