//! `jsonb_path_query` and the other functions for SQL/JSON paths. Paths have the type `text`.

use super::hook::BindHook;
use shardforge_base::error::{SqlError, SqlState};

use super::arguments::{Arguments, FromArguments};
use super::json_path_run::{PathRun, caught};
use super::registry::{Outcome, SetOutcome, Volatility, invalid};
use crate::datum::Datum;
use crate::types::json::path::parse;
use crate::types::json::{JsonKind, canonical, kind};

const NAMES: &[&str] = &["target", "path", "vars", "silent"];
const DEFAULTS: &[&str] = &["{}", "false"];

functions!(
    #[sql(2030 jsonb_path_match_tz(JSONB, TEXT, JSONB, BOOL) -> BOOL, Stable, names(NAMES), defaults(DEFAULTS), bind(BindHook::JsonPath))]
    #[sql(4009 jsonb_path_match(JSONB, TEXT, JSONB, BOOL) -> BOOL, Immutable, names(NAMES), defaults(DEFAULTS), bind(BindHook::JsonPath))]
    #[sql(4011 jsonb_path_match_opr(JSONB, TEXT) -> BOOL as "@@", Immutable, bind(BindHook::JsonPath))]
    fn matches(found: Selection) -> Outcome {
        let is_silent = found.is_silent;
        match &found.checked()?[..] {
            [one] if kind(one) == JsonKind::Bool => Ok(Datum::Bool(one == "true")),
            all if is_silent || all == ["null"] => Ok(Datum::Null),
            _ => Err(SqlError::new(SqlState::new("22038"), "single boolean result is expected")),
        }
    }

    #[sql(1179 jsonb_path_query_tz(JSONB, TEXT, JSONB, BOOL) -> JSONB, Stable, names(NAMES), defaults(DEFAULTS), bind(BindHook::JsonPath))]
    #[sql(4006 jsonb_path_query(JSONB, TEXT, JSONB, BOOL) -> JSONB, Immutable, names(NAMES), defaults(DEFAULTS), bind(BindHook::JsonPath))]
    fn query(found: Selection) -> SetOutcome {
        Ok(Box::new(found.checked()?.into_iter().map(|value| Ok(vec![json(value)]))))
    }

    #[sql(1180 jsonb_path_query_array_tz(JSONB, TEXT, JSONB, BOOL) -> JSONB, Stable, names(NAMES), defaults(DEFAULTS), bind(BindHook::JsonPath))]
    #[sql(4007 jsonb_path_query_array(JSONB, TEXT, JSONB, BOOL) -> JSONB, Immutable, names(NAMES), defaults(DEFAULTS), bind(BindHook::JsonPath))]
    fn query_array(found: Selection) -> Outcome {
        Ok(json(canonical(&format!("[{}]", found.checked()?.join(", ")))?))
    }

    #[sql(2023 jsonb_path_query_first_tz(JSONB, TEXT, JSONB, BOOL) -> JSONB, Stable, names(NAMES), defaults(DEFAULTS), bind(BindHook::JsonPath))]
    #[sql(4008 jsonb_path_query_first(JSONB, TEXT, JSONB, BOOL) -> JSONB, Immutable, names(NAMES), defaults(DEFAULTS), bind(BindHook::JsonPath))]
    fn query_first(found: Selection) -> Outcome {
        Ok(found.checked()?.into_iter().next().map_or(Datum::Null, json))
    }

    /// In lax mode, an error after the first value does not count.
    #[sql(1177 jsonb_path_exists_tz(JSONB, TEXT, JSONB, BOOL) -> BOOL, Stable, names(NAMES), defaults(DEFAULTS), bind(BindHook::JsonPath))]
    #[sql(4005 jsonb_path_exists(JSONB, TEXT, JSONB, BOOL) -> BOOL, Immutable, names(NAMES), defaults(DEFAULTS), bind(BindHook::JsonPath))]
    #[sql(4010 jsonb_path_exists_opr(JSONB, TEXT) -> BOOL as "@?", Immutable, bind(BindHook::JsonPath))]
    fn exists(found: Selection) -> Outcome {
        if found.error.is_none() || !found.is_strict && !found.values.is_empty() {
            return Ok(Datum::Bool(!found.values.is_empty()));
        }
        found.checked().map(|_| Datum::Null)
    }
);

fn json(text: String) -> Datum {
    Datum::Json(text.into())
}

/// The values that a path selects, up to the first error of the data.
pub(super) struct Selection {
    pub(super) values: Vec<String>,
    pub(super) error: Option<SqlError>,
    pub(super) is_silent: bool,
    pub(super) is_strict: bool,
}

impl Selection {
    fn checked(self) -> Result<Vec<String>, SqlError> {
        self.error.filter(|_| !self.is_silent).map_or(Ok(self.values), Err)
    }
}

impl FromArguments<'_> for Selection {
    /// Takes the arguments `target`, `path`, `vars` and `silent`, and evaluates the path. The operators lack the last two, and are silent.
    fn take(arguments: &mut Arguments<'_>) -> Result<Self, SqlError> {
        let target = arguments.take::<&str>()?;
        let path = parse(arguments.take::<&str>()?)?;
        let variables = arguments.take::<Option<&str>>()?.unwrap_or("{}");
        if kind(variables) != JsonKind::Object {
            let detail =
                "Jsonpath parameters should be encoded as key-value pairs of \"vars\" object.";
            return Err(invalid("\"vars\" argument is not an object").detail(detail));
        }
        let is_silent = arguments.take::<Option<bool>>()?.unwrap_or(true);
        // Only the STABLE variants, such as `jsonb_path_query_tz`, may use the time zone of the session.
        let session =
            (arguments.function.volatility == Volatility::Stable).then_some(arguments.context);
        let mut values = Vec::new();
        let outcome = PathRun::new(&path, target, variables, session).all(&mut values);
        // An error of the data (class 22) is kept in `error`. Any other error fails the call at once.
        caught(outcome.clone())?;
        Ok(Self { values, error: outcome.err(), is_silent, is_strict: path.strict })
    }
}
