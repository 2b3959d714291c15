//! The ranks of full text search.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Controlling Text Search". The constants are those of `ts_rank`.

use std::collections::{BTreeMap, BTreeSet};

use shardforge_base::error::{SqlError, sqlstate};

use super::arguments::{Arguments, FromArguments};
use super::registry::Outcome;
use super::text_search::parsed;
use crate::datum::Datum;
use crate::types::bounds::WorkBudget;
use crate::types::compound::tsquery::TextQuery;
use crate::types::compound::tsvector::POSITION;
use crate::types::compound::{Compound, tsvector};

functions!(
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
        let budget = WorkBudget::begin();
        let Some(query) = parsed(query)?.filter(|_| !vector.items(0).is_empty()) else {
            return Ok(Datum::Float4(0.0));
        };
        let mut found = BTreeMap::new();
        for node in query.nodes() {
            if let TextQuery::Word(word, ..) = node {
                found.entry(word).or_insert(node.occurrences(vector, &budget)?);
            }
        }
        // The two highest bits of a position are its label, from 0 for D to 3 for A.
        let weight = |position: u16| weights[usize::from(position >> 14)];
        let rank = if matches!(query, TextQuery::And(_) | TextQuery::Phrase(..)) && 1 < found.len()
        {
            proximity(&Vec::from_iter(found.into_values()), &weight, &budget)?
        } else {
            found.values().flatten().fold(0.0, |sum: f32, positions| {
                (f64::from(sum) + frequency(positions, &weight)) as f32
            }) / found.len() as f32
        };
        // The bits of `flags` select normalizations. The spread 1.0 disables bit 4, which applies only to `ts_rank_cd`.
        let flags = flags.unwrap_or(0);
        let rank = divisors(vector, flags, f64::log2, 1.0)
            .fold(rank, |rank, by| (f64::from(rank) / by) as f32);
        Ok(Datum::Float4(if flags & 32 == 0 { rank } else { rank / (rank + 1.0) }))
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
        let budget = WorkBudget::begin();
        let Some(query) = parsed(query)?.filter(|_| !vector.items(0).is_empty()) else {
            return Ok(Datum::Float4(0.0));
        };

        // Collect the occurrences of the query's words, in the order of their positions.
        let mut found = BTreeSet::new();
        for node in query.nodes() {
            for (word, positions) in node.entries(vector) {
                budget.spend(1 + positions.len() as u64)?;
                found.extend(
                    positions
                        .into_iter()
                        .filter(|at| node.accepts(*at))
                        .map(|at| (at & POSITION, at, word)),
                );
            }
        }
        let found = Vec::from_iter(found);
        let matches = |first: usize, last: usize| {
            let lookup = |node: &TextQuery| {
                budget.spend(1 + (last - first) as u64 / 4)?;
                let occurrences = found[first..=last]
                    .iter()
                    .filter(|(_, at, word)| node.names(word) && node.accepts(*at));
                Ok(occurrences.map(|(at, ..)| vec![*at]).collect())
            };
            query.holds(&lookup, &budget)
        };

        // Find each cover: move its end forward until the query matches, then find the latest start that still matches.
        let mut start = 0;
        let mut end = 0;
        let mut rank = 0.0;
        let mut middles = Vec::new();
        while end < found.len() {
            let last = end;
            end += 1;
            if !matches(start, last)? {
                continue;
            }
            let mut first = last;
            while !matches(first, last)? {
                first -= 1;
            }
            // A cover adds the harmonic mean of its weights, divided by one plus the number of other words within it.
            let inverse: f64 = found[first..=last]
                .iter()
                .map(|(_, at, _)| 1.0 / f64::from(weights[usize::from(at >> 14)]))
                .sum();
            let others = usize::from(found[last].0 - found[first].0)
                .checked_sub(last - first)
                .unwrap_or((last - first) / 2);
            rank += (last - first + 1) as f64 / inverse / (1 + others) as f64;
            middles.push(f64::from(found[first].0 + found[last].0) / 2.0);
            (start, end) = (first + 1, first + 1);
        }

        // Normalize the rank as the flags request. `spread` is derived from the distances between the covers.
        let gaps = middles.windows(2).map(|pair| pair[1] - pair[0]).filter(|gap| 0.0 < *gap);
        let nearness = gaps.map(f64::recip).sum::<f64>();
        let flags = flags.unwrap_or(0);
        let spread = if 0.0 < nearness { middles.len() as f64 / nearness } else { 1.0 };
        let rank = divisors(vector, flags, f64::ln, spread).fold(rank, |rank: f64, by| rank / by);
        Ok(Datum::Float4(if flags & 32 == 0 { rank } else { rank / (rank + 1.0) } as f32))
    }
);

/// Ranks one lexeme. Its heaviest occurrence counts fully, and the n-th of the others with 1 / n².
fn frequency(positions: &[u16], weight: &dyn Fn(u16) -> f32) -> f64 {
    let mut sum = 0.0;
    let mut heaviest = (-1.0, 0.0);
    for (at, position) in (if positions.is_empty() { &[0] } else { positions }).iter().enumerate() {
        let term = weight(*position) / (at + 1).pow(2) as f32;
        sum += term;
        if heaviest.0 < weight(*position) {
            heaviest = (weight(*position), term);
        }
    }
    // The divisor is π² / 6, the sum of all 1 / n².
    f64::from(heaviest.0 + sum - heaviest.1) / 1.644_934_066_85
}

/// Ranks by the distances between the occurrences of different words. Of an earlier prefix, only the last lexeme counts.
/// `words` has, for each operand of the query, the positions of each lexeme that it matches.
/// The ranks of the pairs combine like independent probabilities. A lexeme without positions counts as at the greatest position.
fn proximity(
    words: &[Vec<Vec<u16>>],
    weight: &dyn Fn(u16) -> f32,
    budget: &WorkBudget,
) -> Result<f32, SqlError> {
    let mut rank = None;
    for (at, word) in words
        .iter()
        .enumerate()
        .flat_map(|(at, all)| all.iter().map(move |positions| (at, positions)))
    {
        for other in words[..at].iter().filter_map(|all| all.last()) {
            budget.spend(1 + (word.len() * other.len() / 4) as u64)?;
            let [word_positions, others] =
                [word, other].map(|all| if all.is_empty() { &[POSITION][..] } else { &all[..] });
            for (a, b) in word_positions.iter().flat_map(|a| others.iter().map(move |b| (*a, *b))) {
                let nearness = match (a & POSITION).abs_diff(b & POSITION) {
                    0 if !word.is_empty() && !other.is_empty() => continue,
                    0 | 101.. => 1e-30,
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

/// Returns the divisors that the flags of a normalization select. `spread` is the mean distance between matches.
fn divisors(
    vector: &Compound,
    flags: i64,
    logarithm: fn(f64) -> f64,
    spread: f64,
) -> impl Iterator<Item = f64> {
    let counted = tsvector::entries(vector, "").take_while(|_| flags & 3 != 0);
    let words = counted.map(|(_, positions)| positions.len().max(1)).sum::<usize>() as f64;
    let unique = vector.items(0).len() as f64;
    let all = [
        (1, logarithm(words + 1.0)),
        (2, words),
        (4, spread),
        (8, unique),
        (16, (unique + 1.0).log2()),
    ];
    all.into_iter().filter(move |(flag, _)| flags & flag != 0).map(|(_, by)| by)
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
