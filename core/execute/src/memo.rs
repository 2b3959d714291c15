//! Keeps the rows of a subquery for the values of its parameters, so that it runs once for equal outer rows.

use std::collections::BTreeMap;

use crate::run::{PlanState, bytes_of, row_bytes};
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::are_identical;

/// The memory of all memos of one plan. Further results are not kept.
const BYTES_MAX: usize = 1 << 20;
/// A memo ends if it has so many results of which none was used again.
const UNUSED_MAX: usize = 2_048;

#[derive(Default)]
pub(crate) struct Memo {
    results: BTreeMap<Row, Vec<Row>>,
    has_hits: bool,
}

impl Memo {
    fn is_off(&self) -> bool {
        !self.has_hits && UNUSED_MAX <= self.results.len()
    }

    /// Returns the rows that are kept for identical parameters. Equal ones are not enough: `1.0` and `1.00` can give different results.
    pub(crate) fn get(&mut self, parameters: &[Datum]) -> Option<&Vec<Row>> {
        if self.is_off() {
            return None;
        }
        let (_, rows) = self
            .results
            .get_key_value(parameters)
            .filter(|(known, _)| are_identical(known, parameters))?;
        self.has_hits = true;
        Some(rows)
    }

    pub(crate) fn put(&mut self, parameters: Row, rows: Vec<Row>, run: &PlanState) {
        let bytes = run.memo_bytes.get() + 2 * row_bytes(&parameters) + bytes_of(&rows);
        // Composite values may contain types without an order.
        let is_ordered = !parameters.iter().any(|value| {
            matches!(
                value,
                Datum::Json(_) | Datum::Record(_) | Datum::Array(_) | Datum::Compound(_)
            )
        });
        if bytes < BYTES_MAX && is_ordered && !self.is_off() {
            run.memo_bytes.set(bytes);
            self.results.entry(parameters).or_insert(rows);
        }
    }
}
