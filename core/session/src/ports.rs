//! Interface to the client's connection.

use futures_util::future::LocalBoxFuture;

use shardforge_sql::protocol::ClientReply;

/// The connection to one client.
pub trait ReplySink {
    /// Sends messages in one write to the socket.
    fn send(&self, replies: Vec<ClientReply>);
    /// Closes the connection after all messages are sent.
    fn close(&self);
    /// Returns the number of bytes that are not yet sent, as far as known.
    fn unsent_bytes(&self) -> usize;
    /// Completes when fewer than [`UNSENT_BYTES_MAX`] bytes are unsent.
    fn drained(&self) -> LocalBoxFuture<'static, ()>;
}

/// Above this number of unsent bytes, a session waits before it produces more.
pub const UNSENT_BYTES_MAX: usize = 256 << 10;
