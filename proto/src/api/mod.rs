//! Converts between the messages of `database.proto` and the core's API, for gRPC and HTTP.

pub mod cluster;
pub mod encoding;
pub mod error;
pub mod footprint;
pub mod neon;
pub mod openapi;
pub mod request;
pub mod result;
pub mod schema;
pub mod status;
mod value;
