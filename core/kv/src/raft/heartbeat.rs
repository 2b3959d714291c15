//! Heartbeats of leaders, timed so that all groups of a node share their frames.
//!
//! All groups of a node send heartbeats at the same times, the multiples of the interval on the boot clock.
//! Messages that a node sends to one peer at the same time travel in one frame. So a peer receives one frame
//! from the node in each interval and returns one, however many groups the node leads.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::select;
use openraft::ServerState;

use super::group::RaftGroup;
use shardforge_base::time::Mono;

impl RaftGroup {
    /// Starts a task that sends a heartbeat to the followers in every interval while this node leads and is not quiet.
    pub(super) fn beat(&self) {
        let weak = Rc::downgrade(&self.0);
        let step = self.inner().step.clone();
        let every = Duration::from_millis(self.config().heartbeat_ms);
        let mut server = self.0.server.clone();
        let mut woken = self.0.activity.woken.subscribe();
        self.inner().step.spawn_detached(async move {
            loop {
                step.sleep_until(next_heartbeat(step.now().mono, every)).await;
                let Some(group) = weak.upgrade().map(Self) else { return };
                woken.borrow_and_update();
                let is_leader = server.borrow_and_update().state == ServerState::Leader;
                let has_stopped = if !is_leader || group.0.activity.is_quiet() {
                    drop(group);
                    select(pin!(server.changed()), pin!(woken.changed()))
                        .await
                        .factor_first()
                        .0
                        .is_err()
                } else {
                    group.leads().is_some()
                        && !group.is_pausing()
                        && group.raft().trigger().heartbeat().await.is_err()
                };
                if has_stopped {
                    return;
                }
            }
        });
    }
}

/// The time of the first heartbeat after `now`.
pub fn next_heartbeat(now: Mono, every: Duration) -> Mono {
    let every = u64::try_from(every.as_nanos()).unwrap_or(u64::MAX);
    Mono((now.0 / every + 1).saturating_mul(every))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeat_times_are_multiples_of_the_interval() {
        let every = Duration::from_millis(50);
        let at = |ms| Mono::ZERO + Duration::from_millis(ms);
        assert_eq!(next_heartbeat(at(0), every), at(50));
        assert_eq!(next_heartbeat(at(49), every), at(50));
        assert_eq!(next_heartbeat(at(50), every), at(100));
        assert_eq!(next_heartbeat(at(50) + Duration::from_nanos(1), every), at(100));
    }
}
