//! Functions and operators of full text search.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Controlling Text Search". The constants of the ranking are those of `ts_rank`.

use std::collections::{BTreeMap, BTreeSet};

use crate::search::configuration::TextConfiguration;
use shardforge_base::error::{SqlError, sqlstate};

use super::arguments::{Arguments, FromArguments};
use super::registry::{FunctionId, Outcome, by_id, call, text};
use crate::datum::{Array, Datum};
use crate::expr::EvalContext;
use crate::types::bounds::{Allowance, check_size};
use crate::types::compound::tsquery::TextQuery;
use crate::types::compound::tsvector::{Lexemes, POSITION};
use crate::types::compound::{Compound, tsquery, tsvector};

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
        tsquery::parse(&tsquery::operand(&format!("{text} ")), Some(&configuration))
            .map(tsquery::datum)
    }

    #[sql(5007 websearch_to_tsquery(REGCONFIG, TEXT) -> TSQUERY, Immutable)]
    #[sql(5009 websearch_to_tsquery(TEXT) -> TSQUERY, Stable)]
    fn websearch_to_tsquery(configuration: TextConfiguration, text: &str) -> Outcome {
        let (mut query, mut sign, mut negates) = (String::new(), "", false);
        for (at, piece) in text.split('"').enumerate() {
            let is_quoted = at % 2 == 1;
            for word in
                piece.split(|c: char| !is_quoted && (c.is_whitespace() || "!&|()<".contains(c)))
            {
                negates |= !is_quoted && word.starts_with('-');
                if !is_quoted && sign == "&" && word.eq_ignore_ascii_case("or") {
                    sign = "|";
                } else if word.contains(char::is_alphanumeric) {
                    query.extend([sign, if negates { "!" } else { "" }, &tsquery::operand(word)]);
                    (sign, negates) = ("&", false);
                }
            }
        }
        tsquery::parse(&query, Some(&configuration)).map(tsquery::datum)
    }

    #[sql(3624 setweight(TSVECTOR, INTERNAL_CHAR) -> TSVECTOR, Immutable)]
    fn setweight(vector: &Compound, label: &str) -> Outcome {
        let weight = label.chars().next().and_then(tsvector::weight).ok_or_else(|| {
            SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, "unrecognized weight")
        })?;
        let mut all = lexemes(vector)?;
        all.values_mut()
            .flatten()
            .for_each(|position| *position = *position & POSITION | weight << 14);
        tsvector::datum(all)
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
    fn tsquery_phrase(left: &Compound, right: &Compound) -> Outcome {
        combine(left, right, |pair| TextQuery::Phrase(pair, 1))
    }

    #[sql(3671 tsquery_not(TSQUERY) -> TSQUERY as "!!", Immutable)]
    fn tsquery_not(query: &Compound) -> Outcome {
        Ok(tsquery::datum(parsed(query)?.map(|query| TextQuery::Not(query.into()))))
    }

    #[sql(3703 ts_rank(FLOAT4_ARRAY, TSVECTOR, TSQUERY, INT4) -> FLOAT4, Immutable)]
    #[sql(3704 ts_rank(FLOAT4_ARRAY, TSVECTOR, TSQUERY) -> FLOAT4, Immutable)]
    #[sql(3705 ts_rank(TSVECTOR, TSQUERY, INT4) -> FLOAT4, Immutable)]
    #[sql(3706 ts_rank(TSVECTOR, TSQUERY) -> FLOAT4, Immutable)]
    fn ts_rank(
        Weights(weights): Weights,
        vector: &Compound,
        query: &Compound,
        flags: Option<i64>,
    ) -> Outcome {
        let allowance = Allowance::begin();
        let Some(query) = parsed(query)?.filter(|_| !vector.items(0).is_empty()) else {
            return Ok(Datum::Float4(0.0));
        };
        let mut found = BTreeMap::new();
        for node in query.nodes() {
            if let TextQuery::Word(word, ..) = node {
                found.insert(word, node.occurrences(vector, &allowance)?);
            }
        }
        let weight = |position: u16| weights[usize::from(position >> 14)];
        let rank = if matches!(query, TextQuery::And(_) | TextQuery::Phrase(..)) && 1 < found.len()
        {
            proximity(
                &found.values().map(|lists| lists.concat()).collect::<Vec<_>>(),
                &weight,
                &allowance,
            )?
        } else {
            found.values().flatten().fold(0.0, |sum: f32, positions| {
                (f64::from(sum) + frequency(positions, &weight)) as f32
            }) / found.len() as f32
        };
        Ok(Datum::Float4(normalized(rank, vector, flags.unwrap_or(0))))
    }

    /// `ts_rank_cd`: sums the shortest parts of the document that match.
    #[sql(3707 ts_rank_cd(FLOAT4_ARRAY, TSVECTOR, TSQUERY, INT4) -> FLOAT4, Immutable)]
    #[sql(3708 ts_rank_cd(FLOAT4_ARRAY, TSVECTOR, TSQUERY) -> FLOAT4, Immutable)]
    #[sql(3709 ts_rank_cd(TSVECTOR, TSQUERY, INT4) -> FLOAT4, Immutable)]
    #[sql(3710 ts_rank_cd(TSVECTOR, TSQUERY) -> FLOAT4, Immutable)]
    fn cover_density(
        Weights(weights): Weights,
        vector: &Compound,
        query: &Compound,
        flags: Option<i64>,
    ) -> Outcome {
        let allowance = Allowance::begin();
        let Some(query) = parsed(query)? else { return Ok(Datum::Float4(0.0)) };
        let mut found = BTreeSet::new();
        for node in query.nodes() {
            if let TextQuery::Word(word, ..) = node {
                found.extend(
                    node.occurrences(vector, &allowance)?
                        .concat()
                        .into_iter()
                        .map(|at| (at & POSITION, at, word)),
                );
            }
        }
        let found = Vec::from_iter(found);
        let matches = |first: usize, last: usize| {
            allowance.spend(10 + (last - first) as u64)?;
            let mut part = Lexemes::new();
            found[first..=last]
                .iter()
                .for_each(|(_, at, word)| part.entry((*word).clone()).or_default().push(*at));
            query.matches(tsvector::datum(part)?.get()?, &allowance)
        };
        let (mut start, mut rank) = (0, 0.0);
        for last in 0..found.len() {
            if !matches(start, last)? {
                continue;
            }
            let mut first = last;
            while !matches(first, last)? {
                first -= 1;
            }
            let inverse: f64 = found[first..=last]
                .iter()
                .map(|(_, at, _)| 1.0 / f64::from(weights[usize::from(at >> 14)]))
                .sum();
            let others = usize::from(found[last].0 - found[first].0).saturating_sub(last - first);
            rank += (last - first + 1) as f64 / inverse / (1 + others) as f64;
            start = first + 1;
        }
        match flags.unwrap_or(0) {
            flags if flags & 5 == 0 => Ok(Datum::Float4(normalized(rank as f32, vector, flags))),
            _ => Err(SqlError::unsupported("the normalization 1 or 4 of ts_rank_cd")),
        }
    }

    /// Marks the words of a query. A long text is cut to `MaxWords` words around the first of them.
    #[sql(3743 ts_headline(REGCONFIG, TEXT, TSQUERY, TEXT) -> TEXT, Immutable)]
    #[sql(3744 ts_headline(REGCONFIG, TEXT, TSQUERY) -> TEXT, Immutable)]
    #[sql(3754 ts_headline(TEXT, TSQUERY, TEXT) -> TEXT, Stable)]
    #[sql(3755 ts_headline(TEXT, TSQUERY) -> TEXT, Stable)]
    fn headline(
        configuration: TextConfiguration,
        document: &str,
        query: &Compound,
        options: Option<&str>,
    ) -> Outcome {
        let (query, allowance) = (parsed(query)?, Allowance::begin());
        let options =
            options.unwrap_or_default().split(',').filter_map(|option| option.split_once('='));
        let option = |name: &str, default| {
            options
                .clone()
                .find(|(own, _)| own.trim().eq_ignore_ascii_case(name))
                .map_or(default, |(_, value)| value.trim().trim_matches(['"', '\'']))
        };
        let (open, close) = (option("StartSel", "<b>"), option("StopSel", "</b>"));
        let wanted: Vec<_> = query
            .iter()
            .flat_map(TextQuery::nodes)
            .filter(|node| matches!(node, TextQuery::Word(..)))
            .collect();
        let (mut out, mut starts, mut first) = (String::new(), Vec::new(), None);
        for piece in document.split_inclusive(|c: char| !c.is_alphanumeric()) {
            allowance.spend(10)?;
            let word = piece.trim_end_matches(|c: char| !c.is_alphanumeric());
            let vector = tsvector::datum(
                configuration
                    .lexemes(word)?
                    .into_iter()
                    .flatten()
                    .map(|word| (word, Vec::new()))
                    .collect(),
            )?;
            let is_wanted = wanted.iter().try_fold(false, |found, node| {
                Ok::<_, SqlError>(found || node.matches(vector.get()?, &allowance)?)
            })?;
            starts.extend((!word.is_empty()).then_some(out.len()));
            if is_wanted {
                first.get_or_insert(starts.len());
                out.extend([open, word, close, &piece[word.len()..]]);
            } else {
                out.push_str(piece);
            }
            check_size(out.len())?;
        }
        let count = option("MaxWords", "35").parse().unwrap_or(35usize).max(1);
        if starts.len() <= count || option("HighlightAll", "").starts_with(['t', 'T', '1']) {
            return text(out);
        }
        let from = first.unwrap_or(0).saturating_sub(1 + count / 3).min(starts.len() - count);
        text(out[starts[from]..starts.get(from + count).copied().unwrap_or(out.len())].trim_end())
    }

    #[sql(3327 array_to_tsvector(TEXT_ARRAY) -> TSVECTOR, Immutable)]
    fn array_to_tsvector(array: &Array) -> Outcome {
        tsvector::datum(
            array
                .items
                .iter()
                .filter_map(|word| Some((word.as_str()?.to_owned(), Vec::new())))
                .collect(),
        )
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
        query.matches(vector, &Allowance::begin()).map(Datum::Bool)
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

fn parsed(query: &Compound) -> Result<Option<TextQuery>, SqlError> {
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
    operator: fn(Box<[TextQuery; 2]>) -> TextQuery,
) -> Outcome {
    Ok(tsquery::datum(match (parsed(left)?, parsed(right)?) {
        (Some(a), Some(b)) => Some(operator([a, b].into())),
        (a, b) => a.or(b),
    }))
}

/// Ranks one lexeme. Its heaviest occurrence counts fully, and the n-th of the others with 1 / n².
fn frequency(positions: &[u16], weight: &dyn Fn(u16) -> f32) -> f64 {
    let (mut sum, mut heaviest) = (0.0, (-1.0, 0.0));
    for (at, position) in (if positions.is_empty() { &[0] } else { positions }).iter().enumerate() {
        let term = weight(*position) / (at + 1).pow(2) as f32;
        sum += term;
        if heaviest.0 < weight(*position) {
            heaviest = (weight(*position), term);
        }
    }
    f64::from(heaviest.0 + sum - heaviest.1) / 1.644_934_066_85
}

/// Ranks by the distances between the occurrences of different words.
fn proximity(
    words: &[Vec<u16>],
    weight: &dyn Fn(u16) -> f32,
    allowance: &Allowance,
) -> Result<f32, SqlError> {
    let mut rank = None;
    for (at, word) in words.iter().enumerate() {
        for other in &words[..at] {
            allowance.spend((word.len() * other.len() / 4) as u64)?;
            for (a, b) in word.iter().flat_map(|a| other.iter().map(move |b| (*a, *b))) {
                let nearness = match (a & POSITION).abs_diff(b & POSITION) {
                    0 => continue,
                    101.. => 1e-30,
                    distance => {
                        (1.0 / (1.005 + 0.05 * (f64::from(distance) / 1.5 - 2.0).exp())) as f32
                    }
                };
                let pair = (weight(a) * weight(b) * nearness).sqrt();
                rank = Some(rank.map_or(pair, |rank: f32| {
                    (1.0 - (1.0 - f64::from(rank)) * (1.0 - f64::from(pair))) as f32
                }));
            }
        }
    }
    Ok(rank.unwrap_or(1e-20))
}

fn normalized(rank: f32, vector: &Compound, flags: i64) -> f32 {
    if flags == 0 {
        return rank;
    }
    let words = tsvector::entries(vector, "")
        .map(|(_, positions)| positions.len().max(1))
        .sum::<usize>() as f64;
    let unique = vector.items(0).len() as f64;
    let divisors =
        [(1, (words + 1.0).log2()), (2, words), (8, unique), (16, (unique + 1.0).log2())];
    let rank = divisors
        .iter()
        .filter(|(flag, _)| flags & flag != 0)
        .fold(rank, |rank, (_, by)| (f64::from(rank) / by) as f32);
    if flags & 32 == 0 { rank } else { rank / (rank + 1.0) }
}

/// The weights of the labels D to A, which are an optional first argument.
struct Weights([f32; 4]);

impl FromArguments<'_> for Weights {
    fn take(arguments: &mut Arguments<'_>) -> Result<Self, SqlError> {
        let mut weights = [0.1f32, 0.2, 0.4, 1.0];
        if let [Datum::Array(given), rest @ ..] = arguments.values {
            for (at, weight) in weights.iter_mut().enumerate() {
                match given.items.get(at) {
                    Some(Datum::Float4(given)) if *given < 0.0 => {}
                    Some(Datum::Float4(given)) if *given <= 1.0 => *weight = *given,
                    _ => {
                        return Err(SqlError::new(
                            sqlstate::INVALID_PARAMETER_VALUE,
                            "weight out of range",
                        ));
                    }
                }
            }
            arguments.values = rest;
        }
        Ok(Self(weights))
    }
}

/// The configuration is an optional first argument.
impl FromArguments<'_> for TextConfiguration {
    fn take(arguments: &mut Arguments<'_>) -> Result<Self, SqlError> {
        match arguments.values.first() {
            Some(Datum::Compound(_)) => Self::named(arguments.take::<&Compound>()?.text()),
            _ => default_configuration(arguments.context), // the text is first
        }
    }
}

fn default_configuration(context: &EvalContext<'_>) -> Result<TextConfiguration, SqlError> {
    let setting = by_id(FunctionId::CURRENT_SETTING).expect("the function is declared");
    let name = call(setting, &[Datum::text("default_text_search_config")], context)?;
    TextConfiguration::named(name.get()?)
}
