//! A client whose transactions are lists of statements. A statement returns rows only if something is wrong.

use super::driver::Work;
use crate::history::History;
use crate::history::Span;
use crate::history::TxnOutcome;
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
}

impl ScriptedClient {
    /// Creates the workload of one client.
    pub fn new(script: Script) -> Self {
        Self { script, statements: Vec::new(), kept: String::new(), found: Rows::new() }
    }
}

impl Work for ScriptedClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        self.statements = (self.script)(rng);
        if 1 < self.statements.len() || rng.chance(0.5) {
            self.statements.insert(
                0,
                format!("SET TRANSACTION ISOLATION LEVEL {}", LEVELS[rng.below(3) as usize]),
            );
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

    fn pause_max(&self) -> Option<Duration> {
        Some(Duration::from_millis(120))
    }
}
