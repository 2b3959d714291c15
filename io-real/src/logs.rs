//! Writes log lines to stderr, as JSON or as text, and to the files of the node.

use std::sync::OnceLock;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::prelude::*;
use tracing_subscriber::{Registry, reload};

use crate::telemetry::files::EventWriter;

/// Log levels of libraries. openraft warns about each message that an unreachable node does not answer: forty lines a
/// second. It logs an error for a call to a replica that was just removed. sqlparser logs literals. rustls and quinn warn about
/// each wrong handshake.
const QUIET: &str = "sqlparser=off,openraft=error,openraft::raft::raft_inner=off,h2=warn,hyper=warn,hyper_util=warn,tonic=warn,tower=warn,rustls=error,quinn_proto=error";

/// Starts logging. Later calls have no effect.
///
/// `level` is a level such as `info`, or a filter such as `info,openraft=debug`. An invalid value means `info`.
pub fn start(level: &str, structured: bool) {
    let (filter, handle) = reload::Layer::new(filter(level).unwrap_or_default());
    let _ = FILTER.set(handle);
    let registry = Registry::default().with(filter).with(
        tracing_subscriber::fmt::layer()
            .json()
            .flatten_event(true)
            .with_writer(EventWriter::default()),
    );
    let lines =
        tracing_subscriber::fmt::layer().with_writer(std::io::stderr).log_internal_errors(false);
    let _ = if structured {
        registry.with(lines.json().flatten_event(true)).try_init()
    } else {
        registry.with(lines.with_ansi(false)).try_init()
    };
}

static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

/// Parses a level, or a filter such as `info,openraft=debug`.
pub fn filter(level: &str) -> Result<EnvFilter, String> {
    if level.contains([',', '=']) {
        if level.contains("sqlparser") {
            return Err("the log of sqlparser would contain statements".into());
        }
        return EnvFilter::try_new(format!("{QUIET},{level}")).map_err(|error| error.to_string());
    }
    level.parse::<tracing::level_filters::LevelFilter>().map_err(|error| error.to_string())?;
    Ok(EnvFilter::new(format!("{level},{QUIET}")))
}

/// Changes the level. An invalid one is ignored.
pub fn set_level(level: &str) {
    if let (Some(handle), Ok(filter)) = (FILTER.get(), filter(level)) {
        let _ = handle.reload(filter);
    }
}
