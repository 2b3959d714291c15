//! The functions that monitoring tools call; see [`super::table`].
//!
//! A node has no single position in its log, no standby and no ids of transactions that wrap around. The functions about
//! them return NULL or no rows.

use super::Implementation::{Catalog as Above, Native as Do, Set};
use super::Volatility::{Immutable as I, Stable as S, Volatile as V};
use super::operator_table::op;
use super::table::{STRICT, def};
use super::table_set::columns;
use super::{Args, FunctionDef, OperatorDef, Outcome, SetRows};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::compound::position;
use crate::types::numeric::Numeric;
use shardforge_base::error::SqlError;

#[rustfmt::skip]
pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def(1181, "age", &[28], 23, S, STRICT, Do(unknown)),
    def(2274, "pg_stat_reset", &[], 2278, V, STRICT, Above),
    def(2621, "pg_reload_conf", &[], 16, V, STRICT, Above),
    def(2849, "pg_current_wal_lsn", &[], 3220, V, STRICT, Do(unknown)),
    def(3165, "pg_wal_lsn_diff", &[3220, 3220], 1700, I, STRICT, Do(distance)),
    def(3237, "pg_lsn_mi", &[3220, 3220], 1700, I, STRICT, Do(distance)),
    columns(def(3318, "pg_stat_get_progress_info", &[25], 2249, S, STRICT, Set(no_rows)), PROGRESS),
    columns(def(3354, "pg_ls_waldir", &[], 2249, V, STRICT, Set(log_segments)), &[("name", 25), ("size", 20), ("modification", 1184)]),
    def(3820, "pg_last_wal_receive_lsn", &[], 3220, V, STRICT, Do(unknown)),
    def(3821, "pg_last_wal_replay_lsn", &[], 3220, V, STRICT, Do(unknown)),
    def(3830, "pg_last_xact_replay_timestamp", &[], 1184, V, STRICT, Do(unknown)),
    def(3939, "mxid_age", &[28], 23, S, STRICT, Do(unknown)),
];

pub(super) const OPERATORS: &[OperatorDef] = &[op("-", 3220, 3220, 1700, 3237)];

#[rustfmt::skip]
const PROGRESS: &[(&str, u32)] = &[
    ("pid", 23), ("datid", 26), ("relid", 26), ("param1", 20), ("param2", 20), ("param3", 20), ("param4", 20),
    ("param5", 20), ("param6", 20), ("param7", 20), ("param8", 20), ("param9", 20), ("param10", 20), ("param11", 20), ("param12", 20),
    ("param13", 20), ("param14", 20), ("param15", 20), ("param16", 20), ("param17", 20), ("param18", 20), ("param19", 20), ("param20", 20),
];

fn unknown(_: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(Datum::Null)
}

fn no_rows(_: Args<'_>, _: &EvalContext<'_>) -> Result<SetRows, SqlError> {
    Ok(Box::new(std::iter::empty()))
}

fn log_segments(args: Args<'_>, context: &EvalContext<'_>) -> Result<SetRows, SqlError> {
    let values = context.call_catalog("pg_ls_waldir", args.0)?;
    let Datum::Array(values) = values else { return no_rows(args, context) };
    let rows: Vec<_> = values.items.chunks(3).map(|row| Ok(row.to_vec())).collect();
    Ok(Box::new(rows.into_iter()))
}

/// Returns the bytes from the second position to the first.
fn distance(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (to, from) = (position::of(args.compound(0)?), position::of(args.compound(1)?));
    Ok(Datum::Numeric(Numeric::from(i128::from(to) - i128::from(from))))
}
