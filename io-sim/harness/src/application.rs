//! An application of a user: a schema, and clients that repeat scripts of pgbench. `docs/reference/sim.md` describes the scripts.
//!
//! A mistake in a script ends the run with [`Checker::AllowedErrors`], a broken invariant with [`Checker::Answers`].

mod anomaly;
mod client;
mod expression;
mod functions;
mod rehearsal;
mod script;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::time::Mono;
use shardforge_io_sim::ClientScript;

use self::anomaly::Journal;
use self::client::User;
pub use self::script::{Script, Source};
use crate::finding::{Checker, Violation};
use crate::optional_workloads::Setting;
use crate::retry::retry;
use crate::simulator::Simulator;

/// A schema with the scripts of its clients.
#[derive(Clone, Debug, PartialEq)]
pub struct Application {
    schema: Source,
    /// The schema without the commands of psql.
    sql: String,
    scripts: Vec<Script>,
    /// Names and values that each client has at its start.
    variables: Vec<(String, String)>,
    clients: usize,
}

/// What the clients of an application have seen.
#[derive(Debug, Default)]
pub struct Experience {
    /// The time at which each run of a script has ended without an error.
    pub completed: Vec<Mono>,
    /// By SQLSTATE: the count, the longest wait for the error, and the first message.
    pub errors: BTreeMap<String, (u64, Duration, String)>,
    /// The message that is shown if no run is completed.
    first_error: Option<String>,
    journal: Journal,
}

impl Experience {
    /// The periods without a completed run.
    pub fn gaps(&self) -> impl Iterator<Item = Duration> {
        self.completed.windows(2).map(|pair| pair[1].since(pair[0]))
    }
}

impl Application {
    /// Creates an application. Scripts with the weight 0 are left out.
    ///
    /// # Errors
    ///
    /// A message if no script remains, or if the schema has a command of psql that would change the database.
    pub fn new(
        schema: Source,
        mut scripts: Vec<Script>,
        variables: Vec<(String, String)>,
        clients: usize,
    ) -> Result<Self, String> {
        scripts.retain(|script| 0 < script.weight);
        if scripts.is_empty() {
            return Err("all scripts have the weight 0; give one a positive weight".to_owned());
        }
        Ok(Self { sql: script::without_commands(&schema)?, schema, scripts, variables, clients })
    }

    /// Creates an application from the texts of a schema and of one script.
    ///
    /// # Errors
    ///
    /// Those of [`Self::new`] and [`Script::parse`].
    pub fn parse(schema: &str, script: &str, clients: usize) -> Result<Self, String> {
        let script = Script::parse(Source::new("workload", script), 1)?;
        Self::new(Source::new("schema", schema), vec![script], Vec::new(), clients)
    }

    /// One client for each node that inserts rows without conflicts. It measures when the cluster takes writes.
    pub(crate) fn probe(clients: usize) -> Self {
        let schema = "CREATE TABLE shardforge_probe (run bigint PRIMARY KEY)";
        Self::parse(schema, "INSERT INTO shardforge_probe VALUES (:run)", clients)
            .expect("the script has no command")
    }

    /// Creates the schema and starts the clients.
    pub(crate) fn start(
        &self,
        world: &mut impl Simulator,
        setting: &Setting,
    ) -> Result<Rc<RefCell<Experience>>, Violation> {
        retry(world, std::slice::from_ref(&self.sql)).map_err(|error| {
            Violation::new(Checker::AllowedErrors, error.what.replace(&self.sql, &self.schema.name))
        })?;
        let seen = Rc::<RefCell<Experience>>::default();
        for client in 0..self.clients {
            world.add_client(Box::new(User::new(self, client, setting, &seen)));
        }
        Ok(seen)
    }

    /// Returns a client that makes no pause between its scripts. The schema must exist.
    pub fn busy_client(
        &self,
        number: usize,
        setting: &Setting,
        seen: &Rc<RefCell<Experience>>,
    ) -> Box<dyn ClientScript> {
        let mut client = User::new(self, number, setting, seen);
        client.pause_ms = (0, 0);
        Box::new(client)
    }

    /// Reports that no script has ever succeeded.
    pub(crate) fn check(seen: &Experience) -> Result<(), Violation> {
        if !seen.completed.is_empty() {
            return Ok(());
        }
        let too_long = "no run of a script has reached its end in time; shorten the script";
        Err(Violation::new(Checker::AllowedErrors, seen.first_error.as_deref().unwrap_or(too_long)))
    }
}
