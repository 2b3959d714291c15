//! Body of the fuzz target `sql_statements`. `core/tests/fuzz_statements.rs` includes it too.
//!
//! The input chooses statements from `grammar.txt`. The role `m` sends them to a node in memory, on which `victim.sql`
//! has created the objects of another role. An input fails if:
//!
//! * the node panics, halts, raises an alarm or returns an internal error;
//! * one step of the node does too much work, a cancelled statement does not end, or the node holds too much memory;
//! * `m` receives a value that it may not read, or a role or an object of another role changes;
//! * a denial has no record in the audit log.
//!
//! It is not a part of the core, because it replaces the allocator in order to count memory.

pub(crate) mod attack;
pub(crate) mod grammar;
pub(crate) mod node;
