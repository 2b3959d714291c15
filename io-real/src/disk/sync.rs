//! The thread that writes the log and makes it durable.
//!
//! Group commit without a timer: appends that arrive during an `fdatasync` share the next one, up to a number of
//! bytes.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use shardforge_core::storage::log::{LogFile, LogWrite};

use super::files::LogFiles;
use crate::metrics::LogMetrics;

/// Syncs that take longer are logged, because commits wait for them.
const SLOW_SYNC: Duration = Duration::from_millis(500);

/// A sync begins after this many bytes, even if more appends are waiting. Otherwise it might never begin: a leader
/// with the slowest disk gets new appends all the time, because the followers' disks commit them.
const GATHER_BYTES_MAX: usize = 32 << 20;
/// Time between two attempts to write to a full disk.
const SPACE_PAUSE: Duration = Duration::from_millis(100);

/// The result of appends.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum LogReport {
    /// All appends up to this ticket are durable.
    Persisted {
        /// The newest durable ticket.
        ticket: u64,
    },
    /// A write or sync failed. No report follows, and the process must exit with code 74.
    Failed {
        /// The operating system's error message.
        reason: String,
        /// Whether the disk is full.
        disk_full: bool,
    },
}

enum Job {
    Append(u64, Vec<LogWrite>),
    Retire(Vec<u64>),
    Close,
}

/// Handle of the log thread.
#[derive(Debug)]
pub struct LogSync {
    jobs: Sender<Job>,
    thread: Option<JoinHandle<()>>,
    /// Ends a wait for free space.
    is_closing: Arc<AtomicBool>,
}

impl LogSync {
    /// Starts the thread. It calls `report`, which must return quickly.
    ///
    /// # Errors
    ///
    /// If the thread cannot be created.
    pub fn start(
        files: LogFiles,
        counters: LogMetrics,
        report: impl Fn(LogReport) + Send + 'static,
    ) -> io::Result<Self> {
        let (jobs, inbox) = channel();
        let is_closing = Arc::new(AtomicBool::new(false));
        let closing = Arc::clone(&is_closing);
        let run = move || run(files, &inbox, &counters, &closing, report);
        let thread = thread::Builder::new().name("log-sync".into()).spawn(run)?;
        Ok(Self { jobs, thread: Some(thread), is_closing })
    }

    /// Queues writes. Their result is reported with the ticket.
    pub fn append(&self, ticket: u64, writes: Vec<LogWrite>) {
        // This fails only after the thread has reported a failure.
        let _ = self.jobs.send(Job::Append(ticket, writes));
    }

    /// Removes or recycles segments after all earlier appends are durable.
    pub fn retire(&self, segments: Vec<u64>) {
        let _ = self.jobs.send(Job::Retire(segments));
    }

    /// Finishes all queued work and ends the thread.
    pub fn close(&mut self) {
        self.is_closing.store(true, Ordering::Relaxed);
        let _ = self.jobs.send(Job::Close);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Drop for LogSync {
    fn drop(&mut self) {
        self.close();
    }
}

/// Work that one sync makes durable.
#[derive(Default)]
struct Gathered {
    ticket: Option<u64>,
    bytes: usize,
    /// Whether there are other writes than seals.
    commits: bool,
    retired: Vec<u64>,
    closing: bool,
}

fn run(
    mut files: LogFiles,
    inbox: &Receiver<Job>,
    counters: &LogMetrics,
    is_closing: &AtomicBool,
    report: impl Fn(LogReport),
) {
    while let Ok(first) = inbox.recv() {
        let mut gathered = Gathered::default();
        let mut result = gathered.take(first, &mut files, counters, is_closing);
        while gathered.bytes < GATHER_BYTES_MAX
            && let Ok(job) = inbox.try_recv()
        {
            result = result.and_then(|()| gathered.take(job, &mut files, counters, is_closing));
        }
        let result = result.and_then(|()| finish(&gathered, &mut files, counters));
        match (result, gathered.ticket) {
            (Ok(()), Some(ticket)) => report(LogReport::Persisted { ticket }),
            (Ok(()), None) => {}
            (Err(error), _) => {
                let disk_full = error.kind() == io::ErrorKind::StorageFull;
                return report(LogReport::Failed { reason: error.to_string(), disk_full });
            }
        }
        if gathered.closing {
            return;
        }
    }
}

impl Gathered {
    fn take(
        &mut self,
        job: Job,
        files: &mut LogFiles,
        counters: &LogMetrics,
        is_closing: &AtomicBool,
    ) -> io::Result<()> {
        match job {
            Job::Append(ticket, writes) => {
                self.ticket = Some(ticket);
                self.commits |= !writes.iter().all(is_seal);
                for write in &writes {
                    self.bytes += write.bytes.len();
                    counters.bytes.inc_by(write.bytes.len() as u64);
                    while let Err(error) = files.write(write) {
                        if error.kind() != io::ErrorKind::StorageFull
                            || is_closing.load(Ordering::Relaxed)
                        {
                            return Err(error);
                        }
                        thread::sleep(SPACE_PAUSE);
                    }
                }
            }
            Job::Retire(segments) => self.retired.extend(segments),
            Job::Close => self.closing = true,
        }
        Ok(())
    }
}

fn finish(gathered: &Gathered, files: &mut LogFiles, counters: &LogMetrics) -> io::Result<()> {
    let start = Instant::now();
    let calls = files.sync()?;
    if 0 < calls {
        let took = start.elapsed();
        if SLOW_SYNC <= took {
            tracing::warn!(ms = took.as_millis(), "slow fdatasync of the log: check the disk");
        }
        counters.sync_times.0.observe(took.as_secs_f64());
        let counter = if gathered.commits { &counters.syncs } else { &counters.seal_syncs };
        counter.inc_by(calls);
    }
    files.retire(&gathered.retired)
}

/// Whether a write is a seal: a batch header with the seal flag (`docs/internals/formats.md`).
fn is_seal(write: &LogWrite) -> bool {
    matches!(write.file, LogFile::Segment(_))
        && write.bytes.starts_with(b"SFLB")
        && write.bytes.get(7).is_some_and(|flags| flags & 1 != 0)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::mpsc;

    use bytes::Bytes;
    use shardforge_core::base::id::ShardId;
    use shardforge_core::base::time::Mono;
    use shardforge_core::storage::log::{
        AppendPlan, EntryKind, LogConfig, LogEntry, LogPosition, LogRecord, LogWriter, Trust,
        Verdict, recover,
    };

    use super::super::files::tests::TempDir;
    use super::*;

    fn entry(index: u64) -> Vec<(ShardId, LogRecord)> {
        let payload = Bytes::from(vec![index as u8; 200]);
        let position = LogPosition { term: 1, index };
        let entry = LogEntry { position, kind: EntryKind::COMMAND, payload };
        vec![(ShardId(1), LogRecord::Entry(entry))]
    }

    fn wait(reports: &mpsc::Receiver<LogReport>, ticket: u64) {
        loop {
            match reports.recv() {
                Ok(LogReport::Persisted { ticket: done }) if done == ticket => return,
                Ok(LogReport::Persisted { .. }) => {}
                other => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn the_log_is_read_back_after_each_restart() {
        let dir = TempDir::new("sync");
        let counters = LogMetrics::default();
        for run in 0u64..3 {
            let (files, image) = LogFiles::open(dir.path()).unwrap();
            let found = recover(&image.segments, &image.vote_files, 5);
            assert_eq!(found.verdict, Verdict::Clean);
            let entries = found.groups.get(&ShardId(1)).map_or(0, |g| {
                assert_eq!(g.trust, Trust::Whole);
                g.entries.len() as u64
            });
            assert_eq!(entries, run * 20);
            let mut writer = LogWriter::resume(found.resume, LogConfig::default());
            let (sender, reports) = mpsc::channel();
            let report = move |r| drop(sender.send(r));
            let mut log = LogSync::start(files, counters.clone(), report).unwrap();
            let hand_in = |plan: AppendPlan| {
                log.append(plan.ticket, plan.writes);
                wait(&reports, plan.ticket);
                plan.ticket
            };
            for index in 0..20 {
                let ticket = hand_in(writer.append(entry(run * 20 + index)));
                writer.persisted(Mono::ZERO, ticket);
            }
            let seal = writer.seal(Mono::ZERO + shardforge_core::knob::log_seal_after()).unwrap();
            hand_in(seal);
            log.close();
        }
        // One sync for each append, and one for the vote file in each run.
        assert_eq!(counters.syncs.get(), 63);
        assert_eq!(counters.seal_syncs.get(), 3);
    }

    #[test]
    fn waiting_appends_share_a_sync_and_none_follows_a_failure() {
        let dir = TempDir::new("group");
        let (files, _) = LogFiles::open(dir.path()).unwrap();
        let counters = LogMetrics::default();
        let (sender, reports) = mpsc::channel();
        let (hold, held) = mpsc::channel::<()>();
        let report = move |r| {
            drop(sender.send(r));
            let _ = held.recv();
        };
        let log = LogSync::start(files, counters.clone(), report).unwrap();
        let found = recover(&BTreeMap::new(), &[], 5);
        let mut writer = LogWriter::resume(found.resume, LogConfig::default());
        for index in 0..11 {
            let plan = writer.append(entry(index));
            log.append(plan.ticket, plan.writes);
            if index == 0 {
                // The thread is blocked in `report`, so the other ten appends collect.
                assert_eq!(reports.recv(), Ok(LogReport::Persisted { ticket: 1 }));
            }
        }
        drop(hold);
        wait(&reports, 11);
        assert_eq!(counters.syncs.get(), 3, "two files first, then one for ten appends");
        std::fs::remove_dir_all(dir.path()).unwrap();
        let file = LogFile::Segment(9);
        log.append(12, vec![LogWrite { file, offset: 0, bytes: Bytes::from_static(b"x") }]);
        let failed = reports.recv();
        assert!(matches!(failed, Ok(LogReport::Failed { disk_full: false, .. })), "{failed:?}");
        log.append(13, Vec::new());
        assert!(reports.recv().is_err(), "nothing is reported after a failure");
    }

    #[test]
    fn a_sync_covers_a_bounded_number_of_bytes() {
        let dir = TempDir::new("gather");
        let (files, _) = LogFiles::open(dir.path()).unwrap();
        let (sender, reports) = mpsc::channel();
        let (hold, held) = mpsc::channel::<()>();
        let report = move |r| {
            drop(sender.send(r));
            let _ = held.recv();
        };
        let log = LogSync::start(files, LogMetrics::default(), report).unwrap();
        let bytes = Bytes::from(vec![1; GATHER_BYTES_MAX / 2]);
        for ticket in 1..=5 {
            let write = LogWrite { file: LogFile::Segment(1), offset: 0, bytes: bytes.clone() };
            log.append(ticket, vec![write]);
            if ticket == 1 {
                // The thread is blocked in `report`, so the other four appends collect.
                assert_eq!(reports.recv(), Ok(LogReport::Persisted { ticket: 1 }));
            }
        }
        drop(hold);
        assert_eq!(reports.recv(), Ok(LogReport::Persisted { ticket: 3 }));
        assert_eq!(reports.recv(), Ok(LogReport::Persisted { ticket: 5 }));
    }
}
