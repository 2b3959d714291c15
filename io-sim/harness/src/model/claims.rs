//! Turns what clients have received into claims. A claim states that some statements had their results at one moment.
//!
//! A transaction beside which no other one wrote is a claim as a whole, at each level and with each outcome. Of the others,
//! only the guaranteed results count. As in PostgreSQL, errors are not among them: constraints are checked against the
//! newest rows, and a rollback releases the locks of these checks.

use std::fmt;

use shardforge_core::base::time::Mono;

use super::state::{Interpreter, Returned, Sentence, Tables, Verb};
use super::transactions::Guarantee;
use crate::history::{Span, TxnOutcome};

/// What a client has received for a statement.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Received {
    Rows(Returned),
    /// An SQLSTATE that follows from the rows or from the schema.
    Refusal(String),
    /// The statement may have committed.
    Nothing,
}

/// Statements with their results. Those that have failed because of a fault or a conflict are left out.
#[derive(Clone, Debug)]
pub(super) struct Transcript {
    pub(super) span: Span,
    pub(super) outcome: TxnOutcome,
    pub(super) guarantee: Guarantee,
    pub(super) steps: Vec<(Sentence, Received)>,
}

impl fmt::Display for Transcript {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Span { client, began, ended } = self.span;
        write!(f, "client {client} from {began} to {ended}, {:?}", self.outcome)?;
        self.steps.iter().try_for_each(|(sentence, received)| {
            write!(f, "\n    {:.400} -> {:.300}", sentence.sql, brief(received))
        })
    }
}

fn brief(value: impl fmt::Debug) -> String {
    format!("{value:?}").replace("Some(", "").replace("Rows(Returned ", "").replace(')', "")
}

/// Whether a statement may have returned or changed a row. That includes a statement without an answer.
fn has_rows(received: &Received) -> bool {
    !matches!(received, Received::Refusal(_) | Received::Rows(Returned { count: 0, .. }))
}

impl Transcript {
    /// Whether it may have changed the tables.
    pub(super) fn writes(&self) -> bool {
        let writes = |(sentence, received): &(Sentence, Received)| {
            sentence.verb == Verb::Define || sentence.verb == Verb::Write && has_rows(received)
        };
        self.outcome != TxnOutcome::Aborted && self.steps.iter().any(writes)
    }

    pub(super) fn overlaps(&self, other: &Self) -> bool {
        self.span.began <= other.span.ended && other.span.began <= self.span.ended
    }

    /// Whether it may commit at any later time.
    pub(super) fn is_endless(&self) -> bool {
        self.span.ended == Mono::MAX
    }

    /// Runs the statements on the model. Returns the new tables, or the first step with another result.
    pub(super) fn replay(&self, tables: &Tables) -> Result<Tables, Divergence<'_>> {
        let mut model = Interpreter::new(tables);
        for step @ (sentence, received) in &self.steps {
            let expected = model.run(sentence, self.steps.len() == 1);
            let agrees = match received {
                Received::Rows(rows) => model.errors.is_empty() && *rows == expected,
                Received::Refusal(state) => model
                    .errors
                    .iter()
                    .chain(&model.risks)
                    .any(|expected_state| expected_state == state),
                Received::Nothing => model.errors.is_empty(),
            };
            if !agrees {
                return Err(Divergence { step, expected, errors: model.errors });
            }
        }
        Ok(model.tables)
    }

    /// Returns the claims that hold although other transactions wrote at the same time.
    fn guaranteed(&self) -> Vec<Self> {
        let with = |steps| Self { steps, ..*self };
        let is_answered = |step: &&(Sentence, Received)| !matches!(step.1, Received::Refusal(_));
        let steps = self.steps.iter().filter(is_answered).cloned();
        match self.guarantee {
            Guarantee::EachQuery => steps.map(|step| with(vec![step])).collect(),
            Guarantee::Keyed if self.writes() => {
                let counts = |(sentence, received): &(Sentence, Received)| {
                    has_rows(received) || matches!(sentence.verb, Verb::Begin | Verb::Commit)
                };
                vec![with(steps.filter(counts).collect())]
            }
            Guarantee::Keyed => Vec::new(),
            _ if self.outcome == TxnOutcome::Committed || self.writes() => {
                vec![with(without_undone(steps))]
            }
            // Only a commit finds out whether a lock was lost.
            _ => vec![with(steps.take_while(|step| only_reads(&step.0)).collect())],
        }
    }
}

fn only_reads(sentence: &Sentence) -> bool {
    matches!(sentence.verb, Verb::Begin | Verb::Read)
}

/// Removes savepoints, and what ROLLBACK TO has undone. The queries before the first undone change remain.
fn without_undone(steps: impl Iterator<Item = (Sentence, Received)>) -> Vec<(Sentence, Received)> {
    let mut kept = Vec::<(Sentence, Received)>::new();
    let mut savepoints = Vec::new();
    for step in steps {
        match step.0.verb {
            Verb::Savepoint => savepoints.push(kept.len()),
            Verb::Release => drop(savepoints.pop()),
            Verb::RollBackTo => {
                let start = savepoints[savepoints.len() - 1];
                let reads =
                    kept[start..].iter().take_while(|kept_step| only_reads(&kept_step.0)).count();
                kept.truncate(start + reads);
            }
            _ => kept.push(step),
        }
    }
    kept
}

/// A statement for which the model has another result.
pub(super) struct Divergence<'a> {
    step: &'a (Sentence, Received),
    expected: Returned,
    errors: Vec<&'static str>,
}

impl fmt::Display for Divergence<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { step: (sentence, received), expected, errors } = self;
        write!(f, "{:.400}: ", sentence.sql)?;
        let Received::Rows(found) = received else {
            return write!(f, "{received:?}, but the model has the errors {errors:?}");
        };
        let only = |one: &Returned, other: &Returned| {
            let rows = one.rows.iter().filter(|row| !other.rows.contains(row));
            format!("{} rows with {}", one.count, brief(Vec::from_iter(rows.take(5))))
        };
        let surplus = only(found, expected);
        let missing = only(expected, found);
        write!(f, "{surplus}, but the model has {missing} and the errors {errors:?}")
    }
}

/// Returns the claims of a history, ordered by their start.
pub(super) fn claims(history: &[Transcript]) -> Vec<Transcript> {
    let writers = Vec::from_iter(history.iter().filter(|transcript| transcript.writes()));
    let mut all = Vec::new();
    for transcript in history {
        match writers
            .iter()
            .any(|other| !std::ptr::eq(transcript, *other) && transcript.overlaps(other))
        {
            true => all.extend(transcript.guaranteed()),
            false => all.push(transcript.clone()),
        }
    }
    all.retain(|claim| claim.outcome != TxnOutcome::Unknown || claim.writes());
    all.sort_by_key(|claim| claim.span.began);
    all
}

/// Checks that the rows of an audit satisfy the constraints of `first`, and explain its other queries.
/// An audit is BEGIN, one query for all rows of each table, and further queries. `first` has the tables as they were created.
pub(super) fn check_audit(first: &Tables, audit: &Transcript) -> Result<(), String> {
    let mut model = Interpreter::new(first);
    for (table, (_, received)) in audit.steps[1..=first.len()].iter().enumerate() {
        let Received::Rows(found) = received else { continue };
        let tuple = |row: &Vec<_>| std::array::from_fn(|at| row.get(at).copied().flatten());
        let mut edits = Vec::from_iter(model.rows(table).map(|row| (Some(row), None)));
        edits.extend(found.rows.iter().map(|row| (None, Some(tuple(row)))));
        model.store(table, &edits);
        model.check_table(table);
    }
    model.check_links(true);
    if !model.errors.is_empty() {
        return Err(format!("a snapshot violates the constraints {:?}\n  {audit}", model.errors));
    }
    audit.replay(&model.tables).map(drop).map_err(|wrong| format!("{wrong}\n  {audit}"))
}
