//! Tests of real nodes under faults, attacks and changes of the cluster. `scripts/nodes.sh` runs them.
//!
//! `SHARDFORGE_BIN` names the program. `SCALE` makes a test longer. CI skips the modules with the name `long`.

mod api;
mod drain;
mod elastic;
mod load;
mod machine;
mod membership;
mod memory;
mod mirrors;
mod network_thread;
mod old_disk;
mod privileges;
mod quic;
mod recovery;
mod secrets;
mod session;
mod slow_disk;
mod support;
mod tls;
