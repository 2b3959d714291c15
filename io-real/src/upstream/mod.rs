//! Connections to other servers in PostgreSQL's protocol: for subscriptions, and for the command `migrate`.

mod dial;
mod login;
mod relay;

pub(crate) use dial::first_host;
pub(crate) use login::{log_in, read_message};
pub(crate) use relay::Upstreams;
