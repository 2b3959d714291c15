//! Explains a broken invariant by the statements that clients have sent and the answers that they have received.
//!
//! The server does not report which rows a statement has touched. Two statements count as touching the same rows if
//! their tables and conditions have the same text. The result is therefore a likely cause.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use shardforge_core::base::time::Mono;

use super::script::brief;

/// Most runs of scripts that are kept.
const PASSES_MAX: usize = 1_000;
/// Runs that are shown if no pattern applies.
const SHOWN_MAX: usize = 4;

/// A statement with its answer.
#[derive(Debug)]
pub(super) struct Exchange {
    pub(super) line: usize,
    pub(super) sql: String,
    pub(super) is_check: bool,
    /// Whether a transaction block was open before it.
    pub(super) in_block: bool,
    pub(super) sent: Mono,
    pub(super) answer: Option<Answer>,
}

#[derive(Debug)]
pub(super) struct Answer {
    pub(super) at: Mono,
    pub(super) text: String,
    pub(super) fate: TxnOutcome,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum TxnOutcome {
    Done,
    Failed,
    Unknown,
}

/// One run of a script by one client.
#[derive(Debug)]
pub(super) struct Pass {
    pub(super) client: usize,
    pub(super) script: String,
    pub(super) exchanges: Vec<Exchange>,
}

/// The present run of each client, and the latest runs that have ended.
#[derive(Debug, Default)]
pub(super) struct Journal {
    pub(super) open: BTreeMap<usize, Pass>,
    ended: VecDeque<Pass>,
}

impl Exchange {
    fn words(&self) -> Vec<String> {
        self.sql.split_whitespace().map(|word| word.trim_end_matches(';').to_lowercase()).collect()
    }

    fn begins_with(&self, verbs: &[&str]) -> bool {
        let first = self.sql.split(|c: char| !c.is_alphabetic()).next().unwrap_or_default();
        verbs.iter().any(|verb| first.eq_ignore_ascii_case(verb))
    }

    fn is_read(&self) -> bool {
        !self.is_check && self.begins_with(&["select"]) && self.fate() == TxnOutcome::Done
    }

    fn fate(&self) -> TxnOutcome {
        self.answer.as_ref().map_or(TxnOutcome::Unknown, |answer| answer.fate)
    }

    fn ended(&self) -> Mono {
        self.answer.as_ref().map_or(Mono::MAX, |answer| answer.at)
    }

    fn result(&self) -> &str {
        self.answer.as_ref().map_or("no answer yet", |answer| &answer.text)
    }

    /// Returns the pairs `column = constant` after the first WHERE, without the columns' tables.
    fn keys(&self) -> BTreeSet<(String, String)> {
        let words: Vec<String> =
            self.words().into_iter().skip_while(|word| word != "where").collect();
        let pairs = words.windows(3).filter(|words| words[1] == "=").map(|words| {
            let column = words[0].rsplit(['.', '(']).next().unwrap_or_default();
            (column.to_owned(), words[2].trim_end_matches(')').to_owned())
        });
        pairs.collect()
    }

    /// Returns the table and the condition.
    fn rows(&self) -> Option<(String, Vec<String>)> {
        let words = self.words();
        let table = words.iter().position(|word| word == "update" || word == "from")? + 1;
        let condition = words.iter().skip_while(|word| *word != "where");
        let condition = condition.take_while(|word| *word != "returning" && *word != "for");
        Some((words.get(table)?.clone(), condition.cloned().collect()))
    }
}

impl Pass {
    /// Returns the writes that may have committed, each with the statement that has committed it.
    fn writes(&self) -> impl Iterator<Item = (&Exchange, &Exchange)> {
        self.exchanges.iter().enumerate().filter_map(|(at, write)| {
            if !write.begins_with(&["insert", "update", "delete", "merge", "call"]) {
                return None;
            }
            let ends = |next: &&Exchange| !next.in_block || next.begins_with(&["commit", "end"]);
            let commit = self.exchanges[at..].iter().find(ends)?;
            // If a statement outside of a block comes first, the block of the write has ended without a commit.
            let is_own = !write.in_block || commit.in_block;
            (is_own && commit.fate() != TxnOutcome::Failed).then_some((write, commit))
        })
    }

    /// Returns a read, a write and its commit, for each read and each later write that may have committed.
    fn reads_with_later_writes(&self) -> impl Iterator<Item = (&Exchange, &Exchange, &Exchange)> {
        self.exchanges.iter().filter(|read| read.is_read()).flat_map(|read| {
            let later = self.writes().filter(|(write, _)| read.sent < write.sent);
            later.map(move |(write, commit)| (read, write, commit))
        })
    }
}

/// A likely cause with its remedy.
type Cause = (String, &'static str);

/// Finds rows that `one` has read and later updated, while `other` has changed them in between. `check` is the failed check.
/// Ignores rows that the check excludes. With `is_strict` it returns only the clearest case: both clients have read the same
/// value, in rows that the check names.
fn lost_update(one: &Pass, other: &Pass, check: &Exchange, is_strict: bool) -> Option<Cause> {
    let checked = check.keys();
    let may_be_checked = |key: &(String, String)| {
        checked.contains(key) || !is_strict && checked.iter().all(|(column, _)| *column != key.0)
    };
    let (read, write, _) = one.reads_with_later_writes().find(|(read, write, _)| {
        let is_same = |its: &Exchange| (&its.sql, its.result()) == (&read.sql, read.result());
        let overwrites = |(earlier, commit): (&Exchange, &Exchange)| {
            // A read during the commit may have found the change, unless the other client has read the same before.
            let has_missed =
                other.exchanges.iter().any(is_same) || !is_strict && read.ended() <= commit.sent;
            has_missed
                && read.sent < commit.ended()
                && earlier.ended() < write.ended()
                && earlier.rows() == write.rows()
        };
        write.begins_with(&["update"])
            && other.writes().any(overwrites)
            && read.rows() == write.rows()
            && write.keys().iter().all(may_be_checked)
    })?;
    let a = one.client;
    let b = other.client;
    let cause = format!(
        "a lost update. Client {a} read {} (line {}). Client {b} changed the same rows, and client {a} then overwrote that change (line {}).",
        read.result(),
        read.line,
        write.line
    );
    let remedy = "read and write in one transaction at SERIALIZABLE, or read with SELECT … FOR UPDATE in it, or compute the new value in the UPDATE.";
    Some((cause, remedy))
}

/// Finds a query that had the same result in both runs, where each run has sent it before the other one committed a write.
fn write_skew(one: &Pass, other: &Pass) -> Option<Cause> {
    let (read, ..) = one.reads_with_later_writes().find(|(read, _, commit)| {
        other.reads_with_later_writes().any(|(same, _, later)| {
            let overlap = read.sent < later.ended() && same.sent < commit.ended();
            overlap && (&read.sql, read.result()) == (&same.sql, same.result())
        })
    })?;
    let cause = format!(
        "write skew. Clients {} and {} both read {} (line {}). Each then wrote without seeing the write of the other.",
        one.client,
        other.client,
        read.result(),
        read.line
    );
    let remedy = "read and write in one transaction at SERIALIZABLE, or lock a common row first with SELECT … FOR UPDATE. REPEATABLE READ is not enough.";
    Some((cause, remedy))
}

/// Returns a cause if a run has committed a write, and its last statement has then failed or has an unknown outcome.
fn interruption(pass: &Pass) -> Option<Cause> {
    let last = pass.exchanges.last().filter(|last| !last.is_check && last.answer.is_some())?;
    let is_before =
        |commit: &Exchange| commit.sent < last.sent && commit.fate() == TxnOutcome::Done;
    let (write, _) = pass.writes().find(|(_, commit)| is_before(commit))?;
    let cause = format!(
        "a partial change. Client {} committed line {}, and its script then failed at line {}.",
        pass.client, write.line, last.line
    );
    let remedy = "put the statements that belong together between one BEGIN and COMMIT.";
    (last.fate() != TxnOutcome::Done).then_some((cause, remedy))
}

impl Journal {
    /// Ends the present run of a client.
    pub(super) fn close(&mut self, client: usize) {
        self.ended.extend(self.open.remove(&client));
        if PASSES_MAX < self.ended.len() {
            self.ended.pop_front();
        }
    }

    /// Returns the lines that explain why the last statement of a client, a check, has failed.
    pub(super) fn explain(&self, client: usize) -> String {
        let Some((failed_pass, check)) =
            self.open.get(&client).and_then(|pass| Some((pass, pass.exchanges.last()?)))
        else {
            return String::new();
        };

        // Find when this check was last true. Only the runs of scripts that ended after that are suspected.
        let all = || self.open.values().chain(self.ended.iter().rev());
        let passed = all().flat_map(|pass| &pass.exchanges).filter(|other| {
            other.sql == check.sql && other.fate() == TxnOutcome::Done && other.sent < check.sent
        });
        let held = passed.map(|other| other.sent).max().unwrap_or(Mono::ZERO);
        let is_recent =
            |pass: &&Pass| pass.exchanges.last().is_some_and(|exchange| held < exchange.ended());
        let recent: Vec<&Pass> = all().filter(is_recent).take(200).collect();

        // Search for a lost update, an interrupted script and a write skew, in this order.
        let pairs = || {
            let pairs = recent.iter().flat_map(|one| all().take(200).map(move |two| (*one, two)));
            pairs.filter(|(one, other)| one.client != other.client)
        };
        let lost = |is_strict| {
            pairs().find_map(|(a, b)| Some((lost_update(a, b, check, is_strict)?, vec![a, b])))
        };
        let found = lost(true)
            .or_else(|| lost(false))
            .or_else(|| recent.iter().find_map(|pass| Some((interruption(pass)?, vec![*pass]))))
            .or_else(|| pairs().find_map(|(a, b)| Some((write_skew(a, b)?, vec![a, b]))));
        let ((cause, remedy), passes) = found.unwrap_or_else(|| {
            let cause = "not found. These are the latest runs of the scripts.".to_owned();
            let remedy =
                "put the statements that belong together into one transaction at SERIALIZABLE.";
            ((cause, remedy), recent.iter().copied().take(SHOWN_MAX).collect())
        });

        // List the statements of the suspected runs in the order of their ends, and then the check.
        let mut rows: Vec<(&Pass, &Exchange)> = Vec::new();
        for pass in passes {
            rows.extend(
                pass.exchanges
                    .iter()
                    .filter(|exchange| !exchange.is_check)
                    .map(|exchange| (pass, exchange)),
            );
        }
        rows.sort_by_key(|(_, exchange)| exchange.ended());
        rows.push((failed_pass, check));
        let lines: Vec<String> =
            rows.into_iter().map(|(pass, exchange)| row(pass, exchange)).collect();
        let doubt = match held {
            Mono::ZERO => {
                "This check has not been true before, so first make sure that the first rows pass it.\n"
            }
            _ => "", // a script has broken it
        };
        format!("{doubt}Likely cause: {cause}\n{}\nTo prevent it: {remedy}", lines.join("\n"))
    }
}

fn row(pass: &Pass, exchange: &Exchange) -> String {
    let at = exchange.answer.as_ref().map(|answer| format!("{:.4} s", answer.at.0 as f64 / 1e9));
    let file = pass.script.rsplit('/').next().unwrap_or_default();
    format!(
        "  {:>9}  client {}  {file}:{:<2}  {}  → {}",
        at.unwrap_or_default(),
        pass.client,
        exchange.line,
        brief(&exchange.sql).trim_end_matches(';'),
        exchange.result()
    )
}
