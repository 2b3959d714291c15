//! Recovers copies of a node's log after damage that no cluster would survive, such as the loss of both copies of a vote.
//!
//! A copy gets some more batches, one of which is then damaged. The recovery must return each group as it was, or report the
//! loss. The report must also survive the next restart, and the end of a suspicion must not hide later damage.

use std::collections::BTreeMap;

use bytes::Bytes;
use shardforge_core::base::id::ShardId;
use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_core::storage::log::{
    AppendPlan, EntryKind, LogConfig, LogEntry, LogFile, LogPosition, LogRecord, LogWrite,
    LogWriter, Recovered, RecoveredGroup, Trust, Verdict, recover,
};
use shardforge_io_sim::World;
use shardforge_io_sim::disk::Disk;
use shardforge_io_sim::parts::one_of;

use crate::finding::{Checker, Violation};

/// No run has this shard.
const NEW_GROUP: ShardId = ShardId(1 << 20);
/// No run reaches this term.
const TERM: u64 = 1 << 20;

type Groups = BTreeMap<ShardId, RecoveredGroup>;

/// A copy of a disk after a recovery, and what its groups must contain.
struct LogCopy {
    disk: Disk,
    writer: LogWriter,
    groups: Groups,
}

/// Checks a copy of the log of one member. That node must have written since its last start.
///
/// # Errors
///
/// [`Checker::Recovery`]
pub fn check(seed: u64, world: &World) -> Result<(), Violation> {
    let mut rng = Rng::stream(seed, "copy of a log");
    let host = one_of(&mut rng, &world.members());
    examine(host.disk.clone(), &mut rng).map_err(|what| {
        Violation::new(Checker::Recovery, format!("a copy of a log {what}, on {}", host.id))
    })
}

fn examine(mut disk: Disk, rng: &mut Rng) -> Result<(), String> {
    disk.kill();
    let found = recovered(&disk);
    if let Verdict::TornTail(tail) = &found.verdict {
        return Err(format!("has only whole batches, and its recovery finds {tail:?}"));
    }
    // Earlier damage may remain in a segment. With further damage, any outcome is possible.
    if matches!(found.verdict, Verdict::Damaged(_)) {
        return Ok(());
    }
    let mut copy = LogCopy::resume(disk, found);
    copy.free_oldest_segment()?;
    copy.write_and_damage(rng);
    let found = recovered(&copy.disk);
    copy.groups
        .iter()
        .try_for_each(|(id, written_group)| check_loss(*id, written_group, found.groups.get(id)))?;
    let mut copy = LogCopy::resume(copy.disk, found);
    copy.continue_and_restart()?;
    copy.trust_and_damage(rng)
}

fn recovered(disk: &Disk) -> Recovered {
    let image = disk.durable_image();
    let mut found = recover(&image.segments, &image.vote_files, 0);
    // This record goes with its segment. A node repeats it with rewritten entries, and the copies here have no node.
    found.groups.values_mut().for_each(|group| group.committed = None);
    found
}

/// Checks that a group has its entries and its vote, or reports their loss.
fn check_loss(
    id: ShardId,
    written: &RecoveredGroup,
    found: Option<&RecoveredGroup>,
) -> Result<(), String> {
    let found = found.ok_or(format!("loses the group {id}"))?;
    let is_right = match found.trust {
        Trust::Whole => found == written,
        Trust::Torn { vote_lost, .. } | Trust::Damaged { vote_lost, .. } => {
            written.entries.starts_with(&found.entries) && (vote_lost || found.vote == written.vote)
        }
    };
    is_right.then_some(()).ok_or(format!("hides a loss of {id} with {:?}", found.trust))
}

impl LogCopy {
    fn resume(disk: Disk, Recovered { groups, resume, .. }: Recovered) -> Self {
        Self { disk, writer: LogWriter::resume(resume, LogConfig::default()), groups }
    }

    fn sync(&mut self, plan: AppendPlan) -> Vec<LogWrite> {
        self.disk.append(plan.ticket, plan.writes.clone());
        self.disk.synced();
        self.disk.retire(self.writer.persisted(Mono::ZERO, plan.ticket));
        plan.writes
    }

    fn append(&mut self, id: ShardId, record: LogRecord) -> Vec<LogWrite> {
        let plan = self.writer.append(vec![(id, record)]);
        self.sync(plan)
    }

    fn append_entry(&mut self, id: ShardId, term: u64) -> Vec<LogWrite> {
        let group = self.groups.entry(id).or_default();
        let last = group.entries.last().map(|entry| entry.position).or(group.purged);
        let position =
            LogPosition { term, index: last.map_or(0, |last_position| last_position.index + 1) };
        let entry = LogEntry { position, kind: EntryKind::COMMAND, payload: "payload".into() };
        group.entries.push(entry.clone());
        self.append(id, LogRecord::Entry(entry))
    }

    /// Writes the entries of the oldest segment again.
    fn free_oldest_segment(&mut self) -> Result<(), String> {
        let before = self.writer.stragglers(1);
        let records = Vec::from_iter(before.iter().flat_map(|straggler| {
            let all = self.groups[&straggler.group].entries.iter();
            let held = all
                .filter(|entry| (straggler.first..=straggler.last).contains(&entry.position.index));
            held.map(|entry| (straggler.group, LogRecord::Entry(entry.clone())))
        }));
        if records.is_empty() {
            return Ok(());
        }
        let plan = self.writer.rewrite(records);
        self.sync(plan);
        (self.writer.stragglers(1) != before)
            .then_some(())
            .ok_or(format!("keeps a segment for {before:?}"))
    }

    /// Appends entries, perhaps after a vote. Damages one of these batches, and perhaps the other copy of the vote.
    fn write_and_damage(&mut self, rng: &mut Rng) {
        let old = one_of(rng, &Vec::from_iter(self.groups.keys().copied()));
        self.append_entry(old, TERM);
        let id = one_of(rng, &[old, NEW_GROUP]);
        let mut batches = Vec::new();
        if rng.chance(0.5) {
            let vote = Bytes::from_static(b"payload");
            self.groups.entry(id).or_default().vote = Some(vote.clone());
            batches.push(self.append(id, LogRecord::Vote(vote)));
        }
        batches.extend((0..=rng.below(3)).map(|_| self.append_entry(id, TERM)));
        for mut write in batches.swap_remove(rng.below(batches.len() as u64) as usize) {
            let mut bytes = write.bytes.to_vec();
            let at = bytes.windows(7).rposition(|window| window == b"payload");
            if let Some(at) =
                at.filter(|_| matches!(write.file, LogFile::Segment(_)) || rng.chance(0.7))
            {
                bytes[at] ^= 1 << rng.below(8);
                write.bytes = bytes.into();
                self.disk.append(0, vec![write]);
            }
        }
        self.disk.kill();
    }

    /// Records that a group is whole again. Then damages the header of the batch with its last entry, and recovers the log.
    fn trust_and_damage(mut self, rng: &mut Rng) -> Result<(), String> {
        let id = one_of(rng, &Vec::from_iter(self.groups.keys().copied()));
        let mut write = self.append_entry(id, TERM + 1).pop().ok_or("does not write an entry")?;
        let last = self.groups[&id].entries.last().map(|entry| entry.position);
        self.append(id, LogRecord::Trusted { last });
        let mut bytes = write.bytes.to_vec();
        bytes[0] ^= 1 << rng.below(8);
        write.bytes = bytes.into();
        self.disk.append(0, vec![write]);
        self.disk.kill();
        let found = recovered(&self.disk).groups;
        check_loss(id, &self.groups[&id], found.get(&id))
    }

    /// Appends an entry of a later leader to each group, lets the log become idle, and recovers it again.
    fn continue_and_restart(&mut self) -> Result<(), String> {
        for id in Vec::from_iter(self.groups.keys().copied()) {
            self.append_entry(id, TERM + 1);
        }
        let seal = self.writer.seal(Mono::MAX).ok_or("is idle, and gets no seal")?;
        self.sync(seal);
        if self.writer.seal_due().is_some() {
            return Err("is sealed, and needs another seal".to_owned());
        }
        let found = recovered(&self.disk).groups;
        let differs = |(id, written_group): &(&ShardId, &RecoveredGroup)| {
            found.get(id) != Some(written_group)
        };
        self.groups.iter().find(differs).map_or(Ok(()), |(id, written_group)| {
            let shown = |group: &RecoveredGroup| {
                (group.trust, group.entries.last().map(|last| last.position))
            };
            Err(format!(
                "changes {id} in a second restart from {:?} to {:?}",
                shown(written_group),
                found.get(id).map(shown)
            ))
        })
    }
}
