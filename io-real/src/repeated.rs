//! Merges the warnings and audit records that clients can cause at any rate.

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::thread;

use shardforge_core::auth::audit::{MERGE_PERIOD, Repetitions};
use shardforge_core::base::sync::ShortLock;

/// Different warnings in one period. Further ones are counted without their host and reason.
const WARNINGS_MAX: usize = 20;
const REASON_BYTES_MAX: usize = 300;

/// A warning about the other end of a connection.
#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
struct Warning {
    message: &'static str,
    client: String,
    reason: String,
}

static WARNINGS: LazyLock<Merger<Warning>> = LazyLock::new(Merger::default);

/// The events of the present period, for all threads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Merger<E>(Arc<ShortLock<Repetitions<E>>>);

impl<E: Clone + Default + Ord + Send + 'static> Merger<E> {
    /// Whether the period has this event already, or fewer than `kinds_max` different ones.
    pub(crate) fn has_space(&self, event: &E, kinds_max: usize) -> bool {
        let events = self.0.lock();
        events.kinds() < kinds_max || events.contains(event)
    }

    /// Notes `count` equal events. Returns `true` if the caller must write them. `write` gets the repetitions at the end of the period.
    pub(crate) fn note(
        &self,
        event: &E,
        count: u64,
        write: impl Fn(E, u64) + Send + 'static,
    ) -> bool {
        let mut events = self.0.lock();
        if events.kinds() == 0 {
            let merger = self.clone();
            let timer = thread::Builder::new().name("repetitions".into()).spawn(move || {
                thread::sleep(MERGE_PERIOD);
                merger.end_period(write);
            });
            if timer.is_err() {
                return true;
            }
        }
        events.note(event, count)
    }

    /// Passes each repeated event to `write`, with the number of its repetitions.
    pub(crate) fn end_period(&self, write: impl Fn(E, u64)) {
        let events = self.0.replace(Repetitions::default());
        events.into_repeated().for_each(|(event, count)| write(event, count));
    }
}

/// Returns the host of a socket address. Returns any other text unchanged.
pub(crate) fn without_port(place: &str) -> String {
    place
        .parse::<SocketAddr>()
        .map_or_else(|_| place.to_owned(), |address| address.ip().to_string())
}

/// Logs a warning that the other end of a connection has caused.
pub(crate) fn warn(message: &'static str, address: &str, reason: impl Display) {
    let mut reason = reason.to_string();
    reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
    let mut warning = Warning { message, client: without_port(address), reason };
    if !WARNINGS.has_space(&warning, WARNINGS_MAX) {
        warning = Warning { message, client: String::new(), reason: "various".to_owned() };
    }
    if WARNINGS.note(&warning, 1, write_warning) {
        write_warning(Warning { client: address.to_owned(), ..warning }, 1);
    }
}

fn write_warning(warning: Warning, count: u64) {
    let Warning { message, client, reason } = warning;
    tracing::warn!(client, reason, count, "{message}");
}
