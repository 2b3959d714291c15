//! Percentiles and the most frequent value of sorted values.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::functions::{self, FunctionId};
use crate::types::DataType;
use crate::types::bounds::{check_array, collect_parts};
use crate::types::datetime::Zone;
use shardforge_base::error::{SqlError, sqlstate};

/// The sorted values of a percentile, and its direct argument.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Percentiles {
    /// The number of all values, if it was declared before the first.
    pub(super) expected: Option<usize>,
    /// The positions that the result needs. `None` means all.
    wanted: Option<BTreeSet<usize>>,
    /// The values at these positions.
    kept: Vec<(usize, Datum)>,
    pub(super) bytes: usize,
    count: usize,
    /// A fraction, or an array of them.
    fraction: Datum,
}

/// Returns the positions that a percentile of `count` values needs: the discrete one, and the neighbours of the
/// continuous one.
fn positions(fraction: f64, count: usize) -> [usize; 3] {
    let last = count.saturating_sub(1);
    let place = fraction * last as f64;
    [(fraction * count as f64).ceil() - 1.0, place.floor(), place.ceil()]
        .map(|at| last.min(at as usize))
}

impl Percentiles {
    pub(super) fn add(&mut self, value: &Datum, fraction: &Datum) -> Result<(), SqlError> {
        if self.count == 0 {
            self.fraction = fraction.clone();
            let fractions = match fraction {
                Datum::Array(fractions) => &fractions.items[..],
                one => std::slice::from_ref(one),
            };
            self.wanted = self.expected.map(|count| {
                fractions
                    .iter()
                    .flat_map(|fraction| positions(super::float(fraction), count))
                    .collect()
            });
        }
        if self.wanted.as_ref().is_none_or(|wanted| wanted.contains(&self.count)) {
            self.bytes += value.size_bytes();
            check_array(self.bytes)?;
            self.kept.push((self.count, value.clone()));
        }
        self.count += 1;
        Ok(())
    }

    /// Returns the percentile for a fraction, or an array of them for an array of fractions.
    pub(super) fn finish(&self, interpolate: bool, element: &DataType) -> Result<Datum, SqlError> {
        assert!(self.expected.is_none_or(|count| count == self.count), "wrong number of values");
        let of = |fraction: &Datum| match fraction {
            Datum::Float8(fraction) => percentile(self, *fraction, interpolate),
            _ => Ok(Datum::Null), // a null fraction, or no values
        };
        match &self.fraction {
            Datum::Array(all) => {
                Ok(all.with_items(element.clone(), collect_parts(all.items.iter().map(of))?))
            }
            one => of(one),
        }
    }
}

fn percentile(values: &Percentiles, fraction: f64, interpolate: bool) -> Result<Datum, SqlError> {
    if !(0.0..=1.0).contains(&fraction) {
        let message = format!("percentile value {fraction} is not between 0 and 1");
        return Err(SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message));
    }
    let Percentiles { kept, count, .. } = values;
    let value = |at: usize| kept[kept.partition_point(|(position, _)| *position < at)].1.clone();
    let [discrete, low, high] = positions(fraction, *count).map(value);
    if !interpolate {
        return Ok(discrete);
    }
    let place = fraction * (count - 1) as f64;
    let part = place - place.floor();
    match (&low, &high) {
        _ if part == 0.0 => Ok(low),
        (Datum::Float8(low), Datum::Float8(high)) => Ok(Datum::Float8(low + part * (high - low))),
        _ => {
            // `high - low`, times the part, plus `low`: the functions of the operators for intervals.
            let step = interval_call(1170, &high, &low)?;
            let step = interval_call(1618, &step, &Datum::Float8(part))?;
            interval_call(1169, &step, &low)
        }
    }
}

/// Calls a function for intervals, by its OID.
pub(super) fn interval_call(id: u32, left: &Datum, right: &Datum) -> Result<Datum, SqlError> {
    let zone = Zone::default();
    match functions::by_id(FunctionId(id)) {
        Some(def) => functions::call(def, &[left.clone(), right.clone()], &EvalContext::new(&zone)),
        None => Ok(Datum::Null), // never: the table of functions contains them
    }
}

/// The most frequent of sorted values, and the first one of several.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct MostFrequent {
    /// The result so far and the last value, each with its number of rows.
    pub(super) best: (Datum, u64),
    last: (Datum, u64),
}

impl MostFrequent {
    pub(super) fn add(&mut self, value: &Datum) {
        if self.last.0 != *value {
            self.last = (value.clone(), 0);
        }
        self.last.1 += 1;
        if self.best.1 < self.last.1 {
            self.best.clone_from(&self.last);
        }
    }
}
