//! Log shared by all raft groups of a node: format, writing, recovery, and removal of old segments.
//!
//! The log is one append-only sequence of batches in segments of a fixed size. It contains the entries, votes
//! and truncations of all groups, so that one `fdatasync` makes all of them durable. This module decides which
//! bytes are written where, and what the bytes found after a crash mean. A shell only writes, syncs, reads and
//! removes files. `docs/internals/formats.md` describes every byte.
//!
//! The payloads of entries and the votes are opaque here.
//!
//! # Invariants
//!
//! * **Durable mark**: every batch contains the number of the newest batch that was durable when it was
//!   written. A broken batch at or below the newest such mark is damage, never a torn write.
//! * Every batch contains the checksum of the batch before it (the chain).
//! * A segment is removed only when a batch whose header no longer needs it is at or below the mark.
//! * A new *incarnation* of the log begins with every recovery. Every segment and every incarnation begin with
//!   a checkpoint (votes, purge points, distrust, node records), so that old segments are kept for entries
//!   only.
//!
//! # Source
//!
//! Protocol-aware recovery (Alagappan et al., FAST '18) for the distinction of torn writes and damage; TiKV's
//! raft-engine for one shared log. We differ from both: the mark is explicit, and the result of a recovery is
//! determined for each group.

mod entry;
mod format;
mod fuzz;
#[cfg(test)]
mod property;
mod record;
mod recover;
mod replay;
mod usage;
mod votes;
mod witness;
mod writer;

pub use entry::{EntryKind, LogEntry, LogPosition};
pub use fuzz::{log_segment, log_segment_input};
pub use record::{LogRecord, NODE};
pub use recover::{Recovered, Resume, TornTail, Verdict, recover};
pub use replay::{RecoveredGroup, Trust};
pub use witness::batch_records;
pub use writer::{AppendPlan, LogConfig, LogFile, LogWrite, LogWriter, Straggler};
