//! The peer port: frames over TCP, gRPC or QUIC between nodes, and gRPC between operators and nodes.
//!
//! A node opens one stream to each address it sends to. It receives frames on the streams that other nodes open to
//! it. Sending a frame never waits, and frames may be lost with their stream. The core repeats messages that matter.

pub mod admin;
mod direct;
mod identity;
mod links;
mod quic;
mod server;
mod stream;
#[cfg(test)]
mod tests;
mod thread;

pub use identity::Identity;
pub use links::{Links, Transport};
pub use quic::Quic;
pub use server::{Frames, Inbound, Server, serve};
pub use thread::RemoteLinks;
