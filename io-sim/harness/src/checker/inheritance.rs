//! Checks a new replica of a child against the stores of its parents on the same node.

use std::collections::BTreeSet;

use bytes::Bytes;
use shardforge_core::base::id::ShardId;
use shardforge_core::base::key::HashRange;
use shardforge_core::raft::RaftStatus;
use shardforge_core::replica::machine::Machine;
use shardforge_core::storage::garbage::belongs_to;
use shardforge_core::storage::memory::MemoryStore;
use shardforge_core::storage::port::Family;
use shardforge_io_sim::host::Host;

use super::converged::{check_trimmed, pairs_of};
use crate::finding::{Checker, Reporter};

/// The keys of a parent's state that its children must not have.
const OWN_KEYS: [&[u8]; 2] = [b"retirement", b"freeze"];
/// The key of an intent begins with this and its timestamp. A merge may keep only one of the keys with a timestamp.
const INTENT: &[u8] = b"prepared/";

/// Checks a replica that its node has never had before. Does nothing unless it was created from its parents.
pub fn check(reporter: &Reporter, host: &Host, shard: ShardId, status: &RaftStatus) {
    let Ok(store) = host.stores.store(shard) else { return };
    let Some(child) = machine(shard, store).filter(|_| status.since == 0) else { return };
    let Some(hashes) = child.inherited_hashes() else { return };
    let first = child.applied_position().map(|at| at.index);
    if first != child.applied().membership.position.map(|at| at.index) {
        return; // it has applied entries of its own
    }
    for (parent, parent_hashes) in parents(host, shard) {
        let Ok(whole) = host.stores.store(parent) else { continue };
        let purged = host.disk.shadow().purged().find(|(id, _)| *id == shard).map(|(_, at)| at);
        let problem = match purged < first {
            true => Some("a log that seems to contain its whole history".to_owned()),
            false => missing(whole, store, [parent_hashes, hashes]),
        };
        let problem = problem.or_else(|| {
            let child_threshold = child.threshold();
            let least = machine(parent, whole)?.threshold();
            (child_threshold < least)
                .then(|| format!("its threshold {child_threshold} is below {least}"))
        });
        let problem = problem.or_else(|| {
            let (checker, what) = check_trimmed(shard, store).err()?;
            (checker != Checker::Convergence).then_some(what)
        });
        reporter.expect(problem.is_none(), Checker::Inheritance, || {
            format!(
                "{} has created {shard} from {parent}: {}",
                host.id,
                problem.unwrap_or_default()
            )
        });
    }
}

fn machine(shard: ShardId, store: &MemoryStore) -> Option<std::rc::Rc<Machine>> {
    Machine::load(shard, &pairs_of(store, Family::Meta)).ok()
}

/// Returns the shards of a node that have stopped for a child, with their hashes.
fn parents(host: &Host, child: ShardId) -> Vec<(ShardId, HashRange)> {
    let stopped = |shard| {
        let machine = machine(shard, host.stores.store(shard).ok()?)?;
        if let Some(retired) = machine.retirement() {
            return retired.split.ids().contains(&child).then(|| (shard, retired.split.hashes()));
        }
        let merge =
            machine.frozen().map(|freeze| freeze.merge).filter(|merge| merge.child == child)?;
        merge.parents.into_iter().find(|(id, _)| *id == shard)
    };
    host.stores.ids().filter_map(stopped).collect()
}

/// Describes a part of the parent that the child lacks. It needs the rows that are in both `ranges`.
fn missing(parent: &MemoryStore, child: &MemoryStore, ranges: [HashRange; 2]) -> Option<String> {
    let names = |store| -> BTreeSet<Bytes> {
        let name = |(key, _): (Bytes, Bytes)| match key.starts_with(INTENT) {
            true => key.slice(..INTENT.len() + 8),
            false => key,
        };
        pairs_of(store, Family::Meta).into_iter().map(name).collect()
    };
    let lost = &names(parent) - &names(child);
    if let Some(key) = lost.iter().find(|key| !OWN_KEYS.contains(&key.as_ref())) {
        return Some(format!("it lacks the state {key:?}"));
    }
    [Family::Data, Family::Index].into_iter().find_map(|family| {
        let rows: BTreeSet<_> = pairs_of(child, family).into_iter().collect();
        let (key, _) = pairs_of(parent, family).into_iter().find(|pair| {
            ranges.iter().all(|range| belongs_to(*range, &pair.0, &pair.1)) && !rows.contains(pair)
        })?;
        Some(format!("it lacks the version {key:?}"))
    })
}
