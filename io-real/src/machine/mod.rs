//! The limits of the machine: memory, file descriptors and processor time. See `docs/decisions/1193-limits-of-the-machine.md`.
//!
//! The division of the memory among the caches is in `config::budgets`.

pub mod descriptors;
pub mod load;
pub mod memory;
