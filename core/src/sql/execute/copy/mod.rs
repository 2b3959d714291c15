//! COPY from and to the client.

mod binary;
pub(crate) mod format;
mod parallel;
pub(crate) mod read;
pub(crate) mod write;
