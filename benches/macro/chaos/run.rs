//! A complete fault injection run: cluster, tables, load, faults and the final checks.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use shardforge_launcher::Cluster;
use tokio::runtime::{Builder, Runtime};

use super::counter::{self, Counter};
use super::faults;
use super::plan::{Mode, Plan};
use super::undo;
use crate::tpcb::load::{self, Load};
use crate::tpcb::outcome::Tally;
use crate::tpcb::{schema, verify};

/// Pause between the last fault and the checks. Leaders are elected, and open transactions end.
const SETTLE: Duration = Duration::from_secs(5);

/// Runs everything. Returns a description of each violation.
///
/// # Errors
///
/// The reason why the run was not completed, for example a node that ended by itself.
pub fn run(
    program: &Path,
    directory: &Path,
    mut plan: Plan,
    mut load: Load,
    gap_max: Duration,
) -> io::Result<Vec<String>> {
    let mut cluster = Cluster::new(program, directory, 3)?;
    if plan.shim.is_some() {
        plan.shim = Some(undo::compile(directory)?);
    }
    if plan.mode == Mode::Snapshot {
        // A low limit, so that logs are purged within the run.
        cluster.set_variable("SHARDFORGE_RAFT_MAX_LOG_ENTRIES", "300");
    }
    prepare_shim(&mut cluster, &plan)?;
    cluster.found();
    load.addrs = cluster.addrs();
    let runtime = Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(schema::create(&load.addrs, load.scale)).map_err(io::Error::other)?;
    runtime.block_on(counter::create(&load.addrs[0])).map_err(io::Error::other)?;
    println!("{} is ready: {}", directory.display(), load.addrs.join(" "));
    let counter = Arc::new(Counter::default());
    let began = Instant::now();
    let loading = {
        let load = load.clone();
        let counter = Arc::clone(&counter);
        let stops = plan.mode == Mode::Stop;
        thread::spawn(move || under_load(&load, &counter, stops, began))
    };
    let inflicted = faults::inflict(&mut cluster, &plan, began);
    let tally = loading.join().map_err(|_| io::Error::other("the load panicked"))??;
    inflicted?;
    thread::sleep(SETTLE);
    print!("{tally}");
    judge(&runtime, &mut cluster, &plan, &tally, &counter, gap_max)
}

fn prepare_shim(cluster: &mut Cluster, plan: &Plan) -> io::Result<()> {
    let Some(library) = &plan.shim else { return Ok(()) };
    for node in &mut cluster.nodes {
        let journal = undo::journal_of(&node.data);
        undo::begin(&journal)?;
        let environment = [
            ("LD_PRELOAD", library.clone()),
            ("SHIM_DATA", node.data.clone()),
            ("SHIM_JOURNAL", journal),
        ];
        let variable = |(name, path): (&str, PathBuf)| (name.into(), path.display().to_string());
        node.environment.extend(environment.map(variable));
    }
    Ok(())
}

fn under_load(
    load: &Load,
    counter: &Arc<Counter>,
    counting: bool,
    began: Instant,
) -> io::Result<Tally> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let until = began + load.duration;
    let mut beside = Vec::new();
    if counting {
        beside.push(runtime.spawn(counter::write(Arc::clone(counter), load.addrs.clone(), until)));
        for address in &load.addrs {
            let reading = counter::read(Arc::clone(counter), address.clone(), until);
            beside.push(runtime.spawn(reading));
        }
    }
    Ok(runtime.block_on(async {
        let tally = load::run(load).await;
        for task in beside {
            // The results are in its counters. Its statements have timeouts, so it ends.
            let _ = task.await;
        }
        tally
    }))
}

fn judge(
    runtime: &Runtime,
    cluster: &mut Cluster,
    plan: &Plan,
    tally: &Tally,
    counter: &Counter,
    gap_max: Duration,
) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    let mut pictures = Vec::new();
    for node in &cluster.nodes {
        let picture = runtime.block_on(verify::picture(&node.sql)).map_err(io::Error::other)?;
        println!("n{} has {} history rows", node.id, picture.history.len());
        for breach in verify::breaches(&picture, tally) {
            found.push(format!("n{}: {breach}", node.id));
        }
        pictures.push(picture);
    }
    cluster.check_alive()?;
    if pictures.windows(2).any(|pair| pair[0].balances != pair[1].balances) {
        found.push("the nodes return different balances".to_owned());
    }
    if plan.mode.keeps_a_majority() && gap_max < tally.silence.longest {
        found.push(format!("no acknowledgement for {:?}", tally.silence.longest));
    }
    if tally.acknowledged.is_empty() {
        found.push("no transaction was acknowledged".to_owned());
    }
    if plan.mode == Mode::Stop {
        let count = |number: &std::sync::atomic::AtomicU64| number.load(Ordering::SeqCst);
        let fresh = count(&counter.fresh);
        let refused = count(&counter.refused);
        let increments = count(&counter.increments);
        let stale = count(&counter.stale);
        println!(
            "counter: {increments} increments; {fresh} fresh, {refused} refused, {stale} stale"
        );
        if 0 < stale {
            found.push(format!("{stale} reads of the counter were stale"));
        }
        if fresh == 0 || increments == 0 {
            found.push("the counter was not incremented or not read".to_owned());
        }
    }
    Ok(found)
}

/// Removes the directory of a run.
///
/// # Errors
///
/// Errors of the file system.
pub fn clean_up(directory: &Path) -> io::Result<()> {
    fs::remove_dir_all(directory)
}
