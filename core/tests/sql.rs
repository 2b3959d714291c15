//! Tests of SQL with a whole node over stores in memory: no sockets, no disks, no other nodes.

#![allow(unreachable_pub, reason = "the modules are this binary's own")]

#[path = "sql/advisory.rs"]
mod advisory;
#[path = "sql/analytic.rs"]
mod analytic;
#[path = "sql/answers.rs"]
mod answers;
#[path = "sql/applications.rs"]
mod applications;
#[path = "sql/audit.rs"]
mod audit;
#[path = "sql/budgets.rs"]
mod budgets;
#[path = "sql/catalog_cost.rs"]
mod catalog_cost;
#[path = "sql/code_rights.rs"]
mod code_rights;
#[path = "sql/copy_options.rs"]
mod copy_options;
#[path = "sql/counters.rs"]
mod counters;
#[path = "sql/encodings.rs"]
mod encodings;
#[path = "sql/harness.rs"]
mod harness;
#[path = "sql/indexed.rs"]
mod indexed;
#[path = "sql/inverted.rs"]
mod inverted;
#[path = "sql/lineage.rs"]
mod lineage;
#[path = "sql/locking.rs"]
mod locking;
#[path = "sql/memory.rs"]
mod memory;
#[path = "sql/naive.rs"]
mod naive;
#[path = "sql/naive_storage.rs"]
mod naive_storage;
#[path = "sql/naive_window.rs"]
mod naive_window;
#[path = "sql/nearest.rs"]
mod nearest;
#[path = "sql/notify.rs"]
mod notify;
#[path = "sql/objects.rs"]
mod objects;
#[path = "sql/online.rs"]
mod online;
#[path = "sql/overrides.rs"]
mod overrides;
#[path = "sql/packets.rs"]
mod packets;
#[path = "sql/padding.rs"]
mod padding;
#[cfg(feature = "planted")]
#[path = "sql/panics.rs"]
mod panics;
#[path = "sql/plan_choice.rs"]
mod plan_choice;
#[path = "sql/properties.rs"]
mod properties;
#[path = "sql/protocol.rs"]
mod protocol;
#[path = "sql/quotas.rs"]
mod quotas;
#[path = "sql/referenced_changes.rs"]
mod referenced_changes;
#[path = "sql/references.rs"]
mod references;
#[path = "sql/result_columns.rs"]
mod result_columns;
#[path = "sql/routine_bodies.rs"]
mod routine_bodies;
#[path = "sql/savepoints.rs"]
mod savepoints;
#[path = "sql/schema.rs"]
mod schema;
#[path = "sql/scripts.rs"]
mod scripts;
#[path = "sql/sessions.rs"]
mod sessions;
#[path = "sql/strengths.rs"]
mod strengths;
#[path = "sql/twins.rs"]
mod twins;
#[path = "sql/upsert.rs"]
mod upsert;
#[path = "sql/vacuum.rs"]
mod vacuum;
