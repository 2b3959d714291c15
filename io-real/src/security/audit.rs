//! The audit log: JSON lines in `system/audit/DAY/audit.jsonl`.
//!
//! A line begins with the SHA-256 of its rest. The rest contains the hash of the line before it.
//!
//! # Invariants
//!
//! - The node's thread never waits for the file.
//! - Records wait in a bounded queue while the file cannot be written. A record `lost` counts those that did not fit.
//! - Logins and denials have one part of the queue, and all other records have another. Statements that change the
//!   catalog wait long before their part is full.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};
use std::thread;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use shardforge_core::auth::audit::AuditRecord;

use super::{Fallible, sha256};
use crate::disk::{make_directory, sync_directory};
use crate::repeated::{self, Merger, without_port};

const FILE_NAME: &str = "audit.jsonl";
/// Logins and denials that are not written yet.
const ATTEMPTS_MAX: usize = 16_384;
/// Other records that are not written yet, and the number from which on changes of the catalog wait.
const RESERVED_MAX: usize = 65_536;
const BACKLOG: usize = 8_192;
/// Different denials that are merged in one period. Each further one has its own record, so that none can be hidden.
const DENIALS_MAX: usize = 1_024;
/// Different failed logins in one period. Further ones are counted without their role and address.
const FAILURES_MAX: usize = 100;
const LINE_BYTES_MAX: u64 = 64 << 10;
/// Records of this time share one sync.
const PAUSE: Duration = Duration::from_millis(50);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

enum Queued {
    Record(jiff::Timestamp, Box<AuditRecord>),
    /// Is dropped when the earlier records are durable.
    Waiter(SyncSender<()>),
}

/// Appends records. The default value discards them.
#[derive(Clone, Debug, Default)]
pub struct AuditLog {
    queue: Option<Sender<Queued>>,
    unwritten: Arc<Unwritten>,
    lost: Counter,
    denials: Merger<AuditRecord>,
    failures: Merger<AuditRecord>,
}

/// The numbers of the records that are not durable yet. They limit the queue.
#[derive(Debug, Default)]
struct Unwritten {
    attempts: AtomicUsize,
    reserved: AtomicUsize,
}

impl Unwritten {
    /// Returns the counter for a record, and its limit.
    fn of(&self, record: &AuditRecord) -> (&AtomicUsize, usize) {
        match record.is_attempt() {
            true => (&self.attempts, ATTEMPTS_MAX),
            false => (&self.reserved, RESERVED_MAX),
        }
    }
}

/// The place of a record in the chain.
#[derive(Clone, Debug, Default, serde::Deserialize)]
pub struct ChainLink {
    /// Counts from 1.
    pub number: u64,
    /// Covers this record and all earlier ones.
    pub hash: String,
    previous: String,
}

fn days_in(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut days =
        fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    days.retain(|day| day.join(FILE_NAME).metadata().is_ok_and(|file| 0 < file.len()));
    days.sort();
    Ok(days)
}

impl AuditLog {
    /// Continues the log in a folder, on a new thread.
    pub fn open(folder: &Path, lost: Counter) -> io::Result<Self> {
        let mut writer = ChainWriter { folder: folder.into(), ..ChainWriter::default() };
        let is_torn = writer.resume()?;
        let (queue, inbox) = mpsc::channel();
        let unwritten = Arc::<Unwritten>::default();
        let log = Self {
            queue: Some(queue),
            unwritten: Arc::clone(&unwritten),
            lost: lost.clone(),
            ..Self::default()
        };
        let run = move || writer.run(&inbox, &unwritten, &lost);
        thread::Builder::new().name("audit".into()).spawn(run)?;
        log.note("start", "", "", if is_torn { "an incomplete record was removed" } else { "" });
        Ok(log)
    }

    /// Queues a record, unless it repeats a denial or a failed login of this period. A failed login is also a warning.
    pub fn append(&self, record: AuditRecord) {
        let merged =
            || AuditRecord { place: without_port(&record.place), count: 0, ..record.clone() };
        let is_first = match record.event {
            "denied" => {
                let denial = merged();
                !self.denials.has_space(&denial, DENIALS_MAX)
                    || self.denials.note(&denial, record.count, self.repetition_writer())
            }
            "login failed" => {
                let reason = format!("{} for user {:?}", record.detail, record.user);
                repeated::warn("client refused", &record.place, reason);
                let mut failure = merged();
                if !self.failures.has_space(&failure, FAILURES_MAX) {
                    failure = AuditRecord::new(record.event, "", "", &record.detail);
                }
                self.failures.note(&failure, record.count, self.repetition_writer())
            }
            _ => true, // each success has its own record
        };
        if is_first {
            self.enqueue(record);
        }
    }

    fn repetition_writer(&self) -> impl Fn(AuditRecord, u64) + Send + use<> {
        let log = self.clone();
        move |record, count| log.enqueue(AuditRecord { count, ..record })
    }

    /// Queues a record. Counts it as lost if its part of the queue is full.
    fn enqueue(&self, record: AuditRecord) {
        let Some(queue) = &self.queue else { return };
        let (unwritten, most) = self.unwritten.of(&record);
        let count = record.count;
        let add = |waiting: usize| (waiting < most).then_some(waiting + 1);
        if unwritten.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_err()
            || queue.send(Queued::Record(jiff::Timestamp::now(), Box::new(record))).is_err()
        {
            self.lost.inc_by(count);
        }
    }

    /// Whether changes of the catalog must wait for the file.
    pub fn has_backlog(&self) -> bool {
        BACKLOG <= self.unwritten.reserved.load(Ordering::Relaxed)
    }

    /// Queues a record of these parts.
    pub fn note(&self, event: &'static str, user: &str, place: &str, detail: &str) {
        self.append(AuditRecord::new(event, user, place, detail));
    }

    /// Appends the record `stop`, and waits a short time for the file.
    pub fn close(&self) {
        self.denials.end_period(self.repetition_writer());
        self.failures.end_period(self.repetition_writer());
        self.note("stop", "", "", "");
        let (waiter, written) = mpsc::sync_channel(0);
        if let Some(queue) = &self.queue
            && (queue.send(Queued::Waiter(waiter)).is_err()
                || written.recv_timeout(CLOSE_TIMEOUT) == Err(mpsc::RecvTimeoutError::Timeout))
        {
            tracing::error!("the last audit records were not written");
        }
    }
}

#[derive(Default)]
struct ChainWriter {
    folder: PathBuf,
    day: PathBuf,
    /// End of the last complete record in the day's file.
    end: u64,
    last: ChainLink,
}

impl ChainWriter {
    /// Finds the last record. Returns whether a part of another one followed it.
    fn resume(&mut self) -> io::Result<bool> {
        let mut is_torn = false;
        for day in days_in(&self.folder)?.into_iter().rev() {
            let file = File::options().read(true).write(true).open(day.join(FILE_NAME))?;
            let size = file.metadata()?.len();
            let start = size.saturating_sub(2 * LINE_BYTES_MAX);
            let mut tail = vec![0; usize::try_from(size - start).map_err(io::Error::other)?];
            file.read_exact_at(&mut tail, start)?;
            let mut lines = tail.rsplit(|byte| *byte == b'\n');
            (self.day, self.end) = (day, size - lines.next().map_or(0, <[u8]>::len) as u64);
            is_torn |= self.end < size;
            file.set_len(self.end)?;
            if let Some(line) = lines.next() {
                // After a damaged record a new chain begins, and `verify` names the place.
                self.last = serde_json::from_slice(line).unwrap_or_default();
                break;
            }
        }
        Ok(is_torn)
    }

    fn line(&mut self, time: jiff::Timestamp, record: &AuditRecord) -> String {
        self.last.number = self.last.number.saturating_add(1);
        let mut json = serde_json::json!(record);
        json["number"] = self.last.number.into();
        json["time"] = time.to_string().into();
        json["previous"] = self.last.hash.as_str().into();
        let rest = format!("{}\n", &json.to_string()[1..]);
        self.last.hash = sha256(rest.as_bytes());
        format!("{}{rest}", line_start(&self.last.hash))
    }

    fn write(&self, lines: &str) -> io::Result<()> {
        make_directory(&self.day)?;
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(self.day.join(FILE_NAME))?;
        file.write_all_at(lines.as_bytes(), self.end)?;
        file.sync_data()?;
        if self.end == 0 {
            sync_directory(&self.day)?;
            sync_directory(&self.folder)?;
        }
        Ok(())
    }

    fn run(&mut self, inbox: &Receiver<Queued>, unwritten: &Unwritten, lost: &Counter) {
        let mut reported = 0;
        while let Ok(first) = inbox.recv() {
            // Gather the queued records, so that one write covers them all.
            let mut lines = String::new();
            let mut waiters = Vec::new();
            let now = jiff::Timestamp::now();
            let mut counters = Vec::new();
            for queued in [first].into_iter().chain(inbox.try_iter().take(ATTEMPTS_MAX)) {
                match queued {
                    Queued::Record(time, record) => {
                        lines += &self.line(time, &record);
                        counters.push(unwritten.of(&record).0);
                    }
                    Queued::Waiter(waiter) => waiters.push(waiter),
                }
            }
            // Record how many records were lost since the last write.
            let count = lost.get() - reported;
            if 0 < count {
                tracing::error!(count, "audit records were lost");
                lines += &self.line(now, &AuditRecord::new("lost", "", "", &count.to_string()));
                reported += count;
            }
            // Begin a new file on a new day.
            let today = self.folder.join(now.strftime("%Y-%m-%d").to_string());
            if self.day < today {
                (self.day, self.end) = (today, 0);
            }
            if let Err(error) = self.write(&lines) {
                tracing::error!(%error, "cannot write the audit log: records wait in memory");
                // Each attempt writes all bytes again, so it does not depend on a failed sync.
                while self.write(&lines).is_err() {
                    thread::sleep(PAUSE * 10);
                }
            }
            // The records are written. Release their counters and the waiters.
            self.end += lines.len() as u64;
            for counter in counters {
                counter.fetch_sub(1, Ordering::Relaxed);
            }
            drop(waiters);
            thread::sleep(PAUSE);
        }
    }
}

fn line_start(hash: &str) -> String {
    format!("{{\"hash\":\"{hash}\",")
}

/// Returns the number of the first record, and the last record. The error names the first bad one.
pub fn verify(folder: &Path) -> Fallible<(u64, ChainLink)> {
    let mut found: Option<(u64, ChainLink)> = None;
    for day in days_in(folder).map_err(|error| format!("{}: {error}", folder.display()))? {
        let path = day.join(FILE_NAME);
        let mut file = BufReader::new(File::open(&path)?);
        for number in 1_u64.. {
            let mut line = Vec::new();
            if file.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? == 0 {
                break;
            }
            let bad = |problem| format!("{}:{number}: {problem}", path.display());
            let is_intact = |link: &ChainLink| {
                line.strip_prefix(line_start(&link.hash).as_bytes())
                    .is_some_and(|rest| sha256(rest) == link.hash)
            };
            let link = serde_json::from_slice(&line)
                .ok()
                .filter(is_intact)
                .ok_or_else(|| bad("the record was changed"))?;
            if found.as_ref().is_some_and(|(_, last)| last.hash != link.previous) {
                return Err(bad("the record before this one is missing or was replaced").into());
            }
            found = Some((found.map_or(link.number, |(first, _)| first), link));
        }
    }
    Ok(found.ok_or("the audit log is empty")?)
}
