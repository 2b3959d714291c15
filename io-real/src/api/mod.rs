//! The API port: gRPC, HTTP and the bulk protocol. `docs/reference/api.md` and `docs/reference/bulk.md` describe it for users.
//!
//! It runs on a thread of its own, so that TLS and JSON do not delay Raft. `listener` accepts connections, `guard` checks and reads
//! each request, `grpc` or `http` decodes it, and `gateway` passes it to the core. The core decides about logins and privileges.
//!
//! `console` serves the files of the web console, `cookie` has its login, and `history` the data of its graphs.

mod bulk;
mod console;
mod cookie;
mod gateway;
mod grpc;
mod guard;
mod hangup;
mod history;
mod http;
mod link;
mod listener;
mod transfer;
mod uploads;

pub use gateway::ApiSettings;
pub(crate) use gateway::{Errand, Gateway};
pub(crate) use history::History;
pub(crate) use listener::serve;
