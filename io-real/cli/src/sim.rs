//! The command `sim`: runs a seed, a named scenario or an application in the simulator.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::{fs, thread};

use shardforge_harness::application::{Application, Script, Source};
use shardforge_harness::finding::Checker;
use shardforge_harness::named::Named;
use shardforge_harness::page::Shown;
use shardforge_harness::scenario::{self, Depth, Run};

use crate::exit::{Exit, fail};
use crate::explain::unreadable;
use shardforge_harness::optional_workloads::Extras;

/// The largest schema, script or scenario.
const FILE_BYTES_MAX: u64 = 16 << 20;
const AFTER_HELP: &str = "\
Examples:
  shardforge sim --scenario partition --html run.html
  shardforge sim --sql schema.sql -f buy.sql@9 -f refund.sql@1 -D items=20 --seeds 10

Exit codes:
  0  no anomaly
  1  the simulator has stopped, or the page cannot be written
  2  a mistake in the command line, the schema, a script or the scenario
  3  an anomaly: an invariant, a contract or a checker has failed";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Sim {
    /// A row of the recovery table, such as `partition`, or the path of a TOML file. Without it the seed draws the
    /// faults.
    #[arg(long, value_name = "NAME")]
    scenario: Option<String>,
    /// The same seed gives the same run.
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Runs this many seeds, beginning with --seed, and stops at the first anomaly.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    seeds: u32,
    /// Writes a page that shows the last run.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// The schema and the first rows of an application.
    #[arg(long, value_name = "FILE", requires = "workload")]
    sql: Option<PathBuf>,
    /// A script of pgbench that the clients repeat. Several scripts are chosen by their weights.
    #[arg(long, short = 'f', value_name = "FILE[@WEIGHT]", requires = "sql")]
    workload: Vec<String>,
    /// Sets a variable of the scripts.
    #[arg(long, short = 'D', value_name = "NAME=VALUE", requires = "sql", value_parser = variable)]
    define: Vec<(String, String)>,
    /// Clients of the application.
    #[arg(long, value_name = "N", default_value_t = 6, value_parser = clap::value_parser!(u8).range(1..))]
    clients: u8,
    /// Nodes of the cluster.
    #[arg(long, value_name = "N", value_parser = node_count)]
    nodes: Option<u32>,
    /// The further workloads of each seed, such as `online,partitions`, or `none`. Without it the seed draws them.
    #[arg(long, value_name = "NAMES", conflicts_with_all = ["scenario", "sql"], value_parser = workload_names)]
    extras: Option<String>,
}

fn workload_names(text: &str) -> Result<String, &'static str> {
    Extras::parse(text)
        .map(|_| text.to_owned())
        .ok_or("docs/internals/simulation.md lists the workloads")
}

fn variable(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
    pair.map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("write NAME=VALUE")
}

fn node_count(text: &str) -> Result<u32, &'static str> {
    text.parse().ok().filter(|count| (3..=9).contains(count)).ok_or("choose 3 to 9 nodes")
}

fn read(path: &Path) -> Result<Source, String> {
    let name = path.display().to_string();
    let mut bytes = Vec::new();
    let read =
        fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    let count = read.map_err(|error| unreadable(path, &error))?;
    if FILE_BYTES_MAX < count as u64 {
        return Err(format!("{name} is larger than {} MiB; shorten it", FILE_BYTES_MAX >> 20));
    } else if bytes.starts_with(b"PGDMP") {
        return Err(format!("{name} is an archive of pg_dump; dump the schema again without -F"));
    }
    let text = String::from_utf8(bytes).map_err(|_| format!("{name} is not UTF-8; convert it"))?;
    Ok(Source::new(&name, &text))
}

fn script(argument: &str) -> Result<Script, String> {
    let weighted =
        argument.rsplit_once('@').and_then(|(path, weight)| Some((path, weight.parse().ok()?)));
    let (path, weight) = weighted.unwrap_or((argument, 1));
    Script::parse(read(path.as_ref())?, weight)
}

/// Returns a word as a shell needs it.
fn quoted(word: &str) -> String {
    let is_plain = word.chars().all(|c| c.is_alphanumeric() || "/._-@=".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', "'\\''")) }
}

impl Sim {
    fn named(&self) -> Result<Option<Named>, String> {
        let Some(name) = &self.scenario else { return Ok(None) };
        if !name.ends_with(".toml") {
            return Named::find(name).map(Some);
        }
        let named = Named::parse(&read(name.as_ref())?.text);
        let named = named.map_err(|problem| format!("{name}: {}", problem.trim_end()))?;
        let mut nodes = named.faults.iter().flat_map(|period| &period.nodes);
        match nodes.find(|node| self.nodes.unwrap_or(3) < u32::from(**node)) {
            Some(node) => Err(format!("{name}: the cluster has no node {node}; raise --nodes")),
            None => Ok(Some(named)),
        }
    }

    fn application(&self) -> Result<Option<Application>, String> {
        let Some(sql) = &self.sql else { return Ok(None) };
        let schema = read(sql)?;
        let scripts = self.workload.iter().map(|file| script(file)).collect::<Result<_, _>>()?;
        let application =
            Application::new(schema, scripts, self.define.clone(), self.clients.into())?;
        application.rehearse(self.seed)?;
        Ok(Some(application))
    }

    /// Returns the command that runs only this seed.
    fn replay(&self, seed: u64) -> String {
        let mut flags = vec![("--seed", seed.to_string())];
        flags.extend(self.scenario.clone().map(|name| ("--scenario", name)));
        flags.extend(self.nodes.map(|count| ("--nodes", count.to_string())));
        flags.extend(self.extras.clone().map(|names| ("--extras", names)));
        if let Some(sql) = &self.sql {
            flags.push(("--clients", self.clients.to_string()));
            flags.push(("--sql", sql.display().to_string()));
        }
        flags.extend(self.workload.iter().map(|file| ("-f", file.clone())));
        flags.extend(self.define.iter().map(|(name, value)| ("-D", format!("{name}={value}"))));
        let flags = flags.iter().map(|(flag, value)| format!(" {flag} {}", quoted(value)));
        format!("shardforge sim{}", flags.collect::<String>())
    }

    /// Runs one seed. The error is a mistake in a script.
    fn show(&self, run: &Run) -> Result<Shown, String> {
        let finding = match scenario::run(run) {
            Ok(report) => return Ok(Shown::of_report(run, report)),
            Err(finding) => finding.violation,
        };
        if finding.checker == Checker::AllowedErrors && run.application.is_some() {
            return Err(finding.what);
        }
        eprintln!(
            "shardforge: seed {} has failed; searching for the faults that it needs",
            run.seed
        );
        let mut shown = Shown::of_failure(run, finding.checker);
        shown.replay = Some(self.replay(run.seed));
        Ok(shown)
    }

    fn simulate(&self) -> Result<Exit, String> {
        // Check the folder of the page before the simulation takes its time.
        let folder = self.html.as_deref().and_then(Path::parent);
        if let Some(folder) = folder.filter(|folder| !Path::new(".").join(folder).is_dir()) {
            return Err(format!("the folder {} does not exist; create it", folder.display()));
        }
        let named = self.named()?;
        let application = self.application()?;
        let base = if named.is_some() || application.is_some() { Run::plain } else { Run::of };
        let nodes = self.nodes;
        let recording = self.html.is_some();
        let mut run =
            Run { named, application, nodes, recording, ..base(self.seed, Depth::Everything) };
        run.extras = self.extras.as_deref().and_then(Extras::parse).unwrap_or(run.extras);

        // Run the seeds until one fails. Only the last run gets a full report and a page.
        for done in 1..=self.seeds {
            let seed = self.seed.wrapping_add(u64::from(done - 1));
            let shown = self.show(&Run { seed, ..run.clone() })?;
            let is_last = done == self.seeds || shown.failure.is_some();
            let text =
                if is_last { shown.to_string() } else { format!("Seed {seed}: no anomaly\n") };
            // The exit code is the result, also if the reader has closed the pipe.
            let _ = io::stdout().write_all(text.as_bytes());
            if let Some(path) = self.html.as_ref().filter(|_| is_last)
                && let Err(error) = fs::write(path, shown.html())
            {
                let path = path.display();
                let kind = error.kind();
                return Ok(fail(
                    Exit::Error,
                    format!("cannot write {path}: {kind}; choose another file"),
                ));
            }
            if shown.failure.is_some() {
                return Ok(Exit::Unhealthy);
            }
        }
        Ok(Exit::Ok)
    }

    pub(crate) fn run(self) -> Exit {
        let running = thread::Builder::new()
            .stack_size(shardforge_core::base::stack::THREAD_BYTES)
            .spawn(move || self.simulate());
        match running.map(thread::JoinHandle::join) {
            Ok(Ok(Ok(exit))) => exit,
            Ok(Ok(Err(problem))) => fail(Exit::Usage, problem),
            Ok(Err(_)) | Err(_) => fail(Exit::Error, "the simulator has stopped"),
        }
    }
}
