//! Tests of SQL with a whole node over stores in memory: no sockets, no disks, no other nodes.

#![allow(unreachable_pub, reason = "the modules are this binary's own")]

mod advisory;
mod analytic;
mod answers;
mod applications;
mod audit;
mod budgets;
mod catalog_cost;
mod code_rights;
mod copy_options;
mod counters;
mod encodings;
mod harness;
mod indexed;
mod inverted;
mod lineage;
mod locking;
mod memory;
mod naive;
mod naive_storage;
mod naive_window;
mod nearest;
mod notify;
mod objects;
mod online;
mod overrides;
mod packets;
mod padding;
mod panics;
mod plan_choice;
mod protocol;
mod quotas;
mod referenced_changes;
mod references;
mod result_columns;
mod routine_bodies;
mod savepoints;
mod schema;
mod scripts;
mod sessions;
mod strengths;
mod twins;
mod upgrade;
mod upsert;
mod vacuum;
