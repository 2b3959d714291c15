//! The productions of transactions.

use std::time::Duration;

use super::state::{A, B, K, R, Sentence, Verb};
use super::terms::{COLUMNS, Drawing, FIRST_KEY, everything, one_of};
use super::{changes, definitions, queries};

/// A rule of the grammar.
pub(super) type Pattern = fn(&mut Drawing<'_>) -> Agenda;

/// All patterns, with their weights.
pub(super) const ALL: &[(usize, Pattern)] = &[
    (25, mixed),
    (30, single_change),
    (20, single_query),
    (15, keyed),
    (10, reading),
    (8, nested),
    (4, earlier),
    (7, schema_change),
    (2, lasting),
    (2, large_rollback),
    (1, maintenance),
    (1, audit),
];

const LEVELS: [&str; 3] = ["SERIALIZABLE", "REPEATABLE READ", "READ COMMITTED"];
const TIMEOUT: &str = "statement_timeout = 30";
const SETTINGS: [&str; 6] = [
    "transaction_retry = off",
    TIMEOUT,
    "enable_seqscan = off",
    "enable_indexscan = off",
    "enable_hashjoin = off",
    "enable_nestloop = off",
];
/// Returns the name of a snapshot. The client keeps it.
pub(super) const EXPORT: &str = "SELECT pg_export_snapshot()";

/// What the isolation level guarantees for a transaction that runs beside writers.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Guarantee {
    /// All statements take effect at one moment.
    #[default]
    Serial,
    /// The same, and the first queries return all tables.
    Audit,
    /// The same, at the moment of an exported snapshot.
    Earlier,
    /// The statements that have locked their row take effect at one moment.
    Keyed,
    /// Each query has a moment of its own.
    EachQuery,
}

/// The statements of a transaction.
#[derive(Clone, Debug, Default)]
pub(super) struct Agenda {
    pub(super) sentences: Vec<Sentence>,
    pub(super) guarantee: Guarantee,
    /// The client waits before the statement at this position.
    pub(super) pause: Option<(usize, Duration)>,
}

impl Agenda {
    /// Returns it for a client that must commit it. With small batches, a whole table takes longer than the drawn timeout.
    pub(super) fn without_timeout(mut self) -> Self {
        self.sentences[0].sql = self.sentences[0].sql.replace(TIMEOUT, "statement_timeout = 0");
        self
    }

    pub(super) fn single(sentence: Sentence) -> Self {
        Self { sentences: vec![sentence], ..Self::default() }
    }
}

pub(super) fn roll_back_to() -> Sentence {
    Sentence::plain(Verb::RollBackTo, "ROLLBACK TO s")
}

/// Puts statements into a block. Only COMMIT may get two phases, so blocks that cannot be prepared have END.
fn block(draw: &mut Drawing<'_>, modes: &str, guarantee: Guarantee, body: Vec<Sentence>) -> Agenda {
    let mut begin = format!("BEGIN ISOLATION LEVEL {modes}");
    if draw.rng.chance(0.25) {
        begin += &format!("; SET LOCAL {}", one_of(draw.rng, &SETTINGS));
    }
    let has = |verb| body.iter().any(|sentence| sentence.verb == verb);
    let end = if has(Verb::Write) && !has(Verb::Define) { "COMMIT" } else { "END" };
    let begin = Sentence::plain(Verb::Begin, begin);
    let end = Sentence::plain(Verb::Commit, end);
    Agenda { sentences: [vec![begin], body, vec![end]].concat(), guarantee, pause: None }
}

/// Puts any statements into a block, which is rolled back with a probability.
fn writing(draw: &mut Drawing<'_>, body: Vec<Sentence>, rollbacks: f64) -> Agenda {
    let level = if draw.design.is_weak { one_of(draw.rng, &LEVELS) } else { LEVELS[0] };
    let mut agenda = block(draw, level, Guarantee::Serial, body);
    if draw.rng.chance(rollbacks) {
        agenda.sentences.pop();
        agenda.sentences.push(Sentence::plain(Verb::RollBack, "ROLLBACK"));
    }
    agenda
}

fn query(draw: &mut Drawing<'_>) -> Sentence {
    draw.sentence(&draw.design.queries, false)
}

fn change(draw: &mut Drawing<'_>) -> Sentence {
    draw.sentence(&draw.design.changes, true)
}

fn statements(draw: &mut Drawing<'_>, min: u64, max: u64) -> Vec<Sentence> {
    let count = draw.rng.between(min, max);
    (0..count).map(|_| if draw.rng.chance(0.4) { query(draw) } else { change(draw) }).collect()
}

/// Puts statements behind a savepoint, to which the transaction returns with a probability. Others may follow.
fn guarded(draw: &mut Drawing<'_>, body: Vec<Sentence>, rollbacks: f64) -> Vec<Sentence> {
    let mut all = statements(draw, 0, 1);
    all.push(Sentence::plain(Verb::Savepoint, "SAVEPOINT s"));
    all.extend(body);
    all.extend(draw.rng.chance(rollbacks).then(roll_back_to));
    all.extend(draw.rng.chance(0.7).then(|| Sentence::plain(Verb::Release, "RELEASE s")));
    all.extend(statements(draw, 0, 1));
    all
}

pub(super) fn single_query(draw: &mut Drawing<'_>) -> Agenda {
    Agenda::single(query(draw))
}

fn single_change(draw: &mut Drawing<'_>) -> Agenda {
    Agenda::single(change(draw))
}

fn maintenance(draw: &mut Drawing<'_>) -> Agenda {
    Agenda::single(draw.sentence(&[definitions::maintenance], false))
}

fn mixed(draw: &mut Drawing<'_>) -> Agenda {
    let body = statements(draw, 2, 3);
    writing(draw, body, 0.05)
}

fn nested(draw: &mut Drawing<'_>) -> Agenda {
    let mut body = statements(draw, 1, 2);
    for _ in 0..=draw.below(2) {
        body = guarded(draw, body, 0.6);
    }
    writing(draw, body, 0.05)
}

/// Changes and locks of single rows below SERIALIZABLE.
fn keyed(draw: &mut Drawing<'_>) -> Agenda {
    draw.is_keyed = true;
    let mut body = Vec::new();
    for _ in 0..=draw.below(3) {
        let sentence = draw.sentence(changes::KEYED, true);
        body.push(if draw.table_design().key.is_empty() {
            changes::insert(draw)
        } else {
            sentence
        });
    }
    let level = one_of(draw.rng, &LEVELS[1..]);
    block(draw, level, Guarantee::Keyed, body)
}

fn reading(draw: &mut Drawing<'_>) -> Agenda {
    let level = one_of(draw.rng, &LEVELS);
    let access = one_of(draw.rng, &["", " READ ONLY"]);
    let guarantee = if level == LEVELS[2] { Guarantee::EachQuery } else { Guarantee::Serial };
    let body = (0..2 + draw.below(2)).map(|_| query(draw)).collect();
    block(draw, &format!("{level}{access}"), guarantee, body)
}

/// Exports a snapshot, or reads at one that was exported before.
fn earlier(draw: &mut Drawing<'_>) -> Agenda {
    if draw.rng.chance(0.3) {
        return Agenda::single(Sentence::plain(Verb::Begin, EXPORT));
    }
    let body = vec![query(draw), query(draw)];
    block(draw, LEVELS[1], Guarantee::Earlier, body)
}

fn schema_change(draw: &mut Drawing<'_>) -> Agenda {
    let definition = draw.sentence(&draw.design.definitions, true);
    if draw.rng.chance(0.5) {
        return Agenda::single(definition);
    }
    let mut body = [statements(draw, 0, 1), vec![definition], statements(draw, 0, 2)].concat();
    if draw.rng.chance(0.3) {
        body = guarded(draw, body, 0.5);
    }
    writing(draw, body, 0.2)
}

/// Inserts many rows and undoes that, with ROLLBACK or with ROLLBACK TO.
fn large_rollback(draw: &mut Drawing<'_>) -> Agenda {
    let mut body = vec![draw.sentence(&[changes::flood], true)];
    body.extend(statements(draw, 0, 2));
    if draw.rng.chance(0.5) {
        return writing(draw, body, 1.0);
    }
    let body = guarded(draw, body, 1.0);
    writing(draw, body, 0.0)
}

/// A transaction that stays open for longer than an election takes.
fn lasting(draw: &mut Drawing<'_>) -> Agenda {
    let patterns: [Pattern; 7] = [mixed, mixed, keyed, keyed, reading, nested, large_rollback];
    let agenda = one_of(draw.rng, &patterns)(draw);
    let position = draw.rng.between(2, agenda.sentences.len() as u64 - 1) as usize;
    let time_max = if draw.rng.chance(0.05) { 12_000 } else { one_of(draw.rng, &[600, 1_500]) };
    let time = Duration::from_millis(draw.rng.between(200, time_max));
    Agenda { pause: Some((position, time)), ..agenda }
}

/// Reads all tables in one snapshot: first whole, and then by keys and in the ranges of indexes.
pub(super) fn audit(draw: &mut Drawing<'_>) -> Agenda {
    let mut body = Vec::new();
    let mut others = Vec::new();
    let count = draw.used_keys();
    for table in 0..draw.design.tables.len() {
        draw.table = table;
        body.push(queries::select(draw, COLUMNS, everything()));
        let first = FIRST_KEY + draw.below((count - 200).max(0));
        let keys = draw.among(K, (first..first + count.min(200)).collect());
        let (column, low) = one_of(draw.rng, &[(A, FIRST_KEY), (R, FIRST_KEY), (B, 0)]);
        let range = draw.range(column, low, 2 * count);
        others.extend([keys, range].map(|condition| queries::select(draw, COLUMNS, condition)));
        others.push(query(draw));
    }
    body.extend(others);
    block(draw, "REPEATABLE READ READ ONLY", Guarantee::Audit, body)
}

/// Writes all rows and all keys that have been in use. A lock, an intent or a fence that was left behind prevents this.
pub(super) fn overwrite(draw: &mut Drawing<'_>) -> Vec<Agenda> {
    let mut all = Vec::new();
    for table in 0..draw.design.tables.len() {
        draw.table = table;
        let stamp = draw.stamp();
        all.push(changes::update_with(draw, stamp, everything()));
        all.push(changes::load(draw, FIRST_KEY, draw.used_keys().min(300) + 20, true));
    }
    all.into_iter().map(Agenda::single).collect()
}
