//! Terms of full text search, and trigrams.

use std::collections::BTreeSet;

use super::query::{Term, TermQuery};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::functions::trigram::{SIMILAR, SIMILAR_WORD, each_trigram};
use crate::types::compound::Compound;
use crate::types::compound::tsquery::{self, TextQuery};

/// A rare letter that stands for a wildcard. Trigrams with it are not searched.
const WILDCARD: char = '\u{1c2}';

fn lexeme(word: &str) -> Term {
    Term::new(b'l', word.as_bytes())
}

pub(super) fn lexemes(vector: &Compound) -> Vec<Term> {
    vector.items(0).iter().filter_map(Datum::as_str).map(lexeme).collect()
}

pub(super) fn lexeme_query(query: &Compound) -> Option<TermQuery> {
    Some(
        tsquery::parse(query.text(), None)
            .ok()?
            .map_or(TermQuery::any([]), |query| required(&query)),
    )
}

fn required(query: &TextQuery) -> TermQuery {
    match query {
        TextQuery::Word(word, _, is_prefix) => {
            // No text contains this byte.
            let mut last = lexeme(word);
            last.head.extend(is_prefix.then_some(0xff));
            TermQuery::Between(lexeme(word), last)
        }
        TextQuery::Not(_) => TermQuery::EVERYTHING,
        TextQuery::And(pair) | TextQuery::Phrase(pair, _) => {
            TermQuery::all(pair.iter().map(required))
        }
        TextQuery::Or(pair) => TermQuery::any(pair.iter().map(required)),
    }
}

/// With ICU, the lower case of sigma depends on its neighbours. So both forms have one term.
fn trigram(letters: [char; 3]) -> Term {
    Term::new(b't', String::from_iter(letters).replace('ς', "σ").as_bytes())
}

pub(super) fn trigrams(text: &str) -> Vec<Term> {
    BTreeSet::from_iter(each_trigram(text)).into_iter().map(trigram).collect()
}

pub(super) fn trigram_query(
    operator: &str,
    value: &str,
    context: &EvalContext<'_>,
) -> Option<TermQuery> {
    if operator.starts_with('%') {
        // The similarity is at most the share of these trigrams that the key has.
        let terms = trigrams(value);
        let share = if operator == "%" { SIMILAR } else { SIMILAR_WORD };
        let share = share.value(context).ok().filter(|share| 0.0 < *share)? as f32;
        return Some(TermQuery::at_least(
            ((terms.len() as f32 * share) as usize).max(1),
            terms.into_iter().map(TermQuery::of),
        ));
    }
    let mut rest = value.chars();
    let mut text = String::new();
    while let Some(next) = rest.next() {
        text.push(match next {
            // ICU adds this dot to the lower case of `İ`.
            '%' | '_' | '\u{307}' => WILDCARD,
            '\\' => rest.next()?,
            _ => next,
        });
    }
    let certain: BTreeSet<_> =
        each_trigram(&text).into_iter().filter(|trigram| !trigram.contains(&WILDCARD)).collect();
    Some(TermQuery::all(certain.into_iter().rev().map(trigram).map(TermQuery::of)))
}
