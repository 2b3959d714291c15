//! The files in `logs/`: JSON lines, rotated by size.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use serde_json::json;
use shardforge_core::sql::context::telemetry::{StatementRecord, query_id};
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

/// Each of the five files has one predecessor, so all take at most 250 MiB.
const FILE_BYTES_MAX: u64 = 25 << 20;
pub(crate) const QUEUED_MAX: usize = 4_096;
pub(crate) const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The subscriber of `tracing` is global too, and exists before the data directory is open.
static QUEUE: OnceLock<(SyncSender<Entry>, Counter)> = OnceLock::new();

enum Entry {
    Line(EventWriter, Vec<u8>),
    Statement(Box<StatementRecord>),
    Flush(SyncSender<()>),
}

fn send(entry: Entry) {
    if QUEUE.get().is_some_and(|(queue, _)| queue.try_send(entry).is_err()) {
        count_lost();
    }
}

/// Counts a line that was dropped.
pub(crate) fn count_lost() {
    QUEUE.get().inspect(|(_, lost)| _ = lost.inc());
}

struct RotatedFile {
    path: PathBuf,
    /// With its size.
    open: Option<(File, u64)>,
}

impl RotatedFile {
    fn append(&mut self, line: &[u8], bytes_max: u64) -> io::Result<()> {
        let open = || OpenOptions::new().append(true).create(true).mode(0o600).open(&self.path);
        let reopen = || open().and_then(|file| file.metadata().map(|known| (file, known.len())));
        let (mut file, mut bytes) = self.open.take().map_or_else(reopen, Ok)?;
        if bytes_max < bytes + line.len() as u64 {
            fs::rename(&self.path, self.path.with_extension("log.1"))?;
            (file, bytes) = reopen()?;
        }
        file.write_all(line)?;
        self.open = Some((file, bytes + line.len() as u64));
        Ok(())
    }
}

/// Begins to write the files of a node. `lost` counts the lines that are not written.
///
/// # Errors
///
/// If the thread cannot be created.
pub fn open(folder: &Path, node: u32, lost: Counter) -> io::Result<()> {
    let names = [&format!("nodes/node-{node:03}"), "system", "error", "queries", "transactions"];
    let [mut all, mut system, mut errors, mut queries, mut transactions] =
        names.map(|name| RotatedFile { path: folder.join(format!("{name}.log")), open: None });

    // A thread writes the files. The lines reach it through a bounded queue.
    let (queue, entries) = sync_channel(QUEUED_MAX);
    QUEUE.get_or_init(|| (queue, lost.clone()));
    let write = move |file: &mut RotatedFile, line: &[u8]| {
        _ = file.append(line, FILE_BYTES_MAX).inspect_err(|_| _ = lost.inc())
    };

    // A log line goes to the node's file, and also to those of the core and of errors if it belongs there.
    // A statement is written if it has failed or was slow, and so is the event of its transaction.
    let run = move || {
        for entry in entries {
            match entry {
                Entry::Line(EventWriter { is_of_core, is_problem }, line) => {
                    let files = [
                        Some(&mut all),
                        is_of_core.then_some(&mut system),
                        is_problem.then_some(&mut errors),
                    ];
                    files.into_iter().flatten().for_each(|file| write(file, &line));
                }
                Entry::Statement(record) => {
                    if let Some(event) =
                        record.state.map(|_| "failed").or(record.is_slow.then_some("slow"))
                    {
                        write(&mut queries, &line_of(&record, event, record.duration));
                    }
                    record.transaction.inspect(|&(event, duration)| {
                        write(&mut transactions, &line_of(&record, event, duration))
                    });
                }
                Entry::Flush(done) => drop(done),
            }
        }
    };
    std::thread::Builder::new().name("logs".into()).spawn(run).map(drop)
}

/// Waits a moment until the queued lines are written.
pub fn flush() {
    let (done, written) = sync_channel(0);
    send(Entry::Flush(done));
    let _ = written.recv_timeout(FLUSH_TIMEOUT);
}

/// Writes a statement to the files that it belongs in.
pub fn statement(record: Box<StatementRecord>) {
    if record.is_slow || record.state.is_some() || record.transaction.is_some() {
        send(Entry::Statement(record));
    }
}

fn line_of(record: &StatementRecord, event: &str, duration: Duration) -> Vec<u8> {
    let line = json!({
        "timestamp": jiff::Timestamp::from_microsecond(record.began.wall.0).unwrap_or_default().to_string(),
        "event": event,
        "duration_ms": duration.as_micros() as f64 / 1_000.0,
        "sqlstate": record.state.map(|state| state.to_string()),
        "query": record.query,
        "query_id": query_id(&record.query).to_string(),
        "rows": record.rows,
        "retries": record.retries,
        "user": record.user,
        "database": record.database,
        "client": record.client,
        "pid": record.process,
    });
    format!("{line}\n").into()
}

/// Takes the events of `tracing`, each with one write.
#[derive(Clone, Copy, Default)]
pub(crate) struct EventWriter {
    is_of_core: bool,
    is_problem: bool,
}

impl Write for EventWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        send(Entry::Line(*self, line.to_vec()));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for EventWriter {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        *self
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self {
        Self {
            is_of_core: event.target() == "shardforge::node",
            is_problem: *event.level() <= Level::WARN,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_file_replaces_its_predecessor_also_after_a_restart() {
        let path =
            std::env::temp_dir().join(format!("shardforge-rotation-{}.log", std::process::id()));
        for lines in [["a\n", "b\n", "c\n"], ["d\n", "e\n", "f\n"]] {
            let mut file = RotatedFile { path: path.clone(), open: None };
            lines.iter().for_each(|line| file.append(line.as_bytes(), 4).unwrap());
        }
        for (path, expected) in [(path.with_extension("log.1"), "c\nd\n"), (path, "e\nf\n")] {
            assert_eq!(fs::read_to_string(&path).unwrap(), expected);
            fs::remove_file(path).unwrap();
        }
    }
}
