//! Runs the simulator's workloads and checkers against three real nodes under faults. Start it with
//! `scripts/histories.sh`. The exit status is 1 if a checker finds an anomaly, and 2 if the run was not completed.

mod client;
mod faults;

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use clap::{Parser, ValueEnum};
use client::Target;
use shardforge_harness::finding::Reporter;
use shardforge_harness::optional_workloads::Setting;
use shardforge_harness::scenario::{FINAL_READS, check_history};
use shardforge_harness::workload::bank::{self, BankClient};
use shardforge_harness::workload::list_append::{self, ListAppendClient, Shape};
use shardforge_harness::workload::slots::{self, SlotsClient};
use shardforge_io_sim::{ClientScript, Rows};
use shardforge_launcher::Cluster;

/// The workloads have few rows. With more clients most transactions end with a conflict.
const CLIENTS: usize = 5;
/// Commits after which the history is checked and the tables are replaced, because the lists grow.
const ROUND_COMMITS: usize = 4_000;
/// Faults after which a round fails, because too few transactions commit.
const ROUND_FAULTS_MAX: usize = 60;

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Workload {
    Append,
    Bank,
    Register,
    WriteSkew,
    Predicate,
    LongFork,
}

#[derive(Parser)]
struct Options {
    /// The server.
    #[arg(long)]
    bin: PathBuf,
    /// The common beginning of the names of the network namespaces.
    #[arg(long)]
    namespaces: String,
    /// The least number of commits of each workload.
    #[arg(long, default_value_t = 20_000)]
    commits: usize,
    /// The isolation level of all transactions.
    #[arg(long, default_value = "serializable")]
    isolation: String,
    /// Among the faults, shards split, and a fourth node joins and leaves.
    #[arg(long)]
    elastic: bool,
    /// The cells of each node. The storage cell keeps one connection.
    #[arg(long, default_value_t = 2)]
    cells: usize,
    /// The workloads. The default is all of them.
    workloads: Vec<Workload>,
}

fn script(workload: Workload, setting: &Setting, client: usize) -> Box<dyn ClientScript> {
    let shape = match workload {
        Workload::Bank => return setting.client(client, BankClient::new(client), &setting.stop),
        Workload::Predicate => {
            return setting.client(client, SlotsClient::new(client), &setting.stop);
        }
        Workload::Append => Shape::Random,
        Workload::Register => Shape::Register,
        Workload::WriteSkew => Shape::WriteSkew,
        Workload::LongFork => Shape::LongFork,
    };
    setting.client(client, ListAppendClient::new(setting.seed, client).shaped(shape), &setting.stop)
}

fn commits(setting: &Setting) -> usize {
    setting.history.borrow().committed_count()
}

/// Runs a workload on new tables. Returns its history and the final state. `faults` counts the faults.
async fn round(
    workload: Workload,
    is_elastic: bool,
    cluster: &mut Cluster,
    target: &Target,
    faults: &mut usize,
) -> Result<(Setting, [Rows; 4]), Box<dyn Error>> {
    let schema = [list_append::schema(), bank::schema(), slots::schema()].join("; ");
    target
        .retry(&format!("DROP TABLE IF EXISTS lists, accounts, transfers, slots; {schema}"))
        .await?;
    let setting = Setting::new(*faults as u64);
    let spawn = |client| {
        tokio::task::spawn_local(target.clone().run(client, script(workload, &setting, client)))
    };
    let clients: Vec<_> = (0..CLIENTS).map(spawn).collect();
    let faults_max = *faults + ROUND_FAULTS_MAX;
    while commits(&setting) < ROUND_COMMITS {
        faults::inject(cluster, *faults, is_elastic).await?;
        *faults += 1;
        if *faults == faults_max {
            return Err("too few transactions commit".into());
        }
    }
    *setting.stop.borrow_mut() = true;
    for client in clients {
        client.await?;
    }
    let mut last: [Rows; 4] = Default::default();
    for (rows, query) in last.iter_mut().zip(FINAL_READS) {
        *rows = target.retry(query).await?;
    }
    Ok((setting, last))
}

/// Returns whether all histories are correct.
async fn run(options: Options) -> Result<bool, Box<dyn Error>> {
    let directory = std::env::temp_dir().join(&options.namespaces);
    let mut cluster = faults::start(&options.bin, &directory, &options.namespaces, options.cells)?;
    let target =
        Target { addresses: cluster.addrs(), isolation: options.isolation, began: Instant::now() };
    let workloads =
        if options.workloads.is_empty() { Workload::value_variants() } else { &options.workloads };
    let mut faults = 0;
    for workload in workloads {
        let mut total = 0;
        let before = faults;
        while total < options.commits {
            let (setting, last) =
                round(*workload, options.elastic, &mut cluster, &target, &mut faults).await?;
            if let Err(violation) =
                check_history(&Reporter::muting([].into()), &setting.history.borrow(), &last)
            {
                println!("{workload:?}: {violation}\nthe logs are in {}", directory.display());
                return Ok(false);
            }
            total += commits(&setting);
        }
        let faults = faults - before;
        let shards = faults::shard_count(&cluster);
        println!(
            "{workload:?}: no anomaly in {total} commits under {faults} faults, {shards} shards"
        );
    }
    drop(cluster);
    std::fs::remove_dir_all(directory)?;
    Ok(true)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match tokio::task::LocalSet::new().run_until(run(Options::parse())).await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}
