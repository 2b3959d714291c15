//! COPY from and to the client.

pub mod binary;
pub(crate) mod format;
mod parallel;
pub(crate) mod read;
pub(crate) mod write;
