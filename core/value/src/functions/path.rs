//! `jsonb_path_query` and the other functions for SQL/JSON paths. Paths have the type `text`.

use super::path_parse::parse;
use super::path_run::{PathRun, caught};
use super::{Args, Outcome, SetRows};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::json::canonical;
use shardforge_base::error::{SqlError, SqlState};

/// Returns the values for the arguments `(value, path, variables, silent)`. The last two may be missing. Returns `None` if
/// an error of the data is suppressed.
fn values(args: Args<'_>, silent: bool) -> Result<Option<Vec<String>>, SqlError> {
    let path = parse(args.str(1)?)?;
    let variables = if args.len() < 3 { "{}" } else { args.str(2)? };
    let silent = silent || 3 < args.len() && args.bool(3)?;
    let found = PathRun::new(&path, args.str(0)?, variables).all();
    if silent { caught(found) } else { found.map(Some) }
}

fn json(text: String) -> Datum {
    Datum::Json(text.into())
}

fn exists_in(args: Args<'_>, silent: bool) -> Outcome {
    Ok(values(args, silent)?.map_or(Datum::Null, |found| Datum::Bool(!found.is_empty())))
}

pub(super) fn exists(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    exists_in(args, false)
}

/// `value @? path`
pub(super) fn exists_operator(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    exists_in(args, true)
}

fn match_in(args: Args<'_>, silent: bool) -> Outcome {
    let found = values(args, silent)?;
    match found.as_deref() {
        Some([one]) if one == "true" => Ok(Datum::Bool(true)),
        Some([one]) if one == "false" => Ok(Datum::Bool(false)),
        Some([one]) if one == "null" => Ok(Datum::Null),
        Some(_) if !silent && (args.len() < 4 || !args.bool(3)?) => {
            Err(SqlError::new(SqlState::new("22038"), "single boolean result is expected"))
        }
        _ => Ok(Datum::Null), // suppressed
    }
}

pub(super) fn matches(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    match_in(args, false)
}

/// `value @@ path`
pub(super) fn matches_operator(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    match_in(args, true)
}

pub(super) fn query(args: Args<'_>, _: &EvalContext<'_>) -> Result<SetRows, SqlError> {
    let found = values(args, false)?.unwrap_or_default();
    Ok(Box::new(found.into_iter().map(|value| Ok(vec![json(value)]))))
}

pub(super) fn query_array(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let found = values(args, false)?.unwrap_or_default();
    Ok(json(canonical(&format!("[{}]", found.join(", ")))?))
}

pub(super) fn query_first(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let first = values(args, false)?.and_then(|found| found.into_iter().next());
    Ok(first.map_or(Datum::Null, json))
}
