//! Connections to other servers in PostgreSQL's protocol: for subscriptions, and for the command `migrate`.

mod dial;
mod login;
mod relay;

pub use login::{for_client, log_in, read_message};
pub(crate) use relay::Upstreams;
