//! Begins the split of a shard that has too many bytes, or overloads its leader. Its leader chooses the border.

use std::rc::Rc;
use std::time::Duration;

use super::admin::refused;
use super::effect::LogLevel;
use super::host::ShardHost;
use super::shared::Shared;
use super::{gc, leaders, moves, topology};
use shardforge_base::error::SqlError;
use shardforge_base::id::{SYSTEM_SHARD, ShardId};
use shardforge_base::key::HashRange;
use shardforge_kv::knob;
use shardforge_kv::shard::map::DATA_SHARDS_MAX;
use shardforge_kv::shard::split::{Split, even_border};
use shardforge_kv::shard::topology::{NodeState, Topology};

/// The borders of a shard without one are searched again when it has grown by one part in so many.
const GROWTH_SHARE: u64 = 4;
/// Reads split no shard if the cluster has so many for each node. They may all be for one row.
const SHARDS_PER_NODE: usize = 4;
/// A shard with more requests for each commit is busy with reads, whose hashes are not sampled.
const REQUESTS_PER_COMMIT_MAX: u64 = 50;

/// Runs until the node halts.
pub(super) async fn watch(shared: Rc<Shared>) {
    let mut since = shared.step.now().mono;
    for round in 1..=u64::MAX {
        shared.step.sleep(knob::split_check_every()).await;
        let hosts = shared.all_hosts();
        if round.is_multiple_of(knob::split_load_checks()) {
            let now = shared.step.now().mono;
            let window = now.since(std::mem::replace(&mut since, now));
            if let Some((shard, border)) = busy_shard(&shared, &hosts, window) {
                order(&shared, shard, border, "overloads its leader").await;
            }
        }
        for host in hosts {
            if let Some(border) = border_by_size(&shared, &host).await {
                order(&shared, host.shard, border, "is too large").await;
            }
        }
    }
}

/// Whether a split may begin without a command. One runs at a time.
fn may_split(shared: &Shared, topology: &Topology) -> bool {
    topology.running_splits().next().is_none()
        && topology.data_shards().count() < shared.tuning.borrow().placement.shards_max
}

/// Returns the shard that overloads this node, and its border. Begins a new sample of the commits of all shards.
fn busy_shard(
    shared: &Shared,
    hosts: &[Rc<ShardHost>],
    window: Duration,
) -> Option<(ShardId, u16)> {
    let samples = Vec::from_iter(hosts.iter().map(|host| (host, host.replica.take_commits())));
    let shard = shared.leaders.too_busy.take()?;
    let (host, sample) = samples.iter().find(|(host, _)| host.shard == shard)?;

    // A split only helps if a node without a replica can take a child.
    // If two of three nodes lead a busy shard, a further one loses more by smaller entries than it gains.
    let topology = shared.topology();
    let nodes = topology.in_state(NodeState::Active).count();
    if nodes <= topology.voter_count() || 2 * nodes <= 3 * leaders::busy_shards(shared).len() {
        return None;
    }
    let requests = u64::from(host.requests_per_s.get()) * window.as_millis() as u64 / 1_000;
    let border = match REQUESTS_PER_COMMIT_MAX * sample.count < requests {
        true if SHARDS_PER_NODE * nodes <= topology.data_shards().count() => return None,
        true => middle(divisible_hashes(shared, &topology, shard).ok()?),
        false => sample.border()?,
    };
    Some((shard, border))
}

/// Returns the lowest hash of the upper half.
fn middle(hashes: HashRange) -> u16 {
    hashes.first.midpoint(hashes.last).saturating_add(1)
}

/// Returns the border that halves the bytes of a shard, if this node leads it and it is too large.
async fn border_by_size(shared: &Shared, host: &ShardHost) -> Option<u16> {
    let bytes_max = shared.tuning.borrow().placement.shard_bytes_max;
    let Some(bytes) =
        host.bytes.get().filter(|bytes| bytes_max < *bytes && host.replica.is_serving())
    else {
        host.indivisible.set(None);
        return None;
    };
    let hashes = divisible_hashes(shared, &shared.topology(), host.shard).ok()?;
    let has_grown = host.indivisible.get().is_none_or(|then| then + then / GROWTH_SHARE < bytes);
    if !has_grown || !may_split(shared, &shared.topology()) || host.collecting.replace(true) {
        return None;
    }
    let sizes = gc::clean_all(shared, host, hashes).await;
    host.collecting.set(false);
    let border = even_border(&Vec::from_iter(sizes?));
    host.indivisible.set(border.is_none().then_some(bytes));
    border
}

async fn order(shared: &Rc<Shared>, shard: ShardId, border: u16, why: &str) {
    let change = |topology: &mut Topology| match may_split(shared, topology) {
        true => begin(shared, topology, shard, Some(border)).map(drop),
        false => Ok(()),
    };
    // After a failure, a later check finds the same cause.
    if change(&mut Topology::clone(&shared.topology())).is_ok()
        && topology::edit(shared, change).await.is_ok()
        && shared.topology().split_of(shard).is_some()
    {
        shared.log(LogLevel::Info, format!("{shard} {why}: splitting it at hash {border}"));
    }
}

/// Adds a split to a topology, unless it has one for the shard. The default border is the middle of the shard's hashes.
///
/// # Errors
///
/// 55000 with the reason if the shard cannot be split now, or not there.
pub(super) fn begin(
    shared: &Shared,
    topology: &mut Topology,
    shard: ShardId,
    border: Option<u16>,
) -> Result<Split, SqlError> {
    let refuse = |why: String| refused(format!("cannot split {shard}: {why}"));
    if let Some(split) = topology.split_of(shard) {
        let chosen = split.children[1].1.first;
        return match border.is_none_or(|border| border == chosen) {
            true => Ok(split),
            false => Err(refuse(format!("it is being split at hash {chosen}"))),
        };
    }
    let hashes = divisible_hashes(shared, topology, shard).map_err(refuse)?;
    let border = border.unwrap_or(middle(hashes));
    let parts = hashes.divided(border).ok_or_else(|| {
        refuse(format!("it has the hashes {hashes}, and a second child cannot begin at {border}"))
    })?;
    Ok(topology.begin_split(shard, parts))
}

/// Returns the hashes of a shard, or the reason why it cannot be split now.
fn divisible_hashes(
    shared: &Shared,
    topology: &Topology,
    shard: ShardId,
) -> Result<HashRange, String> {
    let hashes = shared
        .txns
        .borrow()
        .as_ref()
        .and_then(|source| source.router().cache().map().hashes(shard));
    let (record, hashes) =
        topology.shards.get(&shard).zip(hashes).ok_or("there is no such shard")?;
    let reports = moves::reports(shared);
    let why = match record.holders().into_iter().find(|node| reports.full.contains(node)) {
        _ if shard == SYSTEM_SHARD => "it is the system shard".to_owned(),
        _ if DATA_SHARDS_MAX as usize
            <= topology.data_shards().count() + topology.running_splits().count() =>
        {
            format!("a cluster has at most {DATA_SHARDS_MAX} shards")
        }
        _ if topology.is_merging(shard) => "it is merging".to_owned(),
        _ if record.moving.is_some() => "its replicas are moving; try again afterwards".to_owned(),
        _ if !record.has_majority(|node| reports.is_live(node)) => {
            "it has no running majority".to_owned()
        }
        Some(node) => format!("the disk of {node} is full"),
        None => return Ok(hashes),
    };
    Err(why)
}
