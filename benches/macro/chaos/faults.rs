//! Injects the faults of a run, on a thread of its own.

use std::io;
use std::net::TcpStream;
use std::thread::sleep;
use std::time::{Duration, Instant};

use shardforge_launcher::{Cluster, Signal, until};

use super::lag::{last_index, wait_caught_up};
use super::plan::{Mode, Plan};
use super::undo;

/// Timeout for a node to catch up after it has received a snapshot.
const CATCH_UP: Duration = Duration::from_secs(60);
/// A follower under load counts as caught up if it lags by at most this many entries.
const LAG_MAX: u64 = 500;
/// The number of entries that a node must lack so that the others have purged some of them. Flushes happen
/// every 300 entries, and 1,000 are kept for slow followers.
const PURGED_AFTER: u64 = 1_800;
/// Time for these entries to be flushed and purged. A fast machine writes more than a thousand between two
/// flushes.
const PURGED_WITHIN: Duration = Duration::from_secs(3);
/// How often the restarted node is killed while it receives a snapshot, each time a little later.
const INTERRUPTIONS: u32 = 8;
const INTERRUPT_AFTER: Duration = Duration::from_millis(60);
/// The shortest pause before a fault.
const CALM_MIN: Duration = Duration::from_secs(2);

/// Injects faults until the end of the load. All nodes run when it returns.
///
/// # Errors
///
/// A node has ended by itself or did not come back.
pub fn inflict(cluster: &mut Cluster, plan: &Plan, began: Instant) -> io::Result<()> {
    let until = began + plan.duration;
    let mut turn = 0;
    while Instant::now() + plan.down < until {
        let next = Instant::now() + plan.every;
        let calm = plan.every.saturating_sub(plan.down).min(plan.every / 2).max(CALM_MIN);
        sleep_watching(cluster, calm, until)?;
        if until <= Instant::now() {
            break;
        }
        let number = turn % cluster.nodes.len();
        let at = began.elapsed().as_secs_f64();
        match plan.mode {
            Mode::None => {}
            Mode::Kill => {
                println!("{at:.1} s: kill -9 of n{}", number + 1);
                kill(cluster, plan, number)?;
                sleep(plan.down);
                cluster.nodes[number].start();
            }
            Mode::Stop => {
                println!("{at:.1} s: n{} stopped", number + 1);
                cluster.nodes[number].signal(Signal::STOP);
                sleep(plan.down);
                cluster.nodes[number].signal(Signal::CONT);
            }
            Mode::All => {
                println!("{at:.1} s: kill -9 of all");
                cluster.kill_all();
                for number in 0..cluster.nodes.len() {
                    drop_unsynced(cluster, plan, number)?;
                }
                sleep(plan.down);
                for number in 0..cluster.nodes.len() {
                    cluster.nodes[number].start();
                }
            }
            Mode::Snapshot => {
                let number = cluster.nodes.len() - 1;
                return fall_behind(cluster, plan, number, began);
            }
        }
        turn += 1;
        sleep_watching(cluster, next.saturating_duration_since(Instant::now()), until)?;
    }
    cluster.check_alive()
}

fn kill(cluster: &mut Cluster, plan: &Plan, number: usize) -> io::Result<()> {
    cluster.nodes[number].kill();
    drop_unsynced(cluster, plan, number)
}

fn drop_unsynced(cluster: &Cluster, plan: &Plan, number: usize) -> io::Result<()> {
    if plan.shim.is_some() {
        let node = &cluster.nodes[number];
        let undone = undo::restore(&node.data, &undo::journal_of(&node.data))?;
        println!("  n{}: {undone}", node.id);
    }
    Ok(())
}

fn sleep_watching(cluster: &mut Cluster, time: Duration, until: Instant) -> io::Result<()> {
    let end = until.min(Instant::now() + time);
    while Instant::now() < end {
        cluster.check_alive()?;
        sleep(Duration::from_millis(50));
    }
    Ok(())
}

/// Keeps a node down until the others have purged entries that it lacks. Then restarts it and waits until it
/// has caught up.
fn fall_behind(
    cluster: &mut Cluster,
    plan: &Plan,
    number: usize,
    began: Instant,
) -> io::Result<()> {
    println!("{:.1} s: kill -9 of n{}", began.elapsed().as_secs_f64(), number + 1);
    let had = last_index(&cluster.nodes[0]).unwrap_or(0);
    kill(cluster, plan, number)?;
    sleep_watching(cluster, plan.down, began + plan.duration)?;
    while last_index(&cluster.nodes[0]).is_none_or(|last| last < had + PURGED_AFTER) {
        if began + plan.duration < Instant::now() {
            return Err(io::Error::other("the load was too slow, so no log was purged"));
        }
        sleep_watching(cluster, Duration::from_millis(500), began + plan.duration)?;
    }
    sleep_watching(cluster, PURGED_WITHIN, began + plan.duration)?;
    println!("{:.1} s: n{} is back", began.elapsed().as_secs_f64(), number + 1);
    for interruption in 1..=INTERRUPTIONS {
        let node = cluster.nodes[number].start();
        until(|| TcpStream::connect(&node.sql).is_ok() || node.exit_status().is_some());
        sleep(INTERRUPT_AFTER * interruption);
        cluster.check_alive()?;
        kill(cluster, plan, number)?;
    }
    cluster.nodes[number].start();
    let took = wait_caught_up(&cluster.nodes[0], LAG_MAX, CATCH_UP)?;
    println!("caught up after {} ms", took.as_millis());
    let log = cluster.nodes[number].log();
    let installed: Vec<_> = log.lines().filter(|line| line.contains("by a snapshot")).collect();
    println!("n{}'s log on snapshots: {installed:#?}", number + 1);
    if installed.is_empty() {
        return Err(io::Error::other("no snapshot was installed: the logs were not purged"));
    }
    // Now a majority needs the restarted node.
    let other = (number + 1) % cluster.nodes.len();
    println!("{:.1} s: kill -9 of n{}", began.elapsed().as_secs_f64(), other + 1);
    kill(cluster, plan, other)?;
    sleep_watching(cluster, Duration::from_secs(5), began + plan.duration)?;
    cluster.nodes[other].start();
    Ok(())
}
