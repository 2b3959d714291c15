//! The files of the data directory that show the cluster to people: its configuration, members, shards and schemas.
//!
//! `keeper` notices changes and asks the node, `layout` and `schema` make the texts, and `folder` writes them on another
//! thread. `docs/internals/formats.md` lists the files.
//!
//! # Invariants
//!
//! - No decision of a node depends on these files, and a failure to write them stops nothing.
//! - A file is replaced as a whole, and only if its text has changed since the node started.
//! - No file contains a password, a verifier or a key. With encryption at rest, none contains a name from SQL.

mod folder;
mod keeper;
mod layout;
mod schema;

pub use keeper::Mirrors;
