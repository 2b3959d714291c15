//! Roles and their password verifiers.
//!
//! The permissions of a role on tables and other objects are checked in `sql`.

pub mod audit;
pub mod origin;
pub mod principal;
pub mod privilege;
pub mod scram;
pub mod secret;
pub mod token;
