//! Functions and operators of the extension `pg_trgm`.
//!
//! PostgreSQL numbers the functions of an extension when it installs them. Here their OIDs are fixed.

use std::collections::{BTreeMap, BTreeSet};

use super::digest::word_checksum;
use shardforge_base::error::SqlError;

use super::registry::{FunctionDef, FunctionId, Outcome, by_id, call, call_id, invalid};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::DataType;
use crate::types::bounds::WorkBudget;
use crate::types::case::lower_case;
use shardforge_base::error::sqlstate;

/// The name and the default of a setting.
pub(crate) struct Threshold(&'static str, f64);

pub(crate) const SIMILAR: Threshold = Threshold("pg_trgm.similarity_threshold", 0.3);
pub(crate) const SIMILAR_WORD: Threshold = Threshold("pg_trgm.word_similarity_threshold", 0.6);
const SIMILAR_WHOLE_WORD: Threshold = Threshold("pg_trgm.strict_word_similarity_threshold", 0.5);

impl Threshold {
    /// Returns the value in the session, or 22023 if it is not between 0 and 1.
    pub(crate) fn value(self, context: &EvalContext<'_>) -> Result<f64, SqlError> {
        let Self(name, default) = self;
        let setting = by_id(FunctionId(3294)).expect("current_setting is declared");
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
        // A trigram that is not ASCII is shown as three bytes of its checksum. The result is sorted by signed bytes.
        let code = |chars: &[char; 3]| {
            let [a, b, c, _] = word_checksum(&String::from_iter(chars)).to_le_bytes();
            if chars.iter().all(char::is_ascii) {
                chars.map(|c| c as i8)
            } else {
                [a, b, c].map(u8::cast_signed)
            }
        };
        let shown = |code: [i8; 3]| match code.map(i8::cast_unsigned) {
            bytes if bytes.iter().all(|byte| *byte == b' ' || byte.is_ascii_alphanumeric()) => {
                Datum::text(&String::from_utf8_lossy(&bytes))
            }
            [a, b, c] => Datum::text(&format!("0x{a:02x}{b:02x}{c:02x}")),
        };
        let codes = BTreeSet::from_iter(trigrams(string)?.iter().map(code));
        Ok(Datum::array(DataType::Text, codes.into_iter().map(shown).collect()))
    }

    #[sql(14404 show_limit() -> FLOAT4, Stable)]
    fn show_limit(context: &EvalContext<'_>) -> Outcome {
        Ok(Datum::Float4(SIMILAR.value(context)? as f32))
    }

    #[sql(14405 set_limit(FLOAT4) -> FLOAT4, Volatile)]
    fn set_limit(limit: f64, context: &EvalContext<'_>) -> Outcome {
        const SET_CONFIG: u32 = 2078;
        let name = SIMILAR.0;
        let limit = limit as f32;
        if !(0.0..=1.0).contains(&limit) {
            return Err(invalid(&format!(
                "{limit} is outside the valid range for parameter \"{name}\" (0 .. 1)"
            )));
        }
        call_id(
            SET_CONFIG,
            &[Datum::text(name), Datum::text(&limit.to_string()), Datum::Bool(false)],
            context,
        )?;
        Ok(Datum::Float4(limit))
    }

    #[sql(14410 word_similarity(TEXT, TEXT) -> FLOAT4, Immutable)]
    #[sql(14415 strict_word_similarity(TEXT, TEXT) -> FLOAT4, Immutable)]
    fn word_similarity(function: &FunctionDef, left: &str, right: &str) -> Outcome {
        best_share(function, left, right).map(Datum::Float4)
    }

    #[sql(14411 word_similarity_op(TEXT, TEXT) -> BOOL as "<%", Stable)]
    #[sql(14412 word_similarity_commutator_op(TEXT, TEXT) -> BOOL as "%>", Stable)]
    #[sql(14416 strict_word_similarity_op(TEXT, TEXT) -> BOOL as "<<%", Stable)]
    #[sql(14417 strict_word_similarity_commutator_op(TEXT, TEXT) -> BOOL as "%>>", Stable)]
    fn word_similarity_op(
        function: &FunctionDef,
        left: &str,
        right: &str,
        context: &EvalContext<'_>,
    ) -> Outcome {
        let least =
            if function.name.starts_with("strict") { SIMILAR_WHOLE_WORD } else { SIMILAR_WORD };
        Ok(Datum::Bool(least.value(context)? <= best_share(function, left, right)?.into()))
    }

    #[sql(14413 word_similarity_dist_op(TEXT, TEXT) -> FLOAT4 as "<<->", Immutable)]
    #[sql(14414 word_similarity_dist_commutator_op(TEXT, TEXT) -> FLOAT4 as "<->>", Immutable)]
    #[sql(14418 strict_word_similarity_dist_op(TEXT, TEXT) -> FLOAT4 as "<<<->", Immutable)]
    #[sql(14419 strict_word_similarity_dist_commutator_op(TEXT, TEXT) -> FLOAT4 as "<->>>", Immutable)]
    fn word_distance(function: &FunctionDef, left: &str, right: &str) -> Outcome {
        Ok(Datum::Float4(1.0 - best_share(function, left, right)?))
    }
);

fn trigrams(text: &str) -> Result<BTreeSet<[char; 3]>, SqlError> {
    trigram_list(text).map(BTreeSet::from_iter)
}

fn trigram_list(text: &str) -> Result<Vec<[char; 3]>, SqlError> {
    WorkBudget::begin().spend(text.len() as u64)?;
    Ok(each_trigram(text))
}

/// Returns the trigrams of all words in their order. Indexes store them.
pub(crate) fn each_trigram(text: &str) -> Vec<[char; 3]> {
    let mut all = Vec::new();
    for word in
        lower_case(text).split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty())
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
    let a = trigrams(left)?;
    let b = trigrams(right)?;
    Ok(a.intersection(&b).count() as f32 / a.union(&b).count().max(1) as f32)
}

/// The greatest similarity between one string and a continuous part of the trigrams of the other one. A strict function
/// takes only whole words. As in PostgreSQL, the start of the part never moves back.
fn best_share(function: &FunctionDef, left: &str, right: &str) -> Result<f32, SqlError> {
    let (word, within) =
        if function.name.contains("commutator") { (right, left) } else { (left, right) };
    let wanted = trigrams(word)?;
    let all = trigram_list(within)?;
    let budget = WorkBudget::begin();
    let is_strict = function.name.starts_with("strict");
    let mut start = 0;
    let mut best = 0.0f32;
    let is_wanted = Vec::from_iter(all.iter().map(|trigram| wanted.contains(trigram)));
    let mut places = BTreeMap::new();
    let mut is_repeated = vec![false; all.len()];
    for (end, trigram) in all.iter().enumerate() {
        if let Some(earlier) = places.insert(trigram, end) {
            is_repeated[earlier] = true;
        }
        // A part ends with a wanted trigram, or in a strict function with the last trigram of a word, which ends with a blank.
        if is_strict && trigram[2] != ' ' || !is_strict && !is_wanted[end] {
            continue;
        }
        budget.spend((end - start) as u64 / 32)?;
        let mut common = 0;
        let mut union = wanted.len();
        let mut most = (0.0, start);
        // Try each start. A trigram counts only at its last occurrence. The first trigram of a word has a blank in the middle.
        for first in (start..=end).rev() {
            common += usize::from(!is_repeated[first] && is_wanted[first]);
            union += usize::from(!is_repeated[first] && !is_wanted[first]);
            let share = common as f32 / union as f32;
            if most.0 <= share && (!is_strict || all[first][1] == ' ') {
                most = (share, first);
            }
        }
        (best, start) = (best.max(most.0), most.1);
    }
    Ok(best)
}
