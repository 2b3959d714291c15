//! The command `sim`: runs a seed, a named scenario or an application in the simulator.

use std::path::{Path, PathBuf};
use std::{fs, thread};

use sim_tests::application::Application;
use sim_tests::named::Named;
use sim_tests::page::Shown;
use sim_tests::scenario::{self, Depth, Run};

use super::exit::{Exit, fail};

#[derive(Debug, clap::Args)]
pub(super) struct Sim {
    /// A row of the recovery table, such as `partition`, or the path of a TOML file. Without it the seed draws the
    /// faults.
    #[arg(long, value_name = "NAME")]
    scenario: Option<String>,
    /// The same seed gives the same run.
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Writes a page that shows the run.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// The schema and the first rows of an application.
    #[arg(long, value_name = "FILE", requires = "workload")]
    sql: Option<PathBuf>,
    /// What each client of the application repeats, like a script of pgbench.
    #[arg(long, value_name = "FILE", requires = "sql")]
    workload: Option<PathBuf>,
    /// Clients of the application.
    #[arg(long, value_name = "N", default_value_t = 6, value_parser = clap::value_parser!(u8).range(1..))]
    clients: u8,
    /// Nodes of the cluster.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(3..=9))]
    nodes: Option<u32>,
}

fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
}

impl Sim {
    fn prepare(&self) -> Result<Run, String> {
        let named = self
            .scenario
            .as_deref()
            .map(|name| {
                if name.ends_with(".toml") {
                    Named::parse(&read(name.as_ref())?)
                } else {
                    Named::find(name)
                }
            })
            .transpose()?;
        let application = self
            .sql
            .as_ref()
            .zip(self.workload.as_ref())
            .map(|(sql, workload)| {
                Application::parse(&read(sql)?, &read(workload)?, self.clients.into())
            })
            .transpose()?;
        let run = if named.is_some() || application.is_some() {
            Run::plain(self.seed, Depth::Everything)
        } else {
            Run::of(self.seed, Depth::Everything)
        };
        Ok(Run { named, application, nodes: self.nodes, ..run })
    }

    fn simulate(&self) -> Result<bool, String> {
        let run = self.prepare()?;
        let shown = match scenario::run(&Run { film: true, ..run.clone() }) {
            Ok(report) => Shown::of_report(&run, report),
            Err(finding) => {
                eprintln!("shardforge: the run has failed; searching for the faults that it needs");
                Shown::of_failure(&run, finding.violation.oracle)
            }
        };
        print!("{shown}");
        if let Some(path) = &self.html {
            fs::write(path, shown.html())
                .map_err(|error| format!("{}: {error}", path.display()))?;
        }
        Ok(shown.failure.is_none())
    }

    pub(super) fn run(self) -> Exit {
        let running = thread::Builder::new()
            .stack_size(shardforge_core::base::stack::THREAD_BYTES)
            .spawn(move || self.simulate());
        match running.map(thread::JoinHandle::join) {
            Ok(Ok(Ok(true))) => Exit::Ok,
            Ok(Ok(Ok(false))) => Exit::Unhealthy,
            Ok(Ok(Err(problem))) => fail(Exit::Usage, problem),
            Ok(Err(_)) | Err(_) => fail(Exit::Error, "the simulator has stopped"),
        }
    }
}
