//! Runs TPC-H on ShardForge and PostgreSQL, compares the rows, and prints times and memory as Markdown.
//!
//! ```text
//! tpch --bin target/release/shardforge --target pg=127.0.0.1:15431,db=bench --scale 0.1
//! ```

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, value_parser};
use shardforge_benches::compare::cpu;
use shardforge_benches::compare::target::Target;
use shardforge_benches::tpch::queries::{self, Query};
use shardforge_benches::tpch::report::Report;
use shardforge_benches::tpch::run::Run;
use shardforge_benches::tpch::server::{Fallible, Server, describe};
use shardforge_benches::tpch::tables;
use shardforge_launcher::Cluster;

/// Names for `--only` that are not queries.
const STEPS: [&str; 6] = ["load", "cursor", "beside", "large", "pgbench", "tpcb"];

#[derive(Parser)]
#[command(about = "Compares ShardForge with PostgreSQL on TPC-H")]
struct Arguments {
    /// The ShardForge program. One node is started in a temporary directory.
    #[arg(long, required_unless_present = "node", conflicts_with_all = ["node", "pid", "skip_load"])]
    bin: Option<PathBuf>,
    /// `NAME=VALUE`: an environment variable for the started node.
    #[arg(long, conflicts_with = "node")]
    env: Vec<String>,
    /// A ShardForge node that is already running, in the form of `--target`.
    #[arg(long)]
    node: Option<Target>,
    /// The process of `--node`. By default the one that listens on its port.
    #[arg(long)]
    pid: Option<u32>,
    /// A PostgreSQL server: `name=host:port[,user=U][,db=D][,password=P]`.
    #[arg(long = "target", required = true)]
    targets: Vec<Target>,
    /// The scale factor. At 1, `lineitem` has six million rows.
    #[arg(long, default_value_t = 0.1)]
    scale: f64,
    /// Directory that keeps the generated files, with one subdirectory for each scale.
    #[arg(long, default_value = "target/tpch")]
    data: PathBuf,
    /// The number of runs of each query after the first one.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    reps: u32,
    /// The `statement_timeout` of queries, in milliseconds.
    #[arg(long, default_value_t = 120_000, value_parser = value_parser!(u64).range(1..))]
    timeout_ms: u64,
    /// Duration of the measurement of `select 1` and of TPC-B, in seconds.
    #[arg(long, default_value_t = 5)]
    secs: u64,
    /// The scale factor of `pgbench -i`.
    #[arg(long, default_value_t = 10)]
    pgbench_scale: u32,
    /// The size of each of the 20 queries of the step `large`, in megabytes.
    #[arg(long, default_value_t = 100)]
    large_mb: u32,
    /// What follows the load: q1 to q22, tpch (all 22), count, sum, group, join, top, distinct, simple (these
    /// six), cursor, beside, large, pgbench, tpcb, or load (nothing). All by default.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Uses the existing tables.
    #[arg(long)]
    skip_load: bool,
}

impl Arguments {
    fn wants(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|wanted| wanted == name)
    }

    /// Returns the selected queries. Fails if `--only` contains an unknown name.
    fn queries(&self) -> Fallible<Vec<Query>> {
        let group = |query: &Query| if query.is_standard { "tpch" } else { "simple" };
        let mut queries = queries::all(self.scale);
        for name in self.only.iter().filter(|name| !STEPS.contains(&name.as_str())) {
            if !queries.iter().any(|query| query.name == *name || group(query) == name) {
                return Err(format!("--only: unknown name {name}").into());
            }
        }
        queries.retain(|query| self.wants(&query.name) || self.wants(group(query)));
        if queries.is_empty() && (self.wants("beside") || self.wants("tpcb")) {
            return Err("--only: beside and tpcb need at least one query".into());
        }
        Ok(queries)
    }
}

async fn measure(arguments: &Arguments, node: &Target) -> Fallible<Report> {
    let queries = arguments.queries()?;
    let limit = Duration::from_millis(arguments.timeout_ms);
    let mut servers = Vec::new();
    let mut given_pid = arguments.pid;
    for target in std::iter::once(node).chain(&arguments.targets) {
        let pid = given_pid.take().or_else(|| cpu::listeners(target.port).first().copied());
        let server = Server::open(target.clone(), pid, limit).await;
        servers.push(server.map_err(|error| format!("{}: {}", target.name, describe(&*error)))?);
    }
    let mut run = Run::new(servers);
    if !arguments.skip_load {
        run.load(&tables::generate(&arguments.data, arguments.scale)?).await;
        if !run.report.failures.is_empty() {
            return Ok(run.report);
        }
    }
    let succeeded = run.queries(queries, arguments.reps).await;
    if arguments.wants("cursor") {
        run.cursor(arguments.reps).await;
    }
    if arguments.wants("beside") && !succeeded.is_empty() {
        run.beside(&succeeded, Duration::from_secs(arguments.secs)).await;
    }
    if arguments.wants("large") {
        run.large(arguments.large_mb).await;
    }
    // These steps are the last ones, so that their tables do not add to the memory of the others.
    if arguments.wants("pgbench") || arguments.wants("tpcb") {
        run.pgbench(arguments.pgbench_scale).await;
    }
    if arguments.wants("tpcb") {
        run.tpcb(&succeeded, arguments.secs, arguments.reps).await;
    }
    Ok(run.report)
}

async fn measure_new_node(arguments: &Arguments, directory: &Path) -> Fallible<Report> {
    let program = arguments.bin.as_ref().ok_or("--bin or --node is required")?;
    let mut cluster = Cluster::new(program, directory, 1)?;
    for variable in &arguments.env {
        let (name, value) = variable.split_once('=').ok_or("--env needs NAME=VALUE")?;
        cluster.set_variable(name, value);
    }
    cluster.found();
    let mut report = measure(arguments, &format!("sf={}", cluster.nodes[0].sql).parse()?).await?;
    report.failures.extend(cluster.check_alive().err().map(|error| error.to_string()));
    Ok(report)
}

async fn run(arguments: &Arguments) -> Fallible<Report> {
    if let Some(node) = &arguments.node {
        return measure(arguments, node).await;
    }
    let directory = std::env::temp_dir().join(format!("shardforge-tpch-{}", std::process::id()));
    let report = measure_new_node(arguments, &directory).await;
    if let Err(error) = std::fs::remove_dir_all(&directory) {
        eprintln!("{}: {error}", directory.display());
    }
    report
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match run(&arguments).await {
        Ok(report) => {
            print!("TPC-H at scale {}\n\n{report}", arguments.scale);
            if report.failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => {
            eprintln!("{}", describe(&*error));
            ExitCode::FAILURE
        }
    }
}
