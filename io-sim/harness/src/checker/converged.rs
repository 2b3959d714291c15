//! Checks that all replicas of a shard hold the same data after the faults have ended.

use std::collections::BTreeMap;

use bytes::Bytes;

use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_core::base::key::{Key, Span};
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::replica::machine::Machine;
use shardforge_core::storage::garbage::belongs_to;
use shardforge_core::storage::garbage::collect;
use shardforge_core::storage::memory::MemoryStore;
use shardforge_core::storage::port::{Collection, Family, ReadReply, ReadRequest};
use shardforge_core::storage::versioned::answer;
use shardforge_io_sim::World;
use shardforge_io_sim::host::Host;

use super::placed;
use crate::finding::{Checker, Violation};

/// Compares the replicas of all shards.
///
/// # Errors
///
/// [`Checker::ReplicaChecksums`] if replicas at the same applied index differ, otherwise [`Checker::Convergence`]
/// if a replica lags or is down.
pub fn check(world: &World) -> Result<(), Violation> {
    placed::check(world)?;
    check_replicas(world.members())
}

/// Compares the replicas on these machines. The errors are those of [`check`].
pub(crate) fn check_replicas(hosts: Vec<&Host>) -> Result<(), Violation> {
    let mut seen: BTreeMap<ShardId, Vec<(NodeId, u64, u64)>> = BTreeMap::new();
    let slow = |what: String| Err(Violation::new(Checker::Convergence, what));

    // Collect the applied index and the checksum of each replica. All nodes must be up and undamaged.
    for host in hosts {
        let Some(node) = &host.node else {
            return slow(format!("{} is down", host.id));
        };
        if host.degradations.has_diverged {
            return Err(Violation::new(
                Checker::ReplicaChecksums,
                format!("a scrub has found other rows on {}", host.id),
            ));
        }
        for (shard, status) in node.raft_status() {
            if node.is_damaged(shard) || host.degradations.damage.contains_key(&shard) {
                return slow(format!("{shard} is not repaired on {}", host.id));
            }
            let Ok(store) = host.stores.store(shard) else {
                return slow(format!("{} has no store of {shard}", host.id));
            };
            check_trimmed(shard, store).map_err(|(checker, what)| {
                Violation::new(checker, format!("{shard} on {} {what}", host.id))
            })?;
            let applied = status.applied.map_or(0, |at| at.index);
            let checksum = checksum(store).map_err(|error| {
                let what = format!("{} cannot read its store of {shard}: {error}", host.id);
                Violation::new(Checker::ReplicaChecksums, what)
            })?;
            seen.entry(shard).or_default().push((host.id, applied, checksum));
        }
    }

    // The replicas of each shard must agree.
    seen.iter().try_for_each(|(shard, replicas)| {
        equal(replicas)
            .map_err(|(checker, what)| Violation::new(checker, format!("{shard}: {what}")))
    })
}

pub(crate) fn pairs_of(store: &MemoryStore, family: Family) -> Vec<(Bytes, Bytes)> {
    let span = Span { start: Key::MIN, end: Key::from(vec![0xff]) };
    match answer(
        store,
        &ReadRequest::Scan { family, span, rows_max: usize::MAX, bytes_max: usize::MAX },
    ) {
        Ok(ReadReply::Pairs { pairs, .. }) => pairs,
        other => panic!("a store in memory has answered {other:?}"),
    }
}

/// Checks that the store of a child has no row outside its interval.
pub(super) fn check_trimmed(shard: ShardId, store: &MemoryStore) -> Result<(), (Checker, String)> {
    let machine = Machine::load(shard, &pairs_of(store, Family::Meta));
    let machine = machine.map_err(|error| (Checker::ReplicaChecksums, error.to_string()))?;
    let Some(hashes) = machine.inherited_hashes() else { return Ok(()) };
    if machine.untrimmed_hashes().is_some() {
        return Err((Checker::Convergence, "is not trimmed".to_owned()));
    }
    let mut all =
        [Family::Data, Family::Index].into_iter().flat_map(|family| pairs_of(store, family));
    match all.find(|(key, value)| !belongs_to(hashes, key, value)) {
        Some((key, _)) => {
            Err((Checker::ReplicaChecksums, format!("has {} of another shard", Key(key))))
        }
        None => Ok(()),
    }
}

/// Returns a checksum of the data that readers above the shard's threshold can find. Each replica removes the other
/// versions at its own time.
fn checksum(store: &MemoryStore) -> Result<u64, String> {
    let threshold =
        Machine::threshold_of(&pairs_of(store, Family::Meta)).map_err(|error| error.to_string())?;
    let families = [Family::Data, Family::Index, Family::Lock];
    if threshold == Timestamp::ZERO {
        return Ok(store.checksum(&families));
    }
    let mut store = store.clone();
    for family in [Family::Data, Family::Index] {
        let mut rest = Some(Span { start: Key::MIN, end: Key::from(vec![0xff; 8]) });
        while let Some(span) = rest {
            let task = Collection { family, span, threshold, hashes: None };
            let (batch, collected) = collect(&store, &task).map_err(|error| error.to_string())?;
            store.write(&batch);
            rest = collected.resume;
        }
    }
    Ok(store.checksum(&families))
}

/// Compares the replicas of one shard.
fn equal(replicas: &[(NodeId, u64, u64)]) -> Result<(), (Checker, String)> {
    for (number, (one, applied, checksum)) in replicas.iter().enumerate() {
        for (other, theirs, sum) in &replicas[..number] {
            if applied == theirs && checksum != sum {
                let what = format!("{one} and {other} hold different data at index {applied}");
                return Err((Checker::ReplicaChecksums, what));
            }
        }
    }
    let lagging = replicas.windows(2).find(|pair| pair[0].1 != pair[1].1);
    match lagging {
        None => Ok(()),
        Some(pair) => {
            let [(one, applied, _), (other, theirs, _)] = [pair[0], pair[1]];
            let what = format!("{one} has applied to {applied}, {other} to {theirs}");
            Err((Checker::Convergence, what))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(replicas: &[(u64, u64)]) -> Option<Checker> {
        let of = |(n, (applied, sum)): (usize, &(u64, u64))| {
            (NodeId::machine(n as u32 + 1), *applied, *sum)
        };
        let replicas: Vec<_> = replicas.iter().enumerate().map(of).collect();
        equal(&replicas).err().map(|(checker, _)| checker)
    }

    #[test]
    fn replicas_that_differ_are_flagged() {
        assert_eq!(verdict(&[(9, 1), (9, 2)]), Some(Checker::ReplicaChecksums));
        assert_eq!(verdict(&[(9, 1), (9, 1), (9, 2)]), Some(Checker::ReplicaChecksums));
        // Two replicas at the same index differ, although the third only lags.
        assert_eq!(verdict(&[(9, 1), (8, 3), (9, 2)]), Some(Checker::ReplicaChecksums));
        assert_eq!(verdict(&[(9, 1), (8, 3), (9, 1)]), Some(Checker::Convergence));
    }

    #[test]
    fn replicas_that_agree_pass() {
        assert_eq!(verdict(&[]), None);
        assert_eq!(verdict(&[(9, 1)]), None);
        assert_eq!(verdict(&[(9, 1), (9, 1), (9, 1)]), None);
    }
}
