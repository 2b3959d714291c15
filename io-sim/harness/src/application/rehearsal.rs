//! Finds the mistakes of an application before it is simulated: one client runs it on one node, without faults.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::error::SqlError;
use shardforge_core::base::time::Mono;
use shardforge_core::sql::protocol::{ClientReply, ClientRequest, TransactionStatus};
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{ClientScript, Cluster, FaultPlan, Next, Outcome, World};

use super::client::User;
use super::script::{Script, brief, pieces};
use super::{Application, Experience, expression};
use crate::finding::Checker;
use crate::optional_workloads::Setting;
use crate::retry::wait;
use crate::scenario::violation;

/// How long each script is repeated.
const SCRIPT_TIME: Duration = Duration::from_millis(500);

impl Application {
    /// Creates the schema on a single node, and lets one client repeat each script.
    ///
    /// # Errors
    ///
    /// A message with the file, the line, the server's message and the next step.
    pub fn rehearse(&self, seed: u64) -> Result<(), String> {
        let mut world = World::new(seed, &Cluster::of(1), &FaultPlan::none(), Trace::default());
        world.init();
        let rehearsed = catch_unwind(AssertUnwindSafe(|| {
            self.load(&mut world)?;
            self.scripts.iter().try_for_each(|script| self.repeat(&mut world, script, seed))
        }));
        rehearsed.unwrap_or_else(|thrown| {
            let found = violation(thrown.as_ref());
            if found.checker != Checker::Answers {
                return Err(found.what);
            }
            let place: Vec<&str> = found.what.lines().take(2).collect();
            Err(format!(
                "{}\nIt fails with one client and no faults. Correct the check, the script or the first rows. The first column of a check must be true.",
                place.join("\n")
            ))
        })
    }

    /// Sends the schema as one query. An error names the line of the statement at which it has stopped.
    fn load(&self, world: &mut World) -> Result<(), String> {
        let progress = Rc::<RefCell<Progress>>::default();
        world.add_client(Box::new(Loader(Some(self.sql.clone()), Rc::clone(&progress))));
        wait(world, World::clients_done);
        let Progress { completed, in_block, outcome } = progress.take();
        let statements = pieces(&self.sql);
        let line = statements.get(completed).or(statements.last()).map_or(1, |piece| piece.line);
        Err(match outcome {
            Some(Outcome::Done { .. }) if !in_block => return Ok(()),
            Some(Outcome::Done { .. }) => {
                self.schema.mistake(line, "the schema ends inside a transaction; add COMMIT")
            }
            Some(Outcome::Failed { error, .. }) => {
                let line = line_breaks_before(&self.sql, &error).map_or(line, |breaks| breaks + 1);
                self.schema.mistake(line, &advice(&self.sql, &error))
            }
            _ => self.schema.mistake(line, "the schema takes too long; load fewer rows"),
        })
    }

    /// Lets one client repeat a script for `SCRIPT_TIME`. A mistake or a failed check panics, and `rehearse` catches that.
    fn repeat(&self, world: &mut World, script: &Script, seed: u64) -> Result<(), String> {
        let alone = Self { scripts: vec![script.clone()], ..self.clone() };
        let setting = Setting::new(seed);
        let seen = Rc::<RefCell<Experience>>::default();
        world.add_client(Box::new(User::new(&alone, 0, &setting, &seen)));
        world.run_for(SCRIPT_TIME);
        *setting.stop.borrow_mut() = true;
        wait(world, World::clients_done);
        // A script may need the rows of another one.
        let is_alone = self.scripts.len() == 1;
        if is_alone { Self::check(&seen.borrow()).map_err(|found| found.what) } else { Ok(()) }
    }
}

/// Returns the number of line breaks before the position of an error, or `None` if it has no position.
pub(super) fn line_breaks_before(sql: &str, error: &SqlError) -> Option<usize> {
    let before = sql.trim_end().chars().take((error.position? as usize).saturating_sub(1));
    Some(before.filter(|c| *c == '\n').count())
}

/// Returns the server's message, and the next step on a further line.
pub(super) fn advice(sql: &str, error: &SqlError) -> String {
    let colon = error.position.filter(|_| error.message.ends_with("near \":\""));
    let variable: Option<String> = colon.map(|at| {
        sql.chars().skip(at as usize).take_while(|c| expression::is_name_part(*c)).collect()
    });
    let step = match (variable.filter(|name| !name.is_empty()), error.state.as_str()) {
        (Some(name), _) => format!("{}.", expression::undefined(&name).replacen('t', "T", 1)),
        (None, "0A000") => "Write it without this feature; docs/reference/sql.md lists what exists.".to_owned(),
        (None, "42P01") => "Correct the name, or add it to the schema.".to_owned(),
        (None, "42703") => {
            "Correct the name, or add it to the schema. A variable with text needs quotes: ':name'."
                .to_owned()
        }
        (None, "42704") if error.message.starts_with("role ") => {
            "Create the role first, or give pg_dump --no-owner --no-privileges.".to_owned()
        }
        (None, "42601") if colon.is_some() || error.message.contains("near \"'") => {
            "Correct the statement. Write a variable as :name, or as ':name' if it is text.".to_owned()
        }
        (None, "42601") if error.message.ends_with("at end of input") => {
            "Complete the statement. A \\check continues only after a backslash at the end of its line.".to_owned()
        }
        (None, _) => "Correct the statement and run the command again.".to_owned(),
    };
    let message =
        if error.message.contains('\n') { brief(&error.message) } else { error.message.clone() };
    let first = format!("{message} ({})", error.state.as_str());
    let lines = [Some(first), error.detail.clone(), error.hint.clone(), Some(step)];
    lines.into_iter().flatten().collect::<Vec<_>>().join("\n")
}

/// Returns the request that ends a COPY FROM STDIN, for which a simulated client has no data.
pub(super) fn refuse_copy(reply: &ClientReply) -> Vec<ClientRequest> {
    let refusal = || ClientRequest::CopyFail("the simulator needs INSERT instead".to_owned());
    Vec::from_iter(matches!(reply, ClientReply::CopyInResponse(..)).then(refusal))
}

#[derive(Default)]
struct Progress {
    /// The number of statements that have succeeded.
    completed: usize,
    in_block: bool,
    outcome: Option<Outcome>,
}

/// A client that sends the schema once.
struct Loader(Option<String>, Rc<RefCell<Progress>>);

impl ClientScript for Loader {
    fn next(&mut self, _: Mono, outcome: Outcome) -> Next {
        self.1.borrow_mut().outcome = Some(outcome);
        self.0.take().map_or(Next::Done, Next::Query)
    }

    fn received(&mut self, reply: &ClientReply) -> Vec<ClientRequest> {
        let mut progress = self.1.borrow_mut();
        progress.completed += usize::from(matches!(reply, ClientReply::CommandComplete(_)));
        if let ClientReply::ReadyForQuery(status) = reply {
            progress.in_block = *status != TransactionStatus::Idle;
        }
        refuse_copy(reply)
    }
}
