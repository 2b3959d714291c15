//! Tests of the core in the simulated cluster.

mod activity;
mod aimed;
mod balance;
mod cells;
mod clocks;
mod commits;
mod conditions;
mod elastic;
mod filler;
mod fragments;
mod gateways;
mod idle;
mod install;
mod jobs;
mod locks;
mod lost;
mod majority;
mod memory;
mod merges;
mod moves;
mod notify;
mod old_disk;
mod overload;
mod overrides;
mod partitions;
mod puppet;
mod read_leases;
mod recovery;
mod regions;
mod remote;
mod request_counts;
mod reservations;
mod round_trips;
mod routines;
mod salvage;
mod savepoints;
mod schema;
mod scripts;
mod segments;
mod sequences;
mod serial_keys;
mod shard_keys;
mod shards;
mod smoke;
mod space;
mod splits;
mod stale;
mod stopped;

/// A simulated transaction allocates memory some hundred times.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
