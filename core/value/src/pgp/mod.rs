//! OpenPGP messages, as far as `pgcrypto` has them: encryption with a password, or with a key of RSA or Elgamal.
//!
//! # Source
//!
//! RFC 4880. PostgreSQL 15, manual, "PGP Encryption Functions".

mod cipher;
pub(crate) mod key;
pub(crate) mod message;
pub(crate) mod options;
pub(crate) mod packet;
