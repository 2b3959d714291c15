//! Proposes the merge of two neighbours that have been small and calm for long. The leader of the lower one does it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use super::admin::refused;
use super::effect::LogLevel;
use super::merge::HAS_SPILLS;
use super::shared::Shared;
use super::{leaders, moves, topology};
use shardforge_base::error::SqlError;
use shardforge_base::id::{SYSTEM_SHARD, ShardId};
use shardforge_base::key::HashRange;
use shardforge_base::time::Mono;
use shardforge_kv::knob;
use shardforge_kv::shard::merge::{MERGES_MAX, Merge, Merges};
use shardforge_kv::shard::placement::NodeReports;
use shardforge_kv::shard::topology::Topology;

const CHECK_EVERY: Duration = Duration::from_secs(2);
/// A child has at most one part in so many of the bytes at which it would split again.
const LIMIT_SHARE: u64 = 4;

/// For each replica of this node: since when it has been small and calm and has not moved.
type Calm = BTreeMap<ShardId, Mono>;

/// An attempt moves replicas, and placement moves them back if it fails. So each failure doubles the wait, up to so many times.
const DOUBLINGS_MAX: u32 = 6;

/// The merges that were cancelled in a row. Each node counts them all, because the moves of an attempt change the leaders.
#[derive(Default)]
struct Failures {
    count: u32,
    /// The child of the last merge that was counted.
    last_child: ShardId,
}

impl Failures {
    fn update(&mut self, merges: &Merges) {
        if merges.proposed.is_none() && self.last_child < merges.last_child {
            let is_decided =
                merges.decided.last().is_some_and(|merge| merge.child == merges.last_child);
            let count = if is_decided { 0 } else { DOUBLINGS_MAX.min(self.count + 1) };
            *self = Self { count, last_child: merges.last_child };
        }
    }
}

/// Runs until the node halts.
pub(super) async fn watch(shared: Rc<Shared>) {
    let mut calm = Calm::new();
    let mut failures = Failures::default();
    loop {
        shared.step.sleep(CHECK_EVERY).await;
        calm = measure(&shared, &calm);
        failures.update(&shared.topology().merges);
        let Some(shards @ [low, high]) = candidates(&shared, &calm, &failures) else { continue };
        // After a failure, the shards wait for the whole time again.
        calm.remove(&low);
        if topology::edit(&shared, |topology| propose(&shared, topology, shards)).await.is_ok() {
            shared.log(LogLevel::Info, format!("{low} and {high} are small: merging them"));
        }
    }
}

fn bytes_max(shared: &Shared) -> u64 {
    knob::merge_bytes_max().min(shared.tuning.borrow().placement.shard_bytes_max / LIMIT_SHARE)
}

fn measure(shared: &Shared, before: &Calm) -> Calm {
    let now = shared.step.now().mono;
    let busy = leaders::busy_shards(shared);
    let topology = shared.topology();
    let measured = shared.all_hosts().into_iter().map(|host| {
        let since = before.get(&host.shard).copied().unwrap_or(now);
        let is_busy = busy.contains(&host.shard);
        let is_small = host.bytes.get().is_some_and(|bytes| bytes <= bytes_max(shared));
        let moves = topology.shards.get(&host.shard).is_some_and(|record| record.moving.is_some());
        (host.shard, if is_small && !is_busy && !moves { since } else { now })
    });
    measured.collect()
}

/// Returns two shards that should merge. The borders of `init` stay. Only the size of a shard without a replica here is known.
fn candidates(shared: &Shared, calm: &Calm, failures: &Failures) -> Option<[ShardId; 2]> {
    let now = shared.step.now().mono;
    let after = shared.tuning.borrow().placement.merge_after;
    let source = shared.txns.borrow().clone().filter(|_| !after.is_zero())?;
    let wait = after.saturating_mul(1 << failures.count);
    let is_calm = |shard| calm.get(&shard).is_none_or(|since| wait <= now.since(*since));
    let map = source.router().cache().map();
    let topology = shared.topology();
    let reports = moves::reports(shared);
    let fixed: BTreeSet<u16> =
        map.first_shards().filter_map(|id| Some(map.hashes(id)?.first)).collect();
    let pairs = map.shards()[1..].windows(2).filter(|pair| !fixed.contains(&pair[1].hashes.first));
    pairs.map(|pair| [pair[0].id, pair[1].id]).find(|shards| {
        shards.iter().copied().all(is_calm)
            && shared.host(shards[0]).is_some_and(|low| low.replica.is_serving())
            && size(&reports, *shards).is_some_and(|bytes| bytes <= bytes_max(shared))
            && mergeable(shared, &topology, &reports, *shards).is_ok()
    })
}

/// Returns the bytes of two shards, if both are measured. That takes a few seconds after a split or a start.
pub(super) fn size(reports: &NodeReports, shards: [ShardId; 2]) -> Option<u64> {
    shards.iter().map(|shard| reports.bytes.get(shard)).sum()
}

/// Proposes the merge of two shards in a topology, unless it runs already.
///
/// # Errors
///
/// 55000 with the reason if they cannot merge now.
pub(super) fn propose(
    shared: &Shared,
    topology: &mut Topology,
    shards: [ShardId; 2],
) -> Result<Merge, SqlError> {
    let is_same = |merge: &Merge| merge.ids() == shards || merge.ids() == [shards[1], shards[0]];
    if let Some(merge) = topology.running_merge().filter(is_same) {
        return Ok(merge);
    }
    let parents = mergeable(shared, topology, &moves::reports(shared), shards)
        .map_err(|why| cannot_merge(shards, &why))?;
    Ok(topology.propose_merge(parents))
}

pub(super) fn cannot_merge([one, other]: [ShardId; 2], why: &str) -> SqlError {
    refused(format!("cannot merge {one} and {other}: {why}"))
}

/// Returns two shards in the order of their hashes, or the reason why they cannot merge now.
fn mergeable(
    shared: &Shared,
    topology: &Topology,
    reports: &NodeReports,
    shards: [ShardId; 2],
) -> Result<[(ShardId, HashRange); 2], String> {
    let source = shared.txns.borrow().clone();
    let hashes =
        |shard| source.as_ref().and_then(|source| source.router().cache().map().hashes(shard));
    // No waiting removes this obstacle, so it is reported first.
    if let [Some(one), Some(other)] = shards.map(hashes)
        && !shards.contains(&SYSTEM_SHARD)
        && [(one, other), (other, one)]
            .iter()
            .all(|(low, high)| low.last.checked_add(1) != Some(high.first))
    {
        return Err(format!("their hashes are not adjacent: {one}, and {other}"));
    }

    // Check each shard on its own.
    let describe = |shard: ShardId| {
        let (record, hashes) = topology
            .shards
            .get(&shard)
            .zip(hashes(shard))
            .ok_or(format!("there is no shard {shard}"))?;
        let holders = record.holders();
        let silent = holders.iter().find(|node| !reports.is_live(**node));
        Err(match (silent, holders.intersection(&reports.full).next()) {
            _ if shard == SYSTEM_SHARD => format!("{shard} is the system shard"),
            _ if topology.split_of(shard).is_some() => format!("{shard} is being split"),
            _ if record.moving.is_some() => {
                format!("the replicas of {shard} are moving; try again afterwards")
            }
            _ if shared.host(shard).is_some_and(|host| host.machine.machine.has_spills()) => {
                HAS_SPILLS.to_owned()
            }
            (Some(node), _) => format!("{node} does not answer"),
            (_, Some(node)) => format!("the disk of {node} is full"),
            (None, None) => return Ok((shard, hashes)),
        })
    };
    let mut parents = [describe(shards[0])?, describe(shards[1])?];
    parents.sort_by_key(|(_, hashes)| hashes.first);

    // Check the conditions of the cluster, and the size of both shards together.
    Err(match (topology.running_merge().map(|merge| merge.ids()), size(reports, shards)) {
        _ if MERGES_MAX <= topology.merges.decided.len() => {
            format!("a cluster merges at most {MERGES_MAX} times")
        }
        (Some([one, other]), _) => format!("{one} and {other} are merging"),
        (None, None) => "their size is not measured yet".to_owned(),
        (None, Some(bytes)) if knob::merge_bytes_max() < bytes => {
            format!(
                "they have {} MiB, and the limit is {} MiB",
                bytes.div_ceil(1 << 20),
                knob::merge_bytes_max() >> 20
            )
        }
        (None, Some(_)) => return Ok(parents),
    })
}
