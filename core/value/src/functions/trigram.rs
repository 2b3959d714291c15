//! Functions and operators of the extension `pg_trgm`.
//!
//! PostgreSQL numbers the functions of an extension when it installs them. Here their OIDs are fixed.

use std::collections::BTreeSet;

use shardforge_base::error::SqlError;

use super::registry::Outcome;
use super::registry::{FunctionId, by_id, call};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::DataType;
use crate::types::bounds::Allowance;
use shardforge_base::error::sqlstate;

/// The name and the default of a setting.
pub(crate) struct Threshold(&'static str, f64);

pub(crate) const SIMILAR: Threshold = Threshold("pg_trgm.similarity_threshold", 0.3);
pub(crate) const SIMILAR_WORD: Threshold = Threshold("pg_trgm.word_similarity_threshold", 0.6);

impl Threshold {
    /// Returns the value in the session, or 22023 if it is not between 0 and 1.
    pub(crate) fn value(self, context: &EvalContext<'_>) -> Result<f64, SqlError> {
        let (Self(name, default), setting) =
            (self, by_id(FunctionId(3294)).expect("current_setting is declared"));
        let set = context
            .catalog
            .map(|_| call(setting, &[Datum::text(name), Datum::Bool(true)], context))
            .transpose()?;
        let Some(text) = set.as_ref().and_then(Datum::as_str).filter(|text| !text.is_empty())
        else {
            return Ok(default);
        };
        text.trim().parse().ok().filter(|share| (0.0..=1.0).contains(share)).ok_or_else(|| {
            SqlError::new(
                sqlstate::INVALID_PARAMETER_VALUE,
                format!("invalid value for parameter \"{name}\": \"{text}\""),
            )
        })
    }
}

functions!(
    #[sql(14400 similarity(TEXT, TEXT) -> FLOAT4, Immutable)]
    fn similarity(left: &str, right: &str) -> Outcome {
        share(left, right).map(Datum::Float4)
    }

    #[sql(14401 similarity_op(TEXT, TEXT) -> BOOL as "%", Stable)]
    fn similarity_op(left: &str, right: &str, context: &EvalContext<'_>) -> Outcome {
        Ok(Datum::Bool(SIMILAR.value(context)? <= share(left, right)?.into()))
    }

    #[sql(14402 similarity_dist(TEXT, TEXT) -> FLOAT4 as "<->", Immutable)]
    fn similarity_dist(left: &str, right: &str) -> Outcome {
        Ok(Datum::Float4(1.0 - share(left, right)?))
    }

    #[sql(14403 show_trgm(TEXT) -> TEXT_ARRAY, Immutable)]
    fn show_trgm(string: &str) -> Outcome {
        Ok(Datum::array(
            DataType::Text,
            trigrams(string)?.iter().map(|chars| Datum::text(&String::from_iter(chars))).collect(),
        ))
    }

    #[sql(14410 word_similarity(TEXT, TEXT) -> FLOAT4, Immutable)]
    fn word_similarity(word: &str, within: &str) -> Outcome {
        best_share(word, within).map(Datum::Float4)
    }

    #[sql(14411 word_similarity_op(TEXT, TEXT) -> BOOL as "<%", Stable)]
    fn word_similarity_op(word: &str, within: &str, context: &EvalContext<'_>) -> Outcome {
        Ok(Datum::Bool(SIMILAR_WORD.value(context)? <= best_share(word, within)?.into()))
    }

    #[sql(14412 word_similarity_commutator_op(TEXT, TEXT) -> BOOL as "%>", Stable)]
    fn word_similarity_commutator(within: &str, word: &str, context: &EvalContext<'_>) -> Outcome {
        word_similarity_op(word, within, context)
    }
);

fn trigrams(text: &str) -> Result<BTreeSet<[char; 3]>, SqlError> {
    trigram_list(text).map(BTreeSet::from_iter)
}

fn trigram_list(text: &str) -> Result<Vec<[char; 3]>, SqlError> {
    Allowance::begin().spend(text.len() as u64)?;
    Ok(each_trigram(text))
}

/// Returns the trigrams of all words in their order. Indexes store them.
pub(crate) fn each_trigram(text: &str) -> Vec<[char; 3]> {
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
    all
}

fn share(left: &str, right: &str) -> Result<f32, SqlError> {
    let (a, b) = (trigrams(left)?, trigrams(right)?);
    Ok(a.intersection(&b).count() as f32 / a.union(&b).count().max(1) as f32)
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
