//! Matches a regular expression by trying the paths through its NFA. This covers back references and lookaround.
//!
//! A branch is tried once for each position and each content of the referenced groups. So only back references can
//! lead to more than polynomial work. Each step is charged to the work budget of the call.

use std::collections::BTreeSet;
use std::ops::Range;

use regex_automata::nfa::thompson::{NFA, State};
use regex_automata::util::primitives::StateID;
use shardforge_base::error::SqlError;

use super::regex_pattern::GroupRole;
use crate::types::bounds::WorkBudget;
use crate::types::case::lower_case;

const STEPS_PER_UNIT: usize = 16;

/// A compiled pattern, or the body of a lookaround.
pub(super) struct Program {
    pub(super) nfa: NFA,
    pub(super) roles: Vec<GroupRole>,
    /// The length of its longest match in bytes.
    pub(super) len_max: usize,
}

/// Which of the matches with one start is wanted.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Goal {
    Any,
    Shortest,
    Longest,
    EndsAt(usize),
}

/// The search in one text.
pub(super) struct Backtracker<'a> {
    pub(super) text: &'a str,
    pub(super) lookarounds: &'a [Program],
    pub(super) is_folded: bool,
    pub(super) budget: WorkBudget,
}

/// The start and the end of each group.
pub(super) type Slots = Vec<Option<usize>>;

enum Task {
    Visit(StateID, usize),
    Restore(usize, Option<usize>),
}

pub(super) fn group(slots: &[Option<usize>], number: usize) -> Option<Range<usize>> {
    Some(slots[2 * number]?..slots[2 * number + 1]?)
}

impl Backtracker<'_> {
    /// Returns the groups of the wanted match at the first of `starts` that has one.
    pub(super) fn search(
        &self,
        program: &Program,
        starts: &mut dyn Iterator<Item = usize>,
        goal: Goal,
    ) -> Result<Option<Slots>, SqlError> {
        let bytes = self.text.as_bytes();
        let mut slots = vec![None; 2 + 2 * program.roles.len()];
        let mut tasks = Vec::new();
        let mut tried = BTreeSet::new();
        let mut steps = STEPS_PER_UNIT + slots.len();
        let mut end_max = if let Goal::EndsAt(end) = goal { end } else { bytes.len() };
        let mut starts = starts
            .filter(|at| self.text.is_char_boundary(*at))
            .map(|at| Task::Visit(program.nfa.start_anchored(), at));
        let mut best: Option<Slots> = None;

        // Search depth first with an explicit stack. The next start is tried only while there is no match.
        while let Some(task) = tasks.pop().or_else(|| starts.next().filter(|_| best.is_none())) {
            self.budget.spend((steps / STEPS_PER_UNIT) as u64)?;
            steps = steps % STEPS_PER_UNIT + 1;
            let (state, at) = match task {
                Task::Visit(_, at) if end_max < at => continue,
                Task::Visit(state, at) => (state, at),
                Task::Restore(slot, old) => {
                    slots[slot] = old;
                    continue;
                }
            };
            // Try a branch only once for the same position and the same referenced groups.
            let mut branch = |targets: &[StateID]| {
                steps += STEPS_PER_UNIT * (targets.len() + slots.len() / 8) / 2;
                if tried.insert((state, at, referenced(&program.roles, &slots))) {
                    tasks.extend(targets.iter().rev().map(|next| Task::Visit(*next, at)));
                }
                None
            };
            let next = match program.nfa.state(state) {
                State::ByteRange { trans } => trans.matches(bytes, at).then_some((trans.next, 1)),
                State::Sparse(all) => all.matches(bytes, at).map(|next| (next, 1)),
                State::Dense(all) => all.matches(bytes, at).map(|next| (next, 1)),
                State::Look { look, next } => {
                    program.nfa.look_matcher().matches(*look, bytes, at).then_some((*next, 0))
                }
                State::Union { alternates } => branch(alternates),
                State::BinaryUnion { alt1, alt2 } => branch(&[*alt1, *alt2]),
                // Record the position in the slot. The old value is restored when the search backtracks.
                State::Capture { next, slot, .. } => {
                    let slot = slot.as_usize();
                    steps += STEPS_PER_UNIT / 2;
                    tasks.push(Task::Restore(slot, slots[slot].replace(at)));
                    let opened = slot.checked_sub(2).filter(|slot| slot % 2 == 0);
                    let role = opened.map_or(GroupRole::Capture, |slot| program.roles[slot / 2]);
                    self.enter(role, at, &slots)?.map(|len| (*next, len))
                }
                // Keep the best match so far, or return at once if no other match can be better.
                State::Match { .. } => {
                    let end = best.as_ref().and_then(|best| best[1]);
                    match goal {
                        Goal::Shortest if end == Some(at) => {}
                        Goal::Shortest => (best, end_max) = (Some(slots.clone()), at),
                        _ if goal == Goal::Any || at == end_max => return Ok(Some(slots)),
                        Goal::Longest if end < Some(at) => best = Some(slots.clone()),
                        Goal::Any | Goal::Longest | Goal::EndsAt(_) => {}
                    }
                    None
                }
                State::Fail => None,
            };
            tasks.extend(next.map(|(next, len)| Task::Visit(next, at + len)));
        }
        Ok(best)
    }

    /// Returns the number of bytes that the start of a group matches, or `None` if its test fails.
    fn enter(
        &self,
        role: GroupRole,
        at: usize,
        slots: &[Option<usize>],
    ) -> Result<Option<usize>, SqlError> {
        Ok(match role {
            GroupRole::Capture => Some(0),
            GroupRole::Failure => None,
            GroupRole::Reference(number) => {
                let Some(wanted) = group(slots, number).and_then(|range| self.text.get(range))
                else {
                    return Ok(None);
                };
                self.budget.spend((wanted.len() / STEPS_PER_UNIT) as u64)?;
                let is_same = |candidate: &&str| {
                    *candidate == wanted
                        || self.is_folded && lower_case(candidate) == lower_case(wanted)
                };
                self.text.get(at..at + wanted.len()).filter(is_same).map(str::len)
            }
            GroupRole::Around { body, is_behind, is_negated } => {
                let body = &self.lookarounds[body];
                let (first, goal) = if is_behind {
                    (at.saturating_sub(body.len_max), Goal::EndsAt(at))
                } else {
                    (at, Goal::Any)
                };
                (self.search(body, &mut (first..=at).rev(), goal)?.is_some() != is_negated)
                    .then_some(0)
            }
        })
    }
}

/// Returns the positions of the groups that back references read.
fn referenced(roles: &[GroupRole], slots: &[Option<usize>]) -> Box<[u32]> {
    let numbers = roles.iter().filter_map(|role| {
        if let GroupRole::Reference(number) = role { Some(*number) } else { None }
    });
    numbers
        .flat_map(|number| &slots[2 * number..][..2])
        .map(|at| at.map_or(u32::MAX, |at| at as u32))
        .collect()
}
