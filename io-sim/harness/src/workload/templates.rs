//! A client writes to a database, copies it with CREATE DATABASE … TEMPLATE, checks the copy, and drops the source.
//!
//! The copy is the next source. So damage to one generation remains in all later ones. Each step is repeated until it succeeds.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_io_sim::{ClientScript, Next, Outcome};

use super::driver::is_always_allowed;
use super::scripted::once;
use crate::history::History;
use crate::optional_workloads::Setting;

/// The rows that each generation adds.
const ROWS: u32 = 12;

const OBJECTS: &str = "
    CREATE TYPE shade AS ENUM ('pale', 'dark');
    CREATE TABLE heirlooms (id int PRIMARY KEY, tag serial UNIQUE, name text, shade shade, home regclass DEFAULT 'heirlooms');
    CREATE INDEX ON heirlooms (shade);
    CREATE VIEW dark AS SELECT id FROM heirlooms WHERE shade = 'dark';
    COMMENT ON VIEW dark IS 'odd';
    PERFORM lo_from_bytea(7, 'kept');";

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Step {
    Create,
    Define,
    Write,
    Copy,
    Audit,
    Drop,
}

/// The client of the workload.
pub struct TemplatesClient {
    history: Rc<RefCell<History>>,
    stop: Rc<RefCell<bool>>,
    rng: Rng,
    step: Step,
    /// The number of the source.
    generation: u32,
    /// The database of the present connection.
    connected: String,
}

impl TemplatesClient {
    /// Creates the client of a seed.
    pub fn new(setting: &Setting) -> Self {
        let Setting { seed, history, stop, .. } = setting.clone();
        let rng = Rng::stream(seed, "template steps");
        let connected = String::new();
        Self { history, stop, rng, step: Step::Create, generation: 0, connected }
    }

    fn statement(&self) -> String {
        let old = self.generation;
        let new = self.generation + 1;
        let count = new * ROWS;
        match self.step {
            Step::Create => {
                "CREATE DATABASE generation0 TEMPLATE template0 LOCALE 'sv_SE.UTF-8'".to_owned()
            }
            Step::Define => once("heirlooms", OBJECTS).concat(),
            // A sequence that has lost its position gives 23505.
            Step::Write => format!(
                "INSERT INTO heirlooms (id, name, shade) SELECT g, (ARRAY['a', 'Z', 'ä'])[g % 3 + 1], \
                 (enum_range(NULL::shade))[g % 2 + 1] FROM generate_series({} + 1, {count}) g ON CONFLICT (id) DO NOTHING",
                old * ROWS
            ),
            Step::Copy => format!("CREATE DATABASE generation{new} TEMPLATE generation{old}"),
            Step::Audit => format!(
                "SELECT 'generation {new}', * FROM (SELECT count(*), max(id), max(name), min(name), bool_and(home = 'heirlooms'::regclass), \
                 (SELECT count(*) FROM dark), obj_description('dark'::regclass), lo_get(7) FROM heirlooms) own \
                 EXCEPT SELECT 'generation {new}', {count}, {count}, 'ä', 'a', true, {count} / 2, 'odd', 'kept'"
            ),
            Step::Drop => format!("DROP DATABASE IF EXISTS generation{old}"),
        }
    }

    fn advance(&mut self) {
        self.generation += u32::from(self.step == Step::Drop);
        self.step = match self.step {
            Step::Create => Step::Define,
            Step::Define | Step::Drop => Step::Write,
            Step::Write => Step::Copy,
            Step::Copy => Step::Audit,
            Step::Audit => Step::Drop,
        };
    }
}

impl ClientScript for TemplatesClient {
    fn next(&mut self, _: Mono, outcome: Outcome) -> Next {
        let pause = Next::Sleep(Duration::from_millis(self.rng.between(1, 300)));
        match outcome {
            Outcome::Connected | Outcome::Lost => self.connected = self.database(),
            Outcome::Awake => {}
            Outcome::Done { rows, .. } => {
                self.history
                    .borrow_mut()
                    .wrong_answers
                    .extend(rows.iter().map(|row| format!("{row:?}")));
                self.advance();
                return pause;
            }
            Outcome::Failed { error, .. } => {
                match error.state.as_str() {
                    // An earlier attempt has committed without an answer.
                    "42P04" => self.advance(),
                    // An earlier connection has not ended yet, or still defines the objects.
                    "55006" | "42710" => {}
                    _ if is_always_allowed(&error) => {}
                    state => {
                        let what = format!("{} in {:?}", error.message, self.step);
                        self.history.borrow_mut().odd_errors.insert((state.to_owned(), what));
                    }
                }
                return pause;
            }
        }
        match *self.stop.borrow() {
            true => Next::Done,
            false if self.connected == self.database() => Next::Query(self.statement()),
            false => Next::Reconnect,
        }
    }

    fn database(&self) -> String {
        match self.step {
            Step::Create | Step::Copy | Step::Drop => "postgres".to_owned(),
            Step::Define | Step::Write => format!("generation{}", self.generation),
            Step::Audit => format!("generation{}", self.generation + 1),
        }
    }
}
