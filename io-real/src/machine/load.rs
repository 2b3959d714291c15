//! Measures the load of a thread: the share of the time in which it runs or waits for a processor.
//!
//! The wait counts, because a node that has used up its quota of processor time is as busy as one that has a whole core.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::thread;
use std::time::{Duration, Instant};

const MEASURE_EVERY: Duration = Duration::from_secs(1);

/// Returns the sum of the first two numbers of a `schedstat` file, which are nanoseconds.
fn busy_time(statistics: &File) -> Option<Duration> {
    let mut bytes = [0; 64];
    let length = statistics.read_at(&mut bytes, 0).ok()?;
    let numbers = str::from_utf8(&bytes[..length]).ok()?.split_whitespace().take(2);
    numbers.map(|number| number.parse().ok().map(Duration::from_nanos)).sum()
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
            let before = busy_time(&statistics)?;
            thread::sleep(MEASURE_EVERY);
            let share =
                busy_time(&statistics)?.saturating_sub(before).div_duration_f64(began.elapsed());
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
