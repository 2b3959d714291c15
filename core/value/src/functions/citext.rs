//! Functions of the extension `citext`. They ignore case, and are defined by the functions for `text`.

use shardforge_base::error::SqlError;

use super::registry::{FunctionDef, Outcome, SetOutcome, call, call_id, call_set, candidates};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::case::{lower_case, upper_case};
use crate::types::compound::Compound;
use crate::types::type_table::oid;

const REGEXP_REPLACE: u32 = 2285;
const REGEXP_SPLIT: u32 = 2768;

functions!(
    #[sql(14010 regexp_match(CITEXT, CITEXT) -> TEXT_ARRAY, Immutable)]
    #[sql(14011 regexp_match(CITEXT, CITEXT, TEXT) -> TEXT_ARRAY, Immutable)]
    #[sql(14012 regexp_replace(CITEXT, CITEXT, TEXT) -> TEXT, Immutable)]
    #[sql(14013 regexp_replace(CITEXT, CITEXT, TEXT, TEXT) -> TEXT, Immutable)]
    #[sql(14014 regexp_split_to_array(CITEXT, CITEXT) -> TEXT_ARRAY, Immutable)]
    #[sql(14015 regexp_split_to_array(CITEXT, CITEXT, TEXT) -> TEXT_ARRAY, Immutable)]
    fn with_pattern(function: &FunctionDef, given: &[Datum], context: &EvalContext<'_>) -> Outcome {
        let args = with_flags(function, given)?;
        call(for_text(function, &args), &args, context)
    }

    #[sql(14016 regexp_matches(CITEXT, CITEXT) -> TEXT_ARRAY, Immutable)]
    #[sql(14017 regexp_matches(CITEXT, CITEXT, TEXT) -> TEXT_ARRAY, Immutable)]
    #[sql(14018 regexp_split_to_table(CITEXT, CITEXT) -> TEXT, Immutable)]
    #[sql(14019 regexp_split_to_table(CITEXT, CITEXT, TEXT) -> TEXT, Immutable)]
    fn rows_with_pattern(
        function: &FunctionDef,
        given: &[Datum],
        context: &EvalContext<'_>,
    ) -> SetOutcome {
        let args = with_flags(function, given)?;
        call_set(for_text(function, &args), &args, context)
    }

    #[sql(14020 strpos(CITEXT, CITEXT) -> INT4, Immutable)]
    #[sql(14021 replace(CITEXT, CITEXT, CITEXT) -> TEXT, Immutable)]
    #[sql(14022 split_part(CITEXT, CITEXT, INT4) -> TEXT, Immutable)]
    #[sql(14023 translate(CITEXT, CITEXT, TEXT) -> TEXT, Immutable)]
    fn with_string(function: &FunctionDef, given: &[Datum], context: &EvalContext<'_>) -> Outcome {
        let args = as_texts(given);
        let string = args[0].clone();
        let part = args[1].get::<&str>()?;
        let lower = Datum::text(&lower_case(part));
        let upper = Datum::text(&upper_case(part));
        let plain = |args: &[Datum]| call(for_text(function, args), args, context);
        // `replace` and `split_part` ignore case by a regular expression that matches `part` literally.
        let escaped = part
            .chars()
            .flat_map(|c| c.is_ascii_punctuation().then_some('\\').into_iter().chain([c]));
        let pattern = Datum::text(&String::from_iter(escaped));
        match function.name {
            "strpos" => plain(&[Datum::text(&lower_case(string.get()?)), lower]),
            "replace" => call_id(
                REGEXP_REPLACE,
                &[string, pattern, args[2].clone(), Datum::text("gi")],
                context,
            ),
            "translate" => {
                plain(&[plain(&[string, lower, args[2].clone()])?, upper, args[2].clone()])
            }
            // `split_part`
            _ => {
                let parts = call_id(REGEXP_SPLIT, &[string, pattern, Datum::text("i")], context)?;
                let at = usize::try_from(args[2].get::<i64>()? - 1).ok();
                Ok(at.and_then(|at| parts.listed().get(at).cloned()).unwrap_or_default())
            }
        }
    }

    #[sql(14032 texticlike(CITEXT, CITEXT) -> BOOL, Immutable)]
    #[sql(14033 texticlike(CITEXT, TEXT) -> BOOL, Immutable)]
    #[sql(14034 texticnlike(CITEXT, CITEXT) -> BOOL, Immutable)]
    #[sql(14035 texticnlike(CITEXT, TEXT) -> BOOL, Immutable)]
    #[sql(14036 texticregexeq(CITEXT, CITEXT) -> BOOL, Immutable)]
    #[sql(14037 texticregexeq(CITEXT, TEXT) -> BOOL, Immutable)]
    #[sql(14038 texticregexne(CITEXT, CITEXT) -> BOOL, Immutable)]
    #[sql(14039 texticregexne(CITEXT, TEXT) -> BOOL, Immutable)]
    fn matches(function: &FunctionDef, given: &[Datum], context: &EvalContext<'_>) -> Outcome {
        let args = as_texts(given);
        call(for_text(function, &args), &args, context)
    }

    #[sql(14024 citext_cmp(CITEXT, CITEXT) -> INT4, Immutable)]
    #[sql(14025 citext_pattern_cmp(CITEXT, CITEXT) -> INT4, Immutable)]
    fn compare(left: &Datum, right: &Datum) -> Outcome {
        Ok(Datum::Int4(left.compare(right) as i32))
    }

    #[sql(14026 citext_smaller(CITEXT, CITEXT) -> CITEXT, Immutable)]
    fn smaller(left: &Datum, right: &Datum) -> Outcome {
        Ok(if left.compare(right).is_lt() { left } else { right }.clone())
    }

    #[sql(14027 citext_larger(CITEXT, CITEXT) -> CITEXT, Immutable)]
    fn larger(left: &Datum, right: &Datum) -> Outcome {
        Ok(if left.compare(right).is_gt() { left } else { right }.clone())
    }
);

fn as_texts(given: &[Datum]) -> Vec<Datum> {
    given
        .iter()
        .map(|value| {
            value
                .get::<&Compound>()
                .map_or_else(|_| value.clone(), |citext| Datum::text(citext.text()))
        })
        .collect()
}

/// Returns the function with the same name for arguments that are no `citext`.
fn for_text(function: &FunctionDef, args: &[Datum]) -> &'static FunctionDef {
    let types =
        || args.iter().map(|value| if value.as_str().is_some() { oid::TEXT } else { oid::INT4 });
    candidates(function.name)
        .iter()
        .find(|candidate| candidate.args.iter().copied().eq(types()))
        .expect("the function for text is declared")
}

/// Returns the arguments with the flag `i` before the given flags, which can override it.
fn with_flags(function: &FunctionDef, given: &[Datum]) -> Result<Vec<Datum>, SqlError> {
    let mut args = as_texts(given);
    let at = if function.name == "regexp_replace" { 3 } else { 2 };
    args.resize(at + 1, Datum::text(""));
    args[at] = Datum::text(&format!("i{}", args[at].get::<&str>()?));
    Ok(args)
}
