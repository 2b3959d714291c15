//! Functions and operators of full text search.

use std::collections::{BTreeMap, BTreeSet};

use super::hook::BindHook;
use shardforge_base::error::{SqlError, SqlState, sqlstate};

use super::arguments::{Arguments, FromArguments};
use super::registry::{FunctionId, Outcome, SetOutcome, by_id, call, int, invalid};
use crate::datum::{Array, Datum};
use crate::expr::EvalContext;
use crate::search::configuration::{TextConfiguration, check_length};
use crate::search::tokens::{is_alphanumeric, is_space};
use crate::types::DataType;
use crate::types::bounds::WorkBudget;
use crate::types::compound::tsquery::TextQuery;
use crate::types::compound::tsvector::{Lexemes, POSITION};
use crate::types::compound::{Compound, tsquery, tsvector};
use crate::types::json::{self, Json};
use crate::types::type_table::oid;

functions!(
    #[sql(3745 to_tsvector(REGCONFIG, TEXT) -> TSVECTOR, Immutable)]
    #[sql(3749 to_tsvector(TEXT) -> TSVECTOR, Stable)]
    fn to_tsvector(configuration: TextConfiguration, text: &str) -> Outcome {
        tsvector::of_texts(configuration, [text])
    }

    #[sql(3746 to_tsquery(REGCONFIG, TEXT) -> TSQUERY, Immutable)]
    #[sql(3750 to_tsquery(TEXT) -> TSQUERY, Stable)]
    fn to_tsquery(configuration: TextConfiguration, text: &str) -> Outcome {
        tsquery::parse(text, Some(&configuration)).map(tsquery::datum)
    }

    #[sql(3747 plainto_tsquery(REGCONFIG, TEXT) -> TSQUERY, Immutable)]
    #[sql(3751 plainto_tsquery(TEXT) -> TSQUERY, Stable)]
    fn plainto_tsquery(configuration: TextConfiguration, text: &str) -> Outcome {
        let words: Vec<_> = configuration
            .lexemes(text)?
            .iter()
            .flatten()
            .map(|word| tsquery::operand(word))
            .collect();
        tsquery::parse(&words.join("&"), None).map(tsquery::datum)
    }

    #[sql(5001 phraseto_tsquery(TEXT) -> TSQUERY, Stable)]
    #[sql(5006 phraseto_tsquery(REGCONFIG, TEXT) -> TSQUERY, Immutable)]
    fn phraseto_tsquery(configuration: TextConfiguration, text: &str) -> Outcome {
        // The whole text is one quoted operand, whose words become a phrase. The blank keeps that operand from being empty.
        tsquery::parse(&tsquery::operand(&format!("{text} ")), Some(&configuration))
            .map(tsquery::datum)
    }

    #[sql(5007 websearch_to_tsquery(REGCONFIG, TEXT) -> TSQUERY, Immutable)]
    #[sql(5009 websearch_to_tsquery(TEXT) -> TSQUERY, Stable)]
    fn websearch_to_tsquery(configuration: TextConfiguration, text: &str) -> Outcome {
        // Translate the text to the syntax of `to_tsquery`: `"a b" or c -d` becomes `'a b '|'c '&!'d '`.
        check_length(text.len())?;
        let is_ignored = |c: char| is_space(c) || "!&|()<".contains(c);
        let mut query = String::new();
        let mut rest = text.trim_start_matches(is_ignored);
        while !rest.is_empty() {
            if !query.is_empty() {
                let after = after_or(rest);
                query.push(if after.is_some() { '|' } else { '&' });
                rest = after.unwrap_or(rest).trim_start_matches(is_ignored);
            }
            while let Some(after) = rest.strip_prefix('-') {
                query.push('!');
                rest = after.trim_start_matches(is_ignored);
            }
            let end =
                rest.char_indices().skip(1).find(|(_, c)| is_ignored(*c) || "\":".contains(*c));
            let (word, after) = match rest.strip_prefix('"') {
                Some(quoted) => quoted.split_once('"').unwrap_or((quoted, "")),
                None => rest.split_at(end.map_or(rest.len(), |(at, _)| at)),
            };
            query.push_str(&tsquery::operand(&format!("{word} ")));
            rest = after.trim_start_matches(is_ignored);
        }
        tsquery::parse(&query, Some(&configuration)).map(tsquery::datum)
    }

    #[sql(3624 setweight(TSVECTOR, INTERNAL_CHAR) -> TSVECTOR, Immutable)]
    #[sql(3320 setweight(TSVECTOR, INTERNAL_CHAR, TEXT_ARRAY) -> TSVECTOR, Immutable)]
    fn setweight(vector: &Compound, label: &str, only: Option<&Array>) -> Outcome {
        let weight = weight(label)?;
        let mut all = lexemes(vector)?;
        let only =
            only.map(|array| BTreeSet::from_iter(array.items.iter().filter_map(Datum::as_str)));
        let chosen = all
            .iter_mut()
            .filter(|(word, _)| only.as_ref().is_none_or(|only| only.contains(word.as_str())));
        chosen
            .flat_map(|(_, positions)| positions)
            .for_each(|position| *position = *position & POSITION | weight << 14);
        tsvector::datum(all)
    }

    #[sql(3319 ts_filter(TSVECTOR, INTERNAL_CHAR_ARRAY) -> TSVECTOR, Immutable)]
    fn ts_filter(vector: &Compound, labels: &Array) -> Outcome {
        let kept = strings(labels, "weight")?
            .into_iter()
            .map(weight)
            .collect::<Result<BTreeSet<_>, _>>()?;
        let mut all = lexemes(vector)?;
        all.values_mut().for_each(|positions| positions.retain(|at| kept.contains(&(at >> 14))));
        all.retain(|_, positions| !positions.is_empty());
        tsvector::datum(all)
    }

    #[sql(3322 unnest(TSVECTOR) -> RECORD {lexeme: TEXT, positions: INT2_ARRAY, weights: TEXT_ARRAY}, Immutable)]
    fn unnest(vector: &Compound) -> SetOutcome {
        Ok(Box::new(lexemes(vector)?.into_iter().map(|(word, positions)| {
            let list = |ty, item: fn(&u16) -> Datum| match positions.is_empty() {
                true => Datum::Null,
                false => Datum::array(ty, positions.iter().map(item).collect()),
            };
            let numbers = list(DataType::Int2, |at| Datum::Int2((at & POSITION).cast_signed()));
            let weights =
                list(DataType::Text, |at| Datum::text(["D", "C", "B", "A"][usize::from(at >> 14)]));
            Ok(vec![Datum::text(&word), numbers, weights])
        })))
    }

    #[sql(3759 get_current_ts_config() -> REGCONFIG, Stable)]
    fn current_configuration(context: &EvalContext<'_>) -> Outcome {
        let setting = by_id(FunctionId::CURRENT_SETTING).expect("the function is declared");
        let name = call(setting, &[Datum::text("default_text_search_config")], context)?;
        crate::expr::cast(
            &name,
            &DataType::Text,
            &DataType::compound(oid::REGCONFIG),
            true,
            context,
        )
    }

    /// `kinds` names the parts of the document that are converted. The default is its strings.
    #[sql(4209 to_tsvector(JSONB) -> TSVECTOR, Stable)]
    #[sql(4210 to_tsvector(JSON) -> TSVECTOR, Stable)]
    #[sql(4211 to_tsvector(REGCONFIG, JSONB) -> TSVECTOR, Immutable)]
    #[sql(4212 to_tsvector(REGCONFIG, JSON) -> TSVECTOR, Immutable)]
    #[sql(4213 jsonb_to_tsvector(JSONB, JSONB) -> TSVECTOR, Stable)]
    #[sql(4214 jsonb_to_tsvector(REGCONFIG, JSONB, JSONB) -> TSVECTOR, Immutable)]
    #[sql(4215 json_to_tsvector(JSON, JSONB) -> TSVECTOR, Stable)]
    #[sql(4216 json_to_tsvector(REGCONFIG, JSON, JSONB) -> TSVECTOR, Immutable)]
    fn json_to_tsvector(
        configuration: TextConfiguration,
        document: &str,
        kinds: Option<&str>,
    ) -> Outcome {
        check_length(document.len())?;
        let kinds = json_kinds(kinds.unwrap_or("\"string\""))?;
        let document = json::parse(document, "json")?;
        let mut open = vec![(None, &document)];
        let mut texts = Vec::<(&str, &str)>::new();
        while let Some((key, value)) = open.pop() {
            texts.extend(key.map(|key| ("key", key)));
            match value {
                Json::Null => {}
                Json::Bool(flag) => texts.push(("boolean", if *flag { "true" } else { "false" })),
                Json::Number(number) => texts.push(("numeric", number)),
                Json::String(string) => texts.push(("string", string)),
                Json::Array(items) => open.extend(items.iter().rev().map(|item| (None, item))),
                Json::Object(members) => {
                    open.extend(members.iter().rev().map(|(key, member)| (Some(&**key), member)))
                }
            }
        }
        texts.retain(|(kind, _)| kinds.contains(kind) || kinds.contains("all"));
        tsvector::of_texts(configuration, texts.into_iter().map(|(_, text)| text))
    }

    #[sql(3689 ts_stat(TEXT) -> RECORD {word: TEXT, ndoc: INT4, nentry: INT4}, Volatile, bind(BindHook::QueryRows))]
    #[sql(3690 ts_stat(TEXT, TEXT) -> RECORD {word: TEXT, ndoc: INT4, nentry: INT4}, Volatile, bind(BindHook::QueryRows))]
    fn ts_stat(rows: &Array, labels: Option<&str>) -> SetOutcome {
        // The binder replaces the text of the query by its `rows`. `counts` has the numbers of documents and occurrences of each word.
        let weights =
            BTreeSet::from_iter(labels.unwrap_or("").chars().filter_map(tsvector::weight));
        let mut counts = BTreeMap::<&str, [usize; 2]>::new();
        let budget = WorkBudget::begin();
        for row in rows_of(rows, &[oid::TSVECTOR], "ts_stat query must return one tsvector column")?
        {
            for (word, positions) in tsvector::entries(row[0].get()?, "") {
                budget.spend(1)?;
                let chosen = positions.iter().filter(|at| weights.contains(&(**at >> 14))).count();
                let count = if weights.is_empty() { positions.len().max(1) } else { chosen };
                if 0 < count {
                    let totals = counts.entry(word).or_default();
                    *totals = [totals[0] + 1, totals[1] + count];
                }
            }
        }
        let all = counts
            .into_iter()
            .rev()
            .map(|(word, totals)| Ok(vec![Datum::text(word), int(totals[0]), int(totals[1])]));
        Ok(Box::new(Vec::from_iter(all).into_iter()))
    }

    #[sql(3623 strip(TSVECTOR) -> TSVECTOR, Immutable)]
    fn strip(vector: &Compound) -> Outcome {
        tsvector::datum(lexemes(vector)?.into_keys().map(|word| (word, Vec::new())).collect())
    }

    #[sql(3711 length(TSVECTOR) -> INT4, Immutable)]
    fn length(vector: &Compound) -> Outcome {
        Ok(Datum::Int4(vector.items(0).len() as i32))
    }

    #[sql(3672 numnode(TSQUERY) -> INT4, Immutable)]
    fn numnode(query: &Compound) -> Outcome {
        Ok(Datum::Int4(parsed(query)?.map_or(0, |query| query.nodes().len() as i32)))
    }

    #[sql(3625 tsvector_concat(TSVECTOR, TSVECTOR) -> TSVECTOR as "||", Immutable)]
    fn tsvector_concat(left: &Compound, right: &Compound) -> Outcome {
        let mut all = lexemes(left)?;
        // The positions of `right` continue after the last one of `left`. The bits outside `POSITION` are the weight, which stays.
        let last = all.values().flatten().map(|position| position & POSITION).max().unwrap_or(0);
        let moved =
            |position: u16| position & !POSITION | ((position & POSITION) + last).min(POSITION);
        for (word, positions) in lexemes(right)? {
            all.entry(word).or_default().extend(positions.into_iter().map(moved));
        }
        tsvector::datum(all)
    }

    #[sql(3669 tsquery_and(TSQUERY, TSQUERY) -> TSQUERY as "&&", Immutable)]
    fn tsquery_and(left: &Compound, right: &Compound) -> Outcome {
        combine(left, right, TextQuery::And)
    }

    #[sql(3670 tsquery_or(TSQUERY, TSQUERY) -> TSQUERY as "||", Immutable)]
    fn tsquery_or(left: &Compound, right: &Compound) -> Outcome {
        combine(left, right, TextQuery::Or)
    }

    #[sql(5003 tsquery_phrase(TSQUERY, TSQUERY) -> TSQUERY as "<->", Immutable)]
    #[sql(5004 tsquery_phrase(TSQUERY, TSQUERY, INT4) -> TSQUERY, Immutable)]
    fn tsquery_phrase(left: &Compound, right: &Compound, distance: Option<i64>) -> Outcome {
        let distance = tsquery::distance(distance.unwrap_or(1))?;
        combine(left, right, |pair| TextQuery::Phrase(pair, distance))
    }

    #[sql(3671 tsquery_not(TSQUERY) -> TSQUERY as "!!", Immutable)]
    fn tsquery_not(query: &Compound) -> Outcome {
        Ok(tsquery::datum(parsed(query)?.map(|query| TextQuery::Not(query.into()))))
    }

    #[sql(3327 array_to_tsvector(TEXT_ARRAY) -> TSVECTOR, Immutable)]
    fn array_to_tsvector(array: &Array) -> Outcome {
        let words = strings(array, "lexeme")?;
        if words.contains(&"") {
            return Err(SqlError::new(
                SqlState::new("2200F"),
                "lexeme array may not contain empty strings",
            ));
        }
        tsvector::datum(words.into_iter().map(|word| (word.to_owned(), Vec::new())).collect())
    }

    #[sql(3321 ts_delete(TSVECTOR, TEXT) -> TSVECTOR, Immutable)]
    #[sql(3323 ts_delete(TSVECTOR, TEXT_ARRAY) -> TSVECTOR, Immutable)]
    fn ts_delete(vector: &Compound, words: &Datum) -> Outcome {
        let mut all = lexemes(vector)?;
        for word in words.listed().iter().filter_map(Datum::as_str) {
            all.remove(word);
        }
        tsvector::datum(all)
    }

    #[sql(3634 ts_match_vq(TSVECTOR, TSQUERY) -> BOOL as "@@" "@@@", Immutable)]
    fn matches(vector: &Compound, query: &Compound) -> Outcome {
        let Some(query) = parsed(query)? else { return Ok(Datum::Bool(false)) };
        query.matches(vector, &WorkBudget::begin()).map(Datum::Bool)
    }

    #[sql(3635 ts_match_qv(TSQUERY, TSVECTOR) -> BOOL as "@@" "@@@", Immutable)]
    fn query_matches(query: &Compound, vector: &Compound) -> Outcome {
        matches(vector, query)
    }

    #[sql(3761 ts_match_tq(TEXT, TSQUERY) -> BOOL as "@@", Stable)]
    fn text_matches(document: &str, query: &Compound, context: &EvalContext<'_>) -> Outcome {
        matches(to_tsvector(default_configuration(context)?, document)?.get()?, query)
    }

    #[sql(3760 ts_match_tt(TEXT, TEXT) -> BOOL as "@@", Stable)]
    fn text_matches_text(document: &str, words: &str, context: &EvalContext<'_>) -> Outcome {
        let query = plainto_tsquery(default_configuration(context)?, words)?;
        text_matches(document, query.get()?, context)
    }

    #[sql(3326 tsvector_to_array(TSVECTOR) -> TEXT_ARRAY, Immutable)]
    fn tsvector_to_array(vector: &Compound) -> Outcome {
        Ok(vector.parts[0].clone())
    }
);

/// Returns the rows of [`BindHook::QueryRows`] without a NULL. Fails with a message unless the columns have these types.
pub(super) fn rows_of<'a>(
    rows: &'a Array,
    types: &[u32],
    message: &str,
) -> Result<Vec<&'a [Datum]>, SqlError> {
    if !matches!(&rows.element, DataType::Row(row_type) if row_type.types().map(DataType::oid).eq(types.iter().copied()))
    {
        return Err(invalid(message));
    }
    let all = rows.items.iter().filter_map(|row| {
        if let Datum::Record(record) = row { Some(&record.values[..]) } else { None }
    });
    Ok(all.filter(|row| !row.iter().any(Datum::is_null)).collect())
}

/// Returns the text after the word "or" of a web search, if an operand can follow.
fn after_or(text: &str) -> Option<&str> {
    let (word, after) = text.split_at_checked(2)?;
    let operand = after.strip_prefix(|c| !is_alphanumeric(c) && c != '-' && c != '_')?;
    (word.eq_ignore_ascii_case("or") && !operand.chars().all(is_space)).then_some(after)
}

/// Returns 3 for the label A, down to 0 for D. A position in a `tsvector` stores this number above its 14 bits.
fn weight(label: &str) -> Result<u16, SqlError> {
    label
        .chars()
        .next()
        .and_then(tsvector::weight)
        .ok_or_else(|| invalid(&format!("unrecognized weight: \"{label}\"")))
}

fn strings<'a>(array: &'a Array, what: &str) -> Result<Vec<&'a str>, SqlError> {
    let all: Option<_> = array.items.iter().map(Datum::as_str).collect();
    all.ok_or_else(|| {
        SqlError::new(
            sqlstate::NULL_VALUE_NOT_ALLOWED,
            format!("{what} array may not contain nulls"),
        )
    })
}

fn json_kinds(flags: &str) -> Result<BTreeSet<&'static str>, SqlError> {
    let wrong = |message: &str| {
        invalid(message)
            .hint(r#"Possible values are: "string", "numeric", "boolean", "key", and "all"."#)
    };
    let kind = |flag: &Json<'_>| {
        let Json::String(name) = flag else {
            return Err(wrong("flag array element is not a string"));
        };
        let found = ["string", "numeric", "boolean", "key", "all"]
            .into_iter()
            .find(|known_kind| known_kind.eq_ignore_ascii_case(name));
        found.ok_or_else(|| wrong(&format!("wrong flag in flag array: \"{name}\"")))
    };
    match json::parse(flags, "json")? {
        Json::Object(_) => Err(invalid("wrong flag type, only arrays and scalars are allowed")),
        Json::Array(items) => items.iter().map(kind).collect(),
        scalar => Ok([kind(&scalar)?].into()),
    }
}

/// Returns the tree of a `tsquery`, or `None` if the query is empty.
pub(super) fn parsed(query: &Compound) -> Result<Option<TextQuery>, SqlError> {
    tsquery::parse(query.text(), None)
}

fn lexemes(vector: &Compound) -> Result<Lexemes, SqlError> {
    Ok(tsvector::entries(vector, "")
        .map(|(word, positions)| (word.to_owned(), positions))
        .collect())
}

fn combine(
    left: &Compound,
    right: &Compound,
    operator: impl Fn(Box<[TextQuery; 2]>) -> TextQuery,
) -> Outcome {
    Ok(tsquery::datum(match (parsed(left)?, parsed(right)?) {
        (Some(a), Some(b)) => Some(operator([a, b].into())),
        (a, b) => a.or(b),
    }))
}

/// The configuration is an optional first argument.
impl FromArguments<'_> for TextConfiguration {
    fn take(arguments: &mut Arguments<'_>) -> Result<Self, SqlError> {
        match arguments.values.first() {
            Some(Datum::Compound(_)) => Self::of(arguments.take()?, arguments.context),
            _ => default_configuration(arguments.context), // the text is first
        }
    }
}

fn default_configuration(context: &EvalContext<'_>) -> Result<TextConfiguration, SqlError> {
    TextConfiguration::of(current_configuration(context)?.get()?, context)
}
