//! Checks the changes of the topology and of the members, and follows splits and merges in the model.

use shardforge_core::base::id::ShardId;
use shardforge_core::raft::Membership;
use shardforge_core::replica::spill::SpillPhase;
use shardforge_core::shard::merge::Merge;
use shardforge_core::shard::split::Split;
use shardforge_core::shard::topology::{NodeState, Topology};

use super::model::{Model, Shard, Verdict, ensure, header_of};

impl Model {
    pub(super) fn check_members(&self, id: ShardId, group: &Membership) -> Verdict {
        let Some(record) = self.topology.shards.get(&id) else { return Ok(()) };
        let stranger = group.members.keys().find(|node| !record.holders().contains(node));
        ensure!(stranger.is_none(), Topology, "the member {stranger:?} is not in {record:?}");
        Ok(())
    }

    pub(super) fn replace_topology(&mut self, record: &[u8]) -> Verdict {
        let is_next = |next: &Topology| next.revision == self.topology.revision + 1;
        let Some(next) = Topology::decode(record).ok().filter(is_next) else { return Ok(()) };
        check_change(&self.topology, &next)?;
        for merge in &next.merges.decided[self.topology.merges.decided.len()..] {
            ensure!(
                self.topology.merges.proposed == Some(*merge),
                Topology,
                "{merge:?} is not proposed"
            );
            self.merge(*merge)?;
        }
        let mut intervals =
            Vec::from_iter(next.data_shards().flat_map(|(id, _)| self.shard(id).hashes));
        intervals.sort();
        let end = intervals.iter().try_fold(0, |next, interval| {
            (u32::from(interval.first) == next).then(|| u32::from(interval.last) + 1)
        });
        ensure!(end == Some(1 << 16), Topology, "the shards have the hashes {intervals:?}");
        self.topology = next;
        Ok(())
    }

    pub(super) fn split(&mut self, split: Split) -> Verdict {
        ensure!(self.topology.splits.contains(&split), Topology, "the topology lacks {split:?}");
        for (id, hashes) in split.children {
            let mut child = Shard { hashes: Some(hashes), ..self.shard(split.parent).clone() };
            child.parents = vec![split.parent];
            child.rows.retain(|_, versions| hashes.contains(header_of(&versions[0].value).hash));
            ensure!(self.shards.insert(id, child).is_none(), Topology, "{id} is created twice");
        }
        self.shard(split.parent).is_retired = true;
        Ok(())
    }

    fn merge(&mut self, merge: Merge) -> Verdict {
        let mut child = Shard {
            hashes: Some(merge.hashes()),
            parents: merge.ids().to_vec(),
            ..Shard::default()
        };
        let threshold = merge.ids().map(|id| self.shard(id).threshold).into_iter().max();

        // Retire both parents, which must be frozen for this merge. The child inherits their rows, intents and fences.
        for id in merge.ids() {
            let parent = self.shard(id);
            let has_spills = parent
                .spills
                .values()
                .any(|spill| matches!(spill.phase, SpillPhase::Open | SpillPhase::Detached));
            let frozen_at =
                parent.frozen.filter(|(frozen_merge, _)| *frozen_merge == merge && !has_spills);
            ensure!(frozen_at.is_some(), Topology, "{merge:?} is decided, and {id} is not frozen");
            parent.is_retired = true;
            child.applied = frozen_at.map_or(0, |(_, index)| index).max(child.applied);
            child.closed = parent.closed.max(child.closed);
            child.rows.append(&mut parent.rows.clone());
            for (at, keys) in &parent.intents {
                child.intents.entry(*at).or_default().extend_from_slice(keys);
            }
            child.removed_fences.extend(&parent.removed_fences);
            for (table, version) in &parent.fences {
                let fence = child.fences.entry(*table).or_default();
                *fence = (*version).max(*fence);
            }
        }
        ensure!(
            self.shards.insert(merge.child, child).is_none(),
            Topology,
            "{} is created twice",
            merge.child
        );

        // The child begins with the higher threshold of its parents.
        self.raise_threshold(merge.child, threshold.unwrap_or_default())
    }
}

fn check_change(old: &Topology, new: &Topology) -> Verdict {
    let keeps_history = old.version <= new.version
        && old.merges.last_child <= new.merges.last_child
        && new.splits.starts_with(&old.splits)
        && new.merges.decided.starts_with(&old.merges.decided);
    ensure!(keeps_history, Topology, "{old:?} is replaced by {new:?}");
    for (id, node) in &old.nodes {
        let lowest = if node.state == NodeState::Leaving { NodeState::Active } else { node.state };
        ensure!(Some(lowest) <= new.state(*id), Topology, "{id} goes back from {}", node.state);
    }
    for id in new.in_state(NodeState::Removed) {
        ensure!(new.shards_on(id).is_empty(), Topology, "{id} is removed with its replicas");
    }
    for Split { parent, .. } in new.running_splits() {
        let is_still = new.shards[parent].moving.is_none() && !new.is_merging(*parent);
        ensure!(is_still, Topology, "{parent} moves or merges during its split");
    }
    Ok(())
}
