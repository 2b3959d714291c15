//! Named scenarios: the rows of the recovery table, as files in `io-sim/harness/scenarios/`.
//!
//! A scenario replaces the drawn faults of a run. Node 1 leads all shards when it begins.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_io_sim::degradation::{Damage, Degradation};
use shardforge_io_sim::host::SYNC_TIME;
use shardforge_io_sim::{Fault, FaultClass, FaultPlan};

use crate::application::{Application, Experience};
use crate::finding::{Checker, Violation};

macro_rules! files { ($($name:literal),+) => { [$(($name, include_str!(concat!("../scenarios/", $name, ".toml")))),+] }; }

/// The names and texts of the scenarios.
pub const FILES: [(&str, &str); 9] = files!(
    "node-failure",
    "partition",
    "disk-full",
    "corruption",
    "configuration-error",
    "query-timeout",
    "deadlock",
    "slow-disk",
    "slow-node"
);

/// What fails.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Trouble {
    /// The nodes lose power.
    Crash,
    /// The processes are stopped.
    Pause,
    /// The nodes cannot reach the others.
    Partition,
    /// The nodes receive nothing, but their own frames arrive.
    Deaf,
    /// The disks are used to 95 %.
    DiskFull,
    /// The disks have no free byte.
    NoSpace,
    /// A block of shard 1 is damaged.
    DamagedBlock,
    /// The manifest of shard 1 is damaged.
    DamagedManifest,
    /// Shard 1 has a row that its peers lack.
    ExtraRow,
    /// A sync takes 300 ms.
    SlowDisk,
    /// An input takes 5 ms.
    SlowNode,
    /// The configuration is invalid.
    InvalidConfiguration,
}

/// A fault of a scenario.
#[derive(Clone, Debug, Eq, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Period {
    /// Its beginning.
    pub at_ms: u16,
    /// Its duration. Damage lasts until it is repaired.
    #[serde(default)]
    pub for_ms: u16,
    /// What fails.
    pub kind: Trouble,
    /// The numbers of the nodes.
    pub nodes: Vec<u8>,
}

/// A scenario with its contract.
#[derive(Clone, Debug, Default, Eq, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Named {
    /// A sentence that describes it.
    pub title: String,
    /// The faults.
    pub faults: Vec<Period>,
    schema: String,
    workload: String,
    /// Longest time in which no node takes a write.
    unavailable_ms: Option<u64>,
    /// Texts that the logs must have in this order, each within so many milliseconds after the last fault.
    logs: Vec<(String, u64)>,
    /// SQLSTATEs that clients must receive, each after a wait of at most so many milliseconds.
    errors: BTreeMap<String, u64>,
    /// The least time that `logs` allows after the end of a partition, in milliseconds. It is 0 unless cuts break connections.
    #[serde(skip)]
    pub(crate) reconnect_ms: u64,
}

impl Named {
    /// Parses a file.
    pub fn parse(text: &str) -> Result<Self, String> {
        let named: Self = toml::from_str(text).map_err(|error| error.to_string())?;
        if named.faults.iter().any(|period| period.nodes.contains(&0)) {
            return Err("the first node has the number 1".to_owned());
        }
        if !named.workload.is_empty() {
            Application::parse(&named.schema, &named.workload, 0)?;
        }
        Ok(named)
    }

    /// One of [`FILES`]. The error lists their names.
    pub fn find(name: &str) -> Result<Self, String> {
        let found = FILES.iter().find(|(known, _)| *known == name);
        Self::parse(
            found
                .ok_or_else(|| {
                    let names = FILES.map(|(name, _)| name).join(", ");
                    format!("there is no scenario \"{name}\"; use a .toml file or one of {names}")
                })?
                .1,
        )
    }

    /// The time until the last fault has ended.
    pub(crate) fn length(&self) -> Duration {
        Duration::from_millis(
            self.faults
                .iter()
                .map(|period| u64::from(period.at_ms) + u64::from(period.for_ms))
                .max()
                .unwrap_or(0)
                + 100,
        )
    }

    pub(crate) fn application(&self) -> Option<Application> {
        Application::parse(&self.schema, &self.workload, 3).ok()
    }

    pub(crate) fn plan(&self, count: usize) -> FaultPlan {
        let mut plan = FaultPlan { classes: vec![FaultClass::DamagedStore], ..FaultPlan::none() };
        for period in &self.faults {
            // For each node, a period becomes a fault at its start and, if needed, a second one that ends it.
            let at = Duration::from_millis(period.at_ms.into());
            let time = Duration::from_millis(period.for_ms.into());
            let nodes: Vec<_> =
                period.nodes.iter().map(|number| NodeId::machine((*number).into())).collect();
            for &id in &nodes {
                let degrade = |from, to| (Fault::Degrade(id, from), Some(Fault::Degrade(id, to)));
                let damage =
                    |damage| (Fault::Degrade(id, Degradation::Store(ShardId(1), damage)), None);
                let (begin, end) = match period.kind {
                    Trouble::Deaf => {
                        let others = (1..=9).map(NodeId::machine).filter(|other| *other != id);
                        plan.events.extend(
                            others.take(count - 1).map(|other| (at, Fault::OneWay(other, id))),
                        );
                        plan.events.push((at + time, Fault::Heal));
                        continue;
                    }
                    Trouble::Crash => (Fault::Crash(id, time), None),
                    Trouble::Pause => (Fault::Pause(id, time), None),
                    Trouble::Partition => (Fault::Partition(nodes.clone()), Some(Fault::Heal)),
                    Trouble::DiskFull => degrade(Degradation::Space(95), Degradation::Space(0)),
                    Trouble::NoSpace => degrade(Degradation::Space(100), Degradation::Space(0)),
                    Trouble::DamagedBlock => damage(Damage::Block),
                    Trouble::DamagedManifest => damage(Damage::Manifest),
                    Trouble::ExtraRow => damage(Damage::ExtraRow),
                    Trouble::SlowDisk => (
                        Fault::SlowDisk(id, Duration::from_millis(300)),
                        Some(Fault::SlowDisk(id, SYNC_TIME)),
                    ),
                    Trouble::SlowNode => degrade(
                        Degradation::SlowNode(Duration::from_millis(5)),
                        Degradation::SlowNode(Duration::ZERO),
                    ),
                    Trouble::InvalidConfiguration => {
                        degrade(Degradation::Reload(95, 0), Degradation::Reload(85, 92))
                    }
                };
                plan.events.push((at, begin));
                plan.events.extend(end.map(|end| (at + time, end)));
            }
        }
        plan
    }

    /// Checks the contract, and returns a line with the time for each expected text.
    pub(crate) fn check(
        &self,
        notes: &[(u64, String)],
        probe: &Experience,
        seen: &Experience,
    ) -> Result<Vec<String>, Violation> {
        let missed = |what: String| Err(Violation::new(Checker::Contract, what));

        // The longest time without a successful write must be within the contract.
        let gap = probe.gaps().max().unwrap_or(Duration::MAX);
        if self.unavailable_ms.is_some_and(|ms| Duration::from_millis(ms) < gap) {
            return missed(format!("no node took a write for {} ms", gap.as_millis()));
        }

        // The scenario's clients must have received each expected error. Neither they nor the probe may wait longer for it.
        for (state, ms) in &self.errors {
            let demand = format!("clients must receive {state} within {ms} ms");
            if !seen.errors.contains_key(state) {
                return missed(format!("{demand}, but none has"));
            }
            for (_, longest, _) in
                [seen, probe].iter().filter_map(|clients| clients.errors.get(state))
            {
                if Duration::from_millis(*ms) < *longest {
                    let waited_ms = longest.as_millis();
                    return missed(format!("{demand}, but one has waited {waited_ms} ms"));
                }
            }
        }

        // The expected texts must appear in the logs in their order, each in time after the latest fault.
        let mut notes = notes.iter();
        let mut fault = None;
        let mut lines = Vec::new();
        let heal = format!("fault: {}", Fault::Heal);
        let mut least_ms = 0;
        for (text, ms) in &self.logs {
            let took = notes.find_map(|(at, note)| {
                if note.starts_with("fault") {
                    fault = Some(*at);
                    least_ms = if *note == heal { self.reconnect_ms } else { 0 };
                }
                fault.filter(|_| note.contains(text)).map(|fault| (at - fault) / 1_000)
            });
            let ms = least_ms.max(*ms);
            let Some(took) = took.filter(|took| *took <= ms) else {
                return missed(format!("no log has \"{text}\" within {ms} ms after the fault"));
            };
            lines.push(format!("{text:?} after {took} ms"));
        }
        Ok(lines)
    }
}
