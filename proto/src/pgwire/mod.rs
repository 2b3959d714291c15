//! The server's side of the PostgreSQL protocol, version 3: decodes requests and encodes replies.
//!
//! `docs/decisions/0010-pgwire-codec.md` explains why this does not use the codec of the crate `pgwire`. The tests
//! use that crate as the reference implementation.
//!
//! # Source
//!
//! PostgreSQL 15, chapter 55, sections 55.2 and 55.7.

mod decode;
mod encode;

pub use decode::{Decoder, Frontend, ProtocolError};
pub use encode::{encode, encode_for, negotiate_version, sasl_continue, sasl_final, sasl_offer};

/// The SASL mechanism with channel binding, which needs TLS.
pub const SCRAM_SHA_256_PLUS: &str = "SCRAM-SHA-256-PLUS";
/// The SASL mechanism without channel binding.
pub const SCRAM_SHA_256: &str = "SCRAM-SHA-256";
