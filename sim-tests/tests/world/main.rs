//! Tests of the core in the simulated cluster.

mod aimed;
mod filler;
mod idle;
mod install;
mod lost;
mod memory;
mod notify;
mod recovery;
mod remote;
mod routines;
mod savepoints;
mod schema;
mod scripts;
mod segments;
mod sequences;
mod smoke;
mod stopped;

/// A simulated transaction allocates memory some hundred times.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
