//! ShardForge's production I/O: sockets, files, clocks and threads around the core.
//!
//! - [`driver`] runs the event loop: it passes one input to the core and performs all effects.
//! - [`front`] serves PostgreSQL clients and metrics, [`api`] gRPC and HTTP, and [`peer`] other nodes and operators.
//! - [`shell`] connects the listeners to a driver. [`ports`] defines the traits between them.
//! - [`security`] has TLS, the audit log and the encryption of files.
//! - [`machine`] has the limits of memory and file descriptors.
//! - [`mirror`] writes the files that show the cluster to people.
//! - [`config`] reads the configuration. The commands are in the crate `shardforge-cli`.
//!
//! Without the feature `rocksdb` the crate contains only the network code. Simulations run it over a simulated
//! network.

// Only `allocator`, `rocks::encrypted`, `rocks::open_files` and `rocks::recent` may use it.
#![deny(unsafe_code)]

#[cfg(feature = "rocksdb")]
pub mod allocator;
pub mod api;
#[cfg(feature = "rocksdb")]
pub mod backup;
pub mod cells;
pub mod clock;
pub mod config;
pub mod disk;
pub mod driver;
pub mod front;
pub mod logs;
pub mod machine;
pub mod memory;
pub mod metrics;
pub mod mirror;
pub mod password;
pub mod peer;
pub mod ports;
pub mod real;
mod repeated;
#[cfg(feature = "rocksdb")]
pub mod rocks;
pub mod security;
#[cfg(feature = "rocksdb")]
pub mod server;
pub mod shell;
pub mod strangers;
mod stream;
pub mod tcp;
pub mod telemetry;
#[cfg(feature = "rocksdb")]
pub mod temporary;
#[cfg(test)]
mod testing;
#[cfg(feature = "rocksdb")]
pub mod upstream;
#[cfg(feature = "rocksdb")]
mod workers;
