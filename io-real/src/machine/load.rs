//! Measures the load of a thread: the share of the time in which it runs or waits for a processor.
//!
//! The wait counts, because a node that has used up its quota of processor time is as busy as one that has a whole core.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

const MEASURE_EVERY: Duration = Duration::from_secs(1);

static IS_STARVED: AtomicBool = AtomicBool::new(false);

/// Whether the measured thread has lately waited for a processor for longer than it has run.
pub fn is_starved() -> bool {
    IS_STARVED.load(Ordering::Relaxed)
}

/// Returns the times in which a thread has run and waited. They are the first two numbers of its `schedstat` file, in nanoseconds.
fn busy_times(statistics: &File) -> Option<[Duration; 2]> {
    let mut bytes = [0; 64];
    let length = statistics.read_at(&mut bytes, 0).ok()?;
    let numbers = str::from_utf8(&bytes[..length]).ok()?.split_whitespace();
    let mut times = numbers.map(|number| number.parse().ok().map(Duration::from_nanos));
    Some([times.next()??, times.next()??])
}

/// Reports the load of the calling thread in percent, whenever it has changed. Reports nothing if the system does not count it.
///
/// # Errors
///
/// If the measuring thread cannot start. It ends with the process.
pub fn watch_load(report: impl Fn(u8) + Send + 'static) -> io::Result<()> {
    let Ok(statistics) = File::open("/proc/thread-self/schedstat") else { return Ok(()) };
    let watch = move || -> Option<()> {
        let mut reported = 0;
        loop {
            let began = Instant::now();
            let before = busy_times(&statistics)?;
            thread::sleep(MEASURE_EVERY);
            let after = busy_times(&statistics)?;
            let [running, waiting] = [0, 1].map(|at| after[at].saturating_sub(before[at]));
            IS_STARVED.store(running < waiting, Ordering::Relaxed);
            let share = (running + waiting).div_duration_f64(began.elapsed());
            let percent = (100.0 * share.min(1.0)) as u8;
            if std::mem::replace(&mut reported, percent) != percent {
                report(percent);
            }
        }
    };
    thread::Builder::new().name("load".into()).spawn(watch).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spinning_thread_gets_a_high_load() {
        let (sender, percents) = std::sync::mpsc::channel();
        watch_load(move |percent| _ = sender.send(percent)).unwrap();
        let end = Instant::now() + 30 * MEASURE_EVERY;
        while !percents.try_recv().is_ok_and(|percent| 70 < percent) {
            assert!(Instant::now() < end, "no high load was reported");
        }
    }
}
