//! Statistics of pairs of numbers: covariance, correlation and linear regression.

use serde::{Deserialize, Serialize};

use crate::datum::Datum;
use shardforge_base::error::{SqlError, sqlstate};

/// A statistic of the pairs `(y, x)`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Hash, Serialize, Deserialize)]
pub enum PairStatistic {
    /// `corr`
    Correlation,
    /// `covar_pop`
    CovariancePopulation,
    /// `covar_samp`
    CovarianceSample,
    /// `regr_avgx`
    MeanX,
    /// `regr_avgy`
    MeanY,
    /// `regr_count`
    Count,
    /// `regr_intercept`
    Intercept,
    /// `regr_r2`
    Determination,
    /// `regr_slope`
    Slope,
    /// `regr_sxx`
    SpreadX,
    /// `regr_sxy`
    SpreadBoth,
    /// `regr_syy`
    SpreadY,
}

/// Sums over pairs, as in `float8_regr_accum`.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct PairSums {
    count: i64,
    sum_x: f64,
    sum_y: f64,
    /// Sum of the squared distances of x from its mean.
    spread_x: f64,
    spread_y: f64,
    /// Sum of the products of both distances.
    spread_both: f64,
}

impl PairSums {
    /// Adds a pair. Returns 22003 if a sum overflows.
    pub(super) fn add(&mut self, y: f64, x: f64) -> Result<(), SqlError> {
        let before = self.count as f64;
        self.count += 1;
        let count = self.count as f64;
        self.sum_x += x;
        self.sum_y += y;
        if 0.0 < before {
            let step_x = x * count - self.sum_x;
            let step_y = y * count - self.sum_y;
            let scale = 1.0 / (count * before);
            self.spread_x += step_x * step_x * scale;
            self.spread_y += step_y * step_y * scale;
            self.spread_both += step_x * step_y * scale;
            let sums = [self.sum_x, self.sum_y, self.spread_x, self.spread_y, self.spread_both];
            if x.is_finite() && y.is_finite() && sums.iter().any(|sum| sum.is_infinite()) {
                let message = "value out of range: overflow";
                return Err(SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message));
            }
            return Ok(());
        }
        if !x.is_finite() {
            (self.spread_x, self.spread_both) = (f64::NAN, f64::NAN);
        }
        if !y.is_finite() {
            (self.spread_y, self.spread_both) = (f64::NAN, f64::NAN);
        }
        Ok(())
    }

    /// Returns a statistic of all pairs.
    pub(super) fn finish(&self, statistic: PairStatistic) -> Datum {
        let Self { count, sum_x, sum_y, spread_x, spread_y, spread_both } = *self;
        if statistic == PairStatistic::Count {
            return Datum::Int8(count);
        }
        if count == 0 {
            return Datum::Null;
        }
        let n = count as f64;
        let value = match statistic {
            PairStatistic::CovariancePopulation => spread_both / n,
            PairStatistic::CovarianceSample if count < 2 => return Datum::Null,
            PairStatistic::CovarianceSample => spread_both / (n - 1.0),
            PairStatistic::MeanX => sum_x / n,
            PairStatistic::MeanY => sum_y / n,
            PairStatistic::SpreadX => spread_x,
            PairStatistic::SpreadBoth => spread_both,
            PairStatistic::SpreadY => spread_y,
            // The others are not defined if all x are equal.
            _ if spread_x == 0.0 => return Datum::Null,
            PairStatistic::Correlation if spread_y == 0.0 => return Datum::Null,
            PairStatistic::Correlation => spread_both / (spread_x * spread_y).sqrt(),
            PairStatistic::Determination if spread_y == 0.0 => 1.0,
            PairStatistic::Determination => (spread_both * spread_both) / (spread_x * spread_y),
            PairStatistic::Slope => spread_both / spread_x,
            PairStatistic::Intercept => (sum_y - sum_x * spread_both / spread_x) / n,
            PairStatistic::Count => n, // returned above
        };
        Datum::Float8(value)
    }
}
