//! Compares timestamps and the expiry of old versions with the true time, and with the clocks of all machines.

use std::collections::BTreeMap;
use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_core::base::time::Mono;
use shardforge_core::base::timestamp::Timestamp;
use shardforge_io_sim::host::Host;

use super::model::{Verdict, ensure};

/// Each new leader begins up to 2 s ahead. Wrong clocks differ by much more.
const SLACK: Duration = Duration::from_mins(2);

/// The true times of timestamps.
#[derive(Default)]
pub(super) struct TimeModel {
    truth: Mono,
    /// For each machine, the highest time that its clock would have shown at the beginning of the run, in milliseconds.
    origins_ms: BTreeMap<NodeId, u64>,
    /// The highest one that a majority has reached.
    confirmed_origin_ms: u64,
    /// The first granted timestamp of each second, with its true time.
    grants: Vec<(Timestamp, Mono)>,
    versions_ttl: Duration,
}

impl TimeModel {
    /// Records the clock of a machine after its input. Checks that a majority's clocks have reached the newest timestamp.
    pub(super) fn observe(&mut self, host: &Host, granted: Timestamp) -> Verdict {
        self.truth = self.truth.max(host.truth);
        self.versions_ttl = host.config.versions_ttl;
        let origin_ms = self.origins_ms.entry(host.id).or_default();
        *origin_ms = host.clock.now(Mono::ZERO).wall.unix_ms().max(*origin_ms);
        let last = self.grants.last().map_or(Timestamp::ZERO, |(at, _)| *at);
        if granted.unix_ms() / 1_000 == last.unix_ms() / 1_000 {
            return Ok(());
        }
        self.grants.push((granted, self.truth));
        let members = host.node.as_ref().map_or(0, |node| node.topology().gateways().count());
        let mut origins_ms = Vec::from_iter(self.origins_ms.values().copied());
        origins_ms.sort_unstable();
        // A member may have joined since the jump.
        let reached_ms =
            origins_ms.iter().rev().nth(members.saturating_sub(1) / 2).copied().unwrap_or(0);
        self.confirmed_origin_ms = self.confirmed_origin_ms.max(reached_ms);
        // Monotonic clocks drift by up to 5 %.
        let passed = self.truth.since(Mono::ZERO) * 21 / 20;
        let lead =
            Duration::from_millis(granted.unix_ms().saturating_sub(self.confirmed_origin_ms))
                .saturating_sub(passed);
        ensure!(
            lead <= SLACK,
            Timestamps,
            "{granted} is {lead:?} ahead of the clocks of each majority"
        );
        Ok(())
    }

    /// Checks that the versions up to a timestamp are really as old as the configuration demands.
    pub(super) fn check_expiry(&self, expired: Timestamp) -> Verdict {
        let count = self.grants.partition_point(|(at, _)| *at <= expired);
        let Some((at, truth)) = self.grants[..count].last() else { return Ok(()) };
        let age = self.truth.since(*truth);
        ensure!(
            self.versions_ttl <= age * 21 / 20 + SLACK,
            OldVersions,
            "{at} has expired after {age:?}"
        );
        Ok(())
    }
}
