//! Reports the state of a node to systemd. Without the variable `NOTIFY_SOCKET` nothing is sent.
//!
//! # Source
//!
//! The manual page sd_notify(3).

use std::sync::Arc;
use std::time::Duration;

use sd_notify::NotifyState::{self, Ready, Status, Stopping};
use tokio::sync::Notify;

/// After this time a node counts as started although it accepts no SQL. The other nodes may be started after it.
const MAJORITY_WAIT: Duration = Duration::from_secs(10);

/// Reports the start as complete when `serving` is notified, or after [`MAJORITY_WAIT`].
pub(crate) async fn report_start(serving: Arc<Notify>) {
    if tokio::time::timeout(MAJORITY_WAIT, serving.notified()).await.is_err() {
        send(&[Ready, Status("waiting for the other nodes")]);
        serving.notified().await;
    }
    send(&[Ready, Status("accepts SQL")]);
}

/// Reports that the node has begun to drain.
pub(crate) fn report_stop() {
    send(&[Stopping, Status("draining")]);
}

fn send(states: &[NotifyState]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot report to the service manager");
    }
}
