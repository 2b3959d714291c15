//! End-to-end tests of the program: processes, files, sockets, signals.
//!
//! The tests need `psql`, which `scripts/setup.sh` installs. Without it they fail.

mod cluster;
mod configuration;
mod directory;
mod durability;
mod garbage;
mod smoke;
mod superuser;
mod support;
