//! Metrics of a node in the Prometheus text format.
//!
//! Each node has its own registry, there is no global one. Counters are atomics that are shared between threads.

use prometheus_client::metrics::family::Family;
use shardforge_core::node::effect::{Counted, MeasuredDelay};
use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};
use shardforge_core::sql::context::telemetry::Timed;

/// A histogram of seconds, from 16 µs to 34 s.
#[derive(Clone, Debug)]
pub struct Durations(pub Histogram);

impl Default for Durations {
    fn default() -> Self {
        Self(Histogram::new(exponential_buckets(0.000_016, 2.0, 22)))
    }
}

/// All metrics of one node. Clones share their values.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    /// Inputs given to the core.
    pub inputs: Counter,
    /// Effects performed.
    pub effects: Counter,
    /// Seconds spent in the core and on its effects, estimated from one turn in 64.
    pub busy: Counter<f64, AtomicU64>,
    /// The same for all session cells together. `busy` counts only the storage cell.
    pub sessions_busy: Counter<f64, AtomicU64>,
    /// Of successful statements.
    pub statements: Durations,
    /// Of commits with writes.
    pub commits: Durations,
    /// Of the reads of stores that have needed the disk.
    pub disk_reads: Durations,
    /// Lines that were not written to the log files.
    pub log_lines_lost: Counter,
    /// Traced statements that have not reached the collector.
    pub traces_lost: Counter,
    /// Storage answers that were ready at once and handled in the same turn.
    pub inline_answers: Counter,
    /// Statements and requests of other nodes that wait for the node's thread.
    pub waiting_statements: Gauge,
    /// Large writes that wait for earlier ones.
    pub waiting_writes: Gauge,
    /// Open client connections.
    pub sessions: Gauge,
    /// Client connections accepted.
    pub connections: Counter,
    /// Client connections refused, or closed after invalid input.
    pub connections_refused: Counter,
    /// Failed logins.
    pub logins_failed: Counter,
    /// Bytes from clients.
    pub client_received_bytes: Counter,
    /// Bytes to clients.
    pub client_sent_bytes: Counter,
    /// Socket writes to clients.
    pub client_writes: Counter,
    /// Frames from other nodes.
    pub peer_frames_received: Counter,
    /// Frames to other nodes.
    pub peer_frames_sent: Counter,
    /// Frames to other nodes that were dropped because the connection was down or its queue was full.
    pub peer_frames_lost: Counter,
    /// Copies of frames from other nodes that have arrived before their originals.
    pub peer_copies_used: Counter,
    /// Open connections to other nodes, by address and transport.
    pub peer_links: Family<[(&'static str, String); 2], Gauge>,
    /// Metrics of the log thread.
    pub log: LogMetrics,
    /// 1 while SQL is accepted, else 0.
    pub serving: Gauge,
    /// Errors sent to clients, by family.
    pub client_errors: Family<Label, Counter>,
    /// Open alarms, by family.
    pub alarms: Family<Label, Gauge>,
    /// Recovery actions, by name.
    pub recovery_actions: Family<Label, Counter>,
    /// Free bytes of the data directory, without the reserve.
    pub disk_available: Gauge,
    /// The value of `cluster.memory_size`.
    pub memory_limit: Gauge,
    /// Memory of the process, without the pages of files.
    pub memory_used: Gauge,
    /// The file descriptors that the process may have.
    pub descriptors_limit: Gauge,
    /// Open file descriptors.
    pub descriptors_open: Gauge,
    /// Seconds that the clock of this node is ahead of the majority.
    pub clock_offset: Gauge,
    /// Seconds that timestamps are ahead of the clocks of the majority.
    pub timestamp_offset: Gauge,
    /// Seconds until the certificate or its authority expires.
    pub certificate_expiry: Gauge,
    /// Terms of local groups that have begun without a planned transfer.
    pub elections: Counter,
    /// The shortest election timeout at the present delays.
    pub election_timeout: Seconds,
    /// The usual round trip, by peer.
    pub link_round_trips: Family<[(&'static str, String); 1], Seconds>,
    /// The usual time of a sync and of a read, by operation.
    pub disk_delays: Family<Label, Seconds>,
    /// Audit records that did not fit into the queue.
    pub audit_lost: Counter,
}

/// A gauge with fractions of a second.
type Seconds = Gauge<f64, std::sync::atomic::AtomicU64>;

/// Metrics of the log thread.
#[derive(Clone, Debug, Default)]
pub struct LogMetrics {
    /// Appends that the core requested.
    pub appends: Counter,
    /// `fdatasync` calls for appends, without those counted in `seal_syncs`.
    pub syncs: Counter,
    /// `fdatasync` calls for seals only. No transaction waits for them.
    pub seal_syncs: Counter,
    /// Bytes written.
    pub bytes: Counter,
    /// Of `fdatasync`.
    pub sync_times: Durations,
}

impl Metrics {
    /// Builds the registry that `/metrics` exports.
    pub fn registry(&self) -> Registry {
        let mut registry = Registry::with_prefix("shardforge");
        let r = &mut registry;
        counter(r, "inputs", "Inputs given to the core", &self.inputs);
        counter(r, "effects", "Effects performed", &self.effects);
        r.register("busy_seconds", "Time of the event loop", self.busy.clone());
        r.register("cells_busy_seconds", "Time of all session cells", self.sessions_busy.clone());
        r.register("statement_seconds", "Time of successful statements", self.statements.0.clone());
        r.register("commit_seconds", "Time of commits with writes", self.commits.0.clone());
        r.register(
            "disk_read_seconds",
            "Time of reads that need the disk",
            self.disk_reads.0.clone(),
        );
        counter(
            r,
            "log_lines_lost",
            "Lines that were not written to the log files",
            &self.log_lines_lost,
        );
        counter(r, "traces_lost", "Traced statements that were not exported", &self.traces_lost);
        counter(r, "inline_answers", "Storage answers handled at once", &self.inline_answers);
        r.register(
            "waiting_statements",
            "Statements that wait for the processor",
            self.waiting_statements.clone(),
        );
        r.register(
            "waiting_writes",
            "Large writes that wait for the storage",
            self.waiting_writes.clone(),
        );
        r.register("sessions", "Open client connections", self.sessions.clone());
        counter(r, "connections", "Client connections accepted", &self.connections);
        counter(r, "connections_refused", "Client connections refused", &self.connections_refused);
        counter(r, "logins_failed", "Failed logins", &self.logins_failed);
        bytes(r, "client_received", "Bytes from clients", &self.client_received_bytes);
        bytes(r, "client_sent", "Bytes to clients", &self.client_sent_bytes);
        counter(r, "client_writes", "Socket writes to clients", &self.client_writes);
        counter(r, "peer_frames_received", "Frames from other nodes", &self.peer_frames_received);
        counter(r, "peer_frames_sent", "Frames to other nodes", &self.peer_frames_sent);
        counter(r, "peer_frames_lost", "Frames dropped before sending", &self.peer_frames_lost);
        counter(r, "peer_copies_used", "Copies that overtook their frames", &self.peer_copies_used);
        r.register("peer_links", "Open connections to other nodes", self.peer_links.clone());
        counter(r, "log_appends", "Appends to the log", &self.log.appends);
        counter(r, "log_syncs", "fdatasync calls of the log", &self.log.syncs);
        counter(r, "log_seal_syncs", "fdatasync calls for seals", &self.log.seal_syncs);
        bytes(r, "log_written", "Bytes written to the log", &self.log.bytes);
        r.register("log_sync_seconds", "Time of fdatasync", self.log.sync_times.0.clone());
        r.register("client_errors", "Errors sent to clients", self.client_errors.clone());
        r.register("alarms", "Open alarms", self.alarms.clone());
        r.register("clock_offset_seconds", "Lead of this clock", self.clock_offset.clone());
        r.register("timestamp_offset_seconds", "Lead of timestamps", self.timestamp_offset.clone());
        counter(r, "elections", "Elections of the shards of this node", &self.elections);
        r.register("election_timeout_seconds", "Election timeout", self.election_timeout.clone());
        r.register("link_round_trip_seconds", "Time of a ping", self.link_round_trips.clone());
        r.register("disk_delay_seconds", "Time of a sync or a read", self.disk_delays.clone());
        r.register("recovery_actions", "Recovery actions", self.recovery_actions.clone());
        r.register("disk_available_bytes", "Free disk space", self.disk_available.clone());
        r.register("memory_limit_bytes", "Memory that the node may use", self.memory_limit.clone());
        r.register("memory_used_bytes", "Memory that the node uses", self.memory_used.clone());
        r.register("descriptors_limit", "Most file descriptors", self.descriptors_limit.clone());
        r.register("descriptors_open", "Open file descriptors", self.descriptors_open.clone());
        r.register(
            "certificate_expiry_seconds",
            "Remaining validity",
            self.certificate_expiry.clone(),
        );
        counter(r, "audit_lost", "Audit records that were not written", &self.audit_lost);
        r.register("serving", "1 while SQL is accepted", self.serving.clone());
        registry
    }

    /// Adds a duration to its histogram.
    pub fn observe(&self, timed: Timed, seconds: f64) {
        match timed {
            Timed::Statement => self.statements.0.observe(seconds),
            Timed::Commit => self.commits.0.observe(seconds),
        }
    }

    /// Counts an event of the core.
    pub fn count(&self, event: Counted) {
        match event {
            Counted::ClientError(family) => {
                _ = self.client_errors.get_or_create(&[("family", family.name())]).inc()
            }
            Counted::Alarms(family, change) => {
                _ = self.alarms.get_or_create(&[("family", family.name())]).inc_by(change)
            }
            Counted::ClockOffsets(clock_s, timestamps_s) => {
                self.clock_offset.set(clock_s);
                self.timestamp_offset.set(timestamps_s);
            }
            Counted::Election => _ = self.elections.inc(),
            Counted::Delay(what, delay) => {
                let of_disk = |name| self.disk_delays.get_or_create(&[("operation", name)]).clone();
                let gauge = match what {
                    MeasuredDelay::Link(peer) => {
                        self.link_round_trips.get_or_create(&[("peer", peer.to_string())]).clone()
                    }
                    MeasuredDelay::Sync => of_disk("sync"),
                    MeasuredDelay::Read => of_disk("read"),
                    MeasuredDelay::ElectionTimeout => self.election_timeout.clone(),
                };
                gauge.set(delay.as_secs_f64());
            }
            Counted::FailedLogin => _ = self.logins_failed.inc(),
            Counted::Action(name) => {
                _ = self.recovery_actions.get_or_create(&[("action", name)]).inc()
            }
        }
    }
}

fn counter(registry: &mut Registry, name: &str, help: &str, counter: &Counter<u64, AtomicU64>) {
    registry.register(name, help, counter.clone());
}

fn bytes(registry: &mut Registry, name: &str, help: &str, counter: &Counter<u64, AtomicU64>) {
    registry.register_with_unit(name, help, Unit::Bytes, counter.clone());
}

/// Returns the registry in the OpenMetrics text format.
pub fn text(registry: &Registry) -> String {
    let mut out = String::new();
    // Writing to a string cannot fail.
    let _ = encode(&mut out, registry);
    out
}

/// Returns the registry in the text format 0.0.4 of Prometheus. There the comments of a counter name it with `_total`.
pub fn older_text(registry: &Registry) -> String {
    let text = text(registry);
    let counters =
        text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter"));
    counters.fold(text.clone(), |all, name| {
        all.replace(&format!(" {name} "), &format!(" {name}_total "))
    })
}

type Label = [(&'static str, &'static str); 1];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_exported_under_their_names() {
        let metrics = Metrics::default();
        metrics.log.syncs.inc_by(3);
        metrics.sessions.set(2);
        let text = text(&metrics.registry());
        assert!(text.contains("shardforge_log_syncs_total 3"), "{text}");
        assert!(text.contains("shardforge_sessions 2"), "{text}");
        assert!(text.contains("shardforge_client_sent_bytes_total 0"), "{text}");
    }
}
