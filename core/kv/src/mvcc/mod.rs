//! Row versions: their encoding, and the store requests that read and write them.
//!
//! Layer 2. Which transaction may write a version is decided in `replica`. The content of a row is opaque here.

pub mod load;
pub mod read;
pub mod version;
pub mod write;
