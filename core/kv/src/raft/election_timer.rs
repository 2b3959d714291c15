//! Decides when openraft may start an election by itself.
//!
//! openraft has neither the vote gate nor quiet leaders, and it does not see the appends that a replica refuses during an
//! installation. So its elections are off until the leader has been silent for its lease and the shortest election timeout.
//! openraft then adds its random part of the timeout. A group whose elections are off has no timer in openraft.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{Either, select};

use super::group::RaftGroup;
use shardforge_base::time::Mono;

/// A leader is notified when its term ends, so it rarely needs a check.
const LEADER_CHECK: Duration = Duration::from_secs(60);

impl RaftGroup {
    /// Starts a task that calls [`Self::switch_elections`] whenever the role or the time may change its result.
    pub(super) fn watch_election_time(&self) {
        let weak = Rc::downgrade(&self.0);
        let step = self.inner().step.clone();
        let mut server = self.inner().server.clone();
        let again = Duration::from_millis(self.config().election_timeout_ms);
        self.inner().step.spawn_detached(async move {
            loop {
                let Some(group) = weak.upgrade().map(Self) else { return };
                let now = step.now().mono;
                let quiet_until = group.quiet_until(now);
                group.switch_elections();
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

    /// Turns openraft's elections on if this replica may start one now, and off otherwise.
    pub(super) fn switch_elections(&self) {
        let now = self.inner().step.now().mono;
        let is_allowed = self.quiet_until(now) <= now && self.may_stand();
        let switches = self.raft().runtime_config();
        // Each call of `elect` wakes openraft.
        if switches.is_elect_enabled() != is_allowed {
            switches.elect(is_allowed);
        }
    }

    /// The earliest time at which this replica may start an election, as seen at `now`.
    fn quiet_until(&self, now: Mono) -> Mono {
        let shortest =
            self.0.step.stretched(Duration::from_millis(self.config().election_timeout_ms));
        if self.leads().is_some() {
            return now + LEADER_CHECK;
        }
        // There is no lease to wait for during an election, or after the leader has begun a transfer.
        let vote = self.inner().log.borrow().vote();
        let follows = vote
            .is_some_and(|vote| vote.committed && self.inner().void_term.get() != Some(vote.term));
        if follows {
            self.inner().gate.heard_until() + shortest + self.election_delay()
        } else {
            Mono::ZERO
        }
    }
}
