//! COPY from and to the client.

pub mod binary;
pub mod format;
mod parallel;
pub mod read;
pub mod write;
