//! The shell with real sockets and files.

use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use shardforge_core::node::Node;
use shardforge_core::node::effect::HaltReason;
use tokio::net::TcpListener;

use crate::disk::LogSync;
use crate::peer::Identity;
use crate::rocks::RocksStores;
use crate::shell::{self, CompletionQueue, Parts, Ports, Setting};
use crate::tcp::Tcp;

/// Runs a node until it halts. See [`shell::run`].
///
/// The future is boxed, so that this crate compiles the event loop. The crate of the commands is not fully optimised.
pub fn run(
    network: Tcp,
    identity: Arc<Identity>,
    ports: Ports<TcpListener>,
    parts: Parts<Node, RocksStores, LogSync>,
    queue: CompletionQueue,
    setting: Setting,
    on_serving: Box<dyn Fn()>,
) -> LocalBoxFuture<'static, HaltReason> {
    Box::pin(shell::run(network, identity, ports, parts, queue, setting, on_serving))
}
