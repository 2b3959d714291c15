//! `avg` of vectors. The sums have double precision, so they do not overflow.

use serde::{Deserialize, Serialize};
use shardforge_base::error::SqlError;

use crate::datum::Datum;
use crate::types::compound::embedding::{check_dimensions, datum, elements};
use crate::types::compound::{Compound, CompoundType};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct MeanVector {
    count: u64,
    pub(super) sums: Vec<f64>,
}

impl MeanVector {
    pub(super) fn add(&mut self, vector: &Compound) -> Result<(), SqlError> {
        let all = elements(vector);
        let length = (0 < self.count).then_some(self.sums.len() as u32);
        check_dimensions(CompoundType { oid: vector.oid, length }, all.len())?;
        self.sums.resize(all.len(), 0.0);
        self.sums.iter_mut().zip(all).for_each(|(sum, element)| *sum += f64::from(element));
        self.count += 1;
        Ok(())
    }

    /// Returns the mean as a value of the type with an OID.
    pub(super) fn finish(&self, oid: u32) -> Result<Datum, SqlError> {
        let all = Vec::from_iter(self.sums.iter().map(|sum| (sum / self.count as f64) as f32));
        if all.is_empty() {
            Ok(Datum::Null)
        } else {
            datum(CompoundType { oid, length: None }, &all)
        }
    }
}
