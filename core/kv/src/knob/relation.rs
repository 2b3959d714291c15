//! The relations between knobs. A test of the simulator checks them for the values of production.

/// The knobs that must be equal on all nodes.
pub const UNIFORM_KNOBS: &[&str] = &[
    // Safety: the oracle waits for as long as the lease of a silent node lasts.
    "catalog_lease",
    // Safety: a recovery from the loss of a majority skips the timestamps that another node may have granted.
    "oracle_ahead_ms",
    // Progress: a leader recognizes the requests of a large transaction by their size.
    "keys_read_max",
    // Progress: a node expects heartbeats at its own rate.
    "health_every",
];

/// `(a, percent, b)`: the knob `a` of each node is at most so many percent of the knob `b` of each node. The same holds for
/// their rounds. The bounds of a knob come before those that depend on it.
pub const KNOB_BOUNDS: &[(&str, u32, &str)] = &[
    // Safety: a node gives up its advisory locks before a new leader grants them to others.
    ("advisory_gap_max", 60, "advisory_grace"),
    // Safety: a position of notifications is renewed before later ones are released.
    ("notify_renew_every", 40, "notify_grace"),
    ("notify_renew_every", 20, "notify_reserved"),
    // The two ends of a range.
    ("sequence_block", 100, "sequence_block_max"),
    ("dropped_every_min", 100, "dropped_every_max"),
    // Progress: a request that waits at the leader is answered before its sender gives up.
    ("attempt_timeout", 100, "request_timeout"),
    ("lock_slice", 67, "attempt_timeout"),
    ("deadlock_report_every", 100, "lock_slice"),
    ("advisory_report_wait", 67, "attempt_timeout"),
    ("notify_follow_slice", 67, "attempt_timeout"),
    ("leader_ready_wait", 34, "attempt_timeout"),
    ("throttle_max", 34, "attempt_timeout"),
    // Progress: one stalled writer does not lead to refusals.
    ("write_permit_time", 20, "write_wait_max"),
    // Progress: without a fault, neither a node nor a spilled transaction is given up.
    ("health_every", 34, "node_silence_max"),
    ("health_every", 34, "live_silence_max"),
    ("health_every", 34, "health_report_ttl"),
    ("health_every", 34, "advisory_gap_max"),
    ("lock_renew_every", 34, "spill_silence_max"),
];
