//! The data directory and the log's files: open, read, write, sync.
//!
//! This module does not interpret the log's content, `shardforge_core::storage::log` does.
//!
//! # Invariants
//!
//! * A ticket is reported only after `fdatasync` of all files written for it, and after `fsync` of the directory if a
//!   file is new.
//! * A write that finds no space has changed nothing that is durable. It is repeated until there is space.
//! * After any other failed write or sync nothing is written or reported any more. The state of the kernel's dirty
//!   pages is unknown then, and a second `fsync` could succeed although data was lost.

mod directory;
mod files;
mod space;
mod sync;
#[cfg(test)]
pub(crate) use files::tests;

pub use directory::write_durably;
pub use directory::{DataDirectory, DirectoryError, LOG_FOLDER};
pub(crate) use directory::{make_directory, sync_directory};
pub use files::{LogFiles, LogImage, list_segments};
pub use space::{RESERVE_BYTES, watch_space};
pub use sync::{LogReport, LogSync};
