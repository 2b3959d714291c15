//! Functions that generate series.
//!
//! Their rows are computed one by one, so a long series takes no memory.

use shardforge_base::error::SqlError;

use super::datetime_operators::later;
use super::registry::{FunctionDef, SetOutcome, invalid};
use crate::datum::{Array, Datum};
use crate::expr::EvalContext;
use crate::types::interval::Interval;
use crate::types::numeric::Numeric;
use crate::types::type_table::oid;

functions!(
    /// `generate_series` of integers.
    #[sql(1066 generate_series(INT4, INT4, INT4) -> INT4, Immutable)]
    #[sql(1067 generate_series(INT4, INT4) -> INT4, Immutable)]
    #[sql(1068 generate_series(INT8, INT8, INT8) -> INT8, Immutable)]
    #[sql(1069 generate_series(INT8, INT8) -> INT8, Immutable)]
    fn integers(start: i64, stop: i64, step: Option<i64>, function: &FunctionDef) -> SetOutcome {
        let step = step.unwrap_or(1);
        if step == 0 {
            return Err(zero_step());
        }
        let short = function.returns == oid::INT4;
        let mut next = Some(start);
        column(std::iter::from_fn(move || {
            let value =
                next.filter(|value| if 0 < step { *value <= stop } else { stop <= *value })?;
            next = value.checked_add(step);
            Some(match i32::try_from(value) {
                Ok(value) if short => Datum::Int4(value),
                _ => Datum::Int8(value), // `bigint`
            })
        }))
    }

    /// `generate_series` of `numeric` values.
    #[sql(3259 generate_series(NUMERIC, NUMERIC, NUMERIC) -> NUMERIC, Immutable)]
    #[sql(3260 generate_series(NUMERIC, NUMERIC) -> NUMERIC, Immutable)]
    fn numerics(start: &Numeric, stop: &Numeric, step: Option<&Numeric>) -> SetOutcome {
        let start = start.clone();
        let stop = stop.clone();
        let step = step.cloned().unwrap_or_else(|| Numeric::from(1i64));
        for (number, name) in [(&start, "start value"), (&stop, "stop value"), (&step, "step size")]
        {
            if !number.is_finite() {
                let what = if *number == Numeric::nan() { "NaN" } else { "infinity" };
                return Err(invalid(&format!("{name} cannot be {what}")));
            }
        }
        if step.is_zero() {
            return Err(zero_step());
        }
        let down = step.is_negative();
        let mut next = Some(start);
        Ok(Box::new(std::iter::from_fn(move || {
            let value = next.take().filter(|v| if down { stop <= *v } else { *v <= stop })?;
            match value.add(&step) {
                Ok(after) => next = Some(after),
                Err(error) => return Some(Err(error)),
            }
            Some(Ok(vec![Datum::Numeric(value)]))
        })))
    }

    /// `generate_series` of timestamps.
    #[sql(938 generate_series(TIMESTAMP, TIMESTAMP, INTERVAL) -> TIMESTAMP, Immutable)]
    #[sql(939 generate_series(TIMESTAMPTZ, TIMESTAMPTZ, INTERVAL) -> TIMESTAMPTZ, Stable)]
    fn moments(
        start: &Datum,
        stop: &Datum,
        step: Interval,
        context: &EvalContext<'_>,
    ) -> SetOutcome {
        let start = start.clone();
        let stop = stop.clone();
        let zone = context.zone.clone();
        if step.span() == 0 {
            return Err(zero_step());
        }
        let down = step.span() < 0;
        let mut next = Some(start);
        Ok(Box::new(std::iter::from_fn(move || {
            let value = next.take().filter(|v| if down { stop <= *v } else { *v <= stop })?;
            match later(&value, step, &EvalContext::new(&zone)) {
                Ok(after) => next = Some(after),
                Err(error) => return Some(Err(error)),
            }
            Some(Ok(vec![value]))
        })))
    }

    #[sql(1191 generate_subscripts(ANYARRAY, INT4, BOOL) -> INT4, Immutable)]
    #[sql(1192 generate_subscripts(ANYARRAY, INT4) -> INT4, Immutable)]
    fn subscripts(array: &Array, dimension: i64, reverse: Option<bool>) -> SetOutcome {
        let reverse = reverse.unwrap_or(false);
        let [low, high] = array.ends_of(dimension).unwrap_or([1, 0]);
        column(
            (low..=high).map(move |at| Datum::Int4(if reverse { high - (at - low) } else { at })),
        )
    }

    /// The subscripts of `int2vector` and `oidvector` begin at 0.
    #[sql(9206 generate_subscripts(INT2VECTOR, INT4) -> INT4, Immutable)]
    #[sql(9207 generate_subscripts(OIDVECTOR, INT4) -> INT4, Immutable)]
    fn vector_subscripts(vector: &Array, dimension: i64) -> SetOutcome {
        let len = if dimension == 1 { vector.items.len() as i32 } else { 0 };
        Ok(Box::new((0..len).map(|at| Ok(vec![Datum::Int4(at)]))))
    }
);

pub(super) fn column(values: impl Iterator<Item = Datum> + 'static) -> SetOutcome {
    Ok(Box::new(values.map(|value| Ok(vec![value]))))
}

fn zero_step() -> SqlError {
    invalid("step size cannot equal zero")
}
