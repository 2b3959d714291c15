//! A client whose transactions are lists of statements. A statement returns rows only if something is wrong.

use super::driver::Work;
use crate::history::History;
use crate::history::Span;
use crate::history::TxnOutcome;
use shardforge_core::base::error::{SqlError, SqlState, sqlstate};
use shardforge_core::base::rng::Rng;
use shardforge_io_sim::Rows;
use std::time::Duration;

/// Draws the statements of a transaction. In each of them, `:o` stands for the value of the last one that ends with `\gset`.
pub type Script = fn(&mut Rng) -> Vec<String>;

const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
const KEEP: &str = "\\gset";

/// Returns the statement that runs the definitions of a workload, unless one of its tables exists.
pub fn once(table: &str, definitions: &str) -> Vec<String> {
    vec![format!(
        "DO $do$ BEGIN IF to_regclass('{table}') IS NULL THEN {definitions} END IF; END $do$"
    )]
}

/// Runs drawn transactions at all isolation levels.
#[derive(Debug)]
pub struct ScriptedClient {
    script: Script,
    statements: Vec<String>,
    kept: String,
    found: Rows,
    /// Further errors that the transactions may get.
    allowed: &'static [SqlState],
    /// Whether all transactions lock their rows in one order.
    is_ordered: bool,
}

impl ScriptedClient {
    /// Creates the workload of one client.
    pub fn new(script: Script) -> Self {
        let (statements, kept, found, allowed) = Default::default();
        Self { script, statements, kept, found, allowed, is_ordered: false }
    }

    /// Creates a client whose transactions may fail with these errors.
    pub fn allowing(script: Script, allowed: &'static [SqlState]) -> Self {
        Self { allowed, ..Self::new(script) }
    }

    /// Creates a client whose transactions run at READ COMMITTED, and must never get a deadlock.
    pub fn ordered(script: Script) -> Self {
        Self { is_ordered: true, ..Self::new(script) }
    }
}

impl Work for ScriptedClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        self.statements = (self.script)(rng);
        if 1 < self.statements.len() || rng.chance(0.5) {
            let level = if self.is_ordered { 0 } else { rng.below(3) as usize };
            self.statements.insert(0, format!("SET TRANSACTION ISOLATION LEVEL {}", LEVELS[level]));
        }
        self.statements.len() == 1
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        if 0 < step && self.statements[step - 1].ends_with(KEEP) {
            self.kept = rows.first()?[0].clone()?;
        } else {
            self.found.extend_from_slice(rows);
        }
        Some(self.statements.get(step)?.trim_end_matches(KEEP).replace(":o", &self.kept))
    }

    fn end(&mut self, history: &mut History, span: Span, fate: TxnOutcome) {
        let found = std::mem::take(&mut self.found);
        if fate == TxnOutcome::Committed && !found.is_empty() {
            history.wrong_answers.push(format!("{found:?} from {:?}, {span:?}", self.statements));
        }
    }

    fn allows(&self, error: &SqlError) -> bool {
        self.allowed.contains(&error.state)
    }

    fn forbids(&self, error: &SqlError) -> bool {
        self.is_ordered && error.state == sqlstate::DEADLOCK_DETECTED
    }

    fn pause_max(&self) -> Option<Duration> {
        Some(Duration::from_millis(120))
    }
}
