//! Runs campaigns of the simulator: `docs/simulation/campaigns.md`.

mod attack;
mod case;
mod hunt;
mod meter;
mod mutants;
mod planted;
mod probes;
mod reach;
mod runner;
mod search;
mod throughput;
mod worker;

use std::num::NonZero;
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

use crate::case::Case;
use crate::runner::Runner;

/// A simulated transaction allocates memory some hundred times.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type Fallible<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Runs seeds of the simulator on all cores. After an interruption, the same command continues.
#[derive(Parser)]
#[command(after_help = "Exit codes: 0 passed, 1 failed, 2 could not run")]
enum Command {
    /// Searches for defects. Groups the failures by cause, shrinks them, and writes a page for each.
    Run(search::Search),
    /// Repeats one run.
    Replay(case::Replay),
    /// Searches for planted bugs, in three ranges of seeds.
    Bugs(hunt::Hunt),
    /// Searches for mutants that are drawn at random. It needs a build with probes.
    Mutants(mutants::Mutants),
    /// Makes the runs of another command.
    #[command(hide = true)]
    Worker,
    /// Runs TPC-C with the processor times of a model, and prints the throughput as JSON.
    Throughput(throughput::Throughput),
    /// Lets a cluster grow, and prints its replicas and its traffic.
    Scale {
        /// The number of nodes at the end.
        #[arg(value_parser = clap::value_parser!(u32).range(3..=64))]
        nodes: u32,
        /// The number of shards.
        #[arg(value_parser = clap::value_parser!(u32).range(1..=1_024))]
        shards: u32,
    },
}

/// The options of all commands that run many seeds.
#[derive(clap::Args)]
struct Seeds {
    /// The first seed.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(..1 << 63))]
    base: u64,
    /// The number of seeds.
    #[arg(long = "seeds", default_value = "200")]
    count: NonZero<u32>,
    /// The workloads, such as `light,splits`. Without it each seed draws them, and `drawn,cells` adds one to those.
    #[arg(long, value_parser = case::workload_names)]
    extras: Option<String>,
    /// The number of processes. By default one for each core.
    #[arg(long)]
    jobs: Option<NonZero<usize>>,
    /// The folder for results and pages.
    #[arg(long, default_value = "target/campaign")]
    folder: PathBuf,
}

impl Seeds {
    fn range(&self) -> Range<u64> {
        self.base..self.base + u64::from(self.count.get())
    }

    fn case(&self, seed: u64) -> Case {
        Case { seed, extras: self.extras.clone(), ..Case::default() }
    }

    fn runner(&self) -> Fallible<Runner> {
        Runner::open(&self.folder, self.jobs.map_or_else(std::thread::available_parallelism, Ok)?)
    }
}

/// Returns whether the command has passed.
fn execute() -> Fallible<bool> {
    match Command::parse() {
        Command::Run(search) => search.run(),
        Command::Replay(replay) => replay.run(),
        Command::Bugs(hunt) => hunt.run(),
        Command::Mutants(mutants) => mutants.run(),
        Command::Throughput(throughput) => throughput.run(),
        Command::Worker => worker::serve(),
        Command::Scale { nodes, shards } => {
            let result = shardforge_harness::scale::run(nodes, shards, |line| println!("{line}"));
            Ok(result.inspect_err(|why| eprintln!("{why}")).is_ok())
        }
    }
}

/// Runs `work` with the stack of a node's thread.
fn on_new_thread(work: impl FnOnce() -> Fallible<bool> + Send + 'static) -> Fallible<bool> {
    let thread = std::thread::Builder::new().stack_size(shardforge_core::base::stack::THREAD_BYTES);
    thread.spawn(work)?.join().map_err(|_| "the simulator has stopped")?
}

fn main() -> ExitCode {
    let result = on_new_thread(execute).inspect_err(|error| eprintln!("campaign: {error}"));
    ExitCode::from(result.map_or(2, |has_passed| u8::from(!has_passed)))
}
