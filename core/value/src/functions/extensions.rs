//! Functions of the extensions `hstore`, `pg_trgm` and `unaccent`.

use super::{Args, Outcome, SetRows, set};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::DataType;
use crate::types::bounds::{Allowance, ArrayBuilder, check_array};
use crate::types::compound::hstore::{datum, get, pairs};
use shardforge_base::error::{SqlError, SqlState, sqlstate};
use std::collections::BTreeSet;

/// Default of `pg_trgm.similarity_threshold`.
const SIMILAR: f32 = 0.3;

pub(super) fn hstore(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    if args.datum(0).is_null() {
        return Ok(Datum::Null);
    }
    let (keys, values) = (args.datum(0).listed(), args.datum(1).listed());
    let pairs: Vec<_> = match args.0 {
        [Datum::Record(record)] => {
            let pair = |((name, ty), value): (&(String, DataType), &Datum)| {
                (
                    Datum::text(name),
                    if value.is_null() {
                        Datum::Null
                    } else {
                        Datum::text(&value.to_text(ty, &context.render_options()))
                    },
                )
            };
            record.ty.fields.iter().zip(&record.values).map(pair).collect()
        }
        [_] if keys.len().is_multiple_of(2) => {
            keys.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect()
        }
        [_, second] if second.is_null() || keys.len() == values.len() => {
            keys.iter().cloned().zip(values.iter().cloned().cycle()).collect()
        }
        _ => return Err(SqlError::new(SqlState::new("2202E"), "arrays must have same bounds")),
    };
    if pairs.iter().any(|(key, _)| key.is_null()) {
        return Err(SqlError::new(
            sqlstate::NULL_VALUE_NOT_ALLOWED,
            "null value not allowed for hstore key",
        ));
    }
    Ok(datum(pairs))
}

pub(super) fn fetchval(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(get(args.compound(0)?, args.datum(1)).cloned().unwrap_or(Datum::Null))
}

pub(super) fn exists_any(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let map = args.compound(0)?;
    Ok(Datum::Bool(args.datum(1).listed().iter().any(|key| get(map, key).is_some())))
}

pub(super) fn exists_all(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let map = args.compound(0)?;
    Ok(Datum::Bool(
        args.datum(1).listed().iter().all(|key| key.is_null() || get(map, key).is_some()),
    ))
}

pub(super) fn defined(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    Ok(Datum::Bool(!fetchval(args, context)?.is_null()))
}

pub(super) fn contains<const OUTER: usize>(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let outer = args.compound(OUTER)?;
    Ok(Datum::Bool(
        pairs(args.compound(1 - OUTER)?).all(|(key, value)| get(outer, &key) == Some(&value)),
    ))
}

pub(super) fn hs_concat(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let all = datum(pairs(args.compound(1)?).chain(pairs(args.compound(0)?)).collect());
    check_array(all.size_bytes())?;
    Ok(all)
}

/// Keeps the pairs that the second argument names, or the others.
pub(super) fn select<const NAMED: bool>(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let keys: BTreeSet<_> = args.datum(1).listed().iter().collect();
    let is_named = |(key, value): &(Datum, Datum)| match args.datum(1) {
        Datum::Compound(other) => get(other, key) == Some(value),
        _ => keys.contains(key),
    };
    Ok(datum(pairs(args.compound(0)?).filter(|pair| is_named(pair) == NAMED).collect()))
}

/// Returns a part of a compound value.
pub(super) fn part<const AT: usize>(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(args.compound(0)?.parts[AT].clone())
}

pub(super) fn part_rows<const AT: usize>(
    args: Args<'_>,
    context: &EvalContext<'_>,
) -> Result<SetRows, SqlError> {
    set::unnest(Args(&[part::<AT>(args, context)?]), context)
}

pub(super) fn each(args: Args<'_>, _: &EvalContext<'_>) -> Result<SetRows, SqlError> {
    let rows: Vec<_> = pairs(args.compound(0)?).map(|(key, value)| Ok(vec![key, value])).collect();
    Ok(Box::new(rows.into_iter()))
}

pub(super) fn to_json(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let all: Vec<_> = pairs(args.compound(0)?).flat_map(<[Datum; 2]>::from).collect();
    super::json::build_object_b(Args(&all), context)
}

fn trigrams(text: &str) -> Result<BTreeSet<[char; 3]>, SqlError> {
    trigram_list(text).map(BTreeSet::from_iter)
}

fn trigram_list(text: &str) -> Result<Vec<[char; 3]>, SqlError> {
    Allowance::begin().spend(text.len() as u64)?;
    let mut all = Vec::new();
    for word in
        text.to_lowercase().split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty())
    {
        let mut last = [' '; 3];
        for c in word.chars().chain([' ']) {
            last = [last[1], last[2], c];
            all.push(last);
        }
    }
    Ok(all)
}

fn share(args: Args<'_>) -> Result<f32, SqlError> {
    let (a, b) = (trigrams(args.str(0)?)?, trigrams(args.str(1)?)?);
    Ok(a.intersection(&b).count() as f32 / a.union(&b).count().max(1) as f32)
}

pub(super) fn similarity(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    share(args).map(Datum::Float4)
}

pub(super) fn similarity_op(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(Datum::Bool(SIMILAR <= share(args)?))
}

pub(super) fn similarity_dist(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(Datum::Float4(1.0 - share(args)?))
}

pub(super) fn show_trgm(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(Datum::array(
        DataType::Text,
        trigrams(args.str(0)?)?
            .iter()
            .map(|chars| Datum::text(&String::from_iter(chars)))
            .collect(),
    ))
}

/// The greatest similarity between the first string and a continuous part of the trigrams of the second one.
fn best_share(word: &str, within: &str) -> Result<f32, SqlError> {
    let (wanted, all, allowance, mut best) =
        (trigrams(word)?, trigram_list(within)?, Allowance::begin(), 0.0f32);
    for first in (0..all.len()).filter(|at| wanted.contains(&all[*at])) {
        let (mut seen, mut common) = (BTreeSet::new(), 0);
        for trigram in &all[first..] {
            allowance.spend(1)?;
            common += usize::from(seen.insert(trigram) && wanted.contains(trigram));
            let union = (wanted.len() + seen.len() - common) as f32;
            best = best.max(common as f32 / union);
            if wanted.len() as f32 / union <= best {
                break;
            }
        }
    }
    Ok(best)
}

pub(super) fn word_similarity(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    best_share(args.str(0)?, args.str(1)?).map(Datum::Float4)
}

pub(super) fn word_similarity_op<const WORD: usize>(
    args: Args<'_>,
    _: &EvalContext<'_>,
) -> Outcome {
    const THRESHOLD: f32 = 0.6;
    Ok(Datum::Bool(THRESHOLD <= best_share(args.str(WORD)?, args.str(1 - WORD)?)?))
}

pub(super) fn slice_array(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let map = args.compound(0)?;
    let mut values = ArrayBuilder::default();
    for key in args.datum(1).listed() {
        values.push(get(map, key).cloned().unwrap_or(Datum::Null))?;
    }
    Ok(values.into_array(DataType::Text))
}

/// Removes the accents of Latin and Greek letters.
pub(super) fn unaccent(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    const OTHERS: &str = "ßss ÆAE æae ŒOE œoe ØO øo ŁL łl ĐD đd ÐD ðd ÞTH þth ıi";
    let (value, mut out) = (args.str(args.len() - 1)?, String::new());
    Allowance::begin().spend(value.len() as u64)?;
    let decomposer = icu_normalizer::DecomposingNormalizer::new_nfd();
    for c in value.chars() {
        match c {
            '\u{c0}'..='\u{3ff}' | '\u{1e00}'..='\u{1fff}' => {
                match OTHERS.split(' ').find_map(|rule| rule.strip_prefix(c)) {
                    Some(plain) => out.push_str(plain),
                    None => out.extend(
                        decomposer
                            .normalize_iter([c].into_iter())
                            .filter(|part| !('\u{300}'..='\u{36f}').contains(part)),
                    ),
                }
            }
            _ => out.push(c),
        }
    }
    Ok(Datum::text(&out))
}
