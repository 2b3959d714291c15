//! Searches for an order of the claims that agrees with real time, and in which the model has all their results.
//!
//! The search tries the order of the acknowledgements first, and goes back if a result differs. It also decides the unknown
//! outcomes. A claim that writes nothing needs no choice: it is placed as soon as it holds.
//!
//! # Source
//!
//! Lowe, "Testing for linearizability" (2017): the algorithm of Wing and Gong, with a set of visited states.

use std::collections::BTreeSet;
use std::rc::Rc;

use shardforge_core::base::time::Mono;

use super::claims::Transcript;
use super::state::{Tables, digest};
use crate::history::TxnOutcome;

/// The search ends without a result after so many choices.
const CHOICES_MAX: usize = 1_000_000;

/// The state after the first claims of an order.
#[derive(Clone, Hash)]
struct Prefix {
    tables: Tables,
    /// The claims that may come next, ordered by their end.
    ready: Vec<usize>,
    /// The claims from this position began after the end of a ready one.
    later: usize,
}

enum Choice {
    Commit(usize),
    /// A transaction with an unknown outcome has had no effect.
    Omit(usize),
}

impl Prefix {
    /// Returns the time up to which all claims are placed.
    fn horizon(&self, claims: &[Transcript]) -> Mono {
        self.ready.first().map_or(Mono::MAX, |at| claims[*at].span.ended)
    }

    /// Places the claims that need no choice, and adds those that become ready.
    fn advance(mut self, claims: &[Transcript]) -> Self {
        let remains = |at: usize, tables| claims[at].writes() || claims[at].replay(tables).is_err();
        self.ready.retain(|at| remains(*at, &self.tables));
        while claims.get(self.later).is_some_and(|next| next.span.began <= self.horizon(claims)) {
            if remains(self.later, &self.tables) {
                self.ready.push(self.later);
                self.ready.sort_by_key(|at| claims[*at].span.ended);
            }
            self.later += 1;
        }
        self
    }

    /// Returns the choices, the most probable one first.
    fn choices(&self, claims: &[Transcript]) -> Vec<Choice> {
        let first = self.ready.first().filter(|at| claims[**at].outcome == TxnOutcome::Unknown);
        let writers = self.ready.iter().copied().filter(|at| claims[*at].writes());
        first.copied().map(Choice::Omit).into_iter().chain(writers.map(Choice::Commit)).collect()
    }

    /// Returns the state after a choice. Returns `None` if the claim has other results here, or if the choice is needless.
    fn after(&self, choice: Choice, claims: &[Transcript]) -> Option<Self> {
        let (placed, tables) = match choice {
            Choice::Commit(at) => (at, claims[at].replay(&self.tables).ok()?),
            Choice::Omit(at) => (at, self.tables.clone()),
        };
        // An omission has the same result, and stays possible.
        if claims[placed].is_endless() && digest(&tables) == digest(&self.tables) {
            return None;
        }
        let ready = self.ready.iter().copied().filter(|at| *at != placed).collect();
        Some(Self { tables, ready, later: self.later })
    }

    /// Describes the claim that cannot be placed, and the writers around it.
    fn describe(&self, claims: &[Transcript]) -> String {
        let stuck = &claims[self.ready[0]];
        let wrong = stuck.replay(&self.tables).err().map(|wrong| wrong.to_string());
        let mut text = format!("no order explains {}\n  {stuck}", wrong.unwrap_or_default());
        let is_other = |claim: &&Transcript| claim.writes() && !std::ptr::eq(*claim, stuck);
        let mut others = Vec::from_iter(claims[..self.later].iter().filter(is_other));
        others.sort_by_key(|claim| claim.span.ended);
        for other in others.iter().rev().take(8) {
            text +=
                &format!("\n  {} {other}", if other.overlaps(stuck) { "beside" } else { "after" });
        }
        text
    }
}

/// Returns `true` if an order exists, and `false` if the search has reached its limit. Fails if no order exists.
pub(super) fn search(first: &Tables, claims: &[Transcript]) -> Result<bool, String> {
    let start = Prefix { tables: first.clone(), ready: Vec::new(), later: 0 };
    let mut longest = Rc::new(start.clone().advance(claims));
    let mut next = Some(start);
    let mut visited = BTreeSet::new();
    let mut untried = Vec::new();
    for _ in 0..CHOICES_MAX {
        if let Some(prefix) = next.filter(|prefix| visited.insert(digest(prefix))) {
            let prefix = Rc::new(prefix.advance(claims));
            if prefix.horizon(claims) == Mono::MAX {
                return Ok(true);
            }
            if longest.horizon(claims) < prefix.horizon(claims) {
                longest = Rc::clone(&prefix);
            }
            let choices = prefix.choices(claims).into_iter().rev();
            untried.extend(choices.map(|choice| (Rc::clone(&prefix), choice)));
        }
        let Some((prefix, choice)) = untried.pop() else { return Err(longest.describe(claims)) };
        next = prefix.after(choice, claims);
    }
    Ok(false)
}
