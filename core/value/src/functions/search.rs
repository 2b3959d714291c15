//! Functions and operators of full text search.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Controlling Text Search". The constants of the ranking are those of `ts_rank`.

use super::registry::text;
use super::{Args, NativeFn, Outcome};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::bounds::Allowance;
use crate::types::compound::tsquery::TextQuery;
use crate::types::compound::tsvector::{Lexemes, POSITION, TextConfiguration};
use crate::types::compound::{Compound, tsquery, tsvector};
use shardforge_base::error::{SqlError, sqlstate};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the configuration, which is an optional first argument, and the text.
fn configured<'a>(
    args: Args<'a>,
    context: &EvalContext<'_>,
) -> Result<(TextConfiguration, &'a str), SqlError> {
    if args.len() == 2 {
        return Ok((TextConfiguration::named(args.compound(0)?.text())?, args.str(1)?));
    }
    let name =
        context.call_catalog("current_setting", &[Datum::text("default_text_search_config")])?;
    Ok((TextConfiguration::named(name.as_str().unwrap_or_default())?, args.str(0)?))
}

fn query(args: Args<'_>, at: usize) -> Result<Option<TextQuery>, SqlError> {
    tsquery::parse(args.compound(at)?.text(), None)
}

fn lexemes(args: Args<'_>, at: usize) -> Result<Lexemes, SqlError> {
    Ok(tsvector::entries(args.compound(at)?, "")
        .map(|(word, positions)| (word.to_owned(), positions))
        .collect())
}

pub(super) fn to_tsvector(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let (configuration, text) = configured(args, context)?;
    let mut all = Lexemes::new();
    for (at, word) in configuration.lexemes(text)?.into_iter().enumerate() {
        if let Some(word) = word {
            all.entry(word).or_default().push((at + 1).min(POSITION.into()) as u16);
        }
    }
    tsvector::datum(all)
}

pub(super) fn to_tsquery(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let (configuration, text) = configured(args, context)?;
    tsquery::parse(text, Some(&configuration)).map(tsquery::datum)
}

pub(super) fn plainto_tsquery(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let (configuration, text) = configured(args, context)?;
    let words: Vec<_> =
        configuration.lexemes(text)?.iter().flatten().map(|word| tsquery::operand(word)).collect();
    tsquery::parse(&words.join("&"), None).map(tsquery::datum)
}

pub(super) fn phraseto_tsquery(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let (configuration, text) = configured(args, context)?;
    tsquery::parse(&tsquery::operand(&format!("{text} ")), Some(&configuration)).map(tsquery::datum)
}

pub(super) fn websearch_to_tsquery(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let (configuration, text) = configured(args, context)?;
    let (mut query, mut sign, mut negates) = (String::new(), "", false);
    for (at, piece) in text.split('"').enumerate() {
        let is_quoted = at % 2 == 1;
        for word in piece.split(|c: char| !is_quoted && (c.is_whitespace() || "!&|()<".contains(c)))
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

/// Whether the document in argument `DOCUMENT` matches the other argument. Each may be a plain text.
pub(super) fn matches<const DOCUMENT: usize>(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let converted = |at: usize, convert: NativeFn| match args.datum(at) {
        Datum::Text(_) => convert(Args(&args.0[at..=at]), context),
        other => Ok(other.clone()),
    };
    let args = [converted(DOCUMENT, to_tsvector)?, converted(1 - DOCUMENT, plainto_tsquery)?];
    let Some(query) = query(Args(&args), 1)? else { return Ok(Datum::Bool(false)) };
    query.matches(Args(&args).compound(0)?, &Allowance::begin()).map(Datum::Bool)
}

pub(super) fn setweight(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let weight =
        args.str(1)?.chars().next().and_then(tsvector::weight).ok_or_else(|| {
            SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, "unrecognized weight")
        })?;
    let mut all = lexemes(args, 0)?;
    all.values_mut().flatten().for_each(|position| *position = *position & POSITION | weight << 14);
    tsvector::datum(all)
}

pub(super) fn strip(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    tsvector::datum(lexemes(args, 0)?.into_keys().map(|word| (word, Vec::new())).collect())
}

pub(super) fn length(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(Datum::Int4(args.compound(0)?.items(0).len() as i32))
}

pub(super) fn numnode(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(Datum::Int4(query(args, 0)?.map_or(0, |query| query.nodes().len() as i32)))
}

pub(super) fn tsvector_concat(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let mut all = lexemes(args, 0)?;
    let last = all.values().flatten().map(|position| position & POSITION).max().unwrap_or(0);
    let moved = |position: u16| position & !POSITION | ((position & POSITION) + last).min(POSITION);
    for (word, positions) in lexemes(args, 1)? {
        all.entry(word).or_default().extend(positions.into_iter().map(moved));
    }
    tsvector::datum(all)
}

fn combine(args: Args<'_>, operator: fn(Box<[TextQuery; 2]>) -> TextQuery) -> Outcome {
    Ok(tsquery::datum(match (query(args, 0)?, query(args, 1)?) {
        (Some(a), Some(b)) => Some(operator([a, b].into())),
        (a, b) => a.or(b),
    }))
}

pub(super) fn tsquery_and(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    combine(args, TextQuery::And)
}

pub(super) fn tsquery_or(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    combine(args, TextQuery::Or)
}

pub(super) fn tsquery_phrase(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    combine(args, |pair| TextQuery::Phrase(pair, 1))
}

pub(super) fn tsquery_not(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(tsquery::datum(query(args, 0)?.map(|query| TextQuery::Not(query.into()))))
}

pub(super) fn ts_rank(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (weights, args) = weighted(args)?;
    let (vector, allowance) = (args.compound(0)?, Allowance::begin());
    let Some(query) = query(args, 1)?.filter(|_| !vector.items(0).is_empty()) else {
        return Ok(Datum::Float4(0.0));
    };
    let mut found = BTreeMap::new();
    for node in query.nodes() {
        if let TextQuery::Word(word, ..) = node {
            found.insert(word, node.occurrences(vector, &allowance)?);
        }
    }
    let weight = |position: u16| weights[usize::from(position >> 14)];
    let rank = if matches!(query, TextQuery::And(_) | TextQuery::Phrase(..)) && 1 < found.len() {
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
    Ok(Datum::Float4(normalized(rank, vector, args.datum(2).as_i64().unwrap_or(0))))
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

/// `ts_rank_cd`: sums the shortest parts of the document that match.
pub(super) fn cover_density(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (weights, args) = weighted(args)?;
    let (vector, allowance) = (args.compound(0)?, Allowance::begin());
    let Some(query) = query(args, 1)? else { return Ok(Datum::Float4(0.0)) };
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
        query.matches(Args(&[tsvector::datum(part)?]).compound(0)?, &allowance)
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
    match args.datum(2).as_i64().unwrap_or(0) {
        flags if flags & 5 == 0 => Ok(Datum::Float4(normalized(rank as f32, vector, flags))),
        _ => Err(SqlError::unsupported("the normalization 1 or 4 of ts_rank_cd")),
    }
}

/// Marks the words of a query. A long text is cut to `MaxWords` words around the first of them.
pub(super) fn headline(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let at = if matches!(args.datum(0), Datum::Text(_)) { 1 } else { 2 };
    let ((configuration, document), query, allowance) =
        (configured(Args(&args.0[..at]), context)?, query(args, at)?, Allowance::begin());
    let options = args
        .datum(at + 1)
        .as_str()
        .unwrap_or_default()
        .split(',')
        .filter_map(|option| option.split_once('='));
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
        let vector = [tsvector::datum(
            configuration
                .lexemes(word)?
                .into_iter()
                .flatten()
                .map(|word| (word, Vec::new()))
                .collect(),
        )?];
        let is_wanted = wanted.iter().try_fold(false, |found, node| {
            Ok::<_, SqlError>(found || node.matches(Args(&vector).compound(0)?, &allowance)?)
        })?;
        starts.extend((!word.is_empty()).then_some(out.len()));
        if is_wanted {
            first.get_or_insert(starts.len());
            out.extend([open, word, close, &piece[word.len()..]]);
        } else {
            out.push_str(piece);
        }
        crate::types::bounds::check_size(out.len())?;
    }
    let count = option("MaxWords", "35").parse().unwrap_or(35usize).max(1);
    if starts.len() <= count || option("HighlightAll", "").starts_with(['t', 'T', '1']) {
        return text(out);
    }
    let from = first.unwrap_or(0).saturating_sub(1 + count / 3).min(starts.len() - count);
    text(out[starts[from]..starts.get(from + count).copied().unwrap_or(out.len())].trim_end())
}

pub(super) fn array_to_tsvector(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    tsvector::datum(
        args.array(0)?
            .items
            .iter()
            .filter_map(|word| Some((word.as_str()?.to_owned(), Vec::new())))
            .collect(),
    )
}

pub(super) fn ts_delete(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let mut all = lexemes(args, 0)?;
    for word in args.datum(1).listed().iter().filter_map(Datum::as_str) {
        all.remove(word);
    }
    tsvector::datum(all)
}

/// Separates the weights of the labels D to A from the other arguments.
fn weighted(args: Args<'_>) -> Result<([f32; 4], Args<'_>), SqlError> {
    let (mut weights, mut args) = ([0.1f32, 0.2, 0.4, 1.0], args);
    if let Datum::Array(given) = args.datum(0) {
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
        args = Args(&args.0[1..]);
    }
    Ok((weights, args))
}
