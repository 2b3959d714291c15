//! Samples the memory of a process tree from `/proc`.
//!
//! The measure is the proportional set size (PSS). Its sum counts PostgreSQL's shared buffers once.

use std::fs;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

/// The shortest pause between two samples.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// A pause is at least this many times as long as the last sample took. That limits the processor time.
const PAUSE_FACTOR: u32 = 30;

/// Runs `work`. Returns its result, and the largest sample of `root` and its descendants in kilobytes.
///
/// The last sample follows the end of `work`. The size is 0 if the process is not visible.
pub async fn peak_during<T>(root: Option<u32>, work: impl Future<Output = T>) -> (T, u64) {
    let Some(root) = root else { return (work.await, 0) };
    let (running, ended) = mpsc::channel::<()>();
    let sampler = thread::spawn(move || {
        let mut peak = 0;
        let mut pause = PAUSE_MIN;
        while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            let began = Instant::now();
            peak = peak.max(tree_kb(root));
            pause = PAUSE_MIN.max(began.elapsed() * PAUSE_FACTOR);
        }
        peak.max(tree_kb(root))
    });
    let result = work.await;
    drop(running);
    (result, sampler.join().expect("the sampler does not panic"))
}

fn tree_kb(root: u32) -> u64 {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let parents: Vec<(u32, u32)> = pids.filter_map(|pid| Some((pid, parent(pid)?))).collect();
    let mut pending = vec![root];
    let mut total = 0;
    while let Some(pid) = pending.pop() {
        // The process may have ended in the meantime.
        total += process_kb(pid).unwrap_or(0);
        pending.extend(parents.iter().filter(|(_, of)| *of == pid).map(|(child, _)| child));
    }
    total
}

fn parent(pid: u32) -> Option<u32> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok()
}

fn process_kb(pid: u32) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
    text.split_once("\nPss:")?.1.split_whitespace().next()?.parse().ok()
}
