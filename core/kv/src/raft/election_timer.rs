//! Stops openraft's election timer while no election can start.
//!
//! openraft checks its election timeout about a hundred times a second in every group, and each check wakes the
//! node. Most checks cannot start an election. A leader does not start one, and a follower does not until the
//! lease of its leader and the shortest election timeout have passed. The timer is stopped until then.
//! Afterwards it runs at the same times as if it had never stopped, so elections start when they would have
//! started.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{Either, select};

use super::group::RaftGroup;
use shardforge_base::time::Mono;

/// A leader is notified when its term ends, so it rarely needs a check.
const LEADER_CHECK: Duration = Duration::from_secs(60);

impl RaftGroup {
    /// Starts a task that runs openraft's timer only while an election can start.
    pub(super) fn rest(&self) {
        let weak = Rc::downgrade(&self.0);
        let step = self.inner().step.clone();
        let mut server = self.inner().server.clone();
        let again = Duration::from_millis(self.config().election_timeout_ms);
        self.inner().step.spawn_detached(async move {
            loop {
                let Some(group) = weak.upgrade().map(Self) else { return };
                let now = step.now().mono;
                let quiet_until = group.quiet_until(now);
                group.raft().runtime_config().tick(quiet_until <= now);
                drop(group);
                // Messages from the same leader do not change the server metrics, so check again after a
                // timeout.
                let look =
                    step.sleep_until(if now < quiet_until { quiet_until } else { now + again });
                match select(std::pin::pin!(server.changed()), look).await {
                    Either::Left((Err(_), _)) => return,
                    Either::Left((Ok(()), _)) | Either::Right(_) => {}
                }
            }
        });
    }

    /// The earliest time at which this replica may start an election, as seen at `now`.
    fn quiet_until(&self, now: Mono) -> Mono {
        let shortest = Duration::from_millis(self.config().election_timeout_ms);
        if self.leads().is_some() {
            return now + LEADER_CHECK;
        }
        // During an election the vote is not committed, and there is no lease to wait for.
        let follows = self.inner().log.borrow().vote().is_some_and(|vote| vote.committed);
        if follows {
            self.inner().gate.heard_until() + shortest + self.election_delay()
        } else {
            Mono::ZERO
        }
    }
}
