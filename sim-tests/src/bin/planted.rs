//! Searches for planted bugs with the simulator, and measures the simulator's speed.
//!
//! `planted --all | --required | --clean | B07 B12 … [--seeds N] [--base B] [--jobs J] [--deep] [--trace DIR]
//! [--extras none|schema,heap,…]` runs a campaign. The exit status is 1 if a required bug is not found within
//! the budget, or if a checker reports a violation for the same seeds without a planted bug. `--clean` also
//! runs `--seeds` seeds without a planted bug.
//!
//! `planted --speed [--seeds N] [--base B]` prints how many times faster than real time the simulator runs.
//!
//! `planted --scale NODES SHARDS` lets a cluster grow to so many nodes, and prints its replicas and its traffic.

use std::process::ExitCode;

use sim_tests::optional_workloads::Extras;
use sim_tests::planted::{BUGS, Campaign, run};
use sim_tests::speed::{COMMITS_MIN, Speed, measure};

/// A simulated transaction allocates memory some hundred times.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "usage: planted --all | --required | --clean | B07 B12 ... \
     [--seeds N] [--base B] [--jobs J] [--deep] [--trace DIR] [--extras none|NAME,...]\n       \
     planted --speed [--seeds N] [--base B] [--extras none|NAME,...]\n       \
     planted --scale NODES SHARDS";
/// The number of seeds for `--speed`, unless `--seeds` is given.
const SPEED_SEEDS: u64 = 20;

/// The task given on the command line.
enum Task {
    Hunt(Vec<u16>, Campaign),
    Speed { base: u64, seeds: u64, extras: Extras },
    Scale([u32; 2]),
}

fn parse() -> Result<Task, String> {
    let jobs = std::env::var("SIM_JOBS").ok().and_then(|jobs| jobs.parse().ok()).unwrap_or(2);
    let mut campaign = Campaign {
        base: 1,
        seeds: 50,
        jobs,
        deep: false,
        clean: false,
        traces: None,
        extras: Extras::Drawn,
    };
    let (mut bugs, mut speed, mut seeds) = (Vec::new(), false, None);
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        let mut value = || args.next().ok_or(format!("{arg} needs a value"));
        let mut number = || -> Result<u64, String> {
            let text = value()?;
            text.parse().map_err(|_| format!("{arg} needs a number, not {text:?}"))
        };
        match arg.as_str() {
            "--all" => bugs.extend(BUGS.iter().map(|bug| bug.number)),
            "--required" => {
                bugs.extend(BUGS.iter().filter(|bug| bug.required).map(|bug| bug.number));
            }
            "--clean" => campaign.clean = true,
            "--speed" => speed = true,
            "--scale" => {
                return Ok(Task::Scale([
                    number()?.clamp(3, 64) as u32,
                    number()?.clamp(1, 1_024) as u32,
                ]));
            }
            "--deep" => campaign.deep = true,
            "--trace" => campaign.traces = Some(value()?.into()),
            "--seeds" => seeds = Some(number()?),
            "--extras" => {
                let names = value()?;
                let extras = Extras::parse(&names);
                campaign.extras = extras.ok_or(format!("{names:?} names no workloads"))?;
            }
            "--base" => campaign.base = number()?,
            "--jobs" => campaign.jobs = usize::try_from(number()?).unwrap_or(1),
            name => {
                let known = BUGS.iter().find(|bug| format!("B{:02}", bug.number) == name);
                bugs.push(known.ok_or(format!("{name} is no planted bug\n{USAGE}"))?.number);
            }
        }
    }
    if speed {
        let Campaign { base, extras, .. } = campaign;
        return Ok(Task::Speed { base, seeds: seeds.unwrap_or(SPEED_SEEDS), extras });
    }
    if bugs.is_empty() && !campaign.clean {
        return Err(USAGE.to_owned());
    }
    campaign.seeds = seeds.unwrap_or(campaign.seeds);
    Ok(Task::Hunt(bugs, campaign))
}

fn print_speed(base: u64, seeds: u64, extras: &Extras) -> ExitCode {
    let line = |speed: &Speed| {
        let Speed { times, commits_s, inputs_s, .. } = speed;
        format!(
            "{times:.1} times real time, {commits_s:.0} commits and {inputs_s:.0} inputs a simulated second"
        )
    };
    let print = |speed: &Speed| println!("seed {}: {}", speed.seed, line(speed));
    let middle = measure(base, seeds, extras, print);
    let Some(middle) = middle else {
        eprintln!(
            "a checker reported a violation, or too few seeds reached {COMMITS_MIN} commits per simulated second"
        );
        return ExitCode::FAILURE;
    };
    println!("median of {seeds} seeds: {}", line(&middle));
    ExitCode::SUCCESS
}

fn main() -> ExitCode {
    let (bugs, campaign) = match parse() {
        Ok(Task::Hunt(bugs, campaign)) => (bugs, campaign),
        Ok(Task::Speed { base, seeds, extras }) => return print_speed(base, seeds, &extras),
        Ok(Task::Scale([nodes, shards])) => {
            let result = sim_tests::scale::run(nodes, shards, |line| println!("{line}"));
            return result
                .inspect_err(|why| eprintln!("{why}"))
                .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
        }
        Err(message) => {
            eprintln!("{message}");
            return ExitCode::from(2);
        }
    };
    if let Some(Err(error)) = campaign.traces.as_deref().map(std::fs::create_dir_all) {
        eprintln!("--trace: {error}");
        return ExitCode::from(2);
    }
    // Panics of the core are counted, so their messages are not needed.
    std::panic::set_hook(Box::new(|_| {}));
    let began = std::time::Instant::now();
    let results = run(&bugs, &campaign, |line| println!("{line}"));
    print!("\n{}", results.tables());
    println!("{:.0} s", began.elapsed().as_secs_f64());
    if results.passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
