//! The conditions of TABLESAMPLE. Both methods choose single rows.

use shardforge_base::error::{SqlError, SqlState};
use shardforge_base::map::stable_hash;

use super::registry::Outcome;
use crate::datum::Datum;
use crate::expr::EvalContext;

functions!(
    #[sql(9522 tablesample(FLOAT8) -> BOOL, Volatile, lax, internal)]
    fn random(percent: Option<f64>, context: &EvalContext<'_>) -> Outcome {
        is_chosen(percent, context.random_bits()?)
    }

    /// The id of a row begins with its stamp, its version and its table. Only the rest counts, so an update keeps the row in its samples.
    #[sql(9523 tablesample(FLOAT8, FLOAT8, BYTEA) -> BOOL, Stable, lax, internal)]
    fn repeatable(percent: Option<f64>, seed: Option<f64>, id: &[u8]) -> Outcome {
        let Some(seed) = seed else {
            return Err(SqlError::new(
                SqlState::new("2202G"),
                "TABLESAMPLE REPEATABLE parameter cannot be null",
            ));
        };
        is_chosen(
            percent,
            stable_hash(&[&seed.to_be_bytes(), id.get(16..).unwrap_or_default()].concat()),
        )
    }
);

/// Whether a row is in the sample. `bits` is a random number or the hash of the row; its low 32 bits are read as a fraction of one.
fn is_chosen(percent: Option<f64>, bits: u64) -> Outcome {
    let message = match percent {
        Some(percent @ 0.0..=100.0) => {
            return Ok(Datum::Bool(f64::from(bits as u32) * 100.0 < percent * (1u64 << 32) as f64));
        }
        Some(_) => "sample percentage must be between 0 and 100",
        None => "TABLESAMPLE parameter cannot be null",
    };
    Err(SqlError::new(SqlState::new("2202H"), message))
}
