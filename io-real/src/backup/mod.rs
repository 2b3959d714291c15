//! Backups of all databases, in a folder or an S3 bucket.
//!
//! A backup is a client of the cluster. One read-only transaction exports the stored rows, or their versions since the previous backup.
//!
//! - [`target`]: the files and their checksums
//! - [`timeline`]: the backups that lead to a point in time
//! - [`transfer`]: backup and restore
//!
//! `docs/decisions/0260-backups.md` and `docs/decisions/1120-continuous-backups.md` have the reasons.

mod owner;
pub mod place;
mod state;
pub mod target;
pub mod timeline;
pub mod transfer;
