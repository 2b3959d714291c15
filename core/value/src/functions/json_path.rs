//! `jsonb_path_query` and the other functions for SQL/JSON paths. Paths have the type `text`.

use shardforge_base::error::{SqlError, SqlState};

use super::json_path_parse::parse;
use super::json_path_run::{PathRun, caught};
use super::registry::{Outcome, SetOutcome};
use crate::datum::Datum;
use crate::types::json::canonical;

functions!(
    #[sql(4009 jsonb_path_match(JSONB, TEXT, JSONB, BOOL) -> BOOL, Immutable,
        names(&["target", "path", "vars", "silent"]), defaults(&["{}", "false"]))]
    fn matches(target: &str, path: &str, variables: &str, silent: bool) -> Outcome {
        let found = values(target, path, variables, silent)?;
        match found.as_deref() {
            Some([one]) if one == "true" => Ok(Datum::Bool(true)),
            Some([one]) if one == "false" => Ok(Datum::Bool(false)),
            Some([one]) if one == "null" => Ok(Datum::Null),
            Some(_) if !silent => {
                Err(SqlError::new(SqlState::new("22038"), "single boolean result is expected"))
            }
            _ => Ok(Datum::Null), // suppressed
        }
    }

    #[sql(4006 jsonb_path_query(JSONB, TEXT, JSONB, BOOL) -> JSONB, Immutable,
        names(&["target", "path", "vars", "silent"]), defaults(&["{}", "false"]))]
    fn query(target: &str, path: &str, variables: &str, silent: bool) -> SetOutcome {
        let found = values(target, path, variables, silent)?.unwrap_or_default();
        Ok(Box::new(found.into_iter().map(|value| Ok(vec![json(value)]))))
    }

    #[sql(4007 jsonb_path_query_array(JSONB, TEXT, JSONB, BOOL) -> JSONB, Immutable,
        names(&["target", "path", "vars", "silent"]), defaults(&["{}", "false"]))]
    fn query_array(target: &str, path: &str, variables: &str, silent: bool) -> Outcome {
        let found = values(target, path, variables, silent)?.unwrap_or_default();
        Ok(json(canonical(&format!("[{}]", found.join(", ")))?))
    }

    #[sql(4008 jsonb_path_query_first(JSONB, TEXT, JSONB, BOOL) -> JSONB, Immutable,
        names(&["target", "path", "vars", "silent"]), defaults(&["{}", "false"]))]
    fn query_first(target: &str, path: &str, variables: &str, silent: bool) -> Outcome {
        let first =
            values(target, path, variables, silent)?.and_then(|found| found.into_iter().next());
        Ok(first.map_or(Datum::Null, json))
    }

    #[sql(4005 jsonb_path_exists(JSONB, TEXT, JSONB, BOOL) -> BOOL, Immutable,
        names(&["target", "path", "vars", "silent"]), defaults(&["{}", "false"]))]
    fn exists(target: &str, path: &str, variables: &str, silent: bool) -> Outcome {
        let found = values(target, path, variables, silent)?;
        Ok(found.map_or(Datum::Null, |found| Datum::Bool(!found.is_empty())))
    }

    #[sql(4010 jsonb_path_exists_opr(JSONB, TEXT) -> BOOL as "@?", Immutable)]
    fn exists_operator(target: &str, path: &str) -> Outcome {
        exists(target, path, "{}", true)
    }

    #[sql(4011 jsonb_path_match_opr(JSONB, TEXT) -> BOOL as "@@", Immutable)]
    fn matches_operator(target: &str, path: &str) -> Outcome {
        matches(target, path, "{}", true)
    }
);

fn json(text: String) -> Datum {
    Datum::Json(text.into())
}

/// Returns the values that a path selects. Returns `None` if an error of the data is suppressed.
fn values(
    target: &str,
    path: &str,
    variables: &str,
    silent: bool,
) -> Result<Option<Vec<String>>, SqlError> {
    let found = PathRun::new(&parse(path)?, target, variables).all();
    if silent { caught(found) } else { found.map(Some) }
}
