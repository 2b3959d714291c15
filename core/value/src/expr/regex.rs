//! Regular expressions with limited work.
//!
//! An automaton (a lazy DFA) reads the text once and creates its states when they are first needed. Some
//! expressions need a new state for nearly every character, for example `[ab]*a[ab]{500}c`. The automaton
//! then stops, and a slower simulation of the NFA is used. The call fails with 54001 if the simulation would
//! take too long.
//!
//! Back references and lookaround need the backtracker.
//!
//! Compiled expressions are cached. The cache must not affect the charged work, because a simulated run has
//! to be repeatable. So the first use in each slice of work is charged as if the expression were compiled
//! then, and its automaton starts without states.
//!
//! # Source
//!
//! Cox, Regular Expression Matching Can Be Simple And Fast; the documentation of regex-automata.

use std::cell::RefCell;
use std::ops::Range;

use regex_automata::dfa::onepass;
use regex_automata::hybrid::dfa;
use regex_automata::nfa::thompson::pikevm::{self, PikeVM};
use regex_automata::nfa::thompson::{self, NFA, WhichCaptures};
use regex_automata::util::primitives::NonMaxUsize;
use regex_automata::{Anchored, Input, MatchKind};
use regex_syntax::hir::{Hir, HirKind};

use super::classes::{self, Refusal};
use super::regex_backtrack::{Backtracker, Goal, Program, Slots, group};
use super::regex_pattern::{GroupRole, RegexSource, invalid, too_complex, translate};
use crate::types::bounds::WorkBudget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

/// Maximum length of a pattern in bytes.
const PATTERN_BYTES_MAX: usize = 64 << 10;
/// Maximum size of a compiled pattern in bytes.
const PROGRAM_BYTES_MAX: usize = 1 << 20;
/// Maximum size of an automaton's states in bytes.
const STATES_BYTES_MAX: usize = 1 << 20;
/// Maximum size of the group positions that a simulation stores for its threads, in bytes.
const GROUPS_BYTES_MAX: usize = 16 << 20;
/// How often an automaton may drop its states before it has to read many characters for each new one.
const DROPS_MAX: usize = 2;
/// Maximum number of cached patterns.
const COMPILED_MAX: usize = 32;
/// Number of bytes of a compiled pattern for one unit of work.
const PROGRAM_BYTES_PER_UNIT: usize = 256;
/// Number of bytes that an automaton reads for one unit of work.
const READ_BYTES_PER_UNIT: usize = 50;
/// Size of new states, in bytes, for one unit of work.
const STATE_BYTES_PER_UNIT: usize = 64;
/// Number of threads that a simulation advances by one byte for one unit of work.
const MOVES_PER_UNIT: usize = 8;
/// Units of work to begin the search for a match. A short match reads too few bytes to be charged for them.
const MATCH_UNITS: u64 = 1;

thread_local! {
    /// The cached expressions, beginning with the one that was used last.
    static COMPILED: RefCell<Vec<Expression>> = const { RefCell::new(Vec::new()) };
}

/// Compiles a pattern, or takes it from the cache, and calls `search` with it.
///
/// # Errors
///
/// Those of `search`; 2201B if the pattern is malformed, 54000 if it is too large, 0A000 for syntax that is
/// not supported.
pub fn with_regex<T>(
    pattern: &str,
    case_insensitive: bool,
    search: impl FnOnce(&mut Search<'_>) -> Result<T, SqlError>,
) -> Result<T, SqlError> {
    COMPILED.with_borrow_mut(|compiled| {
        let same = |known: &Expression| {
            known.case_insensitive == case_insensitive && known.pattern == pattern
        };
        match compiled.iter().position(same) {
            Some(at) => compiled[..=at].rotate_right(1),
            None => {
                let mut units = 0;
                let expression = Expression::compile(pattern, case_insensitive, &mut units)
                    .inspect_err(|error| charge_refusal(error, pattern, units))?;
                compiled.truncate(COMPILED_MAX - 1);
                compiled.insert(0, expression);
            }
        }
        let expression = &mut compiled[0];
        expression.begin_slice();
        search(&mut Search {
            expression,
            budget: WorkBudget::begin(),
            scratch: GroupScratch::default(),
        })
    })
}

/// Charges a compilation that has failed. One that has reached a limit has built a program of the largest size.
fn charge_refusal(error: &SqlError, pattern: &str, class_units: u64) {
    work::charge(class_units);
    let is_full = error.state == sqlstate::PROGRAM_LIMIT_EXCEEDED;
    let built = if is_full { 4 * PROGRAM_BYTES_MAX } else { 0 };
    work::charge((pattern.len().min(PATTERN_BYTES_MAX) + built / PROGRAM_BYTES_PER_UNIT) as u64);
}

/// Drops the compiled expressions of this thread.
pub fn clear_regex_cache() {
    COMPILED.take();
}

struct Expression {
    pattern: String,
    case_insensitive: bool,
    /// The slice of work in which the expression was last used.
    slice: Option<u64>,
    /// The work of building its character classes.
    class_units: u64,
    program: Program,
    lookarounds: Vec<Program>,
    /// Whether case is ignored, after the options in the pattern.
    is_folded: bool,
    /// Whether it has no back reference and no lookaround.
    is_regular: bool,
    goal: Goal,
    /// Reads from the start of a match to find its longest or shortest end, if that can differ from the first one.
    extent: Option<Automaton>,
    /// The maximum number of simultaneous threads in a simulation.
    threads: usize,
    forward: Automaton,
    /// Reads backwards from the end of a match to find its start.
    backward: Automaton,
    /// Finds groups in one pass. Only exists for expressions in which each character determines the next
    /// step.
    groups: Option<onepass::DFA>,
}

/// A lazy DFA and the states that it has created.
struct Automaton {
    dfa: dfa::DFA,
    states: dfa::Cache,
}

/// The counters of an automaton's cache at one time.
#[derive(Clone, Copy)]
struct CacheMarks {
    /// How often all states were dropped.
    drops: usize,
    /// The bytes of text read since the last drop.
    read: usize,
    /// The bytes of the states.
    made: usize,
}

impl Automaton {
    fn new(program: NFA, config: dfa::Config) -> Result<Self, SqlError> {
        let dfa = dfa::Builder::new().configure(config).build_from_nfa(program);
        let dfa = dfa.map_err(|_| too_complex())?;
        let states = dfa.create_cache();
        Ok(Self { dfa, states })
    }

    /// Returns the units of work since `marks` was called, for bytes read and states created.
    fn units_since(&self, marks: CacheMarks, len: usize) -> u64 {
        let CacheMarks { drops, read, made } = marks;
        let dropped = self.states.clear_count() - drops;
        // The counters start again at 0 when states are dropped.
        let (read, made) = if dropped == 0 {
            (self.states.search_total_len() - read, self.states.memory_usage() - made)
        } else {
            (len, dropped * STATES_BYTES_MAX)
        };
        (read / READ_BYTES_PER_UNIT + made / STATE_BYTES_PER_UNIT) as u64
    }

    fn marks(&self) -> CacheMarks {
        let states = &self.states;
        CacheMarks {
            drops: states.clear_count(),
            read: states.search_total_len(),
            made: states.memory_usage(),
        }
    }
}

impl Expression {
    /// Adds the work for character classes to `units`.
    fn compile(pattern: &str, case_insensitive: bool, units: &mut u64) -> Result<Self, SqlError> {
        if PATTERN_BYTES_MAX < pattern.len() {
            let message = "regular expression is too long";
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }

        // Translate the pattern, and compile each lookaround as a program of its own.
        let translation = translate(pattern, case_insensitive)?;
        let mut lookarounds = Vec::new();
        for body in translation.lookarounds {
            let (body, _) = program_of(body, translation.is_folded, units)?;
            *units += (body.nfa.memory_usage() / PROGRAM_BYTES_PER_UNIT) as u64;
            lookarounds.push(body);
            if PROGRAM_BYTES_MAX < lookarounds.iter().map(|body| body.nfa.memory_usage()).sum() {
                return Err(too_complex());
            }
        }

        // Compile the main program in both directions. The reversed one finds the start of a match.
        let (main, tree) = program_of(translation.main, translation.is_folded, units)?;
        let program = main.nfa.clone();
        let reversed = nfa_of(
            &tree,
            thompson::Config::new().reverse(true).which_captures(WhichCaptures::None),
        )?;
        let slots = program.group_info().slot_len();
        if GROUPS_BYTES_MAX < program.states().len() * slots * size_of::<usize>() {
            return Err(too_complex());
        }

        // Build the lazy DFAs with limited memory, and a one-pass DFA for the groups if the pattern allows it.
        let threads = positions(&tree).max(1);
        let config = dfa::Config::new()
            .cache_capacity(STATES_BYTES_MAX)
            .skip_cache_capacity_check(true)
            .unicode_word_boundary(true)
            .minimum_cache_clear_count(Some(DROPS_MAX))
            .minimum_bytes_per_state(Some(threads.max(10)));
        let groups = (2 < slots)
            .then(|| {
                onepass::Builder::new()
                    .configure(onepass::Config::new().size_limit(Some(PROGRAM_BYTES_MAX)))
                    .build_from_nfa(program.clone())
                    .ok()
            })
            .flatten();
        let all = config.clone().match_kind(MatchKind::All).specialize_start_states(false);
        Ok(Self {
            pattern: pattern.to_owned(),
            case_insensitive,
            slice: None,
            class_units: *units,
            threads,
            forward: Automaton::new(program.clone(), config)?,
            backward: Automaton::new(reversed, all.clone())?,
            extent: translation.has_choices.then(|| Automaton::new(program, all)).transpose()?,
            is_regular: main.roles.iter().all(|role| *role == GroupRole::Capture),
            is_folded: translation.is_folded,
            goal: if translation.is_shortest { Goal::Shortest } else { Goal::Longest },
            program: main,
            lookarounds,
            groups,
        })
    }

    fn begin_slice(&mut self) {
        let slice = work::slice();
        if self.slice.replace(slice) != Some(slice) {
            let program_units = (self.program.nfa.memory_usage() / PROGRAM_BYTES_PER_UNIT) as u64;
            work::charge(1 + self.class_units + program_units);
            // The states are created anew, because a cache that was reset keeps its capacity.
            for automaton in
                [&mut self.forward, &mut self.backward].into_iter().chain(&mut self.extent)
            {
                automaton.states = automaton.dfa.create_cache();
            }
        }
    }
}

fn program_of(
    source: RegexSource,
    is_folded: bool,
    units: &mut u64,
) -> Result<(Program, Hir), SqlError> {
    let tree = classes::parse(&source.text, is_folded, units).map_err(|refusal| {
        let Refusal::Malformed(text) = refusal else { return too_complex() };
        invalid(match text.lines().last().unwrap_or("").trim_start_matches("error: ") {
            last if last.contains("repetition") => "invalid repetition count(s)",
            last if last.contains("range") => "invalid character range",
            last => last,
        })
    })?;
    let len_max = tree.properties().maximum_len().unwrap_or(usize::MAX);
    Ok((
        Program { nfa: nfa_of(&tree, thompson::Config::new())?, roles: source.roles, len_max },
        tree,
    ))
}

fn nfa_of(tree: &Hir, config: thompson::Config) -> Result<NFA, SqlError> {
    let config = config.nfa_size_limit(Some(PROGRAM_BYTES_MAX));
    thompson::Compiler::new().configure(config).build_from_hir(tree).map_err(|_| too_complex())
}

/// Returns the number of characters in an expression after expanding its repetitions.
fn positions(tree: &Hir) -> usize {
    match tree.kind() {
        HirKind::Empty | HirKind::Look(_) => 0,
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(_) => 1,
        HirKind::Repetition(repetition) => {
            let times = repetition.max.unwrap_or(repetition.min).max(1);
            positions(&repetition.sub).saturating_mul(times as usize)
        }
        HirKind::Capture(group) => positions(&group.sub),
        HirKind::Concat(parts) | HirKind::Alternation(parts) => {
            parts.iter().map(positions).fold(0, usize::saturating_add)
        }
    }
}

/// A compiled expression and the work that one call may do with it.
pub struct Search<'a> {
    expression: &'a mut Expression,
    budget: WorkBudget,
    scratch: GroupScratch,
}

/// The memory for the groups of a match. A text may have a million matches, so each one uses it again.
#[derive(Default)]
struct GroupScratch {
    one_pass: Option<onepass::Cache>,
    simulation: Option<(PikeVM, pikevm::Cache)>,
    /// The start and the end of each group.
    slots: Vec<Option<NonMaxUsize>>,
    groups: Vec<Option<Range<usize>>>,
}

impl GroupScratch {
    fn clear_slots(&mut self, groups: usize) {
        self.slots.clear();
        self.slots.resize(2 * groups, None);
    }
}

impl Search<'_> {
    /// Whether a text has a match.
    ///
    /// # Errors
    ///
    /// 54001 if the search would take too long.
    pub fn is_match(&mut self, text: &str) -> Result<bool, SqlError> {
        if !self.expression.is_regular {
            return Ok(self.backtrack(text, 0, Goal::Any)?.is_some());
        }
        let input = Input::new(text).earliest(true);
        Ok(self.end(&input)?.is_some())
    }

    /// Returns the end of the first match, or `None` if there is no match.
    fn end(&mut self, input: &Input<'_>) -> Result<Option<usize>, SqlError> {
        let Automaton { dfa, states } = &mut self.expression.forward;
        let marks = CacheMarks {
            drops: states.clear_count(),
            read: states.search_total_len(),
            made: states.memory_usage(),
        };
        let found = dfa.try_search_fwd(states, input);
        let units = self.expression.forward.units_since(marks, input.get_span().len());
        self.budget.spend(units)?;
        match found {
            Ok(found) => Ok(found.map(|found| found.offset())),
            Err(_) => Ok(self.simulate(input, 1)?.map(|found| found.end)),
        }
    }

    /// Returns the first match that begins at or after `from`.
    ///
    /// # Errors
    ///
    /// 54001 if the search would take too long.
    pub fn find(&mut self, text: &str, from: usize) -> Result<Option<Range<usize>>, SqlError> {
        let mut start = from;
        let goal = self.expression.goal;
        if self.expression.is_regular {
            let first = self.first(text, from)?;
            let (Some(found), Some(extent)) = (&first, &mut self.expression.extent) else {
                return Ok(first);
            };
            start = found.start;
            let input = Input::new(text)
                .range(start..)
                .anchored(Anchored::Yes)
                .earliest(goal == Goal::Shortest);
            let marks = extent.marks();
            let end = extent.dfa.try_search_fwd(&mut extent.states, &input);
            self.budget.spend(extent.units_since(marks, text.len() - start))?;
            if let Ok(Some(end)) = end {
                return Ok(Some(start..end.offset()));
            }
        }
        Ok(self.backtrack(text, start, goal)?.and_then(|slots| group(&slots, 0)))
    }

    fn backtrack(&self, text: &str, from: usize, goal: Goal) -> Result<Option<Slots>, SqlError> {
        let Expression { program, lookarounds, is_folded, .. } = &*self.expression;
        let backtracker =
            Backtracker { text, lookarounds, is_folded: *is_folded, budget: self.budget };
        backtracker.search(program, &mut (from..=text.len()), goal)
    }

    /// Returns the leftmost match. Its end is the first one in the order of the pattern.
    fn first(&mut self, text: &str, from: usize) -> Result<Option<Range<usize>>, SqlError> {
        let input = Input::new(text).range(from..);
        let Some(end) = self.end(&input)? else { return Ok(None) };
        if end == from {
            return Ok(Some(from..end));
        }
        let input = input.range(from..end).anchored(Anchored::Yes);
        let marks = self.expression.backward.marks();
        let Automaton { dfa, states } = &mut self.expression.backward;
        let found = dfa.try_search_rev(states, &input);
        let units = self.expression.backward.units_since(marks, end - from);
        self.budget.spend(units)?;
        match found {
            Ok(Some(start)) => Ok(Some(start.offset()..end)),
            // There is a match, but the automaton has stopped.
            _ => self.simulate(&Input::new(text).range(from..), 1),
        }
    }

    /// Returns the number of groups, including the whole match.
    pub fn group_count(&self) -> usize {
        1 + self.expression.program.roles.iter().filter(|role| **role == GroupRole::Capture).count()
    }

    /// Returns the groups of a match that `find` returned.
    ///
    /// # Errors
    ///
    /// 54001 if the search would take too long.
    pub fn groups(
        &mut self,
        text: &str,
        found: Range<usize>,
    ) -> Result<&[Option<Range<usize>>], SqlError> {
        let count = self.group_count();
        let input = Input::new(text).range(found.clone()).anchored(Anchored::Yes);
        self.scratch.groups.clear();
        let has_slots = match &self.expression.groups {
            _ if count == 1 => {
                self.scratch.groups.push(Some(found.clone()));
                false
            }
            _ if !self.expression.is_regular => false,
            Some(dfa) => {
                self.budget.spend((found.len() / READ_BYTES_PER_UNIT) as u64)?;
                self.scratch.clear_slots(count);
                let cache = self.scratch.one_pass.get_or_insert_with(|| dfa.create_cache());
                matches!(dfa.try_search_slots(cache, &input, &mut self.scratch.slots), Ok(Some(_)))
            }
            None => self.simulate(&input, count)?.is_some(),
        };
        if has_slots {
            self.scratch
                .groups
                .extend(self.scratch.slots.as_chunks::<2>().0.iter().map(|pair| range_of(pair)));
        }
        if self.scratch.groups.first() != Some(&Some(found.clone()))
            && let Some(slots) = self.backtrack(text, found.start, Goal::EndsAt(found.end))?
        {
            let roles = [&GroupRole::Capture].into_iter().chain(&self.expression.program.roles);
            let captures = roles.enumerate().filter(|(_, role)| **role == GroupRole::Capture);
            self.scratch.groups = captures.map(|(number, _)| group(&slots, number)).collect();
        }
        Ok(&self.scratch.groups)
    }

    /// Returns the first match, by simulating the NFA. The slots then contain so many of its groups.
    fn simulate(
        &mut self,
        input: &Input<'_>,
        groups: usize,
    ) -> Result<Option<Range<usize>>, SqlError> {
        let units =
            |len: usize| (self.expression.threads.saturating_mul(len) / MOVES_PER_UNIT) as u64;
        // The simulation may have to read the whole text, but it stops after a match.
        self.budget.check(units(input.get_span().len()))?;
        self.scratch.clear_slots(groups);
        let GroupScratch { simulation, slots, .. } = &mut self.scratch;
        let (machine, cache) = match simulation {
            Some(simulation) => simulation,
            None => {
                let machine = PikeVM::new_from_nfa(self.expression.program.nfa.clone());
                let machine = machine.map_err(|_| too_complex())?;
                let cache = machine.create_cache();
                simulation.insert((machine, cache))
            }
        };
        let found = machine.search_slots(cache, input, slots).and_then(|_| range_of(slots));
        let end = found.as_ref().map_or(input.end(), |found| found.end);
        self.budget.spend(units(end - input.start()))?;
        Ok(found)
    }
}

/// Returns the group in the first two slots.
fn range_of(slots: &[Option<NonMaxUsize>]) -> Option<Range<usize>> {
    Some(slots[0]?.get()..slots[1]?.get())
}

/// Iterates over the matches in a text.
#[derive(Debug, Default)]
pub struct Matches {
    at: usize,
}

impl Matches {
    /// Creates an iterator that begins its search at a byte position.
    pub fn starting_at(at: usize) -> Self {
        Self { at }
    }

    /// Returns the next match that does not overlap the previous one.
    ///
    /// # Errors
    ///
    /// 54001 if the searches take too long.
    pub fn next(
        &mut self,
        search: &mut Search<'_>,
        text: &str,
    ) -> Result<Option<Range<usize>>, SqlError> {
        if text.len() < self.at {
            return Ok(None);
        }
        search.budget.spend(MATCH_UNITS)?;
        Ok(search.find(text, self.at)?.inspect(|found| {
            let next = text[found.end..].chars().next().map_or(1, char::len_utf8);
            self.at = found.end + if found.is_empty() { next } else { 0 };
        }))
    }
}
