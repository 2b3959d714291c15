//! Writes log lines to stderr, as JSON or as text, and to the files of the node.
//!
//! Other threads write the lines, so a slow file or a full pipe delays no caller. Lines beyond their queues are dropped.
//!
//! A release build omits the calls of `tracing` below the level info. So the server writes its debug lines with `log`.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;

use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;
use tracing_subscriber::{Registry, reload};

use crate::telemetry::files::{EventWriter, FLUSH_TIMEOUT, QUEUED_MAX, count_lost};

/// Log levels of libraries. openraft warns about each message that an unreachable node does not answer: forty lines a
/// second. It logs an error for a call to a replica that was just removed. sqlparser logs literals. rustls and quinn warn about
/// each wrong handshake, and h2 about each connection that resets too many streams.
const QUIET: &str = "sqlparser=off,openraft=error,openraft::raft::raft_inner=off,h2=error,hyper=error,hyper_util=error,tonic=error,tower=error,rustls=error,quinn_proto=error";

/// Starts logging. Later calls have no effect.
///
/// `level` is a level such as `info`, or a filter such as `info,openraft=warn`. An invalid value means `info`.
pub fn start(level: &str, structured: bool) {
    let targets = filter(level).or_else(|_| filter("info")).unwrap_or_default();
    let (filter, handle) = reload::Layer::new(targets);
    let _ = FILTER.set(handle);
    STDERR.get_or_init(start_stderr);
    let registry = Registry::default().with(filter).with(
        tracing_subscriber::fmt::layer()
            .json()
            .flatten_event(true)
            .with_writer(EventWriter::default()),
    );
    let lines =
        tracing_subscriber::fmt::layer().with_writer(|| StderrWriter).log_internal_errors(false);
    let _ = if structured {
        registry.with(lines.json().flatten_event(true)).try_init()
    } else {
        registry.with(lines.with_ansi(false)).try_init()
    };
}

/// Waits a moment until the queued lines are on stderr.
pub fn flush() {
    let Some(Some(queue)) = STDERR.get() else { return };
    let (done, written) = sync_channel(0);
    drop(queue.try_send(Queued::Flush(done)));
    let _ = written.recv_timeout(FLUSH_TIMEOUT);
}

enum Queued {
    Line(Vec<u8>),
    /// Is dropped when the earlier lines are written.
    Flush(SyncSender<()>),
}

/// The queue of the thread that writes to stderr. `None` if the system has refused the thread.
static STDERR: OnceLock<Option<SyncSender<Queued>>> = OnceLock::new();

fn start_stderr() -> Option<SyncSender<Queued>> {
    let (queue, inbox) = sync_channel(QUEUED_MAX);
    let run = move || {
        for queued in inbox {
            match queued {
                // Ignore errors: stderr may be closed, and the node serves anyway.
                Queued::Line(line) => drop(io::stderr().write_all(&line)),
                Queued::Flush(done) => drop(done),
            }
        }
    };
    thread::Builder::new().name("stderr".into()).spawn(run).ok().map(|_| queue)
}

/// Takes the events of `tracing`, each with one write.
struct StderrWriter;

impl Write for StderrWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let Some(Some(queue)) = STDERR.get() else { return io::stderr().write(line) };
        if queue.try_send(Queued::Line(line.to_vec())).is_err() {
            count_lost();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

static FILTER: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();

/// Parses a level, or a filter such as `info,openraft=warn`.
pub fn filter(level: &str) -> Result<Targets, String> {
    if level.contains("sqlparser") {
        return Err("the log of sqlparser would contain statements".into());
    }
    // A later directive replaces an earlier one for the same target.
    let mut text = format!("info,{QUIET}");
    for directive in level.split(',').map(str::trim) {
        // `Targets` would take a misspelled level for a target, and an empty one for `error`.
        let name = directive.rsplit_once('=').map_or(directive, |(_, name)| name);
        if name.is_empty() || name.parse::<LevelFilter>().is_err() {
            return Err(format!(
                "\"{name}\" is no level: use off, error, warn, info, debug or trace"
            ));
        }
        text.extend([",", directive]);
    }
    text.parse::<Targets>().map_err(|error| error.to_string())
}

/// Changes the level. An invalid one is ignored.
pub fn set_level(level: &str) {
    if let (Some(handle), Ok(filter)) = (FILTER.get(), filter(level)) {
        let _ = handle.reload(filter);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::Level;

    #[test]
    fn a_misspelled_or_empty_level_is_refused() {
        for level in ["", "debgu", "debgu,openraft=warn", "info,debgu", "info,h2=", "info,h2=loud"]
        {
            assert!(filter(level).is_err(), "{level}");
        }
    }

    #[test]
    fn a_directive_changes_only_its_target() {
        let logs = |text, target, level| filter(text).unwrap().would_enable(target, &level);
        assert!(logs("openraft=warn", "openraft::core", Level::WARN));
        assert!(logs("openraft=warn", "shardforge::node", Level::INFO));
        assert!(!logs("warn", "shardforge::node", Level::INFO));
        assert!(logs("debug", "shardforge::node", Level::DEBUG));
        assert!(!logs("debug,sql=trace", "sqlparser::parser", Level::DEBUG));
    }
}
