//! Removes rows from an aggregate, for window frames whose start moves.
//!
//! # Source
//!
//! PostgreSQL 15, "Moving-Aggregate Mode".

use super::{Accumulator, AggregateKind, State};
use crate::datum::Datum;
use crate::types::numeric::Numeric;
use shardforge_base::error::SqlError;
use shardforge_base::work;

/// Returns the argument of an exact aggregate. That of a variance may be an integer.
pub(super) fn exact_number(value: &Datum) -> Numeric {
    match value {
        Datum::Numeric(number) => number.clone(),
        _ => Numeric::from(value.as_i64().unwrap_or(0)),
    }
}

/// Returns how many values have the scale of the total of two sums. Each sum comes with that number for itself.
pub(super) fn widest_after(left: (&Numeric, u64), right: (&Numeric, u64)) -> u64 {
    let scale = left.0.dscale().max(right.0.dscale());
    [left, right].iter().filter(|(sum, _)| sum.dscale() == scale).map(|(_, count)| count).sum()
}

impl Accumulator {
    /// Removes the arguments of a row that was added before. Returns `false` and changes nothing if the result of the
    /// other rows cannot be computed that way.
    ///
    /// # Errors
    ///
    /// 22003 if a sum overflows.
    pub fn remove(&mut self, args: &[Datum]) -> Result<bool, SqlError> {
        let value = args.first().unwrap_or(&Datum::Null);
        if self.ignores(value) {
            return Ok(true);
        }
        match &mut self.state {
            State::Count(count) => *count -= 1,
            State::Int { count, sum } => {
                *count -= 1;
                *sum -= i128::from(value.as_i64().unwrap_or(0));
            }
            State::Numeric { count, sum, squares, widest } => {
                let number = exact_number(value);
                // Without the last value of the largest scale, the sum has a smaller scale.
                let is_widest = sum.is_finite() && number.dscale() == sum.dscale();
                if !number.is_finite() || is_widest && *widest == 1 {
                    return Ok(false);
                }
                (*count, *widest) = (*count - 1, *widest - u64::from(is_widest));
                work::charge_bytes((sum.digits().len() + number.digits().len()) * 4);
                *sum = sum.sub(&number)?;
                if matches!(self.kind, AggregateKind::SpreadNumeric { .. }) {
                    *squares = squares.sub(&number.mul(&number)?)?;
                }
            }
            _ => return Ok(false), // the others have no exact inverse
        }
        Ok(true)
    }
}
