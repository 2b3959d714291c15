//! Functions that compare and replace parts of a `tsquery`.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use super::hook::BindHook;
use crate::types::type_table::oid;
use shardforge_base::error::SqlError;

use super::digest::word_checksum;
use super::registry::{Outcome, text};
use super::text_search::{parsed, rows_of};
use crate::datum::{Array, Datum};
use crate::types::bounds::WorkBudget;
use crate::types::compound::Compound;
use crate::types::compound::tsquery::{self, TextQuery};

functions!(
    #[sql(3691 tsq_mcontains(TSQUERY, TSQUERY) -> BOOL as "@>", Immutable)]
    fn contains(outer: &Compound, inner: &Compound) -> Outcome {
        let both = [parsed(outer)?, parsed(inner)?];
        let [outer, inner] = both.each_ref().map(|query| {
            BTreeSet::from_iter(query.iter().flat_map(TextQuery::nodes).filter_map(TextQuery::word))
        });
        Ok(Datum::Bool(inner.is_subset(&outer)))
    }

    #[sql(3692 tsq_mcontained(TSQUERY, TSQUERY) -> BOOL as "<@", Immutable)]
    fn contained(inner: &Compound, outer: &Compound) -> Outcome {
        contains(outer, inner)
    }

    #[sql(3673 querytree(TSQUERY) -> TEXT, Immutable)]
    fn querytree(query: &Compound) -> Outcome {
        let Some(query) = parsed(query)? else { return text("") };
        text(
            without_negations(&query)
                .map_or("T".to_owned(), |positive_query| positive_query.text(0)),
        )
    }

    #[sql(3685 ts_rewrite(TSQUERY, TEXT) -> TSQUERY, Volatile, bind(BindHook::QueryRows))]
    fn rewrite_by_rows(query: &Datum, rows: &Array) -> Outcome {
        let mut query = query.clone();
        let budget = WorkBudget::begin();
        for row in
            rows_of(rows, &[oid::TSQUERY; 2], "ts_rewrite query must return two tsquery columns")?
        {
            budget.spend((query.size_bytes() + row[0].size_bytes()) as u64 / 4)?;
            query = ts_rewrite(query.get()?, row[0].get()?, row[1].get()?)?;
        }
        Ok(tsquery::datum(
            parsed(query.get()?)?.map(|query| Node::of(&query, false).sorted().query()),
        ))
    }

    #[sql(3684 ts_rewrite(TSQUERY, TSQUERY, TSQUERY) -> TSQUERY, Immutable)]
    fn ts_rewrite(query: &Compound, target: &Compound, substitute: &Compound) -> Outcome {
        let (Some(source_query), Some(target), new) =
            (parsed(query)?, parsed(target)?, parsed(substitute)?)
        else {
            return parsed(query).map(tsquery::datum);
        };
        // Each node can become a copy of the substitute.
        WorkBudget::begin()
            .spend((source_query.nodes().len() * (16 + substitute.text().len()) / 4) as u64)?;
        let new = new.as_ref().map(|new| Node::of(new, true));
        let tree = Node::of(&source_query, false)
            .sorted()
            .rewritten(&Node::of(&target, false).sorted(), new.as_ref())?;
        tsquery::parse(&tree.map(|tree| tree.query().text(0)).unwrap_or_default(), None)
            .map(tsquery::datum)
    }
);

/// Joins two queries with the binary operator of a third one.
fn joined(like: &TextQuery, left: TextQuery, right: TextQuery) -> TextQuery {
    match like {
        TextQuery::Or(_) => TextQuery::Or([left, right].into()),
        TextQuery::Phrase(_, distance) => TextQuery::Phrase([left, right].into(), *distance),
        _ => TextQuery::And([left, right].into()), // the remaining binary operator
    }
}

/// Returns the part of a query that an index can search for: `a & !b` gives `a`. Returns `None` if there is none, as for `a | !b`.
fn without_negations(query: &TextQuery) -> Option<TextQuery> {
    match query {
        TextQuery::Word(..) => Some(query.clone()),
        TextQuery::Not(_) => None,
        TextQuery::And(pair) | TextQuery::Or(pair) | TextQuery::Phrase(pair, _) => {
            match pair.each_ref().map(without_negations) {
                [Some(left), Some(right)] => Some(joined(query, left, right)),
                [left, right] => left.or(right).filter(|_| !matches!(query, TextQuery::Or(_))),
            }
        }
    }
}

/// A query in which AND and OR have any number of operands, from right to left.
#[derive(Clone)]
struct Node<'a> {
    source: &'a TextQuery,
    /// The number of the operator in the binary format, or 0 for a word.
    operator: u8,
    operands: Vec<Self>,
    /// The checksum of a word, or the distance of a phrase.
    number: i32,
    is_substitute: bool,
}

impl<'a> Node<'a> {
    /// Converts a query, and merges nested ANDs and nested ORs. With `is_substitute`, the nodes are neither merged nor rewritten later.
    fn of(source: &'a TextQuery, is_substitute: bool) -> Self {
        let (operator, parts, number): (u8, &[TextQuery], i32) = match source {
            TextQuery::Word(word, ..) => (0, &[], word_checksum(word).cast_signed()),
            TextQuery::Not(inner) => (1, std::slice::from_ref(&**inner), 0),
            TextQuery::And(pair) => (2, &pair[..], 0),
            TextQuery::Or(pair) => (3, &pair[..], 0),
            TextQuery::Phrase(pair, distance) => (4, &pair[..], i32::from(*distance)),
        };
        let mut operands = Vec::new();
        for part in parts.iter().rev() {
            match Self::of(part, is_substitute) {
                child if !is_substitute && child.operator == operator && child.commutes() => {
                    operands.extend(child.operands)
                }
                child => operands.push(child),
            }
        }
        Self { source, operator, operands, number, is_substitute }
    }

    fn commutes(&self) -> bool {
        matches!(self.source, TextQuery::And(_) | TextQuery::Or(_))
    }

    /// The order that PostgreSQL gives the operands in a result. It ignores weights.
    fn order(&self, other: &Self) -> Ordering {
        let mut pairs =
            self.operands.iter().zip(&other.operands).map(|(operand, other)| operand.order(other));
        (other.operator, other.operands.len())
            .cmp(&(self.operator, self.operands.len()))
            .then_with(|| pairs.find(|order| order.is_ne()).unwrap_or(Ordering::Equal))
            .then_with(|| {
                (other.number, self.source.word()).cmp(&(self.number, other.source.word()))
            })
    }

    fn sorted(mut self) -> Self {
        self.operands = self.operands.into_iter().map(Self::sorted).collect();
        if self.commutes() {
            self.operands.sort_by(Self::order);
        }
        self
    }

    /// Replaces or removes each occurrence of a target. Returns `None` if nothing remains.
    fn rewritten(mut self, target: &Self, new: Option<&Self>) -> Result<Option<Self>, SqlError> {
        shardforge_base::stack::check()?;
        if !self.is_substitute && self.order(target).is_eq() {
            return Ok(new.cloned());
        } else if self.is_substitute || self.operands.is_empty() {
            return Ok(Some(self));
        } else if self.commutes() && self.operator == target.operator {
            // The target can be a subset of the operands, as `a & c` is in `a & b & c`. Both lists are sorted, so one pass finds it.
            let mut wanted = target.operands.iter().peekable();
            let kept =
                Vec::from_iter(self.operands.iter().filter(|operand| {
                    wanted.next_if(|next| operand.order(next).is_eq()).is_none()
                }));
            if wanted.next().is_none() {
                self.operands = kept.into_iter().chain(new).cloned().collect();
                self = self.sorted();
            }
        }
        for operand in std::mem::take(&mut self.operands) {
            self.operands.extend(operand.rewritten(target, new)?);
        }
        let needed = if let TextQuery::Not(_) = self.source { 1 } else { 2 };
        Ok(if self.operands.len() < needed { self.operands.pop() } else { Some(self) })
    }

    /// Converts the node back to a query whose operators have at most two operands.
    fn query(&self) -> TextQuery {
        match &self.operands[..] {
            [] => self.source.clone(),
            [only] => TextQuery::Not(only.query().into()),
            [first, second, rest @ ..] => rest
                .iter()
                .chain([second])
                .rfold(first.query(), |right, left| joined(self.source, left.query(), right)),
        }
    }
}
